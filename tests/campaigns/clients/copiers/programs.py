"""Runs one copier for each library on the clients' host, and collects their journals."""

import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import asdict
from itertools import cycle
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from contract.kafka_tools import JAVA as JAVA_COMMAND
from contract.kafka_tools import KafkaTools, NoKafkaToolsError, compiled

from campaigns.child_process import ChildProcess
from campaigns.clients.connection import Connection
from campaigns.clients.copiers.copy_journal import TRANSACTION_TIMEOUT_MS, read_copy_journal
from campaigns.clients.copiers.program import RECORDS_MAX, CopierSettings
from campaigns.clients.copiers.topics import INPUT, OUTPUT, OUTPUT_PARTITIONS
from campaigns.clients.program import CONFLUENT, KLAMM
from campaigns.clients.programs import CommonSettings
from campaigns.cluster.cluster import CLIENT_HOST
from campaigns.cluster.hosts import Network, python_on
from campaigns.history.copying import COPIES, Transaction

JAVA: Final = "java"
SOURCE: Final = Path(__file__).with_name("Copier.java")
_PROGRESS_SECONDS_MAX: Final = 30.0
_OVERLAP_SECONDS: Final = (1.0, 5.0)
_STOP_SECONDS_MAX: Final = 90.0
_POLL_SECONDS: Final = 0.05


class Replacement(NamedTuple):
    """How a new copier replaces an old one."""

    description: str
    overlaps: bool  # the old one is killed only after the new one has begun
    inherits: bool  # the new one has the same transactional id; otherwise an open transaction must time out


REPLACEMENTS: Final = (
    Replacement("killed after its successor has fenced it", overlaps=True, inherits=True),
    Replacement("its successor has the same transactional id", overlaps=False, inherits=True),
    Replacement("its successor has a new transactional id", overlaps=False, inherits=False),
    Replacement("killed after a successor with a new transactional id has joined", overlaps=True, inherits=False),
)


class Copiers:
    """All copiers of a run, including those that have ended. Any thread may call `replace_one`."""

    def __init__(self, network: Network, settings: CommonSettings) -> None:
        self._network = network
        self._settings = settings
        self._class_path: str | None = None
        self._all: dict[ChildProcess, CopierSettings] = {}
        self._current: dict[str, ChildProcess] = {}  # by library
        self._victims: Iterator[str] = iter(())  # the libraries take turns
        self._replacements = cycle(REPLACEMENTS)
        self._lock = threading.Lock()

    @property
    def groups(self) -> list[str]:
        """The consumer groups of the copiers."""
        return [self._all[program].group for program in self._current.values()]

    def start(self) -> str | None:
        """Starts one copier for each library. If Java cannot be used, returns the reason."""
        reason = None
        try:
            self._class_path = compiled(SOURCE, KafkaTools().class_path)
        except NoKafkaToolsError as error:
            reason = str(error)
        for library in (KLAMM, CONFLUENT, *((JAVA,) if reason is None else ())):
            self._start(library, None)
        self._victims = cycle(list(self._current))
        return reason

    def replace_one(self, random: Random, begin: Callable[[str, str], None], ending: threading.Event) -> None:
        """Kills a copier with SIGKILL, and starts a successor in the next of the ways in `REPLACEMENTS`."""
        with self._lock:
            library, how = next(self._victims), next(self._replacements)
            victim = self._current[library]
            begin(victim.name, how.description)
            if not how.overlaps:
                victim.kill()
            successor = self._start(library, self._all[victim].transactional_id if how.inherits else None)
        if how.overlaps:
            # The old copier gets time to find out that it is no longer alone.
            self._await_progress(successor, ending)
            self._await_progress(victim, ending)
            ending.wait(random.uniform(*_OVERLAP_SECONDS))
            victim.kill()

    def stop(self) -> list[str]:
        """Lets each copier end its transaction and exit. Returns the problems."""
        for program in self._current.values():
            program.close_input()
        deadline = time.monotonic() + _STOP_SECONDS_MAX
        return [problem for program in self._current.values() for problem in program.await_exit(deadline)]

    def transactions(self, first_partition: int) -> Iterator[list[Transaction]]:
        """Yields the transactions of each copier. `first_partition` is the history's number of the input's first."""
        for program, settings in self._all.items():
            if (journal := Path(settings.journal)).exists():
                yield list(read_copy_journal(journal, program.gone_ns or time.monotonic_ns(), first_partition))

    def close(self) -> None:
        """Kills the copiers that still run."""
        for program in self._all:
            program.kill()

    def _start(self, library: str, transactional_id: str | None) -> ChildProcess:
        common, start, group = self._settings, len(self._all) + 1, f"copier-{library}"
        stem = common.folder / f"{library}-{start}"
        connection, journal = Connection(common.connections[library]).read(), str(stem.with_suffix(".journal"))
        transactional_id = transactional_id or f"{group}-{start}"
        settings = CopierSettings(library, connection, group, transactional_id, start, journal, common.seed)
        if library == JAVA:
            command = self._network.command(CLIENT_HOST, self._java_command(settings))
        else:
            settings.write(path := stem.with_suffix(".json"))
            command = python_on(self._network, CLIENT_HOST, "-m", "campaigns.clients.copiers.program", str(path))
        errors = stem.with_suffix(".stderr")
        program = ChildProcess(f"copier {stem.name}", command, errors, common.environment, dumps_stacks=library != JAVA)
        self._current[library] = program
        self._all[program] = settings
        return program

    def _java_command(self, settings: CopierSettings) -> list[str]:
        topics = {"input": INPUT, "output": OUTPUT, "partitions": OUTPUT_PARTITIONS, "copies": COPIES}
        arguments = asdict(settings) | topics | {"timeout_ms": TRANSACTION_TIMEOUT_MS, "records_max": RECORDS_MAX}
        arguments |= {f"setting.{name}": value for name, value in arguments.pop("connection").items()}
        pairs = [f"{name}={value}" for name, value in arguments.items()]
        return [*JAVA_COMMAND, "-cp", str(self._class_path), SOURCE.stem, *pairs]

    def _await_progress(self, program: ChildProcess, ending: threading.Event) -> None:
        """Waits a limited time for the copier to write to its journal."""
        journal = Path(self._all[program].journal)
        before, deadline = _size(journal), time.monotonic() + _PROGRESS_SECONDS_MAX
        while _size(journal) == before and time.monotonic() < deadline and not ending.wait(_POLL_SECONDS):
            continue


def _size(journal: Path) -> int:
    return journal.stat().st_size if journal.exists() else 0
