"""The faults of `klamm.bucket`, and the work behind `topic.move_to_bucket()` and moved time in tiered topics."""

import asyncio
from collections.abc import AsyncIterator, Callable
from typing import Any, Final

from ...cluster.image import MetadataImage
from ...faults.agent.agent import ActiveFault, Agent
from ...faults.fault_rule import BUCKET
from ...faults.seen_request import SeenPartition, SeenRequest
from ...proto.errors import KafkaError
from ...proto.identifiers import Offset
from ...proto.records.batch import Buffer
from ..bucket.downloading import Downloading
from ..bucket.objects import Name
from ..bucket.store import BucketError, Listed, Store
from ..log.segments.segment_age import SegmentAge
from ..replication.partition import Partition
from ..replication.replica_manager import ReplicaManager
from ..tiering.rules import ages_of
from ..tiering.tiering import Tiering

_BACK_UP_MS_MAX: Final = 20_000


class StoreWithFaults:
    """A `Store`. Its faults are counted by the control server like those of requests, but its calls are not listed."""

    def __init__(self, store: Store, agent: Agent, image: Callable[[], MetadataImage]) -> None:
        self._store = store
        self._agent = agent
        self._image = image

    async def put(self, key: str, data: Buffer) -> None:
        await self._reach(key)
        await self._store.put(key, data)
        if Name.of(key) and await self._hits("lose_response", key):
            raise BucketError("the response of the bucket was lost (a fault of the test)")

    async def get(self, key: str, start: int = 0, end: int | None = None) -> Buffer:
        await self._reach(key)
        data = await self._store.get(key, start, end)
        # Uploads are read back in one piece, and must go on. The object itself stays intact, so the fault can end.
        if data and end is not None and await self._hits("error", key):
            return bytes([data[0] ^ 1]) + data[1:]
        return data

    async def list(self, prefix: str) -> AsyncIterator[Listed]:
        await self._reach(prefix)
        async for listed in self._store.list(prefix):
            yield listed

    async def delete(self, key: str) -> None:
        await self._reach(key)
        await self._store.delete(key)

    async def _reach(self, key: str) -> None:
        for fault in await self._hits("delay", key):
            await asyncio.wait([fault.ended], timeout=fault.rule.action.seconds)
        if await self._hits("lose_request", key):
            raise BucketError("the bucket is down (a fault of the test)")

    async def _hits(self, kind: str, key: str) -> tuple[ActiveFault, ...]:
        agent = self._agent
        name = Name.of(key)
        topic = name and self._image().topic_names.get(name.partition.topic_id)
        call = SeenRequest(
            began=0,
            answered=None,
            broker=agent.broker_id,
            connection=0,
            api=BUCKET,
            version=None,
            client="",
            partitions=(SeenPartition(topic=topic),) if topic else (),
        )
        faults = [
            fault
            for fault in agent.faults_for(call)
            if (fault.rule.selector.api, fault.rule.action.kind) == (BUCKET, kind)
        ]
        hits = await agent.ask(call, faults, after_work=True) if faults else []
        for fault in hits:
            agent.send("reached", fault.id, call)
        return tuple(hits)


class BucketCommands:
    """One for each broker of a test cluster with a bucket. The kit repeats a command until nothing is left to do."""

    def __init__(self, agent: Agent, tiering: Tiering, replicas: ReplicaManager) -> None:
        self._tiering = tiering
        self._replicas = replicas
        self._faults: list[ActiveFault] = []
        tiering.bucket.store = StoreWithFaults(tiering.bucket.store, agent, lambda: replicas.partitions.image)
        agent.on_faults = self._take_faults
        agent.commands.update(bucket_move=self._move, bucket_back_up=self._back_up)

    @property
    def is_down(self) -> bool:
        return any(fault.rule.action.kind == "lose_request" for fault in self._faults)

    def _take_faults(self, faults: list[ActiveFault]) -> None:
        """Applies a change of faults at once: the broker forgets what it has read, and what it knows about damage."""
        before = self._faults
        self._faults = [fault for fault in faults if fault.rule.selector.api == BUCKET]
        if before != self._faults:
            self._tiering.start_afresh()

    async def _back_up(self, _: dict[str, Any]) -> list[str]:
        """Returns nothing once the bucket has all that is committed, and otherwise why it has not."""
        try:
            await self._tiering.restore_points.back_up(_BACK_UP_MS_MAX)
        except KafkaError as error:
            return [str(error)]
        return []

    async def _move(self, arguments: dict[str, Any]) -> list[str]:
        """Moves the records of `topic` below `ends`, one for each partition. Returns what is not finished."""
        waiting = []
        for number, end in enumerate(arguments["ends"]):
            partition = self._replicas.partitions.get(arguments["topic"], number)
            if partition is None or not partition.in_isr or partition.log.log_start_offset >= end:
                continue
            reason = "it has not dropped the records"
            if partition.log.active_base_offset < end:
                partition.log.roll(self._tiering.clock.wall_ms())
            if partition.leader is not None:
                reason = self.upload(partition, end) or reason
                partition.leader.advance_log_start_to(Offset(min(end, partition.bucket.uploaded_below)))
            waiting.append(f"{partition}: {reason}")
        if not waiting:
            await self._replicas.log_dirs.delete_segments()
        return waiting

    def upload(self, partition: Partition, end: int) -> str | None:
        """Makes a leader upload its records below `end` now. Returns None if that is done, and otherwise why not."""
        if partition.bucket.record.is_tiered and partition.bucket.record.end_offset >= end:
            return None
        if (uploader := self._tiering.uploaders.get(partition)) is not None:
            uploader.is_flush_wanted = True
        self._tiering.tick()
        return "its records are being uploaded" + (f" ({uploader.error})" if uploader and uploader.error else "")

    def ages(self, partition: Partition) -> list[SegmentAge] | None:
        """Returns a leader's objects, and then the rest of its log. None means that they will be known soon."""
        if (uploader := self._tiering.uploaders.get(partition)) is None or partition.bucket.history is None:
            self._tiering.tick()
            return None
        try:
            return ages_of(partition.bucket.history.object_list().objects) + uploader.rest_on_disk()
        except Downloading:
            return None
        except BucketError:
            return []
