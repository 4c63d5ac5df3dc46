"""Excerpts of a batch have its records unchanged, and the batches that are kept for them take limited memory."""

from collections.abc import Sequence
from dataclasses import replace
from random import Random

import pytest
from harness.record_batches import record_batch
from klamm.broker.shares.batch_excerpt import BatchExcerpts
from klamm.broker.shares.sliced_batches import SlicedBatches
from klamm.proto.records.batch import HEADER_SIZE, check_batch, parse_header, signed_batch
from klamm.proto.records.codec import read_batch


def excerpts_of(values: Sequence[bytes], compression: int = 0) -> BatchExcerpts:
    batch = record_batch(values, base_offset=100, timestamps=range(1000, 1000 + len(values)), compression=compression)
    return BatchExcerpts(batch, parse_header(batch))


def contents(batch: bytes) -> list[tuple[int, int, bytes | None]]:
    check_batch(batch)
    return [(record.offset, record.timestamp, record.value) for record in read_batch(batch)]


@pytest.mark.parametrize("compression", range(5))
def test_an_excerpt_has_the_records_as_they_were(compression: int) -> None:
    random = Random(1)
    whole = excerpts_of([random.randbytes(size) for size in (0, 57, 58, 300, 8_100, 9_000, 1) * 3], compression)
    records = contents(whole.batch)
    for first, last in ((4, 9), (0, 0), (20, 20), (10, 16)):
        assert contents(whole.excerpt(100 + first, 100 + last)) == records[first : last + 1]


def test_a_compressed_batch_is_sent_whole_if_that_is_less() -> None:
    whole = excerpts_of([bytes(1000)] * 10, compression=1)
    assert whole.excerpt(100, 101) == whole.batch


@pytest.mark.parametrize("compression", [0, 1])
def test_a_batch_with_unreadable_records_is_sent_whole(compression: int) -> None:
    header = replace(excerpts_of([b"value"] * 10).header, attributes=compression)
    for records in (b"\xff" * 200, bytes(200), b"\xfe" * 8 + bytes(200)):
        batch = signed_batch(header, records)
        assert BatchExcerpts(batch, parse_header(batch)).excerpt(103, 104) == batch


def test_a_compacted_batch_is_sent_whole() -> None:
    whole = excerpts_of([b"value"] * 10)
    batch = signed_batch(replace(whole.header, last_offset_delta=20), whole.batch[HEADER_SIZE:])
    assert BatchExcerpts(batch, parse_header(batch)).excerpt(103, 104) == batch


def test_the_oldest_kept_batch_goes_first() -> None:
    batch = excerpts_of([b"value"])
    kept = SlicedBatches(2 * batch.size_bytes)
    for owner in "abbc":
        kept.put(owner, batch)
    assert [kept.get(owner) for owner in "abc"] == [None, batch, batch]
