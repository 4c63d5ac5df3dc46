"""Metrics of share groups, from their leaders and coordinators, with the names of KIP-1103 where Kafka has them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Final

from ...cluster.process.monitoring.metrics import Family, Kind, Sample, counter, gauge, label
from ...transport.cancellation import end_tasks
from ..groups.coordinator import GroupCoordinator
from ..groups.group_request import GroupType
from ..shares.delivery import AcknowledgeType
from ..shares.partition_manager import SharePartitionManager
from .partition_metrics import labels_of

if TYPE_CHECKING:
    from ..shares.delivery import Progress

_STATES: Final = ("waiting", "in_work", "delayed", "archiving")
_GROUPS_AT_ONCE: Final = 16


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
        "klamm_share_dropped_records_total",
        "Records that share groups without a dead-letter topic have discarded.",
        share_manager.context.dropped,
    )


class QueueMetrics:
    """Metrics of the share groups that this broker coordinates, for autoscalers.

    The coordinator reports them, and not the leaders: it knows a group's partitions also while no member reads them,
    and a series stays with it when leaders move. As in `remote_offsets.py`, a scrape gets cached values.

    Lives on the broker's event loop.
    """

    def __init__(self, groups: GroupCoordinator) -> None:
        self._groups = groups
        self._known: dict[str, Mapping[str, Progress]] = {}  # by group, and by the labels of the partition
        self._refreshing: asyncio.Task[None] | None = None

    def families(self) -> Iterator[Family]:
        """Also begins to ask the leaders, unless that is under way."""
        members = {each.group_id: each.member_count for each in self._groups.groups() if each.type is GroupType.SHARE}
        known = self._known = {group_id: self._known[group_id] for group_id in members if group_id in self._known}
        if not members:
            return
        if self._refreshing is None or self._refreshing.done():
            self._refreshing = asyncio.create_task(self._refresh(list(members)), name="queue-metrics")
        rows = [row for partitions in known.values() for row in partitions.items()]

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
                Sample(getattr(it, state), f"{labels},{label('state', state)}")
                for labels, it in rows
                for state in _STATES
            ),
        )
        yield Family(
            "klamm_share_group_dead_letters_blocked",
            Kind.GAUGE,
            "1 while the dead letters of the share group cannot be written. `klamm queues describe` says why.",
            samples(lambda progress: int(bool(progress.problem))),
        )

    async def close(self) -> None:
        await end_tasks(self._refreshing)

    async def _refresh(self, group_ids: list[str]) -> None:
        waiting = iter(group_ids)

        async def ask_some() -> None:
            for group_id in waiting:
                described = await self._groups.share_offsets.describe(group_id, None)
                self._known[group_id] = {
                    f"{label('group', group_id)},{labels_of(each.topic, each.partition)}": each.progress
                    for each in described.partitions
                    if each.progress is not None
                }

        await asyncio.gather(*(ask_some() for _ in range(_GROUPS_AT_ONCE)))
