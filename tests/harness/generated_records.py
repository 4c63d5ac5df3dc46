"""Generates records and batches, and reads their keys with a `RecordCursor`."""

from collections.abc import Iterator
from random import Random

from harness.strange_batches import batch, record
from hypothesis import strategies as st
from klamm.proto.records.batch import HEADER_SIZE, parse_header
from klamm.proto.records.codec import compress, new_builder
from klamm.proto.records.cursor import RecordCursor

type Row = tuple[int, bytes | None, bytes | None, list[tuple[str, bytes]]]
blobs = st.none() | st.binary(max_size=200)
rows = st.lists(
    st.tuples(st.integers(-(2**40), 2**40), blobs, blobs, st.lists(st.tuples(st.text(max_size=5), st.binary()))),
    min_size=1,
    max_size=8,
)


def generated(random: Random, *, is_damaged: bool) -> bytes:
    """A batch with a right CRC. Its offsets have gaps, as after compaction."""

    def content() -> bytes | None:
        return random.choice((None, b"", random.randbytes(random.choice((1, 63, 64, 200)))))

    count, records = random.randrange(1, 5), bytearray()
    for number in range(count):
        headers = [(random.choice(("", "id", "größe")).encode(), content()) for _ in range(random.randrange(3))]
        time = random.choice((0, -1001, 70, 2**40))
        records += record(50 * number, time=time, key=content(), value=content(), headers=headers)
    if is_damaged:
        # One wrong bit that leaves each number as long as it was, or a missing record.
        records[random.randrange(len(records))] ^= 1 << random.randrange(7)
        count += random.choice((0, 0, 0, -1))
    compression = random.randrange(5)
    data = compress(bytes(records), compression) if compression else bytes(records)
    attributes = compression | random.choice((0, 8))
    return batch(data, count, now_ms=1000, newest=5, attributes=attributes, last_offset_delta=1000)


def records_of(content: list[Row]) -> bytes:
    """Encodes rows of timestamp, key, value and headers as a batch without its header."""
    builder = new_builder(1 << 24)
    for index, (timestamp, key, value, headers) in enumerate(content):
        builder.append(index, timestamp + 2**41, key, value, headers)
    return bytes(builder.build())[HEADER_SIZE:]


def steps(records: bytes, count: int) -> Iterator[RecordCursor]:
    """Yields the same cursor at the key of each record."""
    cursor = RecordCursor(parse_header(batch(b"", count, now_ms=0)), records, 0, len(records))
    while cursor.advance_to_key():
        yield cursor


def keys_in(records: bytes, count: int) -> list[tuple[int, bytes | None, bool]]:
    """Returns the offset and key of each record, and whether it is a tombstone."""
    return [(cursor.offset, cursor.key(), cursor.is_tombstone()) for cursor in steps(records, count)]
