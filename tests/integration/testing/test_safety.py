"""Faults and moved time stay out of real clusters, and a test cluster says that it is one."""

import subprocess
import sys
import time
import urllib.request
from pathlib import Path

import pytest
from harness.console_browser import browser
from harness.klamm_command import run_klamm
from harness.waiting import WAIT_S
from klamm.broker.log.errors import LogDirectoryError
from klamm.broker.server import BrokerServer
from klamm.broker.settings.config import BrokerConfig
from klamm.client import Producer
from klamm.console.visitors import Visitors
from klamm.deploy.machine.errors import ClusterStateError
from klamm.deploy.machine.layout import NodeSpec
from klamm.deploy.machine.node_process import node_command
from klamm.testing import Kit, LocalCluster, async_wait_until
from klamm.transport.tls.authority import CertificateAuthority

CONTROLLERS = "controller.quorum.bootstrap.servers"


def metrics(cluster: LocalCluster) -> str:
    with urllib.request.urlopen(cluster.metrics_urls[0], timeout=WAIT_S) as response:
        return str(response.read().decode())


def test_a_broker_without_the_option_imports_nothing_for_tests(monkeypatch: pytest.MonkeyPatch) -> None:
    def with_imports_logged(spec: NodeSpec, *, new_quorum: bool) -> list[str]:
        python, *rest = node_command(spec, new_quorum=new_quorum)
        return [python, "-v", *rest]

    monkeypatch.setenv("KLAMM_TESTING", "1")
    with LocalCluster(1, 1, combined=True, command=with_imports_logged) as cluster:
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            producer.send("orders", b"x").get()
        assert "klamm_test_cluster 0" in metrics(cluster) and not cluster.describe().is_test_cluster
        with pytest.raises(ClusterStateError, match="testing=True"):
            Kit(cluster).time.advance(days=8)
        log = cluster.layout.brokers[0].log_path.read_text()
    assert "import 'klamm.broker.server'" in log and "klamm.broker.faults" not in log


@pytest.mark.parametrize(
    ("program", "controllers"),
    [("klamm.broker", f"{CONTROLLERS}=127.0.0.1:1"), ("klamm.deploy.node", "controller.quorum.voters=1@127.0.0.1:1")],
)
def test_a_node_with_certificates_refuses_the_option(tmp_path: Path, program: str, controllers: str) -> None:
    authority = CertificateAuthority.create("CA", time.time())
    roles = [f"klamm://shop/{role}/1" for role in ("broker", "controller")]
    (tmp_path / "node.pem").write_bytes(authority.issue("node-1", hosts=["127.0.0.1"], uris=roles))
    (tmp_path / "ca.pem").write_bytes(authority.certificate)
    is_combined = program.endswith("node")
    (tmp_path / "node.properties").write_text(
        f"node.id=1\n{controllers}\nlog.dirs={tmp_path}/data\n"
        + (f"metadata.log.dir={tmp_path}/metadata\n" if is_combined else "")
        + f"listeners=NODES://127.0.0.1:2,GRPC://127.0.0.1:3{',CONTROLLER://127.0.0.1:1' if is_combined else ''}\n"
        f"listener.name.nodes.ssl.keystore.location={tmp_path}/node.pem\n"
        f"listener.name.nodes.ssl.truststore.location={tmp_path}/ca.pem\n"
    )
    command = [sys.executable, "-P", "-m", program, "--config", "node.properties", "--testing", "socket"]
    ended = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=WAIT_S, check=False)
    assert ended.returncode == 2 and "--testing is refused" in ended.stderr, ended.stderr
    assert not (tmp_path / "data").exists()


@pytest.mark.parametrize(("made_with", "refusal"), [(Path("socket"), "of a test cluster"), (None, "of a real cluster")])
async def test_a_data_folder_stays_with_its_kind_of_cluster(
    tmp_path: Path, made_with: Path | None, refusal: str
) -> None:
    config = BrokerConfig.from_properties({"node.id": "1", "log.dirs": str(tmp_path), CONTROLLERS: "127.0.0.1:1"})

    async def use(testing: Path | None) -> None:
        server = BrokerServer(config, testing=testing)
        try:
            claim = server.claim_folder()
            claim.take()
            claim.mark("cluster", on_failure=lambda folder, error: pytest.fail(f"{folder}: {error}"))
        finally:
            await server.stop()

    await use(made_with)
    with pytest.raises(LogDirectoryError, match=refusal):
        await use(None if made_with else Path("socket"))
    await use(made_with)


async def test_the_status_the_console_and_a_metric_say_test_cluster(klamm: Kit) -> None:
    status = run_klamm("status", "--bootstrap-servers", klamm.grpc_bootstrap_servers)
    assert status.returncode == 0 and "this is a test cluster" in status.stdout
    assert klamm.cluster.describe().is_test_cluster
    assert "klamm_test_cluster 1" in metrics(klamm.cluster)
    visitors = Visitors({"bootstrap_servers": klamm.grpc_bootstrap_servers}, None, with_login=False)
    async with browser(visitors) as client:

        async def says_so() -> bool:
            return 'time.">test cluster<' in (await client.get(f"/topics?token={visitors.token}")).text

        try:
            await async_wait_until(says_so)
        finally:
            await visitors.close()
