"""Brings this broker's metadata up to date, for decisions that must not miss what a client has just changed."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from ...base.timeouts import GrowingTimeouts
from ...cluster.image import MetadataImage
from ...proto.command_pb2 import Command, CreateTopicsCommand
from .state_topic import Submit

_ASK_TIMEOUT_MS: Final = 5_000
_SHORT_WAIT_MS: Final = 1_000


class MetadataRefresh:
    """Asks the controllers with a command that does nothing. That goes through their log, so use it rarely."""

    def __init__(self, image: Callable[[], MetadataImage], submit: Submit) -> None:
        self._image = image
        self._submit = submit
        # Callers are numbered. One response of the controllers counts for all that were waiting when they were asked.
        self._waited = 0
        self._answered = 0
        self._is_current = True
        self._asking = asyncio.Lock()
        self._timeouts = GrowingTimeouts()

    async def wait(self) -> bool:
        """Returns True once this broker has all metadata that were committed before the call.

        False: it cannot find out now.
        """
        self._waited += 1
        number = self._waited
        async with self._asking:
            if number > self._answered:
                waiting = self._waited
                nothing = Command(create_topics=CreateTopicsCommand(validate_only=True))
                with self._timeouts.attempt(None, _ASK_TIMEOUT_MS) as attempt:
                    response = await self._submit(nothing, attempt.timeout_ms)
                self._is_current = response.error_code == 0 and self._image().end_offset >= response.metadata_end_offset
                self._answered = waiting
            return self._is_current

    async def wait_briefly(self) -> None:
        """Waits like `wait`, but briefly, for work that must go on while there is no controller."""
        with suppress(TimeoutError):
            async with asyncio.timeout(_SHORT_WAIT_MS / 1000):
                await self.wait()
