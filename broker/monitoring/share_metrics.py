"""Metrics of share groups, from their leaders and coordinators, with the names of KIP-1103 where Kafka has them."""

import asyncio
import logging
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Final

from ...base.clock import Clock
from ...node.monitoring.metrics import Family, Kind, Sample, counter, gauge, label
from ...node.problems import Finding, Problems
from ...node.process.time_slice import TimeSlice
from ...proto.problems import retention_warnings
from ...proto.problems_pb2 import ProblemKind
from ..groups.coordinator import GroupCoordinator
from ..shares.delivery import AcknowledgeType
from ..shares.partition_manager import SharePartitionManager
from .partition_metrics import labels_of

if TYPE_CHECKING:
    from ..shares.delivery import Progress

logger = logging.getLogger(__name__)

_STATES: Final = {"waiting": "waiting", "in_work": "in_work", "paused": "delayed", "archiving": "archiving"}
"""The field of `Progress` for each label."""
_GROUPS_AT_ONCE: Final = 16
_NOTICE_SECONDS: Final = 86_400
"""For how long the status names deleted jobs. Their count stays."""

type QueuePartition = tuple[str, str, int]
"""A group id, a topic and a partition."""


def share_families(share_manager: SharePartitionManager) -> Iterator[Family]:
    yield gauge(
        "kafka_server_sharesessioncache_sharesessionscount",
        "Members of share groups that read from this broker.",
        len(share_manager.members),
    )
    yield gauge(
        "klamm_share_partitions",
        "Partitions whose state this broker has in memory, once for each share group.",
        len(share_manager.partitions),
    )
    yield counter(
        "kafka_server_sharegroupmetrics_recordacknowledgements_total",
        "Records that members of share groups have acknowledged, by type.",
        *(
            Sample(share_manager.context.acknowledged[kind], label("ackType", kind.name.title()))
            for kind in AcknowledgeType
        ),
    )
    yield counter(
        "klamm_share_expired_locks_total",
        "Records whose lock has ended before their member acknowledged them.",
        share_manager.context.expired_locks,
    )
    yield counter(
        "klamm_share_claims_total",
        "Running jobs whose workers have asked this broker, as their new leader, for their locks.",
        Sample(share_manager.context.granted_claims, label("result", "granted")),
        Sample(share_manager.context.refused_claims, label("result", "refused")),
    )
    yield counter(
        "klamm_share_dropped_records_total",
        "Records that share groups without a dead-letter topic have discarded.",
        share_manager.context.dropped,
    )


class QueueMetrics:
    """Metrics of the share groups that this broker coordinates, and notices of the jobs that they lose to retention.

    The coordinator reports them, and not the leaders: it knows a group's partitions also while no member reads them,
    and a series stays with it when leaders move. A scrape gets the values of the last `refresh`.

    Lives on the broker's event loop.
    """

    def __init__(self, groups: GroupCoordinator, problems: Problems, clock: Clock) -> None:
        self._clock = clock
        self._groups = groups
        self._problems = problems
        self._deleted: dict[QueuePartition, tuple[int, float]] = {}  # the count, and when it was first seen
        self._last_counts: dict[QueuePartition, int] = {}  # of deleted jobs, also while a leader does not answer
        self._known: dict[str, Mapping[str, Progress]] = {}  # by group, and by the labels of the partition
        self._findings: list[Finding] = []

    def check(self) -> list[Finding]:
        """Finds the queues that were losing jobs to retention at the last `refresh`, or were about to."""
        return self._findings

    async def refresh(self) -> dict[QueuePartition, Progress]:
        """Asks the leaders, updates the metrics and the notices, and returns the answers."""
        members = {}
        time_slice = TimeSlice()
        for group in self._groups.share_groups():
            members[group.group_id] = group.member_count
            await time_slice.pause()
        waiting = iter(members)
        self._known = {group_id: self._known[group_id] for group_id in members if group_id in self._known}
        seen: dict[QueuePartition, Progress] = {}

        async def ask_some() -> None:
            for group_id in waiting:
                described = await self._groups.share_offsets.describe(group_id, None)
                progress = {
                    (group_id, share.topic, share.partition): share.progress
                    for share in described.partitions
                    if share.progress
                }
                self._known[group_id] = {
                    f"{label('group', group_id)},{labels_of(*key[1:])}": progress for key, progress in progress.items()
                }
                seen.update(progress)
                await time_slice.pause()

        async with asyncio.TaskGroup() as tasks:
            for _ in range(min(_GROUPS_AT_ONCE, len(members))):
                tasks.create_task(ask_some())
        self._report(seen, self._clock.monotonic_ms() / 1000)
        return seen

    def families(self) -> Iterator[Family]:
        members = {group.group_id: group.member_count for group in self._groups.share_groups()}
        if not members:
            return
        rows = [row for group_id in members for row in self._known.get(group_id, {}).items()]

        def samples(value_of: Callable[[Progress], int]) -> Iterator[Sample]:
            return (Sample(value_of(progress), labels) for labels, progress in rows)

        yield Family(
            "klamm_share_group_members",
            Kind.GAUGE,
            "Members of the share group.",
            (Sample(count, label("group", group_id)) for group_id, count in members.items()),
        )
        yield Family(
            "klamm_share_group_lag",
            Kind.GAUGE,
            "Records that the share group has neither accepted nor archived.",
            samples(lambda progress: progress.lag),
        )
        yield Family(
            "klamm_share_group_jobs",
            Kind.GAUGE,
            "The lag of the share group, by the state of its records.",
            (
                Sample(getattr(progress, field), f"{labels},{label('state', state)}")
                for labels, progress in rows
                for state, field in _STATES.items()
            ),
        )
        yield Family(
            "klamm_share_group_dead_letters_blocked",
            Kind.GAUGE,
            "1 while the group's dead letters or retries cannot be written. `klamm queues describe` says why.",
            samples(lambda progress: int(bool(progress.problem))),
        )
        yield counter(
            "klamm_share_group_deleted_jobs_total",
            "Records that retention or DeleteRecords has deleted before the share group had finished them.",
            *samples(lambda progress: progress.deleted),
        )
        yield gauge(
            "klamm_share_group_expiring",
            "1 while the oldest unfinished record of the share group has reached half of the topic's retention.",
            *samples(lambda progress: int(progress.is_expiring)),
        )

    def _report(self, seen: Mapping[QueuePartition, Progress], now_s: float) -> None:
        self._deleted = {key: old for key, old in self._deleted.items() if key in seen and seen[key].deleted == old[0]}
        self._note_deletions(seen)
        findings = []
        for key, progress in seen.items():
            if progress.deleted and key not in self._deleted:
                logger.warning("jobs_deleted group=%r partition=%s-%d total=%d", *key, progress.deleted)
                self._deleted[key] = progress.deleted, now_s
            is_recent = progress.deleted and now_s < self._deleted[key][1] + _NOTICE_SECONDS
            if is_recent or progress.is_expiring:
                group_id, topic, partition = key
                texts = retention_warnings(group_id[:100], progress.deleted, is_expiring=progress.is_expiring)
                findings.append(Finding(ProblemKind.JOBS_EXPIRE, " ".join(texts), topic, partition, group_id))
        self._findings = findings

    def _note_deletions(self, seen: Mapping[QueuePartition, Progress]) -> None:
        """Notes an event if a count of deleted jobs has grown.

        The first count that a coordinator sees may be old, and would page somebody at every restart.
        """
        counts = {key: count for key, count in self._last_counts.items() if key[0] in self._known}
        for key, progress in seen.items():
            if progress.deleted > counts.get(key, progress.deleted):
                group_id, topic, partition = key
                message = (
                    f"Jobs of the queue {group_id[:100]!r} were deleted before they were done: {progress.deleted} so "
                    "far. If nobody uses this queue any more, deleting its group ends this: klamm queues delete"
                )
                self._problems.report(ProblemKind.JOBS_DELETED, message, topic, partition, group_id=group_id)
            counts[key] = progress.deleted
        self._last_counts = counts
