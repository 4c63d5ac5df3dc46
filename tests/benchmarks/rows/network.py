"""Clients during faults of the network."""

import json
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from benchmarks.loads import ClientError
from benchmarks.row import Sample, Work
from contract.kafka_tools import KafkaTools
from harness.network.lab import lab_obstacle
from harness.own_network import ENDS_WITH_PARENT, in_own_network
from harness.repository import ROOT

_SIDE_BY_SIDE: Final = (("combined", "separate", "bulk"), ("long",))
"""Most setups only wait. The long link needs the processor, so it runs alone."""


def faults(work: Work) -> Iterator[Sample]:
    """Three brokers with default settings run in the test network, on TCP with a round trip of 2 ms. Each client writes
    three records a second to each of three partitions, and reads them in a group. Every record is checked. A break
    lasts 45 s, or ends after 15 s or more once all clients have recovered. The next fault begins at least 30 s later.
    Three such clusters run side by side."""
    if reason := lab_obstacle():
        raise ClientError(f"the test network cannot run here: {reason}")
    folder = Path(tempfile.mkdtemp(prefix=f"klamm-network-{work.side.name}-"))
    failed: list[str] = []
    for setups in _SIDE_BY_SIDE:
        yield from _run_together(work, setups, folder, failed)
    if failed:
        raise ClientError(f"these setups have failed: {', '.join(failed)}; the logs of their nodes are in {folder}")
    shutil.rmtree(folder)


def _run_together(work: Work, setups: Sequence[str], folder: Path, failed: list[str]) -> Iterator[Sample]:
    """The clusters start in turn, and no fault begins until all run, because a start takes all processor time."""
    with ExitStack() as exits:
        programs = {}
        ready = []
        for setup in setups:
            program = subprocess.Popen(
                _command(work, setup, folder / setup),
                cwd=ROOT / "tests",
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
            programs[setup] = exits.enter_context(program)
            exits.callback(program.kill)
            if program.stdout.readline():
                ready.append(program)
        for program in ready:
            print("go", file=program.stdin, flush=True)
        for setup, program in programs.items():
            yield from (Sample(*json.loads(line)) for line in program.stdout)
            if program.wait():
                failed.append(setup)


def _command(work: Work, setup: str, folder: Path) -> list[str]:
    kafka_java = None
    if work.side.python is None:
        # These nodes have little to do, and twelve of them share the machine. So they have the quick JVM.
        tools = KafkaTools()
        kafka_java = [*tools.java, "-Xmx512m", "-cp", tools.class_path]
    arguments = {
        "name": setup,
        "scale": work.scale,
        "settings": work.side.settings,
        "kafka_java": kafka_java,
        "folder": str(folder),
    }
    python = str(work.side.python or sys.executable)
    return in_own_network([*ENDS_WITH_PARENT, python, "-m", "benchmarks.network_faults", json.dumps(arguments)])
