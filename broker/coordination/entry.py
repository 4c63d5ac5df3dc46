"""One key of a coordinator's shard. It is a module of its own because it extends a class of the compiled build."""

from __future__ import annotations

from typing import Protocol

from ...proto.identifiers import Offset
from ..replication.purgatory import Waiting
from .effects import StateMachine


class _Shard[M: StateMachine](Protocol):
    def tick(self, entry: Entry[M]) -> None: ...


class Entry[M: StateMachine](Waiting):
    """One key of a shard. In the timer it stands for the next deadline of its state machine."""

    __slots__ = ("account", "deadline_ms", "key", "last_end_offset", "machine", "shard", "user")

    def __init__(self, shard: _Shard[M], key: str, machine: M) -> None:
        super().__init__()
        self.shard = shard
        self.key = key
        self.machine = machine
        self.deadline_ms: int | None = None  # as the timer knows it
        self.last_end_offset = Offset(0)  # of the last batch that the state machine appended
        self.account = ""  # what the state machine adds counts for this account (`ledger.py`)
        self.user = ""  # the account's user; not known after a load
