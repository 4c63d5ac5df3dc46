"""Stand-ins for the listeners of a log, for tests that have no log directory or no replica."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.storage.compaction_progress import NO_LIMIT

OnLog = Callable[[PartitionLog], None]


def _ignore(*_: object) -> None:
    pass


@dataclass
class FakeDirectory:
    """A `DirectoryListener` that does only what a test gives it to do."""

    write_checkpoints: OnLog = _ignore
    lower_checkpoints: OnLog = _ignore
    flush_wanted: OnLog = _ignore
    log_failed: OnLog = _ignore
    log_changed: OnLog = _ignore
    prepare_cut: Callable[[PartitionLog, int], bool] = lambda *_: False
    allow_unsynced_acks: Callable[[], bool] = lambda: True


@dataclass
class FakeRole:
    """A `RoleListener` that gives the answers of a test, and ignores all events."""

    is_leader: bool = True
    is_being_repaired: bool = False
    removable_below: Callable[[], int] = lambda: NO_LIMIT
    log_flushed: Callable[[], None] = _ignore
    retention_applied: Callable[[], None] = _ignore
    log_compacted: Callable[[int], None] = _ignore
    damage_found: Callable[[], None] = _ignore


class Overriding:
    """A real listener with some of its methods replaced. That works in the compiled build too."""

    def __init__(self, listener: object, **replacements: Callable[..., object]) -> None:
        self._listener = listener
        vars(self).update(replacements)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._listener, name)


def listen(log: PartitionLog, **callbacks: OnLog) -> None:
    """Gives a log a `FakeDirectory` with these callbacks."""
    directory: Any = FakeDirectory(**callbacks)
    log.join_directory(directory, log.disk)


def play_role(log: PartitionLog, **answers: Any) -> None:
    """Gives a log a `FakeRole` with these answers."""
    role: Any = FakeRole(**answers)
    log.attach_role(role)
