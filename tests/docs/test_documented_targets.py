"""The `make` commands of docs/internals/simulator.md and docs/internals/performance.md."""

from __future__ import annotations

import shlex
import sys
from pathlib import Path

import pytest
from benchmarks.compare.table import BY_KEY
from harness.repository import ROOT
from harness.samples import run_shell, sample

MAKE = f"make --no-print-directory --old-file=dev BIN={shlex.quote(str(Path(sys.executable).parent))} "
"""Uses the tests' environment, and installs nothing."""


@pytest.mark.interpreted
def test_one_seed_of_the_simulator() -> None:
    output = run_shell(sample("simulate-one-seed", {"make ": MAKE}), ROOT)
    assert "start broker-1" in output
    assert output.endswith(sample("simulate-one-seed-output"))


def test_the_comparison_with_kafka_gets_rows_that_exist() -> None:
    """The comparison itself needs an idle machine and Java, so `make` only prints its commands."""
    output = run_shell(sample("bench-compare", {"make ": f"{MAKE}--dry-run "}), ROOT).replace("\\\n", "")
    everything, tools = (shlex.split(line) for line in output.splitlines() if "-m benchmarks.compare --rows" in line)
    assert everything[everything.index("--rounds") + 1] == "1"
    assert "--publish" in everything
    rows = tools[tools.index("--rows") + 1].split()
    assert len(rows) == 3
    assert set(rows) <= BY_KEY.keys()
