"""Lets gRPC connect to a server when the caller does not know the name in its certificate.

gRPC for Python cannot skip any check of a certificate. It can only be told what to expect. So a handshake of Python's
`ssl` finds out what the server shows:

* its name, for `ssl.endpoint.identification.algorithm=`. gRPC still checks that a trusted authority has issued it.
* its whole certificate, if there is no authority. That proves nothing about the server (`node_protection.py`).
"""

import asyncio
import logging
import socket
import ssl
import threading
import time
from typing import Any, Final, NamedTuple

from .certificates import Certificates, TlsStores
from .ssl_contexts import client_context

logger = logging.getLogger(__name__)

_TIMEOUT_S: Final = 5.0
_RECHECK_TIMEOUT_S: Final = 1.0
"""How long a caller waits for a look-up if it can go on with the result of an earlier one."""
_PAUSE_S: Final = 0.25
"""After a look-up, until the next one for that address."""


class ServerIdentity(NamedTuple):
    """The identity that a server has presented."""

    name: str | None  # None: the certificate was not checked
    certificate: bytes  # DER


class ServerIdentities:
    """The identities of the servers that one process calls. It may be used from any thread, and never blocks."""

    def __init__(self, certificates: Certificates | None) -> None:
        """Starts without any known server.

        :param certificates: they name the trusted authorities; None: any certificate is taken
        """
        self._certificates = certificates
        self._lock = threading.Lock()
        self._identities: dict[str, ServerIdentity] = {}
        self._confirmed: set[str] = set()
        self._untrusted: set[str] = set()  # logged already
        self._look_ups: dict[str, threading.Thread] = {}  # the latest ones
        self._next_look_s: dict[str, float] = {}  # infinite during a look-up
        self._context: tuple[TlsStores | None, ssl.SSLContext] | None = None

    def of(self, address: str) -> ServerIdentity | None:
        """Returns the identity that the server at host:port last presented, or None. If that is in doubt, a thread
        looks it up.
        """
        if address not in self._confirmed:
            self._maybe_look_up(address, time.monotonic())
        return self._identities.get(address)

    async def refresh(self, address: str) -> None:
        """Looks it up now. Otherwise a single call would take a server for dead that has another certificate."""
        self._maybe_look_up(address, time.monotonic() + _PAUSE_S)
        timeout_s = _RECHECK_TIMEOUT_S if address in self._identities else _TIMEOUT_S
        await asyncio.to_thread(self._look_ups[address].join, timeout_s)

    def doubt(self, address: str) -> None:
        """Marks a server's identity as unconfirmed.

        Call this when a connection has failed: the server may have another certificate now.
        """
        self._confirmed.discard(address)
        self._maybe_look_up(address, time.monotonic())

    def _maybe_look_up(self, address: str, due_by_s: float) -> None:
        with self._lock:
            if self._next_look_s.get(address, 0.0) <= due_by_s:
                self._next_look_s[address] = float("inf")
                thread = threading.Thread(target=self._look_up, args=(address,), name="server-identity", daemon=True)
                thread.start()
                self._look_ups[address] = thread

    def _look_up(self, address: str) -> None:
        host, _, port = address.rpartition(":")
        try:
            with (
                socket.create_connection((host.strip("[]"), int(port)), _TIMEOUT_S) as plain,
                self._newest_context().wrap_socket(plain) as connection,
            ):
                name = _name_in(connection.getpeercert())
                certificate = connection.getpeercert(binary_form=True)
            if certificate:
                self._identities[address] = ServerIdentity(name, certificate)
                self._confirmed.add(address)
                self._untrusted.discard(address)
        except ssl.SSLCertVerificationError as error:
            if address not in self._untrusted:
                self._untrusted.add(address)
                logger.warning("tls_connection_failed address=%s reason=%s", address, error.verify_message)
        except (OSError, ValueError) as error:  # the call fails, too
            logger.debug("server_identity_not_found address=%s error=%s", address, error)
        finally:
            self._next_look_s[address] = time.monotonic() + _PAUSE_S

    def _newest_context(self) -> ssl.SSLContext:
        stores = None if self._certificates is None else self._certificates.current
        if self._context is None or self._context[0] is not stores:
            self._context = stores, _context(self._certificates)
        return self._context[1]


def _context(certificates: Certificates | None) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT) if certificates is None else client_context(certificates)
    context.check_hostname = False
    if certificates is None:
        context.verify_mode = ssl.CERT_NONE
    context.set_alpn_protocols(["h2"])
    return context


def _name_in(certificate: Any) -> str | None:
    """Returns the server's name as gRPC chooses it: an alternative name, or the common name if it has none."""
    others = certificate.get("subjectAltName", ())
    names = [name for kind, name in others if kind == "DNS"]
    names += [f"[{name}]" if ":" in name else name for kind, name in others if kind == "IP Address"]
    names += [name for part in certificate.get("subject", ()) for key, name in part if key == "commonName"]
    return next(iter(names), None)
