"""A timeout stays short during a failover, grows for a peer that is slow, and is short again once the peer is fast."""

from collections.abc import Iterator
from contextlib import suppress
from types import SimpleNamespace
from unittest.mock import patch

import pytest
from klamm.base.timeouts import FAILOVER_MS, TIMEOUT_MS_MAX, GrowingTimeouts


class Caller:
    def __init__(self) -> None:
        self.timeouts, self.now_s = GrowingTimeouts(), 0.0

    def call(self, needs_ms: float, key: str = "peer", *, fails: bool = False) -> int:
        """Returns the timeout that the call had."""
        with suppress(OSError), self.timeouts.attempt(key, 1_000) as attempt:
            self.now_s += min(needs_ms, attempt.timeout_ms) / 1000
            if fails or needs_ms > attempt.timeout_ms:
                raise OSError
        return attempt.timeout_ms


@pytest.fixture
def caller() -> Iterator[Caller]:
    caller = Caller()
    with patch("asyncio.get_running_loop", lambda: SimpleNamespace(time=lambda: caller.now_s)):
        yield caller


def test_it_grows_only_after_the_time_of_a_failover_and_up_to_a_limit(caller: Caller) -> None:
    timeouts = [caller.call(10**9) for _ in range(20)]
    assert timeouts[: FAILOVER_MS // 1_000 + 2] == [1_000] * (FAILOVER_MS // 1_000) + [2_000, 4_000]
    assert timeouts[-1] == TIMEOUT_MS_MAX
    assert caller.call(1, "another peer") == 1_000


def test_it_follows_the_responses(caller: Caller) -> None:
    assert [caller.call(3_000) for _ in range(10)][-3:] == [6_000] * 3
    assert caller.call(1, fails=True) == 6_000  # a refused connection says nothing about the round trip
    assert [caller.call(1), caller.call(1)] == [6_000, 1_000]
