"""Mistakes in files of keys and certificates are told in words, and never with the key."""

import pytest
from cryptography.hazmat.primitives import serialization
from klamm.proto.errors import KafkaConfigurationError
from klamm.transport.tls.authority import CertificateAuthority
from klamm.transport.tls.pem import read_key_store, read_trust_store

NOW_S = 1_800_000_000.0
DAY_S = 86_400
CA = CertificateAuthority.create("Test CA", NOW_S)
OTHER_CA = CertificateAuthority.create("Other CA", NOW_S)
BROKER = CA.issue("broker-1", hosts=["host-1", "10.0.0.1"], uris=["klamm://test/broker/1"], days=90)
KEY, CERTIFICATE = BROKER.partition(b"-----BEGIN CERTIFICATE")[::2]
CERTIFICATE = b"-----BEGIN CERTIFICATE" + CERTIFICATE
OF_OTHER_CA = OTHER_CA.issue("stranger")


def encrypted(password: str) -> bytes:
    return serialization.load_pem_private_key(KEY, None).private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.BestAvailableEncryption(password.encode()),
    )


def refusal(data: bytes, password: str | None = None, now_s: float = NOW_S) -> str:
    with pytest.raises(KafkaConfigurationError) as refused:
        read_key_store(data, password, now_s)
    return str(refused.value)


def test_a_key_store_has_key_chain_names_and_expiry() -> None:
    store = read_key_store(b"a comment\n" + BROKER + CA.certificate, None, NOW_S)
    assert store.names.subject == "CN=broker-1"
    assert (store.names.dns, store.names.ips) == (("host-1",), ("10.0.0.1",))
    assert store.names.uris == ("klamm://test/broker/1",)
    assert store.expires_at_s == NOW_S + 90 * DAY_S
    assert store.certificate_chain.count(b"BEGIN CERTIFICATE") == 2
    assert "PRIVATE" not in repr(store)


def test_an_encrypted_key_needs_its_password() -> None:
    data = encrypted("secret") + CERTIFICATE
    plain = read_key_store(BROKER, None, NOW_S)
    assert read_key_store(data, "secret", NOW_S) == plain
    assert read_key_store(BROKER, "not needed", NOW_S) == plain
    assert "set ssl.key.password" in refusal(data)
    assert "ssl.key.password is wrong" in refusal(data, "guess")


def test_key_and_certificate_must_fit() -> None:
    assert "does not belong to the certificate of CN=stranger" in refusal(KEY + OF_OTHER_CA.partition(b"KEY-----\n")[2])
    assert "belongs to certificate 2; put this one first" in refusal(KEY + CA.certificate + CERTIFICATE)
    assert "certificate 2 (CN=Other CA) did not issue the one before it" in refusal(BROKER + OTHER_CA.certificate)


@pytest.mark.parametrize(
    ("data", "words"),
    [
        (CERTIFICATE, "one private key, and has none"),
        (BROKER + KEY, "has 2"),
        (KEY, "no certificate"),
        (b"", "one private key"),
        (KEY.replace(b"M", b"N", 1) + CERTIFICATE, "key is damaged"),
        (KEY + CERTIFICATE.replace(b"M", b"N", 1), "certificate 1 cannot be read"),
    ],
)
def test_other_texts_are_refused_with_what_is_wrong(data: bytes, words: str) -> None:
    message = refusal(data)
    assert words in message
    assert KEY.splitlines()[1].decode() not in message


def test_a_certificate_counts_only_in_its_time() -> None:
    assert "has expired at 2027-04-15" in refusal(BROKER, now_s=NOW_S + 90 * DAY_S)
    assert "is the clock right?" in refusal(BROKER, now_s=NOW_S - DAY_S)


def test_a_trust_store_may_have_two_authorities_and_leaves_out_expired_ones() -> None:
    both = read_trust_store(CA.certificate + OTHER_CA.certificate, NOW_S)
    assert both.subjects == ("CN=Test CA", "CN=Other CA")
    short = CertificateAuthority.create("Old CA", NOW_S, days=10)
    later = read_trust_store(short.certificate + CA.certificate, NOW_S + 11 * DAY_S)
    assert later.subjects == ("CN=Test CA",)
    assert later.certificates == read_trust_store(CA.certificate, NOW_S).certificates
    with pytest.raises(KafkaConfigurationError, match="Old CA has expired"):
        read_trust_store(short.certificate, NOW_S + 11 * DAY_S)
    with pytest.raises(KafkaConfigurationError, match="has no certificate"):
        read_trust_store(b"", NOW_S)
