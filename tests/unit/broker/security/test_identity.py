"""Who clients with certificates are."""

import datetime

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtensionOID, NameOID
from klamm.broker.security.identity import identify
from klamm.broker.security.sasl.exchange import LoginError
from klamm.node.security.principal_rules import DEFAULT_RULES


def certificate(alternative_names: bytes) -> bytes:
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "ann")])
    now = datetime.datetime.now(datetime.UTC)
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now, now + datetime.timedelta(days=1))
    extension = x509.UnrecognizedExtension(ExtensionOID.SUBJECT_ALTERNATIVE_NAME, alternative_names)
    return builder.add_extension(extension, critical=False).sign(key, hashes.SHA256()).public_bytes(Encoding.DER)


@pytest.mark.parametrize(
    "alternative_names",
    [b"\x30\x03\x82\x01\xe4", b"\x30\x06\xa5\x04\xa1\x02\x0c\x00", b"\x30\x00"],
    ids=["a host with an umlaut", "a name of a rare type", "none"],
)
def test_only_the_subject_of_a_certificate_must_be_readable(alternative_names: bytes) -> None:
    assert identify("10.0.0.1", certificate(alternative_names), DEFAULT_RULES).principal == "User:CN=ann"


def test_what_is_no_certificate_is_refused() -> None:
    with pytest.raises(LoginError, match="cannot be read"):
        identify("10.0.0.1", b"none", DEFAULT_RULES)
