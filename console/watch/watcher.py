"""Asks a cluster for its state several times a second, and keeps what it saw, so that people can go back in time."""

import asyncio
import contextlib
import logging
import time
from collections import Counter, deque
from collections.abc import Callable, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace
from typing import Any, Final, NamedTuple

from ...client import AsyncAdmin
from ...client.network.cluster_client import LoginEndedError
from ...client.structs import LATEST, ClusterInfo, PartitionInfo, ProblemList
from ...operations.status.cluster_status import UNREACHABLE
from ...operations.status.health import is_under_replicated
from ...operations.status.outages import REACHABLE, outages
from ...operations.status.problems import state_of
from ...proto.errors import KafkaError
from .events import events_between
from .problem_events import with_last_known
from .view import BrokerView, ClusterView, Event, PartitionView

logger = logging.getLogger(__name__)

INTERVAL_S: Final = 0.3
IDLE_AFTER_S: Final = 30.0
"""Without a visitor, the cluster is asked less often after this time."""
IDLE_INTERVAL_S: Final = 5.0
RESPONSE_S_MAX: Final = 8.0
_ATTEMPT_S_MAX: Final = 2.0
"""If a broker does not answer within this time, another one is asked."""
PARTITIONS_MAX: Final = 300
"""The most partitions that are shown. More would make the page slow and hard to read."""
MOMENTS_MAX: Final = 300
_OFFSETS_MS_MAX: Final = 1_000

type Name = tuple[str, int]
"""Topic and partition."""


@dataclass(frozen=True, slots=True)
class Moment:
    """Events, and the cluster as it was right after them."""

    number: int
    view: ClusterView
    events: tuple[Event, ...]


@dataclass(frozen=True, slots=True)
class Replicas:
    """What one broker says about its replicas."""

    log_ends: Mapping[Name, int] = field(default_factory=dict)
    led: Set[Name] = frozenset()
    """The partitions that it leads, or believes to lead."""


class LocalNodes:
    """Facts that only the machine of a local cluster knows. This base class stands for a remote cluster."""

    def processes(self) -> Mapping[str, str]:
        """Returns "running", "paused", "down" or `CUT_OFF`, by the nodes' names."""
        return {}

    def combined(self) -> tuple[int, ...]:
        """Returns the numbers for which a broker and a controller are one process."""
        return ()

    async def replicas(self) -> Mapping[int, Replicas]:
        """Returns what each broker reports about its replicas."""
        return {}


class Watcher:
    """Follows one cluster with the permissions of one user. `run` it as a task."""

    def __init__(self, admin: Callable[[], AsyncAdmin], nodes: LocalNodes | None = None) -> None:
        self._admin = admin
        self._nodes = nodes or LocalNodes()
        self._visited_s = 0.0
        self._looked_s = 0.0
        self._full_view: ClusterView | None = None
        self._described: tuple[PartitionInfo, ...] = ()  # without those of internal topics
        self._partitions: tuple[PartitionView, ...] = ()  # the same ones
        self._end_offset = -1  # of the metadata that `_partitions` come from
        self._source: int | None = None  # the broker that answered last
        self.view: ClusterView | None = None
        self.problem = "The console is looking for the cluster."
        """What does not work now, and why there is no newer view if there is none. Empty if all is well."""
        self.moments: Final[deque[Moment]] = deque(maxlen=MOMENTS_MAX)
        self.on_login_ended: Callable[[], None] = lambda: None
        """Called when the cluster refuses the user's password."""

    async def run(self) -> None:
        """Asks again and again, until it is cancelled."""
        while True:
            try:
                async with asyncio.timeout(RESPONSE_S_MAX):
                    seen = await self._look()
            except (KafkaError, OSError, TimeoutError) as error:
                self.problem = f"The cluster does not answer: {error or 'it took too long'}"
                if isinstance(error, LoginEndedError):
                    self.on_login_ended()
            except Exception:
                self.problem = "The console has met an unexpected error, so this view may be old. See its log."
                raise
            else:
                self.problem = " ".join(seen.outages)
                self._take(seen)
            self._looked_s = time.monotonic()
            is_idle = time.monotonic() - self._visited_s > IDLE_AFTER_S
            await asyncio.sleep(IDLE_INTERVAL_S if is_idle else INTERVAL_S)

    def note_visit(self) -> None:
        """Keeps the view fresh for a live page, also while a look at the cluster waits for a node that hangs."""
        self._visited_s = time.monotonic()
        if self._visited_s - self._looked_s > 2 * INTERVAL_S:
            self._take_processes()

    def _take_processes(self) -> None:
        """Reports a failed node at once, without waiting for the consequences in the metadata."""
        if self._full_view is not None and self.view is not None:
            processes = self._nodes.processes()
            self._take(_Seen(_with_processes(self._full_view, processes), _with_processes(self.view, processes)))

    async def without_leader(self) -> Set[Name]:
        """Returns the partitions that have no leader now, so that nobody can say where their logs end.

        :raises KafkaError: no broker answers
        """
        await self._metadata(self._nodes.processes())
        return {(partition.topic, partition.partition) for partition in self._partitions if partition.leader is None}

    def moment(self, number: int) -> Moment | None:
        """Returns one of the kept moments."""
        return next((moment for moment in self.moments if moment.number == number), None)

    def _take(self, seen: _Seen) -> None:
        if self._full_view is not None and (events := events_between(self._full_view, seen.full)):
            last = self.moments[-1].number if self.moments else 0
            self.moments.append(Moment(last + 1, seen.shown, tuple(events)))
        self._full_view = seen.full
        self.view = seen.shown

    async def _look(self) -> _Seen:
        cluster = await self._metadata(self._nodes.processes())
        faults = _replica_faults(cluster.problems)
        shown = most_urgent(self._partitions, PARTITIONS_MAX, faults.keys())
        left_out = len(self._partitions) - len(shown)
        high_watermarks = await self._high_watermarks(shown)
        # A broker reports on all its partitions at once. With many partitions, that would slow it down.
        replicas = {} if left_out else await self._nodes.replicas()
        processes = self._nodes.processes()  # again, or a node could be fenced before it is seen to be down
        leads = Counter(partition.leader for partition in self._partitions)
        full = ClusterView(
            time_ms=round(time.time() * 1000),
            controller_id=cluster.controller_id,
            controller_epoch=0 if cluster.quorum is None else cluster.quorum.controller_epoch,
            brokers=tuple(
                BrokerView(
                    broker.broker_id,
                    f"{broker.host}:{broker.port}",
                    broker.fenced,
                    broker.in_controlled_shutdown,
                    processes.get(f"broker-{broker.broker_id}"),
                    leads[broker.broker_id],
                )
                for broker in cluster.brokers
            ),
            partitions=self._partitions,
            controllers=_controllers(cluster, processes),
            combined=self._nodes.combined(),
            reported=self._last_known(cluster),
            is_test_cluster=cluster.is_test_cluster,
            full_brokers=tuple(broker.broker_id for broker in cluster.brokers if broker.disk_state == "full"),
        )
        partitions = tuple(
            replace(
                _with_offsets(partition, high_watermarks, replicas),
                faults=faults.get((partition.topic, partition.partition), {}),
            )
            for partition in shown
        )
        current_outages = outages(cluster, self._described, full.controllers, full.combined)
        return _Seen(
            full, replace(full, partitions=partitions, left_out=left_out, reported=cluster.problems), current_outages
        )

    def _last_known(self, cluster: ClusterInfo) -> ProblemList:
        if self._full_view is None:
            return cluster.problems
        silent = {*cluster.problems.unheard_brokers, *(broker.broker_id for broker in cluster.brokers if broker.fenced)}
        controllers = () if cluster.quorum is None else cluster.quorum.nodes
        return with_last_known(
            self._full_view.reported,
            cluster.problems,
            lambda node: cluster.controller_id is None or node in silent,
            silent_controllers={node.controller_id for node in controllers if not node.reachable},
        )

    async def _metadata(self, processes: Mapping[str, str]) -> ClusterInfo:
        """Updates `self._partitions` if the metadata has changed. One broker is asked for both, so that they match.

        :raises KafkaError: no broker answers
        """
        admin = self._admin()
        await admin.check_connection()  # if nobody answers, this says so at once
        source, cluster = await self._best_source(admin, processes)
        if source is None or cluster.metadata_end_offset != self._end_offset:
            topics = await admin.describe_topics(broker_id=source)
            self._described = tuple(
                partition for topic in topics if not topic.is_internal for partition in topic.partitions
            )
            self._partitions = tuple(
                _partition(partition) for topic in topics if not topic.is_system for partition in topic.partitions
            )
            self._end_offset = -1 if source is None else cluster.metadata_end_offset
        return cluster

    async def _best_source(self, admin: AsyncAdmin, processes: Mapping[str, str]) -> tuple[int | None, ClusterInfo]:
        """Finds a broker that reaches a controller, beginning with the last one. One that is cut off knows nothing new.

        The broker is None if any may answer.
        """
        known = () if self._full_view is None else self._full_view.brokers
        usable = [broker for broker in known if processes.get(f"broker-{broker.broker_id}", "running") == "running"]
        fallback: tuple[int | None, ClusterInfo] | None = None
        for broker in sorted(usable, key=lambda broker: (broker.fenced, broker.broker_id != self._source)):
            with contextlib.suppress(KafkaError, TimeoutError):
                async with asyncio.timeout(_ATTEMPT_S_MAX):
                    cluster = await admin.describe_cluster(broker_id=broker.broker_id)
                fallback = fallback or (broker.broker_id, cluster)
                if cluster.quorum is not None:
                    self._source = broker.broker_id
                    return broker.broker_id, cluster
        return fallback or (None, await admin.describe_cluster())

    async def _high_watermarks(self, partitions: Sequence[PartitionView]) -> Mapping[Any, int]:
        led = {
            (partition.topic, partition.partition): LATEST for partition in partitions if partition.leader is not None
        }
        with contextlib.suppress(KafkaError):  # the user may not read
            offsets = await self._admin().list_offsets(led, within_ms=_OFFSETS_MS_MAX)
            return {name: end.offset for name, end in offsets.items() if end is not None}
        return {}


class _Seen(NamedTuple):
    """One look at the cluster: all partitions, and those that are shown, with their offsets."""

    full: ClusterView
    shown: ClusterView
    outages: Sequence[str] = ()


def most_urgent(
    partitions: tuple[PartitionView, ...], count: int, faulty: Set[Name] = frozenset()
) -> tuple[PartitionView, ...]:
    """Returns the `count` partitions that need attention most, in their original order.

    If there are more, those with problems are preferred.
    """
    if len(partitions) <= count:
        return partitions
    places = sorted(range(len(partitions)), key=lambda place: _is_well(partitions[place], faulty))[:count]
    return tuple(partitions[place] for place in sorted(places))


def _is_well(partition: PartitionView, faulty: Set[Name]) -> bool:
    if (partition.topic, partition.partition) in faulty:
        return False
    return partition.leader is not None and not is_under_replicated(partition)


def _replica_faults(reported: ProblemList) -> dict[Name, dict[int, str]]:
    faults: dict[Name, dict[int, str]] = {}
    for fault in reported.faults:
        if fault.topic is not None and fault.partition is not None and fault.broker_id is not None:
            faults.setdefault((fault.topic, fault.partition), {})[fault.broker_id] = state_of(fault)
    return faults


def _partition(info: PartitionInfo) -> PartitionView:
    return PartitionView(
        info.topic,
        info.partition,
        info.leader,
        info.leader_epoch,
        info.replicas,
        info.isr,
        info.eligible_leader_replicas,
        unclean_leader_epoch=info.unclean_leader_epoch,
    )


def _with_processes(view: ClusterView, processes: Mapping[str, str]) -> ClusterView:
    return replace(
        view,
        time_ms=round(time.time() * 1000),
        brokers=tuple(replace(broker, process=processes.get(f"broker-{broker.broker_id}")) for broker in view.brokers),
        controllers={
            controller_id: processes.get(f"controller-{controller_id}", state)
            for controller_id, state in view.controllers.items()
        },
    )


def _with_offsets(
    partition: PartitionView, high_watermarks: Mapping[Any, int], replicas: Mapping[int, Replicas]
) -> PartitionView:
    name = (partition.topic, partition.partition)
    return replace(
        partition,
        high_watermark=high_watermarks.get(name),
        log_ends={
            broker_id: report.log_ends[name] for broker_id, report in replicas.items() if name in report.log_ends
        },
        stale_leaders=tuple(
            broker_id
            for broker_id, report in replicas.items()
            # One that is in sync may have become the leader since the metadata was read.
            if name in report.led and broker_id not in (partition.leader, *partition.isr)
        ),
    )


def _controllers(cluster: ClusterInfo, processes: Mapping[str, str]) -> dict[int, str | None]:
    states: dict[int, str | None] = {
        int(name.removeprefix("controller-")): state
        for name, state in processes.items()
        if name.startswith("controller-")
    }
    for node in () if cluster.quorum is None else cluster.quorum.nodes:
        states.setdefault(node.controller_id, REACHABLE if node.reachable else UNREACHABLE)
    return states
