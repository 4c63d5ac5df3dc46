"""Scanning the records of a batch in place: offsets, timestamps and keys, safe against hostile bytes."""

import pytest
from harness.generated_records import Row, records_of, rows
from hypothesis import given
from hypothesis import strategies as st
from klamm.proto.errors import CorruptRecordError
from klamm.proto.records.scan import (
    read_varint,
    scan_records,
    timestamp_delta_at,
    write_varint,
)


@pytest.mark.job("slow")
@given(st.integers(-(2**63), 2**63 - 1), st.binary(max_size=3))
def test_varints_come_back(value: int, before: bytes) -> None:
    data = before + write_varint(value)
    assert read_varint(data, len(before)) == (value, len(data))


@pytest.mark.job("slow")
@given(rows)
def test_records_are_found_where_the_codec_put_them(content: list[Row]) -> None:
    data = records_of(content)
    found = list(scan_records(data, len(content)))
    assert [(delta, key, gone) for _, _, delta, key, gone in found] == [
        (index, key, value is None) for index, (_, key, value, _) in enumerate(content)
    ]
    assert [start for start, *_ in found] == [0, *(end for _, end, *_ in found[:-1])]
    assert found[-1][1] == len(data)
    assert [timestamp_delta_at(data, start) for start, *_ in found] == [row[0] - content[0][0] for row in content]


@pytest.mark.job("slow")
@given(rows, st.data())
def test_bytes_that_lie_raise_a_decode_error_and_nothing_else(content: list[Row], data: st.DataObject) -> None:
    good = records_of(content)
    bad = bytearray(good)
    for _ in range(data.draw(st.integers(1, 3))):
        bad[data.draw(st.integers(0, len(bad) - 1))] = data.draw(st.integers(0, 255))
    for broken in (bytes(bad), good[: data.draw(st.integers(0, len(good) - 1))], good + b"\0"):
        try:
            found = list(scan_records(broken, len(content)))
        except CorruptRecordError:
            continue
        assert all(0 <= start < end <= len(broken) for start, end, *_ in found)


def test_a_varint_without_an_end_is_refused() -> None:
    with pytest.raises(CorruptRecordError, match="ten bytes"):
        read_varint(b"\xff" * 20, 0)


def test_a_timestamp_without_an_end_is_not_gone_through() -> None:
    """Compressed it is small, but scanning it would block a broker for seconds."""
    body = b"\0" + b"\x80" * 1_000 + b"\0" + b"\0\x01\x01\0"
    with pytest.raises(CorruptRecordError, match="varint"):
        list(scan_records(write_varint(len(body)) + body, 1))
    longest = b"\0" + write_varint(-(2**63)) + b"\0\x01\x01\0"
    assert len(list(scan_records(write_varint(len(longest)) + longest, 1))) == 1
