"""A stolen client certificate is locked out with the command of docs/security/passwords.md."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from harness.free_ports import free_range
from harness.samples import run_shell, sample
from harness.waiting import wait_for
from klamm.client import Admin, NewTopic, Producer
from klamm.proto.errors import TopicAuthorizationFailedError


@pytest.fixture
def address(tmp_path: Path) -> Iterator[str]:
    """Yields the gRPC address of a node whose clients log in with certificates."""
    commands = (
        "ca test",
        "node 1 127.0.0.1 --out node.pem",
        "client admin --out admin.pem",
        "client shop --out shop.pem",
    )
    run_shell("\n".join(f"klamm certs {command}" for command in commands), tmp_path, {})
    first = free_range(3)
    grpc, nodes, controller = (f"127.0.0.1:{first + step}" for step in range(3))
    config = tmp_path / "node.properties"
    config.write_text(
        f"node.id=1\ncontroller.quorum.voters=1@{controller}\nhttp.listener=none\nlog.dirs={tmp_path}/data\n"
        f"listeners=GRPC://{grpc},NODES://{nodes},CONTROLLER://{controller}\n"
        "listener.security.protocol.map=GRPC:SSL\nssl.client.auth=required\n"
        f"ssl.keystore.location={tmp_path}/node.pem\nssl.truststore.location={tmp_path}/certs/ca.pem\n"
        f"listener.name.nodes.ssl.keystore.location={tmp_path}/node.pem\n"
        f"listener.name.nodes.ssl.truststore.location={tmp_path}/certs/ca.pem\n"
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nsuper.users=User:CN=admin\n"
    )
    command = [sys.executable, "-P", "-m", "klamm.deploy.node", "--config", str(config), "--new-quorum"]
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as node:
        try:
            assert node.stdout is not None and node.stdout.readline().startswith(b"READY ")
            yield grpc
        finally:
            node.terminate()


def test_a_deny_stops_a_thief_who_is_connected(address: str, tmp_path: Path) -> None:
    def login(user: str) -> dict[str, Any]:
        files = {"ssl_cafile": str(tmp_path / "certs/ca.pem"), "ssl_certfile": str(tmp_path / f"{user}.pem")}
        return {"security_protocol": "SSL", **files}

    def run_as_admin(commands: str) -> None:
        file = tmp_path / "admin.properties"
        file.write_text("".join(f"{key}={value}\n" for key, value in login("admin").items()))
        run_shell(commands, tmp_path, {"KLAMM_BOOTSTRAP_SERVERS": address, "KLAMM_CLIENT_CONFIG": str(file)})

    with Admin(bootstrap_servers=address, **login("admin")) as admin:
        wait_for(lambda: [broker.fenced for broker in admin.describe_cluster().brokers] == [False])
        admin.create_topics([NewTopic("orders", 1, 1)])
    run_as_admin("klamm acls add --allow-principal 'User:*' --producer --topic orders")

    with Producer(bootstrap_servers=address, **login("shop")) as thief:
        thief.send("orders", b"before").get()
        run_as_admin(sample("stolen-certificate"))
        with pytest.raises(TopicAuthorizationFailedError):
            thief.send("orders", b"after").get()
