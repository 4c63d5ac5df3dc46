"""Counts the records of a backup that the retention deletes once they are restored. Nothing here talks to a cluster.

Brokers delete whole segments, from the front. So a counted record stays a while if its segment has a newer one.
"""

import math
from collections.abc import Mapping, Sequence

from ...client.queue_settings import TOPICS
from ...proto.identifiers import TopicPartition
from ...proto.queues import KEEPS_JOBS
from ...proto.restores import keeps_more
from .manifest import ArchivedTopic, Manifest
from .restored import Expiry
from .saved_topic import SavedTopic


def expiry_of(
    saved: SavedTopic, topic: ArchivedTopic, manifest: Manifest, defaults: Sequence[Mapping[str, str]], now_ms: int
) -> Expiry | None:
    """Returns None if the retention deletes nothing.

    :param topic: the topic with the settings that the restore gives it
    :param defaults: the settings that each broker has after the restore
    """
    retention_ms = _retention(topic, "retention.ms", defaults)
    retention_bytes = _retention(topic, "retention.bytes", defaults)
    policy = topic.settings.get("cleanup.policy", topic.lifetime.get("cleanup.policy", "delete"))
    if "delete" not in policy or retention_ms == retention_bytes == math.inf:
        return None
    expired = total = 0
    for partition in saved.offsets:
        finished_below = _finished_below(manifest, partition) if topic.settings.get(KEEPS_JOBS) == "true" else math.inf
        by_age = _count_older(saved, partition, now_ms - retention_ms, finished_below)
        by_size, count = _count_beyond_size(saved, partition, retention_bytes)
        expired += max(by_age, by_size)
        total += count
    return Expiry(expired, total) if expired else None


def _retention(topic: ArchivedTopic, name: str, defaults: Sequence[Mapping[str, str]]) -> float:
    """Returns the limit that applies after the restore, or infinity. An inherited one counts if it keeps more."""
    value = topic.settings.get(name)
    if value is None:
        inherited = topic.lifetime.get(name, "-1")
        here = [of_broker[f"log.{name}"] for of_broker in defaults]
        if not here or any(keeps_more(inherited, default) for default in here):
            value = inherited
        else:
            return min(map(_limit, here))
    return _limit(value)


def _limit(value: str) -> float:
    return math.inf if int(value) < 0 else int(value)


def _finished_below(manifest: Manifest, partition: TopicPartition) -> float:
    """Returns where the oldest unfinished job is. A queue that has not seen the partition has finished none."""
    queues = {
        queue for queue, own in manifest.group_settings.items() if partition.topic in own.get(TOPICS, queue).split(",")
    }
    starts = dict.fromkeys(queues, 0)
    for queue, rows in manifest.share_groups.items():
        if by_number := {number: start for topic, number, start, _ in rows if topic == partition.topic}:
            starts[queue] = by_number.get(partition.partition, 0)
    return min(starts.values(), default=math.inf)


def _count_older(saved: SavedTopic, partition: TopicPartition, time_ms: float, end_offset: float) -> int:
    """Returns how many records at the front are from before this time, and before this offset."""
    count = 0
    for record in saved.files[partition].records(since=saved.offsets[partition].start):
        if not 0 <= record.timestamp < time_ms or record.offset >= end_offset:
            break
        count += 1
    return count


def _count_beyond_size(saved: SavedTopic, partition: TopicPartition, size_bytes: float) -> tuple[int, int]:
    """Returns about how many records the log can lose and still have this size, and how many it has."""
    batches = saved.files[partition].batch_sizes(since=saved.offsets[partition].start)
    excess = sum(batch_bytes for _, batch_bytes in batches) - size_bytes
    beyond = 0
    for count, batch_bytes in batches:
        if excess <= 0:
            break
        beyond += min(count, int(count * excess / batch_bytes))
        excess -= batch_bytes
    return beyond, sum(count for count, _ in batches)
