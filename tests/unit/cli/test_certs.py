"""`klamm certs` makes files that nodes accept, tells what to do with them, and never overwrites a key."""

from pathlib import Path

import pytest
from harness.klamm_command import run_klamm
from klamm.node.settings.node_network_keys import network_with_certificates
from klamm.proto.errors import KafkaConfigurationError
from klamm.transport.node_identity import NodeRole


def certs(folder: Path, *arguments: str, code: int = 0) -> str:
    done = run_klamm("certs", *arguments, folder=folder, environment={"COLUMNS": "80"})
    assert done.returncode == code, done.stdout + done.stderr
    assert all(len(line) <= 80 for line in done.stdout.splitlines())
    return done.stdout + done.stderr


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A folder with an authority."""
    assert "klamm certs node ID HOST" in certs(tmp_path, "ca", "orders")
    return tmp_path


def test_a_node_certificate_comes_with_its_settings(folder: Path) -> None:
    said = certs(folder, "node", "3", "10.0.0.3", "node-3.example.org")
    assert "listener.name.nodes.ssl.keystore.location=/etc/klamm/node-3.pem" in said
    assert "NODES://10.0.0.3:9392" in said
    key_store, trust_store = folder / "certs" / "node-3.pem", folder / "certs" / "ca.pem"
    for role in NodeRole:
        assert network_with_certificates(key_store, trust_store, role, 3).cluster == "orders"
    with pytest.raises(KafkaConfigurationError, match="klamm certs node 4 HOST"):
        network_with_certificates(key_store, trust_store, NodeRole.BROKER, 4)
    shown = certs(folder, "show", "certs/node-3.pem").splitlines()
    assert [line.split()[-1] for line in shown if "  name  " in line] == [
        "node-3.example.org",
        "10.0.0.3",
        "klamm://orders/broker/3",
        "klamm://orders/controller/3",
    ]


def test_a_node_certificate_for_one_role_names_only_that_role(folder: Path) -> None:
    certs(folder, "node", "1", "::1", "--role", "controller")
    paths = (folder / "certs" / "node-1.pem", folder / "certs" / "ca.pem")
    assert network_with_certificates(*paths, NodeRole.CONTROLLER, 1)
    with pytest.raises(KafkaConfigurationError, match="but names klamm://orders/controller/1"):
        network_with_certificates(*paths, NodeRole.BROKER, 1)


def test_a_client_gets_a_certificate_that_is_not_good_for_a_node(folder: Path) -> None:
    assert "User:CN=alice" in certs(folder, "client", "alice")
    paths = (folder / "certs" / "client-alice.pem", folder / "certs" / "ca.pem")
    with pytest.raises(KafkaConfigurationError, match="but names no node"):
        network_with_certificates(*paths, NodeRole.BROKER, 1)


def test_a_server_gets_a_certificate_for_its_hosts_that_names_no_node(folder: Path) -> None:
    assert "ssl.keystore.location=" in certs(folder, "server", "registry", "10.0.0.5", "schemas.example.org")
    shown = certs(folder, "show", "certs/server-registry.pem").splitlines()
    assert [line.split()[-1] for line in shown if "  name  " in line] == ["schemas.example.org", "10.0.0.5"]
    assert (folder / "certs/server-registry.pem").stat().st_mode & 0o777 == 0o600


def test_keys_are_for_their_owner_alone_and_never_overwritten(folder: Path) -> None:
    certs(folder, "node", "1", "localhost")
    before = {path: path.read_bytes() for path in (folder / "certs").iterdir()}
    assert len(before) == 4  # with .gitignore
    for path in before:
        assert path.name == "ca.pem" or path.stat().st_mode & 0o777 == 0o600
    for arguments in (("ca", "orders"), ("node", "1", "localhost")):
        assert "keys are never overwritten" in certs(folder, *arguments, code=2)
    assert {path: path.read_bytes() for path in (folder / "certs").iterdir()} == before
    certs(folder, "node", "1", "localhost", "--out", "new.pem")
    assert (folder / "new.pem").read_bytes() != before[folder / "certs" / "node-1.pem"]


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (("ca", "my orders"), "use up to 60 letters"),
        (("node", "1", "host", "--folder", "elsewhere"), "klamm certs ca CLUSTER"),
        (("node", "1", "höst"), "xn--"),
        (("node", "1", "10.0.0.1:9392"), "without a port"),
        (("node", "1", "a host"), "must be a host name or an address"),
        (("node", "1", ""), "must be a host name or an address"),
        (("client", "x" * 65), "64 characters"),
        (("show", "missing.pem"), "No such file"),
        (("show", "empty.pem"), "empty.pem: has no certificate"),
        (("client", "a/b"), "--out"),
        (("server", "a/b", "host"), "--out"),
        (("server", "registry", "klamm://orders/broker/1"), "must be a host name or an address"),
    ],
)
def test_mistakes_have_an_error_message(folder: Path, arguments: tuple[str, ...], words: str) -> None:
    (folder / "empty.pem").touch()
    said = certs(folder, *arguments, code=1 if "missing.pem" in arguments else 2)
    assert words in said
    assert "Traceback" not in said
