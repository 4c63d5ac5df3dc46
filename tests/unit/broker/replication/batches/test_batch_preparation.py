"""Which batches are prepared on the event loop, and that the result is the same either way."""

import asyncio
from operator import attrgetter
from typing import Any

import pytest
from harness.keyed_logs import Pair, keyed_batch
from harness.raw_client import lying_batch
from harness.record_batches import YESTERDAY_MS as NOW_MS
from harness.strange_batches import batch as batch_of
from harness.strange_batches import record
from klamm.broker.replication.batches.batch_preparation import READ_MAX, BatchPreparation, prepare, prepare_in_line
from klamm.broker.replication.batches.prepared_batch import (
    IN_LINE_BYTES_MAX,
    IN_LINE_DECOMPRESSED_BYTES_MAX,
    UnpreparedBatch,
    needs_preparation,
)
from klamm.broker.replication.batches.record_validation import InvalidRecordsError
from klamm.cluster.topic_config import TopicConfig
from klamm.proto.errors import InvalidRecordError, KafkaError
from klamm.proto.records.batch import HEADER_SIZE, check_batch
from klamm.proto.records.codec import read_batch
from klamm.proto.records.compression import produced_records_of

PLAIN = TopicConfig.resolve({})
COMPACTED = TopicConfig.resolve({"cleanup.policy": "compact"})
GZIP = TopicConfig.resolve({"compression.type": "gzip"})
BOTH = TopicConfig.resolve({"cleanup.policy": "compact", "compression.type": "zstd"})
OTHER = TopicConfig.resolve({"message.timestamp.before.max.ms": "1"})
FEW: list[Pair] = [(b"key", b"value")] * 3
MANY: list[Pair] = [(b"key", b"x" * (number % 3)) for number in range(READ_MAX + 1)]
arguments_of = attrgetter("records", "header", "config", "wall_ms")
AT_LIMIT: list[Pair] = MANY[:READ_MAX]
LARGE: list[Pair] = [(b"key", bytes(IN_LINE_BYTES_MAX))]

HUGE: list[Pair] = [(b"key", bytes(IN_LINE_DECOMPRESSED_BYTES_MAX))]


@pytest.mark.parametrize(
    ("pairs", "compression", "config", "in_line"),
    [
        (FEW, 0, COMPACTED, True),
        (FEW, 4, COMPACTED, True),
        (FEW, 3, GZIP, True),
        (MANY, 0, PLAIN, False),
        (MANY, 0, COMPACTED, False),
        (AT_LIMIT, 0, PLAIN, True),
        (AT_LIMIT, 4, COMPACTED, True),
        (LARGE, 0, PLAIN, True),
        (LARGE, 0, COMPACTED, True),  # no codec is involved
        (LARGE, 0, GZIP, False),
        *((LARGE, compression, BOTH, False) for compression in range(4)),  # small until they are decompressed
        (LARGE, 4, BOTH, True),
        (HUGE, 4, BOTH, False),
    ],
)
def test_what_takes_long_is_not_prepared_in_line(
    pairs: list[Pair], compression: int, config: TopicConfig, in_line: bool
) -> None:
    batch = bytes(keyed_batch(pairs, compression=compression, timestamp=NOW_MS))
    header = check_batch(batch)
    prepared = prepare_in_line(batch, header, config, NOW_MS)
    assert (prepared is not None) == in_line
    aside = asyncio.run(BatchPreparation().prepare(UnpreparedBatch(batch, header, config, NOW_MS)))
    at_once = prepare(batch, header, config, NOW_MS)
    for other in (aside, prepared or aside):
        assert other.header == at_once.header
        assert bytes(other.records) == bytes(at_once.records)
    assert at_once.suits(config) and not at_once.suits(OTHER)


def test_without_validation_most_batches_need_none() -> None:
    header = check_batch(bytes(keyed_batch(FEW, compression=1)))
    assert [needs_preparation(header, config) for config in (PLAIN, GZIP, COMPACTED, BOTH)] == [
        False,
        False,
        True,
        True,
    ]


@pytest.mark.parametrize(
    ("pairs", "damage", "error"),
    [
        ([*MANY, (None, b"")], None, InvalidRecordsError),
        (MANY, (HEADER_SIZE, 9), InvalidRecordError),  # the first record's length
    ],
)
def test_what_cannot_be_taken_is_refused_alike(
    pairs: list[Pair], damage: tuple[int, int] | None, error: type[KafkaError]
) -> None:
    batch = keyed_batch(pairs, timestamp=NOW_MS)
    header = check_batch(bytes(batch))
    if damage is not None:
        batch[damage[0]] = damage[1]
    unprepared = UnpreparedBatch(bytes(batch), header, COMPACTED, NOW_MS)
    with pytest.raises(error) as at_once:
        prepare(*arguments_of(unprepared))
    with pytest.raises(error) as aside:
        asyncio.run(BatchPreparation().prepare(unprepared))
    assert str(aside.value) == str(at_once.value)


@pytest.mark.parametrize("config", [PLAIN, GZIP], ids=["plain", "gzip"])
@pytest.mark.parametrize("count", [3, READ_MAX + 1])
def test_offsets_inside_a_batch_count_up(count: int, config: TopicConfig) -> None:
    records = b"".join(record(0, value=b"%d" % number) for number in range(count))
    data = batch_of(records, count)
    unprepared = UnpreparedBatch(data, check_batch(data), config, NOW_MS)
    in_line = prepare_in_line(*arguments_of(unprepared))
    assert (in_line is not None) == (count == 3)
    for prepared in (
        in_line or prepare(*arguments_of(unprepared)),
        asyncio.run(BatchPreparation().prepare(unprepared)),
    ):
        written = bytes(prepared.records)
        assert check_batch(written) == prepared.header
        assert prepared.header.compression == (1 if config is GZIP else 0)
        assert [(one.offset, one.value) for one in read_batch(written)] == [
            (number, b"%d" % number) for number in range(count)
        ]


@pytest.mark.buffers("decompression")
async def test_one_batch_is_prepared_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    from klamm.broker.replication.batches import batch_preparation

    events: list[str] = []

    def records(batch: bytes, header: Any, size_bytes_max: int) -> bytes:
        events.append("begun")
        return produced_records_of(batch, header, size_bytes_max)

    monkeypatch.setattr(batch_preparation, "produced_records_of", records)
    batch = bytes(keyed_batch(MANY, compression=1))
    unprepared = UnpreparedBatch(batch, check_batch(batch), COMPACTED, NOW_MS)

    preparation = BatchPreparation()

    async def one() -> None:
        await preparation.prepare(unprepared)
        events.append("ended")

    await asyncio.gather(one(), one(), one())
    assert events == ["begun", "ended"] * 3


@pytest.mark.parametrize("compression", range(5))
@pytest.mark.parametrize("config", [PLAIN, GZIP], ids=["plain", "gzip"])
@pytest.mark.parametrize("count", [3, READ_MAX + 1])
def test_the_largest_timestamp_is_that_of_the_records(count: int, config: TopicConfig, compression: int) -> None:
    times = [5_000, 9_000, *(7_000 + number % 1_000 for number in range(count - 2))]
    values = [b"x" * (number % 3) for number in range(count)]
    batch = lying_batch(values, timestamps=times, compression=compression, max_timestamp=times[-1])
    unprepared = UnpreparedBatch(batch, check_batch(batch), config, NOW_MS)
    in_line = prepare_in_line(*arguments_of(unprepared))
    assert (in_line is not None) == (count == 3)
    for prepared in (
        in_line or prepare(*arguments_of(unprepared)),
        asyncio.run(BatchPreparation().prepare(unprepared)),
    ):
        written = bytes(prepared.records)
        assert check_batch(written) == prepared.header
        assert prepared.header.max_timestamp == 9_000
        assert [record.timestamp for record in read_batch(written)] == times


def test_where_the_brokers_time_counts_none_is_needed() -> None:
    config = TopicConfig.resolve({"message.timestamp.type": "LogAppendTime"})
    assert not needs_preparation(check_batch(lying_batch(max_timestamp=-1)), config)
