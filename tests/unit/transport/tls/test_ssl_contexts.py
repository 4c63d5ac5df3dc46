"""New connections to a server use new certificates and trust. Handshakes are in memory."""

import ssl
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from harness.self_signed import self_signed
from klamm.proto.errors import KafkaConfigurationError
from klamm.transport.tls.authority import CertificateAuthority
from klamm.transport.tls.certificates import Certificates, TlsFiles
from klamm.transport.tls.names import certificate_names
from klamm.transport.tls.ssl_contexts import ServerContexts, client_context

pytestmark = pytest.mark.job("slow")

NOW_S = time.time()
OLD_CA = CertificateAuthority.create("Old CA", NOW_S)
NEW_CA = CertificateAuthority.create("New CA", NOW_S)
VERSIONS = [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3]


def certificates(key_store: bytes | None, *trusted: CertificateAuthority) -> Certificates:
    key = () if key_store is None else (key_store.decode(),)
    return Certificates(TlsFiles(key, [authority.certificate.decode() for authority in trusted]))


def shake_hands(server: ServerContexts, client: ssl.SSLContext) -> tuple[str, str]:
    """Returns whom the client sees, and whom the server sees. :raises ssl.SSLError: one of them refused the other."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    at_server = server.newest().wrap_bio(to_server, to_client, server_side=True)
    at_client = client.wrap_bio(to_client, to_server, server_hostname="localhost")
    steps: list[Callable[[], object]] = [at_client.do_handshake, at_server.do_handshake]
    while steps:
        for step in list(steps):
            try:
                step()
            except ssl.SSLWantReadError:
                continue
            steps.remove(step)
    seen = [side.getpeercert(binary_form=True) for side in (at_client, at_server)]
    return tuple("" if each is None else certificate_names(each).subject for each in seen)  # type: ignore[return-value]


@pytest.mark.parametrize("version", VERSIONS)
def test_a_running_server_takes_new_certificates_and_authorities(tmp_path: Path, version: ssl.TLSVersion) -> None:
    def only_this(context: ssl.SSLContext) -> None:
        context.minimum_version = context.maximum_version = version

    key_store, trust_store = tmp_path / "key.pem", tmp_path / "ca.pem"
    key_store.write_bytes(OLD_CA.issue("server-1", hosts=["localhost"]))
    trust_store.write_bytes(OLD_CA.certificate)
    of_server = Certificates(TlsFiles((key_store,), (trust_store,)))
    server = ServerContexts(of_server, ssl.CERT_REQUIRED, only_this)
    old = client_context(certificates(OLD_CA.issue("old"), OLD_CA, NEW_CA))
    new = client_context(certificates(NEW_CA.issue("new"), OLD_CA, NEW_CA))
    assert shake_hands(server, old) == ("CN=server-1", "CN=old")
    with pytest.raises(ssl.SSLError):
        shake_hands(server, new)

    trust_store.write_bytes(OLD_CA.certificate + NEW_CA.certificate)
    key_store.write_bytes(NEW_CA.issue("server-2", hosts=["localhost"]))
    of_server.look()
    assert shake_hands(server, old) == ("CN=server-2", "CN=old")
    assert shake_hands(server, new) == ("CN=server-2", "CN=new")

    trust_store.write_bytes(NEW_CA.certificate)
    of_server.look()
    assert shake_hands(server, new) == ("CN=server-2", "CN=new")
    with pytest.raises(ssl.SSLError):
        shake_hands(server, old)


def test_a_new_key_that_openssl_refuses_leaves_the_old_one(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    key_store = tmp_path / "key.pem"
    key_store.write_bytes(OLD_CA.issue("server-1", hosts=["localhost"]))
    of_server = Certificates(TlsFiles((key_store,)))
    server, client = ServerContexts(of_server), client_context(certificates(None, OLD_CA))
    key_store.write_bytes(self_signed(rsa.generate_private_key(65537, 1024)))
    of_server.look()
    with pytest.raises(KafkaConfigurationError, match="key too small"):
        ServerContexts(of_server)
    for _ in range(2):
        assert shake_hands(server, client) == ("CN=server-1", "")
    assert sum(message.startswith("certificates_not_exchanged") for message in caplog.messages) == 1


def test_a_server_needs_a_key_and_trust_for_clients() -> None:
    with pytest.raises(KafkaConfigurationError, match=r"ssl\.keystore\.location"):
        ServerContexts(certificates(None, OLD_CA))
    with pytest.raises(KafkaConfigurationError, match=r"ssl\.truststore\.location"):
        ServerContexts(certificates(OLD_CA.issue("server")), ssl.CERT_OPTIONAL)


def test_clients_check_authority_and_host() -> None:
    server = ServerContexts(certificates(OLD_CA.issue("server", hosts=["localhost"])))
    assert shake_hands(server, client_context(certificates(None, OLD_CA))) == ("CN=server", "")
    for wrong in (certificates(None, NEW_CA), certificates(None)):
        with pytest.raises(ssl.SSLCertVerificationError):
            shake_hands(server, client_context(wrong))
    elsewhere = ServerContexts(certificates(OLD_CA.issue("server", hosts=["elsewhere"])))
    with pytest.raises(ssl.SSLCertVerificationError, match="localhost"):
        shake_hands(elsewhere, client_context(certificates(None, OLD_CA)))
