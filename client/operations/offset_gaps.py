"""Leaves a gap in copies that lack the newest records of their source, before they are opened (rule 51)."""

from __future__ import annotations

import time
from contextlib import suppress

from ...proto.errors import GroupAuthorizationFailedError, NonEmptyGroupError
from ...proto.identifiers import NONE_ID
from ...proto.offset_gaps import OFFSET_GAPS, gaps_of, offset_after_gap, past_last_gap, with_gap
from ...proto.records.batch import gap_batches
from ..admin import AsyncAdmin
from ..structs import ConfigResource, OffsetAndMetadata, TopicInfo
from .archive.settings import read_topic_settings
from .offset_reset import SHARE
from .partitions import GapsByPartition, name_of


async def leave_gap(admin: AsyncAdmin, topic: TopicInfo) -> GapsByPartition:
    """Moves the ends of a copy past all offsets that its source may have used, and returns all its gaps.

    After an interruption it can be called again, which makes the gap longer.
    """
    partitions = [name_of(partition) for partition in topic.partitions]
    starts = [await admin.append_copy(partition, topic.topic_id, NONE_ID) for partition in partitions]
    gap_end = offset_after_gap(max(starts), time.time_ns() // 1_000_000)
    listed = (await read_topic_settings(admin, topic.name)).get(OFFSET_GAPS, "")
    setting = with_gap(listed, starts, gap_end)
    # The setting comes first, so that a restore that resumes knows of the gap.
    await admin.alter_configs([ConfigResource("TOPIC", topic.name, {OFFSET_GAPS: setting})])

    for partition, start in zip(partitions, starts, strict=True):
        batches = gap_batches(start, gap_end, leader_epoch=0)
        if await admin.append_copy(partition, topic.topic_id, start, batches) != gap_end:
            return await leave_gap(admin, topic)  # a copier was quicker, or a new leader has only some of the batches
    return {partition: gaps_of(setting, partition.partition) for partition in partitions}


async def move_groups_past(admin: AsyncAdmin, gaps: GapsByPartition, excluded_prefix: str) -> None:
    """Moves the groups that had caught up to the ends of these gaps, so that Kafka's tools show no lag either.

    Queues need no move, because their lag comes from the brokers.
    """
    for group in await admin.list_consumer_groups():
        if group.type == SHARE or group.group_id.startswith(excluded_prefix):
            continue
        moved = {}
        for partition, commit in (await admin.list_consumer_group_offsets(group.group_id)).items():
            offset = past_last_gap(commit.offset, gaps.get(partition, ()))
            if offset != commit.offset:
                moved[partition] = OffsetAndMetadata(offset, commit.metadata)
        if moved:
            with suppress(NonEmptyGroupError, GroupAuthorizationFailedError):  # it then passes the gap as it reads
                await admin.alter_consumer_group_offsets(group.group_id, moved)
