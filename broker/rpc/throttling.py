"""Slows down the gRPC clients that exceed their quotas: the broker takes their next request later."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from ..access.view import ClientView
from ..security.client_quotas import LOOK_MS, ClientQuotas
from ..security.sasl.exchange import LoginError

FETCH_PAUSE_SECONDS_MAX: Final = 15.0
"""Then a fetch is answered without records: clients give up a request that has no answer after 30 s."""
_AFTER_LOGIN_SECONDS_MAX: Final = 20.0
"""Less than `login_guard.py` lets a stream go on after its login."""


async def while_logged_in(turn: Awaitable[None], check_login: Callable[[], object]) -> None:
    """Waits for a turn, but not for long after the end of the login: the guard would cut the stream without a word.

    :raises LoginError: from `check_login`. The client loses its place, and sends the request again.
    """
    waiting, now_s = asyncio.ensure_future(turn), asyncio.get_running_loop().time
    valid_s = now_s()
    try:
        while not (await asyncio.wait({waiting}, timeout=LOOK_MS / 1000))[0]:
            try:
                check_login()
                valid_s = now_s()
            except LoginError:
                if now_s() - valid_s >= _AFTER_LOGIN_SECONDS_MAX:
                    raise
        waiting.result()
    finally:
        waiting.cancel()


class ClientThrottle:
    """For the requests of one client. A `peer` is the address and port of its connection."""

    def __init__(self, quotas: ClientQuotas, client: ClientView) -> None:
        self._quotas = quotas
        self._who = client.client.user, client.called

    async def before_produce(self, peer: str, size_bytes: int) -> None:
        """Waits until the client may send a produce request, and counts it. One that is given up does not count."""
        await self._quotas.admit_produce(*self._who, peer, size_bytes)

    async def before_fetch(self, peer: str, max_bytes: int) -> int:
        """Waits until the client may have more, but not for too long. Returns how much of `max_bytes` to read."""
        left_ms = round(FETCH_PAUSE_SECONDS_MAX * 1000)
        while wait_ms := min(self._quotas.fetch_wait_ms(*self._who, peer), LOOK_MS, left_ms):
            left_ms -= wait_ms
            await asyncio.sleep(wait_ms / 1000)
        allowed = self._quotas.fetch_bytes_max(*self._who)
        return max_bytes if allowed is None else min(max_bytes, allowed)

    def may_send(self, peer: str, size_bytes: int) -> bool:
        """Counts the records that a fetch has read. False: it is not its turn, and the response must have none."""
        if size_bytes:
            if not self._quotas.take_fetch_turn(*self._who, peer):
                return False
            self._quotas.pause_for_fetched(*self._who, size_bytes)
        return True
