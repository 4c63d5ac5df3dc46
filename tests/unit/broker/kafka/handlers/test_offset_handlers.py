"""FindCoordinator, OffsetCommit, TxnOffsetCommit, OffsetFetch and OffsetDelete: every version is decoded, and its
answer can be encoded.
"""

import asyncio
import uuid
from collections.abc import Iterable
from datetime import timedelta
from types import SimpleNamespace
from typing import Any

import pytest
from harness.kafka_handlers import Handlers, versions_of
from harness.metadata_cluster import cluster_of
from harness.virtual_loop import VirtualClock, VirtualLoop, run_virtual
from klamm.broker.groups.group_request import (
    CommittedOffset,
    OffsetCommitRequest,
    OffsetCommitResult,
    OffsetDeleteResult,
    OffsetFetchRequest,
    OffsetFetchResult,
    TransactionOffsetCommitRequest,
)
from klamm.broker.kafka.client_library import ClientLibrary
from klamm.broker.replication.streams.lost_leaders import LostLeaders
from klamm.node.process import scheduler
from klamm.node.security.authorization import Authorization
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId, LeaderEpoch, Offset
from klamm.proto.kafka_types import ReconnectError

NONE = ErrorCode.NONE
NO_ID = uuid.UUID(int=12345)


class Groups:
    """Records the requests that it gets, and returns prepared answers."""

    epoch_floor = SimpleNamespace(current=lambda: 0)

    def __init__(self, **responses: Any) -> None:
        self.responses = responses
        self.asked: list[Any] = []

    async def find(self, group_id: str) -> Any:
        return self.responses["find"][group_id]

    async def commit_offsets(self, request: OffsetCommitRequest) -> OffsetCommitResult:
        self.asked.append(request)
        errors: Iterable[ErrorCode] = self.responses["commit"]
        return OffsetCommitResult(tuple(errors))

    async def commit_transaction_offsets(self, request: TransactionOffsetCommitRequest) -> OffsetCommitResult:
        return await self.commit_offsets(request)  # type: ignore[arg-type]  # it only looks at what it was given

    async def fetch_offsets(self, request: OffsetFetchRequest) -> OffsetFetchResult:
        self.asked.append(request)
        response: OffsetFetchResult = self.responses["fetch"]
        return response

    async def delete_offsets(self, group_id: str, partitions: Any) -> OffsetDeleteResult:
        self.asked.append((group_id, list(partitions)))
        response: OffsetDeleteResult = self.responses["delete"]
        return response


def handlers(**responses: Any) -> tuple[Handlers, Groups]:
    groups = Groups(**responses)
    made = Handlers(cluster_of(1), groups=groups)
    for name in ("a", "b"):
        made.cluster.create_topic(name, 3, 1)
    return made, groups


def topic_field(made: Handlers, version: int, name: str) -> dict[str, Any]:
    if version < 10:
        return {"name": name}
    topic = made.image.topics.get(name)
    return {"topic_id": NO_ID if topic is None else topic.topic_id}


# --- FindCoordinator --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("version", versions_of("find_coordinator"))
def test_find_coordinator(version: int) -> None:
    made, _ = handlers(find={"g": 1, "h": ErrorCode.COORDINATOR_NOT_AVAILABLE, "far": 9})
    endpoint = made.image.brokers[1].endpoints["KAFKA"]  # type: ignore[index]
    if version >= 4:
        response = made.ask("find_coordinator", version, key_type=0, coordinator_keys=("g", "h", "far"))
        found = [(each.key, each.error_code, each.node_id, each.host, each.port) for each in response.coordinators]
        unavailable = ErrorCode.COORDINATOR_NOT_AVAILABLE
        assert found == [
            ("g", NONE, 1, endpoint.host, endpoint.port),
            ("h", unavailable, -1, "", -1),
            ("far", unavailable, -1, "", -1),
        ]
        return
    response = made.ask("find_coordinator", version, key="g", key_type=0)
    assert (response.error_code, response.node_id, response.port) == (NONE, 1, endpoint.port)
    response = made.ask("find_coordinator", version, key="h", key_type=0)
    assert (response.error_code, response.node_id) == (ErrorCode.COORDINATOR_NOT_AVAILABLE, -1)


def test_a_crashed_coordinator_is_not_named() -> None:
    async def main(loop: VirtualLoop) -> None:
        coordinators = {"x": 1}
        groups = Groups(find=coordinators)
        made = Handlers(cluster_of(1, 2), groups=groups, lost_leaders=LostLeaders(VirtualClock(loop)))
        made.broker.lost_leaders.lost(BrokerId(1))
        request = asyncio.create_task(made.ask_async("find_coordinator", 4, key_type=0, coordinator_keys=("x",)))
        await asyncio.sleep(0.1)
        made.broker.lost_leaders.look_again()  # other metadata has changed
        await asyncio.sleep(0.1)
        assert not request.done()
        coordinators["x"] = 2
        made.broker.lost_leaders.look_again()
        assert (await request).coordinators[0].node_id == 2

    run_virtual(main)


@pytest.mark.parametrize(("version", "key_type"), [(3, 2), (4, 7), (6, 2), (6, 7)])
def test_unknown_key_types_and_malformed_keys_have_no_coordinator(version: int, key_type: int) -> None:
    made, _ = handlers(find={})
    response = made.ask("find_coordinator", version, key_type=key_type, key="x", coordinator_keys=("x",))
    error = response.error_code if version < 4 else response.coordinators[0].error_code
    assert error == ErrorCode.INVALID_REQUEST


def test_the_coordinator_of_a_share_partition_is_that_of_its_group() -> None:
    made, _ = handlers(find={"a:b": 1})
    response = made.ask("find_coordinator", 6, key_type=2, coordinator_keys=("a:b:AAAAAAAAAAAAAAAAAAA-_Q:3",))
    assert (response.coordinators[0].error_code, response.coordinators[0].node_id) == (NONE, 1)


# --- OffsetCommit -----------------------------------------------------------------------------------------------


def commit_values(made: Handlers, version: int, *names: str) -> dict[str, Any]:
    partition = {"committed_offset": 7, "committed_leader_epoch": 2, "committed_metadata": None, "commit_timestamp": 0}
    return {
        "group_id": "g",
        "generation_id_or_member_epoch": 4,
        "member_id": "m",
        "group_instance_id": "i",
        "retention_time": timedelta(milliseconds=5_000),
        "topics": tuple(
            {
                **topic_field(made, version, name),
                "partitions": tuple({"partition_index": n, **partition} for n in (0, 1)),
            }
            for name in names
        ),
    }


@pytest.mark.parametrize("version", versions_of("offset_commit"))
def test_offset_commit(version: int) -> None:
    made, groups = handlers(commit=[NONE, ErrorCode.ILLEGAL_GENERATION])
    response = made.ask("offset_commit", version, **commit_values(made, version, "a"))
    (request,) = groups.asked
    assert request.group_id == "g"
    assert (request.generation_or_member_epoch, request.member_id) == ((4, "m") if version >= 1 else (-1, ""))
    assert request.group_instance_id == ("i" if version >= 7 else None)
    assert request.understands_member_epochs == (version >= 9)
    first = request.offsets[0]
    assert (first.topic, first.partition, first.offset, first.metadata) == ("a", 0, 7, "")
    assert first.leader_epoch == (2 if version >= 6 else None)
    expires_ms = made.clock.wall_ms() + 5_000 if 2 <= version <= 4 else None
    assert first.expire_timestamp_ms == expires_ms
    assert first.commit_timestamp_ms is None  # with the 0 that kaf sends, the offset would expire at once
    assert first.topic_id == (made.image.topics["a"].topic_id if version >= 10 else None)
    (topic,) = response.topics
    errors = [(each.partition_index, each.error_code) for each in topic.partitions]
    assert errors == [(0, NONE), (1, ErrorCode.ILLEGAL_GENERATION)]


def test_offset_commit_for_a_topic_id_that_is_not_there() -> None:
    made, groups = handlers(commit=[NONE, NONE])
    response = made.ask("offset_commit", 10, **commit_values(made, 10, "gone", "a"))
    assert [offset.topic for offset in groups.asked[0].offsets] == ["a", "a"]
    errors = [[each.error_code for each in topic.partitions] for topic in response.topics]
    assert errors == [[ErrorCode.UNKNOWN_TOPIC_ID] * 2, [NONE] * 2]


def test_a_client_that_may_not_use_the_group_does_not_learn_which_topic_ids_are_there() -> None:
    made = Handlers(cluster_of(1), groups=Groups(), authorization=Authorization(True))
    made.cluster.create_topic("a", 3, 1)
    response = made.ask("offset_commit", 10, **commit_values(made, 10, "gone", "a"))
    errors = {each.error_code for topic in response.topics for each in topic.partitions}
    assert errors == {ErrorCode.GROUP_AUTHORIZATION_FAILED}


@pytest.mark.parametrize("version", versions_of("txn_offset_commit")[:6])
def test_txn_offset_commit(version: int) -> None:
    made, groups = handlers(commit=[NONE, ErrorCode.ILLEGAL_GENERATION, NONE, NONE])
    values = commit_values(made, 8, "a", "gone")
    response = made.ask("txn_offset_commit", version, **values, transactional_id="x", producer_id=7, producer_epoch=3)
    (request,) = groups.asked
    assert (request.producer_id, request.producer_epoch) == (7, 3)
    assert request.transaction == ("x", version >= 5, version >= 4)
    offsets = request.offsets
    assert not offsets.understands_member_epochs
    who = (offsets.generation_or_member_epoch, offsets.member_id, offsets.group_instance_id)
    assert (offsets.group_id, *who) == ("g", *((4, "m", "i") if version >= 3 else (-1, "", None)))
    assert [(each.topic, each.partition) for each in offsets.offsets] == [("a", 0), ("a", 1), ("gone", 0), ("gone", 1)]
    first = offsets.offsets[0]
    assert (first.offset, first.metadata, first.leader_epoch) == (7, "", 2 if version >= 2 else None)
    errors = [[(each.partition_index, each.error_code) for each in topic.partitions] for topic in response.topics]
    assert errors == [[(0, NONE), (1, ErrorCode.ILLEGAL_GENERATION)], [(0, NONE), (1, NONE)]]


def test_txn_offset_commit_by_topic_id() -> None:
    made, groups = handlers(commit=[NONE, ErrorCode.STALE_MEMBER_EPOCH])
    known = made.image.topics["a"].topic_id
    response = made.ask("txn_offset_commit", 6, **commit_values(made, 10, "gone", "a"))
    offsets = groups.asked[0].offsets
    assert (offsets.generation_or_member_epoch, offsets.understands_member_epochs) == (4, True)
    assert [(each.topic, each.topic_id) for each in offsets.offsets] == [("a", known)] * 2
    errors = [(topic.topic_id, [each.error_code for each in topic.partitions]) for topic in response.topics]
    assert errors == [(NO_ID, [ErrorCode.UNKNOWN_TOPIC_ID] * 2), (known, [NONE, ErrorCode.STALE_MEMBER_EPOCH])]


def test_a_client_that_may_not_use_the_transactional_id_does_not_learn_which_topic_ids_are_there() -> None:
    made = Handlers(cluster_of(1), groups=Groups(), authorization=Authorization(True))
    made.cluster.create_topic("a", 3, 1)
    response = made.ask("txn_offset_commit", 6, **commit_values(made, 10, "gone", "a"), transactional_id="x")
    errors = {each.error_code for topic in response.topics for each in topic.partitions}
    assert errors == {ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED}


@pytest.mark.parametrize(
    ("version", "expected"), [(1, ErrorCode.COORDINATOR_NOT_AVAILABLE), (2, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)]
)
def test_txn_offset_commit_of_producers_that_do_not_expect_to_hear_of_loading(
    version: int, expected: ErrorCode
) -> None:
    made, _ = handlers(commit=[ErrorCode.COORDINATOR_LOAD_IN_PROGRESS] * 2)
    response = made.ask("txn_offset_commit", version, **commit_values(made, 8, "a"))
    assert [each.error_code for each in response.topics[0].partitions] == [expected] * 2


@pytest.mark.rules("T26")
@pytest.mark.parametrize("version", versions_of("txn_offset_commit"))
def test_a_producer_whose_transaction_took_too_long_hears_that_its_epoch_is_outdated(version: int) -> None:
    made, _ = handlers(commit=[ErrorCode.INVALID_PRODUCER_EPOCH] * 2)
    response = made.ask("txn_offset_commit", version, **commit_values(made, 10 if version >= 6 else 8, "a"))
    assert [each.error_code for each in response.topics[0].partitions] == [ErrorCode.INVALID_PRODUCER_EPOCH] * 2


# --- OffsetFetch ------------------------------------------------------------------------------------------------

FETCHED = OffsetFetchResult(
    NONE,
    (
        CommittedOffset("a", 0, Offset(7), LeaderEpoch(2), "m"),
        CommittedOffset("a", 1, None),
        CommittedOffset("b", 2, Offset(9)),
    ),
)


def fetch_values(made: Handlers, version: int, topics: dict[str, tuple[int, ...]] | None) -> dict[str, Any]:
    asked = None
    if topics is not None:
        asked = tuple({**topic_field(made, version, name), "partition_indexes": each} for name, each in topics.items())
    group = {"group_id": "g", "topics": asked}
    if version < 8:
        return {**group, "require_stable": True}
    return {"groups": ({**group, "member_id": "m", "member_epoch": 3},), "require_stable": True}


def of_group(response: Any, version: int) -> Any:
    return response if version < 8 else response.groups[0]


@pytest.mark.parametrize("version", versions_of("offset_fetch"))
def test_offset_fetch_of_named_partitions(version: int) -> None:
    made, groups = handlers(fetch=FETCHED)
    response = made.ask("offset_fetch", version, **fetch_values(made, version, {"a": (0, 1), "b": (2,)}))
    (request,) = groups.asked
    assert request.partitions == (("a", 0), ("a", 1), ("b", 2))
    assert request.require_stable == (version >= 7)
    assert (request.member_id, request.member_epoch) == (("m", 3) if version >= 9 else (None, -1))
    topics = of_group(response, version).topics
    offsets = [[(each.partition_index, each.committed_offset) for each in topic.partitions] for topic in topics]
    assert offsets == [[(0, 7), (1, -1)], [(2, 9)]]
    first = topics[0].partitions[0]
    assert (first.metadata, first.error_code) == ("m", NONE)
    if version >= 5:
        assert [each.committed_leader_epoch for each in topics[0].partitions] == [2, -1]


@pytest.mark.parametrize("version", [version for version in versions_of("offset_fetch") if version >= 2])
def test_offset_fetch_of_all(version: int) -> None:
    made, groups = handlers()
    ids = {name: topic.topic_id for name, topic in made.image.topics.items()}
    offsets = tuple(offset._replace(topic_id=ids[offset.topic]) for offset in FETCHED.offsets)
    groups.responses["fetch"] = OffsetFetchResult(NONE, offsets)
    response = made.ask("offset_fetch", version, **fetch_values(made, version, None))
    assert groups.asked[0].partitions is None
    topics = of_group(response, version).topics
    if version >= 10:
        assert [topic.topic_id for topic in topics] == [ids["a"], ids["b"]]
    else:
        assert [topic.name for topic in topics] == ["a", "b"]


@pytest.mark.parametrize("version", versions_of("offset_fetch"))
def test_offset_fetch_that_is_refused(version: int) -> None:
    made, _ = handlers(fetch=OffsetFetchResult(ErrorCode.NOT_COORDINATOR))
    response = made.ask("offset_fetch", version, **fetch_values(made, version, {"a": (0, 1)}))
    if version <= 1:
        errors = [each.error_code for each in response.topics[0].partitions]
        assert errors == [ErrorCode.NOT_COORDINATOR] * 2
        return
    group = of_group(response, version)
    assert (group.error_code, group.topics) == (ErrorCode.NOT_COORDINATOR, ())


@pytest.mark.parametrize("error", [ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE])
@pytest.mark.parametrize("version", [7, 9])
def test_librdkafka_loses_its_connection_instead_of_an_error_that_it_would_not_retry(
    version: int, error: ErrorCode
) -> None:
    made, _ = handlers(fetch=OffsetFetchResult(error))
    made.library = ClientLibrary.LIBRDKAFKA
    with pytest.raises(ReconnectError, match=error.name):
        made.ask("offset_fetch", version, **fetch_values(made, version, {"a": (0,)}))


@pytest.mark.parametrize("error", [ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.GROUP_AUTHORIZATION_FAILED])
def test_librdkafka_gets_the_other_errors_of_offset_fetch(error: ErrorCode) -> None:
    made, _ = handlers(fetch=OffsetFetchResult(error))
    made.library = ClientLibrary.LIBRDKAFKA
    response = made.ask("offset_fetch", 9, **fetch_values(made, 9, {"a": (0,)}))
    assert of_group(response, 9).error_code == error


def test_offset_fetch_of_a_topic_id_that_is_not_there() -> None:
    made, groups = handlers(fetch=OffsetFetchResult(NONE, FETCHED.offsets[:1]))
    response = made.ask("offset_fetch", 10, **fetch_values(made, 10, {"gone": (0, 1), "a": (0,)}))
    assert groups.asked[0].partitions == (("a", 0),)
    errors = [[each.error_code for each in topic.partitions] for topic in response.groups[0].topics]
    assert errors == [[ErrorCode.UNKNOWN_TOPIC_ID] * 2, [NONE]]


def test_offset_fetch_of_a_topic_id_whose_name_the_coordinator_knows_as_another_topics() -> None:
    committed = tuple(offset._replace(topic_id=NO_ID) for offset in FETCHED.offsets[:1])
    made, _ = handlers(fetch=OffsetFetchResult(NONE, committed))
    for version, offset in ((9, 7), (10, -1)):
        response = made.ask("offset_fetch", version, **fetch_values(made, version, {"a": (0,)}))
        (partition,) = response.groups[0].topics[0].partitions
        assert (partition.committed_offset, partition.error_code) == (offset, NONE)


def test_a_group_that_is_asked_for_twice_is_answered_once_and_refused_where_the_questions_differ() -> None:
    made, groups = handlers(fetch=FETCHED)
    same = {"group_id": "same", "topics": None}
    other = {"group_id": "other", "topics": None}
    named = {"group_id": "other", "topics": ({"name": "a", "partition_indexes": (0,)},)}
    response = made.ask("offset_fetch", 9, groups=(same, other, same, named, other))
    assert [request.group_id for request in groups.asked] == ["same"]
    assert [(group.group_id, group.error_code) for group in response.groups] == [
        ("same", NONE),
        ("other", ErrorCode.INVALID_REQUEST),
    ]


@pytest.mark.parametrize("version", [7, 8])
async def test_others_have_their_turn_while_many_offsets_are_written(
    version: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scheduler.Scheduler, "slice_seconds", lambda _: 0)  # every step ends its time slice
    offsets = tuple(CommittedOffset(f"t{number}", 0, Offset(number)) for number in range(100))
    made, _ = handlers(fetch=OffsetFetchResult(NONE, offsets))

    asked = asyncio.create_task(made.ask_async("offset_fetch", version, **fetch_values(made, version, None)))
    count = 0
    while not asked.done():
        count += 1
        await asyncio.sleep(0)
    assert count > 50
    assert len(of_group(await asked, version).topics) == 100


# --- OffsetDelete -----------------------------------------------------------------------------------------------


def test_offset_delete() -> None:
    topics = tuple(
        {"name": name, "partitions": ({"partition_index": 0}, {"partition_index": 1})} for name in ("a", "gone")
    )
    unknown = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    made, groups = handlers(
        delete=OffsetDeleteResult(NONE, (NONE, ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC, unknown, unknown))
    )
    response = made.ask("offset_delete", 0, group_id="g", topics=topics)
    assert groups.asked == [("g", [("a", 0), ("a", 1), ("gone", 0), ("gone", 1)])]
    errors = [[each.error_code for each in topic.partitions] for topic in response.topics]
    assert errors == [[NONE, ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC], [unknown, unknown]]
    made, _ = handlers(delete=OffsetDeleteResult(ErrorCode.GROUP_ID_NOT_FOUND))
    response = made.ask("offset_delete", 0, group_id="g", topics=topics)
    assert (response.error_code, response.topics) == (ErrorCode.GROUP_ID_NOT_FOUND, ())
