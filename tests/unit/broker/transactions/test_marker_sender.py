"""Markers reach every partition, whatever is lost, repeated or moved, and are not sent in vain."""

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import replace
from random import Random
from typing import Any

import pytest
from harness.metadata_cluster import MetadataCluster, cluster_of
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.replication.transactions.verification import VerificationRequest
from klamm.broker.transactions.marker_sender import LeaderMarkerSender
from klamm.broker.transactions.marker_writer import EndedTransaction, MarkerWriter
from klamm.broker.transactions.requests import TransactionPartition
from klamm.cluster.image import MetadataImage
from klamm.proto.errors import ErrorCode, NetworkError
from klamm.proto.identifiers import BrokerId, LeaderEpoch, ProducerEpoch, ProducerId, TopicPartition
from klamm.proto.records.transaction_marker import TransactionMarker

OWN = BrokerId(1)


def marker(producer_id: int = 7) -> TransactionMarker:
    return TransactionMarker(ProducerId(producer_id), ProducerEpoch(3), LeaderEpoch(5), True)


class Leaders:
    """The leaders of all partitions, and the network between them and the sender."""

    def __init__(self, cluster: MetadataCluster) -> None:
        self.cluster = cluster
        self.requests: list[tuple[BrokerId, int]] = []  # the leader, and how many markers it was sent
        self.written: list[tuple[TransactionPartition, TransactionMarker]] = []
        self.leader_epochs: list[LeaderEpoch | None] = []  # that were named
        self.on_marker: Callable[[TransactionPartition], ErrorCode] = lambda _: ErrorCode.NONE
        self.on_request: Callable[[BrokerId], Coroutine[Any, Any, None]] | None = None
        self.on_response: Callable[[BrokerId], None] = lambda _: None

    async def check_partitions(
        self, broker_id: BrokerId, question: VerificationRequest, timeout_ms: int
    ) -> Sequence[ErrorCode]:
        raise AssertionError

    async def write_markers(
        self, broker_id: BrokerId, transactions: Sequence[EndedTransaction], timeout_ms: int
    ) -> Sequence[ErrorCode]:
        assert broker_id != OWN, "it asks itself over the network"
        self.requests.append((broker_id, sum(len(each.partitions) for each in transactions)))
        self.leader_epochs += [epoch for ended in transactions for _, epoch in ended.targets()]
        try:
            async with asyncio.timeout(timeout_ms / 1000):
                if self.on_request is not None:
                    await self.on_request(broker_id)
        except TimeoutError:
            raise NetworkError("no answer in time") from None
        errors = [self.write(broker_id, each, ended.marker) for ended in transactions for each in ended.partitions]
        self.on_response(broker_id)
        return errors

    def write(self, broker_id: BrokerId, partition: TransactionPartition, written: TransactionMarker) -> ErrorCode:
        topic = self.cluster.image.topics.get(partition.topic)
        if topic is None or partition.topic_id not in (None, topic.topic_id):
            return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
        if topic.partitions[partition.partition].leader != broker_id:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        error = self.on_marker(partition)
        if error is ErrorCode.NONE:
            self.written.append((partition, written))
        return error

    async def append_marker(
        self, name: TopicPartition, topic_id: Any, written: TransactionMarker, *_: Any
    ) -> ErrorCode:
        """As the local broker."""
        return self.write(OWN, TransactionPartition(*name, topic_id), written)

    def coordinator_epoch(self, name: TopicPartition, producer_id: int) -> None:
        """As the local broker, whose logs have no earlier markers."""


class Sending:
    """A sender on broker 1, and what it told the coordinator."""

    def __init__(self, cluster: MetadataCluster) -> None:
        self.cluster = cluster
        self.leaders = Leaders(cluster)
        # What the leader on this broker knows.
        self.seen = replace(MetadataImage.empty(), first_leader_epoch=marker().coordinator_epoch)
        writer = MarkerWriter(self.leaders, self.end_group_transaction, lambda: self.seen)
        self.sender = LeaderMarkerSender(OWN, writer, self.leaders)
        self.results: dict[str, list[ErrorCode]] = {}
        self.follow()

    async def end_group_transaction(self, partition: int, written: TransactionMarker, *_: Any) -> ErrorCode:
        return self.leaders.write(OWN, TransactionPartition("__consumer_offsets", partition), written)

    def follow(self) -> None:
        self.sender.metadata_changed(self.cluster.image)

    def partition(self, topic: str, number: int = 0) -> TransactionPartition:
        return TransactionPartition(topic, number, self.cluster.image.topics[topic].topic_id)

    def send(
        self, transactional_id: str, *partitions: TransactionPartition, producer_id: int = 7, version: int = 2
    ) -> Any:
        results = self.results.setdefault(transactional_id, [])
        delivery = self.sender.send(transactional_id, marker(producer_id), version, partitions, results.append)
        assert not results, "the coordinator is called from within its own call"
        return delivery


def sending(test: Callable[[Sending], Coroutine[Any, Any, None]]) -> None:
    """Runs a test with topics `a` and `b`, which have a partition on each of the brokers 1 to 3."""

    async def main(_: VirtualLoop) -> None:
        cluster = cluster_of(1, 2, 3)
        for topic in ("a", "b"):
            cluster.create_topic(topic, assignments=[(1, 2, 3), (2, 3, 1), (3, 1, 2)])
        await test(Sending(cluster))

    run_virtual(main)


def test_markers_that_are_due_together_travel_in_one_request_to_each_leader() -> None:
    async def test(it: Sending) -> None:
        for number, topic in enumerate("abab"):
            it.send(f"t{number}", *(it.partition(topic, each) for each in range(3)), producer_id=number)
        await asyncio.sleep(1)
        assert it.results == {f"t{number}": [ErrorCode.NONE] for number in range(4)}
        assert sorted(it.leaders.requests) == [(2, 4), (3, 4)]
        assert len(set(it.leaders.written)) == len(it.leaders.written) == 12

    sending(test)


def test_a_transaction_without_partitions_is_done() -> None:
    async def test(it: Sending) -> None:
        it.send("t")
        await asyncio.sleep(1)
        assert it.results == {"t": [ErrorCode.NONE]}

    sending(test)


def test_a_marker_whose_answer_was_lost_is_sent_again() -> None:
    async def test(it: Sending) -> None:
        def lose(_: BrokerId) -> None:
            if len(it.leaders.requests) < 3:
                raise NetworkError("lost")

        it.leaders.on_response = lose
        it.send("t", it.partition("a", 1))
        await asyncio.sleep(1)
        assert it.results == {"t": [ErrorCode.NONE]}
        assert it.leaders.written == [(it.partition("a", 1), marker())] * 3

    sending(test)


@pytest.mark.rules("T6")
@pytest.mark.parametrize(
    "error",
    [
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.REQUEST_TIMED_OUT,
        ErrorCode.NOT_ENOUGH_REPLICAS,
        ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
        ErrorCode.KAFKA_STORAGE_ERROR,
        ErrorCode.UNKNOWN_SERVER_ERROR,
    ],
)
def test_the_sender_never_gives_up_and_is_never_busy(error: ErrorCode) -> None:
    async def test(it: Sending) -> None:
        it.leaders.on_marker = lambda _: error
        it.send("t", it.partition("a", 1))
        await asyncio.sleep(600)
        assert it.results == {"t": []}
        assert 60 < len(it.leaders.requests) < 2_000  # in ten minutes
        it.leaders.on_marker = lambda _: ErrorCode.NONE
        await asyncio.sleep(1)
        assert it.results == {"t": [ErrorCode.NONE]}

    sending(test)


@pytest.mark.rules("T6")
def test_a_partition_without_a_leader_is_waited_for_with_one_warning(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def test(it: Sending) -> None:
        it.cluster.create_topic("single", assignments=[(2,)])
        it.cluster.fence(2)
        it.follow()
        it.send("t", it.partition("single"))
        await asyncio.sleep(600)
        assert (it.results, it.leaders.requests) == ({"t": []}, [])
        (warning,) = caplog.messages
        assert warning == "marker_waits transactional_id='t' partition=single-0 error=LEADER_NOT_AVAILABLE"
        it.cluster.unfence(2)
        it.follow()
        await asyncio.sleep(1)
        assert it.results == {"t": [ErrorCode.NONE]}

    sending(test)


def test_a_new_leader_is_asked_while_the_old_one_hangs() -> None:
    async def test(it: Sending) -> None:
        async def hang(broker_id: BrokerId) -> None:
            if broker_id == 2:
                await asyncio.sleep(3_600)

        it.leaders.on_request = hang
        it.send("t", it.partition("a", 1))
        await asyncio.sleep(0.1)
        it.cluster.fence(2)
        it.follow()
        await asyncio.sleep(0.1)
        assert it.results == {"t": [ErrorCode.NONE]}
        assert it.leaders.requests == [(2, 1), (3, 1)]

    sending(test)


@pytest.mark.rules("T14")
def test_with_protocol_1_the_last_leader_that_was_asked_must_have_the_marker() -> None:
    """Else its request might come when the producer is in the next transaction, and that leader would not know it."""

    async def test(it: Sending) -> None:
        results = {2: 1.0, 3: 2.0}

        async def wait(broker_id: BrokerId) -> None:
            await asyncio.sleep(results[broker_id])

        it.leaders.on_request = wait
        partition = it.partition("a", 1)
        it.leaders.write = lambda *_: ErrorCode.NONE  # type: ignore[method-assign]  # the old leader has replicated it
        it.send("old", partition, version=1)
        it.send("new", partition, version=2)
        await asyncio.sleep(0.1)
        it.cluster.fence(2)
        it.follow()
        await asyncio.sleep(1)
        assert it.results == {"old": [], "new": [ErrorCode.NONE]}
        await asyncio.sleep(1.1)
        assert it.results == {"old": [ErrorCode.NONE], "new": [ErrorCode.NONE]}
        assert it.leaders.leader_epochs == [0, None, 1, None]

    sending(test)


@pytest.mark.rules("T6")
def test_a_leader_that_does_not_know_the_new_coordinator_gets_the_marker_again() -> None:
    async def test(it: Sending) -> None:
        it.seen, late = MetadataImage.empty(), it.seen
        it.send("t", it.partition("a", 0))
        await asyncio.sleep(1)
        assert (it.results, it.leaders.written) == ({"t": []}, [])
        it.seen = late
        await asyncio.sleep(1)
        assert it.results == {"t": [ErrorCode.NONE]}

    sending(test)


@pytest.mark.rules("T16")
def test_a_partition_is_left_out_only_if_its_topic_id_is_gone() -> None:
    async def test(it: Sending) -> None:
        old = it.partition("a", 1)
        it.leaders.on_marker = lambda _: ErrorCode.NOT_ENOUGH_REPLICAS
        it.send("t", old, it.partition("b", 1))
        await asyncio.sleep(1)
        it.cluster.delete_topic("a")
        it.cluster.create_topic("a", assignments=[(1, 2, 3), (2, 3, 1)])
        it.follow()
        await asyncio.sleep(1)
        assert it.results == {"t": []}, "the other topic is still there"
        it.leaders.on_marker = lambda _: ErrorCode.NONE
        it.send("named", TransactionPartition("a", 1), TransactionPartition("gone", 0), TransactionPartition("a", 2))
        await asyncio.sleep(1)
        assert it.results == {"t": [ErrorCode.NONE], "named": [ErrorCode.NONE]}
        assert {partition for partition, _ in it.leaders.written} == {
            it.partition("b", 1),
            TransactionPartition("a", 1),  # of the new topic: only its name was known
        }

    sending(test)


def test_a_fenced_coordinator_gets_the_error_once_and_sends_nothing_more() -> None:
    async def test(it: Sending) -> None:
        it.leaders.on_marker = lambda _: ErrorCode.TRANSACTION_COORDINATOR_FENCED
        it.send("t", *(it.partition("a", each) for each in range(3)))
        await asyncio.sleep(1)
        sent = len(it.leaders.requests)
        await asyncio.sleep(60)
        assert it.results == {"t": [ErrorCode.TRANSACTION_COORDINATOR_FENCED]}
        assert len(it.leaders.requests) == sent

    sending(test)


def test_a_partition_that_a_later_epoch_has_reached_is_settled() -> None:
    async def test(it: Sending) -> None:
        it.leaders.on_marker = lambda _: ErrorCode.INVALID_PRODUCER_EPOCH
        it.send("t", it.partition("a", 1))
        await asyncio.sleep(1)
        assert it.results == {"t": [ErrorCode.NONE]}

    sending(test)


def test_no_callback_runs_after_a_cancellation() -> None:
    async def test(it: Sending) -> None:
        it.send("at once", it.partition("a", 1)).cancel()
        under_way = it.send("under way", it.partition("a", 1))
        it.leaders.on_marker = lambda _: ErrorCode.NOT_ENOUGH_REPLICAS
        empty = it.send("done, but not told yet")
        empty.cancel()
        await asyncio.sleep(1)
        under_way.cancel()
        sent = len(it.leaders.requests)
        await asyncio.sleep(60)
        assert not any(it.results.values())
        assert len(it.leaders.requests) == sent

    sending(test)


def test_a_partition_that_is_not_replicated_holds_up_no_other() -> None:
    async def test(it: Sending) -> None:
        stuck = it.partition("a", 1)
        it.leaders.on_marker = lambda each: ErrorCode.REQUEST_TIMED_OUT if each == stuck else ErrorCode.NONE
        it.send("stuck", stuck)
        await asyncio.sleep(1)
        it.leaders.requests.clear()
        it.send("mixed", stuck, it.partition("b", 1))
        it.send("free", it.partition("b", 1), producer_id=8)
        await asyncio.sleep(0.001)
        assert it.leaders.requests[:2] == [(2, 1), (2, 2)]
        assert it.results["free"] == [ErrorCode.NONE]

    sending(test)


def test_offsets_go_to_the_group_coordinator_and_local_partitions_need_no_network() -> None:
    async def test(it: Sending) -> None:
        it.cluster.create_topic("__consumer_offsets", assignments=[(1, 2, 3)])
        it.follow()
        it.send("t", it.partition("__consumer_offsets"), it.partition("a"))
        await asyncio.sleep(1)
        assert it.results == {"t": [ErrorCode.NONE]}
        assert {each.topic for each, _ in it.leaders.written} == {"__consumer_offsets", "a"}
        assert not it.leaders.requests

    sending(test)


@pytest.mark.job("long", keep=10)
@pytest.mark.rules("T6", "T16")
@pytest.mark.parametrize("seed", range(20))
def test_every_partition_gets_its_marker_whatever_is_lost_or_moved(seed: int) -> None:
    async def test(it: Sending) -> None:
        random = Random(seed)

        async def delay(_: BrokerId) -> None:
            await asyncio.sleep(random.choice([0.001, 0.01, 10]))
            if random.random() < 0.3:
                raise NetworkError("the request was lost")

        def result(_: BrokerId) -> None:
            if random.random() < 0.3:
                raise NetworkError("the answer was lost")

        errors = [ErrorCode.NONE, ErrorCode.NONE, ErrorCode.NOT_ENOUGH_REPLICAS, ErrorCode.REQUEST_TIMED_OUT]
        it.leaders.on_request, it.leaders.on_response = delay, result
        it.leaders.on_marker = lambda _: random.choice(errors)
        expected = set()
        for number in range(30):
            partitions = {it.partition(random.choice("ab"), random.randrange(3)) for _ in range(3)}
            expected |= {(partition, marker(number)) for partition in partitions}
            it.send(str(number), *partitions, producer_id=number)
            await asyncio.sleep(random.random() / 10)
            if random.random() < 0.3:
                broker = random.randint(1, 3)
                if it.cluster.image.is_active(BrokerId(broker)):
                    it.cluster.fence(broker)
                else:
                    it.cluster.unfence(broker)
            if random.random() < 0.5:
                it.follow()
        for broker in (1, 2, 3):
            if not it.cluster.image.is_active(BrokerId(broker)):
                it.cluster.unfence(broker)
        it.follow()
        await asyncio.sleep(600)
        assert it.results == {str(number): [ErrorCode.NONE] for number in range(30)}
        assert set(it.leaders.written) == expected

    sending(test)
