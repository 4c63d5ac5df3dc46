"""Asks for the lag of many groups and queues within a time limit, for the list of groups and for the charts."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final

from ...client import AsyncAdmin
from ...client.operations.lag import LOG_RANGE, GroupProgress, partition_lags, total_lag
from ...client.operations.offset_reset import SHARE, WITHOUT_MEMBERS
from ...client.operations.offsets import offsets_by_time_within
from ...client.operations.queues import backlog_of
from ...client.structs import GroupListing, TopicInfo
from ...proto.errors import GroupAuthorizationFailedError, GroupIdNotFoundError, KafkaError
from .history import Lag

STEP_MS_MAX: Final = 1_500
_GROUPS_AT_ONCE: Final = 8


async def progress_of(admin: AsyncAdmin, group: GroupListing) -> GroupProgress:
    """Returns the offsets and the members of a consumer group. A share group has neither."""
    committed = await admin.list_consumer_group_offsets(group.group_id)
    if group.state not in WITHOUT_MEMBERS and group.type != SHARE:
        with suppress(GroupIdNotFoundError):
            described = await admin.describe_consumer_groups([group.group_id])
            return GroupProgress(committed, described[group.group_id].members)
    return GroupProgress(committed)


async def lags_of(
    admin: AsyncAdmin, groups: Iterable[GroupListing], topics: Mapping[str, TopicInfo]
) -> tuple[dict[str, Lag], set[str]]:
    """Returns the lags that are known in time, and the groups that the user may not describe."""
    lags: dict[str, Lag] = {}
    refused: set[str] = set()
    progress: dict[str, GroupProgress] = {}
    waiting = iter(groups)

    async def ask_some() -> None:
        for group in waiting:
            name = group.group_id
            try:
                if group.type != SHARE:
                    progress[name] = await progress_of(admin, group)
                    continue
                shares = await admin.list_share_group_offsets(name)  # without topics that the user may not see
                jobs = backlog_of(shares.values())
                if shares and not jobs.unknown:
                    lags[name] = Lag(jobs.lag, jobs.deleted)
            except GroupAuthorizationFailedError:
                refused.add(name)
            except KafkaError:
                continue

    with suppress(TimeoutError):
        async with asyncio.timeout(STEP_MS_MAX / 1000), asyncio.TaskGroup() as tasks:
            for _ in range(_GROUPS_AT_ONCE):
                tasks.create_task(ask_some())
    partitions = {name: progress[name].partitions(topics) for name in progress}
    visible = {partition for read in partitions.values() for partition in read if partition.topic in topics}
    with suppress(KafkaError):
        offsets = await offsets_by_time_within(admin, visible, LOG_RANGE, STEP_MS_MAX)
        for name, read in partitions.items():
            if (lag := total_lag(partition_lags(progress[name], read, offsets))) is not None:
                lags[name] = Lag(lag)
    return lags, refused
