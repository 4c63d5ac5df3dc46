"""The copiers as processes on the clients' host: start, replace one, stop all, gather what they asked for."""

from __future__ import annotations

import os
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import asdict, dataclass
from itertools import cycle
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from campaigns.chaos.client_program import CONFLUENT, KLAMM
from campaigns.chaos.connection import Connection
from campaigns.chaos.copiers.copy_journal import TRANSACTION_TIMEOUT_MS, read_copy_journal
from campaigns.chaos.copiers.program import RECORDS_MAX, CopierSettings
from campaigns.chaos.copiers.topics import INPUT, OUTPUT, OUTPUT_PARTITIONS
from campaigns.chaos.fleet import HOST, FleetSettings, last_words
from campaigns.chaos.history.copying import COPIES, Transaction
from campaigns.chaos.network import Network, python_on
from contract.kafka_tools import JAVA as JAVA_COMMAND
from contract.kafka_tools import KafkaTools, NoKafkaToolsError, compiled

JAVA: Final = "java"
SOURCE: Final = Path(__file__).with_name("Copier.java")
_PROGRESS_SECONDS_MAX: Final = 30.0
_OVERLAP_SECONDS: Final = (1.0, 5.0)
_STOP_SECONDS_MAX: Final = 90.0
_POLL_SECONDS: Final = 0.05


class Replacement(NamedTuple):
    """How one copier takes the place of another."""

    words: str
    overlaps: bool  # the old one is killed after the new one has begun
    inherits: bool  # the new one has the old one's transactional id, and ends its transaction


REPLACEMENTS: Final = (
    Replacement("killed when the next one had taken over from it", overlaps=True, inherits=True),
    Replacement("the next one goes on for it", overlaps=False, inherits=True),
    Replacement("the next one has an id of its own", overlaps=False, inherits=False),
    Replacement("killed when the next one had joined it, with an id of its own", overlaps=True, inherits=False),
)
"""In turns. Without its id nobody ends what the old one has left, until that times out."""


@dataclass(slots=True)
class CopierProgram:
    """One start of a copier."""

    library: str
    transactional_id: str
    start: int
    popen: subprocess.Popen[bytes]
    journal: Path
    errors: Path
    gone_ns: int | None = None


class Copiers:
    """One copier of each library at any time. `replace_one` may be called by any thread."""

    def __init__(self, network: Network, settings: FleetSettings) -> None:
        self._network = network
        self._settings = settings
        self._class_path: str | None = None
        self._programs: list[CopierProgram] = []
        self._current: dict[str, CopierProgram] = {}
        self._victims: Iterator[str] = iter(())  # libraries, in turns
        self._replacements = cycle(REPLACEMENTS)
        self._lock = threading.Lock()
        settings.folder.mkdir(parents=True, exist_ok=True)

    @property
    def groups(self) -> list[str]:
        """The groups of the copiers that there are."""
        return [group_of(library) for library in self._current]

    def start(self) -> str | None:
        """Starts one of each library. Returns why there is none in Java, if so."""
        why = None
        try:
            self._class_path = compiled(SOURCE, KafkaTools().class_path)
        except NoKafkaToolsError as error:
            why = str(error)
        with self._lock:
            for library in (KLAMM, CONFLUENT, *((JAVA,) if why is None else ())):
                self._start(library, group_of(library))
            self._victims = cycle(list(self._current))
        return why

    def replace_one(self, random: Random, note: Callable[[str, str], None], pause: Callable[[float], None]) -> None:
        """kill -9 of a copier; another one of its library takes its place, in one of the ways of `REPLACEMENTS`."""
        with self._lock:
            library, how = next(self._victims), next(self._replacements)
            victim = self._current[library]
            note(f"copier of {library}", how.words)
            if not how.overlaps:
                self._kill(victim)
            new = self._start(library, victim.transactional_id if how.inherits else None)
        if how.overlaps:
            # The old one has the time to find out that it is not alone any more.
            _await_progress(new)
            _await_progress(victim)
            pause(random.uniform(*_OVERLAP_SECONDS))
            with self._lock:
                self._kill(victim)

    def stop(self) -> list[str]:
        """Lets every copier end its transaction; returns what went wrong, in words."""
        with self._lock:
            running = list(self._current.values())
            for program in running:
                assert program.popen.stdin is not None  # `_start` makes the pipe
                program.popen.stdin.close()
            deadline = time.monotonic() + _STOP_SECONDS_MAX
            return [trouble for program in running for trouble in self._await_end(program, deadline)]

    def transactions(self, first_partition: int) -> Iterator[list[Transaction]]:
        """What each start of a copier asked for, in its order. `first_partition`: the campaign's number for the first
        one of the input.
        """
        for program in self._programs:
            if program.journal.exists():
                gone_ns = time.monotonic_ns() if program.gone_ns is None else program.gone_ns
                yield list(read_copy_journal(program.journal, gone_ns, first_partition))

    def close(self) -> None:
        """Ends whatever still runs."""
        with self._lock:
            for program in self._programs:
                self._kill(program)

    def _start(self, library: str, transactional_id: str | None) -> CopierProgram:
        """Without an id it gets one of its own."""
        base, start = self._settings, len(self._programs) + 1
        group, stem = group_of(library), base.folder / f"{library}-{start}"
        journal, errors = stem.with_suffix(".journal"), stem.with_suffix(".stderr")
        connection = Connection(base.connections[library]).read()
        transactional_id = transactional_id or f"{group}-{start}"
        settings = CopierSettings(library, connection, group, transactional_id, start, str(journal), base.seed)
        if library == JAVA:
            topics = {"input": INPUT, "output": OUTPUT, "partitions": OUTPUT_PARTITIONS, "copies": COPIES}
            limits = {"timeout_ms": TRANSACTION_TIMEOUT_MS, "records_max": RECORDS_MAX}
            arguments = asdict(settings) | topics | limits
            del arguments["connection"]
            arguments |= {f"setting.{name}": value for name, value in connection.items()}
            java = [*JAVA_COMMAND, "-cp", str(self._class_path), SOURCE.stem]
            java += [f"{name}={value}" for name, value in arguments.items()]
            command: Sequence[str] = self._network.command(HOST, java)
        else:
            path = stem.with_suffix(".json")
            settings.write(path)
            command = python_on(self._network, HOST, "-m", "campaigns.chaos.copiers.program", str(path))
        with errors.open("wb") as stderr:
            popen = subprocess.Popen(
                command,
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=stderr,
                env={**os.environ, **base.environment},
                start_new_session=True,
            )
        program = CopierProgram(library, transactional_id, start, popen, journal, errors)
        self._current[library] = program
        self._programs.append(program)
        return program

    def _kill(self, program: CopierProgram) -> None:
        if program.gone_ns is None:
            program.popen.kill()
            program.popen.wait()
            program.gone_ns = time.monotonic_ns()
        if program.popen.stdin is not None:
            program.popen.stdin.close()

    def _await_end(self, program: CopierProgram, deadline: float) -> list[str]:
        who = f"copier of {program.library}, start {program.start}"
        while (code := program.popen.poll()) is None:
            if time.monotonic() >= deadline:
                if program.library != JAVA:
                    program.popen.send_signal(signal.SIGUSR1)  # it writes down where its threads are
                    time.sleep(1.0)
                self._kill(program)
                return [f"{who} did not end and was killed; see {program.errors}"]
            time.sleep(_POLL_SECONDS)
        program.gone_ns = time.monotonic_ns()
        if code != 0:
            return [f"{who} ended with exit code {code}: {last_words(program.errors)}"]
        return []


def group_of(library: str) -> str:
    """The consumer group of a library's copiers."""
    return f"copier-{library}"


def _await_progress(program: CopierProgram) -> None:
    """Waits until the copier does something with a transaction, but not for long."""
    deadline = time.monotonic() + _PROGRESS_SECONDS_MAX
    before = _size(program.journal)
    while _size(program.journal) == before and time.monotonic() < deadline:
        time.sleep(_POLL_SECONDS)


def _size(journal: Path) -> int:
    return journal.stat().st_size if journal.exists() else 0
