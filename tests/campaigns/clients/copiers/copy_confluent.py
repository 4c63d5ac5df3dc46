"""Copies with confluent-kafka, which speaks the older protocol of transactions (KIP-98)."""

import os
import sys
import threading
import time
from collections.abc import Callable, Mapping
from typing import Final

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from harness.librdkafka import FREQUENT_METADATA

from campaigns.clients.client import HEARTBEAT_INTERVAL_MS, REQUEST_TIMEOUT_MS, SESSION_TIMEOUT_MS
from campaigns.clients.confluent_client import close_consumer
from campaigns.clients.copiers.copy_journal import TRANSACTION_TIMEOUT_MS
from campaigns.clients.copiers.program import CALL_SECONDS, POLL_SECONDS, RECORDS_MAX, Copying
from campaigns.clients.copiers.topics import INPUT, OUTPUT, copy_of, places
from campaigns.history.copying import Ending

_STUCK_SECONDS: Final = CALL_SECONDS + 10.0
_FENCED: Final = frozenset({"_FENCED", "PRODUCER_FENCED", "INVALID_PRODUCER_EPOCH"})


def copy(copying: Copying) -> None:
    """Copies until the program must stop, or the producer has failed for good."""
    producer = Producer(
        {
            **_common(copying),
            "transactional.id": copying.settings.transactional_id,
            "transaction.timeout.ms": TRANSACTION_TIMEOUT_MS,
            "linger.ms": 1,
            "debug": "eos",
        }
    )
    try:
        _repeat(producer.init_transactions)
        while not copying.stopping.is_set():
            _copy_as_member(producer, copying)
    except KafkaException as error:
        print(f"start {copying.settings.start}: {error}", file=sys.stderr, flush=True)


def _common(copying: Copying) -> dict[str, object]:
    return {
        **copying.settings.connection,
        "client.id": f"{copying.settings.group}-{copying.settings.start}",
        "socket.timeout.ms": REQUEST_TIMEOUT_MS,
        "reconnect.backoff.max.ms": 1000,
        "log.connection.close": False,
        "log_level": 7,  # to stderr, for whoever looks into an anomaly
    }


def _copy_as_member(producer: Producer, copying: Copying) -> None:
    """Copies with one consumer until its position is uncertain. The next one begins at the committed offsets.

    :raises KafkaException: the producer has failed for good
    """
    consumer = Consumer(
        {
            **_common(copying),
            "group.id": copying.settings.group,
            "session.timeout.ms": SESSION_TIMEOUT_MS,
            "heartbeat.interval.ms": HEARTBEAT_INTERVAL_MS,
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            "fetch.wait.max.ms": 200,
            **FREQUENT_METADATA,
        }
    )
    try:
        consumer.subscribe([INPUT])
        while not copying.stopping.is_set() and _copy_some(producer, consumer, copying):
            copying.rest()
    finally:
        close_consumer(consumer)


def _copy_some(producer: Producer, consumer: Consumer, copying: Copying) -> bool:
    """One transaction. False: another consumer is needed. :raises KafkaException: the producer has failed for good"""
    journal = copying.journal
    sources: dict[int, tuple[int, int]] = {}
    name = ""
    try:
        for message in consumer.consume(RECORDS_MAX, timeout=POLL_SECONDS):
            if message.error() is not None:  # an event about a broker or coordinator, which loses no record
                print(f"at {time.time():.3f}: {message.error()}", file=sys.stderr, flush=True)
                continue
            partition, offset = message.partition(), message.offset()
            assert partition is not None and offset is not None
            if not sources:
                name = journal.opens()
                producer.begin_transaction()
            sources[partition] = (sources.get(partition, (offset,))[0], offset + 1)
            for place in places(partition):
                producer.produce(OUTPUT, copy_of(name, partition, offset), partition=place)
        if not sources:
            return True
        copying.maybe_stall()
        if copying.should_abort():
            journal.asks(name, sources, commits=False)
            _repeat(producer.abort_transaction)
            journal.ended(name, Ending.ABORTED)
            return _rewind(consumer, sources)
        ends = [TopicPartition(INPUT, partition, end) for partition, (_, end) in sources.items()]
        _repeat(producer.send_offsets_to_transaction, ends, consumer.consumer_group_metadata())
        journal.asks(name, sources, commits=True)
        _repeat(producer.commit_transaction)
        journal.ended(name, Ending.COMMITTED)
        return True
    except KafkaException as failure:
        if not name:
            raise
        ending = Ending.FENCED if failure.args[0].name() in _FENCED else Ending.UNKNOWN
        if not failure.args[0].txn_requires_abort():
            journal.ended(name, ending, failure)
            raise
        try:
            _repeat(producer.abort_transaction)
        except KafkaException:
            journal.ended(name, ending, failure)
            raise
        journal.ended(name, Ending.FAILED, failure)
        return False


def _rewind(consumer: Consumer, sources: Mapping[int, tuple[int, int]]) -> bool:
    """Seeks back to the aborted records. Returns False if the consumer has lost one of their partitions."""
    try:
        for partition, (begin, _) in sources.items():
            consumer.seek(TopicPartition(INPUT, partition, begin))
    except KafkaException:
        return False
    return True


def _repeat(call: Callable[..., None], *arguments: object) -> None:
    """Repeats a call after retriable errors, as librdkafka asks. :raises KafkaException: it keeps failing"""
    deadline = time.monotonic() + CALL_SECONDS
    while True:
        watch = threading.Timer(_STUCK_SECONDS, _restart_program, (call.__name__,))
        watch.daemon = True
        watch.start()
        try:
            return call(*arguments, CALL_SECONDS)
        except KafkaException as failure:
            if not failure.args[0].retriable() or time.monotonic() >= deadline:
                raise
        finally:
            watch.cancel()


def _restart_program(call: str) -> None:
    """Some calls of librdkafka never return after a group's coordinator was killed, whatever their time-out (its issues
    5456 and 5511). The next producer ends the transaction that was left, as docs/reference/known-problems.md says.
    """
    print(f"{call} does not return: the program restarts", file=sys.stderr, flush=True)
    os.execv(sys.executable, sys.orig_argv)
