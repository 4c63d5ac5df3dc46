"""Puts bad records among those that a test writes."""

from __future__ import annotations

from collections.abc import Callable

from .bad_record import HEADER, VALUES, BadRecord
from .record import Seed

_KEY = b"klamm-bad-record"


class BadRecords:
    """Puts bad records among those that a test writes. Each kit has one."""

    def __init__(self, write: Callable[..., object]) -> None:
        """`write` is `KitClient.write` with its timeout given."""
        self._write = write
        self.waiting: list[BadRecord] = []
        """The bad records that will be written when their topic is next seeded."""
        self.seeded: dict[str, None] = {}
        """The topics that were seeded, in that order."""

    def ahead_of(self, topic: str, first: Seed) -> list[Seed]:
        """Returns the records to write in one batch with `first`, and ahead of it."""
        self.seeded[topic] = None
        due = [record for record in self.waiting if record.topic in (None, topic)]
        self.waiting = [record for record in self.waiting if record not in due]
        if any(record.kind == "aborted" for record in due):
            self._write(topic, [first], aborted=True)
        return [
            first if each.kind == "duplicate" else _bad_copy(first, each.kind) for each in due if each.kind != "aborted"
        ]

    def write(self, topic: str, partition: int, kind: str | None) -> None:
        """Writes one of `VALUES` now."""
        seed = _bad_copy(Seed(None, _KEY, [], partition, None), kind)
        self._write(topic, [seed], aborted=False)

    def forget(self) -> None:
        """Clears the state for the next test."""
        self.waiting, self.seeded = [], {}


def _bad_copy(good: Seed, kind: str | None) -> Seed:
    """Makes a bad record from a good one. It gets another key, because a null with the same key would be a valid
    tombstone.
    """
    key = None if good.key is None else _KEY
    return good._replace(value=VALUES[kind or "malformed"], key=key, headers=[*good.headers, (HEADER, b"")])
