"""Fetches the public keys of a token issuer (JWKS, RFC 7517), and refreshes them from time to time.

The address is in the broker's file. Nobody can set it over the network (CVE-2025-27817).
"""

import asyncio
import json
import logging
import re
import time
import urllib.request
from collections.abc import Callable, Sequence
from http.client import HTTPException
from typing import Any, Final, override
from urllib.error import HTTPError, URLError

from ....base.background import start_task
from ....transport.tls.trust import trusting_context
from .exchange import LoginError, LoginPostponedError
from .web_token import Json, SignedToken, has_signature_of

logger = logging.getLogger(__name__)

_BYTES_MAX: Final = 1024 * 1024
_KEYS_MAX: Final = 1000
_REASON_LENGTH_MAX: Final = 150
_TIMEOUT_SECONDS: Final = 5.0
_AGAIN_SECONDS: Final = 60.0
"""An unknown key is looked for at most once in this time: anybody can invent names of keys."""
_AFTER_FAILURE_SECONDS: Final = 5.0
_WAIT_SECONDS: Final = 1.0
"""How long a login waits for newer keys if one that is known fits."""


class _NoRedirect(urllib.request.HTTPRedirectHandler):
    """Another server than that in the file must not be asked."""

    @override
    def redirect_request(self, *_: Any, **__: Any) -> None:
        return None


def read_url(url: str, ca_pem: bytes | None = None) -> bytes:
    """Reads an address, within limits. It trusts the system's authorities, and those in `ca_pem`.

    :raises OSError: that is not possible
    """
    context = trusting_context(ca_pem=ca_pem, adds_system_cas=True)
    opener = urllib.request.build_opener(_NoRedirect(), urllib.request.HTTPSHandler(context=context))
    opener.addheaders = [("User-Agent", "klamm")]  # Cloudflare refuses that of urllib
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
        read: Callable[[str], bytes],
        monotonic_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._url = url
        self._refresh_s = refresh_s
        self._read = read
        self._monotonic_s = monotonic_s
        self._keys: tuple[Json, ...] = ()
        self._read_at_s = float("-inf")
        self._next_read_s = float("-inf")  # not before
        self._failure = ""  # of the last attempt
        self._reading: asyncio.Task[None] | None = None

    async def check(self, token: SignedToken) -> None:
        """Checks the signature of a token.

        :raises LoginError: none of the keys has signed the token, or its key could not be looked for.
        """
        is_known = bool(self._fitting(token))
        if not is_known or self._monotonic_s() - self._read_at_s >= self._refresh_s:
            await self._refresh(_WAIT_SECONDS if is_known else None)
        if self._failure and not self._fitting(token):
            raise LoginPostponedError("the keys of the issuer cannot be read at the moment")
        if not any(has_signature_of(key, token) for key in self._fitting(token)):
            raise LoginError("the token was not signed by a key of the issuer")

    async def why_empty(self) -> str:
        """Reads the keys if there are none and it is time. Returns why there are still none, or an empty string."""
        if not self._keys:
            await self._refresh(None)
        return "" if self._keys else f"{_without_secrets(self._url)} ({self._failure or 'it lists no keys'})"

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
            self._failure = ""
            self._next_read_s = self._read_at_s + min(_AGAIN_SECONDS, self._refresh_s)
        except (OSError, HTTPException, ValueError, KeyError, TypeError, RecursionError) as error:
            self._next_read_s = self._monotonic_s() + _AFTER_FAILURE_SECONDS
            failure = _reason(error)
            if failure != self._failure:
                logger.warning("jwks_not_read url=%s error=%s", _without_secrets(self._url), failure)
            self._failure = failure
        finally:
            self._reading = None


def _reason(error: Exception) -> str:
    """Describes a failure. Errors other than those of the network may quote the address or the response."""
    if isinstance(error, HTTPError):
        return f"HTTP {error.code}"
    if isinstance(error, OSError):
        return str(error.reason if isinstance(error, URLError) else error)[:_REASON_LENGTH_MAX] or type(error).__name__
    return f"no usable keys: {type(error).__name__}"


def _without_secrets(url: str) -> str:
    """Removes the login and the query."""
    return re.sub(r"(?<=//)[^/]*@|[?#].*", "", url)
