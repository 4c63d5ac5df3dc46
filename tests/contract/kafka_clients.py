"""Common steps with kafka-python and confluent-kafka, such as creating a topic or reading a number of records."""

import asyncio
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from confluent_kafka import Consumer, Message
from confluent_kafka.admin import AdminClient, NewTopic
from harness.kafka_client import KafkaClient, part
from harness.waiting import PROMPT_S, WAIT_MS, WAIT_S, wait_for
from kafka import KafkaConsumer, TopicPartition
from kio.schema.errors import ErrorCode

NEVER_FENCED_ALIVE = {"broker.session.timeout.ms": str(2 * WAIT_MS)}
"""Controller settings for tests that kill brokers. A dead broker is still noticed by its broken connection. A broker
that is only slow keeps its partitions, so clients see no faults except those of the test. The session outlasts every
wait, so a test fails if only its end reveals a dead broker.
"""
_POLL_MS = 100
_JOIN_MS = 10_000


def create_topic(servers: str, topic: str, partitions: int = 1, **config: str) -> None:
    """Makes a topic with as many replicas as the cluster gives by default; returns when every broker knows it."""
    admin = AdminClient({"bootstrap.servers": servers})
    new = NewTopic(topic, num_partitions=partitions, config=config)
    admin.create_topics([new], operation_timeout=20)[topic].result(timeout=WAIT_S)
    asyncio.run(_wait_until_known(servers, topic))


async def _wait_until_known(servers: str, topic: str) -> None:
    """Waits until all brokers know the topic, because the client under test may ask any of them."""
    version = 12
    for server in servers.split(","):
        host, _, port = server.rpartition(":")
        async with asyncio.timeout(WAIT_S), KafkaClient.connect(host, int(port)) as client:
            wanted = part("metadata", version, "MetadataRequestTopic", topic_id=None, name=topic)
            code = None
            while code is not ErrorCode.none:
                response = await client.call(
                    "metadata",
                    version,
                    topics=(wanted,),
                    allow_auto_topic_creation=False,
                    include_topic_authorized_operations=False,
                )
                code = response.topics[0].error_code


def poll_patiently(consumer: KafkaConsumer, max_records: int | None = None) -> dict[TopicPartition, list[Any]]:
    """Polls kafka-python briefly, and works around three bugs of its releases 3.0.12 and 3.0.13.

    First, a join that a metadata change started, and that the end of a poll interrupted, is never resumed, so this
    resumes it. Second, a join that is answered between two polls is discarded and restarted, which makes all other
    members join again. On a busy machine that never ends, so this waits for a join that has begun. Third, a request for
    the metadata of new topics is lost if a response is already in flight, so this repeats it.
    """
    coordinator, metadata = consumer._coordinator, consumer._cluster
    if coordinator._join_task is not None:
        coordinator.request_rejoin()
        if coordinator.need_rejoin():  # not if its partitions are now assigned by hand
            coordinator.ensure_active_group(timeout_ms=_JOIN_MS)
    if any(metadata.partitions_for_topic(topic) is None for topic in consumer.subscription() or ()):
        metadata.request_update()
    records: dict[TopicPartition, list[Any]] = consumer.poll(timeout_ms=_POLL_MS, max_records=max_records)
    return records


def forget_committed(consumer: KafkaConsumer) -> None:
    """Makes kafka-python fetch its group's committed offsets again. Call it at each assignment.

    Release 3.0.12 keeps an OffsetFetch for which a poll did not wait long enough, by its set of partitions and for
    ever: the next assignment of just these partitions begins with that answer, however old it is by then.
    """
    consumer._coordinator._offset_fetch_futures.clear()


def read(consumer: KafkaConsumer, count: int) -> list[Any]:
    """The next `count` records of a kafka-python consumer; fewer if they do not come."""
    records: list[Any] = []
    deadline = time.monotonic() + WAIT_S
    while len(records) < count and time.monotonic() < deadline:
        for some in poll_patiently(consumer, max_records=count - len(records)).values():
            records += some
    return records


def read_confluent(consumer: Consumer, count: int) -> list[Message]:
    """The next `count` messages of a confluent-kafka consumer; fewer if they do not come."""
    messages: list[Message] = []
    deadline = time.monotonic() + WAIT_S
    while len(messages) < count and time.monotonic() < deadline:
        for message in consumer.consume(count - len(messages), timeout=0.2):
            assert message.error() is None, message.error()
            messages.append(message)
    return messages


def poll_all_until(consumers: Sequence[Any], condition: Callable[[], bool]) -> None:
    """Polls kafka-python and confluent-kafka consumers so that all take part in rebalances.

    Those of kafka-python in a thread each, for a join waits for the other members. Those of confluent-kafka in this
    thread, for their `assignment` holds Python's lock while it waits.
    """
    enough = threading.Event()
    ours = [consumer for consumer in consumers if isinstance(consumer, Consumer)]
    theirs = [consumer for consumer in consumers if not isinstance(consumer, Consumer)]

    def poll(consumer: KafkaConsumer) -> None:
        while not enough.is_set():
            poll_patiently(consumer)

    def condition_after_polls() -> bool:
        for consumer in ours:
            consumer.poll(0.02)
        return condition()

    with ThreadPoolExecutor(max(1, len(theirs))) as threads:
        polls = [threads.submit(poll, consumer) for consumer in theirs]
        try:
            wait_for(condition_after_polls, timeout_s=PROMPT_S)
        finally:
            enough.set()
    for done in polls:
        done.result()
