"""Reads Java's key stores, JKS and PKCS#12, as PEM text, which `pem.py` then checks like any other. Pure.

A store is recognized by its content, as Java does: many files that are named .jks are PKCS#12.

As a trust store, a file gives what Java would trust: its certificate entries, and the first certificate of each key.
The issuers behind a key are not trusted because of that.

JKS is read here, because the only package for it (pyjks) is no longer maintained.
"""

import hashlib
import hmac
import ssl
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from ...proto.errors import KafkaConfigurationError
from .names import der_elements

if TYPE_CHECKING:
    from cryptography import x509

_JKS: Final = b"\xfe\xed\xfe\xed"
_JCEKS: Final = b"\xce\xce\xce\xce"
_PKCS12_VERSION: Final = b"\x02\x01\x03"
_KEY_ENTRY: Final = 1
_CERTIFICATE_ENTRY: Final = 2
_DIGEST_BYTES: Final = 20  # SHA-1
_INTEGRITY_SALT: Final = b"Mighty Aphrodite"
"""The text that the format puts between the password and the content."""


@dataclass(frozen=True, slots=True)
class _Key:
    data: bytes  # DER: PKCS#8, which JKS wraps in a cipher of its own
    chain: Sequence[bytes]  # DER; the key's own certificate comes first


@dataclass(frozen=True, slots=True)
class _Store:
    keys: Sequence[_Key]
    trusted: Sequence[bytes]  # DER


def key_store_as_pem(data: bytes, password: str | None, key_password: str | None) -> bytes:
    """Returns the first key of a Java store, not encrypted, and its certificates. Any other data is returned as it is.

    :raises KafkaConfigurationError: a password is wrong, or the store is damaged
    """
    store = _read(data, password or key_password, "ssl.keystore.password")
    if store is None:
        return data
    if not store.keys:
        raise KafkaConfigurationError("has no private key; is this the trust store?")
    key = store.keys[0]
    plain = _decrypt_jks_key(key.data, key_password or password or "") if data.startswith(_JKS) else key.data
    return _as_pem([plain]).replace(b"CERTIFICATE-----", b"PRIVATE KEY-----") + _as_pem(key.chain)


def trust_store_as_pem(data: bytes, password: str | None) -> bytes:
    """Returns the certificates that a Java store trusts. Any other data is returned as it is.

    :raises KafkaConfigurationError: the password is wrong, or the store is damaged
    """
    store = _read(data, password, "ssl.truststore.password")
    if store is None:
        return data
    return _as_pem([*store.trusted, *(own for key in store.keys for own in key.chain[:1])])


def _as_pem(certificates: Sequence[bytes]) -> bytes:
    return "".join(map(ssl.DER_cert_to_PEM_cert, certificates)).encode()


def _read(data: bytes, password: str | None, password_setting: str) -> _Store | None:
    if data.startswith(_JCEKS):
        raise KafkaConfigurationError(
            "has the format JCEKS; convert it with `keytool -importkeystore -srckeystore FILE -srcstoretype JCEKS "
            "-destkeystore FILE.p12 -deststoretype PKCS12`"
        )
    if data.startswith(_JKS):
        read = _read_jks
    elif data.startswith(b"\x30") and _PKCS12_VERSION in data[:9]:
        read = _read_pkcs12
    else:
        return None
    try:
        return read(data, password)
    except ValueError:
        state = "is wrong" if password else "is not set"
        raise KafkaConfigurationError(f"{password_setting} {state}, or the store is damaged") from None


# --- PKCS#12 ---------------------------------------------------------------------------------------------------------


def _read_pkcs12(data: bytes, password: str | None) -> _Store:
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, pkcs12

    bundle = pkcs12.load_pkcs12(data, password.encode() if password else None)
    others = [additional.certificate for additional in bundle.additional_certs]
    keys = []
    if bundle.key is not None:
        chain = [] if bundle.cert is None else _take_chain(bundle.cert.certificate, others)
        key = bundle.key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
        keys.append(_Key(key, [certificate.public_bytes(Encoding.DER) for certificate in chain]))
    return _Store(keys, [certificate.public_bytes(Encoding.DER) for certificate in others])


def _take_chain(own: x509.Certificate, others: list[x509.Certificate]) -> list[x509.Certificate]:
    """Takes the issuers of a certificate out of `others`. One that is also an entry of its own is in there twice."""
    chain = [own]
    while chain[-1].issuer != chain[-1].subject:
        issuer = next((certificate for certificate in others if certificate.subject == chain[-1].issuer), None)
        if issuer is None:
            break
        others.remove(issuer)
        chain.append(issuer)
    return chain


# --- JKS -------------------------------------------------------------------------------------------------------------


class _Reader:
    """Reads what Java's DataOutputStream has written. Raises ValueError at the end of the data."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self._position = 0

    def take(self, size: int) -> bytes:
        start, self._position = self._position, self._position + size
        if self._position > len(self._data):
            raise ValueError("the store is truncated")
        return self._data[start : self._position]

    def number(self, size: int = 4) -> int:
        return int.from_bytes(self.take(size))

    def with_length(self, length_bytes: int = 4) -> bytes:
        return self.take(self.number(length_bytes))


def _read_jks(data: bytes, password: str | None) -> _Store:
    """Reads a store in the JKS format.

    As in Java, the store can be read without its password, which only proves that it is unchanged.
    """
    content = data[:-_DIGEST_BYTES]
    digest = data[-_DIGEST_BYTES:]
    if password and not hmac.compare_digest(digest, _digest(password, _INTEGRITY_SALT + content)):
        raise ValueError("wrong password")
    reader = _Reader(content[len(_JKS) :])
    names_types = reader.number() > 1  # the version

    def certificate() -> bytes:
        if names_types:
            reader.with_length(2)
        return reader.with_length()

    keys = []
    trusted = []
    for _ in range(reader.number()):
        kind = reader.number()
        reader.with_length(2)  # its alias
        reader.take(8)  # when it was made
        if kind == _KEY_ENTRY:
            keys.append(_Key(reader.with_length(), [certificate() for _ in range(reader.number())]))
        elif kind == _CERTIFICATE_ENTRY:
            trusted.append(certificate())
        else:
            raise ValueError("an unknown kind of entry")
    return _Store(keys, trusted)


def _decrypt_jks_key(wrapped: bytes, password: str) -> bytes:
    """Decrypts a private key of a JKS store.

    The cipher text has a salt, the key combined with a chain of digests by XOR, and a digest of the key.
    """
    try:
        (content,) = der_elements(wrapped)
        _, text = der_elements(content)
    except ValueError:
        raise KafkaConfigurationError("the private key is damaged") from None
    block = text[:_DIGEST_BYTES]
    encrypted = text[_DIGEST_BYTES:-_DIGEST_BYTES]
    check = text[-_DIGEST_BYTES:]
    stream = bytearray()
    while len(stream) < len(encrypted):
        block = _digest(password, block)
        stream += block
    key = bytes(byte ^ other for byte, other in zip(encrypted, stream, strict=False))
    if not hmac.compare_digest(check, _digest(password, key)):
        raise KafkaConfigurationError("the private key has another password; set ssl.key.password")
    return key


def _digest(password: str, data: bytes) -> bytes:
    return hashlib.sha1(password.encode("utf-16-be") + data).digest()
