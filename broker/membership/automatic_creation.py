"""Creates missing topics in the background when clients use them (`auto.create.topics.enable`).

A client's later requests queue behind the one that creates a topic. So that request waits only as long as a quick
creation takes: usually the topic then exists when the client retries. It does not wait at all while the controllers do
not respond.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

WAIT_SECONDS_MAX: Final = 0.3
COMMANDS_MAX: Final = 32
"""How many commands may be in progress. Beyond that, new topics are created only when a client retries."""

Submit = Callable[[Sequence[str]], Awaitable[bool]]
"""Asks the controllers to create topics with these names. Returns whether they answered."""


class AutomaticCreation:
    """Lives on one event loop. Requests for the same topic share one command."""

    def __init__(self) -> None:
        self._under_way: dict[str, asyncio.Task[None]] = {}
        self._controllers_response = True

    async def create(self, names: Sequence[str], submit: Submit, *, wait: bool) -> None:
        """Starts to create the topics. With `wait`, returns when they exist or creating them takes too long."""
        new = [name for name in names if name not in self._under_way]
        if new and len(set(self._under_way.values())) < COMMANDS_MAX:
            task = asyncio.create_task(self._create(new, submit), name="create-missing-topics")
            self._under_way.update(dict.fromkeys(new, task))
        tasks = {self._under_way[name] for name in names if name in self._under_way}
        if tasks and wait and self._controllers_response:
            _, late = await asyncio.wait(tasks, timeout=WAIT_SECONDS_MAX)
            self._controllers_response = self._controllers_response and not late

    async def _create(self, names: Sequence[str], submit: Submit) -> None:
        try:
            self._controllers_response = await submit(names)
        finally:
            for name in names:
                del self._under_way[name]
