"""A gRPC server takes new certificates and authorities while it runs, and tells handlers who the client is."""

import time
from pathlib import Path

import grpc
import grpc.aio
import pytest
from klamm.proto.errors import KafkaConfigurationError
from klamm.transport.tls.authority import CertificateAuthority
from klamm.transport.tls.certificates import Certificates, TlsFiles
from klamm.transport.tls.grpc_credentials import channel_credentials, server_credentials
from klamm.transport.tls.names import certificate_names

NOW_S = time.time()
OLD_CA = CertificateAuthority.create("Old CA", NOW_S)
NEW_CA = CertificateAuthority.create("New CA", NOW_S)
BOTH = [OLD_CA.certificate.decode(), NEW_CA.certificate.decode()]


async def who_am_i(_: bytes, context: grpc.aio.ServicerContext[bytes, bytes]) -> bytes:
    certificate = b"".join(context.auth_context()["x509_pem_cert"])
    return " ".join(certificate_names(certificate).uris).encode()


async def ask(port: int, authority: CertificateAuthority | None, name: str) -> str:
    key_store = () if authority is None else (authority.issue(name, uris=[f"klamm://test/{name}"]).decode(),)
    credentials = channel_credentials(Certificates(TlsFiles(key_store, BOTH)).current)
    async with grpc.aio.secure_channel(f"localhost:{port}", credentials) as channel:
        try:
            response: bytes = await channel.unary_unary("/test.Test/WhoAmI")(b"", timeout=20)
        except grpc.aio.AioRpcError as error:
            return error.code().name
        return response.decode()


async def test_a_running_server_takes_new_certificates_and_authorities(tmp_path: Path) -> None:
    key_store, trust_store = tmp_path / "key.pem", tmp_path / "ca.pem"

    key_store.write_bytes(OLD_CA.issue("server", hosts=["localhost"]))
    trust_store.write_bytes(OLD_CA.certificate)
    certificates = Certificates(TlsFiles((key_store,), (trust_store,)))
    server = grpc.aio.server()
    handlers = {"WhoAmI": grpc.unary_unary_rpc_method_handler(who_am_i)}
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler("test.Test", handlers),))
    port = server.add_secure_port("127.0.0.1:0", server_credentials(certificates, require_client=True))
    await server.start()
    try:
        assert await ask(port, OLD_CA, "old") == "klamm://test/old"
        assert await ask(port, NEW_CA, "new") == "UNAVAILABLE"
        assert await ask(port, None, "nobody") == "UNAVAILABLE"
        trust_store.write_bytes(NEW_CA.certificate)
        key_store.write_bytes(NEW_CA.issue("server", hosts=["localhost"]))
        certificates.look()
        assert await ask(port, NEW_CA, "new") == "klamm://test/new"
        assert await ask(port, OLD_CA, "old") == "UNAVAILABLE"
    finally:
        await server.stop(None)


def test_a_server_needs_a_key_and_trust_for_clients() -> None:
    with pytest.raises(KafkaConfigurationError, match=r"ssl\.keystore\.location"):
        server_credentials(Certificates(TlsFiles(trust_store=BOTH)), require_client=False)
    only_key = Certificates(TlsFiles((OLD_CA.issue("server").decode(),)))
    server_credentials(only_key, require_client=False)
    with pytest.raises(KafkaConfigurationError, match=r"ssl\.truststore\.location"):
        server_credentials(only_key, require_client=True)
