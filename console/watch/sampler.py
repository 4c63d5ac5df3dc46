"""Asks a cluster for its traffic and its lags every few seconds, whether or not somebody looks at the charts."""

import asyncio
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final

from ...base.background import run_together
from ...client import AsyncAdmin
from ...client.structs import GroupListing, TopicInfo
from ...operations.offset_reset import WITHOUT_MEMBERS
from ...proto.errors import KafkaError
from .group_lags import STEP_MS_MAX, lags_of
from .history import GROUPS_MAX, INTERVAL_MS, History, Lag, Sample, to_keep

_RESPONSE_S_MAX: Final = 8.0
_REFUSAL_S: Final = 600.0
"""Brokers log each refusal, so a group that the user may not describe is not asked for again within this time."""


class Sampler:
    """Fills a history with what one user may see. `run` it as a task."""

    def __init__(self, admin: Callable[[], AsyncAdmin]) -> None:
        self._admin = admin
        self._refused_s: dict[str, float] = {}
        self.history: Final = History()
        self._groups: dict[str, GroupListing] = {}

    @property
    def group_types(self) -> dict[str, str]:
        """The groups whose lag is sampled."""
        return {name: group.type for name, group in self._groups.items()}

    async def run(self) -> None:
        while True:
            began_s = time.monotonic()
            sample = Sample(round(time.time() * 1000))
            with suppress(KafkaError, OSError, TimeoutError):
                async with asyncio.timeout(_RESPONSE_S_MAX):
                    admin = self._admin()
                    await admin.check_connection()
                    topics = {topic.name: topic for topic in await admin.describe_topics()}
                    traffic, lags = await run_together(admin.describe_traffic(), self._lags(admin, topics))
                    sample = Sample(sample.time_ms, topics, traffic, lags)
            self.history.add(sample)
            await asyncio.sleep(max(1.0, began_s + INTERVAL_MS / 1000 - time.monotonic()))

    def _choose(self, groups: list[GroupListing]) -> None:
        """Chooses the groups to sample. Those with members come first, then those that have had members most lately."""
        listed = {group.group_id: group for group in groups}
        with_members = [group.group_id for group in groups if group.state not in WITHOUT_MEMBERS]
        preferred = to_keep(self._groups, with_members, GROUPS_MAX)
        names = to_keep([*preferred, *self._groups], list(listed), GROUPS_MAX)
        self._groups = {name: listed[name] for name in names}

    async def _lags(self, admin: AsyncAdmin, topics: Mapping[str, TopicInfo]) -> dict[str, Lag]:
        self._refused_s = {name: at for name, at in self._refused_s.items() if time.monotonic() - at < _REFUSAL_S}
        with suppress(KafkaError, TimeoutError):  # while a coordinator is missing, the groups stay the same
            async with asyncio.timeout(STEP_MS_MAX / 1000):
                groups = await admin.list_consumer_groups(complete=True)
            self._choose([group for group in groups if group.group_id not in self._refused_s])
        lags, refused = await lags_of(admin, self._groups.values(), topics)
        for name in refused:
            self._refused_s[name] = time.monotonic()
            del self._groups[name]
        return {name: lags.get(name, Lag()) for name in self._groups}
