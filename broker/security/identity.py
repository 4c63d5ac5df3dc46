"""The identity of a client: its principal, and the host that it connects from."""

from dataclasses import dataclass
from typing import Final

from ...cluster.security.acls import ANONYMOUS, normal_host
from ...node.security.principal_rules import PrincipalRule, user_name
from ...transport.tls.names import certificate_subject
from .sasl.exchange import LoginError


@dataclass(frozen=True, slots=True)
class ClientIdentity:
    """One connection's client. A new login makes a new one, so nothing that was found out for the old one stays."""

    principal: str = ANONYMOUS  # "User:ann"
    host: str = ""  # in the form of `normal_host`, as access control entries have it
    is_local_operator: bool = False  # connects through a socket that only the user of the nodes can enter

    @property
    def user(self) -> str:
        """The name without its type, as quotas have it."""
        return self.principal.partition(":")[2]

    @property
    def owner(self) -> str:
        """Whose share of the memory the client uses: that of its principal, or without a login that of its address."""
        return self.host if self.principal == ANONYMOUS else self.principal


NOBODY: Final = ClientIdentity()
"""Has not logged in, from an unknown address."""


def identify(host: str, certificate: bytes | None, rules: tuple[PrincipalRule, ...]) -> ClientIdentity:
    """Identifies a client that has connected, as the user that its certificate names if it has shown one (KIP-371).

    :raises LoginError: the certificate cannot be read, or no rule has a name for it
    """
    host = normal_host(host)
    if certificate is None:
        return ClientIdentity(host=host)
    try:
        subject = certificate_subject(certificate)
    except ValueError as error:
        raise LoginError(f"the certificate cannot be read: {error}") from None
    user = user_name(rules, subject)
    if not user:
        raise LoginError(f"ssl.principal.mapping.rules has no name for the certificate of {subject[:200]!r}")
    return ClientIdentity(f"User:{user}", host)
