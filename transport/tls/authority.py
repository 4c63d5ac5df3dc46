"""A small certificate authority (CA): for clusters whose owners have none, and for tests."""

import ipaddress
import re
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Final

from ...proto.errors import KafkaConfigurationError
from .pem import read_key_store
from .real_datetime import real_datetime

if TYPE_CHECKING:
    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey
    from cryptography.hazmat.primitives.asymmetric.rsa import RSAPrivateKey

    type IssuerKey = EllipticCurvePrivateKey | RSAPrivateKey

AUTHORITY_DAYS: Final = 3_650
CERTIFICATE_DAYS: Final = 365
_CLOCKS_DIFFER: Final = timedelta(hours=1)
_NAME_LENGTH_MAX: Final = 64  # X.520
_HOST_NAME: Final = re.compile(r"(\*\.)?[\w-]+(\.[\w-]+)*", re.ASCII)


class CertificateAuthority:
    """Issues certificates for servers and clients. Its own certificate is what others must trust."""

    def __init__(self, key_store: bytes, now_s: float, password: str | None = None) -> None:
        """Takes one that was created before.

        :param key_store: its private key and certificate in PEM
        :raises KafkaConfigurationError: it cannot be used
        """
        from cryptography import x509
        from cryptography.hazmat.primitives.asymmetric import ec, rsa
        from cryptography.hazmat.primitives.serialization import load_pem_private_key

        store = read_key_store(key_store, password, now_s)
        self.key_store: Final = store.private_key + store.certificate_chain
        self.names: Final = store.names
        self.expires_at_s: Final = store.expires_at_s
        self.certificate: Final = store.certificate_chain
        """PEM, for the trust stores of others."""
        key = load_pem_private_key(store.private_key, None)
        if not isinstance(key, ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey):
            raise KafkaConfigurationError("the key of an authority (CA) must be RSA or EC")
        self._key: IssuerKey = key
        self._certificate = x509.load_pem_x509_certificate(store.certificate_chain)
        self._now = datetime.fromtimestamp(now_s, UTC)
        if not _is_authority(self._certificate):
            raise KafkaConfigurationError(f"the certificate of {store.names} is none of an authority (CA)")

    @classmethod
    def create(
        cls, name: str, now_s: float, *, uris: Sequence[str] = (), days: int = AUTHORITY_DAYS
    ) -> CertificateAuthority:
        """Makes a new one, with a new key."""
        from cryptography import x509

        key = _new_key()
        subject = _name(name)
        builder = _builder(subject, subject, key, datetime.fromtimestamp(now_s, UTC), days)
        builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        builder = builder.add_extension(_key_usage(is_authority=True), critical=True)
        if uris:
            others = map(x509.UniformResourceIdentifier, uris)
            builder = builder.add_extension(x509.SubjectAlternativeName(others), critical=False)
        return cls(_key_store(key, builder, key), now_s)

    def issue(
        self,
        name: str,
        *,
        hosts: Sequence[str] = (),
        uris: Sequence[str] = (),
        days: int = CERTIFICATE_DAYS,
        is_client: bool = True,
    ) -> bytes:
        """Returns a new key and its certificate in PEM: a key store for a server, a client, or both in one.

        :param name: the common name (CN) of the subject
        :param hosts: host names and addresses at which a server is reached
        :param is_client: False if its owner must not be able to log in with it
        """
        from cryptography import x509
        from cryptography.x509.oid import ExtendedKeyUsageOID

        key = _new_key()
        builder = _builder(_name(name), self._certificate.subject, key, self._now, days)
        builder = builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        builder = builder.add_extension(_key_usage(is_authority=False), critical=True)
        usages = [ExtendedKeyUsageOID.SERVER_AUTH, *([ExtendedKeyUsageOID.CLIENT_AUTH] if is_client else [])]
        builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
        builder = builder.add_extension(issuer, critical=False)
        others = [*map(_host, hosts), *map(x509.UniformResourceIdentifier, uris)]
        if others:
            builder = builder.add_extension(x509.SubjectAlternativeName(others), critical=False)
        return _key_store(key, builder, self._key)


def _is_authority(certificate: x509.Certificate) -> bool:
    from cryptography import x509

    try:
        is_authority: bool = certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except x509.ExtensionNotFound:
        return False
    return is_authority


def _new_key() -> EllipticCurvePrivateKey:
    from cryptography.hazmat.primitives.asymmetric import ec

    return ec.generate_private_key(ec.SECP256R1())


def _name(text: str) -> x509.Name:
    from cryptography import x509
    from cryptography.x509.oid import NameOID

    if not 0 < len(text) <= _NAME_LENGTH_MAX:
        raise KafkaConfigurationError(f"{text!r}: a name must have 1 to {_NAME_LENGTH_MAX} characters")
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])


def _host(text: str) -> x509.GeneralName:
    from cryptography import x509

    try:
        return x509.IPAddress(ipaddress.ip_address(text.strip("[]")))
    except ValueError:
        pass
    if not _HOST_NAME.fullmatch(text):
        raise KafkaConfigurationError(
            f"{text!r}: must be a host name or an address, without a port; write others than ASCII as xn--..."
        )
    return x509.DNSName(text)


def _builder(
    subject: x509.Name, issuer: x509.Name, key: EllipticCurvePrivateKey, now: datetime, days: int
) -> x509.CertificateBuilder:
    from cryptography import x509

    public_key = key.public_key()
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(public_key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _CLOCKS_DIFFER)
        .not_valid_after(now + timedelta(days=days))
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(public_key), critical=False)
    )


def _key_usage(*, is_authority: bool) -> x509.KeyUsage:
    from cryptography import x509

    return x509.KeyUsage(
        digital_signature=True,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=is_authority,
        crl_sign=is_authority,
        encipher_only=False,
        decipher_only=False,
    )


def _key_store(key: EllipticCurvePrivateKey, builder: x509.CertificateBuilder, issuer_key: IssuerKey) -> bytes:
    from cryptography.hazmat.primitives import hashes, serialization

    with real_datetime():
        certificate = builder.sign(issuer_key, hashes.SHA256())
    private: bytes = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    public: bytes = certificate.public_bytes(serialization.Encoding.PEM)
    return private + public
