"""Stored batches become plain records, within limits, whatever their bytes are."""

import pytest
from harness.record_batches import record_batch
from harness.strange_batches import batch, record
from klamm.broker.peers import decoding
from klamm.broker.peers.decoding import BatchCache, IndexedBatch
from klamm.proto.errors import InvalidRecordError
from klamm.proto.records.batch import LOG_APPEND_TIME_FLAG, parse_header
from klamm.proto.records.codec import compress
from klamm.proto.records.compression import records_of
from klamm.proto.records_pb2 import LOG_APPEND_TIME, Header, Record


async def indexed(*batches: bytes) -> list[IndexedBatch]:
    cache = BatchCache()
    return [await cache.get("jobs", 0, data, 0, parse_header(data)) for data in batches]


async def decoded(data: bytes, first_offset: int = 0, last_offset: int = 1_000) -> list[Record]:
    (found,) = await indexed(data)
    records = {place: Record() for place in found.places(first_offset, last_offset)}
    for place, each in records.items():
        found.decode(place, each)
    return list(records.values())


@pytest.mark.parametrize("compression", range(5))
@pytest.mark.parametrize("size_bytes", [100, 10_000])
async def test_every_codec(compression: int, size_bytes: int) -> None:
    values = [bytes([number]) * size_bytes for number in range(100)]
    data = bytes(record_batch(values, base_offset=10, timestamps=range(100), compression=compression))
    assert await decoded(data, 58, 59) == [Record(offset=10 + n, timestamp_ms=n, value=values[n]) for n in (48, 49)]


@pytest.mark.parametrize("compression", range(1, 5))
async def test_a_bomb_is_not_decompressed(compression: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(decoding, "records_of", lambda data, header, limit=1 << 20: records_of(data, header, limit))
    (found,) = await indexed(batch(compress(record(value=bytes(2 << 20)), compression), 1, attributes=compression))
    assert "more than 1048576 bytes" in found.problem


async def test_gaps_the_time_of_the_append_and_odd_headers() -> None:
    records = record(1, key=None, value=b"") + record(4, value=None, headers=[(b"\xff", None)])
    data = batch(records, 2, now_ms=1_000, newest=7, attributes=LOG_APPEND_TIME_FLAG, last_offset_delta=5)
    assert await decoded(data) == [
        Record(offset=1, timestamp_ms=1_007, timestamp_type=LOG_APPEND_TIME, value=b""),
        Record(offset=4, timestamp_ms=1_007, timestamp_type=LOG_APPEND_TIME, key=b"k", headers=[Header(key="\ufffd")]),
    ]


@pytest.mark.parametrize("data", [batch(record(), 2), batch(record(1) + record(0), 2), batch(b"zip", 1, attributes=1)])
async def test_a_malformed_batch_has_a_problem(data: bytes) -> None:
    assert (await indexed(data))[0].problem


@pytest.mark.parametrize("bad", [record(header_count=1), record(header_count=2**30), record(time=2**63 - 1)])
async def test_a_malformed_record_is_refused(bad: bytes) -> None:
    with pytest.raises(InvalidRecordError):
        await decoded(batch(bad + record(1), 2))


async def test_a_batch_is_indexed_once_while_it_fits_the_cache(monkeypatch: pytest.MonkeyPatch) -> None:
    one, other, third = (bytes(record_batch([value] * 100)) for value in (b"one", b"other", b"third"))
    first, _, again = await indexed(one, other, one)
    assert again is first
    monkeypatch.setattr(decoding, "CACHE_BYTES_MAX", first.size_bytes)
    first, _, _, again = await indexed(one, other, third, one)
    assert again is not first
