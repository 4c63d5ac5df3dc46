"""Pauses between retries that double up to a limit. The servers and the SDK both use them."""

import asyncio
from collections.abc import Callable
from random import Random, uniform
from typing import Final

_DOUBLINGS_MAX: Final = 16
"""Keeps the numbers small in a loop that fails for days."""


class Backoff:
    """Counts the failures of one retry loop, and says how long to pause after each."""

    def __init__(
        self, initial_ms: float, max_ms: float, *, patience: int = 1, jitter: Callable[[float], float] | None = None
    ) -> None:
        """Starts without any failure.

        :param initial_ms: the first pause. If it is longer than `max_ms`, every pause is this long.
        :param max_ms: the longest pause, before the jitter.
        :param patience: how many pauses are as short as the first, before they begin to double.
        :param jitter: varies each pause, so that processes which failed together do not retry together.
        """
        self._initial_ms = initial_ms
        self._max_ms = max(initial_ms, max_ms)
        self._patience = patience
        self._jitter = jitter
        self._failures = 0

    async def pause(self) -> None:
        """Counts a failure, and sleeps until the next attempt is due."""
        await asyncio.sleep(self.next_ms() / 1000)

    def next_ms(self) -> float:
        """Counts a failure, and returns the pause after it."""
        self.count_failure()
        return self.pause_after_ms(self._failures)

    def count_failure(self) -> None:
        """Moves on to the next pause."""
        self._failures += 1

    def reset(self) -> None:
        """Notes a success, so that the next pause is short again."""
        self._failures = 0

    @property
    def failures(self) -> int:
        """The number of failures since the last success."""
        return self._failures

    @property
    def upcoming_ms(self) -> int:
        """The pause that the next failure will cause, before the jitter."""
        return int(self._exact_ms(self._failures + 1))

    def pause_after_ms(self, failures: int) -> float:
        """Returns the pause after this many failures, for callers that count them elsewhere."""
        pause_ms = self._exact_ms(failures)
        return pause_ms if self._jitter is None else self._jitter(pause_ms)

    def _exact_ms(self, failures: int) -> float:
        doublings = min(max(failures - self._patience, 0), _DOUBLINGS_MAX)
        return min(self._initial_ms * (1 << doublings), self._max_ms)


def jittered(pause_ms: float) -> int:
    """Returns a random time of 0.7 to 1.3 times the pause, so that brokers do not retry in step."""
    return max(1, int(pause_ms * uniform(0.7, 1.3)))


def equal_jitter(random: Random, pause_ms: float) -> int:
    """Returns a random time between half of the pause and all of it."""
    return random.randint(int(pause_ms) // 2, int(pause_ms))
