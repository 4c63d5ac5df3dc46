"""The copier's cuts between two clusters in memory, whose partitions lag at random (rule 50).

At the primary, a transactional program bills orders, and delayed jobs move through a ladder. It goes on between any
two requests of the copier. After each change of the standby, the oracle checks what a promotion would leave.
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from functools import partial
from random import Random
from types import SimpleNamespace
from typing import Any, Final
from unittest.mock import patch
from uuid import NAMESPACE_OID, uuid5

from harness.record_batches import record_batch
from klamm.client import OffsetAndMetadata, TopicPartition
from klamm.migration import cuts
from klamm.migration.groups import GroupCopy
from klamm.migration.ledger import Ledger
from klamm.migration.partition_copy import PartitionCopy
from klamm.migration.source import Bounds, Fetched, SourceGroup, SourceTopic
from klamm.migration.survey import Pair
from klamm.migration.target import Group
from klamm.proto.copy_notes import Note
from klamm.proto.delays import BINDING
from klamm.proto.errors import KafkaError, NetworkError, OffsetOutOfRangeError
from klamm.proto.records.batch import batches
from simulator.oracles.breach import Breach

ORDERS: Final = TopicPartition("orders", 0)
INVOICES: Final = TopicPartition("invoices", 0)
JOBS: Final = TopicPartition("mails", 0)
ROUTE: Final = (TopicPartition("mails.delayed", 0), *(TopicPartition("mails.ladder", level) for level in (1, 0)), JOBS)
PARTITIONS: Final = (ORDERS, INVOICES, *ROUTE)
MARKER: Final = "commit"
_PRODUCER_ID: Final = 7
_STEPS: Final = 400


class Log:
    """A partition with one record in each batch. None stands for an offset that was skipped."""

    def __init__(self) -> None:
        self.values: list[str | None] = []
        self.start = 0

    @property
    def bounds(self) -> Bounds:
        end = len(self.values)
        is_open = end > 0 and str(self.values[-1]).startswith("invoice")
        return Bounds(self.start, end - is_open, end)

    def fetch(self, offset: int) -> Fetched | KafkaError:
        if not self.start <= offset <= len(self.values):
            return OffsetOutOfRangeError()
        values = enumerate(self.values[offset : offset + 3], offset)
        records = b"".join(record_batch([str(value).encode()], base_offset=at) for at, value in values)
        return Fetched(records, self.bounds)


class Primary:
    """Stands in for `Source`."""

    def __init__(self, random: Random) -> None:
        self.logs = {name: Log() for name in PARTITIONS}
        self.billed = 0
        self.is_busy = True
        self._is_undecided = False
        self._random = random
        self._programs = [self._bill(), self._send_jobs(), *map(self._move, range(len(ROUTE) - 1))]

    def work(self) -> None:
        while self.is_busy and self._random.random() < 0.4:
            next(self._random.choice(self._programs))

    def _bill(self) -> Iterator[None]:
        invoices = self.logs[INVOICES].values
        while True:
            self.logs[ORDERS].values.append("order")
            self._is_undecided = True
            invoices.append(f"invoice {self.billed}")
            yield
            self._is_undecided = False
            self.billed += 1
            yield from [None] * self._random.randint(1, 8)  # the other marker is late
            invoices.append(MARKER)
            yield

    def _send_jobs(self) -> Iterator[None]:
        inbox = self.logs[ROUTE[0]].values
        while True:
            inbox.append(f"job {len(inbox)}")
            yield from [None] * self._random.randint(1, 6)

    def _move(self, place: int) -> Iterator[None]:
        log = self.logs[ROUTE[place]]
        while True:
            if log.start < len(log.values):
                self.logs[self._random.choice(ROUTE[max(1, place) :])].values.append(log.values[log.start])
                yield
                log.start += 1
            yield

    def calm_down(self) -> None:
        """Stops all programs, with a transaction that stays open."""
        self.is_busy = False
        while not self._is_undecided:
            next(self._programs[0])

    def patiently(self, call: Callable[[], Any]) -> Any:
        return call()

    def groups(self, topics: Collection[str], *, final: bool) -> list[SourceGroup]:
        self.work()
        return [SourceGroup("billing", False, True, {ORDERS: OffsetAndMetadata(self.billed)})]

    def undecided_producers(self) -> set[int]:
        self.work()
        return {_PRODUCER_ID} if self._is_undecided else set()

    def starts(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, int]:
        return {name: bounds.start for name, bounds in self.bounds(partitions).items()}

    def bounds(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, Bounds]:
        bounds = {}
        for name in sorted(partitions):
            self.work()
            bounds[name] = self.logs[name].bounds
        return bounds


class Standby:
    """Stands in for `Target` and its admin client."""

    def __init__(self, primary: Primary, on_change: Callable[[str], None]) -> None:
        self.admin = self
        self.logs = {name: Log() for name in PARTITIONS}
        self.committed: dict[TopicPartition, int] = {}
        self._primary = primary
        self._on_change = on_change

    def append_copy(
        self,
        name: TopicPartition,
        topic_id: object,
        expected_end: int,
        records: bytes = b"",
        start_offset: int = 0,
        keep_records: bool = False,
    ) -> int:
        log = self.logs[name]
        if expected_end == len(log.values):
            if start_offset > expected_end and not keep_records:
                log.start = start_offset
            log.values += [None] * (start_offset - expected_end)
            log.values += [self._primary.logs[name].values[header.base_offset] for _, header in batches(records)]
            self._on_change(f"{name} gets {log.values[expected_end:]}")
        return len(log.values)

    def delete_records(self, starts: Mapping[TopicPartition, int]) -> Mapping[TopicPartition, int]:
        for name, start in starts.items():
            self.logs[name].start = start
            self._on_change(f"{name} starts at {start}")
        return starts

    def alter_consumer_group_offsets(self, group: str, offsets: Mapping[TopicPartition, OffsetAndMetadata]) -> None:
        self.committed = {ORDERS: offsets[ORDERS].offset}
        self._on_change(f"{group} is at {offsets[ORDERS].offset}")

    def describe_producers(self, partitions: Collection[TopicPartition]) -> dict[TopicPartition, list[Any]]:
        bounds = self.logs[INVOICES].bounds
        start = bounds.stable if bounds.stable < bounds.end else None
        producer = SimpleNamespace(producer_id=_PRODUCER_ID, current_transaction_start_offset=start)
        return {name: [producer] for name in partitions}

    def describe_topics(self) -> list[Any]:
        return [SimpleNamespace(topic_id=name.topic, is_copy=True) for name in PARTITIONS]

    def offsets(self, partitions: Collection[TopicPartition], timestamp: int) -> dict[TopicPartition, int]:
        return {name: self.logs[name].start for name in partitions}

    def read(self, name: TopicPartition, offset: int, *, committed: bool) -> Fetched | KafkaError:
        return self.logs[name].fetch(offset)

    def offsets_of(self, group: str, *, is_share_group: bool) -> dict[TopicPartition, int]:
        return self.committed

    def group_offsets(self) -> dict[Group, dict[TopicPartition, int]]:
        return {Group("billing", False): self.committed}


class StandbyWorld:
    """One history."""

    def __init__(self, seed: int) -> None:
        self.story: list[str] = []
        self.now_ms = 0
        self.pairs = {name.topic: _pair(name.topic) for name in PARTITIONS}
        self._random = Random(seed)
        self._primary = Primary(self._random)
        self._standby = Standby(self._primary, self._check)
        self._copied_jobs: set[str | None] = set()
        self._start_copier()

    def run(self) -> None:
        random = self._random
        for step in range(_STEPS):
            if step % 50 == 0:
                speeds = [random.choice((1, 10, 30)) for _ in PARTITIONS]
            self._primary.work()
            [name] = random.choices(PARTITIONS, speeds)
            actions = (partial(self._fetch, name), self._take, self._apply, self._start_copier)
            [action] = random.choices(actions, (150, 20, 40, 1))
            with suppress(NetworkError):
                action()
        self._check_progress()

    def _start_copier(self) -> None:
        self.story.append("the copier starts")
        sides: Any = SimpleNamespace(source=self._primary, target=self._standby)
        self._copies = {name: PartitionCopy(sides, self.pairs[name.topic], name, Note()) for name in PARTITIONS}
        self._cuts = cuts.Cuts(sides, GroupCopy(sides, Ledger("primary")))

    def _fetch(self, name: TopicPartition) -> None:
        self.now_ms += 100
        copy = self._copies[name]
        if position := copy.position():
            copy.take(self._primary.logs[name].fetch(position.offset), self.now_ms)

    def _take(self) -> None:
        self._cuts.take(self._copies)

    def _apply(self) -> None:
        self._cuts.maybe_apply(self._copies)

    def _check(self, change: str) -> None:
        """Checks the standby after a change, whose response may then be lost."""
        self.story.append(change)
        logs = self._standby.logs
        billed = self._standby.committed.get(ORDERS, 0)
        if (invoices := logs[INVOICES].values.count(MARKER)) < billed:
            raise Breach(50, f"{billed} orders count as billed, with {invoices} committed invoices")
        jobs = {job for name in ROUTE for job in logs[name].values[logs[name].start :] if job}
        if lost := self._copied_jobs - jobs:
            raise Breach(50, f"the standby no longer has {sorted(map(str, lost))}")
        self._copied_jobs |= jobs
        if self._primary.is_busy and self._random.random() < 0.03:
            raise NetworkError

    def _check_progress(self) -> None:
        self._primary.calm_down()
        for _ in range(_STEPS):
            self._take()
            for name in PARTITIONS:
                self._fetch(name)
            self._apply()
            has_logs = all(self._standby.logs[name].bounds == log.bounds for name, log in self._primary.logs.items())
            if has_logs and self._standby.committed == {ORDERS: self._primary.billed}:
                return
        raise Breach(50, "the standby does not catch up with a quiet primary")


def _pair(topic: str) -> Pair:
    settings = {"cleanup.policy": "delete", "delete.retention.ms": "0", BINDING: "id" if "." in topic else ""}
    count = sum(name.topic == topic for name in PARTITIONS)
    copy: Any = SimpleNamespace(info=SimpleNamespace(topic_id=topic), copy_of="primary/id", is_promoted=False)
    return Pair(topic, SourceTopic(uuid5(NAMESPACE_OID, topic), count, settings, frozenset(), ""), copy)


def play(seed: int, kind: type[StandbyWorld] = StandbyWorld) -> StandbyWorld:
    """Plays one history. An error has the story as a note."""
    world = kind(seed)
    with patch.multiple(cuts, survey=lambda *_, **__: world.pairs.values(), now_ms=lambda: world.now_ms):
        try:
            world.run()
        except Exception as error:
            error.add_note("\n".join(world.story))
            raise
    return world
