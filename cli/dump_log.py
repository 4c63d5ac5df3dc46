"""`klamm dump-log`, which prints and checks a segment file batch by batch."""

import json
import mmap
import re
import sys
from dataclasses import asdict
from pathlib import Path
from typing import Annotated, Any

import typer

from ..proto.errors import KafkaError
from ..proto.records.batch import COMPRESSION_NAMES, HEADER_SIZE, RecordBatchHeader, check_batch, parse_header
from .terminal.output import Json, client_errors, say


@client_errors()
def dump_log(
    file: Annotated[Path, typer.Argument(exists=True, dir_okay=False, readable=True, help="A segment file (.log).")],
    records: Annotated[bool, typer.Option("--records", "-r", help="Print the records too.")] = False,
    as_json: Json = False,
) -> None:
    """Print and check the record batches in a segment file.

    The exit code is 1 if one is damaged.
    """
    # It stops at the first damaged batch, because nothing after it can be trusted.
    batches = record_count = position = 0
    problem: str | None = None
    expected: int | None = None
    with file.open("rb") as stream:
        size = file.stat().st_size
        data: Any = mmap.mmap(stream.fileno(), 0, access=mmap.ACCESS_READ) if size else b""
        while position < size and problem is None:
            if batches == 1 and (end := _end_of_hole(data, position)) is not None:
                say(f"Bytes {position} to {end - 1} are a hole in place of deleted records.", sys.stderr)
                position = end
            problem, header = _check(data, position, expected)
            if header is None:
                break
            _print_batch(header, position, problem, as_json)
            if problem is None and records:
                problem = _print_records(data[position : position + header.size_bytes], header, as_json)
            if problem is None:
                batches += 1
                record_count += header.record_count
                expected = header.next_offset
                position += header.size_bytes
    if as_json:
        print(
            json.dumps(
                {"file": str(file), "batches": batches, "records": record_count, "bytes": size, "error": problem}
            )
        )
    elif problem is None:
        print(f"{batches} batches, {record_count} records, {size} bytes: no errors found")
    else:
        say(f"The file is damaged at byte {position} of {size}: {problem}")
    if problem is not None:
        raise typer.Exit(1)


def _end_of_hole(data: Any, position: int) -> int | None:
    """Returns where the next batch begins, if zeros reach exactly to there. A lost page would end at no batch."""
    nonzero = re.compile(rb"[^\0]").search(data, position)
    if nonzero is None or nonzero.start() < position + HEADER_SIZE:
        return None
    begins = range(nonzero.start() - 7, nonzero.start() + 1)  # an offset begins with zeros too
    return next((begin for begin in begins if _check(data, begin, None)[0] is None), None)


def _check(data: Any, position: int, expected: int | None) -> tuple[str | None, RecordBatchHeader | None]:
    try:
        header = parse_header(data, position)
    except KafkaError as error:
        return str(error), None
    try:
        check_batch(data, position)
    except KafkaError as error:
        return str(error), header
    if expected is not None and header.base_offset < expected:
        return f"base offset {header.base_offset} is less than the next expected offset {expected}", header
    return None, header


def _print_batch(header: RecordBatchHeader, position: int, problem: str | None, as_json: bool) -> None:
    compression = COMPRESSION_NAMES[header.compression] if header.compression < len(COMPRESSION_NAMES) else "unknown"
    if as_json:
        fields = asdict(header) | {"position": position, "size_bytes": header.size_bytes, "compression": compression}
        print(json.dumps({"batch": fields | {"crc_is_right": problem is None}}))
        return
    producer = (
        f"producer {header.producer_id} epoch {header.producer_epoch} sequence {header.base_sequence}"
        f"..{header.last_sequence}"
        if header.producer_id >= 0
        else "no producer id"
    )
    kinds = "".join([", transactional" if header.is_transactional else "", ", control" if header.is_control else ""])
    say(
        f"offsets {header.base_offset}..{header.last_offset}  records {header.record_count}  "
        f"leader epoch {header.partition_leader_epoch}  max timestamp {header.max_timestamp}  {producer}  "
        f"{compression}{kinds}  at byte {position}, {max(header.size_bytes, HEADER_SIZE)} bytes  "
        f"crc {header.crc:#010x} {'ok' if problem is None else 'WRONG'}"
    )


def _print_records(data: bytes, header: RecordBatchHeader, as_json: bool) -> str | None:
    from ..client.structs import ConsumerRecord
    from ..operations.record_json import json_line
    from ..proto.records.codec import decode_errors, read_batch

    try:
        for record in read_batch(data):
            shown = ConsumerRecord(
                topic="",
                partition=-1,
                leader_epoch=header.partition_leader_epoch,
                offset=record.offset,
                timestamp=record.timestamp,
                timestamp_type=record.timestamp_type,
                key=record.key,
                value=record.value,
                headers=record.headers,
                checksum=None,
                serialized_key_size=-1 if record.key is None else len(record.key),
                serialized_value_size=-1 if record.value is None else len(record.value),
                serialized_header_size=-1,
            )
            if as_json:
                document = json.loads(json_line(shown))
                del document["topic"], document["partition"]
                print(json.dumps({"record": document}))
            else:
                say(
                    f"  offset {record.offset}  timestamp {record.timestamp}  key {record.key!r}  "
                    f"value {record.value!r}  headers {record.headers!r}"
                )
    except decode_errors() as error:
        return f"records of the batch at offset {header.base_offset}: {error}"
    return None
