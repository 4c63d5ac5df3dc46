"""Runs under the imitation of Windows, started by tests/integration/sdk/test_like_windows.py, whose cluster it uses."""

import importlib
import os
import runpy
import signal
import socket
import sys
from pathlib import Path

import pytest
from klamm.base.operating_system import can_run_servers, lock_file
from klamm.cli import app
from klamm.client import Admin, Consumer, NewTopic, Producer
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.errors import DeployError
from klamm.testing import Kit

SERVERS = os.environ.get("WSL_BOOTSTRAP_SERVERS", "")


def klamm(*arguments: str) -> object:
    """Returns the exit code."""
    with pytest.MonkeyPatch.context() as patch, pytest.raises(SystemExit) as end:
        patch.setattr(sys, "argv", ["klamm", *arguments])
        app.main()
    return end.value.code or 0


def test_the_imitation_hides_what_windows_lacks() -> None:
    for module in ("fcntl", "resource", "uvloop"):
        with pytest.raises(ImportError):
            importlib.import_module(module)
    assert not (hasattr(os, "register_at_fork") or hasattr(signal, "SIGHUP") or hasattr(socket, "AF_UNIX"))
    assert not can_run_servers()


def test_the_sdk() -> None:
    with Admin(bootstrap_servers=SERVERS) as admin, Producer(bootstrap_servers=SERVERS) as producer:
        admin.create_topics([NewTopic("letters", 1, 1)])
        producer.send("letters", b"a").get()
    with Consumer("letters", bootstrap_servers=SERVERS, group_id="readers", auto_offset_reset="earliest") as consumer:
        assert next(consumer).value == b"a"


def test_every_command_can_be_loaded() -> None:
    assert all(command.load() for command in app.COMMANDS)


def test_client_commands(tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KLAMM_BOOTSTRAP_SERVERS", SERVERS)
    (tmp_path / "lines").write_text("first line\n")
    for command in (
        "topics create lines",
        f"produce lines --file {tmp_path / 'lines'}",
        "consume lines --from-beginning --exit-at-end",
        "groups list",
        "status",
        f"backup {tmp_path / 'backup'}",
    ):
        assert klamm(*command.split()) == 0, command
    assert "first line" in capsys.readouterr().out


def test_a_file_is_locked_once(tmp_path: Path) -> None:
    with (tmp_path / "lock").open("wb") as first, (tmp_path / "lock").open("wb") as second:
        lock_file(first.fileno())
        with pytest.raises(BlockingIOError):
            lock_file(second.fileno())


@pytest.mark.parametrize(
    "command",
    [
        "up",
        "down",
        "clean",
        "recover",
        "broker kill 1",
        "fault list",
        "requests",
        "time advance 1s",
        "demo failover --plain",
        "node start --config node.properties",
    ],
)
def test_commands_for_servers_ask_for_wsl(command: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert klamm(*command.split()) == 1
    assert "use WSL" in capsys.readouterr().err
    assert not Path(".klamm").exists()


@pytest.mark.parametrize("program", ["broker", "controller", "controller.format", "deploy.node"])
def test_servers_ask_for_wsl(program: str) -> None:
    with pytest.raises(SystemExit, match="use WSL"):
        runpy.run_module(f"klamm.{program}", run_name="__main__")


def test_a_local_cluster_and_the_fixtures_ask_for_wsl(request: pytest.FixtureRequest) -> None:
    for start in (LocalCluster, Kit, Kit.attach, lambda: request.getfixturevalue("klamm")):
        with pytest.raises((DeployError, pytest.fail.Exception), match="use WSL"):
            start()


def test_the_stand_in_for_a_container_asks_for_wsl() -> None:
    from klamm.testing.container_stand_in import replace_containers
    from testcontainers.community.kafka import KafkaContainer

    with replace_containers({}), pytest.raises(DeployError, match="use WSL"):
        KafkaContainer().start()
