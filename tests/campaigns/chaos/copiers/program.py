"""A copier in Python: `python -m campaigns.chaos.copiers.program SETTINGS.json`.

It reads records, writes copies of them and commits its offsets, all in transactions, until its standard input ends.
Then it ends its transaction, and exits with 0. Failures of the cluster do not stop it; exit code 1 is a fault of the
library or of this program, and stderr says which. Copier.java does the same with Kafka's own client.
"""

from __future__ import annotations

import faulthandler
import json
import signal
import sys
import threading
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from random import Random
from typing import Any, Final

from campaigns.chaos.client_program import CONFLUENT
from campaigns.chaos.copiers.copy_journal import TRANSACTION_TIMEOUT_MS, CopyJournal

RECORDS_MAX: Final = 300
"""In one transaction. Few are copied as they come; many when all could wait for a leader."""
POLL_SECONDS: Final = 0.3
ABORT_SHARE: Final = 0.1
"""Of the transactions that could be committed."""
CALL_SECONDS: Final = 20.0
_REST_SECONDS_MAX: Final = 0.4
"""Between two transactions: the machine is for others, too."""
_NEXT_CLIENTS_SECONDS: Final = 0.5
_FIRST_SLOW: Final = 8
_SLOW_EACH: Final = 60
"""Of that many transactions one lasts for longer than its time-out, so that the coordinator must abort it."""
_SLOW_SECONDS: Final = TRANSACTION_TIMEOUT_MS / 1000 + 3.0


@dataclass(frozen=True, slots=True)
class CopierSettings:
    """What a copier is told, by a file."""

    library: str
    connection: Mapping[str, Any]  # where the cluster is, and how to log in, by the names of the library
    group: str
    transactional_id: str
    start: int  # counts the starts of all copiers
    journal: str
    seed: int

    def write(self, path: Path) -> None:
        """For the program to load."""
        path.write_text(json.dumps(asdict(self)), encoding="utf-8")

    @classmethod
    def load(cls, path: Path) -> CopierSettings:
        """As `write` wrote them."""
        return cls(**json.loads(path.read_text(encoding="utf-8")))


class Copying:
    """What a copier's loop needs beside its clients."""

    def __init__(self, settings: CopierSettings, stopping: threading.Event) -> None:
        self.settings = settings
        self.journal = CopyJournal(Path(settings.journal), f"{settings.group}.{settings.start}")
        self.stopping = stopping
        self._random = Random(f"{settings.seed}-{settings.group}-{settings.start}")

    def changes_its_mind(self) -> bool:
        """True if this transaction shall be aborted."""
        return self._random.random() < ABORT_SHARE

    def dawdle(self) -> None:
        """In a transaction: some last too long."""
        if self.journal.count % _SLOW_EACH == _FIRST_SLOW:
            self.stopping.wait(_SLOW_SECONDS)

    def rest(self) -> None:
        """Between two transactions."""
        self.stopping.wait(self._random.uniform(0, _REST_SECONDS_MAX))


def main() -> int:
    """Runs the program; returns the exit code."""
    faulthandler.enable()
    faulthandler.register(signal.SIGUSR1)  # says where each thread is, when it does not end
    settings = CopierSettings.load(Path(sys.argv[1]))
    stopping = threading.Event()
    threading.Thread(target=_await_end_of_input, args=(stopping,), daemon=True).start()
    copying = Copying(settings, stopping)
    # Imported here: each program needs one of them.
    if settings.library == CONFLUENT:
        from campaigns.chaos.copiers.copy_confluent import copy
    else:
        from campaigns.chaos.copiers.copy_klamm import copy
    while not stopping.is_set():
        copy(copying)  # returns when its clients are of no more use
        stopping.wait(_NEXT_CLIENTS_SECONDS)
    copying.journal.close()
    return 0


def _await_end_of_input(stopping: threading.Event) -> None:
    sys.stdin.buffer.read()
    stopping.set()


if __name__ == "__main__":
    sys.exit(main())
