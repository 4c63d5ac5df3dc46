"""`klamm node`: the samples, and what `start` and `format` refuse. tests/integration/operations runs real nodes."""

import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest
from harness.klamm_command import KLAMM, run_klamm
from harness.repository import ROOT
from klamm.cli.node import SAMPLES
from klamm.node.settings.node_config import parse_properties


def printed(*arguments: str) -> str:
    done = run_klamm("node", "sample", *arguments, is_known=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_every_sample_is_printed_and_is_in_the_wheel() -> None:
    patterns = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["setuptools"]["package-data"]
    shipped = {path for pattern in patterns["klamm.deploy"] for path in (ROOT / "deploy").glob(pattern)}
    assert {path.name: path.read_text() for path in shipped} == {file: printed(name) for name, file in SAMPLES.items()}


@pytest.mark.parametrize("name", ["node", "controller"])
def test_a_sample_is_filled_in_for_one_of_three_machines(name: str) -> None:
    text = printed(name, "--id", "2", "--hosts", "10.0.0.3,fd00::2,c.example.org")
    settings = parse_properties(text)
    assert settings["node.id"] == "2"
    assert settings["controller.quorum.voters"] == "1@10.0.0.3:9292,2@[fd00::2]:9292,3@c.example.org:9292"
    assert settings["listeners"].startswith("CONTROLLER://[fd00::2]:9292")
    assert settings["http.listener"] == "[fd00::2]:9404"
    assert "10.0.0.1" not in text


def test_the_sample_of_a_broker_is_filled_in_for_a_further_machine() -> None:
    settings = parse_properties(printed("broker", "--id", "7", "--hosts", "a,10.0.0.4,c,fd00::7"))
    assert settings["node.id"] == "7"
    assert settings["controller.quorum.bootstrap.servers"] == "a:9292,10.0.0.4:9292,c:9292"
    assert settings["listeners"] == "NODES://[fd00::7]:9392,GRPC://[fd00::7]:9192,KAFKA://[fd00::7]:9092"
    assert settings["http.listener"] == "[fd00::7]:9404"


def test_an_added_broker_has_the_settings_of_the_other_nodes() -> None:
    """A rack, a missing authorizer or another retention would set it apart from them."""
    node, broker = (parse_properties(printed(name)) for name in ("node", "broker"))
    different = {name for name in {*node, *broker} if node.get(name) != broker.get(name)}
    of_the_machine = {"process.roles", "node.id", "listeners", "http.listener", "controller.quorum.bootstrap.servers"}
    of_controllers = {"controller.quorum.voters", "controller.quorum.id", "metadata.log.dir"}
    assert different == {*of_the_machine, *of_controllers, "default.replication.factor"}


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("sample nodes", "choose one of node, broker"),
        ("sample node --id 2", "together"),
        ("sample systemd --id 2 --hosts a,b,c", "only for the samples node, controller and broker"),
        ("sample node --id 4 --hosts a,b,c", "sample broker"),
        ("sample broker --id 4 --hosts a,b,c", "and then its own"),
        ("sample node --id 2 --hosts a,b", "three different"),
        ("sample node --id 2 --hosts a,b,b", "three different"),
        ("sample node --id 2 --hosts a:9092,b,c", "without ports"),
    ],
)
def test_wrong_usage_is_explained(arguments: str, message: str) -> None:
    done = run_klamm("node", *arguments.split(), is_known=True)
    assert (done.returncode, done.stdout) == (2, "")
    assert message in done.stderr


@pytest.mark.parametrize(
    ("command", "text", "code", "message"),
    [
        ("start", "node.id=1", 2, "node.properties: process.roles is missing; it must be broker, controller"),
        ("start", "process.roles=broker", 2, "broker: node.properties: "),
        ("start", "process.roles=controller", 2, "controller: node.properties: "),
        ("format new", "process.roles=broker", 0, "a broker needs no formatting"),
        ("format new --set-aside", "", 2, "only for `join` and `readmit`"),
    ],
)
def test_the_file_says_which_roles_run(tmp_path: Path, command: str, text: str, code: int, message: str) -> None:
    (tmp_path / "node.properties").write_text(text)
    done = run_klamm("node", *command.split(), "--config", "node.properties", folder=tmp_path)
    assert done.returncode == code
    assert message in done.stdout + done.stderr


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="needs systemd")
@pytest.mark.job("operations")
@pytest.mark.parametrize("name", [name for name, file in SAMPLES.items() if file.endswith(".service")])
def test_systemd_accepts_the_unit_and_does_not_call_it_exposed(tmp_path: Path, name: str) -> None:
    unit = tmp_path / SAMPLES[name]
    unit.write_text(printed(name).replace("/opt/klamm/bin/klamm", str(KLAMM)))
    for command in (["verify"], ["security", "--offline=true", "--threshold=30"]):
        done = subprocess.run(["systemd-analyze", *command, unit], capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        assert unit.name not in done.stderr
