"""Sends batches to the leaders of their partitions and handles the responses.

All decisions are made in `_pump`. It runs after new records, responses or metadata, and when a timer is due. For each
broker whose stream is ready, it sends a request with at most one batch per partition. While batches are unfinished,
`_on_tick` regularly checks for timeouts and for leaders that hang. A paused broker does not close its connections, so
only new metadata shows that there is another leader.

A request costs far more than a small record does. So while a broker has not answered, small batches wait briefly and
then go out together. If one batch is urgent, the others go with it. `rounds.py` says when they also wait for other
brokers.
"""

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import Final
from uuid import UUID

from ...proto.broker_pb2 import PartitionProduceRequest, PartitionProduceResponse, ProduceRequest
from ...proto.delays import INBOX_SUFFIX
from ...proto.errors import ErrorCode, KafkaError, KafkaTimeoutError, NetworkError, SchemaRegistryError, error_for
from ...proto.identifiers import NONE_ID, PARTITIONS_PER_REQUEST_MAX
from ...proto.records import codec as record_codec
from ...proto.records.batch import HEADER_SIZE
from ..arguments import REQUEST_SIZE_MAX
from ..network.backoff import client_backoff
from ..network.cluster_client import ClusterClient
from ..network.loop_thread import running_loop
from ..network.metadata_cache import Leader
from ..network.metadata_refresher import STALLED_AFTER_MS, MetadataRefresher
from ..network.wait_log import PATIENCE_MS
from ..structs import BrokerAddress
from .accumulator import Accumulator
from .config import ProducerConfig
from .failures import Failures
from .partition_queue import PartitionQueue
from .produce_stream import ProduceStream, Results, SentBatch
from .producer_batch import Check, ProducerBatch, split_batch
from .producer_id_source import ProducerIdSource
from .rounds import Rounds
from .transaction_manager import TransactionManager

logger = logging.getLogger(__name__)

_TICK_S: Final = 0.1
_RESPONSE_LOOK_S: Final = 0.002
_BROKEN_WAIT_MS: Final = 25.0
_PAUSE_PER_PARTITION_S: Final = 5e-6
"""The pause between two runs of `_pump`, per partition with unfinished batches.

`_pump` visits all those partitions. With thousands of them, that is more work than sending, so it runs less often and
sends more in each request.
"""
_FEW_PARTITIONS: Final = 200
_MAYBE_IN_EARLIER_LOG: Final = "an earlier leader may have written it"
_EARLIER_ONES_GONE: Final = "earlier records of the transaction are gone; were they or the topic deleted?"
_MAYBE_WRITTEN: Final = "it may have been written by an earlier attempt"
_SCHEMAS_MAY_BE_LOST: Final = (
    "the cluster was restored or replaced, so its registry may lack the schemas that this producer has registered, "
    "and nobody could read its records; restart the program"
)
_OUTCOME_UNKNOWN: Final = frozenset(
    {
        ErrorCode.REQUEST_TIMED_OUT,
        ErrorCode.NETWORK_EXCEPTION,
        ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
        ErrorCode.KAFKA_STORAGE_ERROR,
        # A leader also returns these if it resigned, or if the topic was deleted, after it had appended the batch.
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    }
)
_RECORD_AT_FAULT: Final = frozenset({ErrorCode.INVALID_RECORD, ErrorCode.INVALID_TIMESTAMP})
_NO_LONGER_LEADER: Final = frozenset(
    {
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.FENCED_LEADER_EPOCH,
        ErrorCode.UNKNOWN_LEADER_EPOCH,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.INCONSISTENT_TOPIC_ID,
        ErrorCode.LEADER_NOT_AVAILABLE,
        ErrorCode.REPLICA_NOT_AVAILABLE,
        ErrorCode.KAFKA_STORAGE_ERROR,
    }
)


class Sender:
    """Sends the accumulator's batches.

    Everything here runs on the producer's event loop, except `wake`, which can be called from any thread. Other threads
    append to the accumulator's queues; `accumulator.py` describes the locking.
    """

    def __init__(
        self,
        config: ProducerConfig,
        cluster: ClusterClient,
        accumulator: Accumulator,
        on_release: Callable[[], None],
        transactions: TransactionManager | None,
        failures: Failures,
    ) -> None:
        self._config = config
        self._cluster = cluster
        self._clock = cluster.clock
        self._accumulator = accumulator
        self._on_release = on_release  # called without the lock when memory becomes free
        self._transactions = transactions
        self._failures = failures
        self._compression = record_codec.compression_number(config.compression_type)
        # With acks=0 nothing is sent again, so wait longer for a slow broker, such as one that enforces a quota.
        self._timeout_ms = config.delivery_timeout_ms if config.acks == 0 else config.request_timeout_ms
        self._streams: dict[int, ProduceStream] = {}
        self.rounds = Rounds(self._streams.values())
        self._producer_ids = ProducerIdSource(
            cluster,
            timeout_ms=config.request_timeout_ms,
            on_ready=self.wake_here,
            on_refused=self._fail_unsent,
        )
        self._metadata = MetadataRefresher(cluster, self.wake_here)
        self._backoff = client_backoff(cluster.random, initial_ms=_BROKEN_WAIT_MS)
        self._checks: dict[PartitionQueue, asyncio.Task[None]] = {}
        self._tick: asyncio.TimerHandle | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._pump_due = False
        self._has_unsent = False  # whether the last run of `_pump` has left batches waiting
        self._looked_at_s = 0.0
        self._completed: list[Callable[[], None]] = []
        self.failing: set[ProducerBatch] = set()  # those that have left their queues, until their errbacks have run
        self._loop = asyncio.get_running_loop()
        self.closed = False
        cluster.on_change.append(self.wake_here)

    # --- waking up ------------------------------------------------------------------------------------------------

    def wake(self) -> None:
        """Makes the sender look at the accumulator. It can be called from any thread."""
        # Outside a task, the caller may be a finalizer that has interrupted the loop just before it goes to sleep. Only
        # `call_soon_threadsafe` wakes the loop then.
        if running_loop() is self._loop and asyncio.current_task() is not None:
            self.wake_here()
        else:
            self._loop.call_soon_threadsafe(self.wake_here)

    def wake_here(self) -> None:
        """Wakes the sender.

        Unlike `wake`, it must be called on the event loop. Several calls in one iteration have the effect of one.
        """
        if not self._pump_due and not self.closed:
            partitions = len(self._accumulator.active)
            if partitions <= _FEW_PARTITIONS:
                self._loop.call_soon(self._pump)
            else:
                self._loop.call_at(self._looked_at_s + partitions * _PAUSE_PER_PARTITION_S, self._pump)
            self._pump_due = True  # set last, in case Ctrl-C interrupts this call

    def _on_writable(self) -> None:
        if self._has_unsent:
            self.wake_here()

    async def close(self, error: KafkaError) -> None:
        """Stops immediately. Everything unfinished fails with `error`."""
        self.closed = True
        for handle in (self._tick, self._timer, *self._checks.values()):
            if handle is not None:
                handle.cancel()
        await self._producer_ids.close()
        await self._metadata.close()
        for stream in self._streams.values():
            await stream.close()
        with self._accumulator.lock, self._accumulator.busy:
            unfinished = list(self._accumulator.unfinished())
            self.failing.update(unfinished)
            self._accumulator.active.clear()
            self._accumulator.used_bytes = 0
        for batch in unfinished:
            self._report_failure(batch, error)
        self._failures.end_log_interval()
        self._on_release()

    def drop(self, error: KafkaError) -> None:
        """Fails all unfinished batches with `error`, because their transaction is aborted. Late responses are ignored.

        These records are not reported one by one: the program has asked for the abort, or its commit will fail.
        """
        with self._accumulator.lock, self._accumulator.busy:
            for queue in list(self._accumulator.active.values()):
                for batch in [*queue.in_flight, *queue.waiting]:
                    queue.failed(batch)
                    self._accumulator.release(queue, batch)
                    self._completed.append(partial(batch.fail, error))
                queue.retry_at_ms = 0
        self._deliver()

    async def answered(self) -> None:
        """Waits until all requests that were sent so far have a response.

        This is only needed for acks=0. Such batches count as done when they are sent, but data that the broker has not
        read yet is lost if the connection is closed.
        """
        began_ms = self._clock.monotonic_ms()
        while any(stream.has_sent_by(began_ms) for stream in self._streams.values()):
            await asyncio.sleep(_RESPONSE_LOOK_S)
            for stream in list(self._streams.values()):
                stream.check_timeout(self._clock.monotonic_ms(), self._timeout_ms)

    # --- sending --------------------------------------------------------------------------------------------------

    def _pump(self) -> None:
        """Sends everything that can be sent, and sets a timer for the rest."""
        self._pump_due = False
        if self.closed:
            return
        if self._cluster.cache.is_cluster_replaced and self._config.serializer.caches_schema_ids:
            self._fail_for_lost_schemas()
            return
        now_ms = self._clock.monotonic_ms()
        if self._accumulator.active and self._tick is None:
            self._tick = self._loop.call_later(_TICK_S, self._on_tick)
        due_times_ms: list[int] = []
        leaderless = False
        by_broker: dict[int, list[tuple[PartitionQueue, Leader]]] = {}
        outgoing: list[tuple[ProduceStream, BrokerAddress, list[tuple[SentBatch, Leader]]]] = []
        self._follow_addresses()
        with self._accumulator.lock, self._accumulator.busy:
            for queue in list(self._accumulator.active.values()):
                leader = self._cluster.cache.leader_of(queue.topic_partition)
                if queue.in_flight and leader is not None and self._has_moved(queue, leader):
                    self._take_back(queue)
                if self._failures.stop_partitions:
                    for batch in queue.stopped_batches():
                        self._fail(queue, batch, KafkaError("an earlier record of its partition has failed"))
                if not queue.waiting or self._waits_for_check(queue):
                    continue
                ready_at_ms = self._accumulator.ready_at_ms(queue)
                if ready_at_ms > now_ms:
                    due_times_ms.append(ready_at_ms)
                elif leader is None:
                    leaderless = True
                    self._note_missing(queue.topic_partition.topic)
                elif queue.may_send(now_ms, leader.epoch):
                    by_broker.setdefault(leader.broker_id, []).append((queue, leader))
            for broker_id, queues in by_broker.items():
                stream = self._stream(broker_id)
                address = self._cluster.cache.address_of(broker_id)
                if address is None:
                    leaderless = True
                elif stream.retry_at_ms > now_ms:
                    due_times_ms.append(stream.retry_at_ms)
                    if stream.login_error is not None:
                        for queue, _ in queues:
                            queue.last_error = stream.describe_failure(stream.login_error)
                elif (gathers_until_ms := self._gathers_until_ms(stream, queues)) > now_ms:
                    due_times_ms.append(gathers_until_ms)
                elif stream.is_ready(address):
                    outgoing.append((stream, address, self._take(broker_id, queues)))
            self._has_unsent = any(queue.waiting for queue in self._accumulator.active.values())
        self._looked_at_s = self._loop.time()
        for stream, address, taken in outgoing:
            self._send(stream, address, taken)
        if self._completed:
            self._deliver()
        if leaderless:
            self._metadata.want()
        self._set_timer(now_ms, min(due_times_ms, default=None))

    def _waits_for_check(self, queue: PartitionQueue) -> bool:
        check = queue.waiting[0].check
        if check is not None and queue not in self._checks:
            self._checks[queue] = self._loop.create_task(self._run_check(queue, check))
        return check is not None

    async def _run_check(self, queue: PartitionQueue, check: Check) -> None:
        refusal = None
        try:
            await check(queue.topic_partition.topic.removesuffix(INBOX_SUFFIX))
        except KafkaError as error:
            refusal = error
        finally:
            del self._checks[queue]
        with self._accumulator.lock, self._accumulator.busy:
            for batch in [batch for batch in queue.waiting if batch.check is check]:
                batch.check = None
                if refusal is not None:
                    self._fail(queue, batch, refusal)
        self.wake_here()
        self._deliver()

    def _gathers_until_ms(self, stream: ProduceStream, queues: list[tuple[PartitionQueue, Leader]]) -> int:
        until_ms = max(stream.gathers_until_ms, self.rounds.wait_until_ms([queue.waiting[0] for queue, _ in queues]))
        return 0 if until_ms and any(self._accumulator.is_urgent(queue) for queue, _ in queues) else until_ms

    def _fail_for_lost_schemas(self) -> None:
        """Fails all unfinished batches. Registering the schemas again would not help, as they would get other ids."""
        with self._accumulator.lock, self._accumulator.busy:
            for queue in list(self._accumulator.active.values()):
                for batch in [*queue.in_flight, *queue.waiting]:
                    message = f"{_SCHEMAS_MAY_BE_LOST}; {_MAYBE_WRITTEN}" if batch.attempts else _SCHEMAS_MAY_BE_LOST
                    self._fail(queue, batch, SchemaRegistryError(message))
        self._deliver()

    def _note_missing(self, topic: str) -> None:
        """Requests the creation of a missing topic that records wait for, even a deleted one, as Kafka's clients do."""
        if self._config.allow_auto_create_topics and self._cluster.cache.topic(topic) is None:
            self._metadata.to_create.add(topic)

    def _follow_addresses(self) -> None:
        for stream in self._streams.values():
            address = self._cluster.cache.address_of(stream.broker_id)
            if address is not None and stream.address is not None and stream.address != address:
                stream.break_off(NetworkError(f"the address of broker {stream.broker_id} changed to {address}"))
                stream.retry_at_ms = 0

    def _take(self, broker_id: int, queues: list[tuple[PartitionQueue, Leader]]) -> list[tuple[SentBatch, Leader]]:
        """Takes the batches for the next request to a broker: one per partition, as many as fit.

        The caller holds the lock.
        """
        size = 0
        size_max = min(self._config.max_request_size, REQUEST_SIZE_MAX)
        taken: list[tuple[SentBatch, Leader]] = []
        if self._transactions is not None and self._transactions.has_failed:
            return taken
        for queue, leader in queues:
            if self._transactions is None and queue.needs_producer_id and not self._adopt_producer_id(queue):
                continue
            # The sizes before compression are an upper bound, which is good enough.
            size += queue.waiting[0].size_bytes + HEADER_SIZE
            if taken and (size > size_max or len(taken) >= PARTITIONS_PER_REQUEST_MAX):
                break
            queue.send_to(broker_id, self._topic_id(queue), leader.epoch)
            if self._transactions is not None:
                queue.follow_transaction(*self._transactions.sends())
            batch = queue.take()
            if batch is None:
                self._producer_ids.request()
                continue
            self._accumulator.served(queue)
            taken.append((SentBatch(queue, batch, batch.attempts), leader))
        return taken

    def _send(self, stream: ProduceStream, address: BrokerAddress, taken: list[tuple[SentBatch, Leader]]) -> None:
        if not taken:
            return
        if (refusal := self._cluster.channels.guard.refusal()) is not None:
            with self._accumulator.lock, self._accumulator.busy:
                for sent, _ in taken:
                    self._fail(sent.queue, sent.batch, refusal)
            self.wake_here()  # for the batches behind these
            self._deliver()
            return
        request = ProduceRequest(
            acks=self._config.acks,
            timeout_ms=self._config.request_timeout_ms,
            transactional_id=self._config.transactional_id or "",
        )
        partitions = [self._partition_request(sent.queue, sent.batch, leader) for sent, leader in taken]
        stream.send(address, request, partitions, [sent for sent, _ in taken])
        if self._config.acks == 0:
            with self._accumulator.lock, self._accumulator.busy:
                for sent, _ in taken:
                    self._finish(sent.queue, sent.batch, -1, -1)
            self._deliver()

    def _topic_id(self, queue: PartitionQueue) -> UUID | None:
        topic = self._cluster.cache.topic(queue.topic_partition.topic)
        return None if topic is None else topic.topic_id

    def _partition_request(
        self, queue: PartitionQueue, batch: ProducerBatch, leader: Leader
    ) -> tuple[PartitionProduceRequest, bytearray]:
        """Returns the request for a batch, and the data of the batch."""
        if batch.data is None:
            batch.data = record_codec.build_batch(batch.builder, self._compression)
            batch.builder = None
        if batch.base_sequence >= 0:
            record_codec.set_producer(
                batch.data,
                batch.producer_id,
                batch.producer_epoch,
                batch.base_sequence,
                is_transactional=self._transactions is not None,
            )
        topic_partition = batch.topic_partition
        request = PartitionProduceRequest(
            topic=topic_partition.topic,
            topic_id=queue.topic_id.bytes if queue.topic_id is not None else b"",
            partition=topic_partition.partition,
            current_leader_epoch=leader.epoch,
        )
        return request, batch.data

    def _stream(self, broker_id: int) -> ProduceStream:
        stream = self._streams.get(broker_id)
        if stream is None:
            stream = ProduceStream(
                broker_id,
                self._cluster.channels,
                self._clock,
                on_response=self._on_response,
                on_broken=self._on_broken,
                on_writable=self._on_writable,
            )
            self._streams[broker_id] = stream
        return stream

    def _has_moved(self, queue: PartitionQueue, leader: Leader) -> bool:
        return leader.broker_id != queue.sent_to or self._topic_id(queue) != queue.topic_id

    def _take_back(self, queue: PartitionQueue) -> None:
        """Queues the batches in flight again, because their partition has a new leader or their topic was recreated.

        They are sent to the new leader in order, and with the same sequence numbers. Batches without retries left fail
        now, because an old leader that hangs will never respond.
        """
        logger.info("leader_moved partition=%s from=%d", queue.topic_partition, queue.sent_to)
        for batch in list(queue.in_flight):
            if batch.attempts <= self._config.retries:
                queue.retry(batch, outcome_known=False, retry_at_ms=0)
            else:
                what = f"broker {queue.sent_to} no longer leads {queue.topic_partition} and did not respond"
                self._fail(queue, batch, NetworkError(f"{what}; the records may or may not have been written"))

    # --- answers --------------------------------------------------------------------------------------------------

    def _on_response(self, results: Results, took_ms: int) -> None:
        for sent, response in results:
            self._on_result(sent, response)
        if not self._accumulator.active:
            self._deliver()
            return
        # One iteration later, so that the tasks which get their results can first add their next records.
        self._loop.call_soon(self.wake_here)
        with self.rounds.waking_tasks(took_ms):
            self._deliver()

    def _on_result(self, sent: SentBatch, response: PartitionProduceResponse) -> None:
        queue, batch, attempt = sent
        code = ErrorCode.of(response.error_code)
        if self._config.acks == 0 and code is not ErrorCode.NONE:
            self._report_loss(batch, error_for(code, response.error_message or code.message))
        with self._accumulator.lock, self._accumulator.busy:
            if self._config.acks == 0 and code in _NO_LONGER_LEADER:
                # The records are lost, but the leader must still be updated for the next ones.
                self._find_leader(queue, response)
            if batch.attempts != attempt or batch not in queue.in_flight:
                return  # the batch has failed or was sent again since then, and the later attempt counts
            if code is ErrorCode.NONE or code is ErrorCode.DUPLICATE_SEQUENCE_NUMBER:
                known = code is ErrorCode.NONE
                self._finish(
                    queue, batch, response.base_offset if known else -1, response.log_append_time_ms if known else -1
                )
                self._backoff.reset()
            else:
                self._on_error(queue, batch, code, response)

    def _on_error(
        self, queue: PartitionQueue, batch: ProducerBatch, code: ErrorCode, response: PartitionProduceResponse
    ) -> None:
        message = response.error_message or code.message
        if code is not ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER or queue.is_oldest(batch):
            queue.last_error = f"{code.name}: {message}"  # a later batch only waits for one that has the real reason
        logger.info(
            "produce_failed partition=%s broker=%d attempt=%d error=%s",
            queue.topic_partition,
            queue.sent_to,
            batch.attempts,
            code.name,
        )
        backoff = client_backoff(self._cluster.random, initial_ms=self._config.retry_backoff_ms)
        wait_ms = backoff.pause_after_ms(batch.attempts)
        retry_at_ms = self._clock.monotonic_ms() + int(wait_ms)
        if code in _NO_LONGER_LEADER and self._find_leader(queue, response):
            retry_at_ms = 0
        if code in (ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, ErrorCode.UNKNOWN_PRODUCER_ID) and batch.base_sequence >= 0:
            if self._transactions is not None and queue.is_oldest(batch):
                self._fail(queue, batch, error_for(code, f"{message}; {_EARLIER_ONES_GONE}"))
            elif not queue.out_of_order(batch, 0):
                self._fail(queue, batch, error_for(code, f"{message}; {_MAYBE_IN_EARLIER_LOG}"))
        elif code is ErrorCode.MESSAGE_TOO_LARGE and batch.base_sequence >= 0 and batch.maybe_in_earlier_log:
            self._fail(queue, batch, error_for(code, f"{message}; {_MAYBE_IN_EARLIER_LOG}"))
        elif code is ErrorCode.MESSAGE_TOO_LARGE and batch.record_count > 1:
            self._split(queue, batch)
        elif code in _RECORD_AT_FAULT and self._failures.stop_partitions and batch.can_split:
            self._split(queue, batch)  # until the invalid record is alone
        elif code.retriable and batch.attempts <= self._config.retries:
            queue.retry(batch, outcome_known=code not in _OUTCOME_UNKNOWN, retry_at_ms=retry_at_ms)
        else:
            if self._transactions is None and code in (ErrorCode.INVALID_PRODUCER_EPOCH, ErrorCode.PRODUCER_FENCED):
                queue.producer_id_lost()
                self._producer_ids.request()
            if code is ErrorCode.TOPIC_AUTHORIZATION_FAILED:
                message = f"{queue.topic_partition.topic}: {message}"
            if batch.maybe_appended:  # the broker may have refused this attempt without checking for a duplicate
                message = f"{message}; {_MAYBE_WRITTEN}"
            self._fail(queue, batch, error_for(code, message))

    def _find_leader(self, queue: PartitionQueue, response: PartitionProduceResponse) -> bool:
        """Looks for the new leader after a broker has refused a batch.

        Returns True if the response names it. Otherwise, this requests new metadata and returns False.
        """
        # A producer that caches schema ids needs full metadata, because a hint would not show that the cluster was
        # replaced.
        may_use_hint = response.HasField("current_leader") and not self._config.serializer.caches_schema_ids
        hinted = may_use_hint and self._cluster.cache.note_leader(queue.topic_partition, response.current_leader)
        if hinted:
            self._cluster.notify()
        else:
            self._metadata.want()
        return hinted

    def _on_broken(self, stream: ProduceStream, sent: list[SentBatch], error: KafkaError) -> None:
        if self.closed:
            return
        logger.info("produce_stream_broken broker=%d requests=%d error=%s", stream.broker_id, len(sent), error)
        if self._config.acks == 0:
            for _, batch, _ in sent:
                self._report_loss(batch, NetworkError(f"{error}; the records may or may not have been written"))
        wait_ms = self._backoff.next_ms()
        stream.retry_at_ms = self._clock.monotonic_ms() + int(wait_ms)
        with self._accumulator.lock, self._accumulator.busy:
            for queue, batch, attempt in sent:
                if batch.attempts == attempt and batch in queue.in_flight:
                    queue.last_error = stream.describe_failure(error)
                    if batch.attempts <= self._config.retries:
                        queue.retry(batch, outcome_known=False, retry_at_ms=0)
                    else:
                        self._fail(queue, batch, error)
        self._metadata.want(urgent=True)
        self.wake_here()
        self._deliver()

    def _finish(self, queue: PartitionQueue, batch: ProducerBatch, base_offset: int, log_append_time_ms: int) -> None:
        queue.acked(batch, self._clock.monotonic_ms())
        queue.last_error = ""
        self._accumulator.release(queue, batch)
        self._completed.append(partial(batch.succeed, base_offset, log_append_time_ms))

    def _fail(self, queue: PartitionQueue, batch: ProducerBatch, error: KafkaError) -> None:
        queue.failed(batch)
        if self._failures.stop_partitions:
            queue.stop_after(batch)
        self._accumulator.release(queue, batch)
        self.failing.add(batch)
        self._completed.append(partial(self._report_failure, batch, error))
        if self._transactions is not None:
            self._transactions.failed(error)

    def _report_failure(self, batch: ProducerBatch, error: KafkaError) -> None:
        self._failures.add(batch, error)
        batch.fail(error)
        self.failing.discard(batch)  # only now, because its errbacks may have sent other results in its place

    def _report_loss(self, batch: ProducerBatch, error: KafkaError) -> None:
        """Reports a failure with acks=0. The futures cannot show it, because they succeeded when the batch was sent."""
        self._failures.add(batch, error, can_be_asked=False)

    def _deliver(self) -> None:
        """Completes the finished batches. The lock is not held, because a user's callback may send the next record."""
        completed, self._completed = self._completed, []
        for complete in completed:
            try:
                complete()
            except Exception:  # one failing listener must not affect the others
                logger.exception("batch_completion_failed")
        self._on_release()

    def _split(self, queue: PartitionQueue, batch: ProducerBatch) -> None:
        """Splits a batch into two, because the topic accepts only smaller ones, or only some of its records."""
        parts = split_batch(batch)
        logger.info("batch_split partition=%s records=%d", queue.topic_partition, batch.record_count)
        queue.replace(batch, [part for _, part in parts], in_transaction=self._transactions is not None)
        self._accumulator.used_bytes += sum(part.size_bytes for _, part in parts) - batch.size_bytes
        self._accumulator.batch_size_max = max(self._accumulator.batch_size, parts[0][1].size_bytes)
        self._completed.append(partial(batch.split_into, parts))

    # --- time -----------------------------------------------------------------------------------------------------

    def _set_timer(self, now_ms: int, next_ms: int | None) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if next_ms is not None:
            self._timer = self._loop.call_later(max(1, next_ms - now_ms) / 1000, self.wake_here)

    def _on_tick(self) -> None:
        self._tick = None
        now_ms = self._clock.monotonic_ms()
        self._note_wait(now_ms)
        self._expire(now_ms)
        for stream in list(self._streams.values()):
            stream.check_timeout(now_ms, self._timeout_ms)
            oldest = stream.waits_since_ms
            stalled = oldest is not None and now_ms - oldest > STALLED_AFTER_MS
            self._metadata.want_if_old(self._config.metadata_max_age_ms, stalled=stalled)
        if self._accumulator.active:
            self._tick = self._loop.call_later(_TICK_S, self._on_tick)
            self.wake_here()

    def _note_wait(self, now_ms: int) -> None:
        with self._accumulator.lock, self._accumulator.busy:
            reason = self._reason_to_wait(now_ms - PATIENCE_MS)
        # This is outside of the lock, because a handler of the log may send records.
        if reason is None:
            self._cluster.waits.ended("to write")
        else:
            limit = f"Each record is retried for up to {self._config.delivery_timeout_ms / 1000:g} seconds"
            self._cluster.waits.failed("to write", f"{reason.rstrip('.')}. {limit}", at_once=True)

    def _reason_to_wait(self, since_ms: int) -> str | None:
        """Returns why records have been waiting since `since_ms`, or None. Waiting for `linger_ms` does not count."""
        for queue in self._accumulator.active.values():
            if not queue.expired(since_ms):
                continue
            if self._cluster.cache.leader_of(queue.topic_partition) is None:
                return f"{queue.topic_partition} has no leader"
            if queue.last_error:
                return f"{queue.topic_partition}: {queue.last_error}"
        for stream in self._streams.values():
            if stream.waits_since_ms is not None and stream.waits_since_ms < since_ms:
                return f"broker {stream.broker_id} has not responded"
        return None

    def _expire(self, now_ms: int) -> None:
        before_ms = now_ms - self._config.delivery_timeout_ms
        with self._accumulator.lock, self._accumulator.busy:
            expired = [
                (queue, batch) for queue in self._accumulator.active.values() for batch in queue.expired(before_ms)
            ]
            for queue, batch in expired:
                if queue.is_written(batch):
                    queue.assume_written(batch)
                    self._accumulator.release(queue, batch)
                    self._completed.append(partial(batch.succeed, -1, -1))
                else:
                    self._fail(queue, batch, self._time_out(queue, batch))
        if expired:
            self._deliver()

    def _time_out(self, queue: PartitionQueue, batch: ProducerBatch) -> KafkaTimeoutError:
        if batch in queue.in_flight:
            batch.unknown_epochs |= {batch.leader_epoch}
        sent = "they may or may not have been written" if batch.maybe_appended else "not written"
        reason = f"; last error: {queue.last_error}" if queue.last_error else ""
        return KafkaTimeoutError(
            f"{batch.record_count} records for {queue.topic_partition} were not acknowledged within "
            f"delivery_timeout_ms={self._config.delivery_timeout_ms}; {sent}{reason}"
        )

    # --- metadata and producer ids --------------------------------------------------------------------------------

    def _adopt_producer_id(self, queue: PartitionQueue) -> bool:
        if self._producer_ids.producer_id < 0 or self._producer_ids.producer_id == queue.spent_producer_id:
            self._producer_ids.request()
            return False
        queue.adopt_producer_id(self._producer_ids.producer_id, 0)
        return True

    def renew_producer_id(self) -> None:
        """Makes the queues that are created from now on use a new producer id. Existing queues keep theirs."""
        self._producer_ids.producer_id = NONE_ID

    def _fail_unsent(self, error: KafkaError) -> None:
        with self._accumulator.lock, self._accumulator.busy:
            for queue in list(self._accumulator.active.values()):
                if queue.needs_producer_id:
                    failure = error
                    # The broker's error does not name the topic.
                    if error.error_code is ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
                        topic = queue.topic_partition.topic.removesuffix(INBOX_SUFFIX)
                        failure = error_for(error.error_code, f"{topic}: {error}")
                    for batch in list(queue.waiting):
                        self._fail(queue, batch, failure)
        self._deliver()
