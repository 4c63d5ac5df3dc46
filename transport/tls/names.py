"""The names in a certificate: its subject, written as Apache Kafka writes it, and its alternative names. Pure."""

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final, override

if TYPE_CHECKING:
    from cryptography import x509

_KEYWORDS: Final = {
    "2.5.4.3": "CN",
    "2.5.4.6": "C",
    "2.5.4.7": "L",
    "2.5.4.8": "ST",
    "2.5.4.9": "STREET",
    "2.5.4.10": "O",
    "2.5.4.11": "OU",
    "0.9.2342.19200300.100.1.25": "DC",
    "0.9.2342.19200300.100.1.1": "UID",
}
"""RFC 2253, section 2.3. Any other attribute is written with its number and its encoded value."""
_ESCAPED: Final = frozenset(',=+<>#;"\\')
_SPACE: Final = "\\ "
"""At the beginning and the end of a value, spaces are escaped, too."""
_PEM: Final = b"-----BEGIN"


@dataclass(frozen=True, slots=True)
class CertificateNames:
    """The subject and the alternative names of a certificate."""

    subject: str
    """Its whole subject by RFC 2253, such as "CN=broker-3,OU=Search,O=Example". This is Kafka's principal."""
    dns: tuple[str, ...] = ()
    ips: tuple[str, ...] = ()
    uris: tuple[str, ...] = ()

    @override
    def __str__(self) -> str:
        return self.subject or ", ".join((*self.dns, *self.ips, *self.uris)) or "a certificate without names"


def certificate_names(data: bytes) -> CertificateNames:
    """Returns the names in one certificate, as PEM or DER.

    Python's `getpeercert(binary_form=True)` gives DER, gRPC gives PEM.

    :raises ValueError: this is no certificate
    """
    return names_of(_load(data))


def certificate_subject(data: bytes) -> str:
    """Returns the subject alone, also of a certificate whose alternative names cannot be read.

    :raises ValueError: as above
    """
    return subject_of(_load(data).subject)


def _load(data: bytes) -> x509.Certificate:
    from cryptography import x509

    if data.lstrip().startswith(_PEM):
        return x509.load_pem_x509_certificate(data)
    return x509.load_der_x509_certificate(data)


def names_of(certificate: x509.Certificate) -> CertificateNames:
    """Returns the subject and the alternative names of a certificate.

    :raises ValueError: an extension cannot be read.
    """
    from cryptography import x509

    subject = subject_of(certificate.subject)
    try:
        others = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return CertificateNames(subject)
    return CertificateNames(
        subject,
        dns=tuple(others.get_values_for_type(x509.DNSName)),
        ips=tuple(map(str, others.get_values_for_type(x509.IPAddress))),
        uris=tuple(others.get_values_for_type(x509.UniformResourceIdentifier)),
    )


def subject_of(name: x509.Name) -> str:
    """Returns the text of a subject or issuer by RFC 2253: the last part comes first."""
    return ",".join("+".join(map(_attribute, part)) for part in reversed(list(name.rdns)))


def _attribute(attribute: x509.NameAttribute[Any]) -> str:
    """Returns one attribute as Java writes it, so that ACLs of Apache Kafka fit."""
    number = attribute.oid.dotted_string
    keyword = _KEYWORDS.get(number)
    if keyword is None or not isinstance(attribute.value, str):
        return f"{keyword or number}=#{_encoded_value(attribute).hex()}"
    value = attribute.value.strip(" ")
    before, _, after = attribute.value.partition(value) if value else (attribute.value, "", "")
    text = "".join(f"\\{character}" if character in _ESCAPED else character for character in value)
    return f"{keyword}={_SPACE * len(before)}{text}{_SPACE * len(after)}"


def _encoded_value(attribute: x509.NameAttribute[Any]) -> bytes:
    """Returns the attribute's value in DER: the last of the elements name > set > attribute > (number, value)."""
    from cryptography import x509

    data: bytes = x509.Name([attribute]).public_bytes()
    for _ in range(3):
        data = data[_content_start(data) :]
    return data[_content_start(data) + data[1] :]  # behind the number, which is never longer than 127 bytes


def der_elements(data: bytes) -> list[bytes]:
    """Returns the contents of the DER elements that follow each other in `data`.

    :raises ValueError: one is truncated
    """
    contents = []
    while data:
        start = _content_start(data) if len(data) > 1 else 2
        end = start + int.from_bytes(data[2:start] or data[1:2])
        if end > len(data):
            raise ValueError("a DER element is truncated")
        contents.append(data[start:end])
        data = data[end:]
    return contents


def _content_start(data: bytes) -> int:
    """Returns the number of bytes before the content of a DER element: a type and a length, which may have a length of
    its own.
    """
    return 2 + (data[1] & 0x7F if data[1] & 0x80 else 0)
