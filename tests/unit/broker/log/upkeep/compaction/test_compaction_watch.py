"""A cleaner that falls behind shows as a problem, and one that is only busy does not."""

import asyncio
from dataclasses import replace
from unittest.mock import patch

from harness.keyed_logs import COMPACTED, CleanedDisk, fill
from klamm.broker.monitoring.compaction_watch import DELAY_SECONDS_MAX, CompactionWatch
from klamm.node.problems import Problems
from klamm.proto.problems_pb2 import ProblemKind

LONG_S = 2 * DELAY_SECONDS_MAX


class WatchedDisk(CleanedDisk):
    def __init__(self) -> None:
        super().__init__()
        self.problems = Problems(self.clock)
        self.watch = CompactionWatch(lambda: [self.manager])

    def make_dirty(self) -> None:
        fill(self.log)
        self.flush()

    def is_behind_at(self, now_s: float) -> bool:
        self.problems.update(self, asyncio.run(self.watch.check(now_s)))
        return self.problems.has(ProblemKind.COMPACTION_BEHIND, "topic", 0)


def test_a_log_is_reported_until_it_is_compacted() -> None:
    disk = WatchedDisk()
    assert not disk.is_behind_at(0)
    disk.make_dirty()
    assert not disk.is_behind_at(LONG_S)
    disk.make_dirty()
    assert disk.is_behind_at(2 * LONG_S)
    assert disk.clean()
    assert not disk.is_behind_at(2 * LONG_S)


def test_a_log_that_is_due_again_after_each_compaction_is_not_behind() -> None:
    disk = WatchedDisk()
    for turn in range(3):
        disk.make_dirty()
        assert not disk.is_behind_at(turn * LONG_S)
        assert disk.clean()


def test_a_log_that_cannot_be_compacted_is_reported_while_it_should_be() -> None:
    disk = WatchedDisk()
    disk.log.compaction.uncleanable = "its records cannot be decoded"
    assert disk.is_behind_at(0)
    disk.log.update_config(replace(COMPACTED, compacted=False))
    assert not disk.is_behind_at(0)


def test_a_log_whose_segments_cannot_be_judged_counts_as_due() -> None:
    disk = WatchedDisk()
    disk.make_dirty()
    with patch.object(disk.manager.cleaner, "cleanable", side_effect=OSError):
        assert not disk.is_behind_at(0)
        assert disk.is_behind_at(LONG_S)
