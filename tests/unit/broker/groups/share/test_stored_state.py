"""The state of share partitions at the real coordinator, as leaders and operators see it through moves and faults."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from random import Random
from typing import Any, cast
from uuid import UUID

import pytest
from harness.coordinator import CoordinatorUnderTest
from harness.state_log_cleaner import compact
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.coordination.replay import LogRecord
from klamm.broker.groups.coordinator import GroupCoordinator
from klamm.broker.groups.share import stored_partitions
from klamm.broker.groups.share.offset_requests import PartitionReset
from klamm.broker.groups.share.state_service import StateService
from klamm.broker.groups.share.stored_records import StoredPartition, parse_stored_value, stored_record
from klamm.broker.groups.share_request import ShareHeartbeatRequest
from klamm.broker.shares.coordinator_store import CoordinatorStore
from klamm.broker.shares.share_partition import UNFINISHED_MAX
from klamm.broker.shares.snapshot_codec import RANGES_MAX, encode_snapshot
from klamm.broker.shares.stored_state import EncodedWrite, LoadedState, RecordState, Snapshot, StateRange, StateWrite
from klamm.cluster.group_settings import KAFKA_SHARE_DEFAULTS, GroupSettings, offset_reset_duration_ms
from klamm.proto.errors import ErrorCode, NetworkError
from klamm.proto.identifiers import BrokerId, LeaderEpoch, Offset, TopicIdPartition
from klamm.proto.share_state_pb2 import (
    SharePartitionRequest,
    SharePartitionResponse,
    ShareStateRequest,
    ShareStateResponse,
)

NONE, FENCED, UNKNOWN = ErrorCode.NONE, ErrorCode.FENCED_STATE_EPOCH, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
LATEST, EARLIEST = -1, -2


class Leader:
    """Of all partitions. Each has the offsets 10 to 99, and a search by time finds 50."""

    def __init__(self) -> None:
        self.error = NONE
        self.end_offset = 100
        self.epoch = -1
        self.asked: list[SharePartitionRequest] = []
        self.fenced: list[int] = []

    async def start(self, group_id: str, request: SharePartitionRequest) -> SharePartitionResponse:
        self.asked.append(request)
        offset = {LATEST: self.end_offset, EARLIEST: 10}.get(request.timestamp, 50)
        return SharePartitionResponse(error_code=self.error, start_offset=offset, leader_epoch=self.epoch)

    async def progress(self, group_id: str, request: SharePartitionRequest) -> SharePartitionResponse:
        return SharePartitionResponse(error_code=ErrorCode.NOT_LEADER_OR_FOLLOWER)

    async def fence(self, group_id: str, request: SharePartitionRequest) -> SharePartitionResponse:
        self.fenced.append(request.state_epoch)
        return SharePartitionResponse()


async def _not_the_coordinator(group_id: str, writes: Sequence[EncodedWrite]) -> list[ErrorCode]:
    """The leader is on another broker, so that its writes can be lost or repeated on their way."""
    return [ErrorCode.NOT_COORDINATOR] * len(writes)


class World(CoordinatorUnderTest):
    def __init__(self, loop: VirtualLoop, **options: Any) -> None:
        super().__init__(loop, new_coordinator=partial(GroupCoordinator, ask_broker=self.ask), **options)
        self.leader = Leader()
        self.service = StateService(self.coordinator, cast(Any, self.leader))
        self.store = CoordinatorStore(self.coordinator.coordinator_of, self.ask, _not_the_coordinator, self.clock)
        self.admin = self.coordinator.share_offsets
        self.sent: list[ShareStateRequest] = []
        self.loses_response: Callable[[], bool] = lambda: False
        self.configure()

    def host_the_leader(self) -> None:
        coordinator = self.coordinator
        self.store = CoordinatorStore(coordinator.coordinator_of, self.ask, coordinator.write_share_state, self.clock)

    async def ask(self, broker_id: BrokerId, request: ShareStateRequest, timeout_ms: int) -> ShareStateResponse:
        self.sent.append(request)
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_ms / 1000):
                response = await self.service.respond(request)
                if not self.loses_response():
                    return response
        raise NetworkError("no response")

    def configure(self, **settings: Any) -> None:
        own = GroupSettings.resolve(KAFKA_SHARE_DEFAULTS, {})
        cast(Any, self.coordinator.settings).of = lambda _: replace(own, **settings)

    def configure_with_next_command(self, reset: str) -> None:
        """The controllers have this setting, and the coordinator learns of it when it asks them."""

        async def learn() -> None:
            self.configure(share_auto_offset_reset=reset)

        self.on_command = learn

    def partition(self, number: int = 0, topic: str = "t") -> TopicIdPartition:
        return TopicIdPartition(self.image.topics[topic].topic_id, number)

    async def join(self, *names: str, member_id: str = "a") -> ErrorCode:
        return (await self.coordinator.share_heartbeat(ShareHeartbeatRequest("g", member_id, 0, names or ("t",)))).error

    async def leave(self) -> None:
        assert (await self.coordinator.share_heartbeat(ShareHeartbeatRequest("g", "a", -1))).error is NONE

    async def load(self, number: int = 0, leader_epoch: int = 0) -> LoadedState:
        loaded = await self.store.load("g", self.partition(number), LeaderEpoch(leader_epoch))
        assert isinstance(loaded, LoadedState), loaded
        return loaded

    async def write(self, loaded: LoadedState, sequence: int, snapshot: Snapshot, base_sequence: int = 0) -> ErrorCode:
        write = StateWrite(self.partition(), loaded.state_epoch, sequence, snapshot, base_sequence)
        return (await self.store.write("g", [write]))[0]

    async def reset(self, snapshot: Snapshot, number: int = 0) -> ErrorCode:
        result = await self.admin.alter("g", [PartitionReset("t", number, snapshot)])
        return result.error or result.outcomes[0].error

    async def starts(self) -> dict[str, int | None]:
        result = await self.admin.describe("g", None)
        assert result.error is NONE
        return {f"{it.topic}{it.partition}": it.snapshot and it.snapshot.start_offset for it in result.partitions}

    async def move(self) -> None:
        """The next coordinator reads a compacted log."""
        compact(self.log, after_the_delete_horizon=True)
        await self.failover()

    def records(self) -> int:
        compact(self.log, after_the_delete_horizon=True)
        return sum(len(batch.records) for batch in self.log.replicas[1].batches)


def run(scenario: Callable[[World], Awaitable[None]], partitions: int = 2, **options: Any) -> None:
    async def main(loop: VirtualLoop) -> None:
        async with World(loop, topics={"t": partitions}, **options) as world:
            await scenario(world)

    run_virtual(main)


def with_ranges(count: int) -> Snapshot:
    return Snapshot(0, tuple(StateRange(n, n, RecordState(n % 2 * 2), 1) for n in range(count)))


# --- where a group begins ---


@pytest.mark.parametrize(("reset", "offset"), [("latest", 100), ("earliest", 10), ("by_duration:PT1H", 50)])
def test_the_join_stores_where_the_group_begins(reset: str, offset: int) -> None:
    async def scenario(world: World) -> None:
        world.configure(share_auto_offset_reset=reset, share_isolation_level="read_committed")
        since_ms = world.clock.wall_ms() - 3_600_000
        assert await world.join() is NONE
        assert {(it.timestamp, it.read_committed) for it in world.leader.asked} == {
            ({100: LATEST, 10: EARLIEST, 50: since_ms}[offset], True)
        }
        await world.leave()
        world.leader.end_offset = 200
        await world.move()
        assert await world.join() is NONE
        assert (await world.load(1)).snapshot == Snapshot(offset)
        assert len(world.leader.asked) == 2

    run(scenario)


def test_a_start_offset_keeps_the_epoch_of_the_log_that_it_was_meant_for() -> None:
    """Without it, a leader from an unclean election cannot tell that new records have taken the offsets below it."""

    async def scenario(world: World) -> None:
        world.leader.epoch = 3
        assert await world.join() is NONE
        await world.leave()
        world.leader.epoch = 4
        assert await world.reset(Snapshot(70), 1) is NONE
        world.leader.error = ErrorCode.NOT_LEADER_OR_FOLLOWER
        assert await world.reset(Snapshot(80), 2) is NONE  # the coordinator's metadata have the epoch 0
        await world.move()
        loaded = [(await world.load(number, leader_epoch=5)).snapshot for number in range(3)]
        assert loaded == [Snapshot(100, log_epoch=3), Snapshot(70, log_epoch=4), Snapshot(80, log_epoch=0)]
        assert (await world.load(0, leader_epoch=6)).snapshot == Snapshot(100, leader_epoch=5, log_epoch=3)

    run(scenario, partitions=3)


def test_a_new_leader_learns_of_the_replaced_one_after_a_reset_too() -> None:
    """It must wait until that leader's lease has ended, or both could deliver the same job."""

    async def scenario(world: World) -> None:
        assert await world.join() is NONE
        await world.load(leader_epoch=3)
        await world.leave()
        assert await world.reset(Snapshot(5)) is NONE
        loaded = await world.load(leader_epoch=4)
        assert loaded.snapshot == Snapshot(5, leader_epoch=3)

    run(scenario)


def test_a_setting_from_just_before_the_join_counts_although_the_coordinator_lags() -> None:
    async def scenario(world: World) -> None:
        world.configure_with_next_command("earliest")
        assert await world.join() is NONE
        assert await world.starts() == {"t0": 10, "t1": 10}

    run(scenario)


@pytest.mark.parametrize(("reset", "offset"), [("latest", 100), ("earliest", 10), ("by_duration:PT1H", 50)])
def test_a_later_setting_moves_a_latest_start_back_unless_the_group_has_moved_on(reset: str, offset: int) -> None:
    async def scenario(world: World) -> None:
        assert await world.join() is NONE
        assert await world.write(await world.load(0), 1, Snapshot(101)) is NONE
        await world.leave()
        assert await world.reset(Snapshot(100), 1) is NONE
        unchanged = await world.load(2)
        write = StateWrite(world.partition(2), unchanged.state_epoch, 1, Snapshot(100, (), 0))
        assert await world.store.write("g", [write]) == [NONE]
        await world.move()
        world.leader.end_offset = 200
        world.configure_with_next_command(reset)
        assert (await world.load(2)).snapshot == Snapshot(offset, (), 0)
        assert [(await world.load(number)).snapshot.start_offset for number in (0, 1, 3)] == [101, 100, offset]

    run(scenario, partitions=4)


def test_another_default_of_the_brokers_gives_an_idle_queue_no_old_jobs() -> None:
    """An upgrade from a version whose default was `latest` is such a change."""

    async def scenario(world: World) -> None:
        assert await world.join() is NONE
        await world.move()
        world.configure(share_auto_offset_reset="earliest", is_share_start_chosen=False)
        assert (await world.load()).snapshot == Snapshot(100)

    run(scenario)


def test_a_later_setting_skips_no_record() -> None:
    async def scenario(world: World) -> None:
        world.leader.end_offset = 20
        assert await world.join() is NONE
        world.configure(share_auto_offset_reset="by_duration:PT1H")
        assert (await world.load()).snapshot == Snapshot(20)

    run(scenario)


def test_a_group_begins_while_the_controllers_do_not_answer() -> None:
    async def scenario(world: World) -> None:
        async def never() -> None:
            await asyncio.Event().wait()

        world.on_command = never
        assert await world.join() is NONE
        assert (await world.load()).snapshot == Snapshot(100)

    run(scenario)


@pytest.mark.parametrize(
    ("reset", "duration_ms"), [("latest", 0), ("by_duration:P2DT3H4M5,5S", 183_845_500), ("by_duration:pt1m", 60_000)]
)
def test_durations(reset: str, duration_ms: int) -> None:
    assert offset_reset_duration_ms(reset) == duration_ms


def test_without_a_leader_the_time_and_the_epoch_of_the_join_give_the_start_later() -> None:
    async def scenario(world: World) -> None:
        world.leader.error, joined_ms = ErrorCode.NOT_LEADER_OR_FOLLOWER, world.clock.wall_ms()
        assert await world.join() is NONE
        assert world.clock.wall_ms() - joined_ms <= 1_000
        assert await world.starts() == {"t0": None, "t1": None}
        assert await world.store.load("g", world.partition(), LeaderEpoch(1)) is ErrorCode.COORDINATOR_NOT_AVAILABLE
        await world.move()
        world.leader.error = NONE
        assert (await world.load()).snapshot == Snapshot(50)
        assert (world.leader.asked[-1].timestamp, world.leader.asked[-1].leader_epoch) == (joined_ms, 0)
        assert await world.starts() == {"t0": 50, "t1": 50}

    run(scenario)


def test_later_partitions_and_topics_begin_at_their_first_records_even_if_the_members_go() -> None:
    async def scenario(world: World) -> None:
        assert await world.join("t", "u") is NONE
        await world.metadata({"t": 3, "u": 1})
        await world.leave()
        await world.metadata({"t": 4, "u": 1})
        await world.move()
        assert await world.join("t", "u") is NONE
        assert await world.starts() == {"t0": 100, "t1": 100, "t2": 0, "t3": 0, "u0": 0}

    run(scenario)


def test_a_load_stores_a_new_partition_whose_append_has_failed() -> None:
    async def scenario(world: World) -> None:
        assert await world.join() is NONE
        world.log.append_errors = [ErrorCode.NOT_ENOUGH_REPLICAS]
        await world.metadata({"t": 3, "u": 1})
        assert "t2" not in await world.starts()
        assert (await world.load(2)).snapshot == Snapshot(0)
        assert await world.store.load("g", world.partition(0, "u"), LeaderEpoch(0)) is UNKNOWN

    run(scenario)


def test_a_join_fails_if_its_start_offsets_cannot_be_stored() -> None:
    async def scenario(world: World) -> None:
        world.log.append_errors = [ErrorCode.NOT_ENOUGH_REPLICAS]
        assert await world.join() is ErrorCode.COORDINATOR_NOT_AVAILABLE
        assert not list(world.coordinator.groups())

    run(scenario)


@pytest.mark.parametrize("is_seen_at_once", [True, False])
def test_a_topic_that_is_created_again_is_read_from_its_first_record(is_seen_at_once: bool) -> None:
    async def scenario(world: World) -> None:
        assert await world.join() is NONE
        old, loaded, records = world.partition(), await world.load(), world.records()
        if not is_seen_at_once:
            world.log.elect(1)
        await world.metadata({"t": 2}, {"t": UUID(int=77)})
        await world.loaded()
        assert await world.starts() == {"t0": 0, "t1": 0}
        assert await world.store.write("g", [StateWrite(old, loaded.state_epoch, 1, Snapshot(101))]) == [UNKNOWN]
        assert world.records() == records

    run(scenario)


# --- loads and writes ---


@pytest.mark.mutant("late_write_replaces_a_newer_one")
def test_no_late_write_or_load_takes_the_state_back() -> None:
    async def scenario(world: World) -> None:
        assert await world.join() is NONE
        first = await world.load(leader_epoch=1)
        assert await world.write(first, 2, with_ranges(3)) is NONE
        await world.move()
        assert await world.write(first, 1, Snapshot(0)) is NONE
        assert await world.store.check("g", world.partition(), first.state_epoch) is NONE
        second = await world.load(leader_epoch=2)
        assert second.snapshot == with_ranges(3)._replace(leader_epoch=1)
        await world.move()
        assert await world.write(first, 3, Snapshot(0)) is FENCED
        assert await world.store.check("g", world.partition(), first.state_epoch) is FENCED
        assert await world.store.load("g", world.partition(), LeaderEpoch(1)) is ErrorCode.FENCED_LEADER_EPOCH
        assert await world.write(second, 0, Snapshot(7)) is NONE
        assert await world.starts() == {"t0": 7, "t1": 100}

    run(scenario)


@pytest.mark.parametrize(
    "end",
    [
        "load",
        "snapshot",
        "snapshot without tombstones",
        "reset",
        "delete group",
    ],
)
def test_updates_outlive_repeats_moves_and_compaction_and_end_with_their_snapshot(end: str) -> None:
    async def scenario(world: World) -> None:
        assert await world.join() is NONE
        await world.leave()
        loaded, records, ranges = await world.load(), world.records(), with_ranges(40).ranges
        assert await world.write(loaded, 1, Snapshot(0)) is NONE
        for sequence, changed in enumerate(ranges, 2):
            for _ in range(2):
                assert await world.write(loaded, sequence, Snapshot(0, (changed,)), sequence - 1) is NONE
            if sequence % 10 == 0:
                await world.move()
        assert await world.write(loaded, 50, Snapshot(99), 49) is FENCED  # it follows a write that is lost
        assert (await world.admin.describe("g", None)).partitions[0].snapshot == Snapshot(0, ranges)
        world.log.max_batch_bytes = 1_000
        if end == "delete group":
            assert (await world.coordinator.delete_groups(["g"]), world.records()) == ([NONE], 0)
            return
        if end == "load":
            assert (await world.load()).snapshot == Snapshot(0, ranges)
        elif end == "reset":
            assert await world.reset(Snapshot(7)) is NONE
            records += 1  # the fence for retries
        else:
            with pytest.MonkeyPatch.context() as patch:
                if end == "snapshot without tombstones":
                    patch.setattr(
                        stored_partitions.StoredPartitions, "records", lambda _, *it: [stored_record("g", *it)]
                    )
                    records += len(ranges)
                assert await world.write(loaded, 50, Snapshot(7)) is NONE
        await world.move()
        assert world.records() == records
        assert (await world.load()).snapshot[:2] == ((0, ranges) if end == "load" else (7, ()))

    run(scenario)


def test_a_leader_sends_no_request_to_the_coordinator_on_its_own_broker() -> None:
    async def scenario(world: World) -> None:
        world.host_the_leader()
        assert await world.join() is NONE
        loaded = await world.load()
        world.sent.clear()
        assert (await world.write(loaded, 1, Snapshot(101)), world.sent) == (NONE, [])
        assert (await world.load()).snapshot.start_offset == 101
        assert await world.write(loaded, 2, Snapshot(102)) is FENCED

    run(scenario)


@pytest.mark.rules("21")
@pytest.mark.parametrize("hosts_the_leader", [False, True])
def test_nothing_is_answered_before_it_is_committed(hosts_the_leader: bool) -> None:
    async def scenario(world: World) -> None:
        if hosts_the_leader:
            world.host_the_leader()
        assert await world.join() is NONE
        loaded, world.log.auto = await world.load(), False
        write = partial(world.write, loaded, 1, Snapshot(101))
        tasks: list[asyncio.Future[Any]] = []
        for call in (write(), write(), world.load(1), world.starts(), world.join("t", member_id="b")):
            tasks.append(asyncio.ensure_future(call))
            await asyncio.sleep(0.2)
        assert not any(task.done() for task in tasks)
        world.log.replicate()
        assert (await asyncio.gather(*tasks))[:2] == [NONE, NONE]

    run(scenario, brokers=(1, 2))


def test_a_replaced_coordinator_confirms_no_state_epoch() -> None:
    async def scenario(world: World) -> None:
        assert await world.join() is NONE
        loaded = await world.load()
        world.log.elect(2)
        world.log.tell(2)
        assert (
            await world.store.check("g", world.partition(), loaded.state_epoch) is ErrorCode.COORDINATOR_NOT_AVAILABLE
        )

    run(scenario, brokers=(1, 2))


def test_a_replaced_coordinator_confirms_no_repeated_write() -> None:
    """The leader would take that as permission to deliver records, while its successor confirms accepts."""

    async def scenario(world: World) -> None:
        assert await world.join() is NONE
        loaded = await world.load()
        assert await world.write(loaded, 1, Snapshot(101)) is NONE
        world.log.elect(2)
        world.log.tell(2)
        assert await world.write(loaded, 1, Snapshot(101)) is ErrorCode.COORDINATOR_NOT_AVAILABLE

    run(scenario, brokers=(1, 2))


def test_many_partitions_take_one_append_and_the_largest_snapshots_fit() -> None:
    async def scenario(world: World) -> None:
        assert await world.join() is NONE
        epochs = [(await world.load(number)).state_epoch for number in range(3)]
        assert 2 * UNFINISHED_MAX < RANGES_MAX
        for sequence, (snapshot, batches) in enumerate([(Snapshot(101), 1), (with_ranges(RANGES_MAX), 3)]):
            before = world.log.batches_appended
            writes = [StateWrite(world.partition(n), epoch, sequence, snapshot) for n, epoch in enumerate(epochs)]
            assert await world.store.write("g", writes) == [NONE] * 3
            assert world.log.batches_appended - before == batches
        assert (await world.load(2)).snapshot == snapshot

    run(scenario, partitions=3)


@pytest.mark.parametrize("seed", range(10))
def test_acknowledged_writes_outlive_lost_responses_repeated_requests_and_moves(seed: int) -> None:
    async def scenario(world: World) -> None:
        random = Random(seed)
        assert await world.join() is NONE
        world.loses_response = lambda: random.random() < 0.2
        loaded, acknowledged, epochs = await world.load(), 100, []
        for offset in range(101, 160):
            if random.random() < 0.3:
                await world.service.respond(random.choice(world.sent))
            if random.random() < 0.2:
                await world.move()
            if (error := await world.write(loaded, offset, Snapshot(offset))) is NONE:
                acknowledged = offset
            if error is not NONE or random.random() < 0.2:
                loaded = await world.load(leader_epoch=offset // 10)
                assert acknowledged <= loaded.snapshot.start_offset <= offset
                epochs.append(loaded.state_epoch)
        assert len(set(epochs)) == len(epochs) > 0

    run(scenario)


def test_loading_parses_only_the_last_readable_snapshot_of_a_partition(monkeypatch: pytest.MonkeyPatch) -> None:
    parsed: list[bytes] = []

    def parse(value: bytes) -> StoredPartition:
        parsed.append(value)
        return parse_stored_value(value)

    monkeypatch.setattr(stored_partitions, "parse_stored_value", parse)
    replay, partition = stored_partitions.StoredReplay("log"), TopicIdPartition(UUID(int=2), 0)
    for offset in range(100):
        record = stored_record("g", partition, last := StoredPartition(encode_snapshot(Snapshot(offset)), 1))
        assert replay.replay(LogRecord(Offset(offset), record.key, record.value))
    assert not replay.replay(LogRecord(Offset(100), record.key, b"\x00\x01" + bytes(40)))
    damaged = stored_record("h", partition, StoredPartition(b"cut", 1))
    assert replay.replay(LogRecord(Offset(101), damaged.key, damaged.value))
    found = {group: replay.parse(group, keys).partitions for group, keys in replay.keys_by_group().items()}
    assert found == {"g": {partition: last}, "h": {}}
    assert parsed == [record.value, damaged.value]


@pytest.mark.parametrize("fields", [{"topic_id": b"short"}, {"snapshot": b"cut"}, {"snapshot": b"\x09" * 27}])
def test_a_malformed_request_is_refused(fields: dict[str, Any]) -> None:
    async def scenario(world: World) -> None:
        partition = SharePartitionRequest(**{"topic_id": bytes(16), "snapshot": bytes(8)} | fields)
        request = ShareStateRequest(kind=ShareStateRequest.WRITE, group_id="g", partitions=[partition])
        assert (await world.service.respond(request)).problem

    run(scenario)


# --- operators ---


@pytest.mark.parametrize("change", ["reset", "delete offsets", "delete group"])
def test_changes_need_an_empty_group_and_fence_the_leader(change: str) -> None:
    async def scenario(world: World) -> None:
        async def make() -> ErrorCode:
            if change == "delete group":
                return (await world.coordinator.delete_groups(["g"]))[0]
            return await world.reset(Snapshot(5)) if change == "reset" else (await world.admin.delete("g", ["t"])).error

        assert await world.join() is NONE
        loaded = await world.load()
        assert (await make(), world.leader.fenced) == (ErrorCode.NON_EMPTY_GROUP, [])
        await world.leave()
        assert (await make(), world.leader.fenced) == (NONE, [loaded.state_epoch])
        await world.move()
        world.leader.end_offset = 200
        assert await world.join() is NONE
        assert await world.write(loaded, 1, Snapshot(101)) is FENCED
        assert (await world.load()).snapshot == Snapshot(5 if change == "reset" else 200)
        assert await world.write(loaded, 2, Snapshot(101)) is FENCED

    run(scenario)


def test_a_reset_creates_the_group_and_leaves_other_partitions_to_its_setting() -> None:
    async def scenario(world: World) -> None:
        assert await world.reset(Snapshot(0), number=2) is UNKNOWN
        await world.move()
        assert await world.starts() == {}
        assert await world.reset(with_ranges(4)) is NONE
        assert await world.join() is NONE
        assert [(await world.load(number)).snapshot for number in (0, 1)] == [with_ranges(4), Snapshot(100)]

    run(scenario)


@pytest.mark.parametrize(
    "snapshot",
    [
        Snapshot(-1),
        Snapshot(5, (StateRange(4, 6, RecordState.ARCHIVED, 1),)),
        Snapshot(0, (StateRange(0, 6, RecordState.ARCHIVED, 1), StateRange(6, 7, RecordState.AVAILABLE, 1))),
        Snapshot(0, (StateRange(0, 0, RecordState.ACQUIRED, 1),)),
        Snapshot(0, (StateRange(0, 0, RecordState.AVAILABLE, 2**15),)),
        Snapshot(0, (StateRange(0, 2**60, RecordState.ARCHIVING, 0),)),  # dead letters without end
        Snapshot(0, (StateRange(0, 2**60, RecordState.AVAILABLE, 5),)),
    ],
)
def test_a_snapshot_that_no_leader_could_have_is_refused(snapshot: Snapshot) -> None:
    async def scenario(world: World) -> None:
        assert await world.reset(snapshot) is ErrorCode.INVALID_REQUEST

    run(scenario)


def test_a_group_of_another_type_is_left_alone() -> None:
    async def scenario(world: World) -> None:
        await world.joined("g")
        assert await world.reset(Snapshot(0)) is ErrorCode.GROUP_ID_NOT_FOUND
        assert (await world.admin.delete("g", ["t"])).message == "Group g is not a share group."
        assert await world.store.load("g", world.partition(), LeaderEpoch(0)) is ErrorCode.GROUP_ID_NOT_FOUND

    run(scenario)


def test_a_group_with_more_partitions_than_a_batch_holds_is_created_and_deleted() -> None:
    async def scenario(world: World) -> None:
        world.log.max_batch_bytes = 5_000
        assert await world.join() is NONE
        await world.leave()
        assert len(await world.starts()) == 200
        assert await world.coordinator.delete_groups(["g"]) == [NONE]
        assert world.records() == 0

    run(scenario, partitions=200)


def test_members_that_join_together_ask_each_leader_once() -> None:
    async def scenario(world: World) -> None:
        requests = [ShareHeartbeatRequest("crowd", f"member-{number}", 0, ("t",)) for number in range(20)]
        results = await asyncio.gather(*map(world.coordinator.share_heartbeat, requests))
        assert {result.error for result in results} == {NONE}
        asked = Counter(request.partition for request in world.leader.asked)
        assert set(asked.values()) == {1}

    run(scenario)


def test_slow_look_ups_of_refused_members_do_not_add_up() -> None:
    async def scenario(world: World) -> None:
        await world.joined("classic")
        world.leader.error = ErrorCode.NOT_LEADER_OR_FOLLOWER

        async def virtual_ms_for(count: int) -> int:
            began_ms = world.clock.monotonic_ms()
            requests = [ShareHeartbeatRequest("classic", f"member-{number}", 0, ("t",)) for number in range(count)]
            results = await asyncio.gather(*map(world.coordinator.share_heartbeat, requests))
            assert {result.error for result in results} == {ErrorCode.GROUP_ID_NOT_FOUND}
            return world.clock.monotonic_ms() - began_ms

        assert await virtual_ms_for(5) < 3 * await virtual_ms_for(1)

    run(scenario)
