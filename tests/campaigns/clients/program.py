"""A client program of the common workload: `python -m campaigns.clients.program SETTINGS.json`.

It runs several threads with one library until SIGTERM. Each thread then completes its operation and closes its client.
With `read_to`, the program instead reads all partitions from the beginning. Exit code 1 means an error that is not the
outcome of an operation, and stderr explains it.
"""

import asyncio
import ctypes
import faulthandler
import gc
import json
import signal
import sys
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass
from pathlib import Path
from random import Random
from typing import Final

from klamm.node.process.census import census

from campaigns.child_process import DUMP_SIGNAL
from campaigns.clients.client import Client, ClientError, ClientSettings, PartitionKey
from campaigns.clients.connection import Connection
from campaigns.clients.journal import Journal
from campaigns.clients.worker import PROCESSES_PER_WORKER, Worker
from campaigns.history.history import Operation, Polled, Position

KLAMM: Final = "klamm"
CONFLUENT: Final = "confluent-kafka"
KAFKA_PYTHON: Final = "kafka-python"
LIBRARIES: Final = (KLAMM, CONFLUENT, KAFKA_PYTHON)
_COMPRESSIONS: Final = (None, "gzip", "lz4", "zstd")
_BATCH_BYTES: Final = (200, 16_384)
_MIXED_GROUP: Final = "everybody"
_MIXED_SHARE: Final = 0.3
_CONSUMER_PROTOCOL_SHARE: Final = 0.3
READ_SECONDS_MAX: Final = 120.0


@dataclass(frozen=True, slots=True)
class ProgramSettings:
    """The settings of a client program, which it reads from a file."""

    library: str
    connection: str  # the file with what the library needs to connect: see `connection.py`
    folder: str  # for the journals
    first_process: int  # in the history; each thread gets the next PROCESSES_PER_WORKER numbers
    workers: int
    partitions: Sequence[tuple[str, int]]
    seed: int
    pace_s: float
    read_to: Sequence[int] | None = None  # if set, the program only reads each partition up to this offset

    def journal_path(self, worker: int) -> Path:
        """Returns the path of a thread's journal."""
        return Path(self.folder) / f"{self.first_process + worker * PROCESSES_PER_WORKER}.journal"

    def write(self, path: Path) -> None:
        path.write_text(json.dumps(asdict(self)), encoding="utf-8")

    @classmethod
    def load(cls, path: Path) -> ProgramSettings:
        values = json.loads(path.read_text(encoding="utf-8"))
        values["partitions"] = [(topic, partition) for topic, partition in values["partitions"]]
        return cls(**values)


def main() -> int:
    """Runs the program; returns the exit code."""
    faulthandler.enable()
    faulthandler.register(DUMP_SIGNAL)
    signal.signal(signal.SIGUSR1, lambda *_: _log_census())
    settings = ProgramSettings.load(Path(sys.argv[1]))
    if settings.read_to is not None:
        return _read(settings, settings.read_to)
    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    failures: list[str] = []
    threads = [
        threading.Thread(target=_run_worker, args=(settings, number, stopping, failures), name=f"worker-{number}")
        for number in range(settings.workers)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        while thread.is_alive():
            thread.join(0.2)  # with a time-out, so that signals are handled
    for failure in failures:
        print(failure, file=sys.stderr)
    return 1 if failures else 0


def _log_census() -> None:
    """Writes the numbers of tasks and objects to stderr, in the format of the nodes. The soak asks for them."""
    if trim := getattr(ctypes.CDLL(None), "malloc_trim", None):
        trim(0)  # the free memory that glibc keeps grows with each burst of records, but is no leak
    tasks = [each for each in gc.get_objects() if issubclass(type(each), asyncio.Task) and not each.done()]
    kinds = [getattr(task.get_coro(), "__qualname__", "?") for task in tasks]
    print(f" census {census(kinds, sys.getallocatedblocks())}", file=sys.stderr, flush=True)


def _run_worker(settings: ProgramSettings, number: int, stopping: threading.Event, failures: list[str]) -> None:
    random = Random(f"{settings.seed}-{settings.first_process}-{number}")
    journal = Journal(settings.journal_path(number))
    connection = Connection(Path(settings.connection))
    connect, group = _choose_client(settings, connection, random)
    worker = Worker(
        first_process=settings.first_process + number * PROCESSES_PER_WORKER,
        library=settings.library,
        group=group,
        partitions=settings.partitions,
        journal=journal,
        connect=connect,
        random=random,
        pace_s=settings.pace_s,
        stopping=stopping,
        is_outdated=connection.has_changed,
    )
    try:
        worker.run()
    except ClientError as error:
        failures.append(f"{settings.library} did not close cleanly: {error}")
    except Exception as error:
        failures.append(f"{settings.library}: {type(error).__name__}: {error}")
        raise  # the traceback goes to stderr; the other threads continue
    finally:
        journal.close()


def _choose_client(
    settings: ProgramSettings, connection: Connection, random: Random
) -> tuple[Callable[[str], Client], str]:
    compression, batch_bytes = random.choice(_COMPRESSIONS), random.choice(_BATCH_BYTES)
    consumer_protocol = settings.library == CONFLUENT and random.random() < _CONSUMER_PROTOCOL_SHARE
    mixed = not consumer_protocol and random.random() < _MIXED_SHARE
    group = f"{settings.library}-kip-848" if consumer_protocol else _MIXED_GROUP if mixed else settings.library

    def connect(client_id: str) -> Client:
        client_settings = ClientSettings(connection.read(), group, client_id, compression, batch_bytes)
        return new_client(settings.library, client_settings, consumer_protocol=consumer_protocol)

    return connect, group


def new_client(library: str, settings: ClientSettings, *, consumer_protocol: bool = False) -> Client:
    """Creates a client. :raises ClientError: the library needs a broker at once, and reaches none"""
    # Imported here, because each program needs only one library.
    if library == KLAMM:
        from campaigns.clients.klamm_client import KlammClient

        return KlammClient(settings)
    if library == CONFLUENT:
        from campaigns.clients.confluent_client import ConfluentClient

        return ConfluentClient(settings, group_protocol="consumer" if consumer_protocol else "classic")
    from campaigns.clients.kafka_python_client import KafkaPythonClient

    return KafkaPythonClient(settings)


def _read(settings: ProgramSettings, read_to: Sequence[int]) -> int:
    """Reads all partitions from offset 0, and records a `final-poll` for each poll with records or an error."""
    process, library = settings.first_process, settings.library
    numbers: dict[PartitionKey, int] = {
        topic_partition: number for number, topic_partition in enumerate(settings.partitions)
    }
    journal = Journal(settings.journal_path(0))
    connection = Connection(Path(settings.connection)).read()
    client = new_client(library, ClientSettings(connection, f"{library}-final", f"chaos-final-{library}"))
    now = time.monotonic_ns()
    start = tuple(Position(number, 0) for number in numbers.values())
    client.assign(dict.fromkeys(numbers, 0))
    journal.end(Operation(process, library, "assign", now, time.monotonic_ns(), "ok", positions=start))
    missing = {number: end for number, end in enumerate(read_to) if end > 0}
    deadline = time.monotonic() + READ_SECONDS_MAX
    while missing and time.monotonic() < deadline:
        now = time.monotonic_ns()
        result = client.poll()
        polls = tuple(Polled(numbers[r.topic_partition], r.offset, int(r.value)) for r in result.records)
        if polls or result.error is not None:
            ended = time.monotonic_ns()
            outcome, error = result.outcome, result.error
            journal.end(Operation(process, library, "final-poll", now, ended, outcome, polls=polls, error=error))
        for polled in polls:
            if polled.offset + 1 >= missing.get(polled.partition, 1 << 62):
                del missing[polled.partition]
        if polls:
            deadline = time.monotonic() + READ_SECONDS_MAX  # the limit is on the time without progress
    client.close()
    journal.close()
    for number, end in missing.items():
        print(f"{library} did not read {settings.partitions[number]} to its end offset {end}", file=sys.stderr)
    return 1 if missing else 0


if __name__ == "__main__":
    sys.exit(main())
