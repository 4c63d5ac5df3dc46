"""What happens to slow batches while the broker stops; see also kafka/handlers/test_slow_produce.py."""

import asyncio
import threading
from collections.abc import Sequence
from typing import Any
from uuid import UUID

import pytest
from harness.loop_problems import noted_in
from harness.record_batches import record_batch
from klamm.broker.replication.batches import batch_preparation
from klamm.broker.replication.batches.prepared_batch import PreparedBatch, UnpreparedBatch
from klamm.broker.replication.partition_request import PartitionProduce, ProduceOutcome
from klamm.broker.replication.slow_appends import Appended, Outcomes, SlowAppends, Wait
from klamm.cluster.topic_config import TopicConfig
from klamm.proto.errors import ErrorCode, KafkaError
from klamm.proto.identifiers import TopicId
from klamm.proto.records.batch import RecordBatchHeader, check_batch
from klamm.proto.records.compression import produced_records_of

BATCH = bytes(record_batch(compression=3))
GZIP = TopicConfig.resolve({"compression.type": "gzip"})
UNDECIDED = ProduceOutcome(ErrorCode.UNKNOWN_SERVER_ERROR)


class Desk:
    """Stands in for the replica manager: every batch must be prepared, and appends are recorded."""

    def __init__(self) -> None:
        self.appended: list[int] = []

    def append_one(
        self, request: PartitionProduce, acks: int, prepared: PreparedBatch | None, guard: object = None
    ) -> Appended | UnpreparedBatch:
        if prepared is None:
            return UnpreparedBatch(request.records, check_batch(bytes(request.records)), GZIP, 1_000)
        self.appended.append(request.partition)
        return ProduceOutcome(ErrorCode.NONE), None, None

    def refusal(self, error: KafkaError) -> ProduceOutcome:
        return ProduceOutcome(error.error_code, str(error))

    def wait_for_acks(
        self, outcomes: Outcomes, waits: Sequence[Wait], acks: int, timeout_ms: int, future: asyncio.Future[Outcomes]
    ) -> None:
        raise AssertionError("nothing waits for acks here")

    def topic_id_of(self, topic: str, partition: int) -> TopicId | None:
        return UUID(int=1)


class Codec:
    """Takes as long as the test wants."""

    def __init__(self) -> None:
        self.begun = threading.Event()
        self.let_go = threading.Event()

    def records_of(self, batch: bytes, header: RecordBatchHeader, size_bytes_max: int) -> bytes:
        self.begun.set()
        assert self.let_go.wait(30)
        return produced_records_of(batch, header, size_bytes_max)


@pytest.mark.rules("17")
async def test_what_comes_while_the_broker_stops_is_refused_and_not_appended_later(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The batch waits for the codec, which works for another partition. Batches that arrive during the stop must not be
    appended after it: their client was told that this broker does not lead."""
    codec = Codec()
    monkeypatch.setattr(batch_preparation, "produced_records_of", codec.records_of)
    desk = Desk()

    lost: list[dict[str, Any]] = []
    asyncio.get_running_loop().set_exception_handler(noted_in(lost))
    slow = SlowAppends(desk)

    def add(*partitions: int) -> asyncio.Future[Outcomes]:
        requests = [PartitionProduce("t", UUID(int=1), partition, None, BATCH) for partition in partitions]
        return slow.add(list(enumerate(requests)), [UNDECIDED] * len(requests), [], acks=1, timeout_ms=1_000)

    first = add(0)
    await asyncio.to_thread(codec.begun.wait, 30)
    stopping = asyncio.create_task(slow.shutdown())
    await asyncio.sleep(0)
    late = add(0, 1, 2)
    codec.let_go.set()
    await stopping
    later = add(3)
    for response in (first, late, later):
        async with asyncio.timeout(30):
            outcomes = await response
        assert {outcome.error for outcome in outcomes} == {ErrorCode.NOT_LEADER_OR_FOLLOWER}
    await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()}, return_exceptions=True)
    assert (desk.appended, lost) == ([], [])


@pytest.mark.rules("17")
async def test_once_a_stop_has_begun_nothing_is_appended_at_once_behind_what_was_refused(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A client may take the ack of a producer's second batch for one of the first, which was never written."""
    codec = Codec()
    monkeypatch.setattr(batch_preparation, "produced_records_of", codec.records_of)

    slow = SlowAppends(Desk())
    names = [("t", 0), ("t", 1)]
    request = PartitionProduce("t", UUID(int=1), 0, None, BATCH)
    response = slow.add([(0, request)], [UNDECIDED], [], acks=1, timeout_ms=1_000)
    await asyncio.to_thread(codec.begun.wait, 30)
    assert [name in slow for name in names] == [True, False]
    stopping = asyncio.create_task(slow.shutdown())
    await asyncio.sleep(0)
    assert slow.any and all(name in slow for name in names)
    codec.let_go.set()
    await stopping
    assert [outcome.error for outcome in await response] == [ErrorCode.NOT_LEADER_OR_FOLLOWER]
    assert slow.any and all(name in slow for name in names)


class ReadyDesk(Desk):
    def append_one(self, request, acks, prepared, guard=None):
        self.appended.append(request.partition)
        return ProduceOutcome(ErrorCode.NONE), None, None


@pytest.mark.parametrize("stops", [False, True])
async def test_the_many_batches_of_one_request_do_not_fill_one_iteration_of_the_event_loop(stops):
    desk = ReadyDesk()
    appends = SlowAppends(desk)
    slow = [(number, PartitionProduce("t", UUID(int=1), number, None, BATCH)) for number in range(100)]
    future = appends.add(slow, [UNDECIDED] * 100, [], 1, 1_000)
    await asyncio.sleep(0)
    assert 0 < len(desk.appended) < 50
    if stops:
        await appends.shutdown()
    errors = [outcome.error for outcome in await future]
    refused = 100 - len(desk.appended)
    assert errors == [ErrorCode.NONE] * len(desk.appended) + [ErrorCode.NOT_LEADER_OR_FOLLOWER] * refused
    assert bool(refused) == stops
