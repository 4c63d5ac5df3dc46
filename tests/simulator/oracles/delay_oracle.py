"""Rules D1 to D3: watches all movers. The value of a delayed job begins with "delayed" and its due time."""

from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from typing import TYPE_CHECKING, Any

from klamm.broker.delays.mover import Mover
from klamm.broker.peers.forwarder import Forwarder
from klamm.cluster.partition import PartitionImage
from klamm.controller.decisions.election import PartitionChange
from klamm.proto.identifiers import TopicIdPartition
from klamm.proto.records.codec import read_batch
from simulator.worlds.share_clients import JOBS

if TYPE_CHECKING:
    from simulator.worlds.delays import DelayWorld


class DelayOracle:
    """Of one topic with its inbox and ladder."""

    def __init__(self, world: DelayWorld) -> None:
        self._world = world
        self._finished: Counter[TopicIdPartition] = Counter()  # the end of the last step that has ended
        self.acknowledged: list[bytes] = []
        world.hooks.around(Forwarder, "append", self._append)
        world.hooks.around(Mover, "_move_batches", self._read)
        world.hooks.around(Mover, "_finish", self._finish)
        world.hooks.after(PartitionChange, "build", self._partition_changed)

    def _append(
        self,
        append: Callable[..., Any],
        forwarder: Forwarder,
        to: TopicIdPartition,
        batch: bytes,
        *more: Any,
        **named: Any,
    ) -> Any:
        world = self._world
        for record in read_batch(bytes(batch)) if world.image.topic_names[to.topic_id] == JOBS else ():
            if record.value and record.value.startswith(b"delayed") and int(record.value.split()[1]) > world.wall_ms:
                world.report("D1", f"{record.value!r} was delivered at {world.wall_ms}")
        return append(forwarder, to, batch, *more, **named)

    def _read(self, move: Callable[..., Any], mover: Mover, route: Any, outcome: Any, offset: int) -> Any:
        """Only a leader that was replaced, and has not heard of it, may read what a finished step has moved."""
        replica = mover._host.partitions.get(mover.topic, mover.name.partition)
        assert replica is not None
        is_current = replica.leader_epoch == self._world.partition(mover.topic, mover.name.partition).leader_epoch
        if is_current and offset < self._finished[mover.name]:
            self._world.report("D3", f"{replica} is moved again from {offset} to {self._finished[mover.name]}")
        return move(mover, route, outcome, offset)

    async def _finish(self, finish: Callable[..., Awaitable[None]], mover: Mover, *given: Any) -> None:
        await finish(mover, *given)
        self._finished[mover.name] = max(self._finished[mover.name], given[2])

    def _partition_changed(self, new: PartitionImage | None, change: PartitionChange) -> None:
        """A replica that was out of sync can win a comparison of logs, although it has missed deletions."""
        if new is None or new.leader is None or change.comparison is None:
            return
        old = change.partition
        name = TopicIdPartition(new.topic_id, new.partition)
        was_in_sync = new.leader in (*old.isr, *old.eligible_leader_replicas)
        if name in self._finished and not was_in_sync:
            del self._finished[name]

    def check_end(self, values: Iterable[bytes]) -> None:
        """`values` are those of all records in the topic."""
        counts = Counter(values)
        for value in self.acknowledged:
            if not counts[value]:
                self._world.report("D2", f"{value!r} was acknowledged, and has never arrived")
            elif counts[value] > 1 and self._world.is_planned:
                self._world.report("D3", f"{value!r} has arrived {counts[value]} times, although nothing has failed")
