"""How many waiting connections are accepted together."""

import asyncio
import socket
from contextlib import ExitStack

import pytest
from klamm.broker.kafka.backlog import TOGETHER_MAX, Backlog


@pytest.mark.parametrize(("turn_s", "expected"), [(0.0015, 0), (0.0025, 0), (0.0125, 10), (5.0, TOGETHER_MAX)])
async def test_the_longer_a_turn_was_the_more_are_accepted_but_none_after_a_short_one(
    monkeypatch: pytest.MonkeyPatch, turn_s: float, expected: int
) -> None:
    now = [0.0]
    monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: now[0])
    with ExitStack() as stack:
        listening = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        listening.setblocking(False)
        backlog = Backlog(listening, per_second=1000)
        for _ in range(TOGETHER_MAX + 5):
            stack.enter_context(socket.create_connection(listening.getsockname()))
        now[0] += turn_s
        assert len([stack.enter_context(accepted) for accepted, _ in backlog.take()]) == expected
