"""A connection that closes right after it has sent its token leaves no coroutine that was never awaited."""

import asyncio
import inspect
from types import SimpleNamespace

from klamm.broker.kafka.sasl_login import SaslLogin


async def test_the_check_of_a_token_is_closed_if_it_is_cancelled_before_it_begins() -> None:
    check = asyncio.sleep(0)
    login = SaslLogin.__new__(SaslLogin)
    login._exchange = SimpleNamespace(take=lambda _: check)

    waiting = asyncio.ensure_future(login._take_token(b"token", 1))
    waiting.cancel()
    await asyncio.wait([waiting])
    assert inspect.getcoroutinestate(check) == inspect.CORO_CLOSED
