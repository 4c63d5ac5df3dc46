"""Groups and queues that stand still or fall behind become notices. Only the coordinator is a fake."""

import itertools
from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
from harness.fake_clock import FakeClock
from harness.share_leader import ShareLeader, with_share_leader
from klamm.broker.groups.group_request import GroupType
from klamm.broker.monitoring import reader_watch
from klamm.broker.monitoring.backlogs import LAG_TOLERATED
from klamm.broker.monitoring.reader_watch import STALLS_SHOWN_MAX, ReaderWatch
from klamm.broker.monitoring.transaction_watch import TransactionWatch
from klamm.broker.monitoring.waiting_records import WaitingRecords
from klamm.broker.shares.delivery import Progress
from klamm.broker.transactions.marker_writer import EndedTransaction, MarkerWriter
from klamm.broker.transactions.requests import TransactionPartition
from klamm.cluster.group_settings import GroupSettings
from klamm.cluster.image import MetadataImage
from klamm.node.problems import Problems
from klamm.proto.copies import COPY_OF
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import LeaderEpoch, ProducerEpoch, ProducerId, TopicPartition
from klamm.proto.problems_pb2 import ProblemKind
from klamm.proto.records.transaction_marker import TransactionMarker

LIMIT_MS = 600_000
POLL_INTERVAL_MS = 300_000


class Readers:
    """Stands in for the coordinator of groups and queues that read the topic "t"."""

    def __init__(self, leader: ShareLeader) -> None:
        self.leader = leader
        self.clock = FakeClock()
        self.problems = Problems(self.clock, broker_id=1)
        self.committed: dict[str, int | None] = {}  # in partition 0
        self.topics: list[str] = []  # with these, partitions without an offset count too
        self.dormant: set[str] = set()
        self.without_members: set[str] = set()
        self.unsubscribed: set[str] = set()
        self.limits_ms: dict[str, int] = {}
        self.queue: dict[int, Progress] = {}  # by partition
        self.dead_letter_topic = ""
        self.settings = SimpleNamespace(of=self.settings_of)
        partitions = leader.broker.replica_manager.partitions
        records = WaitingRecords(partitions, leader.forwarder.links)
        leader.forwarder.service.add(record_searches=records.handle)
        fake: Any = self
        self.watch = ReaderWatch(fake, fake, records.search, lambda: partitions.image, self.clock)

    def settings_of(self, group_id: str) -> GroupSettings:
        return replace(
            self.leader.settings,
            stall_warning_ms=self.limits_ms.get(group_id, LIMIT_MS),
            errors_deadletterqueue_topic_name=self.dead_letter_topic,
        )

    def is_dormant(self, group_id: str) -> bool:
        return group_id in self.dormant

    def share_groups(self) -> Any:
        return [SimpleNamespace(group_id="mails", type=GroupType.SHARE)]

    def offsets_of(self, group_id: str) -> dict[TopicPartition, Any]:
        if self.committed.get(group_id) is None:
            return {}
        value = SimpleNamespace(offset=self.committed[group_id], topic_id=self.leader.partition().topic_id)
        return {TopicPartition("t", 0): value}

    def groups_with_members(self) -> Any:
        for name in self.committed.keys() - self.without_members:
            is_subscribed = name not in self.unsubscribed
            group = SimpleNamespace(group_id=name, is_subscribed_to=lambda _, answer=is_subscribed: answer)
            group.committing_topics = self.topics
            yield group, self.offsets_of(name)

    def committed_offsets(self) -> Any:
        return ((name, self.offsets_of(name)) for name in self.committed)

    async def refresh(self) -> dict[tuple[str, str, int], Progress]:
        return {("mails", "t", number): progress for number, progress in self.queue.items()}

    async def named_after(self, duration_ms: int) -> list[str]:
        """Checks now and after this time, and returns the group of each notice."""
        for step_ms in (0, 1, duration_ms):
            self.clock.advance(step_ms)
            await self.watch.check_groups()
            await self.watch.check_queues()
            await self.watch.check_backlogs()
            self.problems.update(self, self.watch.check())
        return sorted(problem.group_id for problem in self.problems.current())


async def begin_transaction(leader: ShareLeader, producer_id: int, count: int = 2, size: int = 1) -> None:
    await leader.fill(count, size=size, transactional=True, producer_id=producer_id, producer_epoch=0, base_sequence=0)


async def end_transaction(leader: ShareLeader, producer_id: int, *, commits: bool) -> None:
    unused: Any = None
    writer = MarkerWriter(leader.broker.replica_manager.appender, unused, lambda: leader.broker.cluster.image)
    marker = TransactionMarker(ProducerId(producer_id), ProducerEpoch(0), LeaderEpoch(0), commits)
    ended = EndedTransaction(marker, 1, [TransactionPartition("t", 0, None)])
    assert list(await writer.write([ended])) == [ErrorCode.NONE]


@with_share_leader()
async def test_only_a_watched_group_with_members_and_waiting_records_is_named(leader: ShareLeader) -> None:
    readers = Readers(leader)
    await leader.fill(3)
    readers.committed = {"stuck": 1, "done": 3, "empty": 1, "exempt": 1, "patient": 1, "elsewhere": 1}
    readers.without_members = {"empty"}
    readers.unsubscribed = {"elsewhere"}
    readers.limits_ms = {"exempt": 0, "patient": 10 * LIMIT_MS}
    assert await readers.named_after(LIMIT_MS // 2) == []
    assert await readers.named_after(LIMIT_MS // 2) == ["stuck"]
    readers.committed["stuck"] = 2
    assert await readers.named_after(1) == []


@with_share_leader()
async def test_the_time_counts_from_the_first_waiting_record(leader: ShareLeader) -> None:
    readers = Readers(leader)
    readers.committed = {"idle": 0}
    assert await readers.named_after(10 * LIMIT_MS) == []
    await leader.fill(1)
    assert await readers.named_after(LIMIT_MS // 2) == []
    assert await readers.named_after(LIMIT_MS) == ["idle"]


@with_share_leader()
async def test_a_group_that_hangs_on_its_very_first_record_is_named(leader: ShareLeader) -> None:
    readers = Readers(leader)
    readers.topics = ["t"]
    readers.committed = {"billing": None}
    assert await readers.named_after(LIMIT_MS) == []
    await leader.fill(1)
    readers.committed["late"] = None
    assert await readers.named_after(LIMIT_MS) == ["billing", "late"]
    readers.committed = {"billing": 1, "late": 1}
    assert await readers.named_after(1) == []


@with_share_leader()
async def test_only_new_records_wait_in_a_partition_that_a_group_has_not_committed_for(leader: ShareLeader) -> None:
    readers = Readers(leader)
    readers.topics = ["t"]
    await leader.fill(3, 1)
    readers.committed = {"from-the-end": 0}
    assert await readers.named_after(LIMIT_MS) == []
    await leader.fill(1, 1)
    assert await readers.named_after(LIMIT_MS) == ["from-the-end"]


@with_share_leader()
async def test_many_partitions_without_offsets_do_not_hide_those_with_one(leader: ShareLeader) -> None:
    readers = Readers(leader)
    readers.topics = ["t"]
    await leader.fill(3)
    readers.committed = {"new": None, "stuck": 1}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(reader_watch, "UNCOMMITTED_MAX", 0)
        assert await readers.named_after(LIMIT_MS) == ["stuck"]


@with_share_leader()
async def test_one_group_does_not_use_up_the_watch_for_partitions_without_offsets(leader: ShareLeader) -> None:
    readers = Readers(leader)
    readers.topics = ["t"]
    await leader.fill(3)
    readers.committed = {"first": None, "second": None}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(reader_watch, "UNCOMMITTED_MAX", 1)
        assert await readers.named_after(LIMIT_MS) == ["first", "second"]


@with_share_leader()
async def test_groups_that_appear_at_once_share_the_watch_for_partitions_without_offsets(leader: ShareLeader) -> None:
    readers = Readers(leader)
    readers.topics = ["t"] * 100  # as if it had that many partitions
    readers.committed = {f"group-{number}": None for number in range(10)}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(reader_watch, "UNCOMMITTED_MAX", 50)
        assert 50 <= await readers.watch.check_groups() <= 2 * 50


@with_share_leader()
async def test_markers_aborted_records_and_open_transactions_are_no_lag(leader: ShareLeader) -> None:
    readers = Readers(leader)
    await begin_transaction(leader, 1)
    await end_transaction(leader, 1, commits=True)
    for producer_id in range(2, 8):  # more than one search reads
        await begin_transaction(leader, producer_id, size=100_000)
        await end_transaction(leader, producer_id, commits=False)
    await begin_transaction(leader, 9)
    readers.committed = {"billing": 2}
    assert await readers.named_after(LIMIT_MS) == []
    assert await readers.named_after(LIMIT_MS) == []
    assert not list(readers.watch.families())
    await end_transaction(leader, 9, commits=True)
    assert await readers.named_after(LIMIT_MS) == ["billing"]


@with_share_leader()
async def test_a_consumer_that_keeps_crashing_is_named_also_after_it_has_given_up(leader: ShareLeader) -> None:
    readers = Readers(leader)
    await leader.fill(3)
    readers.committed = {"billing": 1}
    for _ in range(6):
        readers.without_members = {"billing"}
        await readers.named_after(LIMIT_MS // 10)
        readers.without_members = set()
        named = await readers.named_after(LIMIT_MS // 10)
    assert named == ["billing"]
    readers.without_members = {"billing"}
    assert await readers.named_after(LIMIT_MS) == ["billing"]


@with_share_leader()
async def test_a_consumer_that_hangs_is_named_although_its_library_has_left_the_group(leader: ShareLeader) -> None:
    """Clients leave after max.poll.interval.ms, which by default is much shorter than stall.warning.ms."""
    readers = Readers(leader)
    await leader.fill(3)
    hung = ["deleted", "exempted", "hangs", "resubscribed", "skipped"]
    readers.committed = dict.fromkeys([*hung, "stopped"], 1)
    readers.committed["never-committed"] = None
    assert await readers.named_after(POLL_INTERVAL_MS) == []
    readers.committed["stopped"] = 2
    assert await readers.named_after(5_000) == []
    readers.without_members = set(readers.committed)
    assert await readers.named_after(LIMIT_MS) == hung

    del readers.committed["deleted"]
    readers.limits_ms["exempted"] = 0
    readers.without_members.remove("resubscribed")
    readers.unsubscribed = {"resubscribed"}
    readers.committed["skipped"] = 2
    assert await readers.named_after(LIMIT_MS) == ["hangs"]
    readers.dormant = {"hangs"}
    assert await readers.named_after(1) == []


@with_share_leader()
async def test_many_stalled_groups_give_few_notices(leader: ShareLeader) -> None:
    readers = Readers(leader)
    await leader.fill(3)
    readers.committed = {f"group-{number}": 1 for number in range(100)}
    named = await readers.named_after(LIMIT_MS)
    assert len(named) == STALLS_SHOWN_MAX + 1
    assert named.count("") == 1  # says that there are more
    report = readers.problems.summary()
    await readers.named_after(LIMIT_MS)
    assert readers.problems.summary() is report  # nothing new is sent to the controllers


@with_share_leader()
async def test_a_queue_is_named_once_if_it_finishes_nothing_in_any_partition(leader: ShareLeader) -> None:
    readers = Readers(leader)
    for number in (0, 1):
        await leader.fill(9, number)
    readers.queue[0] = Progress(0, 9, 9, 9, 0, 0, 0)
    for done in range(4):
        readers.queue[1] = Progress(done, 9, 9 - done, 9 - done, 0, 0, 0)
        assert await readers.named_after(LIMIT_MS // 2) == []
    assert await readers.named_after(LIMIT_MS) == ["mails"]
    readers.queue = {0: Progress(0, 9, 9, 0, 0, 9, 0)}  # all pause before a retry
    assert await readers.named_after(LIMIT_MS) == []


@with_share_leader()
async def test_a_job_that_stays_in_work_is_named_although_others_finish(leader: ShareLeader) -> None:
    readers = Readers(leader)
    for end_offset, expected in ((10, []), (20, ["mails"])):
        readers.queue[0] = Progress(4, end_offset, 2, 0, 2, 0, 0, first_offset_in_work=4)
        assert await readers.named_after(LIMIT_MS // 2) == expected
    readers.queue[0] = Progress(19, 20, 1, 0, 1, 0, 0, first_offset_in_work=19)
    assert await readers.named_after(1) == []


async def named_after_two_rises(readers: Readers, progress: Callable[[], object] = lambda: None) -> list[str]:
    """Lets the backlog of partition 0 grow for the whole limit."""
    named = await readers.named_after(0)
    for _ in range(2):
        await readers.leader.fill(LAG_TOLERATED)
        progress()
        named = await readers.named_after(LIMIT_MS // 2)
    return named


@with_share_leader()
async def test_a_group_that_falls_behind_is_named_with_or_without_members(leader: ShareLeader) -> None:
    readers = Readers(leader)
    await leader.fill(10)
    idle = {"stopped", "exempt", "klamm-migrate-ledger-0", "klamm-sent-back.mails"}
    readers.committed = dict.fromkeys([*idle, "slow", "fast", "elsewhere"], 1)
    readers.without_members = idle
    readers.unsubscribed = {"elsewhere"}
    readers.limits_ms = {"exempt": 0}
    offsets = itertools.count(2)

    def end_offset() -> int:
        partition = leader.broker.replica_manager.partitions.get("t", 0)
        assert partition is not None
        return partition.high_watermark

    def progress() -> None:
        readers.committed.update(slow=next(offsets), fast=end_offset() - 1)

    assert await named_after_two_rises(readers, progress) == ["slow", "stopped"]
    assert {problem.kind for problem in readers.problems.current()} == {ProblemKind.LAG_GROWS}

    del readers.committed["stopped"]
    readers.committed["slow"] = end_offset()
    assert await readers.named_after(1) == []


@with_share_leader()
async def test_a_group_that_stands_still_in_a_growing_backlog_gets_one_notice(leader: ShareLeader) -> None:
    readers = Readers(leader)
    await leader.fill(10)
    readers.committed = {"stuck": 1}
    assert await named_after_two_rises(readers) == ["stuck"]
    assert readers.problems.current()[0].kind == ProblemKind.GROUP_STALLED


@with_share_leader()
async def test_a_group_that_waits_for_an_open_transaction_does_not_fall_behind(leader: ShareLeader) -> None:
    readers = Readers(leader)
    await begin_transaction(leader, 1)
    readers.committed = {"billing": 0}
    assert await named_after_two_rises(readers) == []


@with_share_leader()
async def test_the_groups_of_a_copy_are_left_to_the_copier(leader: ShareLeader) -> None:
    readers = Readers(leader)
    await leader.fill(10)
    readers.committed = {"copied": 1}
    readers.without_members = {"copied"}
    assert await named_after_two_rises(readers) == ["copied"]
    with pytest.MonkeyPatch.context() as patch:  # only a new topic can become a copy, and that takes no records
        patch.setattr(MetadataImage, "topic_overrides", lambda *_: {COPY_OF: "primary"})
        assert await readers.named_after(1) == []


@with_share_leader()
async def test_many_groups_that_fall_behind_give_few_notices(leader: ShareLeader) -> None:
    readers = Readers(leader)
    await leader.fill(100)
    readers.committed = {f"group-{number:02}": number for number in range(100)}
    readers.without_members = set(readers.committed)
    assert await named_after_two_rises(readers) == ["", *sorted(readers.committed)[:STALLS_SHOWN_MAX]]


@with_share_leader()
async def test_a_queue_is_named_if_its_workers_are_too_slow_but_not_for_jobs_that_pause(leader: ShareLeader) -> None:
    for are_delayed, expected in ((False, ["mails"]), (True, [])):
        readers = Readers(leader)
        for done, end_offset in ((0, 2_000), (10, 4_000), (20, 6_000)):
            lag = end_offset - done
            delayed = lag - 1 if are_delayed else 0
            readers.queue[0] = Progress(done, end_offset, lag, lag - delayed, 0, delayed, 0)
            named = await readers.named_after(LIMIT_MS // 2 if done else 0)
        assert named == expected


@with_share_leader()
async def test_an_idle_queue_is_named_while_its_dead_letter_topic_is_compacted(leader: ShareLeader) -> None:
    readers = Readers(leader)
    readers.dead_letter_topic = "dlq.t"
    leader.broker.cluster.create_topic("dlq.t", 1, 1, errors_deadletterqueue_group_enable="true")
    for policy, expected in (("delete", []), ("compact", ["mails"]), ("delete", [])):
        leader.broker.cluster.configure("dlq.t", cleanup_policy=policy)
        await leader.replay()
        assert await readers.named_after(1) == expected


@with_share_leader()
async def test_a_transaction_hangs_if_it_alone_is_open_for_longer_than_allowed(leader: ShareLeader) -> None:
    partitions = leader.broker.replica_manager.partitions
    watch = TransactionWatch(partitions, LIMIT_MS)

    async def hanging_at(now_ms: int) -> list[tuple[str, int]]:
        return [(finding.topic, finding.partition) for finding in await watch.check(now_ms)]

    await begin_transaction(leader, 1)
    assert await hanging_at(0) == []
    await begin_transaction(leader, 2)
    await end_transaction(leader, 1, commits=True)
    assert await hanging_at(LIMIT_MS + 1) == []
    assert await hanging_at(2 * LIMIT_MS + 2) == [("t", 0)]
    await end_transaction(leader, 2, commits=False)
    assert await hanging_at(2 * LIMIT_MS + 3) == []


@with_share_leader()
async def test_a_broker_without_groups_watches_for_backlogs_at_the_usual_pace(leader: ShareLeader) -> None:
    assert await Readers(leader).watch.check_backlogs() == (0, LIMIT_MS)


@with_share_leader()
async def test_a_queue_with_many_topics_does_not_hide_the_stall_or_the_lag_of_another(leader: ShareLeader) -> None:
    places = [*(("loud", f"topic-{number}", 0) for number in range(10 * STALLS_SHOWN_MAX)), ("a-quiet", "t", 0)]
    for kind, step in ((ProblemKind.GROUP_STALLED, 0), (ProblemKind.LAG_GROWS, 1)):
        readers = Readers(leader)
        for number in range(1, 4):
            done = step * number
            lag = 2_000 * number
            progress = Progress(done, done + lag, lag, lag - 1, 1, 0, 0, first_offset_in_work=done)
            readers.refresh = AsyncMock(return_value=dict.fromkeys(places, progress))  # type: ignore[method-assign]
            await readers.named_after(LIMIT_MS // 2)
        assert {each.group_id for each in readers.problems.current() if each.kind == kind} == {"", "loud", "a-quiet"}


@with_share_leader()
async def test_a_round_frees_its_copy_of_the_offsets_as_it_goes(leader: ShareLeader) -> None:
    readers = Readers(leader)
    await leader.fill(3)
    readers.committed = {"billing": 1, "shipping": 2}
    positions, count = await readers.watch._committed_positions()
    assert positions
    readers.watch._committed_positions = AsyncMock(return_value=(positions, count))
    assert await readers.watch.check_backlogs() == (2, LIMIT_MS)
    assert not positions
