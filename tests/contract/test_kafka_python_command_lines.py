"""`python -m kafka.admin`, `kafka.producer` and `kafka.consumer`, run as a user types them."""

import json
import subprocess
import sys

from contract.kafka_clients import create_topic
from harness.metadata_everywhere import wait_until_known_everywhere
from harness.waiting import WAIT_S
from klamm.deploy.local import LocalCluster


def run(module: str, servers: str, *arguments: str, given: str | None = None, code: int = 0) -> str:
    addresses = [word for server in servers.split(",") for word in ("-b", server)]
    done = subprocess.run(
        [sys.executable, "-m", f"kafka.{module}", *addresses, "-l", "ERROR", *arguments],
        input=given,
        capture_output=True,
        text=True,
        timeout=WAIT_S,
        check=False,
    )
    assert done.returncode == code, done.stderr
    return done.stdout


def admin(servers: str, *arguments: str) -> object:
    return json.loads(run("admin", servers, "--format", "json", *arguments))


def test_topics(three_servers: str, plain_cluster: LocalCluster, name: str) -> None:
    admin(three_servers, "topics", "create", "-t", name, "--num-partitions", "2", "--replication-factor", "1")
    wait_until_known_everywhere(plain_cluster)
    assert name in json.dumps(admin(three_servers, "topics", "list"))
    assert name in json.dumps(admin(three_servers, "topics", "describe", "-t", name))
    assert "retention.ms" in json.dumps(admin(three_servers, "configs", "describe", "-r", "topic", "-n", name))
    admin(three_servers, "topics", "delete", "-t", name)
    wait_until_known_everywhere(plain_cluster)
    assert name not in json.dumps(admin(three_servers, "topics", "list"))


def test_cluster(three_servers: str) -> None:
    described = json.dumps(admin(three_servers, "cluster", "describe"))
    for server in three_servers.split(","):
        assert server.split(":")[1] in described


def test_produce_and_consume(three_servers: str, name: str) -> None:
    create_topic(three_servers, name)
    run("producer", three_servers, "-t", name, given="first\nsecond\n")
    consumed = subprocess.Popen(
        [
            *(sys.executable, "-u", "-m", "kafka.consumer", "-b", three_servers.split(",")[0], "-t", name, "-g", name),
            *("-C", "auto_offset_reset=earliest", "-f", "str", "-l", "ERROR"),
        ],
        stdout=subprocess.PIPE,
        text=True,
    )
    assert consumed.stdout is not None
    try:
        assert [consumed.stdout.readline().strip() for _ in range(2)] == ["first", "second"]
    finally:
        consumed.terminate()
        consumed.wait(WAIT_S)
        consumed.stdout.close()
    groups = json.dumps(admin(three_servers, "groups", "list"))
    assert name in groups
