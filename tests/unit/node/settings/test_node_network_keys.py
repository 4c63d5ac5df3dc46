"""The settings for certificates of nodes: a mistake ends the start with what to do."""

import time
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519
from harness.self_signed import self_signed
from klamm.node.settings.node_config import Address, ConfigDefinition
from klamm.node.settings.node_network_keys import (
    NodeNetworkConfig,
    node_network,
    open_network_remarks,
    open_to_nodes,
)
from klamm.node.settings.setting import keys_of
from klamm.proto.errors import KafkaConfigurationError
from klamm.transport.node_identity import NodeRole
from klamm.transport.node_network import TCP, NodeNetwork
from klamm.transport.tls.authority import CertificateAuthority

PREFIX = "listener.name.nodes.ssl"
CA = CertificateAuthority.create("Test CA", time.time())
OTHER_CA = CertificateAuthority.create("Other CA", time.time())
UNUSUAL = self_signed(ed25519.Ed25519PrivateKey.generate(), "klamm://orders/broker/1")
KEY_STORE = CA.issue("node", uris=["klamm://orders/broker/1"])


def network(folder: Path, key_store: bytes = KEY_STORE, trust: bytes = CA.certificate, **more: str) -> NodeNetwork:
    (folder / "node.pem").write_bytes(key_store)
    (folder / "ca.pem").write_bytes(trust)
    lines = {
        f"{PREFIX}.keystore.location": f"{folder}/node.pem",
        f"{PREFIX}.truststore.location": f"{folder}/ca.pem",
        **{name.replace("_", "."): value for name, value in more.items()},
    }
    values = ConfigDefinition(keys_of(NodeNetworkConfig)).resolve(
        {name: value for name, value in lines.items() if value}
    )
    return node_network(values, NodeRole.BROKER, 1)


def test_a_node_has_the_name_and_the_cluster_of_its_certificate(tmp_path: Path) -> None:
    assert network(tmp_path).cluster == "orders"
    assert network(tmp_path).is_closed


def test_a_key_may_have_a_password_that_no_error_tells(tmp_path: Path) -> None:
    certificate = KEY_STORE[KEY_STORE.index(b"-----BEGIN CERTIFICATE") :]
    key = serialization.load_pem_private_key(KEY_STORE, None).private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.BestAvailableEncryption(b"right"),
    )
    password = "listener_name_nodes_ssl_key_password"
    assert network(tmp_path, key + certificate, **{password: "right"}).cluster == "orders"
    with pytest.raises(KafkaConfigurationError, match=r"ssl\.key\.password is wrong") as refused:
        network(tmp_path, key + certificate, **{password: "guess"})
    assert "guess" not in str(refused.value)


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        ({"key_store": CA.issue("node", uris=["klamm://orders/broker/2"])}, "klamm certs node 1 HOST"),
        ({"key_store": OTHER_CA.issue("node", uris=["klamm://orders/broker/1"])}, "the trust store has CN=Test CA"),
        ({"key_store": UNUSUAL, "trust": UNUSUAL}, "gRPC cannot use a key of type Ed25519"),
        ({"trust": b""}, "ca.pem: has no certificate"),
        ({"listener_name_nodes_ssl_truststore_location": ""}, "truststore.location is required, too"),
        ({"listener_name_nodes_ssl_keystore_location": ""}, "keystore.location is required, too"),
        ({"node_socket_dir": "/tmp/sockets"}, "nodes on one machine need no certificates"),
    ],
)
def test_what_other_nodes_would_refuse_ends_the_start(tmp_path: Path, arguments: dict[str, str], words: str) -> None:
    with pytest.raises(KafkaConfigurationError) as refused:
        network(tmp_path, **arguments)  # type: ignore[arg-type]
    assert words in str(refused.value)


def test_a_node_warns_of_an_address_where_anybody_can_pose_as_a_node(tmp_path: Path) -> None:
    listeners = [Address("127.0.0.1", 1), Address("::1", 2), Address("localhost", 3), Address("10.0.0.1", 4)]
    (remark,) = (remark for each in listeners for remark in open_network_remarks(TCP, NodeRole.BROKER, each))
    assert remark.startswith("whoever reaches 10.0.0.1:4 can pose as a node")
    assert [bool(open_to_nodes(TCP, NodeRole.BROKER, each)) for each in listeners] == [False, False, False, True]
    assert not open_network_remarks(network(tmp_path), NodeRole.BROKER, listeners[-1])
    assert not open_network_remarks(NodeNetwork(tmp_path), NodeRole.BROKER, listeners[-1])
