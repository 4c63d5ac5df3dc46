"""The cursor as compaction uses it. tests/unit/tables/test_raw_reader.py covers complete records."""

import tracemalloc
from contextlib import suppress

import pytest
from harness.generated_records import Row, keys_in, records_of, rows, steps
from hypothesis import given
from hypothesis import strategies as st
from klamm.proto.errors import CorruptRecordError
from klamm.proto.records.scan import scan_records, timestamp_delta_at, write_varint


@pytest.mark.job("slow")
@given(rows)
def test_it_finds_what_the_scan_finds(content: list[Row]) -> None:
    records = records_of(content)
    for cursor, scanned in zip(steps(records, len(content)), scan_records(records, len(content)), strict=True):
        assert (cursor.record_start, cursor.record_end, cursor.offset, cursor.key(), cursor.is_tombstone()) == scanned
        assert cursor.timestamp_delta() == timestamp_delta_at(records, cursor.record_start)


def test_numbers_of_one_two_and_three_bytes() -> None:
    for number in (63, 64, 8191, 8192):
        body = b"\0" + write_varint(number) * 3 + b"k" * number + b"\1\0"
        assert keys_in(write_varint(len(body)) + body, 1) == [(number, b"k" * number, True)]


@pytest.mark.job("slow")
@given(rows, st.integers(-(2**62), 2**62))
def test_only_the_timestamp_delta_changes(content: list[Row], by_ms: int) -> None:
    def moved(records: bytes, by_ms: int) -> bytes:
        cursors = steps(records, len(content))
        return b"".join(cursor.with_timestamp_delta(cursor.timestamp_delta() + by_ms) for cursor in cursors)

    records = records_of(content)
    assert timestamp_delta_at(moved(records, by_ms), 0) == by_ms
    assert moved(moved(records, by_ms), -by_ms) == records


@pytest.mark.job("slow")
@given(st.lists(st.sampled_from([b"\0", b"\1", b"\x0c", b"\x80", b"\xfe" + b"\xff" * 8, b"\x7f"]), max_size=12))
def test_other_bytes_raise_a_decode_error_and_nothing_else(parts: list[bytes]) -> None:
    with suppress(CorruptRecordError):
        assert len(keys_in(b"".join(parts), 1)) == 1


def test_headers_are_not_decoded() -> None:
    """Their names need not be text, and a small compressed batch can have enough of them to fill the memory."""
    count = 600_000
    body = b"\0\0\0\2k\1" + write_varint(count) + b"\2\xff\1" * count
    records = write_varint(len(body)) + body
    tracemalloc.start()
    try:
        assert keys_in(records, 1) == [(0, b"k", True)]
        assert tracemalloc.get_traced_memory()[1] < len(records)
    finally:
        tracemalloc.stop()
