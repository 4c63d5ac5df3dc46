"""Metrics of single partitions and of all replicas together.

Dashboards add up the partition metrics of all brokers, so each comes from the partition's leader only. The size and the
offsets of a log are the exception: those describe a replica.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from typing import Final

from ...cluster.delay_topics import target_of
from ...node.monitoring.metrics import Family, Kind, Sample, counter, gauge, label
from ..log.upkeep.deleted_front import bytes_on_disk
from ..replication.leader_replica import LeaderReplica
from ..replication.partition import Partition
from ..replication.partitions import Partitions
from .needed_replicas import count_needed_replicas

type OfLeader = Callable[[Partition, LeaderReplica], int]

_OF_LEADERS: Final[tuple[tuple[str, str, OfLeader], ...]] = (
    (
        "kafka_cluster_partition_underminisr",
        "1 if the partition has fewer in-sync replicas than min.insync.replicas.",
        lambda _, leader: int(leader.state.under_min_isr),
    ),
    (
        "kafka_cluster_partition_atminisr",
        "1 if the partition has just as many in-sync replicas as min.insync.replicas.",
        lambda _, leader: int(leader.state.in_sync_count == leader.state.min_isr),
    ),
    (
        "kafka_cluster_partition_underreplicated",
        "1 if a replica is not in sync.",
        lambda partition, leader: int(_is_under_replicated(partition, leader)),
    ),
    ("kafka_cluster_partition_replicascount", "Replicas.", lambda partition, _: partition.replication_factor),
    (
        "kafka_cluster_partition_insyncreplicascount",
        "In-sync replicas.",
        lambda _, leader: len(leader.state.isr.committed),
    ),
    # From here on the names are those of kafka_exporter.
    ("kafka_topic_partition_replicas", "Replicas.", lambda partition, _: partition.replication_factor),
    ("kafka_topic_partition_in_sync_replica", "In-sync replicas.", lambda _, leader: len(leader.state.isr.committed)),
    (
        "kafka_topic_partition_under_replicated_partition",
        "1 if a replica is not in sync.",
        lambda partition, leader: int(_is_under_replicated(partition, leader)),
    ),
    ("kafka_topic_partition_leader", "The id of the leader.", lambda _, leader: leader.state.broker_id),
    (
        "kafka_topic_partition_leader_is_preferred",
        "1 if the first replica leads.",
        lambda partition, leader: int(partition.preferred_leader == leader.state.broker_id),
    ),
    ("kafka_topic_partition_current_offset", "The high watermark.", lambda _, leader: leader.state.high_watermark),
    ("kafka_topic_partition_oldest_offset", "The first offset.", lambda partition, _: partition.start_offset),
)
_OF_REPLICAS: Final[tuple[tuple[str, str, Callable[[Partition], int]], ...]] = (
    ("kafka_log_log_size", "Bytes of the replica's log.", lambda partition: bytes_on_disk(partition.log)),
    ("kafka_log_log_numlogsegments", "Segments of the replica's log.", lambda partition: partition.log.segment_count),
    ("kafka_log_log_logstartoffset", "The first offset.", lambda partition: partition.start_offset),
    ("kafka_log_log_logendoffset", "The offset after the last record.", lambda partition: partition.log.log_end_offset),
)


def _is_under_replicated(partition: Partition, leader: LeaderReplica) -> bool:
    return len(leader.state.isr.committed) < partition.replication_factor


def partition_families(partitions: Partitions) -> Iterator[Family]:
    """Yields metrics with a sample for each partition."""
    for name, documentation, of_leader in _OF_LEADERS:
        yield Family(name, Kind.GAUGE, documentation, _of_leaders(partitions, of_leader))
    for name, documentation, of_replica in _OF_REPLICAS:
        yield Family(name, Kind.GAUGE, documentation, _of_replicas(partitions, of_replica))
    scheduled: Counter[str] = Counter()
    for partition in tuple(partitions.by_key.values()):
        if partition.leader is not None and (topic := target_of(partitions.image, partition.topic)) is not None:
            scheduled[topic] += max(0, partition.last_stable_offset - partition.log.log_start_offset)
    samples = (Sample(count, label("topic", topic)) for topic, count in scheduled.items())
    yield Family("klamm_scheduled_records", Kind.GAUGE, "Delayed records that have not arrived yet.", samples)


def _of_leaders(partitions: Partitions, value: OfLeader) -> Iterator[Sample]:
    for partition in tuple(partitions.by_key.values()):
        leader = partition.leader
        if leader is not None:
            yield Sample(value(partition, leader), labels_of(partition.topic, partition.topic_id_partition.partition))


def _of_replicas(partitions: Partitions, value: Callable[[Partition], int]) -> Iterator[Sample]:
    for partition in tuple(partitions.by_key.values()):
        yield Sample(value(partition), labels_of(partition.topic, partition.topic_id_partition.partition))


def labels_of(topic: str, partition: int) -> str:
    """Returns the labels of a partition. Topic names need no escapes."""
    return f'topic="{topic}",partition="{partition}"'


def replica_families(partitions: Partitions) -> Iterator[Family]:
    """Counts over all replicas of this broker."""
    replicas = tuple(partitions.by_key.values())
    led = [(partition, partition.leader) for partition in replicas if partition.leader is not None]
    prefix = "kafka_server_replicamanager_"
    yield gauge(f"{prefix}partitioncount", "Replicas on this broker.", len(replicas))
    yield gauge(f"{prefix}leadercount", "Partitions that this broker leads.", len(led))
    yield gauge(
        f"{prefix}underreplicatedpartitions",
        "Partitions that this broker leads and of which a replica is not in sync.",
        sum(_is_under_replicated(partition, leader) for partition, leader in led),
    )
    yield gauge(
        f"{prefix}underminisrpartitioncount",
        "Partitions that this broker leads and that have too few in-sync replicas for acks=all.",
        sum(leader.state.under_min_isr for _, leader in led),
    )
    yield gauge(
        f"{prefix}atminisrpartitioncount",
        "Partitions that this broker leads and that can lose no further in-sync replica for acks=all.",
        sum(leader.state.in_sync_count == leader.state.min_isr for _, leader in led),
    )
    yield gauge(
        f"{prefix}offlinereplicacount",
        "Replicas whose log has failed.",
        sum(partition.failure is not None for partition in replicas),
    )
    yield gauge(
        "klamm_needed_replicas",
        "Under-replicated partitions that would have too few in-sync replicas without this broker and its workers.",
        count_needed_replicas(partitions.image, partitions.broker_id, partitions.config.topic_defaults),
    )
    yield gauge(
        "klamm_replicas_under_repair",
        "Damaged replicas that this broker is repairing from other brokers.",
        partitions.problems.count_under_repair(partitions.image),
    )
    copies = sum(bool(partition.config.klamm_copy_of) for partition, _ in led)
    yield gauge("klamm_copy_partitions", "Partitions that this broker leads and that are read-only copies.", copies)
    traffic = partitions.traffic
    yield counter(f"{prefix}isrshrinks_total", "How often a led partition's ISR shrank.", traffic.isr_shrinks)
    yield counter(f"{prefix}isrexpands_total", "How often a led partition's ISR grew.", traffic.isr_expands)


_TRAFFIC: Final = (
    ("messagesin", "messages_in", "Records that producers wrote."),
    ("bytesin", "bytes_in", "Bytes that producers wrote."),
    ("bytesout", "bytes_out", "Bytes that consumers read."),
    ("totalproducerequests", "produces", "Writes to partitions."),
    ("failedproducerequests", "failed_produces", "Writes to partitions that failed."),
    ("totalfetchrequests", "fetches", "Reads from partitions."),
    ("failedfetchrequests", "failed_fetches", "Reads from partitions that failed."),
)


def traffic_families(partitions: Partitions) -> Iterator[Family]:
    """Yields traffic metrics with a sample for each topic, and one without a label for the total."""
    total = partitions.traffic.total()
    for name, attribute, documentation in _TRAFFIC:
        yield Family(
            f"kafka_server_brokertopicmetrics_{name}_total",
            Kind.COUNTER,
            documentation,
            _traffic(partitions, attribute, getattr(total, attribute)),
        )


def _traffic(partitions: Partitions, attribute: str, total: int) -> Iterator[Sample]:
    yield Sample(total)
    for topic, counts in partitions.traffic.topics():
        yield Sample(getattr(counts, attribute), label("topic", topic))
