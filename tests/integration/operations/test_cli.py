"""`klamm up`, `status`, `down`, `clean` and the node commands, run as a user types them."""

import json
import os
import re
import signal
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness.free_ports import free_range
from harness.klamm_command import run_klamm
from harness.waiting import WAIT_S, wait_for
from klamm.client import Consumer, Producer


class Shell:
    """Runs klamm in a folder of its own, with ports of its own."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        first = free_range(15)
        self.broker_port, self.controller_port, self.kafka_port = first, first + 3, first + 6
        self.http_port = first + 9  # one for each of six processes

    def run(self, *arguments: str, code: int | None = 0, answer: str = "") -> str:
        done = run_klamm(*arguments, folder=self.folder, answer=answer)
        output = done.stdout + done.stderr
        assert code is None or done.returncode == code, output
        return output

    def up(self, *options: str, code: int = 0) -> str:
        ports = ("--broker-port", str(self.broker_port), "--controller-port", str(self.controller_port))
        ports += ("--kafka-port", str(self.kafka_port), "--http-port", str(self.http_port))
        return self.run("up", *ports, *options, code=code)

    def status(self) -> dict[str, object]:
        status: dict[str, object] = json.loads(self.run("status", "--json"))
        return status

    def kill_all(self) -> None:
        status = self.run("status", "--json", "--folder", ".klamm", code=None)
        for pid in re.findall(r'"pid": (\d+)', status):
            os.kill(int(pid), signal.SIGKILL)

    @property
    def bootstrap_servers(self) -> str:
        return f"127.0.0.1:{self.broker_port}"


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[Shell]:
    shell = Shell(tmp_path)
    yield shell
    shell.kill_all()  # an orderly shutdown takes seconds, and is tested below
    shell.run("down", code=None)
    status = json.loads(shell.run("status", "--json", "--folder", ".klamm", code=None).partition("klamm: ")[0] or "{}")
    assert all(node["pid"] is None for node in status.get("nodes", []))


@pytest.mark.job("main-paths")
def test_up_status_down_up_clean(shell: Shell) -> None:
    first = shell.up()
    for name in ("controller-1", "controller-3", "broker-1", "broker-3", str(shell.broker_port), "running, leader"):
        assert name in first
    kafka = [f"127.0.0.1:{shell.kafka_port + step}" for step in range(3)]
    assert ",".join(kafka) in first
    assert all(first.count(address) == 2 for address in kafka), "in the table, and to copy"
    assert "is already running" in shell.up()
    with Producer(bootstrap_servers=shell.bootstrap_servers) as producer:
        assert producer.send("kept", b"record").get(timeout=WAIT_S).offset == 0
    # A machine that stood still for a moment may have cost an election, which is over soon.
    wait_for(lambda: "not healthy" not in shell.run("status", code=None))
    status = shell.status()
    assert status["healthy"], status
    for command in ("status", "controller list"):  # the controllers listen only on Unix sockets
        shown = shell.run(*command.split(), "--bootstrap-servers", shell.bootstrap_servers, code=None)
        assert "controller" in shown and f":{shell.controller_port}" not in shown
    assert status["kafka_bootstrap_servers"] == ",".join(kafka)
    assert "kept" in shell.run("status")
    assert "still running: " in shell.run("clean", "--yes", code=1)
    down = shell.run("down")
    assert down.index("broker-1") < down.index("broker-2") < down.index("broker-3") < down.index("controller-1")
    assert "The cluster is not running." in shell.run("down")
    assert "klamm up" in shell.run("status", code=1)
    shell.run("up")
    with Consumer("kept", bootstrap_servers=shell.bootstrap_servers, auto_offset_reset="earliest") as consumer:
        assert next(iter(consumer)).value == b"record"
    shell.run("down")
    shell.run("clean", code=1, answer="n\n")
    assert " node=broker-1 " in shell.run("logs", "broker-1")
    shell.run("clean", answer="y\n")
    assert not (shell.folder / ".klamm").exists()


def test_up_starts_nodes_that_are_down_and_names_those_that_are_paused_or_cut_off(shell: Shell) -> None:
    shell.up()
    assert "klamm broker start 2" in shell.run("broker", "kill", "2")
    assert "is down" in shell.run("broker", "pause", "2", code=1)
    shell.run("controller", "kill", "1")
    shell.run("controller", "kill", "2")
    assert "Started controller-1, controller-2, broker-2" in shell.up()
    shell.run("status", "--wait")
    shell.run("broker", "pause", "3")
    assert "broker-3 is paused" in shell.run("status", code=1).partition("not healthy:")[2]
    assert "klamm broker resume 3" in shell.up(code=1)
    shell.run("broker", "resume", "3")
    shell.run("broker", "cut-off", "3")
    assert "already cut off" in shell.run("broker", "cut-off", "3", code=1)
    assert "broker-3 is cut off" in shell.run("status", code=1).partition("not healthy:")[2]
    assert "klamm broker reconnect 3" in shell.up(code=1)
    shell.run("broker", "reconnect", "3")
    assert "is already running" in shell.up()
    assert "no node 'broker-7'" in shell.run("broker", "kill", "7", code=2)


def test_wiped_controller_is_readmitted(shell: Shell) -> None:
    shell.up("--brokers", "1")
    shell.run("controller", "kill", "3")
    for path in (shell.folder / ".klamm" / "controller-3" / "data").iterdir():
        path.unlink()
    shell.run("controller", "readmit", "3")
    shell.run("controller", "start", "3")
    wait_for(lambda: "not healthy" not in shell.run("status", code=None))


def test_a_port_in_use_is_named_with_its_process(shell: Shell) -> None:
    small = ("--brokers", "2", "--controllers", "1")
    with socket.socket() as other:
        other.bind(("127.0.0.1", shell.broker_port + 1))
        other.listen()
        refusal = shell.up(*small, code=1)
    assert f"port {shell.broker_port + 1}" in refusal
    assert f"pid {os.getpid()}" in refusal
    shell.up(*small)


def test_what_was_started_differently_is_a_usage_error(shell: Shell) -> None:
    shell.up("--brokers", "1", "--controllers", "1")
    assert "has 1" in shell.up("--brokers", "3", code=2)
    shell.up("--controllers", "2", code=2)


@pytest.mark.parametrize("command", ["status --folder .klamm", "broker kill 1", "controller start 1"])
def test_without_a_cluster_it_says_how_to_start_one(tmp_path: Path, command: str) -> None:
    assert "klamm up" in Shell(tmp_path).run(*command.split(), code=1)
    assert list(tmp_path.iterdir()) == []
