"""The hole in place of deleted batches takes no space in a log's size, in a move or in a repair (rule 27)."""

from types import SimpleNamespace

import pytest
from harness.fake_file_system import FakeFileSystem
from harness.keyed_logs import run_in_line
from harness.log_builder import NOW_MS, append, content
from harness.several_disks import KEY, NAME, opened, places, registered, stop
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.upkeep.deleted_front import free_deleted_front
from klamm.broker.log.upkeep.log_repair import LogRepair
from klamm.broker.monitoring.disk_watch import check_log_dirs
from klamm.cluster.topic_config import TopicConfig
from klamm.node.process.file_system import DiskSpace
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import Offset, TopicId

CONFIG = LogConfig()
BATCH_BYTES = 100_000
KEPT_BYTES_MAX = 5 * BATCH_BYTES


async def trimmed(disk: FakeFileSystem):
    """Returns the directories, and a log of thirty batches of which two are left."""
    dirs = registered(disk)
    log = dirs.create(NAME.topic, KEY.topic_id, 0, CONFIG)
    for _ in range(30):
        append(log, b"x" * BATCH_BYTES)
    log.unsynced.flush_now(log.log_end_offset)
    log.advance_log_start_to(Offset(28))
    await free_deleted_front(log, NOW_MS)
    return dirs, log


@pytest.mark.parametrize(("has_holes", "largest"), [(True, "other, t."), (False, "t, other.")])
@pytest.mark.parametrize("restarts", [False, True])
def test_the_status_ranks_topics_by_what_the_disk_holds(has_holes: bool, largest: str, restarts: bool) -> None:
    async def main() -> None:
        disk = FakeFileSystem()
        if not has_holes:
            disk.punch_hole = lambda *_: False
        dirs, _ = await trimmed(disk)
        append(dirs.create("other", TopicId(int=99), 0, CONFIG), b"x" * 9 * BATCH_BYTES)
        if restarts:
            await stop(dirs)
            dirs = opened(disk)
        for gauge in dirs.gauges:
            gauge.measured(DiskSpace(100 << 20, 9 << 20), 0)
        [finding] = check_log_dirs(
            SimpleNamespace(working=dirs.working, failures={}), lambda _: TopicConfig.resolve({})
        )
        assert finding.message.endswith(largest)

    run_in_line(main())


def test_a_move_keeps_the_hole_and_needs_no_room_for_it() -> None:
    async def main() -> None:
        disk = FakeFileSystem()
        dirs, log = await trimmed(disk)
        records = content(log)
        used = disk.used
        dirs.gauges[1].measured(DiskSpace(20_000_000, 1_000_000 + KEPT_BYTES_MAX), 0)
        assert dirs.move(NAME, "/b") is ErrorCode.NONE
        await dirs.mover._attempt(dirs.mover._moves[KEY])
        assert places(dirs) == ["/b/t-0"]
        assert disk.used - used < KEPT_BYTES_MAX
        assert dirs.gauges[1].free_bytes > 1_000_000
        await stop(dirs)
        assert content(opened(disk).logs[KEY]) == records

    run_in_line(main())


def test_a_repair_that_copies_the_file_keeps_the_hole_and_needs_no_room_for_it() -> None:
    async def main() -> None:
        disk = FakeFileSystem()
        _, log = await trimmed(disk)
        records = content(log)
        segment = log.segments.containing(0)
        written = disk.contents()[segment.path]
        segment.descriptor()
        disk.remove(segment.path)
        log.damage.file_differs(segment)
        disk.capacity = disk.used + KEPT_BYTES_MAX
        assert await LogRepair(log).restore_file(segment, NOW_MS)
        assert disk.contents()[segment.path] == written
        assert content(log) == records

    run_in_line(main())
