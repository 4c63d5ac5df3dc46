"""A producer and a consumer to watch while nodes fail."""

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any, Final, override
from uuid import UUID

from ..base.background import keep_running
from ..client import (
    AsyncAdmin,
    AsyncConsumer,
    AsyncProducer,
    ConsumerRebalanceListener,
    NewPartitions,
    NewTopic,
    RecordMetadata,
    TopicPartition,
)
from ..proto.errors import (
    GroupIdNotFoundError,
    KafkaError,
    TopicAlreadyExistsError,
    UnknownMemberIdError,
    UnknownTopicOrPartitionError,
)
from ..transport.cancellation import end_tasks

PER_SECOND: Final = 20
PARTITIONS: Final = 3
COMMIT_INTERVAL_MS: Final = 1000
_PAUSE_S: Final = 1.0
_RETENTION: Final = {"retention.ms": "86400000", "segment.ms": "86400000"}
"""The load may run for weeks, and nobody needs its records."""


class Load:
    """Writes and reads numbered records, a few per second."""

    topic: Final = "console-demo"
    group: Final = "console-demo"

    def __init__(self, settings: Mapping[str, Any], admin: Callable[[], AsyncAdmin]) -> None:
        """Prepares the load, with the client's `settings`."""
        self._settings = settings
        self._admin = admin
        self._tasks: list[asyncio.Task[None]] = []
        self._reset()

    def _reset(self) -> None:
        self.sent = self.acked = self.failed = self.consumed = 0
        self.longest_wait_ms = 0
        self._waiting: dict[int, float] = {}  # when the current wait for an acknowledgement began
        self.problem = ""
        self._reads = asyncio.Event()

    @property
    def is_running(self) -> bool:
        return bool(self._tasks)

    def to_json(self) -> dict[str, Any] | None:
        """Returns the counts; None while it does not run."""
        if not self._tasks:
            return None
        oldest = min(self._waiting.values(), default=time.monotonic())
        return {
            "topic": self.topic,
            "sent": self.sent,
            "acked": self.acked,
            "failed": self.failed,
            "consumed": self.consumed,
            "waiting_ms": round(1000 * (time.monotonic() - oldest)),
            "longest_wait_ms": self.longest_wait_ms,
            "problem": self.problem,
        }

    async def start(self) -> None:
        """Creates the topic and starts the load, unless it is running.

        :raises KafkaError: the topic cannot be created
        """
        if self._tasks:
            return
        self._reset()
        await self._ensure_topic()
        self._tasks = [keep_running(partial(self._keep, self._use_topic), name="load")]

    async def _ensure_topic(self) -> UUID:
        """Returns the id of the topic. Another client may have created it, with too few partitions."""
        admin = self._admin()
        with contextlib.suppress(TopicAlreadyExistsError):
            await admin.create_topics([NewTopic(self.topic, PARTITIONS, topic_configs=_RETENTION)])
        (topic,) = await admin.describe_topics([self.topic])
        if len(topic.partitions) < PARTITIONS:
            await admin.create_partitions({self.topic: NewPartitions(PARTITIONS)})
        return topic.topic_id

    async def stop(self) -> None:
        tasks, self._tasks = self._tasks, []
        await end_tasks(*tasks)

    async def _keep(self, work: Callable[[], Awaitable[None]]) -> None:
        """Runs the work, and restarts it after an error, as a long-running service would."""
        while True:
            try:
                await work()
            except KafkaError as error:
                self.problem = str(error)
                await asyncio.sleep(_PAUSE_S)

    async def _use_topic(self) -> None:
        """Writes and reads until the topic is deleted. The clients' offsets mean nothing in the next one."""
        topic_id = await self._ensure_topic()
        self._reads.clear()
        clients = [
            keep_running(partial(self._keep, work), name="load-client") for work in (self._produce, self._consume)
        ]
        try:
            while await self._may_exist(topic_id):  # noqa: ASYNC110 - the cluster announces no deletion
                await asyncio.sleep(_PAUSE_S)
        finally:
            await end_tasks(*clients)

    async def _may_exist(self, topic_id: UUID) -> bool:
        try:
            (topic,) = await self._admin().describe_topics([self.topic])
        except KafkaError as error:
            return not isinstance(error, UnknownTopicOrPartitionError)
        return topic.topic_id == topic_id

    async def _produce(self) -> None:
        async with AsyncProducer(**self._settings, allow_auto_create_topics=False) as producer:
            await self._reads.wait()  # or the consumer would miss the first records
            while True:
                number, self.sent = self.sent, self.sent + 1
                self._waiting[number] = time.monotonic()
                try:
                    sent = await producer.send(self.topic, b"%d" % number, partition=number % PARTITIONS)
                except BaseException:
                    del self._waiting[number]
                    self.failed += 1
                    raise
                sent.add_both(self._answered, number)
                await asyncio.sleep(1 / PER_SECOND)

    def _answered(self, number: int, outcome: RecordMetadata | KafkaError) -> None:
        waited_ms = round(1000 * (time.monotonic() - self._waiting.pop(number)))
        self.longest_wait_ms = max(self.longest_wait_ms, waited_ms)
        if isinstance(outcome, KafkaError):
            self.failed += 1
        else:
            self.acked += 1

    async def _consume(self) -> None:
        # The group would wait for an earlier consumer that has failed to leave, until that one's session ends.
        with contextlib.suppress(GroupIdNotFoundError, UnknownMemberIdError):
            await self._admin().remove_members_from_consumer_group(self.group, reason="the console's demo restarts")
        async with AsyncConsumer(
            **self._settings,
            group_id=self.group,
            auto_commit_interval_ms=COMMIT_INTERVAL_MS,
            isolation_level="read_committed",
        ) as consumer:
            partitions = [TopicPartition(self.topic, number) for number in range(PARTITIONS)]
            next_offsets = await consumer.end_offsets(partitions)
            consumer.subscribe([self.topic], listener=_ResumeAt(consumer, next_offsets))
            self._reads.set()
            async for record in consumer:
                next_offsets[TopicPartition(record.topic, record.partition)] = record.offset + 1
                self.consumed += 1
                self.problem = ""


class _ResumeAt(ConsumerRebalanceListener):
    """Continues at the given offsets. The group's commits may be older, and records would be counted twice."""

    def __init__(self, consumer: AsyncConsumer[Any, Any], next_offsets: Mapping[TopicPartition, int]) -> None:
        self._consumer = consumer
        self._next_offsets = next_offsets

    @override
    def on_partitions_assigned(self, assigned: set[TopicPartition]) -> None:
        for partition in assigned & self._next_offsets.keys():
            self._consumer.seek(partition, self._next_offsets[partition])
