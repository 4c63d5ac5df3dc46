"""Checks keys and certificates in PEM text before anything uses them, so that a mistake gets a clear error message.

Pure: bytes in, a key store or a trust store out. The words are Kafka's (KIP-651):

    key store    a private key, its certificate, and the certificates of those who issued it, in this order
    trust store  the certificates of the authorities (CAs) that the other side may come from: one, or several
"""

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from itertools import pairwise
from typing import TYPE_CHECKING, Final

from ...proto.errors import KafkaConfigurationError
from .names import CertificateNames, names_of, subject_of
from .real_datetime import real_datetime

if TYPE_CHECKING:
    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes

_BLOCK: Final = re.compile(rb"-----BEGIN ([A-Z0-9 ]{1,40})-----.*?-----END \1-----", re.DOTALL)
_CERTIFICATE_LABELS: Final = (b"CERTIFICATE", b"X509 CERTIFICATE")


@dataclass(frozen=True, slots=True)
class KeyStore:
    """This side's certificate chain and private key."""

    private_key: bytes = field(repr=False)
    """PEM (PKCS#8), decrypted."""
    certificate_chain: bytes = field(repr=False)
    """PEM. The certificate for the key comes first."""
    names: CertificateNames
    expires_at_s: float
    """Unix time at which the first certificate of the chain expires."""
    lifetime_s: float
    """For how long that certificate was issued."""
    key_type: str = ""
    """The algorithm of the key, such as "RSA" or "secp256r1" (a curve)."""


@dataclass(frozen=True, slots=True)
class TrustStore:
    """The certificate authorities that this side trusts."""

    certificates: bytes = field(repr=False)
    """PEM, without those that have expired."""
    subjects: tuple[str, ...]
    expires_at_s: float
    """Unix time at which the last of them expires, or the one that has issued this side's own certificate.

    While a CA is being replaced, there are two.
    """
    lifetime_s: float
    """For how long that certificate was issued."""


def read_key_store(data: bytes, password: str | None, now_s: float, may_be_expired: bool = False) -> KeyStore:
    """Reads and checks a private key and its certificates in PEM.

    :raises KafkaConfigurationError: it cannot be used; says what to do, and nothing of the key.
    """
    keys, certificates = _blocks(data)
    if len(keys) != 1:
        raise KafkaConfigurationError(f"must have one private key, and has {len(keys) or 'none'}")
    if not certificates:
        raise KafkaConfigurationError("has a private key, but no certificate; add it behind the key")
    key = _load_key(keys[0], password)
    chain = _load_certificates(certificates)
    _check_owner(key, chain)
    for number, (certificate, issuer) in enumerate(pairwise(chain), start=2):
        if certificate.issuer != issuer.subject:
            raise KafkaConfigurationError(
                f"certificate {number} ({names_of(issuer)}) did not issue the one before it ({names_of(certificate)}); "
                "behind the key must come its certificate, and then that of each issuer"
            )
    _check_time(chain[0], now_s, may_be_expired)
    expires_at_s, lifetime_s = min(map(_validity, chain))
    from cryptography.hazmat.primitives import serialization

    return KeyStore(
        private_key=key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        ),
        certificate_chain=_joined(certificates),
        names=names_of(chain[0]),
        expires_at_s=expires_at_s,
        lifetime_s=lifetime_s,
        key_type=_key_type(key),
    )


def read_trust_store(data: bytes, now_s: float, may_be_expired: bool = False) -> TrustStore:
    """Reads and checks trusted certificates in PEM.

    :raises KafkaConfigurationError: it cannot be used; says what to do.
    """
    _, texts = _blocks(data)
    if not texts:
        raise KafkaConfigurationError("has no certificate; it must have that of each authority (CA) to trust")
    loaded = _load_certificates(texts)
    ends = [_time(certificate, "not_valid_after") for certificate in loaded]
    valid = [number for number, end in enumerate(ends) if end > now_s]
    valid = list(range(len(ends))) if may_be_expired and not valid else valid  # TLS then refuses all that they issued
    if not valid:
        raise KafkaConfigurationError(
            f"the certificate of {names_of(loaded[0])} has expired at {_shown(max(ends))}; add that of the new CA"
        )
    expires_at_s, lifetime_s = max(map(_validity, loaded))
    return TrustStore(
        certificates=_joined([texts[number] for number in valid]),
        subjects=tuple(str(names_of(loaded[number])) for number in valid),
        expires_at_s=expires_at_s,
        lifetime_s=lifetime_s,
    )


def issuer_validity(key_store: KeyStore, trust_store: TrustStore) -> tuple[float, float] | None:
    """Returns the expiry and the lifetime of the trusted authority that has issued a key store, or None if none has.

    An old and a new authority often have the same subject, so only the signature tells them apart.
    """
    from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm

    last_of_chain = _load_certificates(_blocks(key_store.certificate_chain)[1])[-1]
    ends = []
    for authority in _load_certificates(_blocks(trust_store.certificates)[1]):
        with suppress(ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
            last_of_chain.verify_directly_issued_by(authority)
            ends.append(_validity(authority))
    return max(ends, default=None)


def read_certificates(data: bytes) -> list[tuple[CertificateNames, str, float]]:
    """Returns the names, the issuer's subject and the Unix time of expiry of each certificate in a text.

    :raises KafkaConfigurationError: there is none, or one cannot be read
    """
    _, texts = _blocks(data)
    if not texts:
        raise KafkaConfigurationError("has no certificate")
    return [
        (names_of(certificate), subject_of(certificate.issuer), _time(certificate, "not_valid_after"))
        for certificate in _load_certificates(texts)
    ]


def _blocks(data: bytes) -> tuple[list[bytes], list[bytes]]:
    """Returns the private keys and the certificates in a text. Anything between them is a comment."""
    keys: list[bytes] = []
    certificates: list[bytes] = []
    for block in _BLOCK.finditer(data):
        if block[1].endswith(b"PRIVATE KEY"):
            keys.append(block[0])
        elif block[1] in _CERTIFICATE_LABELS:
            certificates.append(block[0])
    return keys, certificates


def _load_key(text: bytes, password: str | None) -> PrivateKeyTypes:
    from cryptography.exceptions import UnsupportedAlgorithm
    from cryptography.hazmat.primitives.serialization import load_pem_private_key

    is_encrypted = b"ENCRYPTED" in text
    if is_encrypted and not password:
        raise KafkaConfigurationError("the private key is encrypted; set ssl.key.password")
    try:
        return load_pem_private_key(text, password.encode() if is_encrypted and password else None)
    except ValueError, TypeError, UnsupportedAlgorithm:  # its text may quote the key
        reason = "ssl.key.password is wrong, or the key is damaged" if is_encrypted else "the private key is damaged"
        raise KafkaConfigurationError(reason) from None


def _key_type(key: PrivateKeyTypes) -> str:
    from cryptography.hazmat.primitives.asymmetric import ec, rsa

    if isinstance(key, ec.EllipticCurvePrivateKey):
        curve: str = key.curve.name
        return curve
    return "RSA" if isinstance(key, rsa.RSAPrivateKey) else type(key).__name__.strip("_").removesuffix("PrivateKey")


def _load_certificates(texts: Sequence[bytes]) -> list[x509.Certificate]:
    from cryptography import x509

    loaded = []
    for number, text in enumerate(texts, start=1):
        try:
            loaded.append(x509.load_pem_x509_certificate(text))
        except ValueError as error:
            raise KafkaConfigurationError(f"certificate {number} cannot be read: {error}") from None
    return loaded


def _check_owner(key: PrivateKeyTypes, chain: Sequence[x509.Certificate]) -> None:
    from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

    def encoded(owner: PrivateKeyTypes | x509.Certificate) -> bytes:
        key_info: bytes = owner.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
        return key_info

    own = encoded(key)
    fitting = [number for number, certificate in enumerate(chain, start=1) if encoded(certificate) == own]
    if not fitting:
        raise KafkaConfigurationError(f"the private key does not belong to the certificate of {names_of(chain[0])}")
    if fitting[0] != 1:
        raise KafkaConfigurationError(f"the private key belongs to certificate {fitting[0]}; put this one first")


def _validity(certificate: x509.Certificate) -> tuple[float, float]:
    """Returns the Unix time at which a certificate expires, and its lifetime in seconds."""
    end_s = _time(certificate, "not_valid_after")
    return end_s, end_s - _time(certificate, "not_valid_before")


def _check_time(certificate: x509.Certificate, now_s: float, may_be_expired: bool) -> None:
    begin, end = _time(certificate, "not_valid_before"), _time(certificate, "not_valid_after")
    if end <= now_s and not may_be_expired:
        raise KafkaConfigurationError(f"the certificate of {names_of(certificate)} has expired at {_shown(end)}")
    if begin > now_s:
        raise KafkaConfigurationError(
            f"the certificate of {names_of(certificate)} is valid from {_shown(begin)} on; is the clock right?"
        )


def _time(certificate: x509.Certificate, name: str) -> float:
    """Returns a time of a certificate as Unix time.

    Since version 42, cryptography has a second property for each time, which names the time zone.
    """
    with real_datetime():
        time: datetime = getattr(certificate, f"{name}_utc", None) or getattr(certificate, name)
    return time.replace(tzinfo=UTC).timestamp()


def _joined(texts: Sequence[bytes]) -> bytes:
    return b"".join(text + b"\n" for text in texts)


def _shown(time_s: float) -> str:
    return datetime.fromtimestamp(time_s, UTC).strftime("%Y-%m-%d %H:%M UTC")
