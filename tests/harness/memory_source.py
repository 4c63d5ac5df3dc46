"""A topic named "t" in memory, for scans without brokers."""

from typing import Any, Self

import pyarrow as pa
from klamm.client import TopicPartition
from klamm.proto.restores import Restore
from klamm.tables.raw import from_lists

type Log = list[tuple[bytes | None, bytes | None] | None]
"""A key and a value at each offset, or None for a marker."""


class Source:
    """Returns `poll_size` offsets of each partition in a poll."""

    api_timeout_ms = 1000

    def is_receiving(self) -> bool:
        return False

    restores: tuple[Restore, ...] = ()

    def __init__(self, *logs: Log, poll_size: int = 3) -> None:
        self.poll_size = poll_size
        self.logs = {TopicPartition("t", number): log for number, log in enumerate(logs)}
        self.id, self.polls, self.opened = "first", 0, 0

    def __enter__(self) -> Self:
        self.opened += 1
        return self

    def __exit__(self, *_: object) -> None:
        self.opened -= 1

    def topic_id(self, _: str) -> str:
        return self.id

    def topic_restores(self, _: str) -> tuple[Restore, ...]:
        return self.restores

    def partitions_for_topic(self, _: str) -> set[int]:
        return set(range(len(self.logs)))

    def beginning_offsets(self, names: Any) -> dict[TopicPartition, int]:
        return dict.fromkeys(names, 0)

    def end_offsets(self, names: Any) -> dict[TopicPartition, int]:
        return {name: len(self.logs[name]) for name in names}

    def assign(self, names: Any) -> None:
        self.positions, self.active = dict.fromkeys(names, 0), set(names)
        self.seek, self.position = self.positions.__setitem__, self.positions.__getitem__
        self.pause, self.resume = self.active.remove, lambda *_: None

    def poll_batch(self, _: float) -> pa.RecordBatch | None:
        self.polls += 1
        rows = []
        for name in sorted(self.active):
            polled = list(enumerate(self.logs[name]))[self.positions[name] :][: self.poll_size]
            rows += [(name.partition, offset, 0, each[0], [], each[1]) for offset, each in polled if each]
            self.positions[name] += len(polled)
        return from_lists(*zip(*rows, strict=True)) if rows else None
