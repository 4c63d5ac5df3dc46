"""Contexts of Python's `ssl` that use the newest certificates for each connection."""

import secrets
import ssl
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Final

from ...proto.errors import KafkaConfigurationError
from .certificates import Certificates, TlsStores
from .pem import KeyStore
from .trust import trusting_context

_TRUSTED: Final = "a certificate in the trust store"

type Configure = Callable[[ssl.SSLContext], None]
"""Sets what certificates do not say, such as versions and ciphers."""


def client_context(certificates: Certificates, configure: Configure = lambda context: None) -> ssl.SSLContext:
    """Returns a context for the next connection of a client.

    It checks the server's certificate and the name of its host.
    """
    stores = certificates.current
    with _refusals(_TRUSTED):
        context = trusting_context(ca_pem=stores.trusted_pem)
    load_stores(context, replace(stores, trust_store=None))
    configure(context)
    return context


class ServerContexts:
    """One context for each state of the certificates. Ask for the `newest` for each connection.

    One context that is switched during the handshake would not do. It remembers sessions of TLS 1.2, and a client could
    resume its own after its authority has lost the trust.
    """

    def __init__(
        self,
        certificates: Certificates,
        client_auth: ssl.VerifyMode = ssl.CERT_NONE,
        configure: Configure = lambda context: None,
    ) -> None:
        """Creates the first context.

        :param client_auth: whether clients may or must show a certificate, which a trusted authority has issued
        :raises KafkaConfigurationError: there is no key, or no trust for clients' certificates
        """
        self.certificates = certificates
        self._client_auth = client_auth
        self._configure = configure
        self._stores = certificates.current
        self._newest = self._build(self._stores)

    def newest(self) -> ssl.SSLContext:
        """Returns a context with the key and the trust of the last certificates that could be used."""
        stores = self.certificates.current
        if stores is not self._stores:
            self._stores = stores
            try:
                self._newest = self._build(stores)
            except KafkaConfigurationError as error:
                self.certificates.refuse(error)
        return self._newest

    def _build(self, stores: TlsStores) -> ssl.SSLContext:
        if stores.key_store is None:
            raise KafkaConfigurationError("a server needs a private key and a certificate; set ssl.keystore.location")
        if stores.trust_store is None and self._client_auth is not ssl.CERT_NONE:
            raise KafkaConfigurationError("to check clients' certificates, set ssl.truststore.location")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        load_stores(context, stores)
        context.verify_mode = self._client_auth
        if self._client_auth is not ssl.CERT_NONE:
            # Each session that is resumed with a ticket would get another, for longer than its certificate is valid.
            context.num_tickets = 0
            context.options |= ssl.OP_NO_TICKET
        self._configure(context)
        return context


def load_stores(context: ssl.SSLContext, stores: TlsStores) -> None:
    """Gives a context the key, the certificates and the trust of one time.

    :raises KafkaConfigurationError: OpenSSL refuses them, for example because a key is too short
    """
    if stores.trust_store is not None:
        with _refusals(_TRUSTED):
            context.load_verify_locations(cadata=stores.trust_store.certificates.decode("ascii"))
        # As in Java and gRPC, each of them is an anchor: also an issuing authority, or a client's own certificate.
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    if stores.key_store is not None:
        with _refusals(f"the certificate of {stores.key_store.names} in the key store"):
            _load_key_store(context, stores.key_store)


@contextmanager
def _refusals(loading: str) -> Iterator[None]:
    try:
        yield
    except ssl.SSLError as error:
        reason = (error.reason or str(error)).lower().replace("_", " ")
        reason = "it or its issuer is signed with SHA-1 or MD5" if error.reason == "CA_MD_TOO_WEAK" else reason
        advice = "make a new one that is signed with SHA-256, for a key of RSA with 2048 bits or of P-256"
        raise KafkaConfigurationError(f"OpenSSL refuses {loading}: {reason}; {advice}") from None


def _load_key_store(context: ssl.SSLContext, key_store: KeyStore) -> None:
    """Loads a key and its certificates into a context.

    `ssl` takes keys from files only. So it gets one for a moment, encrypted with a password that nobody else has.
    """
    from cryptography.hazmat.primitives import serialization

    password = secrets.token_bytes(24).hex().encode()
    key = serialization.load_pem_private_key(key_store.private_key, None).private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.BestAvailableEncryption(password),
    )
    with tempfile.NamedTemporaryFile(prefix="klamm-") as file:
        file.write(key + key_store.certificate_chain)
        file.flush()
        context.load_cert_chain(file.name, password=password)
