"""Rule D5: follows released jobs through the ladder. A copy is known by its value and by its generation."""

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any

from klamm.broker.peers.forwarder import Forwarder
from klamm.broker.shares import share_partition
from klamm.broker.shares.delivery import Acknowledgement, AcknowledgeType, Acquisition
from klamm.broker.shares.fetch_builder import ShareFetchBuilder
from klamm.broker.shares.led_partition import LedPartition
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import TopicIdPartition
from klamm.proto.records.batch import batches
from klamm.proto.records.codec import read_batch
from klamm.proto.records_pb2 import Record
from simulator.worlds.share_clients import JOBS

if TYPE_CHECKING:
    from simulator.worlds.delays import DelayWorld

type _Name = tuple[bytes | None, int]


def name_of(record: Record) -> _Name:
    return _name(record.value, ((each.key, each.value) for each in record.headers))


def _name(value: bytes | None, headers: Iterable[tuple[str, bytes | None]]) -> _Name:
    return value, int(dict(headers).get("__delay.copies") or 0)


class RetryOracle:
    """Of one group. The share oracle checks that no copy is skipped, and that no job is unless it has a copy."""

    def __init__(self, world: DelayWorld) -> None:
        self._world = world
        self._names: dict[tuple[int, int], _Name] = {}  # by partition and offset, once it is delivered
        self._counts: dict[tuple[LedPartition, int], int] = {}
        self._confirmed_until_ms: dict[tuple[int, int], int] = {}
        # For each release from which a copy may come: the earliest time, and the count of its first delivery.
        self._releases: defaultdict[_Name, list[tuple[int, int]]] = defaultdict(list)
        self._in_ladder: set[_Name] = set()
        self.copies_delivered = 0
        world.hooks.around(Forwarder, "append", self._append)
        world.hooks.after(ShareFetchBuilder, "take_from", self._acquired)
        world.hooks.around(LedPartition, "acknowledge", self._acknowledge)

    async def _append(
        self,
        append: Callable[..., Awaitable[int]],
        forwarder: Forwarder,
        to: TopicIdPartition,
        batch: bytes,
        ms: int,
        **named: bool,
    ) -> int:
        world, names = self._world, [_name(each.value, each.headers) for each in read_batch(bytes(batch))]
        for name in names if world.image.topic_names[to.topic_id] == JOBS else ():
            if name[1] and not any(due_ms <= world.now_ms for due_ms, _ in self._releases[name]):
                world.report("D5", f"{name} came back at {world.now_ms}: {self._releases[name]}")
        offset = await append(forwarder, to, batch, ms, **named)
        self._in_ladder.update(names)
        return offset

    def _acquired(self, acquisition: Acquisition | None, _: ShareFetchBuilder, led: LedPartition) -> None:
        data, now_ms = acquisition.batches if acquisition else b"", self._world.now_ms
        records = {it.offset: it for at, head in batches(data) for it in read_batch(data[at : at + head.size_bytes])}
        for first_offset, last_offset, count in acquisition.ranges if acquisition else ():
            for offset in records.keys() & range(first_offset, last_offset + 1):
                place, name = (led.name.partition, offset), _name(records[offset].value, records[offset].headers)
                if now_ms < self._confirmed_until_ms.get(place, 0):
                    self._world.report("D5", f"{name} was delivered during a delay that was confirmed")
                if name[1] and place not in self._names:
                    self.copies_delivered += 1
                    if not any(due_ms <= now_ms and count == it for due_ms, it in self._releases[name]):
                        self._world.report("D5", f"{name} came at {now_ms} with count {count}: {self._releases[name]}")
                self._names[place], self._counts[led, offset] = name, count

    def _acknowledge(
        self, acknowledge: Callable[..., Any], led: LedPartition, member_id: str, given: Sequence[Acknowledgement]
    ) -> Any:
        start_offset = 0 if led.state.core is None else led.state.core.start_offset
        outcome, rules = acknowledge(led, member_id, given), self._world.rules
        if isinstance(outcome, ErrorCode) and outcome:
            return outcome
        delays: dict[tuple[int, int], int] = {}
        needed = []
        for first_offset, last_offset, kind, _, delay_ms in given:
            for offset in range(max(first_offset, start_offset), last_offset + 1):
                if kind is AcknowledgeType.RELEASE:
                    (value, copies), count = self._names[led.name.partition, offset], self._counts[led, offset]
                    backoff_ms = min(rules.retry_backoff_ms * 2 ** (count - 1), rules.retry_backoff_max_ms) * 4 // 5
                    due_ms = self._world.now_ms + (delay_ms or backoff_ms)
                    self._releases[value, copies + 1].append((due_ms, count + (not delay_ms)))
                    delays[led.name.partition, offset] = due_ms if delay_ms else 0
                    if delay_ms >= share_partition.LADDER_PAUSE_MS_MIN:
                        needed.append(((value, copies + 1), due_ms))

        def confirm(future: asyncio.Future[ErrorCode] | None = None) -> None:
            if future is None or (not future.cancelled() and not future.result()):
                self._confirmed_until_ms.update(delays)
                for name, due_ms in needed:
                    if name not in self._in_ladder and self._world.now_ms < due_ms:
                        self._world.report("D5", f"a delay was confirmed before the ladder had {name}")

        confirm() if isinstance(outcome, ErrorCode) else outcome.add_done_callback(confirm)
        return outcome
