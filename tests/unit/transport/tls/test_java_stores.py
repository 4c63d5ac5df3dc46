"""JKS and PKCS#12 give the same key and the same trust as in Java."""

import time
from collections.abc import Callable
from pathlib import Path

import pytest
from harness.java_stores import as_jks, as_pkcs12
from klamm.proto.errors import KafkaConfigurationError
from klamm.transport.tls.authority import CertificateAuthority
from klamm.transport.tls.certificates import Certificates, TlsFiles, TlsStores
from klamm.transport.tls.java_stores import key_store_as_pem
from klamm.transport.tls.pem import read_key_store

CA = CertificateAuthority.create("Test CA", time.time())
OTHER_CA = CertificateAuthority.create("Other CA", time.time())
NODE = CA.issue("node") + CA.certificate
type Write = Callable[..., bytes]
FORMATS = pytest.mark.parametrize("write", [as_jks, as_pkcs12])


def read(folder: Path, data: bytes, **passwords: str) -> TlsStores:
    """Takes one file for both stores."""
    file = folder / "store"
    file.write_bytes(data)
    return Certificates(TlsFiles((file,), (file,), **passwords)).current


@FORMATS
def test_a_store_gives_its_key_and_chain(write: Write, tmp_path: Path) -> None:
    data = write("sécret", NODE, OTHER_CA.certificate)
    stores = read(tmp_path, data, key_store_password="sécret", trust_store_password="sécret")
    assert stores.key_store == read_key_store(NODE, None, time.time())


@FORMATS
@pytest.mark.parametrize(("entry", "name"), [(OTHER_CA, "CN=Other CA"), (CA, "CN=Test CA")])
def test_the_issuer_of_a_key_is_trusted_only_as_an_entry_of_its_own(
    write: Write, entry: CertificateAuthority, name: str, tmp_path: Path
) -> None:
    data = write("secret", NODE, entry.certificate)
    trust = read(tmp_path, data, key_store_password="secret", trust_store_password="secret").trust_store
    assert trust is not None and trust.subjects == (name, "CN=node")


@FORMATS
@pytest.mark.parametrize("wrong", ["key", "trust"])
def test_a_wrong_password_is_named_and_not_shown(write: Write, wrong: str, tmp_path: Path) -> None:
    passwords = {"key_store_password": "secret", "trust_store_password": "secret", f"{wrong}_store_password": "guess"}
    with pytest.raises(KafkaConfigurationError, match=rf"store: ssl\.{wrong}store\.password is wrong") as refused:
        read(tmp_path, write("secret", NODE), **passwords)
    assert "guess" not in str(refused.value)


def test_a_key_in_jks_may_have_a_password_of_its_own_and_trust_needs_none(tmp_path: Path) -> None:
    data = as_jks("secret", NODE, key_password="other")
    assert read(tmp_path, data, key_store_password="secret", key_password="other").trust_store is not None
    with pytest.raises(KafkaConfigurationError, match=r"set ssl\.key\.password"):
        read(tmp_path, data, key_store_password="secret")


@FORMATS
def test_a_trust_store_is_no_key_store(write: Write) -> None:
    with pytest.raises(KafkaConfigurationError, match="has no private key"):
        key_store_as_pem(write("secret", trusted=CA.certificate), "secret", None)


def test_a_store_that_is_truncated_is_refused() -> None:
    data = as_jks("secret", NODE)
    for size in range(4, len(data), 7):
        with pytest.raises(KafkaConfigurationError, match="damaged"):
            key_store_as_pem(data[:size], None, None)
