"""The transaction coordinator on a virtual event loop, over a model of its log."""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import replace
from typing import Any

import pytest
from harness.replicated_state_log import ReplicatedStateLog
from harness.virtual_loop import VirtualClock, run_virtual
from klamm.broker.coordination.batches import batch_size_bytes
from klamm.broker.coordination.effects import StateRecord
from klamm.broker.coordination.keys import partition_of
from klamm.broker.replication.transactions.verification import AddedPartition, VerificationRequest
from klamm.broker.transactions.config import TransactionConfig
from klamm.broker.transactions.coordinator import TransactionCoordinator
from klamm.broker.transactions.marker_writer import TRANSACTIONS_TOPIC
from klamm.broker.transactions.records import transaction_record
from klamm.broker.transactions.requests import (
    AddPartitionsRequest,
    EndTransactionRequest,
    InitProducerIdRequest,
    ProducerResult,
    TransactionDescription,
    TransactionFilter,
    TransactionPartition,
)
from klamm.cluster.image import MetadataImage
from klamm.proto.command_pb2 import Command, CommandResponse
from klamm.proto.errors import ErrorCode, NodeNotReadyError
from klamm.proto.identifiers import (
    PARTITIONS_PER_REQUEST_MAX,
    BrokerId,
    LeaderEpoch,
    ProducerEpoch,
    ProducerId,
    TopicId,
    TopicPartition,
)
from klamm.proto.records.transaction_marker import TransactionMarker

NONE = ErrorCode.NONE
NAME = "payments"
A, B, MISSING = TransactionPartition("t", 0), TransactionPartition("t", 1), TransactionPartition("t", 99)


class Delivery:
    """Markers that somebody must deliver."""

    def __init__(
        self, marker: TransactionMarker, partitions: Sequence[TransactionPartition], done: Callable[[ErrorCode], None]
    ) -> None:
        self.marker = marker
        self.partitions = set(partitions)
        self.done = done
        self.cancelled = False

    def cancel(self) -> None:
        self.cancelled = True


class Markers:
    """A `MarkerSender` that delivers at once, or when the test says so."""

    def __init__(self) -> None:
        self.auto = True
        self.sent: list[Delivery] = []
        self.added: list[tuple[AddedPartition, tuple[TransactionPartition, ...]]] = []

    def send(
        self,
        transactional_id: str,
        marker: TransactionMarker,
        transaction_version: int,
        partitions: Sequence[TransactionPartition],
        done: Callable[[ErrorCode], None],
    ) -> Delivery:
        delivery = Delivery(marker, partitions, done)
        self.sent.append(delivery)
        if self.auto:
            asyncio.get_running_loop().call_soon(done, NONE)
        return delivery

    def tell_added(self, added: AddedPartition, partitions: Sequence[TransactionPartition]) -> None:
        self.added.append((added, tuple(partitions)))


class Ids:
    """Producer ids from 7 on."""

    def __init__(self) -> None:
        self.next = 7
        self.error: Exception | None = None

    async def next_id(self) -> ProducerId:
        await asyncio.sleep(0)
        if self.error is not None:
            raise self.error
        self.next += 1
        return ProducerId(self.next - 1)


async def refuse(command: Command, timeout_ms: int) -> CommandResponse:
    raise AssertionError("the topic is there")


class Coordinated:
    """Broker 1, which coordinates the only partition of __transaction_state."""

    def __init__(self, clock: VirtualClock, epoch_max: int, config: TransactionConfig) -> None:
        self.clock = clock
        self.log = ReplicatedStateLog((1, 2), topic=TRANSACTIONS_TOPIC)
        self.markers, self.ids = Markers(), Ids()
        self.image = MetadataImage.empty()
        self.topics = {"t": 8, "__consumer_offsets": 50}
        self.failures: list[Exception] = []
        self.coordinator = TransactionCoordinator(
            broker_id=BrokerId(1),
            config=config,
            logs=self.log.logs(1),
            submit=refuse,
            clock=clock,
            on_fatal=self.failures.append,
            producer_ids=self.ids,
            markers=self.markers,
            epoch_max=epoch_max,
        )

    async def metadata(self) -> None:
        """The broker learns of the current leader. Its replicas learn first."""
        old, self.image = self.image, self.log.image(self.topics)
        self.coordinator.resign(self.image)
        self.log.tell(1)
        await self.coordinator.on_metadata(old, self.image)

    async def fail_over(self) -> None:
        """Broker 1 leads in the next epoch."""
        self.log.elect(1)
        await self.metadata()
        self.log.replicate()
        await asyncio.sleep(0.1)

    async def begin(self, name: str = NAME) -> ProducerResult:
        """A producer with an open transaction in partition A."""
        producer = await self.coordinator.init_producer_id(InitProducerIdRequest(name, 60_000))
        assert producer.error is NONE
        assert await self.coordinator.add_partitions(add(producer, A, name=name)) == (NONE,)
        return producer

    async def state(self, name: str = NAME) -> str:
        (description,) = await self.coordinator.describe([name])
        return description.state


def add(producer: ProducerResult, *partitions: TransactionPartition, name: str = NAME) -> AddPartitionsRequest:
    return AddPartitionsRequest(name, producer.producer_id, producer.producer_epoch, partitions)


def end(producer: ProducerResult, *, commits: bool = True, name: str = NAME) -> EndTransactionRequest:
    return EndTransactionRequest(name, producer.producer_id, producer.producer_epoch, commits, client_version=2)


def run(
    scenario: Callable[[Coordinated], Coroutine[Any, Any, None]],
    epoch_max: int = 2**15 - 1,
    config: TransactionConfig = TransactionConfig(),  # noqa: B008
) -> None:
    async def main(loop: Any) -> None:
        broker = Coordinated(VirtualClock(loop), epoch_max, config)
        await broker.coordinator.start()
        await broker.metadata()
        await asyncio.sleep(0.1)
        await scenario(broker)
        await broker.coordinator.shutdown()
        assert broker.failures == []

    run_virtual(main)


def test_a_transaction_is_committed_and_its_partitions_get_markers() -> None:
    async def scenario(broker: Coordinated) -> None:
        producer = await broker.begin()
        result = await broker.coordinator.end(end(producer))
        assert result == ProducerResult(NONE, ProducerId(7), ProducerEpoch(1))
        (delivery,) = broker.markers.sent
        assert delivery.marker[:4] == (7, 1, 0, True)
        assert delivery.partitions == {A._replace(topic_id=broker.image.topics["t"].topic_id)}
        await asyncio.sleep(0.1)
        assert await broker.state() == "CompleteCommit"

    run(scenario)


def test_leaders_are_notified_of_the_partitions_that_a_client_of_protocol_1_has_added() -> None:
    async def scenario(broker: Coordinated) -> None:
        producer = await broker.begin()
        ((first, partitions),) = broker.markers.added
        assert partitions == (A._replace(topic_id=broker.image.topics["t"].topic_id),)
        assert first[:3] == (producer.producer_id, producer.producer_epoch, 0)
        await broker.coordinator.end(replace(end(producer), client_version=1))
        await asyncio.sleep(0.1)
        await broker.coordinator.add_partitions(add(producer, A, B))
        second, marker = broker.markers.added[1][0], broker.markers.sent[0].marker
        assert first.decision < marker.decision < second.decision
        await broker.coordinator.add_partitions(replace(add(producer, A), verify_only=True))
        assert len(broker.markers.added) == 2

    run(scenario)


@pytest.mark.rules("T6", "T27")
def test_a_new_coordinator_sends_the_markers_again_and_the_old_one_stops() -> None:
    async def scenario(broker: Coordinated) -> None:
        broker.markers.auto = False
        await broker.coordinator.end(end(await broker.begin()))
        await broker.fail_over()
        first, second = broker.markers.sent
        assert first.cancelled and not second.cancelled
        assert (first.marker.coordinator_epoch, second.marker.coordinator_epoch) == (0, 1)
        assert await broker.state() == "PrepareCommit"
        second.done(NONE)
        await asyncio.sleep(0.1)
        assert await broker.state() == "CompleteCommit"

    run(scenario)


@pytest.mark.rules("T14")
def test_each_decision_has_a_higher_number_than_the_one_before_and_keeps_it() -> None:
    async def scenario(broker: Coordinated) -> None:
        async def transact(producer: ProducerResult) -> ProducerResult:
            assert await broker.coordinator.add_partitions(add(producer, A)) == (NONE,)
            return await broker.coordinator.end(end(producer))

        producer = await transact(await transact(await broker.begin()))
        await asyncio.sleep(0.1)
        broker.markers.auto = False
        producer = await transact(producer)
        broker.markers.sent[-1].done(ErrorCode.TRANSACTION_COORDINATOR_FENCED)
        await asyncio.sleep(1)
        await broker.fail_over()
        broker.markers.sent[-1].done(NONE)
        await transact(producer)
        numbers = [(sent.marker.coordinator_epoch, sent.marker.decision) for sent in broker.markers.sent]
        first, second, third, repeated, found_in_the_log, last = numbers
        assert repeated == third
        assert (0, 0) < first < second < third < found_in_the_log < last
        assert all(number > 0 for _, number in numbers)

    run(scenario)


@pytest.mark.rules("T27")
def test_leaderships_that_end_while_they_load_leave_the_state_of_the_last_one() -> None:
    """KAFKA-18137"""

    async def scenario(broker: Coordinated) -> None:
        broker.markers.auto = False
        await broker.coordinator.end(end(await broker.begin()))
        for _ in range(3):
            broker.log.elect(1)
            await broker.metadata()
            await asyncio.sleep(0)
        broker.log.replicate()
        await asyncio.sleep(0.1)
        valid = [delivery.marker.coordinator_epoch for delivery in broker.markers.sent if not delivery.cancelled]
        assert (valid, await broker.state()) == ([3], "PrepareCommit")

    run(scenario)


@pytest.mark.rules("T4", "T24")
def test_a_deposed_coordinator_with_stale_metadata_answers_nothing_from_memory() -> None:
    async def scenario(broker: Coordinated) -> None:
        producer = await broker.begin()
        result = await broker.coordinator.end(end(producer))
        await asyncio.sleep(0.1)
        assert await broker.coordinator.end(end(producer)) == result
        broker.log.elect(2)
        broker.log.tell(2)
        newer = replace(result, producer_epoch=ProducerEpoch(5))  # as its successor gave it
        for request in (end(producer), end(newer), end(producer, name="new")):
            assert (await broker.coordinator.end(request)).error is ErrorCode.NOT_COORDINATOR
        assert await broker.coordinator.add_partitions(add(newer, A)) == (ErrorCode.NOT_COORDINATOR,)

    run(scenario)


@pytest.mark.rules("T28")
def test_a_transaction_ends_at_its_time_out_without_a_request() -> None:
    async def scenario(broker: Coordinated) -> None:
        await broker.begin()
        await asyncio.sleep(59.9)
        assert await broker.state() == "Ongoing"
        await asyncio.sleep(0.2)
        assert await broker.state() == "CompleteAbort"

    run(scenario)


@pytest.mark.rules("T28")
def test_a_transaction_does_not_get_more_time_when_its_coordinator_moves() -> None:
    async def scenario(broker: Coordinated) -> None:
        await broker.begin()
        for _ in range(2):
            await asyncio.sleep(25)
            await broker.fail_over()
            assert await broker.state() == "Ongoing"
        await asyncio.sleep(11)
        assert await broker.state() == "CompleteAbort"

    run(scenario)


@pytest.mark.rules("T28")
@pytest.mark.parametrize("epoch_max", [2**15 - 1, 1])
def test_a_transaction_that_the_log_just_had_room_for_can_be_ended(epoch_max: int) -> None:
    """Its last record says more than the one before. If that was too large, readers would wait forever."""

    async def scenario(broker: Coordinated) -> None:
        await broker.begin()
        (ongoing,) = broker.log.replicas[1].batches[-1].records
        broker.log.max_batch_bytes = batch_size_bytes([ongoing])
        await asyncio.sleep(61)
        assert await broker.state() == "CompleteAbort"

    run(scenario, epoch_max)


@pytest.mark.rules("T25")
def test_many_new_producers_at_once_get_different_ids() -> None:
    async def scenario(broker: Coordinated) -> None:
        requests = [InitProducerIdRequest(f"t{number}", 60_000) for number in range(200)]
        results = await asyncio.gather(*map(broker.coordinator.init_producer_id, requests))
        for later in ("later", "last"):
            results.append(await broker.coordinator.init_producer_id(InitProducerIdRequest(later, 60_000)))
        assert {result.error for result in results} == {NONE}
        assert len({result.producer_id for result in results}) == 202

    run(scenario)


def test_without_controllers_a_new_producer_asks_again_and_an_old_one_goes_on() -> None:
    async def scenario(broker: Coordinated) -> None:
        producer = await broker.begin()
        broker.ids.error = NodeNotReadyError("no active controller")
        await broker.coordinator.end(end(producer))
        await asyncio.sleep(0.1)
        again = await broker.coordinator.init_producer_id(InitProducerIdRequest(NAME, 60_000))
        assert again == ProducerResult(NONE, ProducerId(7), ProducerEpoch(2))
        new = await broker.coordinator.init_producer_id(InitProducerIdRequest("new", 60_000))
        assert new == ProducerResult(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)

    run(scenario)


def test_a_time_out_that_uses_up_a_producer_id_gets_a_new_one_in_the_background() -> None:
    async def scenario(broker: Coordinated) -> None:
        producer = await broker.begin()
        await asyncio.sleep(61)
        assert await broker.state() == "CompleteAbort"
        result = await broker.coordinator.end(end(producer, commits=False))
        assert (result.error, result.producer_epoch) == (NONE, 0)
        assert result.producer_id > producer.producer_id

    run(scenario, epoch_max=1)


@pytest.mark.parametrize(
    ("request_", "error"),
    [
        (InitProducerIdRequest("", 60_000), ErrorCode.INVALID_REQUEST),
        (InitProducerIdRequest("x" * 40_000, 60_000), ErrorCode.INVALID_REQUEST),
        (InitProducerIdRequest(NAME, 60_000, ProducerId(7)), ErrorCode.INVALID_REQUEST),
        (InitProducerIdRequest(NAME, 0), ErrorCode.INVALID_TRANSACTION_TIMEOUT),
        (InitProducerIdRequest(NAME, 900_001), ErrorCode.INVALID_TRANSACTION_TIMEOUT),
    ],
)
def test_bad_requests_are_refused(request_: InitProducerIdRequest, error: ErrorCode) -> None:
    async def scenario(broker: Coordinated) -> None:
        assert await broker.coordinator.init_producer_id(request_) == ProducerResult(error)
        assert broker.log.batches_appended == 0

    run(scenario)


def test_one_missing_partition_fails_all() -> None:
    async def scenario(broker: Coordinated) -> None:
        producer = await broker.begin()
        missing, untouched = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.OPERATION_NOT_ATTEMPTED
        assert await broker.coordinator.add_partitions(add(producer, B, MISSING)) == [untouched, missing]
        other = B._replace(topic_id=TopicId(int=99))  # a topic of the same name
        assert await broker.coordinator.add_partitions(add(producer, other)) == [missing]
        (description,) = await broker.coordinator.describe([NAME])
        assert [partition[:2] for partition in description.partitions] == [("t", 0)]

    run(scenario)


def test_a_request_with_very_many_partitions_is_refused_before_they_are_looked_at() -> None:
    async def scenario(broker: Coordinated) -> None:
        producer = await broker.begin()
        count = PARTITIONS_PER_REQUEST_MAX + 1
        errors = await broker.coordinator.add_partitions(add(producer, *[B] * count))
        assert errors == [ErrorCode.INVALID_REQUEST] * count
        assert await broker.coordinator.add_partitions(add(producer, *[B] * (count - 1))) == (NONE,) * (count - 1)

    run(scenario)


def test_clients_cannot_make_a_broker_remember_any_number_of_transactional_ids() -> None:
    async def scenario(broker: Coordinated) -> None:
        coordinator = broker.coordinator
        assert [(await coordinator.init_producer_id(InitProducerIdRequest(name, 60_000))).error for name in "abc"] == [
            NONE,
            NONE,
            ErrorCode.POLICY_VIOLATION,
        ]
        assert (await coordinator.init_producer_id(InitProducerIdRequest("a", 60_000))).error is NONE
        await broker.fail_over()  # all that are in the log count again
        assert (await coordinator.init_producer_id(InitProducerIdRequest("c", 60_000))).error is not NONE
        assert (await coordinator.init_producer_id(InitProducerIdRequest("b", 60_000))).error is NONE
        await asyncio.sleep(61)  # the others have expired
        assert (await coordinator.init_producer_id(InitProducerIdRequest("c", 60_000))).error is NONE

    run(scenario, config=TransactionConfig(max_ids=2, transactional_id_expiration_ms=60_000))


def test_a_client_that_never_uses_an_id_again_does_not_fill_the_coordinator() -> None:
    """Flink's sink takes a new transactional id for each checkpoint, by default."""

    async def scenario(broker: Coordinated) -> None:
        for hour in range(24 * 5):
            producer = await broker.begin(f"checkpoint-{hour}")
            assert (await broker.coordinator.end(end(producer, name=f"checkpoint-{hour}"))).error is NONE
            await asyncio.sleep(3_600)

    run(scenario, config=TransactionConfig(max_ids=60))


def test_the_offsets_of_a_group_belong_to_the_transaction() -> None:
    async def scenario(broker: Coordinated) -> None:
        producer = await broker.begin()
        identity = producer.producer_id, producer.producer_epoch
        assert await broker.coordinator.add_group(NAME, *identity, "") is ErrorCode.INVALID_GROUP_ID
        assert await broker.coordinator.add_group(NAME, *identity, "g") is NONE
        (description,) = await broker.coordinator.describe([NAME])
        assert description.partitions[0][:2] == ("__consumer_offsets", partition_of("g", 50))
        broker.topics = {"t": 8}
        await broker.metadata()
        assert await broker.coordinator.add_group(NAME, *identity, "h") is ErrorCode.COORDINATOR_NOT_AVAILABLE

    run(scenario)


def test_the_coordinator_verifies_which_partitions_belong_to_a_transaction() -> None:
    async def scenario(broker: Coordinated) -> None:
        producer = await broker.begin()

        async def ask(epoch: int, *partitions: TransactionPartition, adds: bool = False, name: str = NAME) -> Any:
            named = [TopicPartition(topic, partition) for topic, partition, _ in partitions]
            topic_ids = [partition.topic_id for partition in partitions if partition.topic_id]
            question = VerificationRequest(name, producer.producer_id, ProducerEpoch(epoch), named, adds, topic_ids)
            return list(await broker.coordinator.verify_partitions(question))

        assert await ask(0, A, B) == [NONE, ErrorCode.INVALID_TXN_STATE]
        assert await ask(0, A, B, adds=True) == [NONE, NONE]
        assert await ask(0, A, B) == [NONE, NONE]
        assert await ask(1, A) == [ErrorCode.INVALID_PRODUCER_EPOCH]
        current, newer = broker.image.topics["t"].topic_id, TopicId(int=99)
        assert await ask(0, A._replace(topic_id=current), adds=True) == [NONE]
        for unknown in (MISSING, A._replace(topic_id=newer)):  # the leader has newer metadata
            assert await ask(0, unknown, adds=True) == [ErrorCode.NOT_ENOUGH_REPLICAS]
        assert await ask(0, A, name="other", adds=True) == [ErrorCode.INVALID_PRODUCER_ID_MAPPING]
        broker.log.elect(2)
        await broker.metadata()
        assert await ask(0, A) == [ErrorCode.NOT_COORDINATOR]

    run(scenario)


@pytest.mark.rules("T11")
def test_a_deposed_coordinator_says_yes_only_to_leaders_that_would_notice_the_marker_of_its_successor() -> None:
    async def scenario(broker: Coordinated) -> None:
        producer = await broker.begin()
        broker.log.elect(2)
        broker.log.tell(2)

        async def ask(last_marker: int | None, partition: int = 0) -> ErrorCode:
            known = None if last_marker is None else LeaderEpoch(last_marker)
            named = [TopicPartition("t", partition)]
            question = VerificationRequest(NAME, producer.producer_id, producer.producer_epoch, named, False, (), known)
            (error,) = await broker.coordinator.verify_partitions(question)
            return error

        assert [await ask(last_marker) for last_marker in (-1, 0)] == [NONE, NONE]
        assert [await ask(last_marker) for last_marker in (None, 1)] == [ErrorCode.NOT_COORDINATOR] * 2
        assert await ask(-1, partition=1) is ErrorCode.NOT_COORDINATOR  # its successor may have added the partition

    run(scenario)


def test_operators_see_all_transactions_and_can_filter_them() -> None:
    async def scenario(broker: Coordinated) -> None:
        coordinator, started_ms = broker.coordinator, broker.clock.wall_ms()
        first, second = await broker.begin("first"), await broker.begin("second")
        await asyncio.sleep(1)
        await coordinator.end(end(second, name="second"))
        await asyncio.sleep(1)

        async def listed(**conditions: Any) -> set[str]:
            found = await coordinator.list(TransactionFilter(**conditions))
            assert found.error is NONE
            return {transaction.transactional_id for transaction in found.transactions}

        assert await listed() == {"first", "second"}
        assert await listed(states=("Ongoing",)) == {"first"}
        assert await listed(producer_ids={second.producer_id}) == {"second"}
        assert await listed(running_longer_than_ms=1_000) == {"first"}
        assert await listed(running_longer_than_ms=10_000) == set()
        assert await listed(matching=lambda names: {name for name in names if "s" in name[1:]}) == {"first"}
        strange = await coordinator.list(TransactionFilter(states=("Ongoing", "Asleep", "Dead")))
        assert strange.unknown_states == ("Asleep",)
        described = await coordinator.describe(["first", "third", ""])
        assert described == [
            TransactionDescription(
                "first",
                state="Ongoing",
                timeout_ms=60_000,
                started_ms=started_ms,
                producer_id=first.producer_id,
                producer_epoch=first.producer_epoch,
                partitions=(A._replace(topic_id=broker.image.topics["t"].topic_id),),
            ),
            TransactionDescription("third", ErrorCode.TRANSACTIONAL_ID_NOT_FOUND),
            TransactionDescription("", ErrorCode.INVALID_REQUEST),
        ]
        broker.log.elect(1)
        await broker.metadata()
        assert (await coordinator.list(TransactionFilter())).error is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS

    run(scenario)


def test_unreadable_records_do_not_stop_a_coordinator(caplog: pytest.LogCaptureFixture) -> None:
    async def scenario(broker: Coordinated) -> None:
        await broker.begin()
        (log,) = (shard.log for shard in broker.coordinator._shards.values())
        newer, damaged = (transaction_record(name, None).key for name in ("newer", "damaged"))
        log.append(
            [StateRecord(newer, b"\0\x09..."), StateRecord(damaged, b"\0\1"), StateRecord(b"\0\x09", b"x")], 1_000
        )
        await broker.fail_over()
        assert await broker.state() == "Ongoing"

    run(scenario)
    assert caplog.text.count("transaction_record_skipped") == 3


@pytest.mark.buffers("transactional_ids")
def test_the_ids_of_one_user_neither_keep_out_nor_expire_those_of_another() -> None:
    async def scenario(broker: Coordinated) -> None:
        async def begin(name: str, user: str) -> ErrorCode:
            return (await broker.coordinator.init_producer_id(InitProducerIdRequest(name, 60_000, user=user))).error

        assert await begin("early", "modest") is NONE
        errors = [await begin(f"id-{number}", "greedy") for number in range(20)]
        assert errors == [NONE] * 18 + [ErrorCode.POLICY_VIOLATION] * 2
        await broker.fail_over()
        assert await begin("more", "greedy") is ErrorCode.POLICY_VIOLATION
        assert await begin("late", "modest") is NONE
        await asyncio.sleep(2 * 86_400)
        assert [described.error for described in await broker.coordinator.describe(["early", "late"])] == [NONE, NONE]

    run(scenario, config=TransactionConfig(max_ids=20))


@pytest.mark.buffers("transaction_state")
def test_a_transaction_at_the_end_of_its_users_share_cannot_grow_but_can_commit() -> None:
    async def scenario(broker: Coordinated) -> None:
        coordinator = broker.coordinator
        producer = await coordinator.init_producer_id(InitProducerIdRequest(NAME, 60_000, user="greedy"))
        assert await coordinator.add_partitions(add(producer, A)) == (NONE,)
        for number in range(30):
            await coordinator.init_producer_id(InitProducerIdRequest(f"id-{number}", 60_000, user="greedy"))
        many = [TransactionPartition("__consumer_offsets", number) for number in range(50)]
        assert set(await coordinator.add_partitions(add(producer, *many))) == {ErrorCode.POLICY_VIOLATION}
        assert await coordinator.add_partitions(add(producer, A)) == (NONE,)
        assert (await coordinator.end(end(producer))).error is NONE
        assert (await coordinator.init_producer_id(InitProducerIdRequest("other", 60_000, user="modest"))).error is NONE

    run(scenario, config=TransactionConfig(max_bytes=20_000))
