"""Splits the input into lines. They stay bytes, because a record need not be text."""

import codecs
import json
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from io import BufferedIOBase
from itertools import islice
from pathlib import Path
from typing import Final, Literal

from ...base.escaping import for_styles
from ...base.exact_json import parse_json

_CHUNK_BYTES: Final = 64 * 1024
_HELD_LINES_MAX: Final = 100
_LOAD_AS_TABLE: Final = "read it into a DataFrame, and pass that to klamm.tables.write"
_NOT_LINES: Final[dict[bytes | tuple[bytes, ...], str]] = {
    (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE): "is in UTF-16; save it as UTF-8",
    b"\x1f\x8b": "is compressed with gzip; pipe it through zcat",
    b"\x28\xb5\x2f\xfd": "is compressed with zstd; pipe it through zstdcat",
    tuple(b"BZh%d1AY&SY" % level for level in range(1, 10)): "is compressed with bzip2; pipe it through bzcat",
    b"\xfd7zXZ\0": "is compressed with xz; pipe it through xzcat",
    b"\x04\x22\x4d\x18": "is compressed with lz4; pipe it through lz4cat",
    b"PK\3\4": "is a zip archive or a spreadsheet; pipe in `unzip -p FILE`, or export the sheet as text",
    b"PAR1\x15": f"is a Parquet file; {_LOAD_AS_TABLE}",
    b"Obj\1": f"is an Avro file; {_LOAD_AS_TABLE}",
}
"""The first bytes of files that would be stored in useless pieces, and what to tell the user."""


def read_lines(stream: BufferedIOBase, line_bytes_max: int, advance: Callable[[int], None]) -> Iterator[list[bytes]]:
    """Yields the lines that have arrived together, without their ends.

    It waits for more only if the input begins with empty lines, or with JSON that its first line does not finish.

    :param line_bytes_max: it stops reading a line that has no end after this many bytes
    :param advance: gets the number of bytes after each read
    :raises ValueError: the next line is too long, or the input does not have one record in each line
    """
    chunks = _split(stream, line_bytes_max, advance)
    held: list[bytes] = []
    start: list[bytes] = []  # the first two lines that are not empty
    try:
        for lines in chunks:
            held += lines
            start = list(islice(filter(bytes.strip, held), 2))
            if len(start) == 2 or len(held) > _HELD_LINES_MAX or (start and not _is_unfinished_json(start[0])):
                break
    except ValueError:
        yield held  # the error belongs to the line after them
        raise
    if len(start) == 2 and _is_unfinished_json(start[0]) and _json_error_position(b"\n".join(start)) != "inside":
        command = "jq -c '.[]'" if start[0].lstrip().startswith(b"[") else "jq -c ."
        raise ValueError(
            f"the input is JSON over several lines, but each record takes one; pipe it through `{command}`, or "
            "through `jq -c '.FIELD[]'` if the records are a list in a field"
        )
    yield held
    yield from chunks


def _is_unfinished_json(line: bytes) -> bool:
    return line.lstrip().startswith((b"{", b"[")) and _json_error_position(line) == "end"


def _json_error_position(data: bytes) -> Literal["inside", "end"] | None:
    """Returns where the data stops being JSON, or None if it is a complete document."""
    text = data.decode(errors="replace").strip()
    try:
        parse_json(text)
    except ValueError as error:
        return "end" if isinstance(error, json.JSONDecodeError) and error.pos == len(text) else "inside"
    return None


def _split(stream: BufferedIOBase, line_bytes_max: int, advance: Callable[[int], None]) -> Iterator[list[bytes]]:
    unfinished = bytearray()
    is_first_line = True
    while chunk := stream.read1(_CHUNK_BYTES):
        advance(len(chunk))
        unfinished += chunk
        if is_first_line:
            for signature, problem in _NOT_LINES.items():
                if unfinished.startswith(signature):
                    raise ValueError(f"the input {problem}")
        if b"\n" in chunk:
            text = bytes(unfinished.removeprefix(codecs.BOM_UTF8) if is_first_line else unfinished)
            lines = (text.replace(b"\r\n", b"\n") if b"\r" in text else text).split(b"\n")
            unfinished = bytearray(lines.pop())
            is_first_line = False
            yield lines
        if len(unfinished) > line_bytes_max:
            raise ValueError("it is longer than --max-record-bytes allows; each record takes one line")
    if last_line := bytes(unfinished.removeprefix(codecs.BOM_UTF8) if is_first_line else unfinished):
        last_line = last_line.removesuffix(b"\r")
        if is_first_line and b"\r" in last_line:
            raise ValueError("the input has only carriage returns between its lines; pipe it through tr '\\r' '\\n'")
        yield [last_line]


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
