"""Checks with an in-memory handshake that peers with the same trust store will accept a certificate."""

import ssl
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding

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
    to_server = ssl.MemoryBIO()
    to_client = ssl.MemoryBIO()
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
            raise KafkaConfigurationError(message) from None
        except ssl.SSLError as error:
            raise KafkaConfigurationError(f"other nodes would refuse this certificate: {error.reason}") from None


def for_same_subject(stores: TlsStores) -> TlsStores:
    """Trusts the own certificate in place of its authority, if that has signed it under its own subject.

    Without key identifiers, OpenSSL and gRPC take such a certificate for a self-signed one, which Java does not. gRPC
    looks at only one trusted certificate of each subject, so it cannot have both.
    """
    own = stores.key_store
    trust = stores.trust_store
    if own is None or trust is None or own.names.subject not in trust.subjects:
        return stores
    with suppress(KafkaConfigurationError):
        check_trust(stores)
        return stores
    certificate = x509.load_pem_x509_certificate(own.certificate_chain)
    trusted = x509.load_pem_x509_certificates(trust.certificates)
    others = [authority for authority in trusted if authority.subject != certificate.subject]
    for authority in (authority for authority in trusted if authority not in (certificate, *others)):
        with suppress(ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
            certificate.verify_directly_issued_by(authority)
            text = b"".join(authority.public_bytes(Encoding.PEM) for authority in (certificate, *others))
            remark = (
                f"the certificate of {own.names.subject} has the subject of its authority, so nodes with another key "
                "store, and many clients, refuse it; give the authority another subject"
            )
            return TlsStores(own, replace(trust, certificates=text), remark)
    return stores
