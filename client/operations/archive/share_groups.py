"""Copies and restores share groups: which of their jobs are done, and how often the others were delivered."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from ....proto.dead_letter_headers import OFFSET
from ....proto.errors import GroupIdNotFoundError, NonEmptyGroupError
from ....proto.identifiers import TopicPartition
from ....proto.records.codec import DecodedRecord
from ...admin.share_structs import ShareRange, ShareRecordState, ShareSnapshot
from ..dead_letters import origin_of

if TYPE_CHECKING:
    from ...admin import AsyncAdmin
    from .restored import Restored

ShareRow = tuple[str, int, int, list[list[int]]]
"""Topic, partition, start offset, and the fields of each `ShareRange`."""


@dataclass(slots=True)
class _Letter:
    """A `DecodedRecord` with other headers."""

    offset: int
    timestamp: int
    timestamp_type: int
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]]


async def read_share_group(admin: AsyncAdmin, group_id: str, topics: Collection[str]) -> list[ShareRow]:
    """What the group has stored of these topics. :raises KafkaError: its coordinator does not answer"""
    try:
        snapshots = await admin.list_share_group_snapshots(group_id)
    except GroupIdNotFoundError:  # it was just deleted
        return []
    return sorted(
        (topic, number, start_offset, [list(map(int, each)) for each in ranges])
        for (topic, number), (start_offset, ranges) in snapshots.items()
        if topic in topics
    )


def snapshot_of(row: ShareRow) -> ShareSnapshot:
    """:raises TypeError, ValueError: the row has another shape"""
    _, _, start_offset, ranges = row
    return ShareSnapshot(
        int(start_offset),
        tuple(ShareRange(int(first), int(last), ShareRecordState(state), int(n)) for first, last, state, n in ranges),
    )


def with_new_offsets(snapshot: ShareSnapshot, places: Sequence[int]) -> ShareSnapshot:
    """An offset becomes the number of records before it. `places` are the old offsets of all records. Pure."""
    ranges = (
        each._replace(
            first_offset=bisect_left(places, each.first_offset),
            last_offset=bisect_left(places, each.last_offset + 1) - 1,
        )
        for each in snapshot.ranges
    )
    kept = tuple(each for each in ranges if each.first_offset <= each.last_offset)
    return ShareSnapshot(bisect_left(places, snapshot.start_offset), kept)


def with_new_origins(
    records: Iterable[DecodedRecord], places: Mapping[TopicPartition, Sequence[int]]
) -> Iterator[DecodedRecord]:
    """Updates the offsets by which dead letters name their jobs. With the old ones, the wrong jobs would be
    sent back.
    """
    for record in records:
        origin = origin_of(record.headers)
        offsets = None if origin is None else places.get(TopicPartition(origin.topic, origin.partition))
        if origin is None or offsets is None:
            yield record
            continue
        at = bisect_left(offsets, origin.offset)
        new = b"%d" % (at if at < len(offsets) and offsets[at] == origin.offset else -1)
        headers = [(name, new if name == OFFSET else text) for name, text in record.headers]
        yield _Letter(record.offset, record.timestamp, record.timestamp_type, record.key, record.value, headers)


async def restore_share_groups(
    admin: AsyncAdmin,
    saved: Mapping[str, list[ShareRow]],
    places: Mapping[TopicPartition, list[int]],
    missing: Collection[str],
    restored: Restored,
) -> None:
    """Restores the state of share groups. In topics that were not `missing`, a group keeps the state that it has."""
    known = {each.group_id for each in await admin.list_share_groups(complete=True)} if saved else set()
    for group_id, rows in saved.items():
        there = await admin.list_share_group_offsets(group_id) if group_id in known else {}
        snapshots = {
            name: with_new_offsets(snapshot_of(row), places[name])
            for row in rows
            if (name := TopicPartition(*row[:2])) in places and (name.topic in missing or name not in there)
        }
        try:
            if snapshots:
                await admin.alter_share_group_offsets(group_id, snapshots)
                restored.groups += 1
        except (GroupIdNotFoundError, NonEmptyGroupError) as error:  # the other groups must come back all the same
            restored.groups_refused.append(str(error))
