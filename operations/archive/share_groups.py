"""Copies and restores share groups: which of their jobs are done, and how often the others were delivered."""

from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING

from ...client.admin.share_structs import ShareRange, ShareRecordState, ShareSnapshot
from ...proto.errors import GroupIdNotFoundError, NonEmptyGroupError
from ...proto.identifiers import TopicPartition

if TYPE_CHECKING:
    from ...client.admin import AsyncAdmin
    from .restored import Restored

# Not a `type` statement, which the manifest's reader would not look into.
ShareRow = tuple[str, int, int, list[list[int]]]
"""Topic, partition, start offset, and the fields of each `ShareRange`."""


async def read_share_group(admin: AsyncAdmin, group_id: str) -> list[ShareRow]:
    """Returns what the group has stored.

    :raises KafkaError: its coordinator does not answer
    """
    try:
        snapshots = await admin.list_share_group_snapshots(group_id)
    except GroupIdNotFoundError:  # it was just deleted
        return []
    return sorted(
        (topic, number, start_offset, [list(map(int, span)) for span in ranges])
        for (topic, number), (start_offset, ranges) in snapshots.items()
    )


def snapshot_of(row: ShareRow) -> ShareSnapshot:
    """Returns the snapshot that a row of the manifest holds.

    :raises TypeError, ValueError: the row has another shape
    """
    _, _, start_offset, ranges = row
    return ShareSnapshot(
        int(start_offset),
        tuple(ShareRange(int(first), int(last), ShareRecordState(state), int(n)) for first, last, state, n in ranges),
    )


def trimmed(snapshot: ShareSnapshot, end_offset: int) -> ShareSnapshot:
    """Forgets the jobs from this offset on, which the backup lacks. Pure."""
    ranges = (span._replace(last_offset=min(span.last_offset, end_offset - 1)) for span in snapshot.ranges)
    kept = tuple(span for span in ranges if span.first_offset < end_offset)
    return ShareSnapshot(min(snapshot.start_offset, end_offset), kept)


async def restore_share_groups(
    admin: AsyncAdmin,
    saved: Mapping[str, list[ShareRow]],
    logs: Mapping[TopicPartition, range],
    missing: Collection[str],
    restored: Restored,
) -> list[tuple[str, TopicPartition, int]]:
    """Restores the state of share groups, and returns each restored start offset with its group and partition.

    In topics that were not `missing`, a group keeps the state that it has.
    """
    starts = []
    known = {group.group_id for group in await admin.list_share_groups(complete=True)} if saved else set()
    for group_id, rows in saved.items():
        there = await admin.list_share_group_offsets(group_id) if group_id in known else {}
        snapshots = {
            name: snapshot_of(row)
            for row in rows
            if (name := TopicPartition(*row[:2])) in logs and (name.topic in missing or name not in there)
        }
        try:
            if snapshots:
                within = {name: trimmed(snapshot, logs[name].stop) for name, snapshot in snapshots.items()}
                await admin.alter_share_group_offsets(group_id, within)
                starts += [(group_id, name, snapshot.start_offset) for name, snapshot in snapshots.items()]
                restored.groups += 1
        except (GroupIdNotFoundError, NonEmptyGroupError) as error:  # the other groups must come back all the same
            restored.groups_refused.append(str(error))
    return starts
