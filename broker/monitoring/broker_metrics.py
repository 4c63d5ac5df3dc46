"""All metrics of one broker."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Sized
from typing import Any, Final

from ...base.budget import Budget
from ...node.monitoring.budget_metrics import budget_families
from ...node.monitoring.metrics import Family, Histogram, Kind, Sample, counter, gauge, label
from ...node.monitoring.problem_metrics import problem_families
from ...proto.client_warnings.catalog import IN_BROKERS
from ...proto.identifiers import Offset, TopicPartition
from ...proto.problems_pb2 import ProblemKind
from ..access.client_warnings import ClientWarnings
from ..groups.coordinator import GroupCoordinator
from ..log.disks.log_dirs import LogDirs
from ..log.storage.disk_gauge import DiskGauge
from ..membership.lifecycle import BrokerLifecycle, BrokerState
from ..replication.partitions import Partitions
from ..security.authorizer import Authorizer
from ..security.login_counts import LoginCounts
from ..shares.partition_manager import SharePartitionManager
from .checks import BrokerChecks
from .group_metrics import group_families
from .partition_metrics import partition_families, replica_families, traffic_families
from .remote_offsets import RemoteOffsets
from .share_metrics import share_families

QUANTILES: Final = (0.5, 0.75, 0.95, 0.98, 0.99, 0.999)
_BROKER_STATES: Final = {  # as numbers, from Apache Kafka's BrokerState
    BrokerState.NOT_RUNNING: 0,
    BrokerState.STARTING: 1,
    BrokerState.RECOVERY: 2,
    BrokerState.RUNNING: 3,
    BrokerState.PENDING_CONTROLLED_SHUTDOWN: 6,
    BrokerState.SHUTTING_DOWN: 7,
}


class BrokerMetrics:
    """Reads the components of a broker when somebody asks."""

    def __init__(
        self,
        *,
        lifecycle: BrokerLifecycle,
        partitions: Partitions,
        log_dirs: LogDirs,
        groups: GroupCoordinator,
        share_manager: SharePartitionManager,
        request_times: Mapping[str, Histogram],
        fetch_sessions: Sized,
        connections: Callable[[], Mapping[str, int]],
        remote_offsets: RemoteOffsets,
        checks: BrokerChecks,
        client_warnings: ClientWarnings,
        budgets: Callable[[], Sequence[Budget[Any]]],
        bucket_families: Callable[[], Iterable[Family]],
        per_partition: bool,
        security: Callable[[], Iterator[Family]],
    ) -> None:
        """Stores the sources of the metrics.

        `connections` are those of Kafka clients, by listener. Without `per_partition`, there is no sample for single
        partitions and groups.
        """
        self._lifecycle = lifecycle
        self._partitions = partitions
        self._log_dirs = log_dirs
        self._groups = groups
        self._share_manager = share_manager
        self._request_times = request_times
        self._fetch_sessions = fetch_sessions
        self._connections = connections
        self._remote_offsets = remote_offsets
        self._client_warnings = client_warnings
        self._budgets = budgets
        self._per_partition = per_partition
        self._security = security
        self._checks = checks
        self._bucket_families = bucket_families

    def families(self) -> Iterator[Family]:
        yield gauge(
            "kafka_server_kafkaserver_brokerstate",
            "3: the broker serves clients. Other numbers are those of Apache Kafka.",
            _BROKER_STATES[self._lifecycle.state],
        )
        yield gauge(
            "klamm_controller_silence_seconds",
            "For how long no active controller has answered this broker. 0 while its heartbeats are answered.",
            self._lifecycle.heartbeats.silent_s,
        )
        yield gauge(
            "klamm_test_cluster",
            "1 in a test cluster: the broker was started with --testing, so tests may inject faults and move time.",
            int(self._log_dirs.is_for_tests),
        )
        yield from self._clock()
        yield from replica_families(self._partitions)
        yield from traffic_families(self._partitions)
        yield from self._disk()
        yield from self._bucket_families()
        yield from self._checks.copies.families()
        yield from self._checks.compaction.families()
        yield from self._checks.producers.families()
        yield from problem_families("broker", self._checks.problems)
        yield counter(
            "klamm_repaired_bytes_total",
            "Bytes that this broker has fetched from other replicas in place of damaged ones.",
            self._checks.problems.event_bytes[ProblemKind.REPAIRED],
        )
        yield counter(
            "klamm_scrubbed_bytes_total",
            "Bytes of its logs that this broker has checked in the background.",
            sum(manager.scrubber.checked_bytes for manager in self._log_dirs.managers),
        )
        yield counter(
            "klamm_client_warnings_total",
            "Mistakes of clients that this broker has noticed. `klamm doctor` names the clients.",
            *(Sample(self._client_warnings.counts[kind], label("kind", kind)) for kind in IN_BROKERS),
        )
        yield gauge(
            "kafka_server_socket_server_metrics_connection_count",
            "Connections of Kafka clients.",
            *(
                Sample(count, f'{label("listener", listener)},networkProcessor="0"')
                for listener, count in self._connections().items()
            ),
        )
        yield gauge(
            "kafka_server_fetchsessioncache_numincrementalfetchsessions",
            "Fetch sessions of consumers (KIP-227).",
            len(self._fetch_sessions),
        )
        yield from share_families(self._share_manager)
        yield from self._requests()
        yield from budget_families(self._budgets())
        yield from self._security()
        if self._per_partition:
            yield from partition_families(self._partitions)
            yield from group_families(self._groups, self._end_offset_of)
            self._remote_offsets.refresh()
            yield from self._checks.queues.families()
            yield from self._checks.readers.families()

    async def close(self) -> None:
        """Asks no other brokers any more."""
        await self._remote_offsets.close()

    def _clock(self) -> Iterator[Family]:
        clock = self._lifecycle.clock
        yield gauge(
            "klamm_clock_confirmed",
            "1 if most nodes agree with this broker's clock. With 0 it deletes nothing by time.",
            int(clock.confirmed_wall_ms() is not None),
        )
        yield gauge(
            "klamm_clock_offset_seconds",
            "How far this broker's clock is ahead of the time on which most nodes last agreed.",
            (clock.offset_ms or 0) / 1000,
        )

    def _disk(self) -> Iterator[Family]:
        log_dirs = self._log_dirs
        disks: dict[str, DiskGauge | None] = {}
        for path, manager in log_dirs.directories:
            labels = label("logdirectory", path) if log_dirs.has_several else ""
            disks[labels] = None if manager is None else manager.disk.gauge
        offline = [Sample(int(disk is None or disk.is_full), labels) for labels, disk in disks.items()]
        yield gauge(
            "kafka_log_logmanager_offlinelogdirectorycount",
            "Log directories that take no more records, because their disks are full or have failed.",
            sum(sample.value for sample in offline),
        )
        if log_dirs.has_several:
            yield gauge("kafka_log_logmanager_logdirectoryoffline", "1 if this one is among them.", *offline)
        spaces = {labels: disk.space for labels, disk in disks.items() if disk is not None and disk.space is not None}
        if spaces:
            free = (Sample(space.free_bytes, labels) for labels, space in spaces.items())
            total = (Sample(space.total_bytes, labels) for labels, space in spaces.items())
            yield gauge("klamm_disk_free_bytes", "Free space on each disk of log.dirs.", *free)
            yield gauge("klamm_disk_total_bytes", "Size of each disk of log.dirs.", *total)

    def _requests(self) -> Iterator[Family]:
        times = [
            (label("request", _camel_case(name)), histogram) for name, histogram in tuple(self._request_times.items())
        ]
        yield counter(
            "kafka_network_requestmetrics_requests_total",
            "Requests of Kafka clients; over gRPC, Publish, Read, and the joins and acknowledgements of TakeJobs.",
            *(Sample(histogram.count, request) for request, histogram in times),
        )
        yield gauge(
            "kafka_network_requestmetrics_totaltimems",
            "How long requests took since the broker started, in milliseconds. klamm_request_seconds has the times of "
            "any period.",
            *(
                Sample(value, f'{request},quantile="{quantile:.{3 if quantile > 0.99 else 2}f}"')
                for request, histogram in times
                for quantile, value in zip(QUANTILES, histogram.quantiles_ms(QUANTILES), strict=True)
            ),
        )
        yield Family(
            "klamm_request_seconds",
            Kind.HISTOGRAM,
            "How long requests of Kafka clients took, with the time in which they waited for records or replicas.",
            (sample for request, histogram in times for sample in histogram.samples(request)),
        )

    def _end_offset_of(self, name: TopicPartition) -> Offset | None:
        partition = self._partitions.get(*name)
        if partition is None or not partition.in_isr:  # a replica that is not in sync may be far behind
            return self._remote_offsets.get(name)
        return partition.high_watermark


def _camel_case(name: str) -> str:
    """Returns Kafka's name of an API."""
    return "".join(word.capitalize() for word in name.split("_"))


def security_families(listeners: Sequence[str], logins: LoginCounts, authorizer: Authorizer) -> Iterator[Family]:
    """Yields the security metrics.

    `listeners` are the names of those with logins. A broker without security has none of these metrics.
    """

    def samples(counts: Counter[str]) -> Iterator[Sample]:
        return (Sample(counts[name], f'{label("listener", name)},networkProcessor="0"') for name in listeners)

    if listeners:
        prefix = "kafka_server_socket_server_metrics"
        yield counter(f"{prefix}_successful_authentication_total", "Logins.", *samples(logins.successful))
        yield counter(f"{prefix}_failed_authentication_total", "Logins that were refused.", *samples(logins.failed))
        yield gauge(
            f"{prefix}_expired_connections_killed_count",
            "Kafka connections that were closed because their client did not log in again (KIP-368).",
            *samples(logins.expired),
        )
    if authorizer.enabled:
        yield counter(
            "klamm_access_denials_total", "How often this broker has refused a permission.", authorizer.denials
        )
