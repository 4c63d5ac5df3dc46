"""Settings change in a real node with a worker and TLS: by the SDK, the command, the console, and a restore."""

import asyncio
import json
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from harness.console_browser import browser
from harness.free_ports import free_range
from harness.waiting import wait_for
from klamm.cli.app import app
from klamm.client import Admin, ConfigResource
from klamm.console.visitors import Visitors
from klamm.deploy.local import LocalCluster
from klamm.transport.tls.authority import CertificateAuthority
from typer.testing import CliRunner

HOST = "127.0.0.1"
SESSION = "consumer.session.timeout.ms"


def values(admin: Admin, kind: str, name: str) -> dict[str, str]:
    resource = ConfigResource(kind, name)
    return {entry.name: entry.value for entry in admin.describe_configs([resource])[resource]}


@dataclass
class Node:
    folder: Path
    port: int

    def trust(self, name: str) -> dict[str, Any]:
        cafile = str(self.folder / f"{name}-ca.pem")
        return {"bootstrap_servers": f"{HOST}:{self.port}", "security_protocol": "SSL", "ssl_cafile": cafile}

    @property
    def log(self) -> str:
        return (self.folder / "log").read_text()


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    for name in ("old", "new"):
        authority = CertificateAuthority.create(name, time.time())
        (tmp_path / f"{name}-ca.pem").write_bytes(authority.certificate)
        (tmp_path / f"{name}.pem").write_bytes(authority.issue("broker", hosts=[HOST]))
    authority = CertificateAuthority.create("nodes", time.time())
    (tmp_path / "nodes-ca.pem").write_bytes(authority.certificate)
    uris = [f"klamm://test/{name}" for name in ("controller/1", "broker/1", "broker/1001")]
    (tmp_path / "node.pem").write_bytes(authority.issue("node", hosts=[HOST], uris=uris))
    node = Node(tmp_path, free_range(5))
    (tmp_path / "properties").write_text(
        f"node.id=1\nnum.workers=2\nlog.dirs={tmp_path}/data\ncontroller.quorum.voters=1@{HOST}:{node.port + 4}\n"
        f"listeners=GRPC://{HOST}:{node.port},NODES://{HOST}:{node.port + 2},CONTROLLER://{HOST}:{node.port + 4}\n"
        f"listener.security.protocol.map=GRPC:SSL\nssl.keystore.location={tmp_path}/old.pem\nhttp.listener={HOST}:0\n"
        f"listener.name.nodes.ssl.keystore.location={tmp_path}/node.pem\n"
        f"listener.name.nodes.ssl.truststore.location={tmp_path}/nodes-ca.pem\n"
    )
    command = [
        sys.executable,
        "-P",
        "-m",
        "klamm.deploy.node",
        "--config",
        str(tmp_path / "properties"),
        "--new-quorum",
    ]
    with (tmp_path / "log").open("wb") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            wait_for(lambda: "READY node=" in node.log or process.poll() is not None)
            assert process.poll() is None, node.log
            yield node
        finally:
            process.terminate()


def test_log_levels_and_a_key_store_also_change_in_workers(node: Node) -> None:
    stores = {
        "listener.name.grpc.ssl.keystore.location": str(node.folder / "new.pem"),
        "listener.name.grpc.ssl.keystore.password": "new-secret",
    }
    with Admin(**node.trust("old")) as admin:
        wait_for(lambda: sum(not each.fenced for each in admin.describe_cluster().brokers) == 2)
        admin.alter_configs([ConfigResource("BROKER_LOGGER", "1", {"root": "ERROR", "klamm.broker": "DEBUG"})])
        wait_for(lambda: values(admin, "BROKER_LOGGER", "1001")["klamm.broker.server"] == "DEBUG")
        admin.alter_configs([ConfigResource("BROKER", "1", stores)])
    wait_for(lambda: node.log.count("settings_applied") == 2)
    with Admin(**node.trust("new")) as admin:
        described = values(admin, "BROKER", "1001")
    assert [described[name] for name in stores] == [str(node.folder / "new.pem"), ""]
    assert "keystore.password" in node.log and "new-secret" not in node.log


async def set_in_the_console(servers: str, group: str, value: str) -> None:
    visitors = Visitors({"bootstrap_servers": servers}, None, with_login=False)
    async with browser(visitors) as client:
        try:
            await client.get(f"/?token={visitors.token}")
            assert "klamm.broker" in (await client.get("/settings/loggers?of=1")).text
            assert group in (await client.get("/settings")).text
            page = (await client.get("/settings/group", params={"of": group})).text
            form = {"token": re.findall(r'name="token" value="(.*?)"', page)[0], "setting": SESSION, "value": value}
            action = re.findall(r'action="[^"]*(/settings/group/set.*?)"', page)[0]
            assert not (await client.post(action, data=form, headers={"accept": "application/json"})).json()["is_error"]
        finally:
            await visitors.close()


def test_the_command_the_console_and_a_backup_have_the_settings_of_groups(tmp_path: Path) -> None:
    with LocalCluster(1, 1, combined=True, spare=False) as cluster:
        servers = cluster.bootstrap_servers

        def run(command: str) -> str:
            result = CliRunner().invoke(app, command.split(), env={"KLAMM_BOOTSTRAP_SERVERS": servers})
            assert result.exit_code == 0, result.output
            return result.output

        def own(option: str) -> Any:
            return json.loads(run(f"configs describe {option} --json"))

        (tmp_path / "file").write_text("listener.name.kafka.max.connections: 70\n")
        run(f"configs alter --from-file {tmp_path}/file")
        for group in ("a/b", "kept"):
            run(f"configs alter --group {group} {SESSION}=50000")
        asyncio.run(set_in_the_console(servers, "a/b", "55000 ms"))
        run(f"backup {tmp_path}/backup")
        run(f"configs alter --group a/b --delete-config {SESSION}")
        run(f"configs alter --group kept {SESSION}=60000")
        run("configs alter --delete-config listener.name.kafka.max.connections")
        assert json.loads(run("configs list --json")) == [{"type": "group", "name": "kept"}]
        run(f"restore {tmp_path}/backup")
        assert (own("--group a/b"), own("--group kept")) == ({SESSION: "55000"}, {SESSION: "60000"})
        assert own("") == {"listener.name.kafka.max.connections": "70"}
