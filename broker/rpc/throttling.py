"""A gRPC client that exceeds its quota waits for its turn (`access/throttle.py`). Its login may end during the wait."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from ...base.background import start_awaited
from ..security.client_quotas import LOOK_MS
from ..security.sasl.exchange import LoginError

_AFTER_LOGIN_SECONDS_MAX: Final = 20.0
"""Less than `login_guard.py` lets a stream go on after its login."""


async def while_logged_in(turn: Awaitable[None], check_login: Callable[[], object]) -> None:
    """Waits for a turn, but not for long after the end of the login: the guard would drop the stream silently.

    :raises LoginError: from `check_login`. The client loses its place, and sends the request again.
    """
    waiting = start_awaited(turn)
    now_s = asyncio.get_running_loop().time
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
