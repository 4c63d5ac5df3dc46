"""What a broker tells about its bucket: metrics, with the names of KIP-405 and KIP-963, and a line for the status."""

from collections import Counter
from collections.abc import Callable, Iterator
from typing import Final

from ...cluster.image import MetadataImage
from ...node.monitoring.metrics import Family, Sample, counter, gauge, label
from ...proto.broker_pb2 import BucketDescription
from ...proto.identifiers import NONE_ID
from ..bucket.config import BucketConfig
from .tiering import Tiering

_PREFIX: Final = "kafka_server_brokertopicmetrics_remote"
_COUNTERS: Final = (
    (f"{_PREFIX}copyrequests", "calls", "put", "Objects that this broker has tried to put into the bucket."),
    (f"{_PREFIX}copybytes", "bytes", "put", "Bytes that it has put there."),
    (f"{_PREFIX}copyerrors", "errors", "put", "Puts that have failed."),
    (f"{_PREFIX}fetchrequests", "calls", "get", "Reads from the bucket, also those that check an upload."),
    (f"{_PREFIX}fetchbytes", "bytes", "get", "Bytes that were read from the bucket."),
    (f"{_PREFIX}fetcherrors", "errors", "get", "Reads from the bucket that have failed."),
    (f"{_PREFIX}deleterequests", "calls", "delete", "Objects that this broker has tried to delete."),
    (f"{_PREFIX}deleteerrors", "errors", "delete", "Deletions that have failed."),
    ("klamm_bucket_listings", "calls", "list", "Listings of the bucket."),
)


def describe_bucket(tiering: Tiering, config: BucketConfig, image: Callable[[], MetadataImage]) -> BucketDescription:
    """Describes the bucket for the status.

    The size is that of the whole cluster, which every broker has in its metadata.
    """
    size_bytes = sum(record.size_bytes for record in image().remote_logs.values())
    url = f"file://{config.rehearsal_folder}" if config.rehearsal_folder else config.url or ""
    return BucketDescription(url=url, size_bytes=size_bytes, restorable_age_ms=_restorable_age_ms(tiering))


def _restorable_age_ms(tiering: Tiering) -> int:
    current_ms = tiering.restore_points.current_ms
    return NONE_ID if current_ms is None else max(0, tiering.clock.wall_ms() - current_ms)


def bucket_families(tiering: Tiering) -> Iterator[Family]:
    """Yields the metrics of the bucket.

    Each partition is counted by its leader, so that dashboards can add up the brokers.
    """
    for name, what, operation, documentation in _COUNTERS:
        yield counter(f"{name}_total", documentation, tiering.bucket.counts[what, operation])
    lags = Counter[str]()
    sizes = Counter[str]()
    object_counts = Counter[str]()
    for partition, uploader in tiering.uploaders.items():
        if partition.leader is uploader.leader and not partition.log.closed:
            is_copied = not partition.config.remote_log_copy_disable
            lags[partition.topic] += uploader.backlog_bytes if is_copied else 0
            sizes[partition.topic] += partition.bucket.record.size_bytes
            if (listed := uploader.history.known_list) is not None:
                object_counts[partition.topic] += len(listed.objects)
    yield _by_topic("copylagbytes", "Bytes on the leaders' disks that are in no object of their partition yet.", lags)
    yield _by_topic("logsizebytes", "Bytes that the partitions which this broker leads have in the bucket.", sizes)
    yield _by_topic("logmetadatacount", "Objects that the leaders have in their lists in memory.", object_counts)
    yield gauge(
        "klamm_bucket_download_bytes", "Memory for what consumers read from it.", tiering.downloads.memory.total
    )
    if (age_ms := _restorable_age_ms(tiering)) >= 0:
        yield gauge("klamm_bucket_restorable_age_seconds", "What a restore from the bucket would lose.", age_ms / 1000)


def _by_topic(name: str, documentation: str, counts: Counter[str]) -> Family:
    """Returns a gauge with the total, and a sample for each topic."""
    samples = [Sample(count, label("topic", topic)) for topic, count in counts.items()]
    return gauge(_PREFIX + name, documentation, Sample(counts.total()), *samples)
