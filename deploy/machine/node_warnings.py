"""Finds the warnings that a cluster's nodes have logged since a given moment, for the report of a failed test."""

import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from .layout import NodeSpec

LINES_MAX: Final = 20
_READ_BYTES_MAX: Final = 1024 * 1024
"""If a log has grown by more than this, only its end is read."""
_BEGINNING: Final = re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d,\d{3} (WARNING|ERROR|CRITICAL) ")
_LINE_LENGTH_MAX: Final = 400


def log_sizes(nodes: Iterable[NodeSpec]) -> dict[Path, int]:
    """Returns how much each node has logged until now, in bytes. Pass this to `warnings_since`."""
    return {node.log_path: node.log_path.stat().st_size for node in nodes if node.log_path.exists()}


def warnings_since(nodes: Iterable[NodeSpec], sizes: Mapping[Path, int]) -> list[str]:
    """Returns the lines of level WARNING or above, oldest first, and at most the last `LINES_MAX`."""
    lines: list[str] = []
    for path in dict.fromkeys(node.log_path for node in nodes):  # the two halves of a combined node share a log
        try:
            with path.open("rb") as log:
                end = log.seek(0, 2)
                log.seek(max(sizes.get(path, 0), end - _READ_BYTES_MAX))
                text = log.read().decode(errors="replace")
        except FileNotFoundError:
            continue
        lines += [line[:_LINE_LENGTH_MAX] for line in text.splitlines() if _BEGINNING.match(line)]
    lines.sort()
    left_out = len(lines) - LINES_MAX
    return lines if left_out <= 0 else [f"({left_out} earlier lines are left out)", *lines[-LINES_MAX:]]
