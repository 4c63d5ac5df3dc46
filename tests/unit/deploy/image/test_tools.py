"""The image's tools without a cluster: their names, what they read, and that they fail if nobody answers."""

import socket
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from harness.manifests import DEPLOY
from klamm.deploy.image import netcat, run_folder
from klamm.deploy.image.tools import TOOLS
from klamm.deploy.image.tools.__main__ import run
from klamm.deploy.image.tools.console_producer import parse_line
from klamm.deploy.machine.ports import PortReservation
from klamm.proto.errors import KafkaError

ROOT = DEPLOY / "image" / "root"


def test_each_tool_has_confluents_name_and_apaches() -> None:
    for name in TOOLS:
        assert f'klamm.deploy.image.tools {name} "$@"' in (ROOT / "usr/bin" / name).read_text()
    for script in (ROOT / "usr/bin").glob("kafka-*"):
        assert f'/usr/bin/{script.name} "$@"' in (ROOT / "opt/kafka/bin" / f"{script.name}.sh").read_text()


def test_checks_fail_at_a_closed_port_and_nc_passes_at_an_open_one() -> None:
    with closing(PortReservation("127.0.0.1")) as closed, socket.create_server(("127.0.0.1", 0)) as server:
        assert netcat.main(["-zv", "127.0.0.1", str(server.getsockname()[1]), "-w", "60"]) == 0
        assert netcat.main(["-z", "127.0.0.1", str(closed.port)]) == 1
        assert run("cub", ["kafka-ready", "-b", f"127.0.0.1:{closed.port}", "1", "0"]) == 1
        assert run("cub", ["zk-ready", f"127.0.0.1:{closed.port}/kafka", "0"]) == 1
        assert run("wait-for-port", ["--host=127.0.0.1", "--state=inuse", "--timeout=0", str(closed.port)]) == 1
        assert run("ub", ["sr-ready", "127.0.0.1", str(closed.port), "0"]) == 1


def test_as_in_kafka_stray_words_are_skipped_and_the_version_is_always_told() -> None:
    assert run("kafka-storage", ["random-uuid", "||", "exit", "1"]) == 0
    assert run("kafka-broker-api-versions", ["--bootstrap-server", "kafka:9092", "--version"]) == 0
    with pytest.raises(SystemExit):
        run("kafka-storage", ["random-uuid", "--unknown"])


def test_a_script_for_zookeeper_is_told_what_to_change(
    capsys: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(run_folder, "FOLDER", tmp_path)
    assert run("kafka-topics", ["--zookeeper", "zookeeper:2181", "--list"]) == 2
    assert "--bootstrap-server HOST:PORT, because Klamm has no ZooKeeper" in capsys.readouterr().err


def test_a_denial_that_would_deny_nothing_is_refused(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        run("kafka-acls", ["--add", "--deny-principal", "User:ann", "--topic", "orders*"])
    assert "pattern type prefixed" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("line", "reading", "expected"),
    [
        (b"a\tb", {}, ([], None, b"a\tb")),
        (b"a\tb\tc", {"parse.key": "true"}, ([], b"a", b"b\tc")),
        (b"h:1,i:-\tv", {"parse.headers": "true", "null.marker": "-"}, ([("h", b"1"), ("i", None)], None, b"v")),
        (b"a:-", {"parse.key": "true", "key.separator": ":", "null.marker": "-"}, ([], b"a", None)),
        (b"v", {"parse.key": "true", "ignore.error": "true"}, ([], None, b"v")),
    ],
)
def test_a_line_is_read_as_in_kafka(line: bytes, reading: dict[str, str], expected: tuple[Any, ...]) -> None:
    assert parse_line(line, reading) == dict(zip(("headers", "key", "value"), expected, strict=True))


def test_a_line_without_its_key_is_an_error() -> None:
    with pytest.raises(KafkaError, match=r"no key\.separator"):
        parse_line(b"value", {"parse.key": "true"})
