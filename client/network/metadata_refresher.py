"""Decides when a client requests new metadata because it does not know a leader."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from ...base.background import start_task
from ...proto.errors import KafkaError
from ...transport.cancellation import end_tasks
from .backoff import client_backoff
from .cluster_client import ClusterClient

STALLED_AFTER_MS: Final = 500
"""If a request has waited for this long, the client checks whether the leader has changed."""
_PAUSE_MS: Final = 25.0


class MetadataRefresher:
    """Runs one refresh at a time, and less often while they bring nothing new. It runs on the client's event loop."""

    def __init__(self, cluster: ClusterClient, on_refreshed: Callable[[], None]) -> None:
        """Creates an idle refresher.

        `on_refreshed` is called after each attempt, and must request another one if a leader is still missing.
        """
        self._cluster = cluster
        self._on_refreshed = on_refreshed
        self._backoff = client_backoff(cluster.random, initial_ms=_PAUSE_MS)
        self._urgent = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        self._closed = False
        self.to_create: set[str] = set()
        """The next refresh asks the cluster to create these topics."""

    @property
    def fruitless(self) -> int:
        """The number of consecutive attempts that brought nothing new."""
        return self._backoff.failures

    def want(self, *, urgent: bool = False) -> None:
        """Requests new metadata soon. `urgent` means that something has just failed, so there may be changes."""
        if urgent:
            self._backoff.reset()
            self._urgent.set()
        if not self._closed and (self._task is None or self._task.done()):
            self._task = start_task(self._refresh(), name="refresh-metadata")

    def want_if_old(self, age_ms_max: int, *, stalled: bool) -> None:
        """Requests new metadata soon if it is older than `age_ms_max`, or a shorter time if a request is stalled."""
        age_ms = self._cluster.clock.monotonic_ms() - self._cluster.refreshed_at_ms
        if (stalled and age_ms > STALLED_AFTER_MS) or age_ms > age_ms_max:
            self.want()

    async def close(self) -> None:
        """Cancels all running operations."""
        self._closed = True
        await end_tasks(self._task)

    async def _refresh(self) -> None:
        cluster = self._cluster
        self._urgent.clear()
        if cluster.clock.monotonic_ms() - cluster.refreshed_at_ms < 2 * cluster.pause_ms(_PAUSE_MS):
            await self._rest()
        known = cluster.cache.version
        missing, self.to_create = self.to_create, set()
        try:
            if missing:
                await cluster.refresh(missing, create=True)
            await cluster.refresh()
        except KafkaError:
            await self._rest()
        if cluster.cache.version != known:
            self._backoff.reset()
        self._task = None
        self._on_refreshed()

    async def _rest(self) -> None:
        """Waits before the next refresh. The delay ends early if a refresh becomes urgent."""
        wait_s = self._cluster.pause_ms(self._backoff.next_ms()) / 1000
        short_s = min(wait_s, self._cluster.pause_ms(_PAUSE_MS) / 1000)
        await asyncio.sleep(short_s)
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s - short_s):
                await self._urgent.wait()
