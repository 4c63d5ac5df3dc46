"""Fetches the public keys of a token issuer (JWKS, RFC 7517), and refreshes them from time to time.

The address is in the broker's file. Nobody can set it over the network (CVE-2025-27817).
"""

from __future__ import annotations

import asyncio
import json
import logging
import time
import urllib.request
from collections.abc import Callable, Sequence
from http.client import HTTPException
from typing import Any, Final
from urllib.error import HTTPError

from ....transport.background import start_task
from .exchange import LoginError, LoginPostponedError
from .web_token import Json, SignedToken, has_signature_of

logger = logging.getLogger(__name__)

_BYTES_MAX: Final = 1024 * 1024
_KEYS_MAX: Final = 1000
_TIMEOUT_SECONDS: Final = 5.0
_AGAIN_SECONDS: Final = 60.0
"""An unknown key is looked for at most once in this time: anybody can invent names of keys."""
_AFTER_FAILURE_SECONDS: Final = 5.0
_WAIT_SECONDS: Final = 1.0
"""How long a login waits for newer keys if one that is known fits."""


class _NoRedirect(urllib.request.HTTPRedirectHandler):
    """Another server than that in the file must not be asked."""

    def redirect_request(self, *_: Any, **__: Any) -> None:
        return None


def read_url(url: str) -> bytes:
    """Reads an address, within limits.

    :raises OSError: that is not possible
    """
    opener = urllib.request.build_opener(_NoRedirect())
    try:
        with opener.open(url, timeout=_TIMEOUT_SECONDS) as response:
            data: bytes = response.read(_BYTES_MAX + 1)
    except HTTPError as error:
        error.close()  # it holds the connection
        raise
    if len(data) > _BYTES_MAX:
        raise OSError(f"the answer has more than {_BYTES_MAX} bytes")
    return data


class KeySet:
    """The keys at one address. Lives on one event loop."""

    def __init__(
        self,
        url: str,
        refresh_s: float,
        read: Callable[[str], bytes] = read_url,
        monotonic_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._url = url
        self._refresh_s = refresh_s
        self._read = read
        self._monotonic_s = monotonic_s
        self._keys: tuple[Json, ...] = ()
        self._read_at_s = float("-inf")
        self._next_read_s = float("-inf")  # not before
        self._is_unreachable = False  # at the last attempt
        self._reading: asyncio.Task[None] | None = None

    async def check(self, token: SignedToken) -> None:
        """Checks the signature of a token.

        :raises LoginError: none of the keys has signed the token, or its key could not be looked for.
        """
        is_known = bool(self._fitting(token))
        if not is_known or self._monotonic_s() - self._read_at_s >= self._refresh_s:
            await self._refresh(_WAIT_SECONDS if is_known else None)
        if self._is_unreachable and not self._fitting(token):
            raise LoginPostponedError("the keys of the issuer cannot be read at the moment")
        if not any(has_signature_of(key, token) for key in self._fitting(token)):
            raise LoginError("the token was not signed by a key of the issuer")

    def _fitting(self, token: SignedToken) -> Sequence[Json]:
        return [key for key in self._keys if token.key_id is None or key.get("kid") == token.key_id]

    async def _refresh(self, seconds_max: float | None) -> None:
        """Waits for the keys to be read, if it is time. That goes on if the client who has caused it disconnects."""
        if self._reading is None and self._monotonic_s() >= self._next_read_s:
            self._reading = start_task(self._read_keys(), name="read-signing-keys")
        if self._reading is not None:
            await asyncio.wait({self._reading}, timeout=seconds_max)

    async def _read_keys(self) -> None:
        """Keeps the old keys if the server cannot be reached."""
        try:
            key_set = json.loads(await asyncio.to_thread(self._read, self._url))
            keys = key_set["keys"]
            self._keys = tuple(key for key in keys if isinstance(key, dict))[:_KEYS_MAX]
            self._read_at_s = self._monotonic_s()
            self._is_unreachable = False
            self._next_read_s = self._read_at_s + min(_AGAIN_SECONDS, self._refresh_s)
        except (OSError, HTTPException, ValueError, KeyError, TypeError, RecursionError) as error:
            self._next_read_s = self._monotonic_s() + _AFTER_FAILURE_SECONDS
            self._is_unreachable = True
            logger.warning("jwks_not_read url=%s error=%r", self._url, error)
        finally:
            self._reading = None
