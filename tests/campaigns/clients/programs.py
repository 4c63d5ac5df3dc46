"""Runs one client program for each library on the clients' host, and collects their journals."""

import threading
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Final

from klamm.deploy.machine.polling import poll

from campaigns.child_process import ChildProcess
from campaigns.clients.client import RESPONSE_SECONDS_MAX, PartitionKey
from campaigns.clients.journal import read_journal
from campaigns.clients.program import LIBRARIES, ProgramSettings
from campaigns.clients.worker import PROCESSES_PER_WORKER
from campaigns.cluster.cluster import CLIENT_HOST
from campaigns.cluster.hosts import Network, python_on
from campaigns.history.history import Operation

_START_SECONDS_MAX: Final = 60.0
_STOP_SECONDS_MAX: Final = RESPONSE_SECONDS_MAX + 60.0
_READ_SECONDS_MAX: Final = 600.0
_READ_RECORDS_PER_SECOND: Final = 1_000  # the slowest library on a busy machine; it extends the time above


@dataclass(frozen=True, slots=True)
class CommonSettings:
    """The settings that all client programs share."""

    folder: Path
    connections: Mapping[str, Path]  # for each library, the file that `connection.py` reads
    partitions: Sequence[PartitionKey]
    seed: int
    workers: int
    pace_s: float
    environment: Mapping[str, str]


class ClientPrograms:
    """All client programs of a run, including those that have ended. Any thread may call `kill_one` and
    `read_all`.
    """

    def __init__(self, network: Network, settings: CommonSettings) -> None:
        self.settings = settings
        self.current: dict[str, ChildProcess] = {}
        """The running program of each library."""
        self._network = network
        self._all: dict[ChildProcess, ProgramSettings] = {}
        self._lock = threading.Lock()
        self._next_process = 0

    def start(self) -> None:
        self.current = {library: self._start(library) for library in LIBRARIES}

    def kill_one(self, random: Random) -> str:
        """Kills a program with SIGKILL, starts another one with the same library, and returns the old one's name."""
        with self._lock:
            library = random.choice([name for name, program in self.current.items() if program.running_pid()])
            victim = self.current[library]
            victim.kill()
            self.current[library] = self._start(library)
            return victim.name

    def stop(self) -> list[str]:
        """Lets each program complete its operations and exit. Returns the problems."""
        running = list(self.current.values())
        # A program that was started a moment ago handles SIGTERM only once it has opened its journal.
        poll(
            lambda: all(self._all[each].journal_path(0).exists() or not each.running_pid() for each in running),
            deadline=time.monotonic() + _START_SECONDS_MAX,
        )
        for program in running:
            program.popen.terminate()
        deadline = time.monotonic() + _STOP_SECONDS_MAX
        problems = [problem for program in running for problem in program.await_exit(deadline)]
        # librdkafka warns when a response makes it reset a position. Unlike the history, the warning has the reason.
        lines = (line for program in self._all for line in program.error_lines())
        return problems + [line for line in lines if line.startswith("%4|") and ": offset reset (" in line]

    def read_all(self, end_offsets: Sequence[int]) -> list[str]:
        """Lets each library read all partitions up to these offsets. Returns the problems."""
        with self._lock:
            readers = [self._start(library, end_offsets) for library in LIBRARIES]
        deadline = time.monotonic() + _READ_SECONDS_MAX + sum(end_offsets) / _READ_RECORDS_PER_SECOND
        return [problem for reader in readers for problem in reader.await_exit(deadline)]

    def operations(self) -> Iterator[Operation]:
        """Yields everything that any client did. The operations of each process are in order."""
        for program, settings in self._all.items():
            for path in map(settings.journal_path, range(settings.workers)):
                if path.exists():
                    yield from read_journal(path, program.gone_ns)

    def new_process(self) -> int:
        """Returns a process number for the history that no client program uses."""
        self._next_process += 1
        return self._next_process - 1

    def close(self) -> None:
        """Kills the programs that still run."""
        for program in self._all:
            program.kill()

    def _start(self, library: str, read_to: Sequence[int] | None = None) -> ChildProcess:
        common = self.settings
        settings = ProgramSettings(
            library=library,
            connection=str(common.connections[library]),
            folder=str(common.folder),
            first_process=self._next_process,
            workers=common.workers if read_to is None else 1,
            partitions=list(common.partitions),
            seed=common.seed,
            pace_s=common.pace_s,
            read_to=read_to,
        )
        self._next_process += settings.workers * PROCESSES_PER_WORKER
        name = f"{library}-{settings.first_process}"
        settings.write(path := common.folder / f"{name}.json")
        command = python_on(self._network, CLIENT_HOST, "-m", "campaigns.clients.program", str(path))
        errors = path.with_suffix(".stderr")
        program = ChildProcess(f"client {name}", command, errors, common.environment, dumps_stacks=True)
        self._all[program] = settings
        return program
