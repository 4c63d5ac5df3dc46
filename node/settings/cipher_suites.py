"""`ssl.cipher.suites`: Java has one list for all versions of TLS, and OpenSSL other names and a list for each.

Python cannot tell OpenSSL which suites of TLS 1.3 to offer. So the suite is checked when the handshake is done.
"""

import re
import ssl
from dataclasses import dataclass
from typing import Final, override

_PREFERRED: Final = "TLS_AES_256_GCM_SHA384"
"""OpenSSL chooses it if the client has it, as nearly all do. It is the strongest, and is always accepted."""
_OF_TLS_1_3: Final = frozenset({_PREFERRED, "TLS_AES_128_GCM_SHA256", "TLS_CHACHA20_POLY1305_SHA256"})
_JAVA_SUITE: Final = re.compile(
    r"TLS_(?P<exchange>ECDHE_ECDSA|ECDHE_RSA|DHE_RSA)_WITH_(?:AES_(?P<bits>128|256)_GCM|CHACHA20_POLY1305)_SHA(256|384)"
)


@dataclass(frozen=True, slots=True)
class CipherSuites:
    """A choice of suites. Without any, OpenSSL's safe ones apply."""

    of_tls_1_2: str = ""  # as OpenSSL takes them
    of_tls_1_3: frozenset[str] = frozenset()
    left_out: tuple[str, ...] = ()  # Java's names of suites that are no longer safe

    @classmethod
    def parse(cls, text: str) -> CipherSuites:
        """Reads Java's names, or OpenSSL's.

        :raises ValueError: OpenSSL knows none of them
        """
        names = {name.strip() for name in text.split(",") if name.strip()}
        older = {name: _openssl_name(name) for name in sorted(names - _OF_TLS_1_3)}
        suites = cls(
            ":".join(filter(None, older.values())),
            _OF_TLS_1_3 & names,
            tuple(name for name, own in older.items() if own is None),
        )
        if suites.of_tls_1_2:
            try:
                ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).set_ciphers(suites.of_tls_1_2)
            except ssl.SSLError:
                raise ValueError("has no cipher suite that OpenSSL knows") from None
        return suites

    @property
    def is_chosen(self) -> bool:
        """False if the default applies."""
        return bool(self.of_tls_1_2 or self.of_tls_1_3)

    @property
    def excludes_tls_1_2(self) -> bool:
        """True if all chosen suites are of TLS 1.3."""
        return self.is_chosen and not self.of_tls_1_2

    @property
    def remarks(self) -> list[str]:
        """Where the listener differs from the list."""
        remarks = [f"these are not safe, and are not offered: {', '.join(self.left_out)}"] if self.left_out else []
        if self.of_tls_1_3 and _PREFERRED not in self.of_tls_1_3:
            remarks.append(f"{_PREFERRED}, which is stronger, is accepted as well")
        return remarks

    def configure(self, context: ssl.SSLContext) -> None:
        """Makes a server's context refuse all others."""
        if self.of_tls_1_2:
            context.set_ciphers(self.of_tls_1_2)
        if self.excludes_tls_1_2:
            context.minimum_version = ssl.TLSVersion.TLSv1_3
        refused = _OF_TLS_1_3 - self.of_tls_1_3 - {_PREFERRED}
        if self.of_tls_1_3 and refused:
            context.sslobject_class = _refusing(refused)


def _refusing(refused: frozenset[str]) -> type[ssl.SSLObject]:
    class Refusing(ssl.SSLObject):
        @override
        def do_handshake(self) -> None:
            super().do_handshake()
            suite = self.cipher()
            if suite is not None and suite[0] in refused:
                raise ssl.SSLError(f"{suite[0]} is not in ssl.cipher.suites")

    return Refusing


def _openssl_name(name: str) -> str | None:
    match = _JAVA_SUITE.fullmatch(name)
    if match is None:
        return None if name.startswith(("TLS_", "SSL_")) else name
    exchange = match["exchange"].replace("_", "-")
    return f"{exchange}-AES{match['bits']}-GCM-SHA{match[3]}" if match["bits"] else f"{exchange}-CHACHA20-POLY1305"
