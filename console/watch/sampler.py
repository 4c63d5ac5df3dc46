"""Asks a cluster for its traffic and its lags every few seconds, whether or not somebody looks at the charts."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from ...client import AsyncAdmin
from ...client.operations.lag import partition_lags
from ...client.operations.offset_reset import SHARE, WITHOUT_MEMBERS
from ...client.operations.offsets import offsets_by_time_within
from ...client.operations.queues import backlog_of
from ...client.structs import LATEST, GroupListing, OffsetAndMetadata
from ...proto.errors import GroupAuthorizationFailedError, KafkaError
from ...proto.identifiers import TopicPartition
from .history import GROUPS_MAX, INTERVAL_MS, History, Lag, Sample, to_keep

_RESPONSE_S_MAX: Final = 8.0
_STEP_MS_MAX: Final = 1_500
_GROUPS_AT_ONCE: Final = 8
_REFUSAL_S: Final = 600.0
"""Brokers log each refusal, so a group that the user may not describe is not asked for again within this time."""


class Sampler:
    """Fills a history with what one user may see. `run` it as a task."""

    def __init__(self, admin: Callable[[], AsyncAdmin]) -> None:
        self._admin = admin
        self._refused_s: dict[str, float] = {}
        self.history: Final = History()
        self.group_types: dict[str, str] = {}
        """The groups whose lag is sampled."""

    async def run(self) -> None:
        while True:
            began_s = time.monotonic()
            sample = Sample(round(time.time() * 1000))
            with suppress(KafkaError, OSError, TimeoutError):
                async with asyncio.timeout(_RESPONSE_S_MAX):
                    admin = self._admin()
                    await admin.check_connection()
                    topics = {topic.name: topic for topic in await admin.describe_topics()}
                    traffic, lags = await asyncio.gather(admin.describe_traffic(), self._lags(admin))
                    sample = Sample(sample.time_ms, topics, traffic, lags)
            self.history.add(sample)
            await asyncio.sleep(max(1.0, began_s + INTERVAL_MS / 1000 - time.monotonic()))

    def _choose(self, groups: list[GroupListing]) -> None:
        """Chooses the groups to sample. Those with members come first, then those that have had members most lately."""
        types = {group.group_id: group.type for group in groups}
        with_members = [group.group_id for group in groups if group.state not in WITHOUT_MEMBERS]
        preferred = to_keep(self.group_types, with_members, GROUPS_MAX)
        names = to_keep([*preferred, *self.group_types], list(types), GROUPS_MAX)
        self.group_types = {name: types[name] for name in names}

    async def _lags(self, admin: AsyncAdmin) -> dict[str, Lag]:
        self._refused_s = {name: at for name, at in self._refused_s.items() if time.monotonic() - at < _REFUSAL_S}
        with suppress(KafkaError, TimeoutError):  # while a coordinator is missing, the groups stay the same
            async with asyncio.timeout(_STEP_MS_MAX / 1000):
                groups = await admin.list_consumer_groups(complete=True)
            self._choose([group for group in groups if group.group_id not in self._refused_s])
        lags = dict.fromkeys(self.group_types, Lag())
        waiting = iter(tuple(self.group_types))
        committed: dict[str, dict[TopicPartition, OffsetAndMetadata]] = {}

        async def ask_some() -> None:
            for name in waiting:
                try:
                    if self.group_types[name] != SHARE:
                        committed[name] = await admin.list_consumer_group_offsets(name)
                        continue
                    partitions = await admin.list_share_group_offsets(name)  # without topics that the user may not see
                    jobs = backlog_of(partitions.values())
                    if partitions and not jobs.unknown:
                        lags[name] = Lag(jobs.lag, jobs.deleted)
                except GroupAuthorizationFailedError:
                    self._refused_s[name] = time.monotonic()
                    del lags[name], self.group_types[name]
                except KafkaError:
                    continue

        with suppress(KafkaError, TimeoutError):
            async with asyncio.timeout(_STEP_MS_MAX / 1000), asyncio.TaskGroup() as tasks:
                for _ in range(_GROUPS_AT_ONCE):
                    tasks.create_task(ask_some())
        with suppress(KafkaError):
            ends = await offsets_by_time_within(admin, set().union(*committed.values()), [LATEST], _STEP_MS_MAX)
            for name, offsets in committed.items():
                group_lags = [partition.lag for partition in partition_lags(offsets, ends)]
                if group_lags and None not in group_lags:
                    lags[name] = Lag(sum(filter(None, group_lags)))
        return lags
