"""Moves the records of one partition of an inbox or a ladder, at its leader (rules D1 to D4).

A mover works in steps. Each step reads committed records whose wait is over, and appends them where `ladder.py` says.
Once the copies are on a disk, it deletes the originals. So the mover's only state is the log start offset. A step ends
only when all in-sync replicas have stored the new offset, as for DeleteRecords.

If the leadership moves, the current step continues and sends its deletion to the new leader. The new leader's mover
waits a moment before it begins, so that it does not move the same records again.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from contextlib import nullcontext, suppress
from typing import Final

from ...base.budget import Budget
from ...base.clock import Clock
from ...cluster.delay_topics import Route, route_of, target_name
from ...cluster.image import MetadataImage, TopicImage
from ...node.clocks.confirmed_clock import earliest_wall_ms
from ...node.process.memory_scale import MEMORY_SCALE
from ...node.process.time_slice import TimeSlice
from ...proto.delays import LADDER_SUFFIX, resume_command
from ...proto.errors import ErrorCode, KafkaError, MessageSizeTooLargeError, error_for
from ...proto.forwarding_pb2 import ForwardedMove, ForwardedPartition, ForwardedRequest
from ...proto.identifiers import TopicIdPartition
from ...proto.problems_pb2 import ProblemKind
from ...proto.records.aborted_batches import AbortedBatches
from ...proto.records.batch import COMPRESSION_MASK, COMPRESSION_NAMES, RETRY_FLAG, Buffer, RecordBatchHeader, batches
from ...proto.records.compression import DECOMPRESSED_BYTES_MAX
from ...proto.records.scan import scan_records
from ...proto.records.visibility import is_for_readers
from ..log.reading.deferred_reads import DeferredReads
from ..peers.appends import compressed_to_fit
from ..peers.decoding import uncompressed_records
from ..peers.forwarder import Forwarder
from ..replication.batches.batch_preparation import codec_lock, in_thread
from ..replication.partition_request import Fetch, FetchOutcome, PartitionFetch
from ..replication.purgatory import WaitingFetch
from ..replication.replica_manager import ReplicaManager
from .ladder import STEP_BYTES, Source, Step, batch_of, level_for, memory_to_move, wait_left_ms
from .retry_copy import origin_in

logger = logging.getLogger(__name__)

HAND_OVER_MS: Final = 2_000
"""How long a new leader waits for the previous leader to finish its last step."""
PAUSE_MS: Final = 200
"""The time between two steps that are not full, so that records which trickle in are moved together."""
RETRY_MS: Final = 1_000
REFUSED_WAIT_MS: Final = 16_000
"""A record that its topic refuses goes back to the ladder for this time, so that it does not block the others."""
MEMORY_BYTES_MAX: Final = 256 * 1024 * 1024
"""The memory for the records that all movers hold, including their copies.

Records do not say which user wrote them, so the memory is shared out by topic.
"""
_MEMORY_BYTES_MIN: Final = DECOMPRESSED_BYTES_MAX * 3 // 2
"""Until it is decompressed, a batch counts with the largest allowed size. That must fit beside a few small steps."""
_MOVER_SHARE_MAX: Final = 0.75
"""The largest part of the memory that one mover reserves.

A batch that needs more counts as only this much, so that it can still be moved and does not block small batches.
"""
_GZIP: Final = COMPRESSION_NAMES.index("gzip")
_EXPANDED_BYTES_PER_SECOND: Final = 32 * 1024 * 1024
"""Limits how fast all movers together process decompressed data.

Without it, a few kilobytes of highly compressed records could keep the event loop busy.
"""
_SLEEP_MS_MAX: Final = 60_000
"""A mover checks the time at least this often.

Timers do not follow changes of the wall clock, and stand still while a machine is suspended.
"""
_TIMEOUT_MS: Final = 10_000
_REFUSALS: Final = (ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE, ErrorCode.INVALID_RECORD)


class MoverHost:
    """What the movers of one broker share."""

    def __init__(self, replicas: ReplicaManager, forwarder: Forwarder, clock: Clock) -> None:
        self.partitions: Final = replicas.partitions
        self.reader: Final = replicas.reader
        self.forwarder: Final = forwarder
        self.image: Final = forwarder.image
        self.clock: Final = clock
        bytes_max = MEMORY_SCALE.of(MEMORY_BYTES_MAX, at_least=_MEMORY_BYTES_MIN)
        self.memory: Final = Budget[Mover]("delayed_records", bytes_max)
        self._short_of_memory: dict[Mover, None] = {}
        self._codec = codec_lock()
        self._pacing = asyncio.Lock()
        # A test cluster replaces these two functions. `skipped_ms` returns how far a test has advanced the time for the
        # records below an offset.
        self.skipped_ms: Callable[[TopicIdPartition, int], int] = lambda _partition, _end_offset: 0
        self.is_paused: Callable[[], bool] = lambda: False

    async def records_of(self, batch: bytes, header: RecordBatchHeader) -> bytes:
        """Returns the uncompressed records. Movers take turns, because a codec needs memory of its own."""
        async with self._codec if header.compression else nullcontext():
            return await uncompressed_records(batch, header)

    async def encode(self, bodies: Sequence[Buffer], flag: int, compression: int) -> bytes:
        """Returns a batch with the current time. Movers take turns at the codecs, as in `records_of`."""
        now_ms = earliest_wall_ms(self.clock)
        if not compression:
            return batch_of(bodies, now_ms, flag)
        async with self._codec:
            return await in_thread(lambda: batch_of(bodies, now_ms, flag, compression))

    async def pace(self, step: Step) -> None:
        """Pauses after a step whose records were far larger than their compressed batches."""
        expanded_bytes = step.memory_bytes - step.size_bytes
        if expanded_bytes > STEP_BYTES:
            async with self._pacing:
                await asyncio.sleep(expanded_bytes / _EXPANDED_BYTES_PER_SECOND)

    def reserve(self, mover: Mover, size_bytes: int) -> bool:
        """Sets a mover's reserved memory to this size.

        Returns False if there is not enough. The mover is then woken when memory is freed.
        """
        topic = target_name(mover.topic)
        held_bytes = self.memory.amount_of(mover)
        # Release first, because a large batch may exceed its topic's share only if the topic holds nothing else.
        self.memory.release(mover)
        is_admitted = size_bytes <= held_bytes or self.memory.admits(topic, size_bytes)
        self.memory.set(mover, topic, size_bytes if is_admitted else held_bytes)
        if not is_admitted:
            self.memory.report("paused", topic)
            self._short_of_memory[mover] = None
        return is_admitted

    def release(self, mover: Mover) -> None:
        """Frees a mover's memory, and wakes the movers that wait for memory, starting with the one that asked first."""
        if self.memory.amount_of(mover):
            self.memory.release(mover)
            for waiting in self._short_of_memory:
                waiting.wake()
            self._short_of_memory.clear()


class Mover:
    """Moves one partition's records. `run` returns once `is_wanted` is false and the current step has ended."""

    def __init__(self, host: MoverHost, topic: str, name: TopicIdPartition) -> None:
        self._host = host
        self._clock = host.clock
        self._timeout_ms = int(_TIMEOUT_MS * host.partitions.config.timeout_factor)
        self._woken = asyncio.Event()
        self._watch: WaitingFetch | None = None
        self._reads = DeferredReads()
        self._step_count = 0
        self._known_size: dict[int, int] = {}  # the last batch's uncompressed size, by its base offset
        self._refusal = ""
        self._refusal_ends_ms = 0
        self.topic: Final = topic
        self.name: Final = name
        self.is_wanted = False
        self.is_moving = False
        self.begins_ms = 0  # by the monotonic clock
        self.problem = ""

    @property
    def is_stuck(self) -> bool:
        """True if a problem stops all records. It is False if the topic only refuses some of them."""
        return self.problem not in ("", self._refusal)

    @property
    def _is_topic_paused(self) -> bool:
        return self._host.image().topic_config(target_name(self.topic)).klamm_delays_paused

    def wake(self, _: object = None) -> None:
        self._woken.set()

    async def run(self) -> None:
        try:
            while self.is_wanted:
                self._woken.clear()
                self.is_moving = True
                try:
                    wait_ms = await self._move()
                    self._show(self._refusal if self._clock.monotonic_ms() < self._refusal_ends_ms else "")
                except KafkaError as error:
                    wait_ms = RETRY_MS
                    self._show(str(error))
                self.is_moving = False
                if self.problem and wait_ms != 0:
                    wait_ms = min(wait_ms or RETRY_MS, RETRY_MS)
                with suppress(TimeoutError):
                    async with asyncio.timeout(None if wait_ms is None else wait_ms / 1000):
                        await self._woken.wait()
        finally:
            self._show("")

    async def _move(self) -> int | None:
        """Reads the log once, and moves the records whose wait is over.

        Returns the milliseconds until the next read, or None if there is nothing to read. The log then wakes the mover.
        """
        leading = self._host.partitions.leading(self.topic, self.name.topic_id, self.name.partition, None)
        if isinstance(leading, ErrorCode):
            return RETRY_MS  # the leadership is moving, or the log has failed and has reported that
        partition, leader = leading
        offset = partition.log.log_start_offset
        if offset >= partition.last_stable_offset:
            if self._watch is None or self._watch.done:
                self._watch = WaitingFetch(1, self.wake)
                self._watch.wait_on(leader.stable_fetches)
            return None
        route = route_of(self._host.image(), self.topic)
        if self._is_topic_paused:
            command = resume_command(target_name(self.topic))
            raise KafkaError(
                f"They were paused for a promotion. Unless another cluster has taken over, run `{command}`"
            )
        if self._host.is_paused() or self._clock.monotonic_ms() < self.begins_ms:
            return PAUSE_MS
        wanted = PartitionFetch(self.topic, self.name.topic_id, self.name.partition, None, offset, STEP_BYTES)
        fetch = Fetch((wanted,), 0, 0, STEP_BYTES, read_committed=True, reads=self._reads)
        (outcome,) = self._host.reader.read(fetch)
        if (reading := self._host.reader.wait_for_disk(fetch, [outcome])) is not None:
            await reading
            return 0  # the next step checks everything again, and finds the bytes
        if outcome.error:
            raise error_for(outcome.error, outcome.message)
        try:
            return await self._move_batches(route, outcome, offset)
        finally:
            self._host.release(self)

    async def _move_batches(self, route: Route, outcome: FetchOutcome, first_offset: int) -> int:
        data = bytes(outcome.records)
        is_level = self.topic.endswith(LADDER_SUFFIX)
        aborted = AbortedBatches(
            (transaction.first_offset, transaction.producer_id) for transaction in outcome.aborted_transactions or ()
        )
        step = self._new_step()
        time_slice = TimeSlice()
        wait_ms = 0
        last: RecordBatchHeader | None = None
        for position, header in batches(data):
            skipped_ms = self._host.skipped_ms(self.name, header.next_offset)
            if is_level and not skipped_ms:
                wait_ms = wait_left_ms(self.name.partition, header.max_timestamp, self._clock.wall_ms())
                if wait_ms:
                    break
            if not is_for_readers(header, is_aborted=aborted.include(data, position, header), with_retries=True):
                last = header
                continue
            records = await self._load(data, position, header, step)
            if records is None:
                wait_ms = RETRY_MS
                break
            last = header
            source = Source.of(header, len(records))
            for start, end, delta, key, _ in scan_records(records, header.record_count):
                if header.base_offset + delta >= first_offset:
                    # A retry returns to the partition of its original, whose leader knows if it is outdated (rule D6).
                    origin = origin_in(records, start, end) if header.has_retries else None
                    step.add(records, start, end, key, skipped_ms, source, None if origin is None else origin.partition)
                if step.size_bytes >= STEP_BYTES:  # compressed batches may be far larger than a step
                    await self._finish(route, step, header.base_offset + delta + 1, header)
                    await self._host.pace(step)
                    if not self.is_wanted or self._is_topic_paused or self._host.is_paused():
                        return 0
                    step = self._new_step()
                await time_slice.pause()
        if last is not None:
            await self._finish(route, step, last.next_offset, last)
            await self._host.pace(step)
        if outcome.stops_short and not wait_ms:
            return 0
        return min(max(wait_ms, PAUSE_MS), _SLEEP_MS_MAX)

    async def _load(self, data: bytes, position: int, header: RecordBatchHeader, step: Step) -> bytes | None:
        """Returns the uncompressed records of a batch, or None if there is no memory to add them to the step."""
        host = self._host
        held_bytes = host.memory.amount_of(self)
        bytes_max = int(_MOVER_SHARE_MAX * host.memory.limit)

        def needed_for(size_bytes: int) -> int:
            return min(memory_to_move(len(data), step.memory_bytes + size_bytes), bytes_max)

        # The real size of a compressed batch is not known until it has been decompressed.
        size_bytes = self._known_size.get(header.base_offset) if header.compression else header.size_bytes
        expected_bytes = held_bytes + DECOMPRESSED_BYTES_MAX if size_bytes is None else needed_for(size_bytes)
        if not host.reserve(self, expected_bytes):
            return None
        records = await host.records_of(data[position : position + header.size_bytes], header)
        self._known_size = {header.base_offset: len(records)}
        return records if host.reserve(self, needed_for(len(records))) else None

    def _new_step(self) -> Step:
        image = self._host.image()
        route = route_of(image, self.topic)
        target = image.topics[image.topic_names[route.target]]
        ladder = image.topics[image.topic_names[route.ladder]]
        return Step(
            earliest_wall_ms(self._clock),
            level_count=len(ladder.partitions),
            partition_count=len(target.partitions),
            keyless_partition=self._step_count,
        )

    async def _finish(self, route: Route, step: Step, end_offset: int, last: RecordBatchHeader) -> None:
        """Appends the step's records to their destinations, and then deletes the originals.

        `last` is the batch with the step's last record.
        """
        if step.due:
            self._step_count += 1
        writes = []
        for (number, attributes), bodies in step.due.items():
            writes.append(self._write(route, number, attributes, bodies, is_due=True))
        for (level, attributes), bodies in step.waiting.items():
            writes.append(self._write(route, level, attributes, bodies, is_due=False))
        for result in await asyncio.gather(*writes, return_exceptions=True):
            if result is not None:
                raise result

        partition = ForwardedPartition(
            topic=self.topic, topic_id=self.name.topic_id.bytes, partition=self.name.partition
        )
        moved = ForwardedMove(partition=partition, end_offset=end_offset, leader_epoch=last.partition_leader_epoch)
        while True:
            try:
                request = ForwardedRequest(moved=moved)
                await self._host.forwarder.ask_leader(self.topic, self.name.partition, request, self._timeout_ms)
            except KafkaError as error:
                await self._pause_or_raise(route, f"Deleting the moved records has failed: {error}")
            else:
                return

    async def _write(
        self, route: Route, number: int, attributes: int, bodies: Sequence[Buffer], *, is_due: bool
    ) -> None:
        """Appends records to a partition of the topic, or to a level of the ladder.

        It retries until it succeeds, or until `_pause_or_raise` abandons the step.
        """
        while True:
            try:
                return await self._append(route, number, attributes, bodies, is_due=is_due)
            except KafkaError as error:
                if error.error_code in _REFUSALS and len(bodies) > 1:
                    half = len(bodies) // 2
                    await self._write(route, number, attributes, bodies[:half], is_due=is_due)
                    bodies = bodies[half:]
                elif error.error_code in _REFUSALS and is_due:
                    self._refusal = f"The topic refuses some that are due, and they are tried again: {error}"
                    self._refusal_ends_ms = self._clock.monotonic_ms() + 2 * REFUSED_WAIT_MS
                    number = level_for(REFUSED_WAIT_MS)
                    is_due = False
                else:
                    destination = "topic" if is_due else "ladder"
                    await self._pause_or_raise(route, f"Writing to the {destination} has failed: {error}")

    async def _append(
        self, route: Route, number: int, attributes: int, bodies: Sequence[Buffer], *, is_due: bool
    ) -> None:
        image = self._host.image()
        topic = image.topic_by_id(route.target if is_due else route.ladder)
        if topic is None:
            raise KafkaError("it was deleted")
        number = _working_partition(image, topic, number) if is_due else min(number, len(topic.partitions) - 1)
        flag = attributes & RETRY_FLAG
        batch: Buffer = await self._host.encode(bodies, flag, attributes & COMPRESSION_MASK)
        bytes_max = image.topic_config(target_name(self.topic)).batch_bytes_max
        if len(batch) > bytes_max:
            if len(bodies) > 1:
                raise MessageSizeTooLargeError
            if len(bodies[0]) < bytes_max:  # a codec makes incompressible records larger
                batch = await compressed_to_fit(await self._host.encode(bodies, flag, 0), bytes_max)
            else:
                batch = min(batch, await self._host.encode(bodies, flag, _GZIP), key=len)
        destination = TopicIdPartition(topic.topic_id, number)
        await self._host.forwarder.append(destination, batch, self._timeout_ms, flush=True)

    async def _pause_or_raise(self, route: Route, problem: str) -> None:
        """Reports a problem, and waits before the next attempt.

        :raises KafkaError: the mover must stop or its topics have changed, so the step is abandoned. Its records stay
            in the log, and are moved again.
        """
        self._show(problem)
        if not self.is_wanted or route_of(self._host.image(), self.topic) != route:
            raise KafkaError(problem)
        await asyncio.sleep(RETRY_MS / 1000)

    def _show(self, problem: str) -> None:
        if problem == self.problem:
            return
        self.problem = problem
        problems = self._host.partitions.problems
        if problem:
            logger.warning("delayed_records_wait partition=%s-%d reason=%s", self.topic, self.name.partition, problem)
            message = f"Delayed records for {target_name(self.topic)!r} are not delivered. {problem.rstrip('.')}."
            problems.report(ProblemKind.DELAYED_RECORDS_WAIT, message, self.topic, self.name.partition)
        else:
            problems.clear(ProblemKind.DELAYED_RECORDS_WAIT, self.topic, self.name.partition)


def _working_partition(image: MetadataImage, topic: TopicImage, wanted: int) -> int:
    """Returns the wanted partition if it accepts writes now, or else another one that does."""
    config = image.topic_config(topic.name)
    working = []
    for partition in topic.partitions:
        replica_count = len(partition.replicas) - len(partition.adding_replicas)
        if partition.leader is not None and len(partition.isr) >= config.effective_min_insync_replicas(replica_count):
            working.append(partition.partition)
    if wanted in working or not working:
        return wanted
    return working[wanted % len(working)]
