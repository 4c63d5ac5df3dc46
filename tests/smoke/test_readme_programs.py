"""The README's Python programs do what the README says."""

from __future__ import annotations

import subprocess
import sys

import pytest
from klamm.deploy.local import LocalCluster
from readme import page

pytestmark = pytest.mark.integration


def output_of(program: str) -> list[str]:
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr
    return done.stdout.splitlines()


def test_first_produce_and_consume(klamm_cluster: LocalCluster) -> None:
    program = page.program("from klamm.client import Consumer, Producer\n")
    assert len([line for line in program.splitlines() if line.strip()]) <= 10
    lines = [
        line.split(" ", 3) for line in output_of(program.replace(page.SDK_SERVERS, klamm_cluster.bootstrap_servers))
    ]
    assert [(int(offset), value) for _, offset, _, value in lines] == [(n, f"b'hello {n}'") for n in range(10)]


def test_a_failover_in_a_test() -> None:
    output_of(page.program("from klamm.client import Producer\n"))


def test_kafka_python(klamm_cluster: LocalCluster) -> None:
    program = page.program("import json\nfrom kafka import")
    assert page.KAFKA_SERVERS in program
    lines = output_of(program.replace(page.KAFKA_SERVERS, klamm_cluster.kafka_bootstrap_servers))
    assert lines == [f"0 {number} {{'number': {number}}}" for number in range(10)]


def test_confluent_kafka(klamm_cluster: LocalCluster) -> None:
    program = page.program("from confluent_kafka import")
    assert page.KAFKA_SERVERS in program
    lines = output_of(program.replace(page.KAFKA_SERVERS, klamm_cluster.kafka_bootstrap_servers))
    assert lines[:10] == [f"None {number}" for number in range(10)]
    assert lines[10:] == [f"0 {number} b'parcel {number}'" for number in range(10)]
