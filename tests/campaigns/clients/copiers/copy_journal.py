"""The journal in which a copier records its transactions. It stays readable whenever the copier is killed.

Copier.java writes the same lines:

    open NAME NANOSECONDS                      it has records to copy
    commit NAME NANOSECONDS 0:17:20,2:5:9      before it asks to commit what it has copied of partitions 0 and 2
    abort NAME NANOSECONDS 0:17:20,2:5:9       the same for an abort
    ended NAME NANOSECONDS ENDING WORDS        the result: committed, aborted, failed, fenced or unknown

A transaction without a line that begins with "commit" cannot have been committed.
"""

import time
from collections.abc import Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Final

from campaigns.history.copying import Ending, Source, Transaction
from campaigns.history.history import Outcome

TRANSACTION_TIMEOUT_MS: Final = 10_000
_INTERRUPTED: Final = frozenset({Ending.FAILED, Ending.FENCED})


class CopyJournal:
    """Written by one thread."""

    def __init__(self, path: Path, start: str) -> None:
        """`start` is the unique name of this process. A program that is started again continues its old journal."""
        self._file = path.open("a+", encoding="utf-8", buffering=1)
        self._file.seek(0)
        self._start = start
        self.count = sum(line.startswith("open ") for line in self._file)
        """How many transactions there were."""

    def opens(self) -> str:
        """Records that there is something to copy. Returns the name of the new transaction."""
        self.count += 1
        name = f"{self._start}.{self.count}"
        self._write("open", name)
        return name

    def asks(self, name: str, sources: Mapping[int, tuple[int, int]], *, commits: bool) -> None:
        """Records the request to end the transaction. `sources` has the range of copied offsets by partition."""
        what = ",".join(f"{partition}:{begin}:{end}" for partition, (begin, end) in sorted(sources.items()))
        self._write("commit" if commits else "abort", name, what)

    def ended(self, name: str, ending: Ending, error: object = "") -> None:
        """Records how the transaction has ended, as far as the copier knows."""
        self._write("ended", name, f"{ending} {' '.join(str(error).split())}")

    def close(self) -> None:
        self._file.close()

    def _write(self, what: str, name: str, rest: str = "") -> None:
        self._file.write(f"{what} {name} {time.monotonic_ns()} {rest}\n")


def read_copy_journal(path: Path, gone_ns: int, first_partition: int) -> Iterator[Transaction]:
    """The transactions in a journal. `gone_ns`: when the copier had ended; `first_partition`: the campaign's number for
    the first partition of the input.
    """
    last: Transaction | None = None  # the one that has not ended yet
    with path.open(encoding="utf-8") as file:
        for line in file:
            if not line.endswith("\n"):
                break  # killed while it wrote
            what, name, time_text, rest = line.rstrip("\n").split(" ", 3)
            time_ns = int(time_text)
            if what == "open":
                if last is not None:  # the program has restarted itself
                    yield replace(last, asked_ns=min(last.asked_ns, time_ns), ended_ns=time_ns)
                last = Transaction(
                    name, time_ns, gone_ns, gone_ns, "failed", Ending.LEFT_OPEN, error="the copier was gone"
                )
                continue
            assert last is not None and last.name == name, f"{path}: {line}"
            if what == "ended":
                yield _ended(last, time_ns, rest)
                last = None
            else:
                sources = tuple(_source(text, first_partition) for text in rest.split(","))
                outcome, ending = _ASKED[what]
                last = replace(last, asked_ns=time_ns, outcome=outcome, ending=ending, sources=sources)
    if last is not None:
        yield last


_ASKED: Final[Mapping[str, tuple[Outcome, Ending]]] = {
    "commit": ("unknown", Ending.UNKNOWN),
    "abort": ("failed", Ending.ABORTED),
}
"""What is known of a transaction whose copier was killed after it had asked for the end."""


def _ended(asked: Transaction, time_ns: int, text: str) -> Transaction:
    first_word, _, error = text.partition(" ")
    ending = Ending(first_word)
    outcome = asked.outcome  # without a request to commit, nothing can have been committed
    if outcome == "unknown":
        outcome = _OUTCOMES.get(ending, "unknown")
    if ending in _INTERRUPTED and time_ns - asked.opened_ns >= TRANSACTION_TIMEOUT_MS * 1_000_000:
        ending = Ending.TIMED_OUT
    asked_ns = min(asked.asked_ns, time_ns)
    return replace(asked, asked_ns=asked_ns, ended_ns=time_ns, outcome=outcome, ending=ending, error=error or None)


_OUTCOMES: Final[Mapping[Ending, Outcome]] = {
    Ending.COMMITTED: "ok",
    Ending.ABORTED: "failed",
    Ending.FAILED: "failed",
}
"""The outcomes after a request to commit. A fenced transaction is unknown: it may have been committed before."""


def _source(text: str, first_partition: int) -> Source:
    partition, begin, end = map(int, text.split(":"))
    return Source(first_partition + partition, begin, end)
