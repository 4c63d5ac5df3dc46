"""Three nodes with TLS, a backup and a restore, by the samples of the documentation and in their order."""

import contextlib
import os
import secrets
import shutil
import signal
import sys
import time
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import timedelta
from functools import partial
from pathlib import Path

import psutil
import pytest
from harness.klamm_command import run_klamm
from harness.samples import run_python, run_shell, sample
from harness.waiting import WAIT_S, wait_for
from integration.operations.servers import Server, run_client
from klamm import __version__
from klamm.transport.node_identity import NodeRole
from klamm.transport.tls.authority import CertificateAuthority
from klamm.transport.tls.node_authority import issue_to_node

pytestmark = [
    pytest.mark.skipif(sys.platform != "linux", reason="needs further loopback addresses"),
    pytest.mark.timeout(600),
]

HEALTHY = "The cluster is healthy."
READ = "klamm consume orders --from-beginning --exit-at-end"


@dataclass
class Computer:
    """The reader's. The nodes get addresses of their own, so that the ports of the guide are free."""

    folder: Path
    prefix: str

    @classmethod
    def new(cls, folder: Path) -> Computer:
        return cls(folder, f"127.{1 + secrets.randbelow(254)}.{secrets.randbelow(255)}.1")

    @property
    def addresses(self) -> dict[str, str]:
        return {"127.0.0.1": self.prefix}

    @property
    def environment(self) -> dict[str, str]:
        return {"KLAMM_PROFILE_FOLDER": str(self.folder / "profiles")}

    def shell(self, commands: str) -> str:
        return run_shell(commands, self.folder, self.environment)

    def klamm(self, commands: str) -> str:
        return run_client(commands, self.folder, self.environment)


@pytest.fixture
def trial(tmp_path_factory: pytest.TempPathFactory) -> tuple[Computer, dict[str, str]]:
    """Follows the guide on one machine, in a shell. Returns what its steps have printed; the nodes have ended."""
    me, said = Computer.new(tmp_path_factory.mktemp("trial")), {}
    me.shell(sample("setup-files", me.addresses))
    me.shell(sample("setup-local-format"))
    me.shell(sample("setup-local-start"))
    nodes = [psutil.Process(int(path.read_text())) for path in me.folder.glob("node-*/pid")]
    try:
        said["status"] = me.shell(sample("setup-profile", me.addresses))
        me.shell(sample("setup-user"))
        run_python(sample("setup-client", me.addresses), me.folder)
        said["backup"] = me.shell(sample("backup"))
        said["restore all"] = me.shell(sample("restore"))
        said["restore"] = me.shell(sample("restore-topic"))
        headers = {"Authorization": f"Bearer {(me.folder / 'metrics-token').read_text().strip()}"}
        request = urllib.request.Request(f"http://{me.prefix}2:9404/metrics", headers=headers)
        with urllib.request.urlopen(request, timeout=WAIT_S) as page:
            said["metrics"] = page.read().decode()
        said["children"] = " ".join(str(child) for node in nodes for child in node.children())
        me.shell("kill $(cat node-*/pid)")
        wait_for(lambda: all(map(has_ended, nodes)))
    finally:
        for node in nodes:
            with contextlib.suppress(psutil.NoSuchProcess):
                node.kill()
    return me, said


def has_ended(process: psutil.Process) -> bool:
    try:
        return process.status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


def check_trial(me: Computer, said: dict[str, str]) -> None:
    assert said["status"].endswith(f"{HEALTHY}\n")
    assert said["status"].count("  running") == 6
    assert "Open to the network" not in said["status"]
    assert "Copied 2 records of 1 topic to" in said["backup"]
    assert "Restored 0 records" in said["restore all"]
    assert sorted(line for line in said["restore"].splitlines() if " " not in line) == ["chair", "lamp"]
    assert "klamm_build_info" in said["metrics"]
    assert said["children"] == "", "`klamm node start` must become the node"
    assert "Traceback" not in "".join(path.read_text() for path in me.folder.glob("node-*/log.txt"))


@pytest.fixture
def three_servers(trial: tuple[Computer, dict[str, str]], tmp_path: Path) -> Iterator[tuple[Computer, list[Server]]]:
    """A new cluster by step 2b. The files of step 1 and the backup are those of the trial."""
    me = Computer(tmp_path, trial[0].prefix)
    of_the_trial = shutil.ignore_patterns("profiles", "broker", "controller")
    shutil.copytree(trial[0].folder, tmp_path, ignore=of_the_trial, dirs_exist_ok=True)
    servers = [Server(tmp_path / f"node-{number}", me.environment) for number in (1, 2, 3)]
    try:
        for step in (sample("setup-install"), sample("setup-format"), sample("setup-start")):
            for server in servers:
                server.run(step)
        assert HEALTHY in me.klamm(sample("setup-profile", me.addresses))
        yield me, servers
    finally:
        for server in servers:
            server.kill()


def test_the_guide_works_on_one_machine_and_its_backup_lives_on_with_three_servers(
    trial: tuple[Computer, dict[str, str]], three_servers: tuple[Computer, list[Server]]
) -> None:
    """One test, because each step needs the cluster that the ones before have left."""
    check_trial(*trial)
    me, servers = three_servers
    assert "Restored 2 records in 1 topic," in me.klamm(sample("restore"))
    assert "User:shop" in me.klamm("klamm acls list")
    change_a_key_store(me, servers[0])
    assert HEALTHY in servers[0].run(sample("restart-node"))
    me.klamm(sample("upgrade-keep-week"))
    assert "604800000" in me.klamm("klamm configs describe")
    assert HEALTHY in servers[1].run(sample("upgrade-node"))
    assert "metadata.version" in me.klamm(sample("upgrade-features"))
    replace_a_machine(servers[2])
    recover_from_two_machines(me, servers)
    assert {"lamp", "chair"} <= set(me.klamm(READ).splitlines())


def test_a_fourth_broker_is_added_and_its_certificate_is_renewed(tmp_path: Path, monkeypatch) -> None:
    me = Computer.new(tmp_path)
    me.shell(sample("setup-files", me.addresses))
    me.shell(sample("add-broker-files", me.addresses))
    monkeypatch.setattr("klamm.transport.tls.authority._CLOCKS_DIFFER", timedelta(days=364))  # so it has one day left
    authority = CertificateAuthority((me.folder / "certs" / "ca-key.pem").read_bytes(), time.time())
    old_certificate = issue_to_node(authority, 4, [f"{me.prefix}4"], [NodeRole.BROKER], days=1)
    (me.folder / "node-4" / "node.pem").write_bytes(old_certificate)
    servers = [Server(tmp_path / f"node-{number}", me.environment) for number in (1, 2, 3, 4)]
    *first_three, added = servers
    try:
        for step in (sample("setup-install"), sample("setup-format"), sample("setup-start")):
            for server in first_three:
                server.run(step)
        assert HEALTHY in me.klamm(sample("setup-profile", me.addresses))
        added.run(sample("add-broker-start"))
        wait_for(lambda: "READY" in added.log)
        status = me.klamm("klamm status --wait")
        assert "broker-4: The certificate in" in status
        assert "only controller" not in status
        wait_for(lambda: f"version: {__version__}\n" in me.klamm("klamm status --wait"))
        renew_a_certificate(me, added)
    finally:
        for server in servers:
            server.kill()


def renew_a_certificate(me: Computer, server: Server) -> None:
    """The first attempt installs a file without a key."""
    new = me.folder / "node-4" / "node-1-new.pem"
    shutil.copy(me.folder / "certs" / "ca.pem", new)
    server.run(sample("certs-install"))
    wait_for(lambda: "certificates cannot be used" in me.klamm("klamm status --wait"))

    me.klamm(f"klamm certs node 4 {me.prefix}4 --role broker --out {new}")
    server.run(sample("certs-install"))
    wait_for(lambda: "certificate" not in me.klamm("klamm status --wait").replace(str(me.folder), ""))


def change_a_key_store(me: Computer, server: Server) -> None:
    me.klamm(f"klamm certs node 1 {me.prefix}1 --out 2027.pem")
    me.klamm(sample("configs-key-store", {"/etc/klamm": me.folder}))
    wait_for(lambda: "settings_applied" in server.log)


def lose_data(server: Server) -> None:
    server.kill()
    shutil.rmtree(server.root / "var/lib/klamm")
    (server.root / "var/lib/klamm").mkdir()


def replace_a_machine(server: Server) -> None:
    lose_data(server)
    assert "readmit" in server.run(sample("setup-format"), exit_code=1)
    assert HEALTHY in server.run(sample("replace-machine"))


def recover_from_two_machines(me: Computer, servers: list[Server]) -> None:
    """The third machine is new, and the controllers of the other two have lost their folders."""
    first, second, third = servers
    for server in servers:
        server.kill()
        shutil.rmtree(server.root / "var/lib/klamm/controller")
    lose_data(third)
    second.run(sample("recover-report"))
    shutil.copy(second.root / "var/lib/klamm/node-2.report", first.root / "var/lib/klamm")
    assert "Recovered." in first.run(sample("recover").replace("--report", "--yes --report"))
    for server in (second, third):
        server.run(sample("recover-join"))
    for server in (first, second):
        server.run(sample("setup-start"))
    third.start(sample("log-dir-lost"))
    for server in servers:
        wait_for(lambda server=server: "READY" in server.log)
    # The leader knows only a quorum of one until the other controllers have announced themselves.
    status = partial(run_klamm, "status", folder=me.folder, environment=me.environment, is_known=True)
    wait_for(lambda: status().stderr.count("is not in the quorum") == 2)
    assert status().returncode == 1
    me.klamm("klamm controller add 2\nklamm controller add 3")
    assert HEALTHY in me.klamm("klamm status --wait")
    assert third.process is not None
    os.kill(third.process.pid, signal.SIGINT)
    assert third.process.wait() == 0
