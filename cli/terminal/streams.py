"""Escapes control characters in all text that a command prints, because clients and registries choose much of it.

The bytes of records go to `sys.stdout.buffer` and stay exact. So does JSON, which has its own escapes.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from typing import Any, TextIO, cast

from ...proto.escaping import printable


class _EscapingStream:
    def __init__(self, target: TextIO) -> None:
        self.target = target

    def write(self, text: str) -> int:
        if not isinstance(text, str):  # click writes b"" to find out whether a stream is binary
            raise TypeError(f"write() takes text, not {type(text).__name__}")
        self.target.write("\n".join(printable(line, keep="\t") for line in text.split("\n")))
        return len(text)

    def writelines(self, lines: Iterable[str]) -> None:
        self.write("".join(lines))

    def __getattr__(self, name: str) -> Any:
        return getattr(self.target, name)


@contextmanager
def escaped_output() -> Iterator[None]:
    """Escapes what is printed on standard output and standard error within the block."""
    with redirect_stdout(_escaping(sys.stdout)), redirect_stderr(_escaping(sys.stderr)):
        yield


def for_styles(stream: TextIO) -> TextIO:
    """Returns the stream without its escaping, for colors and progress bars. Escape other people's text first."""
    return stream.target if isinstance(stream, _EscapingStream) else stream


def _escaping(stream: TextIO | None) -> TextIO | None:
    return None if stream is None else cast(TextIO, _EscapingStream(for_styles(stream)))
