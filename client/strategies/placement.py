"""Judges from a few records of a compacted topic whether the default partitioner finds its keys."""

from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from ...proto.identifiers import TopicPartition
from .partitioner import CRC32_PARTITIONER, DEFAULT_PARTITIONER, KeyHashes, PartitionerName

CLEANUP_POLICY: Final = "cleanup.policy"
SAMPLED_RECORDS_MAX: Final = 20
"""How many records are read at each end of a partition."""
_PARTITIONS_MAX: Final = 8


class SampledKey(NamedTuple):
    """Where a key was found."""

    partition: int
    offset: int
    key: bytes | None
    is_tombstone: bool


def is_compacted(settings: Mapping[str, str | None]) -> bool:
    """Returns True if these settings of a topic turn compaction on."""
    return "compact" in (settings.get(CLEANUP_POLICY) or "")


def sample_starts(
    firsts: Mapping[TopicPartition, int], ends: Mapping[TopicPartition, int]
) -> list[dict[TopicPartition, int]]:
    """Returns where the oldest and the newest records of some partitions begin. The oldest reveal added partitions."""
    filled = [name for name in sorted(firsts) if firsts[name] < ends[name]][:_PARTITIONS_MAX]
    oldest = {name: firsts[name] for name in filled}
    newest = {name: start for name in filled if (start := ends[name] - SAMPLED_RECORDS_MAX) > firsts[name]}
    return [oldest, newest]


def reason_keys_would_miss(topic: str, records: Iterable[SampledKey], partition_count: int, option: str) -> str | None:
    """Returns a refusal if the default partitioner would put one of these keys elsewhere.

    :param option: how the user names a partitioner, with {} for the name
    """
    keyed = [record for record in records if record.key]  # librdkafka puts empty keys anywhere
    # Tombstones that have missed their keys say nothing about where the values are.
    keyed = [record for record in keyed if not record.is_tombstone] or keyed
    misplaced = _first_misplaced(keyed, partition_count, DEFAULT_PARTITIONER)
    if misplaced is None:
        return None
    if _first_misplaced(keyed, partition_count, CRC32_PARTITIONER) is None:
        return (
            f"the keys of the topic {topic!r} were placed by CRC-32, as confluent-kafka does, so new values "
            f"and tombstones would miss them. To place keys in the same way, use {option.format(CRC32_PARTITIONER)}"
        )
    return (
        f"the key at offset {misplaced.offset} of partition {misplaced.partition} belongs in another partition of the "
        f"topic {topic!r}, so new values and tombstones would miss it. Partitions may have been added, or a "
        "producer places keys in its own way. Write to the partition that has the key, or write anyway with "
        f"{option.format(DEFAULT_PARTITIONER)}"
    )


def _first_misplaced(
    records: Iterable[SampledKey], partition_count: int, partitioner: PartitionerName
) -> SampledKey | None:
    hashes = KeyHashes(partitioner)
    return next(
        (record for record in records if hashes.partition(record.key or b"", partition_count) != record.partition), None
    )
