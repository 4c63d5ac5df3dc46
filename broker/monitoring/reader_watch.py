"""Reports the groups and queues that stand still or fall behind, and jobs that are in work for long.

Their coordinator does this. Groups and queues are checked by separate tasks, so that neither waits for the leaders of
the other's partitions. The check of a queue includes its dead-letter topic.
"""

import asyncio
import math
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Iterable, Iterator
from typing import Final

from ...base.clock import Clock
from ...base.turns import in_turns
from ...cluster.dead_letter_topic import dead_letter_problem
from ...cluster.image import MetadataImage
from ...node.monitoring.metrics import Family, Sample, gauge, label
from ...node.problems import Finding
from ...node.process.time_slice import TimeSlice
from ...proto.copies import COPY_OF
from ...proto.identifiers import NONE_ID, TopicPartition
from ...proto.problems_pb2 import ProblemKind
from ..groups.committed_offsets import OffsetsOfGroup
from ..groups.coordinator import GroupCoordinator
from ..groups.group import Group
from ..groups.shard import BOOKMARK_PREFIXES
from .backlogs import MARKS_PER_LIMIT, Backlogs, Subscription, backlog_message, largest_lags
from .partition_metrics import labels_of
from .share_metrics import QueueMetrics
from .stalls import NOTHING_COMMITTED, OTHERS_COMMITTED, Reader, Reason, Stall, message_of
from .waiting_records import LOG_END, STABLE_END, Place

STALLS_SHOWN_MAX: Final = 20
"""Clients can invent any number of groups, and those must not push other notices out of the status."""
UNCOMMITTED_MAX: Final = 10_000
"""How many partitions without an offset are watched. A client pays nothing for subscribing to thousands of them.
Once they are used up, each further group still gets an equal share of this number.
"""
_PAUSE_SECONDS_MIN: Final = 2
_PAUSE_SECONDS_MAX: Final = 60
_PAUSE_SECONDS_PER_OFFSET: Final = 0.002
_PAUSE_SECONDS_PER_QUEUE_PARTITION: Final = 0.02
_BACKLOGS_KEPT_MAX: Final = 2 * (STALLS_SHOWN_MAX + 1)
"""As many as are shown, plus those that are left out because they are named as stalls."""
_ANY_GROUP: Final = ""
"""An id that has no settings of its own."""
_MORE: Final = "More groups {} than the status names. `klamm groups list` and `klamm queues list` show all."

type Search = Callable[[Iterable[Place]], Awaitable[dict[Place, Place]]]
type _Positions = dict[Place, list[tuple[Subscription, int]]]
"""Committed offsets, by the search that finds the end of their partition."""


class _Stalls:
    """The stalls that one task keeps current."""

    def __init__(self, *, hides_retries: bool) -> None:
        self._hides_retries = hides_retries
        self.known: dict[Reader, Stall] = {}
        self.longest: dict[Reader, Stall] = {}  # at most one more than is shown
        self._to_search: dict[Place, list[Stall]] = defaultdict(list)

    def observe(self, reader: Reader, position: int, offset: int, now_ms: int, limit_ms: int) -> None:
        """Notes a reader's position. Records from `offset` on are not finished."""
        stall = self.known.get(reader)
        has_moved = stall is not None and stall.position != position
        if stall is None or has_moved:
            stall = self.known[reader] = Stall(position, offset, now_ms, limit_ms)
        stall.seen_ms = now_ms
        stall.limit_ms = limit_ms
        if reader.reason is Reason.JOB:
            stall.searched(offset, is_record=True)
        elif not has_moved:  # so a busy group costs the leaders nothing
            start = Place(reader.topic, reader.partition, stall.offset, stall.since_ms is not None, self._hides_retries)
            self._to_search[start].append(stall)

    async def finish(self, search: Search, is_current: Callable[[Reader, Stall], bool]) -> None:
        """Ends a round of observations: asks what waits, forgets what is over, and finds the longest stalls."""
        to_search, self._to_search = self._to_search, defaultdict(list)
        ends = await search(to_search)
        time_slice = TimeSlice()
        for start, end in ends.items():
            for stall in to_search[start]:
                stall.searched(end.offset, is_record=end.is_record)
            await time_slice.pause()

        longest: dict[Reader, Stall] = {}
        for reader in tuple(self.known):
            stall = self.known[reader]
            if not is_current(reader, stall):
                del self.known[reader]
            elif stall.duration_ms:
                longest[reader] = stall
                if len(longest) > 4 * STALLS_SHOWN_MAX:  # so that no long list is ever sorted
                    longest = _longest(longest)
            await time_slice.pause()
        self.longest = _longest(longest)


def _longest(stalls: dict[Reader, Stall]) -> dict[Reader, Stall]:
    """Returns one more stall than is shown, with overdue ones first, and one partition of each group and topic.

    A group gets a second place only when all others have one.
    """
    of_topics: dict[tuple[str, str, Reason], Reader] = {}
    urgencies = [(stall.duration_ms / stall.limit_ms, reader) for reader, stall in stalls.items()]
    for _, reader in sorted(urgencies, reverse=True):
        of_topics.setdefault((reader.group_id, reader.topic, reader.reason), reader)
    ordered = sorted(in_turns(of_topics.values(), "group_id"), key=lambda reader: not stalls[reader].is_overdue)
    return {reader: stalls[reader] for reader in ordered[: STALLS_SHOWN_MAX + 1]}


class ReaderWatch:
    """Lives on the broker's event loop."""

    def __init__(
        self,
        groups: GroupCoordinator,
        queues: QueueMetrics,
        search: Search,
        image: Callable[[], MetadataImage],
        clock: Clock,
    ) -> None:
        self._groups = groups
        self._queues = queues
        self._search = search
        self._image = image
        self._unfit_topics: list[Finding] = []
        self._clock = clock
        self._of_groups = _Stalls(hides_retries=True)
        self._of_queues = _Stalls(hides_retries=False)
        self._group_backlogs = Backlogs(_BACKLOGS_KEPT_MAX)
        self._queue_backlogs = Backlogs(_BACKLOGS_KEPT_MAX)

    async def watch_groups(self) -> None:
        """Keeps observing consumer groups and streams groups. The more there are, the less often."""
        while True:
            await _pause(await self.check_groups() * _PAUSE_SECONDS_PER_OFFSET)

    async def watch_queues(self) -> None:
        """Keeps observing queues, which also refreshes `QueueMetrics`."""
        while True:
            await _pause(await self.check_queues() * _PAUSE_SECONDS_PER_QUEUE_PARTITION)

    async def watch_backlogs(self) -> None:
        """Keeps observing the lags of groups. This asks the leaders, so it is done rarely."""
        while True:
            count, shortest_limit_ms = await self.check_backlogs()
            await _pause(count * _PAUSE_SECONDS_PER_OFFSET + shortest_limit_ms / 1000 / MARKS_PER_LIMIT)

    async def check_groups(self) -> int:
        """Observes each group once that has members, or whose members have hung. Returns the number of partitions."""
        now_ms = self._clock.monotonic_ms()
        count = 0
        uncommitted_count = 0
        group_count = sum(1 for _ in self._groups.groups_with_members())
        share = math.ceil(UNCOMMITTED_MAX / max(1, group_count))
        with_members: set[str] = set()
        time_slice = TimeSlice()
        for group, offsets in self._groups.groups_with_members():
            with_members.add(group.group_id)
            limit_ms = self._groups.settings.of(group.group_id).stall_warning_ms
            count_max = max(UNCOMMITTED_MAX, uncommitted_count + share)
            for name in self._partitions_of(group, offsets) if limit_ms else ():
                if name not in offsets:
                    uncommitted_count += 1
                    if uncommitted_count > count_max:
                        break
                if group.is_subscribed_to(name.topic):
                    reader = Reader(group.group_id, name.topic, name.partition, Reason.OFFSET)
                    position = self._position(name, offsets)
                    offset = LOG_END if position == OTHERS_COMMITTED else max(position, 0)
                    self._of_groups.observe(reader, position, offset, now_ms, limit_ms)
                count += 1
                await time_slice.pause()
            await time_slice.pause()

        for reader, stall in tuple(self._of_groups.known.items()):
            if reader.group_id not in with_members and stall.has_hung and self._has_not_moved(reader, stall):
                limit_ms = self._groups.settings.of(reader.group_id).stall_warning_ms
                self._of_groups.observe(reader, stall.position, stall.offset, now_ms, limit_ms)
                count += 1
            await time_slice.pause()

        def is_current(reader: Reader, stall: Stall) -> bool:
            return stall.seen_ms == now_ms or (stall.survives_absence(now_ms) and self._has_not_moved(reader, stall))

        await self._of_groups.finish(self._search, is_current)
        return count

    async def check_queues(self) -> int:
        """Observes each queue once. Returns how many partitions they have."""
        seen = await self._queues.refresh()
        now_ms = self._clock.monotonic_ms()
        time_slice = TimeSlice()
        # Workers that are busy with one partition may leave another one waiting, so the whole topic counts.
        finished: Counter[tuple[str, str]] = Counter()
        for (group_id, topic, _), progress in seen.items():
            finished[group_id, topic] += progress.end_offset - progress.lag - progress.deleted
            await time_slice.pause()

        for (group_id, topic, partition), progress in seen.items():
            limit_ms = self._groups.settings.of(group_id).stall_warning_ms
            if limit_ms and progress.waiting:
                reader = Reader(group_id, topic, partition, Reason.QUEUE)
                self._of_queues.observe(reader, finished[group_id, topic], progress.start_offset, now_ms, limit_ms)
            if limit_ms and progress.in_work:
                offset = progress.first_offset_in_work
                reader = Reader(group_id, topic, partition, Reason.JOB)
                self._of_queues.observe(reader, offset, offset, now_ms, limit_ms)
            if limit_ms:
                queue = Subscription(group_id, topic, is_queue=True, limit_ms=limit_ms)
                lag = progress.waiting + progress.in_work  # more workers would not finish the others
                self._queue_backlogs.observe(queue, partition, end_offset=progress.end_offset, lag=lag, now_ms=now_ms)
            await time_slice.pause()

        def is_current(reader: Reader, stall: Stall) -> bool:
            has_no_answer = (reader.group_id, reader.topic, reader.partition) not in seen
            return stall.seen_ms == now_ms or (has_no_answer and stall.survives_absence(now_ms))

        await self._of_queues.finish(self._search, is_current)
        await self._queue_backlogs.finish(now_ms)
        await self._check_dead_letter_topics()
        return len(seen)

    async def check_backlogs(self) -> tuple[int, int]:
        """Observes the lag of each group once, also of those that have been empty for less than a week.

        Returns the number of all offsets, and the shortest stall.warning.ms of a watched group, or else 0. Without
        any offsets it is the broker's default, so that a round does not follow right after the groups are loaded.
        """
        positions, count = await self._committed_positions()
        ends = await self._search(list(positions))
        now_ms = self._clock.monotonic_ms()
        limits_ms = set()
        time_slice = TimeSlice()
        for start in tuple(positions):
            readers = positions.pop(start)  # freeing all offsets at once would stop a large broker
            if (end := ends.get(start)) is not None:
                for group, offset in readers:
                    lag = end.offset - offset
                    self._group_backlogs.observe(group, end.partition, end_offset=end.offset, lag=lag, now_ms=now_ms)
                    limits_ms.add(group.limit_ms)
                    await time_slice.pause()
            await time_slice.pause()
        await self._group_backlogs.finish(now_ms)
        if not count:
            return 0, self._groups.settings.of(_ANY_GROUP).stall_warning_ms
        return count, min(limits_ms, default=0)

    def check(self) -> Iterator[Finding]:
        """Finds what the latest observations show."""
        overdue = [(reader, stall) for reader, stall in self._longest() if stall.is_overdue]
        for reader, stall in overdue[:STALLS_SHOWN_MAX]:
            partition = NONE_ID if reader.reason is Reason.QUEUE else reader.partition
            yield Finding(
                ProblemKind.GROUP_STALLED, message_of(reader, stall), reader.topic, partition, reader.group_id
            )
        if len(overdue) > STALLS_SHOWN_MAX:
            yield Finding(ProblemKind.GROUP_STALLED, _MORE.format("stand still"))

        # Groups that stand still in a topic are left out, so that one incident has one notice.
        stalled = {(reader.group_id, reader.topic) for reader, _ in overdue if reader.reason is not Reason.JOB}
        lags = self._group_backlogs.growing + self._queue_backlogs.growing
        growing = Counter({group: lag for group, lag in lags.items() if (group.group_id, group.topic) not in stalled})
        for group in largest_lags(growing, STALLS_SHOWN_MAX):
            yield Finding(ProblemKind.LAG_GROWS, backlog_message(group), group.topic, group_id=group.group_id)
        if len(growing) > STALLS_SHOWN_MAX:
            yield Finding(ProblemKind.LAG_GROWS, _MORE.format("fall behind"))
        yield from self._unfit_topics

    def families(self) -> Iterator[Family]:
        stalls = [
            (f"{label('group', reader.group_id)},{labels_of(*reader[1:3])},{label('reason', reader.reason)}", stall)
            for reader, stall in self._longest()[:STALLS_SHOWN_MAX]
        ]
        if not stalls:
            return
        yield gauge(
            "klamm_group_stall_seconds",
            "For how long a group's offset, a queue or a job in work has stood still. Only the longest are listed.",
            *(Sample(stall.duration_ms / 1000, labels) for labels, stall in stalls),
        )
        yield gauge(
            "klamm_group_stall_limit_seconds",
            "The stall.warning.ms of those groups.",
            *(Sample(stall.limit_ms / 1000, labels) for labels, stall in stalls),
        )

    async def _check_dead_letter_topics(self) -> None:
        """Finds the topics that were changed after a queue had named them, before a dead letter has to wait."""
        findings: dict[str, Finding] = {}
        time_slice = TimeSlice()
        for group in self._groups.share_groups():
            if len(findings) < STALLS_SHOWN_MAX:
                settings = self._groups.settings.of(group.group_id)
                topic = settings.errors_deadletterqueue_topic_name
                if topic in self._image().topics and (reason := dead_letter_problem(settings, self._image())):
                    message = f"The queue {group.group_id[:100]!r} cannot write dead letters. {reason}."
                    finding = Finding(ProblemKind.DEAD_LETTER_TOPIC_UNFIT, message, topic, group_id=group.group_id)
                    findings.setdefault(topic, finding)
            await time_slice.pause()
        self._unfit_topics = list(findings.values())

    async def _committed_positions(self) -> tuple[_Positions, int]:
        """Returns the offsets that are watched, and the number of all offsets."""
        positions: _Positions = defaultdict(list)
        count = 0
        time_slice = TimeSlice()
        with_members = {}
        for group, _ in self._groups.groups_with_members():
            with_members[group.group_id] = group
            await time_slice.pause()

        for group_id, offsets in self._groups.committed_offsets():
            limit_ms = self._groups.settings.of(group_id).stall_warning_ms
            count += len(offsets)
            is_watched = limit_ms and not group_id.startswith(BOOKMARK_PREFIXES)
            for name in tuple(offsets) if is_watched else ():
                has_left_topic = group_id in with_members and not with_members[group_id].is_subscribed_to(name.topic)
                is_copy = self._image().topic_overrides(name.topic).get(COPY_OF)  # `copy_watch.py` covers that
                position = self._position(name, offsets)
                if position >= 0 and not has_left_topic and not is_copy:
                    subscription = Subscription(group_id, name.topic, is_queue=False, limit_ms=limit_ms)
                    positions[Place(name.topic, name.partition, STABLE_END)].append((subscription, position))
                await time_slice.pause()
            await time_slice.pause()
        return positions, count

    def _has_not_moved(self, reader: Reader, stall: Stall) -> bool:
        if self._groups.is_dormant(reader.group_id):
            return False
        offsets = self._groups.offsets_of(reader.group_id)
        if offsets is None or not self._groups.settings.of(reader.group_id).stall_warning_ms:
            return False
        return self._position(TopicPartition(reader.topic, reader.partition), offsets) == stall.position

    def _partitions_of(self, group: Group, offsets: OffsetsOfGroup) -> Iterator[TopicPartition]:
        """Yields the partitions for which a group has offsets, and then the other ones of its topics."""
        yield from tuple(offsets)
        for topic_name in sorted(group.committing_topics):
            topic = self._image().topics.get(topic_name)
            for number in range(0 if topic is None else len(topic.partitions)):
                if (name := TopicPartition(topic_name, number)) not in offsets:
                    yield name

    def _position(self, name: TopicPartition, offsets: OffsetsOfGroup) -> int:
        """Returns the committed offset, or one of the positions that stand for a missing one."""
        topic = self._image().topics.get(name.topic)
        committed = offsets.get(name)
        if topic is not None and committed is not None and committed.topic_id == topic.topic_id:
            return committed.offset if committed.offset >= 0 else OTHERS_COMMITTED
        return OTHERS_COMMITTED if offsets else NOTHING_COMMITTED

    def _longest(self) -> list[tuple[Reader, Stall]]:
        return list(_longest(self._of_groups.longest | self._of_queues.longest).items())


async def _pause(extra_seconds: float) -> None:
    await asyncio.sleep(min(_PAUSE_SECONDS_MIN + extra_seconds, _PAUSE_SECONDS_MAX))
