"""The README's program for the SDK does what the README says. tests/docs/readme/ runs its test."""

import subprocess
import sys

import pytest
from docs.readme import page
from harness.waiting import WAIT_S
from klamm.deploy.local import LocalCluster


def output_of(program: str) -> list[str]:
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=WAIT_S)
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr
    return done.stdout.splitlines()


def test_first_produce_and_consume(plain_cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KLAMM_BOOTSTRAP_SERVERS", plain_cluster.bootstrap_servers)
    program = page.program("from klamm.client import Producer, read\n")
    assert len([line for line in program.splitlines() if line.strip()]) <= 10
    lines = [line.split(" ", 3) for line in output_of(program)]
    assert [(int(offset), value) for _, offset, _, value in lines] == [(n, f"b'hello {n}'") for n in range(10)]
