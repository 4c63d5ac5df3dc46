"""Metrics of the share partitions that this broker leads, with the names of KIP-1103 where Kafka has them."""

from __future__ import annotations

from collections.abc import Iterator

from ...cluster.process.monitoring.metrics import Family, Sample, counter, gauge, label
from ..shares.delivery import AcknowledgeType
from ..shares.partition_manager import SharePartitionManager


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
