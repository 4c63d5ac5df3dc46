"""The check of a batch finds the same as a plain decoder."""

from contextlib import suppress
from typing import NamedTuple

import pytest
from harness.generated_records import keys_in
from harness.strange_batches import batch as new_batch
from harness.strange_batches import record
from hypothesis import given
from hypothesis import strategies as st
from klamm.proto.errors import InvalidRecordError
from klamm.proto.records.batch import HEADER_SIZE
from klamm.proto.records.check import RecordCheck
from klamm.proto.records.codec import read_batch
from klamm.proto.records.scan import scan_records


class Found(NamedTuple):
    oldest: int
    newest: int
    all_have_keys: bool
    in_order: bool


def check(data: bytes, count: int, position: int = 0, step: int = 1_000) -> Found:
    """What `RecordCheck` finds."""
    checked = RecordCheck(data, count, position)
    while not checked.read_on(step):
        pass
    return Found(checked.oldest, checked.newest, checked.all_have_keys, checked.in_order)


def decode(data: bytes, count: int) -> Found:
    """The same in the plainest way. :raises ValueError, IndexError: invalid."""
    position = 0

    def number(bits: int = 32) -> int:
        nonlocal position
        value = shift = 0
        while True:
            byte = data[position]
            position += 1
            value |= (byte & 0x7F) << shift
            shift += 7
            if not byte & 0x80:
                break
            if shift > bits:
                raise ValueError("long number")
        if value >> bits:
            raise ValueError("large number")
        return (value >> 1) ^ -(value & 1)

    def length_or_null() -> int:
        length = number()
        if length < -1:
            raise ValueError("negative length")
        return length

    times, offsets, has_keys = [], [], []
    for _ in range(count):
        size = number()
        end = position + size
        if data[position] > 127:
            raise ValueError("unknown attributes")
        position += 1
        times.append(number(64))
        offsets.append(number())
        for is_key in (True, False):
            length = length_or_null()
            if is_key:
                has_keys.append(length >= 0)
            position += max(length, 0)
        headers = number()
        if headers < 0:
            raise ValueError("negative count")
        for _ in range(headers):
            name = number()
            if name < 0:
                raise ValueError("no name")
            position += name
            length = length_or_null()
            position += max(length, 0)
        if position != end:
            raise ValueError("wrong size")
    if position != len(data):
        raise ValueError("bytes left")
    return Found(min(times), max(times), all(has_keys), offsets == list(range(count)))


SIZES = st.sampled_from([0, 1, 50, 63, 64, 120])
TIMES = st.one_of(st.integers(-3, 200), st.integers(0, 70), st.integers(-(2**62), 2**62))


class Row(NamedTuple):
    """Records of one size, with these times."""

    key: bytes | None
    value: bytes | None
    headers: list[tuple[bytes | None, bytes | None]]
    times: list[int]


ROWS = st.lists(
    st.builds(
        Row,
        st.one_of(st.none(), SIZES.map(bytes)),
        st.one_of(st.none(), SIZES.map(bytes)),
        st.lists(st.tuples(SIZES.map(bytes), st.one_of(st.none(), SIZES.map(bytes))), max_size=2),
        st.one_of(
            st.lists(TIMES, min_size=1, max_size=5),
            st.tuples(TIMES, st.integers(16, 100), st.integers(0, 3)).map(
                lambda row: [row[0] + row[2] * number for number in range(row[1])]
            ),
        ),
    ),
    min_size=1,
    max_size=5,
)


def encoded(rows: list[Row]) -> list[bytes]:
    records: list[bytes] = []
    for row in rows:
        for time in row.times:
            records.append(record(len(records), time=time, key=row.key, value=row.value, headers=row.headers))
    return records


@pytest.mark.job("slow")
@given(ROWS, st.integers(1, 50))
def test_what_a_producer_writes_is_read_as_it_is(rows: list[Row], step: int) -> None:
    records = encoded(rows)
    data = b"".join(records)
    expected = decode(data, len(records))
    assert expected.in_order
    assert check(data, len(records)) == check(b"header" + data, len(records), 6, step) == expected


@pytest.mark.job("slow")
@given(ROWS, st.integers(1, 50))
def test_records_may_follow_a_header(rows: list[Row], step: int) -> None:
    records = encoded(rows)
    data, count = b"".join(records), len(records)
    assert check(b"header" + data, count, 6, step) == check(data, count)
    for wrong in (data[:-1], data + b"\0"):
        with pytest.raises(InvalidRecordError):
            check(b"header" + wrong, count, 6, step)


@pytest.mark.job("slow")
@given(ROWS, st.data())
def test_what_is_damaged_is_read_alike_or_refused_alike(rows: list[Row], choice: st.DataObject) -> None:
    records = encoded(rows)
    data, count = bytearray(b"".join(records)), len(records)
    for _ in range(choice.draw(st.integers(1, 3))):
        data[choice.draw(st.integers(0, len(data) - 1))] = choice.draw(st.integers(0, 255))
    if choice.draw(st.booleans()):
        count += choice.draw(st.integers(-1, 1))
    try:
        expected: Found | None = decode(bytes(data), max(count, 1))
    except ValueError, IndexError:
        expected = None
    try:
        found: Found | None = check(bytes(data), max(count, 1))
    except InvalidRecordError:
        found = None
    assert found == expected


@pytest.mark.job("slow")
@pytest.mark.parametrize("value", [b"x" * 10, b"x" * 100])
@pytest.mark.parametrize("count", [63, 64, 65, 8191, 8192, 8193, 16_400, 40_000])
def test_offsets_of_any_length_are_known(count: int, value: bytes) -> None:
    records = [record(number, time=number // 7, value=value) for number in range(count)]
    data = b"".join(records)
    assert check(data, count, step=1_000) == Found(0, (count - 1) // 7, True, True)
    for wrong in (count - 1, count * 2 // 3):
        records[wrong] = record(wrong + 1, time=wrong // 7, value=value)
        assert not check(b"".join(records), count).in_order
        records[wrong] = record(wrong, time=wrong // 7, value=value)


@pytest.mark.job("slow")
def test_records_and_headers_count_in_a_step() -> None:
    """A broker serves other requests between two steps, so none of them may take long."""
    headers = b"".join(record(number, headers=[(b"h", b"")] * 900) for number in range(200))
    assert not RecordCheck(headers, 200).read_on(1_000)
    rows = b"".join(record(number, value=b"x" * (5 + number // 18 % 2)) for number in range(5_000))
    assert not RecordCheck(rows, 5_000).read_on(1_000)


def test_no_step_reads_very_many_headers() -> None:
    records = b"".join(record(number, headers=[(b"", b"x" * (number % 2))] * 500) for number in range(20))
    checked = RecordCheck(records, 20)
    assert [checked.read_on(1_000) for _ in range(10)] == [False] * 9 + [True]
    many = record(0, headers=[(b"", b"")] * 5_000)
    checked = RecordCheck(many + record(1), 2)
    assert [checked.read_on(1_000) for _ in range(6)] == [False] * 5 + [True]
    for wrong in (many[:-1], record(0, headers=[(b"", b"")] * 4_999 + [(None, b"")]), many + b"\0"):
        with pytest.raises(InvalidRecordError):
            check(wrong, 1)
    with pytest.raises(InvalidRecordError, match="does not fit its length"):
        check(record(0, headers=[(b"", b"")] * 5_000, longer_by=1) + record(1), 2)


@pytest.mark.job("slow")
@given(st.lists(st.integers(64, 8191), min_size=2, max_size=80), st.booleans(), st.integers(0, 79))
def test_times_of_two_bytes_are_known_in_any_order(times: list[int], is_sorted: bool, swapped: int) -> None:
    if is_sorted:
        times.sort()
        at = swapped % (len(times) - 1)
        times[at], times[at + 1] = times[at + 1], times[at]
    data = b"".join(record(number, time=time) for number, time in enumerate(times))
    assert check(data, len(times)) == decode(data, len(times))


@pytest.mark.job("slow")
@given(ROWS, st.data())
def test_what_is_taken_can_be_read_by_the_codec(rows: list[Row], choice: st.DataObject) -> None:
    """Otherwise a record could stop every consumer, and the compaction of its topic."""
    records = encoded(rows)[:50]
    batch = bytearray(new_batch(b"".join(records), len(records), now_ms=0))
    for _ in range(choice.draw(st.integers(0, 3))):
        batch[choice.draw(st.integers(HEADER_SIZE, len(batch) - 1))] = choice.draw(st.integers(0, 255))
    taken = bytes(batch)
    try:
        check(taken, len(records), HEADER_SIZE)
    except InvalidRecordError:
        return
    expected = [found[2:] for found in scan_records(taken[HEADER_SIZE:], len(records))]
    assert keys_in(taken[HEADER_SIZE:], len(records)) == expected
    with suppress(UnicodeDecodeError):  # the name of a header need not be text
        assert [(record.offset, record.key, record.value is None) for record in read_batch(taken)] == expected
