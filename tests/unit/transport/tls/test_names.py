"""Subjects are written as Java's X500Principal does for RFC 2253, because Kafka's ACLs name users that way."""

import datetime

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID
from klamm.transport.tls.names import CertificateNames, certificate_names

NOW = datetime.datetime(2026, 12, 1)
type Part = list[tuple[x509.ObjectIdentifier, str]]


def names(*parts: Part) -> CertificateNames:
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name(
        [
            x509.RelativeDistinguishedName([x509.NameAttribute(number, value) for number, value in part])
            for part in parts
        ]
    )
    builder = x509.CertificateBuilder().subject_name(subject).issuer_name(subject).public_key(key.public_key())
    builder = builder.serial_number(1).not_valid_before(NOW).not_valid_after(NOW + datetime.timedelta(days=1))
    certificate = builder.sign(key, hashes.SHA256())
    found = certificate_names(certificate.public_bytes(serialization.Encoding.DER))
    assert certificate_names(certificate.public_bytes(serialization.Encoding.PEM)) == found
    return found


@pytest.mark.parametrize(
    ("value", "text"),
    [
        ("plain", "plain"),
        ("Example, Inc.", "Example\\, Inc."),
        ('a+b=c;d<e>f#g"h\\i', 'a\\+b\\=c\\;d\\<e\\>f\\#g\\"h\\\\i'),
        (" two  inner ", "\\ two  inner\\ "),
        ("  ", "\\ \\ "),
        ("Zürich", "Zürich"),
    ],
)
def test_special_characters_are_escaped(value: str, text: str) -> None:
    assert names([(NameOID.COMMON_NAME, value)]).subject == f"CN={text}"


def test_the_last_part_comes_first() -> None:
    parts: list[Part] = [
        [(NameOID.COUNTRY_NAME, "CH")],
        [(NameOID.ORGANIZATION_NAME, "Example")],
        [(NameOID.ORGANIZATIONAL_UNIT_NAME, "Search")],
        [(NameOID.COMMON_NAME, "broker-3")],
    ]
    assert names(*parts).subject == "CN=broker-3,OU=Search,O=Example,C=CH"


def test_attributes_without_a_keyword_have_their_number_and_encoded_value() -> None:
    subject = names([(NameOID.EMAIL_ADDRESS, "a@b.ch")], [(NameOID.COMMON_NAME, "ann")]).subject
    assert subject == "CN=ann,1.2.840.113549.1.9.1=#16066140622e6368"
    long = "x" * 200
    encoded = b"\x0c\x81\xc8" + long.encode()  # a UTF8String with a length of two bytes
    assert names([(NameOID.TITLE, long)]).subject == f"2.5.4.12=#{encoded.hex()}"


def test_what_is_no_certificate_is_a_value_error() -> None:
    for data in (b"", b"\x30\x03\x02\x01\x01", b"-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"):
        with pytest.raises(ValueError):
            certificate_names(data)
