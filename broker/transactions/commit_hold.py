"""Delays commits for a moment, so that a backup can take the ends of all logs between two of them (rule B14)."""

import asyncio


class CommitHold:
    """One per broker. Aborts are not held, because a restore aborts every open transaction anyway."""

    def __init__(self) -> None:
        self.passed = 0  # requests to commit that were let through, and have no answer yet
        self._timer: asyncio.TimerHandle | None = None
        self._holder: object = None
        self._ended = asyncio.Event()

    @property
    def is_held(self) -> bool:
        return self._timer is not None

    def is_held_by(self, holder: object) -> bool:
        return self.is_held and self._holder is holder

    def begin(self, holder: object, duration_ms: int) -> None:
        """Begins to hold commits. They must not be held already, so that no commit waits for two holds in a row.

        The hold ends by itself after this time, in case the broker that has asked for it dies.
        """
        assert not self.is_held
        self._holder = holder
        self._ended.clear()
        self._timer = asyncio.get_running_loop().call_later(duration_ms / 1000, self.end, holder)

    def end(self, holder: object) -> None:
        """Ends the hold, unless it is somebody else's."""
        if self._timer is not None and self._holder is holder:
            self._timer.cancel()
            self._timer = None
            self._ended.set()

    async def wait(self) -> None:
        """Returns at once unless commits are held."""
        while self.is_held:
            await self._ended.wait()
