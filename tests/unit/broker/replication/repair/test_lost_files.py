"""Rule 40: whatever meets a file or a folder that somebody has deleted leaves it to the repair, and no log fails."""

import asyncio
import errno
from collections.abc import Awaitable, Callable
from contextlib import suppress

import pytest
from harness.damaged_replicas import COUNT, Replicas, simulated
from harness.fake_file_system import FakeFileSystem
from harness.retention import delete_below_start
from harness.three_replicas import NO_SYNCS
from klamm.broker.replication.problems import ProblemKind
from klamm.proto.errors import ErrorCode, KafkaStorageError
from klamm.proto.identifiers import BrokerId, Offset

pytestmark = pytest.mark.job("cluster")

FOLDER = "/broker-2/t-0"
FIRST = f"{FOLDER}/{0:020d}.log"


def disk_of(replicas: Replicas) -> FakeFileSystem:
    return replicas.world.brokers[BrokerId(2)].disk


def lose(replicas: Replicas, path: str, *, is_open: bool = False) -> None:
    """Broker 2 has not synced the segment yet."""
    if not is_open:
        for segment in replicas[2].log.segments:
            segment.close_file()
    if path == FOLDER:
        disk_of(replicas).lose_folder(path)
    else:
        disk_of(replicas).overwrite(path, None)


def records_of(replicas: Replicas, number: int) -> bytes:
    """From the files, so that an open descriptor cannot stand in for one."""
    files = replicas.world.brokers[BrokerId(number)].disk.contents()
    folder = f"/broker-{number}/t-0/"
    return b"".join(data for path, data in sorted(files.items()) if path.startswith(folder) and path.endswith(".log"))


async def heals(replicas: Replicas) -> None:
    """Well before the next look at all files, which is every ten seconds."""
    world = replicas.world
    assert await replicas.produce() is ErrorCode.NONE
    await world.until(lambda: records_of(replicas, 2) == records_of(replicas, 1), 5)
    await world.until(lambda: not replicas.problems(2) and len(world.partition("t", 0).isr) == 3, 5)
    assert replicas[2].log.failure is None


async def flush(replicas: Replicas) -> None:
    await replicas[2].log.flush()


async def truncate(replicas: Replicas, offset: int = 4) -> None:
    replicas[2].state.truncate_to(Offset(offset))
    replicas[2].fetch_again()


async def truncate_all(replicas: Replicas) -> None:
    await truncate(replicas, 0)


async def start_over(replicas: Replicas) -> None:
    replicas[2]._start_over(Offset(0))
    replicas[2].fetch_again()


@pytest.mark.rules("40")
@pytest.mark.parametrize(("path", "is_open"), [(FIRST, False), (FOLDER, False), (FOLDER, True)])
@pytest.mark.parametrize("is_rolled", [False, True])
@pytest.mark.parametrize("change", [flush, truncate, truncate_all, start_over])
def test_a_change_of_a_log_that_has_lost_files_does_not_fail_it(
    change: Callable[[Replicas], Awaitable[None]], is_rolled: bool, path: str, is_open: bool
) -> None:
    async def test(replicas: Replicas) -> None:
        if is_rolled:
            replicas[2].log.roll(replicas.world.now_ms)
        lose(replicas, path, is_open=is_open)
        await change(replicas)
        await heals(replicas)

    simulated(test, flush_messages=NO_SYNCS)


@pytest.mark.rules("40")
@pytest.mark.parametrize(("path", "is_open"), [(FIRST, False), (FOLDER, False), (FOLDER, True)])
@pytest.mark.parametrize("rolls", [False, True])
def test_an_append_or_a_roll_begins_the_repair(rolls: bool, path: str, is_open: bool) -> None:
    async def test(replicas: Replicas) -> None:
        lose(replicas, path, is_open=is_open)
        if rolls or is_open:
            replicas[2].log.roll(replicas.world.now_ms)
        await heals(replicas)

    simulated(test, flush_messages=NO_SYNCS)


@pytest.mark.rules("40")
def test_retention_goes_on_in_a_log_that_has_lost_its_folder() -> None:
    async def test(replicas: Replicas) -> None:
        log, now_ms = replicas[2].log, replicas.world.now_ms
        log.roll(now_ms)
        log.advance_log_start_to(Offset(COUNT))
        lose(replicas, FOLDER)
        with suppress(KafkaStorageError):
            delete_below_start(log, now_ms)
        delete_below_start(log, now_ms)
        assert (log.segments.base_offset, log.failure) == (COUNT, None)

    simulated(test)


@pytest.mark.rules("40")
def test_a_stop_leaves_a_lost_segment_to_the_next_start() -> None:
    async def test(replicas: Replicas) -> None:
        log, broker = replicas[2].log, replicas.world.brokers[BrokerId(2)]
        log.sync = lambda then=None: None
        log.roll(replicas.world.now_ms)
        assert await replicas.produce() is ErrorCode.NONE
        lose(replicas, FIRST)
        await broker.stop()
        await broker.start()
        assert broker.log_manager is not None
        assert broker.log_manager.was_clean
        await replicas.world.until(lambda: broker.manager and broker.manager.partitions.get("t", 0))
        await heals(replicas)

    simulated(test, flush_messages=NO_SYNCS)


@pytest.mark.rules("40")
@pytest.mark.parametrize("path", [FIRST, FOLDER])
def test_a_stop_writes_deleted_segments_again_while_they_are_open(path: str) -> None:
    async def test(replicas: Replicas) -> None:
        records = records_of(replicas, 2)
        lose(replicas, path, is_open=True)
        await replicas.world.brokers[BrokerId(2)].stop()
        assert records_of(replicas, 2) == records

    simulated(test)


async def create_again(replicas: Replicas) -> None:
    replicas.world.delete_topic("t")
    replicas.world.create_topic("t", [[1, 2, 3]], retention_ms="-1")


async def move_away_and_back(replicas: Replicas) -> None:
    replicas.world.reassign("t", 0, [1, 3])
    await replicas.world.until(lambda: replicas.manager(2).partitions.get("t", 0) is None)
    replicas.world.reassign("t", 0, [1, 2, 3])


@pytest.mark.rules("40")
@pytest.mark.parametrize("is_noticed", [False, True])
@pytest.mark.parametrize("replace", [create_again, move_away_and_back])
def test_a_replica_that_has_lost_its_folder_makes_way_for_a_new_one(
    replace: Callable[[Replicas], Awaitable[None]], is_noticed: bool
) -> None:
    async def test(replicas: Replicas) -> None:
        world, old = replicas.world, replicas[2].log
        lose(replicas, FOLDER)
        if is_noticed:
            world.break_link(1, 2, break_streams=True)
            world.break_link(2, 3, break_streams=True)
            old.damage.examine(0)
        await replace(replicas)
        await world.until(lambda: old.closed, 5)
        world.reconnect_all()
        await asyncio.sleep(1)
        await heals(replicas)

    simulated(test)


@pytest.mark.rules("40")
def test_nothing_is_listed_as_set_aside_for_a_folder_that_is_gone() -> None:
    async def test(replicas: Replicas) -> None:
        logs, key = replicas.world.brokers[BrokerId(2)].log_manager, replicas[2].topic_id_partition
        assert logs is not None
        lose(replicas, FOLDER)
        logs.set_aside(key)
        assert key not in logs.logs
        assert not await logs.set_aside_folders.entries()

    simulated(test)


@pytest.mark.rules("44")
def test_the_status_promises_no_repair_of_a_log_that_has_failed() -> None:
    async def test(replicas: Replicas) -> None:
        disk_of(replicas).fail_next("sync", errno.EIO, path_end=".log")
        with pytest.raises(KafkaStorageError):
            await flush(replicas)
        replicas.damage(2, 3)
        replicas[2].log.damage.examine(3)
        await asyncio.sleep(1)
        messages = {problem.kind: problem.message for problem in replicas[2].host.problems.current()}
        assert "waits for a restart" in messages[ProblemKind.DAMAGED]

    simulated(test, flush_messages=NO_SYNCS)


@pytest.mark.rules("39")
@pytest.mark.parametrize("first", [0, 1], ids=["from the start", "in the middle"])
def test_segments_in_a_row_are_repaired_although_no_file_has_their_epochs(first: int) -> None:
    async def test(replicas: Replicas) -> None:
        world, broker = replicas.world, replicas.world.brokers[BrokerId(2)]
        for number in range(4):
            replicas[2].log.roll(world.now_ms)
            if number == 1:  # a new epoch
                await world.brokers[BrokerId(1)].kill()
                await world.until(lambda: replicas[3].leader is not None)
            assert await replicas.produce(3 if number else 1) is ErrorCode.NONE
        epochs = replicas[2].log.derived.epoch_cache.entries
        zeroed = tuple(segment.path.removesuffix(".log") for segment in replicas[2].log.segments)[first:-1]
        await broker.kill()
        for path, data in broker.disk.contents().items():
            if path.startswith((*zeroed, f"{FOLDER}/leader-epoch-checkpoint")):
                broker.disk.overwrite(path, bytes(len(data)))
        await broker.start()
        await world.until(lambda: records_of(replicas, 2) == records_of(replicas, 3))
        await world.until(lambda: not replicas.problems(2))
        assert replicas[2].log.derived.epoch_cache.entries == epochs

    simulated(test, (1, 3, 2))
