"""Escapes control characters in all text that a command prints, because clients and registries choose much of it.

The bytes of records go to `sys.stdout.buffer` and stay exact. So does JSON, which has its own escapes.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from typing import TextIO, cast

from ...base.escaping import EscapingStream, for_styles


@contextmanager
def escaped_output() -> Iterator[None]:
    """Escapes what is printed on standard output and standard error within the block."""
    with redirect_stdout(_escaping(sys.stdout)), redirect_stderr(_escaping(sys.stderr)):
        yield


def _escaping(stream: TextIO | None) -> TextIO | None:
    return None if stream is None else cast(TextIO, EscapingStream(for_styles(stream)))
