"""Restores committed offsets, and describes the groups that do not continue with the record that they would have read.

An offset outside of the restored log is moved to its start or end, or the group would reset its offset.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping

from ...base.wording import count_of
from ...client.admin import AsyncAdmin
from ...client.sent_back import Progress, owner_of
from ...client.structs import OffsetAndMetadata
from ...proto.errors import OffsetMetadataTooLargeError
from ...proto.identifiers import TopicPartition
from .manifest import Manifest
from .restored import Restored
from .saved_topic import SavedTopic

type Position = tuple[str, TopicPartition, int]
"""A group, a partition, and the committed offset or the start offset of a share group that the backup has there."""


async def restore_consumer_groups(
    admin: AsyncAdmin,
    manifest: Manifest,
    logs: Mapping[TopicPartition, range],
    missing: Collection[str],
    restored: Restored,
) -> list[Position]:
    """Restores committed offsets, and returns them as they were saved.

    Only those in `missing` topics replace the ones that a group already has.
    """
    positions = []
    for group_id, rows in manifest.groups.items():
        saved = {name: offset for topic, number, offset in rows if (name := TopicPartition(topic, number)) in logs}
        if any(partition.topic not in missing for partition in saved):
            committed = await admin.list_consumer_group_offsets(group_id)
            saved = {name: offset for name, offset in saved.items() if name.topic in missing or name not in committed}
        if not saved:
            continue
        texts = {(topic, number): text for topic, number, text in manifest.offset_metadata.get(group_id, ())}
        commits = {name: _commit(group_id, offset, texts.get(name, ""), logs[name]) for name, offset in saved.items()}
        try:
            await admin.alter_consumer_group_offsets(group_id, commits)
        except OffsetMetadataTooLargeError:  # the other groups must come back all the same
            restored.groups_refused.append(
                f"{group_id}: the metadata of its offsets is too large. Raise offset.metadata.max.bytes, and run this "
                "again before the group starts"
            )
        else:
            restored.groups += 1
            positions += [(group_id, name, offset) for name, offset in saved.items()]
    return positions


def _commit(group_id: str, offset: int, metadata: str, log: range) -> OffsetAndMetadata:
    """Returns what to commit. A moved offset loses its metadata, in which a program may count from that offset."""
    if owner_of(group_id):  # its metadata marks dead letters by their own offsets, also after the committed one
        return Progress.of(OffsetAndMetadata(offset, metadata)).within(log).to_commit()
    within = min(max(offset, log.start), log.stop)
    return OffsetAndMetadata(within, metadata if within == offset else "")


def describe_moves(positions: Collection[Position], topics: Mapping[str, SavedTopic]) -> list[str]:
    """Returns a line for each position that was moved, or that deleted records follow which the backup lacks."""
    by_partition = defaultdict(list)
    for group_id, partition, offset in positions:
        by_partition[partition].append((group_id, offset))
    return sorted(
        f"{group_id} in {partition}: {move}"
        for partition, in_partition in by_partition.items()
        for group_id, move in _moves(in_partition, topics[partition.topic], partition)
    )


def _moves(positions: list[tuple[str, int]], topic: SavedTopic, partition: TopicPartition) -> Iterator[tuple[str, str]]:
    log = topic.offsets[partition]
    old_start = topic.start_at_backup(partition)
    counts = topic.files[partition].count_records({range(offset, old_start) for _, offset in positions})
    for group_id, offset in positions:
        count = counts[range(offset, old_start)]
        records = count_of(count, "record")
        if offset > log.stop:
            yield group_id, f"moved back from offset {offset} to {log.stop}, where the backup ends"
        elif offset < log.start:
            are_left_out = count > 0 and log.start == old_start
            way_out = f"--with-deleted brings back {records}" if are_left_out else "The backup has none of them"
            yield group_id, f"moved from offset {offset} to {log.start}, past deleted records. {way_out}"
        elif count < old_start - offset:
            deleted = f"offsets {offset} to {old_start - 1} were deleted before it read them"
            yield group_id, f"{deleted}, and the backup has {records} of them"
