"""Runs a mover for each partition of an inbox or a ladder that this broker leads. Movers check no permissions."""

import asyncio
from collections.abc import Callable, Collection
from functools import partial
from typing import Final

from ...base.background import keep_running
from ...base.clock import Clock
from ...cluster.delay_topics import target_name, target_of
from ...cluster.image import MetadataImage
from ...proto.delays import DEFAULT_WAITING_BYTES_MAX, INBOX_SUFFIX
from ...proto.errors import ErrorCode, LeaderNotAvailableError, error_for
from ...proto.forwarding_pb2 import ForwardedRequest, ForwardedResponse
from ...proto.identifiers import TopicId, TopicIdPartition, TopicPartition
from ...transport.cancellation import end_tasks
from ..peers.forwarder import Forwarder
from ..replication.record_deletion import RecordDeletion
from ..replication.replica_manager import ReplicaManager
from .backlog import Backlog, waiting_bytes
from .mover import HAND_OVER_MS, Mover, MoverHost

_WAIT_MS: Final = 5_000
"""How long a deletion waits for the followers, and how long a planned stop waits for the movers' current steps."""


class Movers(MoverHost):
    """The movers of one broker. Call `metadata_applied` for each new image, and `stop` at the end."""

    def __init__(
        self,
        replicas: ReplicaManager,
        forwarder: Forwarder,
        clock: Clock,
        on_fatal: Callable[[Exception], None],
        waiting_bytes_max: int = DEFAULT_WAITING_BYTES_MAX,
    ) -> None:
        super().__init__(replicas, forwarder, clock)
        self._replicas = replicas
        self._on_fatal = on_fatal
        self._movers: dict[TopicIdPartition, Mover] = {}
        self._tasks: dict[Mover, asyncio.Task[None]] = {}
        self._waiting_bytes_max = waiting_bytes_max
        self._backlogs: dict[str, Backlog] = {}  # by the name of the inbox
        self._applied = MetadataImage.empty()
        self._is_stopped = False
        forwarder.service.add(moved=self._delete_moved)
        forwarder.service.add(measure=self._measure)
        replicas.attach_delays(self)

    @property
    def all(self) -> Collection[Mover]:
        return self._movers.values()

    def metadata_applied(self, image: MetadataImage) -> None:
        """Starts and stops movers, so that they match the partitions that this broker leads."""
        before = self._applied
        self._applied = image
        if self._is_stopped or (image.topics is before.topics and image.configs is before.configs):
            return
        for inbox in [name for name in self._backlogs if name not in image.topics]:
            self._backlogs.pop(inbox).cancel()
        led = {
            partition.topic_id_partition: partition
            for name, topic in image.topics.items()
            if target_of(image, name) is not None
            for partition in topic.partitions
            if partition.leader == self.partitions.broker_id
        }
        for key, partition in led.items():
            name = image.topic_names[partition.topic_id]
            has_predecessor = partition.leader_epoch > partition.first_leader_epoch
            mover = self._movers.get(key) or self._start(name, key)
            if has_predecessor and not mover.is_wanted:
                mover.begins_ms = self.clock.monotonic_ms() + int(HAND_OVER_MS * self.partitions.config.timeout_factor)
        routes_may_differ = image.topic_names is not before.topic_names or image.configs is not before.configs
        for key, mover in self._movers.items():
            if routes_may_differ or mover.is_wanted != (key in led):
                mover.is_wanted = key in led
                mover.wake()

    def _start(self, topic: str, key: TopicIdPartition) -> Mover:
        mover = Mover(self, topic, key)
        self._movers[key] = mover
        if topic.endswith(INBOX_SUFFIX):
            self._ensure_backlog(topic)
        self._tasks[mover] = keep_running(partial(self._run, mover), name="mover", on_fatal=self._on_fatal)
        return mover

    async def _run(self, mover: Mover) -> None:
        await mover.run()
        del self._movers[mover.name]
        del self._tasks[mover]

    async def stop(self, *, finishes_steps: bool) -> None:
        """Stops all movers.

        Call it while this broker still leads their partitions, so that they can finish their steps. The next leader
        repeats an unfinished step, which can deliver records twice.
        """
        self._is_stopped = True
        for mover in self.all:
            mover.is_wanted = False
            mover.wake()
        if finishes_steps and self._tasks:
            await asyncio.wait(self._tasks.values(), timeout=_WAIT_MS * self.partitions.config.timeout_factor / 1000)
        await end_tasks(*self._tasks.values())
        self._movers.clear()
        self._tasks.clear()
        while self._backlogs:
            _, backlog = self._backlogs.popitem()
            await backlog.stop()

    def _ensure_backlog(self, inbox: str) -> Backlog:
        if inbox not in self._backlogs:
            self._backlogs[inbox] = Backlog(self.forwarder, target_name(inbox), self._waiting_bytes_max)
        return self._backlogs[inbox]

    def admit_retry(self, topic: str, size_bytes: int) -> bool:
        """See `DelayListener`."""
        # A broker that is shutting down still serves its workers, but must not start to measure a backlog.
        return self._is_stopped or self._ensure_backlog(topic + INBOX_SUFFIX).admit_retry(size_bytes)

    def inbox_refusal(self, inbox: str) -> str:
        """See `DelayListener`."""
        backlog = self._backlogs.get(inbox)
        return "" if backlog is None else backlog.refusal()

    async def _measure(self, request: ForwardedRequest, _: object) -> ForwardedResponse:
        leading = self.partitions.leading(request.measure.topic, None, request.measure.partition, None)
        if isinstance(leading, ErrorCode):
            raise error_for(leading)
        partition, _ = leading
        return ForwardedResponse(waiting_bytes=waiting_bytes(partition.log))

    async def _delete_moved(self, request: ForwardedRequest, _: object) -> ForwardedResponse:
        """Deletes the records that a step has moved. The step may belong to this leader or to an earlier one."""
        asked = request.moved.partition
        end_offset = request.moved.end_offset
        leading = self.partitions.leading(asked.topic, TopicId(bytes=asked.topic_id), asked.partition, None)
        if isinstance(leading, ErrorCode):
            raise error_for(leading)
        partition, _ = leading
        log = partition.log
        is_here = end_offset <= log.log_end_offset
        if not is_here or log.epoch_for_offset(end_offset - 1) != request.moved.leader_epoch:
            # Delete nothing: the records are deleted already, or an unclean election has replaced them.
            end_offset = log.log_start_offset
        deletion = RecordDeletion(TopicPartition(asked.topic, asked.partition), end_offset)
        (outcome,) = await self._replicas.delete_records([deletion], _WAIT_MS)
        # Even OFFSET_OUT_OF_RANGE is temporary here, because the high watermark of a new leader lags.
        if outcome.error:
            raise LeaderNotAvailableError(f"the in-sync replicas have not all followed ({outcome.error.name})")
        return ForwardedResponse()
