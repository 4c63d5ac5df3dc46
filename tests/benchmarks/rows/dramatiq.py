"""Dramatiq on Klamm and on Valkey. docs/internals/performance.md quotes this row."""

from __future__ import annotations

import os
import subprocess
import tempfile
import time
import uuid
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final

from benchmarks import loads
from benchmarks.row import Sample, Work
from benchmarks.usage import processor_seconds
from benchmarks.valkey import valkey

STEADY_RATE: Final = 50
_WORKER: Final = ("-P", "-m", "dramatiq", "dramatiq_app", "-p", "1", "--path", loads.PROGRAMS, "--log-file", os.devnull)
_Figures = dict[tuple[str, str], float]


def beside_valkey(work: Work) -> Iterator[Sample]:
    """One program sends 5,000 messages, and waits for each. Then `dramatiq --processes 1`, with its 8 threads, works
    them off; the actor writes one line. The rate runs from the first job to the last. In a second run, 400 messages are
    sent at 50 a second while the worker runs. Processor times are those of sender, worker and server for each job,
    without their starts. Klamm has one broker, and Valkey has `appendonly yes`. Each job must be done once."""
    with valkey() as other:
        sides = {"Klamm": (work.klamm.sdk_servers, work.pids()), "Valkey": (other.url, [other.pid])}
        for count, pause_s in ((work.count(5_000), 0), (work.times(400), 1 / STEADY_RATE)):
            found = {
                name: measure(work.python, "dramatiq_app", _WORKER, *side, count, pause_s)
                for name, side in sides.items()
            }
            for (figure, unit), value in found["Klamm"].items():
                yield Sample(f"{figure}, Klamm", value, unit)
                yield Sample(f"{figure}, Valkey", found["Valkey"][figure, unit], unit)
                yield Sample(f"{figure}, Klamm / Valkey", value / found["Valkey"][figure, unit], "times")


def measure(
    python: Path, app: str, worker: Sequence[object], address: str, servers: Sequence[int], count: int, pause_s: float
) -> _Figures:
    """One run of a program that behaves like dramatiq_app.py. `worker` has Python's arguments for its worker."""
    with ExitStack() as stack:
        done = Path(stack.enter_context(tempfile.NamedTemporaryFile()).name)
        variables = {**os.environ, "BROKER": address, "QUEUE": f"q{uuid.uuid4().hex[:8]}", "DONE": str(done)}

        def start(*command: Any, **options: Any) -> subprocess.Popen[str]:
            process = stack.enter_context(subprocess.Popen(command, env=variables, text=True, **options))
            stack.callback(process.terminate)
            return process

        def start_worker() -> None:
            start(python, *worker, stdout=subprocess.DEVNULL)
            _wait_for_lines(done, 1)

        pipe = subprocess.PIPE
        sender = start(*loads.program(app, count, pause_s, python=python), stdin=pipe, stdout=pipe)
        if sender.stdout is None or sender.stdout.readline() != "ready\n":
            raise loads.ClientError("the sender has failed; its error is above")
        if pause_s:
            start_worker()
        before = processor_seconds(servers)
        sending_s = float(sender.communicate("go\n", loads.CLIENT_SECONDS_MAX)[0]) + processor_seconds(servers) - before
        if not pause_s:
            start_worker()
        before, lines_before = processor_seconds(servers), done.read_bytes().count(b"\n")
        _wait_for_lines(done, count + 1)
        server_s = processor_seconds(servers) - before
        if not pause_s:  # add the server's share of the first few jobs
            server_s *= count / max(1, count + 1 - lines_before)
        numbers, times, cpu = zip(*(map(float, line.split()) for line in done.read_text().splitlines()), strict=True)
    if sorted(numbers) != list(range(-1, count)):
        raise loads.ClientError(f"the worker has done {len(numbers)} jobs, and not each of {count + 1} once")
    sending, working = 1e6 * sending_s / count, 1e6 * (max(cpu) - min(cpu) + server_s) / count
    if pause_s:
        return {(f"{STEADY_RATE} jobs/s, all processes", "CPU µs"): sending + working}
    return {
        ("backlog, worked off", "jobs/s"): count / (max(times) - min(times)),
        ("backlog, sending", "CPU µs"): sending,
        ("backlog, working", "CPU µs"): working,
        ("backlog, all processes", "CPU µs"): sending + working,
    }


def _wait_for_lines(path: Path, count: int) -> None:
    deadline = time.monotonic() + loads.CLIENT_SECONDS_MAX
    with path.open("rb") as lines:
        while (count := count - lines.read().count(b"\n")) > 0:
            if time.monotonic() > deadline:
                raise loads.ClientError(f"{count} jobs were not done")
            time.sleep(loads.POLL_SECONDS)
