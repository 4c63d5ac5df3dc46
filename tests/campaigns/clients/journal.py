"""The journal of one thread of a client program. It stays readable whenever the program is killed.

Each line is an operation in the format of history/history.py, after `?` if it begins or `=` if it has ended. Sends can
overlap, so the two lines of an operation are matched by its start time, which is unique within a thread. An operation
without `=` was in flight when the program was killed. Its outcome is `unknown`, because it may still take effect.
"""

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from campaigns.history.history import HistoryError, Operation, Sent, from_line, to_line


class Journal:
    """Written by one thread."""

    def __init__(self, path: Path) -> None:
        self._file = path.open("x", encoding="utf-8", buffering=1)

    def begin(self, operation: Operation) -> None:
        """Records an operation before it is attempted."""
        self._file.write(f"?{to_line(operation)}")

    def end(self, operation: Operation) -> None:
        """Records an operation with its outcome."""
        self._file.write(f"={to_line(operation)}")

    def close(self) -> None:
        self._file.close()


def read_journal(path: Path, gone_ns: int | None) -> Iterator[Operation]:
    """Yields the operations of a journal in the order in which they began.

    `gone_ns` is the time at which the program was killed, or None if it ended cleanly. Operations in flight at that
    time end as unknown, and are followed by a `crash`.
    """
    began: dict[int, Operation] = {}  # both by start time
    ended: dict[int, Operation] = {}
    last: Operation | None = None
    with path.open(encoding="utf-8") as file:
        for line in file:
            if not line.endswith("\n"):
                break  # killed while it wrote
            operation = _operation(line[1:])
            if line[0] == "?" or operation.began_ns not in began:  # some are written once, when they have ended
                began[operation.began_ns] = operation
            if line[0] == "=":
                ended[operation.began_ns] = operation
                while began and (first := next(iter(began))) in ended:
                    last = ended.pop(first)
                    del began[first]
                    yield last
    if gone_ns is None:
        if began:
            raise HistoryError(f"{path}: {len(began)} operations without an end, and their program was not killed")
        return
    for began_ns, operation in began.items():
        last = ended[began_ns] if began_ns in ended else _interrupted(operation, gone_ns)
        yield last
    if last is not None and last.kind != "crash":
        yield Operation(last.process, last.client, "crash", gone_ns, gone_ns, "ok")


def _interrupted(began: Operation, gone_ns: int) -> Operation:
    sends = tuple(Sent(sent.partition, sent.value, "unknown") for sent in began.sends)
    return replace(began, ended_ns=gone_ns, outcome="unknown", sends=sends, error="the client was killed")


def _operation(text: str) -> Operation:
    entry = from_line(text)
    if not isinstance(entry, Operation):
        raise HistoryError(f"a journal has a line that is not an operation: {text[:80]!r}")
    return entry
