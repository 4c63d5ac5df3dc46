"""The `make` commands of docs/contributing/simulator.md and docs/internals/performance.md."""

import shlex
import sys
from pathlib import Path

from benchmarks.__main__ import parse_arguments
from harness.repository import ROOT
from harness.samples import run_shell, sample

MAKE = f"make --no-print-directory --old-file=dev BIN={shlex.quote(str(Path(sys.executable).parent))} "
"""Uses the tests' environment, and installs nothing."""


def test_one_seed_of_the_simulator() -> None:
    output = run_shell(sample("simulate-one-seed", {"make ": MAKE}), ROOT)
    assert "start broker-1" in output
    assert output.endswith(sample("simulate-one-seed-output"))


def test_the_comparison_with_kafka_gets_rows_that_exist() -> None:
    """The comparison itself needs an idle machine and Java, so `make` only prints its commands."""
    output = run_shell(sample("bench", {"make ": f"{MAKE}--dry-run "}), ROOT)
    commands = [line.partition(" -m benchmarks ")[2] for line in output.splitlines() if " -m benchmarks " in line]
    (options, everything), (_, tools) = (parse_arguments(shlex.split(command)) for command in commands)
    assert options.kafka
    assert len(everything) > len(tools) == 2
