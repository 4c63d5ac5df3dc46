"""The requests of transactional producers, and of tools that look at transactions, in every version."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

import pytest
from harness.kafka_handlers import Handlers, versions_of
from harness.metadata_cluster import MetadataCluster
from klamm.broker.coordination.client_connection import ClientConnection
from klamm.broker.kafka.handlers.add_partitions_to_txn import TRANSACTIONS_MAX
from klamm.broker.transactions.marker_writer import EndedTransaction
from klamm.broker.transactions.requests import (
    AddPartitionsRequest,
    EndTransactionRequest,
    InitProducerIdRequest,
    ProducerResult,
    TransactionDescription,
    TransactionFilter,
    TransactionList,
    TransactionPartition,
)
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import PARTITIONS_PER_REQUEST_MAX, BrokerId, LeaderEpoch, ProducerEpoch, ProducerId
from klamm.proto.records.transaction_marker import TransactionMarker

FENCED = ErrorCode.PRODUCER_FENCED
ONGOING = TransactionDescription(
    "payments",
    state="Ongoing",
    timeout_ms=60_000,
    started_ms=1_700_000_000_000,
    producer_id=ProducerId(5),
    producer_epoch=ProducerEpoch(2),
    partitions=(TransactionPartition("a", 0), TransactionPartition("a", 1), TransactionPartition("b", 0)),
)


@dataclass
class Coordinator:
    """Notes what it is asked, and answers what it is told to."""

    response: Any = None
    asked: list[Any] = field(default_factory=list)

    async def _ask(self, *request: Any) -> Any:
        self.asked += request
        return self.response

    async def find(self, key: str) -> BrokerId | ErrorCode:
        return BrokerId(1) if key == "payments" else ErrorCode.COORDINATOR_NOT_AVAILABLE

    async def init_producer_id(self, request: InitProducerIdRequest) -> ProducerResult:
        return await self._ask(request)  # type: ignore[no-any-return]

    async def end(self, request: EndTransactionRequest) -> ProducerResult:
        return await self._ask(request)  # type: ignore[no-any-return]

    async def add_partitions(self, request: AddPartitionsRequest) -> Sequence[ErrorCode]:
        return await self._ask(request)  # type: ignore[no-any-return]

    async def add_group(self, *request: Any) -> ErrorCode:
        return await self._ask(*request)  # type: ignore[no-any-return]

    async def describe(self, transactional_ids: Sequence[str]) -> Sequence[TransactionDescription]:
        return await self._ask(*transactional_ids)  # type: ignore[no-any-return]

    async def list(self, wanted: TransactionFilter) -> TransactionList:
        return await self._ask(wanted)  # type: ignore[no-any-return]


def handlers(response: Any = None, **parts: Any) -> tuple[Handlers, Coordinator]:
    cluster, coordinator = MetadataCluster(), Coordinator(response)
    cluster.become_controller()
    cluster.register(1)
    cluster.unfence(1)
    return Handlers(cluster, transactions=coordinator, **parts), coordinator


def producer(epoch: int) -> ProducerResult:
    return ProducerResult(ErrorCode.NONE, ProducerId(5), ProducerEpoch(epoch))


@pytest.mark.parametrize("version", versions_of("init_producer_id"))
def test_a_transactional_producer_gets_its_id_from_the_coordinator(version: int) -> None:
    made, coordinator = handlers(producer(3))
    had = (5, 2) if version >= 3 else (None, None)
    response = made.ask(
        "init_producer_id",
        version,
        transactional_id="payments",
        transaction_timeout=60_000,
        producer_id=5,
        producer_epoch=2,
    )
    assert (response.error_code.value, response.producer_id, response.producer_epoch) == (0, 5, 3)
    client = ("test", "/127.0.0.1", ClientConnection(0, 0))
    assert coordinator.asked == [InitProducerIdRequest("payments", 60_000, *had, *client)]  # type: ignore[arg-type]
    coordinator.response = ProducerResult(FENCED)
    response = made.ask("init_producer_id", version, transactional_id="payments", transaction_timeout=60_000)
    assert response.error_code.value == (90 if version >= 4 else 47)


@pytest.mark.parametrize("version", versions_of("end_txn"))
def test_the_end_of_a_transaction(version: int) -> None:
    made, coordinator = handlers(producer(3))
    request = {"transactional_id": "payments", "producer_id": 5, "producer_epoch": 2, "committed": True}
    response = made.ask("end_txn", version, **request)
    assert response.error_code.value == 0
    protocol = 2 if version >= 5 else 1
    assert coordinator.asked == [
        EndTransactionRequest(
            "payments", ProducerId(5), ProducerEpoch(2), True, protocol, connection=ClientConnection(0, 0)
        )
    ]
    if protocol == 2:
        assert (response.producer_id, response.producer_epoch) == (5, 3)
    coordinator.response = ProducerResult(FENCED)
    assert made.ask("end_txn", version, **request).error_code.value == (90 if version >= 2 else 47)


@pytest.mark.rules("T26")
@pytest.mark.parametrize("version", versions_of("end_txn"))
def test_a_commit_after_the_time_out_fences_the_producer(version: int) -> None:
    """Kafka Streams 4.3 stops for good after TRANSACTION_ABORTABLE, and makes a new producer after PRODUCER_FENCED."""
    made, _ = handlers(ProducerResult(ErrorCode.TRANSACTION_ABORTABLE))
    request = {"transactional_id": "payments", "producer_id": 5, "producer_epoch": 2, "committed": True}
    expected = ErrorCode.PRODUCER_FENCED if version >= 2 else ErrorCode.INVALID_PRODUCER_EPOCH
    assert made.ask("end_txn", version, **request).error_code.value == expected.value


@pytest.mark.parametrize("version", [0, 1, 2, 3])
def test_partitions_are_added_in_the_order_of_the_request(version: int) -> None:
    missing, untouched = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.OPERATION_NOT_ATTEMPTED
    made, coordinator = handlers([untouched, missing, untouched])
    request = {
        "v3_and_below_transactional_id": "payments",
        "v3_and_below_producer_id": 5,
        "v3_and_below_producer_epoch": 2,
        "v3_and_below_topics": [{"name": "a", "partitions": (0, 9)}, {"name": "b", "partitions": (1,)}],
    }
    response = made.ask("add_partitions_to_txn", version, **request)
    assert [
        (topic.name, [(each.partition_index, each.partition_error_code.value) for each in topic.results_by_partition])
        for topic in response.results_by_topic_v3_and_below
    ] == [("a", [(0, 55), (9, 3)]), ("b", [(1, 55)])]
    (asked,) = coordinator.asked
    assert list(asked.partitions) == [("a", 0, None), ("a", 9, None), ("b", 1, None)]
    coordinator.response = [FENCED] * 3
    topic = made.ask("add_partitions_to_txn", version, **request).results_by_topic_v3_and_below[1]
    assert topic.results_by_partition[0].partition_error_code.value == (90 if version >= 2 else 47)


@pytest.mark.parametrize("version", [4, 5])
def test_brokers_of_apache_kafka_ask_about_many_transactions(version: int) -> None:
    made, coordinator = handlers([ErrorCode.NONE, ErrorCode.INVALID_TXN_STATE])
    transaction = {
        "producer_id": 5,
        "producer_epoch": 2,
        "verify_only": True,
        "topics": [{"name": "a", "partitions": (0, 1)}],
    }
    request = [{**transaction, "transactional_id": name} for name in ("payments", "orders")]
    response = made.ask("add_partitions_to_txn", version, transactions=request)
    assert response.error_code.value == 0
    for name, result in zip(("payments", "orders"), response.results_by_transaction, strict=True):
        assert result.transactional_id == name
        (topic,) = result.topic_results
        errors = [each.partition_error_code.value for each in topic.results_by_partition]
        assert (topic.name, errors) == ("a", [0, 120 if version >= 5 else 48])
    assert [(asked.transactional_id, asked.verify_only) for asked in coordinator.asked] == [
        ("payments", True),
        ("orders", True),
    ]
    many = [{**transaction, "transactional_id": "t"}] * (TRANSACTIONS_MAX + 1)
    assert made.ask("add_partitions_to_txn", version, transactions=many).error_code.value == 42


class Writer:
    """Notes the markers, and refuses those for partition 1."""

    def __init__(self) -> None:
        self.written: list[EndedTransaction] = []

    async def write(self, transactions: Sequence[EndedTransaction]) -> list[ErrorCode]:
        self.written += transactions
        refused = ErrorCode.NOT_LEADER_OR_FOLLOWER
        return [refused if each.partition == 1 else ErrorCode.NONE for ended in transactions for each in ended[2]]


@pytest.mark.parametrize("version", versions_of("write_txn_markers"))
def test_markers_are_written_and_answered_in_the_order_of_the_request(version: int) -> None:
    writer = Writer()
    made, _ = handlers(marker_writer=writer)
    marker = {"producer_epoch": 2, "transaction_result": False, "coordinator_epoch": 4, "transaction_version": 2}
    topics = [{"name": "a", "partition_indexes": (0, 1)}, {"name": "b", "partition_indexes": (1,)}]
    request = [{**marker, "producer_id": producer_id, "topics": topics} for producer_id in (5, 6)]
    response = made.ask("write_txn_markers", version, markers=request)
    assert [answered.producer_id for answered in response.markers] == [5, 6]
    for answered in response.markers:
        errors = [(topic.name, [each.error_code.value for each in topic.partitions]) for topic in answered.topics]
        assert errors == [("a", [0, 6]), ("b", [6])]
    protocol = 2 if version >= 2 else 0
    partitions = [TransactionPartition("a", 0), TransactionPartition("a", 1), TransactionPartition("b", 1)]
    assert writer.written == [
        EndedTransaction(
            TransactionMarker(ProducerId(number), ProducerEpoch(2), LeaderEpoch(4), False), protocol, partitions
        )
        for number in (5, 6)
    ]


def test_markers_that_no_log_could_hold_are_refused() -> None:
    made, _ = handlers()
    marker = {"producer_id": 5, "transaction_result": True, "coordinator_epoch": 0}
    for epoch, count in ((-1, 1), (0, PARTITIONS_PER_REQUEST_MAX + 1)):
        topic = {"name": "a", "partition_indexes": (0,) * count}
        response = made.ask("write_txn_markers", markers=[{**marker, "producer_epoch": epoch, "topics": [topic]}])
        assert {each.error_code.value for each in response.markers[0].topics[0].partitions} == {42}


class Groups:
    """Creates __consumer_offsets when it is asked for a group's coordinator."""

    def __init__(self) -> None:
        self.found: list[str] = []

    async def find(self, group_id: str) -> BrokerId:
        self.found.append(group_id)
        return BrokerId(1)


@pytest.mark.parametrize("version", versions_of("add_offsets_to_txn"))
def test_offsets_of_a_group_are_added(version: int) -> None:
    groups = Groups()
    made, coordinator = handlers(ErrorCode.NONE, groups=groups)
    request = {"transactional_id": "payments", "producer_id": 5, "producer_epoch": 2, "group_id": "g"}
    assert made.ask("add_offsets_to_txn", version, **request).error_code.value == 0
    assert (coordinator.asked, groups.found) == (["payments", 5, 2, "g", ClientConnection(0, 0)], ["g"])
    made.cluster.create_topic("__consumer_offsets", assignments=[[1]])
    coordinator.response = FENCED
    assert made.ask("add_offsets_to_txn", version, **request).error_code.value == (90 if version >= 2 else 47)
    assert groups.found == ["g"]


@pytest.mark.parametrize("version", versions_of("find_coordinator"))
def test_the_coordinator_of_a_transactional_id_is_found(version: int) -> None:
    if version == 0:  # knows only groups
        return
    made, _ = handlers()
    names = ("payments", "lost")
    if version >= 4:
        found = made.ask("find_coordinator", version, key_type=1, coordinator_keys=names).coordinators
    else:
        found = [made.ask("find_coordinator", version, key_type=1, key=name) for name in names]
    assert [(each.error_code.value, each.node_id) for each in found] == [(0, 1), (15, -1)]


def test_tools_see_the_partitions_of_a_transaction() -> None:
    made, coordinator = handlers([ONGOING])
    response = made.ask("describe_transactions", transactional_ids=("payments", "payments"))
    (state,) = response.transaction_states
    assert coordinator.asked == ["payments"]
    assert (state.transactional_id, state.transaction_state, state.producer_id, state.producer_epoch) == (
        "payments",
        "Ongoing",
        5,
        2,
    )
    assert state.transaction_start_time.timestamp() == 1_700_000_000
    assert [(topic.topic, topic.partitions) for topic in state.topics] == [("a", (0, 1)), ("b", (0,))]


@pytest.mark.parametrize("version", versions_of("list_transactions"))
def test_tools_list_transactions(version: int) -> None:
    made, coordinator = handlers(TransactionList(ErrorCode.NONE, (ONGOING,), ("Asleep",)))
    filters: dict[str, Any] = {"state_filters": ("Ongoing", "Asleep"), "producer_id_filters": (5,)}
    response = made.ask(
        "list_transactions", version, **filters, duration_filter=1_000, transactional_id_pattern="pay.*"
    )
    (listed,) = response.transaction_states
    assert (listed.transactional_id, listed.producer_id, listed.transaction_state) == ("payments", 5, "Ongoing")
    assert response.unknown_state_filters == ("Asleep",)
    (wanted,) = coordinator.asked
    assert (set(wanted.states), set(wanted.producer_ids)) == ({"Ongoing", "Asleep"}, {5})
    assert wanted.running_longer_than_ms == (1_000 if version >= 1 else None)
    if version >= 2:
        assert wanted.matching(["payments", "repay"]) == {"payments"}
        refused = made.ask("list_transactions", version, duration_filter=-1, transactional_id_pattern="(")
        assert refused.error_code.value == ErrorCode.INVALID_REGULAR_EXPRESSION
        assert len(coordinator.asked) == 1
    else:
        assert wanted.matching is None
