"""Fetches records ahead for a consumer: decides which partitions to fetch from which brokers, and handles the
responses.

Each partition is in at most one request. When its data is used up, it is fetched again immediately, even if a long poll
for other partitions is waiting at the same broker. A partition keeps one chunk to read and one more. All partitions
that are not paused together keep about `fetch_max_bytes`.
"""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Callable
from typing import Final, NamedTuple

from ...proto.broker_pb2 import FetchRequest, FetchResponse, PartitionFetchRequest, PartitionFetchResponse
from ...proto.errors import CorruptRecordError, ErrorCode, KafkaError, OffsetOutOfRangeError, error_for
from ...proto.identifiers import NONE_ID, PARTITIONS_PER_REQUEST_MAX, TopicPartition
from ...transport.cancellation import end_tasks
from ..network.backoff import client_backoff
from ..network.cluster_client import ClusterClient
from ..network.metadata_cache import Leader
from ..network.metadata_refresher import STALLED_AFTER_MS, MetadataRefresher
from ..structs import EARLIEST, LATEST, OffsetAndTimestamp
from .config import ConsumerConfig
from .offset_lookup import look_up_offsets
from .positions import PartitionPosition

logger = logging.getLogger(__name__)

ISOLATION_LEVELS: Final = {"read_uncommitted": 0, "read_committed": 1}
_TICK_S: Final = 0.2
_FETCHES_PER_BROKER_MAX: Final = 8
_EMPTY_WAIT_MS: Final = 10
"""The time between two fetches of a partition at its end, when the broker is told not to wait."""
_RESET_TIMEOUT_MS: Final = 30_000
_RESETS: Final = {"earliest": EARLIEST, "latest": LATEST}


class _Fetch(NamedTuple):
    broker_id: int
    sent_at_ms: int
    generations: dict[TopicPartition, int]


class Fetcher:
    """Runs on the consumer's event loop. `wake` can be called from any thread. The lock guards the positions."""

    def __init__(
        self,
        config: ConsumerConfig,
        cluster: ClusterClient,
        positions: dict[TopicPartition, PartitionPosition],
        lock: threading.Lock,
        on_data: Callable[[], None],
    ) -> None:
        self._config = config
        self._cluster = cluster
        self._clock = cluster.clock
        self._positions = positions
        self._lock = lock
        self._on_data = on_data
        self.isolation_level = ISOLATION_LEVELS[config.isolation_level]
        self._loop = asyncio.get_running_loop()
        self._fetches: dict[asyncio.Task[None], _Fetch] = {}
        self._resets: dict[asyncio.Task[None], dict[TopicPartition, int]] = {}
        self._metadata = MetadataRefresher(cluster, self.wake_here)
        self._backoff = client_backoff(cluster.random)
        self._timer: asyncio.TimerHandle | None = None
        self._tick: asyncio.TimerHandle | None = None
        self._pump_due = False
        self._turn = 0  # grows each time a partition gets data
        self.closed = False
        cluster.on_change.append(self.wake_here)

    def wake(self) -> None:
        """Makes the fetcher look at the positions again. It can be called from any thread."""
        self._loop.call_soon_threadsafe(self.wake_here)

    def wake_here(self) -> None:
        """Wakes the fetcher. Unlike `wake`, it must be called on the event loop."""
        if not self._pump_due and not self.closed:
            self._pump_due = True
            self._loop.call_soon(self._pump)

    async def close(self) -> None:
        """Cancels all requests."""
        self.closed = True
        for handle in (self._timer, self._tick):
            if handle is not None:
                handle.cancel()
        await self._metadata.close()
        tasks = [*self._fetches, *self._resets]
        await end_tasks(*tasks)

    # --- asking ---------------------------------------------------------------------------------------------------

    def _pump(self) -> None:
        self._pump_due = False
        if self.closed:
            return
        now_ms = self._clock.monotonic_ms()
        next_ms: int | None = None
        leaderless: TopicPartition | None = None
        ready: dict[int, list[tuple[PartitionPosition, Leader]]] = {}
        to_reset: dict[TopicPartition, int] = {}
        with self._lock:
            # Data of paused partitions can stay in memory forever, and must not keep the others waiting.
            room = self._config.fetch_max_bytes - sum(
                entry.buffered_bytes for entry in self._positions.values() if not entry.paused
            )
            for topic_partition, position in self._positions.items():
                leader = self._cluster.cache.leader_of(topic_partition)
                if position.fetching is not None and leader is not None and leader.broker_id != position.fetching:
                    position.fetching = None  # a late response is recognized by its generation
                    position.generation += 1
                topic = self._cluster.cache.topic(topic_partition.topic)
                is_recreated = topic is not None and position.is_of_recreated_topic(topic.topic_id)
                if is_recreated and position.is_drained:
                    self._on_topic_recreated(position)
                if position.reset is not None and position.error is None:
                    to_reset[topic_partition] = position.reset
                if not position.wants_data or (room <= 0 and not position.is_awaited) or is_recreated:
                    continue
                if leader is None:
                    leaderless = topic_partition
                elif position.retry_at_ms > now_ms:
                    next_ms = position.retry_at_ms if next_ms is None else min(next_ms, position.retry_at_ms)
                else:
                    ready.setdefault(leader.broker_id, []).append((position, leader))
            for broker_id, entries in ready.items():
                under_way = sum(fetch.broker_id == broker_id for fetch in self._fetches.values())
                # A broker fills its response in this order, so the partition that has waited longest comes first.
                entries.sort(key=lambda entry: entry[0].turn)
                for first in range(0, len(entries), PARTITIONS_PER_REQUEST_MAX)[: _FETCHES_PER_BROKER_MAX - under_way]:
                    self._start_fetch(broker_id, entries[first : first + PARTITIONS_PER_REQUEST_MAX], now_ms)
        self._start_resets(to_reset)
        if leaderless is None:
            self._cluster.waits.ended("to read")
        else:
            self._cluster.waits.failed("to read", f"{leaderless} has no leader")
            self._metadata.want()
        if self._timer is not None:
            self._timer.cancel()
        self._timer = (
            None if next_ms is None else self._loop.call_later(max(1, next_ms - now_ms) / 1000, self.wake_here)
        )
        # With a pattern, new topics must be noticed even if none matches yet.
        if (self._positions or self._cluster.topics is None) and self._tick is None:
            self._tick = self._loop.call_later(_TICK_S, self._on_tick)

    def _on_topic_recreated(self, position: PartitionPosition) -> None:
        """Resets the position in a topic that was created again, where the old offset and epoch are meaningless.

        The new topic is read from its first record, even with `auto_offset_reset="latest"`, because this consumer was
        there before it. Kafka's clients do the same when they notice that a log was truncated (KIP-320).

        In another cluster, the topic may be a copy of the old one. A reset would then repeat all of its records.
        """
        logger.warning("topic_recreated partition=%s offset=%s", position.topic_partition, position.fetch_offset)
        if self._cluster.cache.is_cluster_replaced:
            reason = (
                f"another cluster has taken over these addresses, and {position.topic_partition} has a new topic id. "
                "Restart this consumer, so that it continues at its committed offsets"
            )
        elif self._config.auto_offset_reset not in _RESETS:
            reason = (
                f"the topic of {position.topic_partition} was deleted and created again, so offset "
                f"{position.fetch_offset} is no longer valid, and auto_offset_reset is 'none'"
            )
        else:
            position.seek(None, reset=EARLIEST)
            return
        position.error = OffsetOutOfRangeError(reason)
        self._loop.call_soon(self._on_data)

    def _start_fetch(self, broker_id: int, entries: list[tuple[PartitionPosition, Leader]], now_ms: int) -> None:
        request = FetchRequest(
            max_wait_ms=self._config.fetch_max_wait_ms,
            min_bytes=self._config.fetch_min_bytes,
            max_bytes=self._config.fetch_max_bytes,
            isolation_level=self.isolation_level,  # type: ignore[arg-type]
        )
        generations = {}
        for position, leader in entries:
            topic_partition = position.topic_partition
            topic = self._cluster.cache.topic(topic_partition.topic)
            assert position.fetch_offset is not None
            request.partitions.append(
                PartitionFetchRequest(
                    topic=topic_partition.topic,
                    topic_id=b"" if topic is None else topic.topic_id.bytes,
                    partition=topic_partition.partition,
                    current_leader_epoch=leader.epoch,
                    fetch_offset=position.fetch_offset,
                    partition_max_bytes=self._config.max_partition_fetch_bytes,
                    last_fetched_epoch=NONE_ID if position.last_fetched_epoch is None else position.last_fetched_epoch,
                )
            )
            position.fetching = broker_id
            if topic is not None and position.topic_id is None:
                position.topic_id = topic.topic_id
            generations[topic_partition] = position.generation
        task = self._loop.create_task(self._fetch(broker_id, request, generations))
        self._fetches[task] = _Fetch(broker_id, now_ms, generations)
        task.add_done_callback(self._fetch_done)

    def _fetch_done(self, task: asyncio.Task[None]) -> None:
        self._fetches.pop(task, None)
        if not task.cancelled() and (failure := task.exception()) is not None:
            logger.error("fetch_task_failed error=%r", failure, exc_info=failure)
        self.wake_here()

    async def _fetch(self, broker_id: int, request: FetchRequest, generations: dict[TopicPartition, int]) -> None:
        timeout_ms = self._config.fetch_max_wait_ms + self._config.request_timeout_ms
        goal = f"to read from broker {broker_id}"
        response: FetchResponse | None = None
        try:
            response = await self._cluster.call_broker(broker_id, "Fetch", request, timeout_ms)
        except KafkaError as error:
            self._cluster.waits.failed(goal, error)
            self._metadata.want(urgent=True)
        wait_ms = self._backoff.next_ms() if response is None else self._config.retry_backoff_ms
        retry_at_ms = self._clock.monotonic_ms() + int(wait_ms)
        responses = {} if response is None else {TopicPartition(a.topic, a.partition): a for a in response.partitions}
        if response is not None:
            self._backoff.reset()
            self._cluster.waits.ended(goal)
        with self._lock:
            for topic_partition, generation in generations.items():
                position = self._positions.get(topic_partition)
                if position is None or position.generation != generation:
                    continue
                position.fetching = None
                result = responses.get(topic_partition)
                if result is not None:
                    self._take(position, result)
                else:
                    position.retry_at_ms = retry_at_ms
        self._on_data()

    # --- answers --------------------------------------------------------------------------------------------------

    def _take(self, position: PartitionPosition, response: PartitionFetchResponse) -> None:
        code = ErrorCode.of(response.error_code)
        if code is ErrorCode.NONE:
            if response.diverging_epoch_end_offset >= 0 and position.last_fetched_epoch is not None:
                self._truncated(position, response)
                return
            position.end_offset = response.last_stable_offset if self.isolation_level else response.high_watermark
            position.last_stable_offset = response.last_stable_offset
            position.fetched_at_ms = self._clock.wall_ms()
            if records := response.records:  # each access makes a copy
                self._turn += 1
                position.turn = self._turn
                try:
                    aborted = [(entry.first_offset, entry.producer_id) for entry in response.aborted_transactions]
                    position.add(records, aborted)
                except KafkaError as error:
                    position.error = error
            elif self._config.fetch_max_wait_ms < _EMPTY_WAIT_MS or not self._config.fetch_min_bytes:
                position.retry_at_ms = self._clock.monotonic_ms() + _EMPTY_WAIT_MS
            return
        where = f"{position.topic_partition} at offset {position.fetch_offset}"
        logger.info("fetch_refused partition=%s offset=%s error=%s", *position.topic_partition, code.name)
        if code is ErrorCode.OFFSET_OUT_OF_RANGE:
            reset = _RESETS.get(self._config.auto_offset_reset)
            if reset is None:
                position.error = OffsetOutOfRangeError(f"{where}: {code.message}, and auto_offset_reset is 'none'")
            else:
                logger.warning(
                    "offset_out_of_range partition=%s offset=%s reset=%s",
                    position.topic_partition,
                    position.fetch_offset,
                    self._config.auto_offset_reset,
                )
                position.out_of_range(reset)
        elif code is ErrorCode.CORRUPT_MESSAGE:
            # Retriable for a producer. Here it lasts until an operator acts, so a silent retry would look like a hang.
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
        if wanted:
            task = self._loop.create_task(self._reset(wanted))
            self._resets[task] = wanted
            task.add_done_callback(self._reset_done)

    def _reset_done(self, task: asyncio.Task[None]) -> None:
        self._resets.pop(task, None)
        self.wake_here()

    async def _reset(self, wanted: dict[TopicPartition, int]) -> None:
        with self._lock:
            generations = {
                topic_partition: position.generation
                for topic_partition, timestamp in wanted.items()
                # If this is False, the user has called seek() in the meantime, and that takes precedence.
                if (position := self._positions.get(topic_partition)) is not None and position.reset == timestamp
            }

        def on_found(topic_partition: TopicPartition, start: OffsetAndTimestamp | None) -> None:
            with self._lock:
                position = self._positions.get(topic_partition)
                if position is not None and position.generation == generations.get(topic_partition) and start:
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
            if not error.retriable:
                self._report(wanted, error)

    def _report(self, partitions: dict[TopicPartition, int], error: KafkaError) -> None:
        with self._lock:
            for topic_partition in partitions:
                position = self._positions.get(topic_partition)
                if position is not None and position.reset is not None:
                    position.error = error  # after poll() has raised it, the lookup is tried again
        self._on_data()

    def _on_tick(self) -> None:
        self._tick = None
        now_ms = self._clock.monotonic_ms()
        patience_ms = self._config.fetch_max_wait_ms + STALLED_AFTER_MS
        stalled = any(now_ms - fetch.sent_at_ms > patience_ms for fetch in self._fetches.values())
        self._metadata.want_if_old(self._config.metadata_max_age_ms, stalled=stalled)
        self.wake_here()
