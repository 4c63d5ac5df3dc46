"""Two copiers append the same source to the replicas' world, under its faults (rule 48).

The source has gaps, empty batches and transactions, and its start sometimes overtakes the copy. In half of the runs the
copy is compacted. `make simulate WORLD=copies` runs many seeds.
"""

import asyncio
from collections.abc import Coroutine
from dataclasses import replace
from random import Random
from typing import Any, Final

from harness.keyed_logs import Pair, keyed_batch, records
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.replication.copies import CopyAppend, append_copy
from klamm.broker.replication.replica_manager import ReplicaManager
from klamm.proto.errors import KafkaError
from klamm.proto.identifiers import LeaderEpoch, ProducerEpoch, ProducerId, TopicId, TopicPartition
from klamm.proto.records.batch import (
    DELETE_HORIZON_FLAG,
    HEADER_SIZE,
    filler,
    parse_header,
    set_offset_and_epoch,
    signed_batch,
)
from klamm.proto.records.transaction_marker import TransactionMarker, encode_marker
from simulator.oracles.breach import Breach
from simulator.worlds.replica_run import TOPIC, Run
from simulator.worlds.replicas import ReplicaWorld
from simulator.worlds.replication_oracles import Oracles, read_log

_FOREIGN_EPOCH: Final = LeaderEpoch(500)


class Source:
    """One partition of another cluster. Its transactions all commit."""

    def __init__(self, random: Random, *, has_gaps: bool) -> None:
        self._random = random
        self._has_gaps = has_gaps
        self._batches: list[bytes] = []
        self.records: dict[int, Pair] = {}
        self.start = self.end = 0
        self.returned_end = 0  # the highest that a copier was told

    def grow(self) -> None:
        random = self._random
        if self._has_gaps and random.random() < 0.2:
            self.end += random.choice((1, 7, 7, 7, 7, 2**31))
        if self._has_gaps and random.random() < 0.1:
            self._add(filler(self.end, self.end + 2, _FOREIGN_EPOCH))
        producer_id = random.choice((-1, -1, 0, self.end))
        values = (None if random.random() < 0.1 else random.randbytes(40) for _ in range(random.choice((1, 3))))
        pairs = [(b"%d" % random.randrange(8), value) for value in values]
        self.records |= dict(enumerate(pairs, self.end))
        batch = bytes(keyed_batch(pairs, producer_id=producer_id, sequence=0, transactional=True))
        if self._has_gaps and random.random() < 0.3:  # its tombstones are due for removal when they arrive
            header = parse_header(batch)
            batch = signed_batch(
                replace(header, attributes=header.attributes | DELETE_HORIZON_FLAG), batch[HEADER_SIZE:]
            )
        self._add(batch)
        if producer_id >= 0:
            marker = TransactionMarker(ProducerId(producer_id), ProducerEpoch(0), _FOREIGN_EPOCH, commits=True)
            self._add(encode_marker(marker, 1_000))

    def _add(self, batch: bytes | bytearray) -> None:
        placed = bytearray(batch)
        set_offset_and_epoch(placed, self.end, _FOREIGN_EPOCH)
        self._batches.append(bytes(placed))
        self.end = parse_header(placed).next_offset

    def delete_old_records(self) -> None:
        for _ in range(3):
            self.grow()
        self.start = self.end - self._random.randrange(3)  # perhaps inside a batch
        self.grow()

    def read(self, offset: int, count: int) -> bytes:
        offset = max(offset, self.start)
        return b"".join([each for each in self._batches if parse_header(each).next_offset > offset][:count])


class CopyOracles(Oracles):
    """Compares the replicas with their sources."""

    def __init__(self, cluster: ReplicaWorld, sources: list[Source], *, is_compacted: bool) -> None:
        super().__init__(cluster)
        self._sources = sources
        self._is_compacted = is_compacted

    def step(self) -> None:
        super().step()
        for _, partition in self.replicas():
            if partition.log.damage:
                raise Breach(48, f"{partition.log} takes something for damage: {partition.log.damage.ranges}")

    def commit(self) -> None:
        for _, image in self._cluster.image.partitions():
            for member in (*image.isr, *image.eligible_leader_replicas):
                log = self._log_of(member, image.topic_id_partition)
                is_short = log is not None and log.log_end_offset < self._sources[image.partition].returned_end
                if is_short and self._holds_its_word(member, self._cluster.image):
                    raise Breach(48, f"broker {member} may be elected, and lacks an end that was returned: {log}")

    def finish(self) -> None:
        for _, partition in self.replicas():
            self._compare(partition.log, self._sources[partition.topic_id_partition.partition])

    def _compare(self, log: PartitionLog, source: Source) -> None:
        start, end = log.log_start_offset, log.log_end_offset
        if start > source.start or end != source.end:
            raise Breach(48, f"{log} is not its source, {source.start}..{source.end}")
        found = [(each.offset, (each.key, each.value)) for each in records(log) if (each.key or b"").isdigit()]
        if any(source.records.get(offset) != pair for offset, pair in found) or len(dict(found)) < len(found):
            raise Breach(48, f"{log} has a record that its source does not have there")
        wanted = [(offset, pair) for offset, pair in source.records.items() if offset >= source.start]
        if self._is_compacted:
            latest, kept = ({pair[0]: (offset, pair) for offset, pair in each} for each in (wanted, found))
            wanted = [each for key, each in latest.items() if each[1][1] is not None or key in kept]
        if missing := set(wanted) - set(found):
            raise Breach(48, f"{log} lacks offset {min(missing)[0]}")
        if len(log.derived.producers.transactions):
            raise Breach(48, f"{log} has an open transaction, and its source has none")
        if any(parse_header(each).partition_leader_epoch >= _FOREIGN_EPOCH for each in read_log(log).values()):
            raise Breach(48, f"{log} has a leader epoch of its source")


class CopyRun(Run):
    """One seed."""

    def __init__(self, loop: VirtualLoop, seed: int) -> None:
        self.story: list[str] = []
        super().__init__(loop, seed)

    def make_oracles(self) -> Oracles:
        self._is_compacted = self.random.random() < 0.5
        self._sources = [Source(self.random, has_gaps=self._is_compacted or number == 1) for number in range(2)]
        return CopyOracles(self.cluster, self._sources, is_compacted=self._is_compacted)

    def topic_configs(self) -> dict[str, str]:
        policy = "compact" if self._is_compacted else "delete"
        small = {"segment_bytes": "1000", "min_cleanable_dirty_ratio": "0.01"}
        return {"klamm_copy_of": "source", "cleanup_policy": policy, **small}

    def clients(self) -> list[Coroutine[Any, Any, None]]:
        return [self._copy(number % 2) for number in range(4)]

    async def _fault(self, kind: str) -> None:
        self.story.append(f"{self.cluster.now_ms} {kind}")
        await super()._fault(kind)

    async def _copy(self, number: int) -> None:
        source, end = self._sources[number], -1
        while self.running:
            await asyncio.sleep(self.random.choice((0.002, 0.02, 0.1)))
            source.grow()
            if self.random.random() < 0.02:
                source.delete_old_records()
            end = await self._append(number, end, source.read(end, self.random.choice((0, 1, 2, 6))))
        await asyncio.sleep(0.1)  # the other copier may still let the source grow
        while end < source.end:
            end = await self._append(number, end, source.read(end, 100))

    async def _append(self, number: int, end: int, batches: bytes) -> int:
        """Repeats the request at any broker that believes it leads, until a response arrives."""
        source, start = self._sources[number], self._sources[number].start if batches else 0
        while True:
            broker = self._believed_leader(number)
            if broker is not None and broker.manager is not None:
                topic_id = self.cluster.image.topics[TOPIC].topic_id
                returned = await _try(broker.manager, TopicPartition(TOPIC, number), topic_id, end, batches, start)
                if returned is not None and broker.running and self.random.random() > 0.05:
                    self.story.append(f"{self.cluster.now_ms} {number}: {end}, start {start}, returns {returned}")
                    source.returned_end = max(source.returned_end, returned)
                    return returned
            await asyncio.sleep(self.random.choice((0.001, 0.02, 0.1)))


async def _try(replicas: ReplicaManager, name: TopicPartition, topic_id: TopicId, *request: Any) -> int | None:
    try:
        return await append_copy(replicas, CopyAppend(name, topic_id, *request), 300)
    except KafkaError as error:
        if not error.retriable:
            raise
        return None


def play(seed: int) -> CopyRun:
    """Runs one seed. An error has the story as a note."""

    async def main(loop: VirtualLoop) -> CopyRun:
        run = CopyRun(loop, seed)
        try:
            await run.run()
        except Exception as error:
            error.add_note("\n".join((*run.story, run.cluster.describe())))
            raise
        return run

    return run_virtual(main)
