"""Splits the input into lines. They stay bytes, because a record need not be text."""

from __future__ import annotations

import codecs
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from io import BufferedIOBase
from pathlib import Path
from typing import Final

from ...proto.escaping import for_styles

_CHUNK_BYTES: Final = 64 * 1024


def read_lines(stream: BufferedIOBase, line_bytes_max: int, advance: Callable[[int], None]) -> Iterator[list[bytes]]:
    """Yields the lines that have arrived together, without their ends. It does not wait for more.

    :param line_bytes_max: it stops reading a line that has no end after this many bytes
    :param advance: gets the number of bytes after each read
    :raises ValueError: the next line is too long, or the input is in UTF-16
    """
    unfinished = bytearray()
    is_first_line = True
    while chunk := stream.read1(_CHUNK_BYTES):
        advance(len(chunk))
        unfinished += chunk
        if is_first_line and unfinished.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
            raise ValueError("the input is in UTF-16; save it as UTF-8")
        if b"\n" in chunk:
            text = bytes(unfinished.removeprefix(codecs.BOM_UTF8) if is_first_line else unfinished)
            lines = (text.replace(b"\r\n", b"\n") if b"\r" in text else text).split(b"\n")
            unfinished = bytearray(lines.pop())
            is_first_line = False
            yield lines
        if len(unfinished) > line_bytes_max:
            raise ValueError("it is longer than --max-record-bytes allows; each record takes one line")
    if last_line := bytes(unfinished.removeprefix(codecs.BOM_UTF8) if is_first_line else unfinished):
        yield [last_line.removesuffix(b"\r")]


@contextmanager
def file_progress(file: Path | None) -> Iterator[Callable[[int], None]]:
    """Shows a progress bar on a terminal if the input is a file. Yields the function that advances it by some bytes."""
    if file is None or not sys.stderr.isatty():
        yield lambda size_bytes: None
        return
    from rich.console import Console
    from rich.progress import BarColumn, DownloadColumn, Progress, TimeRemainingColumn, TransferSpeedColumn

    columns = BarColumn(), DownloadColumn(), TransferSpeedColumn(), TimeRemainingColumn()
    with Progress(*columns, console=Console(file=for_styles(sys.stderr))) as bar:
        yield partial(bar.advance, bar.add_task("produce", total=file.stat().st_size))
