"""Remembers the addresses of other nodes, so that a connection can be opened again while the name servers are down.

gRPC looks a name up for each new connection, and does not say which address it has found. So a thread looks the name
up too. The remembered addresses are used only while the name servers do not answer. If they answer that the name does
not exist, as while a pod restarts, the addresses are forgotten.
"""

import logging
import math
import socket
import threading
import time
from typing import Final

logger = logging.getLogger(__name__)

PATIENCE_S: Final = 0.25
"""A look-up that takes longer counts as unanswered until it ends. A resolver gives up only after many seconds."""
_PAUSE_S: Final = 0.25
"""After a look-up, until the next one for that name."""


class KnownAddresses:
    """The addresses of one host name. It may be used from any thread, and never blocks."""

    def __init__(self, host: str) -> None:
        self._host = host
        self._lock = threading.Lock()
        self._addresses: tuple[str, ...] = ()
        self._has_failed = False  # no name server has answered the last look-up
        self._began_s = math.inf  # of the look-up that is under way
        self._next_look_up_s = -math.inf

    @property
    def is_known(self) -> bool:
        """True if there is an address to fall back on."""
        return bool(self._addresses)

    def look_up(self) -> None:
        """Begins a look-up in the background, unless one is under way or has just ended."""
        with self._lock:
            if time.monotonic() < self._next_look_up_s:
                return
            self._next_look_up_s = math.inf
            self._began_s = time.monotonic()
        threading.Thread(target=self._look_up, name="name-look-up", daemon=True).start()

    def fallback(self, port: str) -> str | None:
        """Returns a gRPC target with the last known addresses if the name servers do not answer, and None otherwise."""
        addresses = self._addresses
        if not addresses or not self._is_unanswered():
            return None
        # One target cannot mix the two versions of IP.
        if version_4 := [f"{address}:{port}" for address in addresses if ":" not in address]:
            return f"ipv4:{','.join(version_4)}"
        return "ipv6:" + ",".join(f"[{address}]:{port}" for address in addresses)

    def _is_unanswered(self) -> bool:
        return self._has_failed or time.monotonic() - self._began_s >= PATIENCE_S

    def _look_up(self) -> None:
        try:
            results = socket.getaddrinfo(self._host, None, type=socket.SOCK_STREAM)
            self._addresses = tuple(sorted({str(result[4][0]) for result in results}))
            self._has_failed = False
        except (OSError, ValueError) as error:  # the latter: a name that cannot exist
            has_failed = isinstance(error, socket.gaierror) and error.errno == socket.EAI_AGAIN
            if not has_failed:
                self._addresses = ()
            elif self._addresses and not self._has_failed:
                logger.warning("name_servers_unreachable host=%s using=%s", self._host, ",".join(self._addresses))
            self._has_failed = has_failed
        finally:
            self._began_s = math.inf
            self._next_look_up_s = time.monotonic() + _PAUSE_S


_by_host: Final[dict[str, KnownAddresses]] = {}


def known_addresses(host: str) -> KnownAddresses:
    """Returns what this process knows about a host name. Channels come and go, so they all share it."""
    return _by_host.setdefault(host, KnownAddresses(host))
