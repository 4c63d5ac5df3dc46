"""Prefetches records for a consumer: decides which partitions to fetch from which brokers, and handles the responses.

There is one stream to each broker (`fetch_stream.py`), which fetches a partition while the buffer has room for its
records. Each partition buffers the chunk that is being read and one more. Together, the partitions that are not paused
buffer about `fetch_max_bytes`.

After a response or a poll, the fetcher looks only at the partitions that were part of it. It looks at all of them after
rarer events, such as a seek or new metadata, and at each tick.
"""

import asyncio
import logging
from collections.abc import Callable, Collection
from operator import attrgetter
from typing import Final

from ...base.background import start_task
from ...base.suggested_command import klamm_command
from ...proto.broker_pb2 import FetchRequest, FetchResponse, PartitionFetchRequest, PartitionFetchResponse
from ...proto.errors import (
    CorruptRecordError,
    ErrorCode,
    KafkaError,
    OffsetOutOfRangeError,
    RequestTimedOutError,
    error_for,
)
from ...proto.identifiers import NONE_ID, TopicPartition
from ...transport.cancellation import end_tasks
from ..network.backoff import client_backoff
from ..network.cluster_client import ClusterClient
from ..network.metadata_cache import Leader
from ..network.metadata_refresher import STALLED_AFTER_MS, MetadataRefresher
from ..structs import EARLIEST, LATEST, OffsetAndTimestamp, TopicInfo
from .assignment import Assignment
from .config import ConsumerConfig
from .fetch_stream import FetchStream
from .offset_lookup import look_up_offsets
from .origin import Origin
from .positions import PartitionPosition

logger = logging.getLogger(__name__)

ISOLATION_LEVELS: Final = {"read_uncommitted": 0, "read_committed": 1}
_TICK_S: Final = 0.2
_RESET_TIMEOUT_MS: Final = 30_000
_RESETS: Final = {"earliest": EARLIEST, "latest": LATEST}


class Fetcher:
    """Keeps the buffers of the assigned partitions filled.

    It runs on the consumer's event loop, but `wake` can be called from any thread. The lock guards the positions.
    """

    def __init__(
        self,
        config: ConsumerConfig,
        cluster: ClusterClient,
        assignment: Assignment,
        on_data: Callable[[], None],
    ) -> None:
        self._config = config
        self._cluster = cluster
        self._clock = cluster.clock
        self._assignment = assignment
        self._positions = assignment.positions
        self._lock = assignment.lock
        self._on_data = on_data
        self.isolation_level = ISOLATION_LEVELS[config.isolation_level]
        self._loop = asyncio.get_running_loop()
        self._streams: dict[int, FetchStream] = {}
        self._stream_tasks: set[asyncio.Task[None]] = set()  # includes those of replaced streams, until they have ended
        self._resets: dict[asyncio.Task[None], dict[TopicPartition, int]] = {}
        self._metadata = MetadataRefresher(cluster, self.wake_here)
        self._backoff = client_backoff(cluster.random)
        self._timer: asyncio.TimerHandle | None = None
        self._timer_ms = 0
        self._tick: asyncio.TimerHandle | None = None
        self._pump_due = False
        self._has_room = True
        self._turn = 0  # grows each time a partition gets data
        self.closed = False
        cluster.on_change.append(self.wake_here)

    def wake(self, positions: Collection[PartitionPosition] | None = None) -> None:
        """Makes the fetcher check these positions again, or all of them if None. It can be called from any thread."""
        if positions is None:
            self._loop.call_soon_threadsafe(self.wake_here)
        else:
            self._loop.call_soon_threadsafe(self._refill, positions)

    def wake_here(self) -> None:
        """Wakes the fetcher. Unlike `wake`, it must be called on the event loop."""
        if not self._pump_due and not self.closed:
            self._pump_due = True
            self._loop.call_soon(self._pump)

    def want_metadata(self) -> None:
        """Requests new metadata. It can be called from any thread."""
        self._loop.call_soon_threadsafe(self._metadata.want)

    def ends_confirmed_at_ms(self, positions: Collection[PartitionPosition]) -> int | None:
        """Returns the time of the oldest of the last responses for these positions, or None unless they show that all
        are at their ends. The caller holds the lock.
        """
        times_ms = []
        for position in positions:
            stream = None if position.fetching is None else self._streams.get(position.fetching)
            time_ms = stream.found_nothing_at_ms(position) if stream is not None and position.is_at_end else None
            if time_ms is None:
                return None
            times_ms.append(time_ms)
        return min(times_ms, default=None)

    async def close(self) -> None:
        """Cancels all requests."""
        self.closed = True
        for handle in (self._timer, self._tick):
            if handle is not None:
                handle.cancel()
        await self._metadata.close()
        tasks = [*self._stream_tasks, *self._resets]
        self._streams.clear()  # their tasks would keep the channels alive
        await end_tasks(*tasks)

    # --- asking ---------------------------------------------------------------------------------------------------

    def _pump(self) -> None:
        self._pump_due = False
        if self.closed:
            return
        with self._lock:
            self._plan(None)
        # With a pattern, new topics must be noticed even if none matches yet.
        if (self._positions or self._cluster.topics is None) and self._tick is None:
            self._tick = self._loop.call_later(_TICK_S, self._on_tick)

    def _refill(self, positions: Collection[PartitionPosition]) -> None:
        if not self.closed:
            with self._lock:
                self._plan([position for position in positions if not position.is_dropped])

    def _plan(self, changed: Collection[PartitionPosition] | None) -> None:
        """Starts and stops fetching for the positions that have changed, or for all. The caller holds the lock."""
        # Data of paused partitions can stay in memory forever, and must not keep the others waiting.
        buffered_bytes = sum(entry.buffered_bytes for entry in self._assignment.order.values() if not entry.paused)
        has_room = buffered_bytes < self._config.fetch_max_bytes
        if has_room != self._has_room:
            self._has_room = has_room
            changed = None
        now_ms = self._clock.monotonic_ms()
        leaderless: TopicPartition | None = None
        to_reset: dict[TopicPartition, int] = {}
        # A broker fills its response in this order, so the partition that has waited longest comes first.
        for position in sorted(self._positions.values() if changed is None else changed, key=attrgetter("turn")):
            leader = self._cluster.cache.leader_of(position.topic_partition)
            needs_fetch = self._review(position, leader)
            if position.reset is not None and position.error is None:
                to_reset[position.topic_partition] = position.reset
            if not needs_fetch:
                continue
            if leader is None:
                leaderless = position.topic_partition
            elif position.retry_at_ms > now_ms:
                self._wake_at(position.retry_at_ms, now_ms)
            else:
                self._start_fetch(position, leader)
        if changed is None:
            for stream in self._streams.values():
                stream.forget_unwanted()
        if to_reset:
            self._loop.call_soon(self._start_resets, to_reset)  # an eager task would wait for the lock
        if leaderless is not None:
            self._cluster.waits.failed("to read", f"{leaderless} has no leader")
            self._metadata.want()
        elif changed is None:
            self._cluster.waits.ended("to read")

    def _review(self, position: PartitionPosition, leader: Leader | None) -> bool:
        """Brings a position up to date with the metadata and the buffer. Returns True if it needs a new fetch."""
        topic = self._cluster.cache.topic(position.topic_partition.topic)
        is_replaced = topic is not None and not self._update_origin(position, topic)
        is_recreated = topic is not None and not is_replaced and position.is_of_recreated_topic(topic.topic_id)
        may_fetch = (self._has_room or position.is_awaited) and not (position.paused or is_replaced or is_recreated)
        if position.fetching is not None:
            if leader is not None and leader.broker_id != position.fetching:
                position.fetching = None
                position.generation += 1  # a late response is recognized by its generation
            elif leader is None or not may_fetch:
                position.fetching = None  # records that are already in flight are still accepted
            elif position.fetched_at_ms is not None:  # responses leave out the partitions that have not changed
                position.fetched_at_ms = max(position.fetched_at_ms, self._streams[position.fetching].answered_at_ms)
        if is_recreated and position.is_drained:
            self._on_topic_recreated(position)
        self._assignment.offer(position)
        return may_fetch and position.wants_data

    def _update_origin(self, position: PartitionPosition, topic: TopicInfo) -> bool:
        """Notes which cluster and topic a position reads. Returns False if its offset is from a replaced cluster."""
        origin = position.origin
        if origin is not None and origin.topic is topic:
            return True
        current = Origin(self._cluster.cache.cluster_id or "", topic)
        if origin is None or origin.cluster_id == current.cluster_id:
            position.origin = current
            return True
        if position.position is None:  # the offset that it waits for will come from the new cluster
            position.follow(current, may_reset=True)
            return True
        goal = f"for the restore or the promotion of {topic.name!r}"
        if topic.is_copy and not current.continues(origin):
            self._cluster.waits.failed(goal, "another cluster has taken over, in which the topic is still a copy")
            self._metadata.want()
        elif position.error is None:
            self._cluster.waits.ended(goal)
            self._assignment.successors[position] = current
            self._loop.call_soon(self._on_data)
        return False

    def _wake_at(self, due_ms: int, now_ms: int) -> None:
        if self._timer is not None:
            if self._timer_ms <= due_ms:
                return
            self._timer.cancel()
        self._timer_ms = due_ms
        self._timer = self._loop.call_later((due_ms - now_ms) / 1000, self._on_timer)

    def _on_timer(self) -> None:
        self._timer = None
        self.wake_here()

    def _on_topic_recreated(self, position: PartitionPosition) -> None:
        """Resets the position in a topic that was created again, where the old offset and epoch are meaningless.

        The new topic is read from its first record, even with `auto_offset_reset="latest"`, because this consumer was
        there before it. Kafka's clients do the same when they notice that a log was truncated (KIP-320).
        """
        logger.warning("topic_recreated partition=%s offset=%s", position.topic_partition, position.fetch_offset)
        self._assignment.remember(position)
        if self._config.auto_offset_reset in _RESETS:
            position.seek(None, reset=EARLIEST)
            return
        position.error = OffsetOutOfRangeError(
            f"the topic of {position.topic_partition} was deleted and created again, so offset "
            f"{position.fetch_offset} is no longer valid, and auto_offset_reset is 'none'"
        )
        position.replaced_topic_id = position.topic_id
        self._loop.call_soon(self._on_data)

    def _start_fetch(self, position: PartitionPosition, leader: Leader) -> None:
        topic_partition = position.topic_partition
        topic = self._cluster.cache.topic(topic_partition.topic)
        assert position.fetch_offset is not None
        request = PartitionFetchRequest(
            topic=topic_partition.topic,
            topic_id=b"" if topic is None else topic.topic_id.bytes,
            partition=topic_partition.partition,
            current_leader_epoch=leader.epoch,
            fetch_offset=position.fetch_offset,
            partition_max_bytes=self._config.max_partition_fetch_bytes,
            last_fetched_epoch=NONE_ID if position.last_fetched_epoch is None else position.last_fetched_epoch,
        )
        if topic is not None and position.topic_id is None:
            position.topic_id = topic.topic_id
        stream = self._streams.get(leader.broker_id) or self._open_stream(leader.broker_id)
        stream.want(position, request)

    def _open_stream(self, broker_id: int) -> FetchStream:
        settings = FetchRequest(
            max_wait_ms=self._config.fetch_max_wait_ms,
            min_bytes=self._config.fetch_min_bytes,
            max_bytes=self._config.fetch_max_bytes,
            isolation_level=self.isolation_level,  # type: ignore[arg-type]
        )
        stream = FetchStream(broker_id, self._cluster, settings, self._on_response, self._on_ended)
        self._streams[broker_id] = stream
        self._stream_tasks.add(stream.task)
        stream.task.add_done_callback(self._stream_tasks.discard)
        return stream

    # --- answers --------------------------------------------------------------------------------------------------

    def _on_response(self, stream: FetchStream, response: FetchResponse) -> None:
        if self.closed:
            return
        self._backoff.reset()
        self._cluster.waits.ended(f"to read from broker {stream.broker_id}")
        with self._lock:
            results = stream.results_of(response)
            for position, result, records in results:
                self._take(position, result, records)
                self._assignment.offer(position)
            # Ask for more now. If a poll took the records first, it would have to wake this thread to do so.
            self._plan([position for position, _, _ in results if position.fetching is None])
        self._on_data()

    def _on_ended(self, stream: FetchStream, error: KafkaError | None) -> None:
        if self._streams.get(stream.broker_id) is not stream:
            return
        del self._streams[stream.broker_id]
        retry_at_ms = 0 if error is None else self._clock.monotonic_ms() + int(self._backoff.next_ms())
        with self._lock:
            waiting = stream.positions()
            for position in waiting:
                position.fetching = None
                position.retry_at_ms = retry_at_ms
                if error is not None and stream.was_refused(error):
                    position.error = error  # after a poll has raised it, the fetch is tried again
                    self._assignment.offer(position)
        if waiting and error is not None:
            self._cluster.waits.failed(f"to read from broker {stream.broker_id}", error)
            self._metadata.want(urgent=True)
        self.wake_here()
        self._on_data()

    def _take(self, position: PartitionPosition, response: PartitionFetchResponse, records: bytes) -> None:
        code = ErrorCode.of(response.error_code)
        if code is ErrorCode.NONE:
            if response.diverging_epoch_end_offset >= 0 and position.last_fetched_epoch is not None:
                self._truncated(position, response)
                return
            position.end_offset = response.last_stable_offset if self.isolation_level else response.high_watermark
            position.last_stable_offset = response.last_stable_offset
            position.log_offsets = range(response.log_start_offset, response.high_watermark)
            position.fetched_at_ms = self._clock.wall_ms()
            if records:
                self._turn += 1
                position.turn = self._turn
                try:
                    aborted = [(entry.first_offset, entry.producer_id) for entry in response.aborted_transactions]
                    position.add(records, aborted)
                except KafkaError as error:
                    position.error = error
            return
        where = f"{position.topic_partition} at offset {position.fetch_offset}"
        logger.info("fetch_refused partition=%s offset=%s error=%s", *position.topic_partition, code.name)
        if code is ErrorCode.OFFSET_OUT_OF_RANGE:
            if self._config.auto_offset_reset == "none":
                position.error = OffsetOutOfRangeError(f"{where}: {code.message}, and auto_offset_reset is 'none'")
            elif self._config.stops_at_deleted_records:
                self._out_of_range_by_default(position, response)
            else:
                _reset_out_of_range(position, self._config.auto_offset_reset)
        elif code is ErrorCode.CORRUPT_MESSAGE:
            # Producers may retry this error. For a consumer it lasts until an operator acts, so a silent retry would
            # look like a hang.
            damage = CorruptRecordError(f"{where}: no replica has an intact copy of the records; see `klamm status`")
            damage.topic_partition = position.topic_partition
            position.error = damage
            position.retry_at_ms = self._clock.monotonic_ms() + self._config.retry_backoff_ms
        elif code.retriable:
            hinted = response.HasField("current_leader") and self._cluster.cache.note_leader(
                position.topic_partition, response.current_leader
            )
            if not hinted:
                position.retry_at_ms = self._clock.monotonic_ms() + self._config.retry_backoff_ms
                self._metadata.want()
        else:
            position.error = error_for(code, f"{where}: {response.error_message or code.message}")

    def _out_of_range_by_default(self, position: PartitionPosition, response: PartitionFetchResponse) -> None:
        """Handles a position outside of the log for a group that has not chosen an `auto_offset_reset`."""
        offset = position.fetch_offset
        start_offset = response.log_start_offset
        assert offset is not None
        if offset > max(response.high_watermark, start_offset):
            _reset_out_of_range(position, "latest")
        elif offset >= start_offset:
            # The log has the offset, but no longer knows the leader epoch of the record before it.
            position.last_fetched_epoch = None
            position.retry_at_ms = self._clock.monotonic_ms() + self._config.retry_backoff_ms
        elif position.is_untouched:
            position.seek(None, reset=EARLIEST)
        else:
            position.error = self._deleted_records_error(position.topic_partition, offset, start_offset)

    def _deleted_records_error(self, partition: TopicPartition, offset: int, start_offset: int) -> KafkaError:
        group_id = str(self._config.group_id)
        # This moves only offsets that are outside of their logs. --to-earliest would replay the other partitions.
        command = klamm_command("groups reset-offsets", group_id, options=["--all-topics", "--to-current", "--execute"])
        return OffsetOutOfRangeError(
            f"offsets {offset} to {start_offset - 1} of {partition} were deleted before group {group_id!r} read them. "
            f"To continue without them, stop the group's consumers and run: {command}"
        )

    def _truncated(self, position: PartitionPosition, response: PartitionFetchResponse) -> None:
        end_offset = response.diverging_epoch_end_offset
        logger.warning(
            "log_truncated partition=%s position=%s end_offset=%d epoch=%d",
            position.topic_partition,
            position.position,
            end_offset,
            response.diverging_epoch,
        )
        if self._config.auto_offset_reset == "none":
            position.error = OffsetOutOfRangeError(
                f"{position.topic_partition} was truncated to offset {end_offset}, but the consumer had read up to "
                f"{position.fetch_offset} (KIP-320), and auto_offset_reset is 'none'"
            )
        else:
            position.truncated_to(end_offset, response.diverging_epoch)

    # --- offsets and metadata -------------------------------------------------------------------------------------

    def _start_resets(self, to_reset: dict[TopicPartition, int]) -> None:
        busy = {topic_partition for partitions in self._resets.values() for topic_partition in partitions}
        wanted = {
            topic_partition: timestamp for topic_partition, timestamp in to_reset.items() if topic_partition not in busy
        }
        if wanted and not self.closed:
            task = start_task(self._reset(wanted), name="reset-offsets")
            self._resets[task] = wanted
            task.add_done_callback(self._reset_done)

    def _reset_done(self, task: asyncio.Task[None]) -> None:
        self._resets.pop(task, None)
        self.wake_here()

    async def _reset(self, wanted: dict[TopicPartition, int]) -> None:
        with self._lock:
            asked = {
                topic_partition: (position, position.generation)
                for topic_partition, timestamp in wanted.items()
                # If this is False, the user has called seek() in the meantime, and that takes precedence.
                if (position := self._positions.get(topic_partition)) is not None and position.reset == timestamp
            }

        def unmoved(topic_partition: TopicPartition) -> PartitionPosition | None:
            # Compare the position too: a partition that was assigned again has a new one, whose generation restarts.
            position = self._positions.get(topic_partition)
            if position is not None and (position, position.generation) == asked.get(topic_partition):
                return position
            return None

        def on_found(topic_partition: TopicPartition, start: OffsetAndTimestamp | None) -> None:
            with self._lock:
                position = unmoved(topic_partition)
                if position is not None and start:
                    position.reset_to(start.offset)
            del wanted[topic_partition]  # so that it can be looked up again without waiting for the others
            self.wake_here()
            self._on_data()

        try:
            await look_up_offsets(
                self._cluster,
                dict(wanted),
                isolation_level=self.isolation_level,
                timeout_ms=_RESET_TIMEOUT_MS,
                on_found=on_found,
            )
        except KafkaError as error:
            logger.info("offset_reset_failed error=%s", error)
            if error.retriable:
                return
            with self._lock:
                for position in map(unmoved, wanted):
                    if position is not None:
                        position.error = error  # after poll() has raised it, the lookup is tried again
                        self._assignment.offer(position)
            self._on_data()

    def _on_tick(self) -> None:
        self._tick = None
        now_ms = self._clock.monotonic_ms()
        patience_ms = self._config.fetch_max_wait_ms + STALLED_AFTER_MS
        stalled = any(stream.waited_ms(now_ms) > patience_ms for stream in self._streams.values())
        for stream in tuple(self._streams.values()):
            if stream.waited_ms(now_ms) > self._config.fetch_max_wait_ms + self._config.request_timeout_ms:
                stream.task.cancel()
                self._on_ended(stream, RequestTimedOutError("nothing arrived in time; the broker or the network hangs"))
        self._metadata.want_if_old(self._config.metadata_max_age_ms, stalled=stalled)
        self.wake_here()


def _reset_out_of_range(position: PartitionPosition, reset: str) -> None:
    logger.warning(
        "offset_out_of_range partition=%s offset=%s reset=%s", position.topic_partition, position.fetch_offset, reset
    )
    position.out_of_range(_RESETS[reset])
