"""Checks with an in-memory handshake that peers with the same trust store will accept a certificate."""

from __future__ import annotations

import ssl
from collections.abc import Callable

from ...proto.errors import KafkaConfigurationError
from .certificates import TlsStores
from .ssl_contexts import load_stores


def check_trust(stores: TlsStores) -> None:
    """Checks a certificate with which nodes connect to each other.

    This also notices a certificate that is good for servers only, or whose authority was replaced too early.

    :raises KafkaConfigurationError: another node would refuse the certificate
    """
    sides = []
    for protocol in (ssl.PROTOCOL_TLS_SERVER, ssl.PROTOCOL_TLS_CLIENT):
        context = ssl.SSLContext(protocol)
        context.check_hostname = False  # it has the names of a host, but which one it will be called by is not known
        context.verify_mode = ssl.CERT_REQUIRED
        load_stores(context, stores)
        sides.append(context)
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    server = sides[0].wrap_bio(to_server, to_client, server_side=True)
    client = sides[1].wrap_bio(to_client, to_server)
    waiting: list[Callable[[], None]] = [client.do_handshake, server.do_handshake]
    while waiting:
        shake = waiting.pop(0)
        try:
            shake()
        except ssl.SSLWantReadError:
            waiting.append(shake)
        except ssl.SSLCertVerificationError as error:
            trusted = "" if stores.trust_store is None else ", ".join(stores.trust_store.subjects)
            message = (
                f"other nodes would refuse this certificate ({error.verify_message}); the trust store has {trusted}"
            )
            raise KafkaConfigurationError(message + _advice(stores)) from None
        except ssl.SSLError as error:
            raise KafkaConfigurationError(f"other nodes would refuse this certificate: {error.reason}") from None


def _advice(stores: TlsStores) -> str:
    """OpenSSL may take a certificate with the subject of its issuer for a self-signed one, which Java does not."""
    own, trust = stores.key_store, stores.trust_store
    if own is not None and trust is not None and own.names.subject in trust.subjects:
        return ". Give the authority another subject than the certificates that it signs"
    return ""
