"""Writes key stores in Java's formats. tests/contract/test_java_stores.py reads those of keytool itself."""

import hashlib
import re
import struct
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
    pkcs12,
)

_JKS_CIPHER = bytes.fromhex("300e060a2b060104012a021101010500")


def certificates_in(text: bytes) -> list[x509.Certificate]:
    blocks = re.findall(rb"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", text, re.DOTALL)
    return [x509.load_pem_x509_certificate(block) for block in blocks]


def as_pkcs12(password: str, key_store: bytes = b"", trusted: bytes = b"") -> bytes:
    """`key_store` is a key and its chain, and `trusted` are further certificates, both in PEM."""
    key: Any = load_pem_private_key(key_store, None) if key_store else None
    own, *issuers = certificates_in(key_store) or [None]
    others: Any = [*issuers, *certificates_in(trusted)]
    encryption = PrivateFormat.PKCS12.encryption_builder().kdf_rounds(10).build(password.encode())
    return pkcs12.serialize_key_and_certificates(b"node", key, own, others, encryption)


def as_jks(password: str, key_store: bytes = b"", trusted: bytes = b"", key_password: str | None = None) -> bytes:
    """See `as_pkcs12`."""
    entries = [_entry(2, _certificate(each)) for each in certificates_in(trusted)]
    if key_store:
        key = load_pem_private_key(key_store, None).private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
        wrapped = _der(0x30, _JKS_CIPHER + _der(0x04, _encrypted(key, key_password or password)))
        chain = list(map(_certificate, certificates_in(key_store)))
        entries.append(_entry(1, struct.pack(">I", len(wrapped)) + wrapped + struct.pack(">I", len(chain)), *chain))
    content = struct.pack(">III", 0xFEEDFEED, 2, len(entries)) + b"".join(entries)
    return content + _digest(password, b"Mighty Aphrodite" + content)


def _entry(kind: int, *parts: bytes) -> bytes:
    return struct.pack(">IH4sq", kind, 4, b"node", 0) + b"".join(parts)


def _certificate(certificate: x509.Certificate) -> bytes:
    data = certificate.public_bytes(Encoding.DER)
    return struct.pack(">H5sI", 5, b"X.509", len(data)) + data


def _der(tag: int, content: bytes) -> bytes:
    return struct.pack(">BBH", tag, 0x82, len(content)) + content


def _encrypted(key: bytes, password: str) -> bytes:
    blocks = [bytes(20)]
    while len(blocks) * 20 < len(key) + 20:
        blocks.append(_digest(password, blocks[-1]))
    text = bytes(one ^ other for one, other in zip(key, b"".join(blocks[1:]), strict=False))
    return blocks[0] + text + _digest(password, key)


def _digest(password: str, data: bytes) -> bytes:
    return hashlib.sha1(password.encode("utf-16-be") + data).digest()
