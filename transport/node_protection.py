"""Protects the calls between nodes with the stores and passwords that a file of Apache Kafka has for that purpose.

    SSL             TLS with the listener's stores. Callers show their certificate if it is good for that.
    SASL_SSL        the same, and each call has a token that is derived from the node's user and password.
    SASL_PLAINTEXT  TLS with a key that each process makes for itself, and a token that is good for this key alone.

As in Kafka, this keeps outsiders away, but does not tell one node from another. For that, see `node_identity.py`.

With SASL_PLAINTEXT, a caller takes any certificate, so as in Kafka it does not know who answers. But the token that a
false server gets is bound to that server's certificate (as in RFC 5929), and no node accepts it. A key that is derived
from the password would prove more, and would let anyone who connects guess the password offline.
"""

import hashlib
import hmac
import ssl
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cache
from typing import TYPE_CHECKING, Final, NamedTuple

from .tls.certificates import Certificates, TlsFiles, TlsStores

if TYPE_CHECKING:
    from .tls.server_identities import ServerIdentities

_ANONYMOUS_HOST: Final = "klamm-node"
_TOKEN_ITERATIONS: Final = 4096
"""As for SCRAM: a false server that gets a token has the same work to guess the password."""
_CENTURY_DAYS: Final = 36_500
_DAY_S: Final = 86_400


class CallerSide(NamedTuple):
    """The settings for opening a channel to one server."""

    stores: TlsStores
    token: str | None = None
    server_name: str | None = None  # what the server's certificate must name; None: its host


@dataclass(frozen=True, slots=True)
class NodeProtection:
    """The protection of calls to brokers or to controllers: the credentials to present, and those to accept."""

    certificates: Certificates
    requires_certificate: bool = False
    is_node: Callable[[str], bool] | None = None  # by the subject of a certificate; None: each trusted one is
    token: str | None = field(default=None, repr=False)  # None: without SASL
    accepted_tokens: tuple[str, ...] = field(default=(), repr=False)
    servers: ServerIdentities | None = None  # None: the certificate of each server must name its host
    is_anonymous: bool = False  # True: the certificates of servers are not verified
    ignores_numbers: bool = False  # True: `is_node` also takes a subject that differs from this node's in numbers

    def caller_side(self, address: str, stores: TlsStores) -> CallerSide:
        """Returns the settings for the node at this address. `stores` are those of `certificates`."""
        server = None if self.servers is None else self.servers.of(address)
        if not self.is_anonymous:
            return CallerSide(stores, self.token, None if server is None else server.name)
        from .tls.pem import TrustStore

        # Until the server's certificate is known, no other process can complete a handshake.
        certificate = _own_certificate() if server is None else server.certificate
        trust = TrustStore(ssl.DER_cert_to_PEM_cert(certificate).encode(), (), float("inf"), float("inf"))
        return CallerSide(TlsStores(None, trust), self.token and _bound(self.token, certificate), _ANONYMOUS_HOST)

    def why_refused(self, subject: str | None, token: str) -> str | None:
        """Returns why a caller is no node; None if it is one. TLS has checked its certificate, if one is required."""
        if self.token is not None:
            if not any(hmac.compare_digest(token.encode(), accepted.encode()) for accepted in self.accepted_tokens):
                return "the caller has neither the user and password of this node, nor those of a super user"
        elif self.is_node is not None and not (subject is not None and self.is_node(subject)):
            return f"{subject!r} is neither the subject of this node's certificate, nor in super.users"
        return None


def login_token(user: str, password: str) -> str:
    """Returns the token that a node sends in place of its password, which would also work at client listeners."""
    salt = b"klamm node\0" + user.encode()
    return hashlib.pbkdf2_hmac("sha256", password.encode(), salt, _TOKEN_ITERATIONS).hex()


def without_authority(tokens: tuple[str, ...]) -> NodeProtection:
    """Returns protection for nodes that have passwords and no certificates.

    `tokens` are those of `login_token`, this node's first.
    """
    from .tls.server_identities import ServerIdentities

    accepted = tuple(_bound(token, _own_certificate()) for token in tokens)
    return NodeProtection(
        _own_key(), token=tokens[0], accepted_tokens=accepted, servers=ServerIdentities(None), is_anonymous=True
    )


def stores_for_nobody() -> TlsFiles:
    """Returns stores that keep a listener closed. They trust only a key that never leaves this process."""
    return TlsFiles(_own_key().files.key_store, _own_key().files.key_store)


def _bound(token: str, certificate: bytes) -> str:
    """Returns a token that only the server with this certificate (DER) accepts."""
    return hmac.digest(token.encode(), certificate, "sha256").hex()


@cache
def _own_key() -> Certificates:
    """Returns this process's own key and certificate, which no trusted authority has signed.

    It is valid from 1970 on, so that no clock matters.
    """
    from .tls.authority import CertificateAuthority

    authority = CertificateAuthority.create("Anybody", _DAY_S, days=2 * _CENTURY_DAYS)
    own = authority.issue(_ANONYMOUS_HOST, hosts=[_ANONYMOUS_HOST], days=2 * _CENTURY_DAYS)
    return Certificates(TlsFiles((own.decode(),)))


def _own_certificate() -> bytes:
    key_store = _own_key().last_seen.key_store
    assert key_store is not None
    return ssl.PEM_cert_to_DER_cert(key_store.certificate_chain.decode())
