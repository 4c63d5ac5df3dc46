"""Keeps a few producer ids in reserve, for decisions that cannot wait for a controller."""

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

from ...proto.errors import KafkaError
from ...proto.identifiers import ProducerId
from ..membership.producer_ids import ProducerIds

logger = logging.getLogger(__name__)

_RETRY_MS: Final = 500


class ProducerIdSupply:
    """Lives on one event loop. `run` must run in the background."""

    def __init__(self, source: ProducerIds) -> None:
        self._source = source
        self._ids: list[ProducerId] = []
        self._reserved_count = 0
        self._is_wanted = asyncio.Event()

    def take(self) -> ProducerId | None:
        """Returns an id; None if there is none, but there will be soon."""
        if self._ids:
            return self._ids.pop()
        self._is_wanted.set()
        return None

    @asynccontextmanager
    async def reserved(self) -> AsyncIterator[None]:
        """Sees to it that there is an id for everybody who is in here.

        :raises KafkaError: no controller gave any.
        """
        self._reserved_count += 1
        try:
            while len(self._ids) < self._reserved_count:
                self._ids.append(await self._source.next_id())
            yield
        finally:
            self._reserved_count -= 1

    async def run(self) -> None:
        """Gets an id whenever one was missing."""
        while True:
            await self._is_wanted.wait()
            try:
                self._ids.append(await self._source.next_id())
                self._is_wanted.clear()
            except KafkaError as error:
                logger.warning("producer_id_missing error=%s", error)
                await asyncio.sleep(_RETRY_MS / 1000)
