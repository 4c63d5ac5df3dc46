"""Asks for the lag of many groups and queues within a time limit, for the list of groups and for the charts."""

import asyncio
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final

from ...client import AsyncAdmin
from ...client.admin.batching import BATCH_SIZE
from ...client.structs import GroupListing, TopicInfo
from ...operations.lag import LOG_RANGE, GroupProgress, partition_lags, total_lag
from ...operations.offset_reset import SHARE, WITHOUT_MEMBERS
from ...operations.offsets import offsets_by_time_within
from ...operations.queues import backlog_of
from ...proto.errors import (
    GroupAuthorizationFailedError,
    GroupIdNotFoundError,
    KafkaError,
    TopicAuthorizationFailedError,
)
from .history import Lag

STEP_MS_MAX: Final = 1_500
_GROUPS_AT_ONCE: Final = 8


def in_portions(groups: Sequence[GroupListing], task_count: int) -> Iterator[Sequence[GroupListing]]:
    """Splits the groups among tasks. With few groups, each is alone, and a coordinator that hangs delays no other."""
    size = max(1, min(BATCH_SIZE, math.ceil(len(groups) / task_count)))
    return (groups[start : start + size] for start in range(0, len(groups), size))


async def progress_of(admin: AsyncAdmin, groups: Sequence[GroupListing]) -> dict[str, GroupProgress]:
    """Returns the offsets and the members of the consumer groups that the user may describe."""
    committed = await admin.list_offsets_of_groups([group.group_id for group in groups if group.type != SHARE])
    progress = {name: GroupProgress(offsets) for name, offsets in committed.items()}

    async def add_members(names: list[str]) -> None:
        try:
            described = await admin.describe_consumer_groups(names)
        except (GroupIdNotFoundError, GroupAuthorizationFailedError, TopicAuthorizationFailedError) as error:
            if len(names) > 1:  # the error is that of one group
                for name in names:
                    await add_members([name])
            elif not isinstance(error, GroupIdNotFoundError):  # for example, its members read a hidden topic
                del progress[names[0]]
            return
        for name, group in described.items():
            progress[name] = GroupProgress(committed[name], group.members)

    active = [group.group_id for group in groups if group.group_id in progress and group.state not in WITHOUT_MEMBERS]
    if active:
        await add_members(active)
    return progress


async def lags_of(
    admin: AsyncAdmin, groups: Iterable[GroupListing], topics: Mapping[str, TopicInfo]
) -> tuple[dict[str, Lag], set[str]]:
    """Returns the lags that are known in time, and the groups that the user may not describe."""
    lags: dict[str, Lag] = {}
    refused: set[str] = set()
    progress: dict[str, GroupProgress] = {}
    waiting = in_portions(list(groups), _GROUPS_AT_ONCE)

    async def ask_queue(name: str) -> None:
        try:
            shares = await admin.list_share_group_offsets(name)  # without topics that the user may not see
        except GroupAuthorizationFailedError:
            refused.add(name)
            return
        jobs = backlog_of(shares.values())
        if shares and not jobs.unknown:
            lags[name] = Lag(jobs.lag, jobs.deleted)

    async def ask_some() -> None:
        for portion in waiting:
            with suppress(KafkaError):
                progress.update(await progress_of(admin, portion))
                refused.update({group.group_id for group in portion if group.type != SHARE}.difference(progress))
            for name in (group.group_id for group in portion if group.type == SHARE):
                with suppress(KafkaError):
                    await ask_queue(name)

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
