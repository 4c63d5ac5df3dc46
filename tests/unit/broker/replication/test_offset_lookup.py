"""Looking up offsets by time in large batches: other requests are served during the search, and the answer stays
correct.
"""

import asyncio
import threading
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from harness.kafka_listener import OneBroker, one_broker, run_as_a_broker_does, soon
from harness.raw_client import lying_batch
from harness.record_batches import record_batch
from harness.retention import apply_retention
from klamm.broker.bucket.downloading import BROKER
from klamm.broker.log.segments.batch_time import STEP_RECORDS
from klamm.broker.replication.batches import batch_search
from klamm.broker.replication.batches.prepared_batch import IN_LINE_BYTES_MAX, IN_LINE_RECORDS_MAX
from klamm.broker.replication.offset_lookup import OffsetLookup
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.partition_request import MAX_TIMESTAMP, ListOffsetOutcome, PartitionProduce
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import TopicPartition

FIRST_MS = 1_700_000_000_000
RETENTION_MS = 604_800_000
MANY = 3 * STEP_RECORDS + 5
T = TopicPartition("t", 0)


def run(tmp_path: Path, test: Callable[[OneBroker], Awaitable[None]], *batches: bytes) -> None:
    async def main() -> None:
        async with one_broker(tmp_path) as (broker, _):
            await broker.create_topic("t", retention_ms=str(RETENTION_MS))
            for batch in batches:
                [outcome] = await broker.replica_manager.appender.produce(
                    [PartitionProduce("t", None, 0, None, batch)], 1, 1000
                )
                assert not outcome.error, outcome
            await test(broker)

    run_as_a_broker_does(main())


def batch(count: int, first_ms: int, *, value: bytes = b"", compression: int = 0) -> bytes:
    """A batch of records that are a millisecond apart."""
    timestamps = [first_ms + number for number in range(count)]
    return bytes(record_batch([value] * count, timestamps=timestamps, compression=compression))


def replica(broker: OneBroker) -> Partition:
    found = broker.replica_manager.partitions.get("t", 0)
    assert found is not None
    return found


@pytest.fixture
def aside(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The base offsets of batches that were searched in steps or in a thread."""
    searched, search_aside = [], batch_search.BatchSearch.search_aside

    async def note(search: Any, unsearched: batch_search.UnsearchedBatch) -> None:
        searched.append(unsearched.header.base_offset)
        await search_aside(search, unsearched)

    monkeypatch.setattr(batch_search.BatchSearch, "search_aside", note)
    return searched


@pytest.mark.job("slow")
@pytest.mark.parametrize("compression", range(5))
def test_large_batches_are_searched_aside_and_give_the_same(tmp_path: Path, aside: list[int], compression: int) -> None:
    large = bytes(IN_LINE_BYTES_MAX // 2)
    batches = (
        batch(3, FIRST_MS, compression=compression),
        batch(MANY, FIRST_MS + 10, compression=compression),
        batch(3, FIRST_MS + 10_000, value=large, compression=compression),
    )

    async def test(broker: OneBroker) -> None:
        for timestamp, offset, searched in (
            (FIRST_MS + 1, 1, []),
            (FIRST_MS + 10, 3, []),  # the header is enough
            (FIRST_MS + 11, 4, [3]),
            (FIRST_MS + 10 + MANY - 1, 3 + MANY - 1, [3]),
            (FIRST_MS + 10_001, 3 + MANY + 1, [3 + MANY] if compression else []),
            (FIRST_MS + 10_003, None, []),
            (MAX_TIMESTAMP, 3 + MANY + 2, [3 + MANY] if compression else []),
        ):
            aside.clear()
            outcome = await broker.replica_manager.list_offset(T, timestamp, None)
            at_once = replica(broker).log.max_timestamp()
            if timestamp != MAX_TIMESTAMP:
                at_once = replica(broker).log.offset_for_timestamp(timestamp)
            assert (outcome.error, outcome.offset, aside) == (ErrorCode.NONE, offset, searched)
            assert at_once == (None if offset is None else (outcome.timestamp, offset))

    run(tmp_path, test, *batches)


def test_others_run_while_a_batch_is_searched(tmp_path: Path) -> None:
    async def test(broker: OneBroker) -> None:
        turns = 0
        response = asyncio.ensure_future(broker.replica_manager.list_offset(T, FIRST_MS + MANY - 1, None))
        while not response.done():
            turns += 1
            await asyncio.sleep(0)
        assert (await response).offset == MANY - 1
        assert turns >= MANY // STEP_RECORDS

    assert MANY > IN_LINE_RECORDS_MAX
    run(tmp_path, test, batch(MANY, FIRST_MS))


@pytest.mark.rules("11")
def test_what_has_changed_while_a_batch_was_searched_counts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Another broker leads by then, or the records are gone."""
    entered, go_on, records_of = threading.Event(), threading.Event(), batch_search.records_of

    def waits(*arguments: Any) -> bytes:
        entered.set()
        assert go_on.wait(20)
        return records_of(*arguments)

    monkeypatch.setattr(batch_search, "records_of", waits)

    async def test(broker: OneBroker) -> None:
        async def ask(change: Callable[[list[Partition | ErrorCode]], None]) -> ListOffsetOutcome:
            entered.clear()
            go_on.clear()
            found: list[Partition | ErrorCode] = [replica(broker)]
            lookup = OffsetLookup().list_offset(lambda: found[-1], FIRST_MS + 1, committed_only=True, requester=BROKER)
            response = asyncio.ensure_future(lookup)
            await soon(entered.is_set)
            change(found)
            go_on.set()
            return await response

        def lose(found: list[Partition | ErrorCode]) -> None:
            found.append(ErrorCode.NOT_LEADER_OR_FOLLOWER)

        def delete(_: list[Partition | ErrorCode]) -> None:
            leader = replica(broker).leader
            assert leader is not None
            leader.advance_log_start_to(replica(broker).high_watermark)

        assert (await ask(lose)).error is ErrorCode.NOT_LEADER_OR_FOLLOWER
        outcome = await ask(delete)
        assert (outcome.error, outcome.offset) == (ErrorCode.NONE, None)

    run(tmp_path, test, batch(MANY, FIRST_MS))


def test_records_that_cannot_be_read_are_an_answer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    good = batch(MANY, FIRST_MS)

    async def test(broker: OneBroker) -> None:
        monkeypatch.setattr(batch_search, "records_of", lambda *_: b"no records")
        outcome = await broker.replica_manager.list_offset(T, FIRST_MS + 1, None)
        assert outcome.error is ErrorCode.CORRUPT_MESSAGE

    run(tmp_path, test, good)


@pytest.mark.parametrize("count", [3, IN_LINE_RECORDS_MAX + 1])
def test_records_are_found_whose_producer_set_no_max_timestamp(tmp_path: Path, count: int) -> None:
    """sarama did this for years. Kafka's LogValidator looks at every record."""
    timestamps = [FIRST_MS + number for number in range(count)]
    without_max_timestamp = lying_batch([b""] * count, timestamps=timestamps, max_timestamp=-1)

    async def test(broker: OneBroker) -> None:
        for timestamp, offset in ((FIRST_MS, 0), (FIRST_MS + count - 1, count - 1), (FIRST_MS + count, None)):
            assert (await broker.replica_manager.list_offset(T, timestamp, None)).offset == offset
        assert (await broker.replica_manager.list_offset(T, MAX_TIMESTAMP, None)).offset == count - 1

    run(tmp_path, test, without_max_timestamp)


def test_records_are_as_old_as_they_are_whose_producer_set_no_max_timestamp(tmp_path: Path) -> None:
    due_ms = FIRST_MS + RETENTION_MS + 1

    async def test(broker: OneBroker) -> None:
        log = replica(broker).log
        assert apply_retention(log, due_ms, log.log_end_offset) == 0
        assert apply_retention(log, due_ms + RETENTION_MS, log.log_end_offset) == 1

    run(tmp_path, test, batch(1, FIRST_MS), lying_batch(timestamps=due_ms - 1, max_timestamp=-1))
