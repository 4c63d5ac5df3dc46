"""`klamm up --secure` prints how to log in and writes the settings to files. Other commands log in automatically."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import Producer
from harness.free_ports import free_range
from harness.klamm_command import run_klamm
from harness.waiting import WAIT_S


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    folder = tmp_path_factory.mktemp("secure")
    yield folder
    run(folder, "down")
    assert "Other files" not in run(folder, "clean", "--yes")
    assert not any(folder.iterdir())


def run(folder: Path, *arguments: str, code: int = 0, answer: str = "", **environment: str) -> str:
    done = run_klamm(*arguments, folder=folder, answer=answer, environment={"COLUMNS": "80", **environment})
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def test_a_secure_cluster_from_the_command_line(folder: Path) -> None:
    first = free_range(5)
    ports = [f"--{kind}-port={first + step}" for step, kind in enumerate(("broker", "controller", "kafka", "http"))]
    shown = run(folder, "up", "--secure", "--brokers", "1", "--controllers", "1", *ports)
    assert max(map(len, shown.splitlines())) <= 80
    files = [folder / path for path in re.findall(r"\S+\.properties", shown)]
    assert len(files) == 4 and all(path.is_file() for path in files)
    [own] = [path for path in files if path.name == "klamm.properties"]
    [confluent] = [path for path in files if path.name == "confluent-kafka.properties"]

    run(folder, "topics", "create", "orders")
    run(folder, "produce", "orders", answer="one\n")
    assert "one" in run(folder, "consume", "orders", "--from-beginning", "--exit-at-end")
    status = json.loads(run(folder, "status", "--json"))
    assert status["healthy"] and [topic["topic"] for topic in status["topics"]] == ["orders"]

    refused = run(folder, "produce", "orders", code=1, answer="two\n", KLAMM_CLIENT_CONFIG=str(own))
    assert "User:app needs Describe on the topic orders" in refused
    [command] = re.findall(r"klamm (acls add .*)", shown)
    run(folder, *command.split())
    run(folder, "produce", "orders", answer="two\n", KLAMM_CLIENT_CONFIG=str(own))
    producer = Producer(dict(line.split("=", 1) for line in confluent.read_text().splitlines()))
    producer.produce("orders", b"three")
    assert producer.flush(WAIT_S) == 0
    assert "three" in run(folder, "consume", "orders", "--from-beginning", "--exit-at-end")

    # The command logs in as admin by itself, so it must say how to go on.
    said = run(folder, "users", "set", "admin", answer="newer\n")
    [settings] = map(Path, re.findall(r"write the new password into (\S+)\.\n", said))
    settings.write_text(re.sub("(?m)^(sasl_plain_password=).*", r"\1newer", settings.read_text()))
    assert "admin" in run(folder, "users", "list")
