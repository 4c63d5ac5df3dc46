"""A copier in Python: `python -m campaigns.clients.copiers.program SETTINGS.json`.

It reads records, writes copies of them and commits its offsets, all in transactions, until its standard input ends.
Failures of the cluster do not stop it. Exit code 1 means a bug in the library or in this program. Copier.java does the
same with Kafka's own client.
"""

import faulthandler
import json
import sys
import threading
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from random import Random
from typing import Any, Final

from campaigns.child_process import DUMP_SIGNAL
from campaigns.clients.copiers.copy_journal import TRANSACTION_TIMEOUT_MS, CopyJournal
from campaigns.clients.program import CONFLUENT

RECORDS_MAX: Final = 300
"""The most records in one transaction. It is only reached after the copier had to wait for a leader."""
POLL_SECONDS: Final = 0.3
ABORT_SHARE: Final = 0.1
"""The share of transactions that are aborted on purpose."""
CALL_SECONDS: Final = 20.0
_REST_SECONDS_MAX: Final = 0.4
"""The longest pause between two transactions, which leaves processor time to the other clients."""
_NEXT_CLIENTS_SECONDS: Final = 0.5
_FIRST_SLOW: Final = 8
_SLOW_EACH: Final = 60
"""One in this many transactions outlasts its time-out, so that the coordinator must abort it."""
_SLOW_SECONDS: Final = TRANSACTION_TIMEOUT_MS / 1000 + 3.0


@dataclass(frozen=True, slots=True)
class CopierSettings:
    """The settings of a copier, which it reads from a file."""

    library: str
    connection: Mapping[str, Any]  # where the cluster is, and how to log in, by the names of the library
    group: str
    transactional_id: str
    start: int  # counts the starts of all copiers
    journal: str
    seed: int

    def write(self, path: Path) -> None:
        path.write_text(json.dumps(asdict(self)), encoding="utf-8")

    @classmethod
    def load(cls, path: Path) -> CopierSettings:
        return cls(**json.loads(path.read_text(encoding="utf-8")))


class Copying:
    """What a copier's loop needs beside its clients."""

    def __init__(self, settings: CopierSettings, stopping: threading.Event) -> None:
        self.settings = settings
        self.journal = CopyJournal(Path(settings.journal), f"{settings.group}.{settings.start}")
        self.stopping = stopping
        self._random = Random(f"{settings.seed}-{settings.group}-{settings.start}")

    def should_abort(self) -> bool:
        """Decides at random whether to abort the transaction."""
        return self._random.random() < ABORT_SHARE

    def maybe_stall(self) -> None:
        """Lets some transactions last longer than their time-out."""
        if self.journal.count % _SLOW_EACH == _FIRST_SLOW:
            self.stopping.wait(_SLOW_SECONDS)

    def rest(self) -> None:
        """Pauses between two transactions."""
        self.stopping.wait(self._random.uniform(0, _REST_SECONDS_MAX))


def main() -> int:
    """Runs the program; returns the exit code."""
    faulthandler.enable()
    faulthandler.register(DUMP_SIGNAL)
    settings = CopierSettings.load(Path(sys.argv[1]))
    stopping = threading.Event()
    threading.Thread(target=_await_end_of_input, args=(stopping,), daemon=True).start()
    copying = Copying(settings, stopping)
    # Imported here, because each program needs only one library.
    if settings.library == CONFLUENT:
        from campaigns.clients.copiers.copy_confluent import copy
    else:
        from campaigns.clients.copiers.copy_klamm import copy
    while not stopping.is_set():
        copy(copying)  # returns when its clients have failed for good
        stopping.wait(_NEXT_CLIENTS_SECONDS)
    copying.journal.close()
    return 0


def _await_end_of_input(stopping: threading.Event) -> None:
    sys.stdin.buffer.read()
    stopping.set()


if __name__ == "__main__":
    sys.exit(main())
