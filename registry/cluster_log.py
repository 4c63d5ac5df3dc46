"""The topic `_schemas` on a cluster, through the SDK."""

import asyncio
import logging
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any, Final

from ..base.background import keep_running
from ..base.suggested_command import klamm_command
from ..base.timeouts import GrowingTimeouts
from ..client import (
    AsyncAdmin,
    AsyncConsumer,
    AsyncProducer,
    ConfigResource,
    KafkaError,
    NewTopic,
    OffsetOutOfRangeError,
    TopicAlreadyExistsError,
    TopicAuthorizationFailedError,
    TopicInfo,
    TopicPartition,
    UnknownTopicOrPartitionError,
)
from ..client.structs import SCHEMAS_TOPIC
from ..proto.copies import earlier_topic_ids, read_only_message
from ..proto.restores import Restore, id_floor
from ..transport.cancellation import end_tasks
from .log import LogError, LogInfo, LogRecord, LogRestoredError, UnusableTopicError
from .records import CLEANUP_HEADERS

logger = logging.getLogger(__name__)

_FLUSHED: Final = {"flush.messages": "1"}  # otherwise a power failure frees ids that records already name
_TOPIC_CONFIGS: Final = {"cleanup.policy": "compact", "unclean.leader.election.enable": "false", **_FLUSHED}
_TOMBSTONE_RETENTION_MS_MIN: Final = 1000
_ATTEMPT_MS: Final = 3000
_CHECK_S: Final = 1.0
_POLL_MS: Final = 500
_RESCUE: Final = (
    "This instance now serves what it had read, and takes no changes. Save the schemas with `klamm schemas export`, "
    "restart all instances, and import them."
)


class ClusterLog:
    """A `Log`. `client_arguments` are those that all clients take; -1 replicas means the cluster's default."""

    def __init__(
        self, client_arguments: Mapping[str, Any], topic: str = SCHEMAS_TOPIC, replication_factor: int = -1
    ) -> None:
        arguments: dict[str, Any] = {"client_id": "klamm-registry", **client_arguments}
        self._topic = topic
        self._partition = TopicPartition(topic, 0)
        self._replication_factor = replication_factor
        self._admin = AsyncAdmin(**arguments)
        self._consumer = AsyncConsumer(
            **arguments,
            isolation_level="read_uncommitted",  # a stray open transaction must not hide the registry's own writes
            auto_offset_reset="none",
            max_poll_records=5000,
            max_partition_fetch_bytes=8 * 1024 * 1024,
        )
        # No retries, not even idempotent ones: a second copy of a record would be void, and would replace the first in
        # the next compaction. The store tries again with a new key.
        self._producer = AsyncProducer(
            **arguments,
            retries=0,
            batch_size=2048,  # a batch of tombstones that the topic finds too large would be refused every time
            enable_idempotence=False,
            allow_auto_create_topics=False,
            max_block_ms=_ATTEMPT_MS,
            delivery_timeout_ms=_ATTEMPT_MS,
        )
        self._timeouts = GrowingTimeouts()
        self._topic_id = ""
        self._position: int | None = None
        self._loss: str | None = None
        self._restores: set[Restore] = set()  # as of the last `open`
        self._id_floor = 0
        self._is_empty = False
        self._is_restored = False  # since then
        self._watcher: asyncio.Task[None] | None = None

    async def open(self) -> LogInfo:
        """Creates the topic, or checks it. After an error or a restore, it can be called again.

        :raises UnusableTopicError: the topic has other settings than it needs
        :raises KafkaError: the cluster cannot be reached, or refuses
        """
        topic = await self._find_or_create()
        self._topic_id = topic.topic_id.hex
        settings = await self._check_settings(topic)
        earlier_ids = tuple(earlier.replace("-", "") for earlier in earlier_topic_ids(str(topic.topic_id), settings))
        cluster = await self._admin.describe_cluster()
        await self._producer.start()
        await self._consumer.start()
        self._consumer.assign([])  # forgets the position from before a restore
        self._consumer.assign([self._partition])
        self._position = None
        self._loss = None

        self._restores = set(topic.restores)
        # The broker that has described the cluster may not know of the topic's last restore yet.
        self._id_floor = max([cluster.id_floor, *(id_floor(restore.time_ms) for restore in topic.restores)])
        self._is_restored = False
        if self._watcher is None:
            self._watcher = keep_running(self._watch, name="watch-restores")
        tombstone_retention_s = int(settings["delete.retention.ms"]) / 1000
        return LogInfo(cluster.cluster_id, self._topic_id, tombstone_retention_s, earlier_ids, self._id_floor)

    async def end_offset(self) -> int:
        """Returns the end offset of the topic. See `Log`."""
        async with self._errors():
            with self._timeouts.attempt(None, _ATTEMPT_MS) as attempt:
                ends = await self._consumer.end_offsets([self._partition], attempt.timeout_ms)
        self._is_empty = ends[self._partition] == 0
        return ends[self._partition]

    async def read(self, offset: int) -> tuple[Sequence[LogRecord], int]:
        """Returns records from `offset` on, and the offset to read next. See `Log`."""
        async with self._errors():
            if offset != self._position:
                self._consumer.seek(self._partition, offset)
            self._position = None
            records = (await self._consumer.poll(_POLL_MS)).get(self._partition, [])
            self._position = await self._consumer.position(self._partition, _ATTEMPT_MS)
            return records, self._position

    async def append(self, key: bytes, value: bytes) -> int:
        """Writes a record, and returns its offset. See `Log`."""
        async with self._errors():
            await self._check_writable()
            return (await self._producer.send_and_wait(self._topic, value, key, partition=0)).offset

    async def clean_up(self, keys: Sequence[bytes]) -> None:
        """Writes a tombstone for each key. See `Log`."""
        async with self._errors():
            await self._check_writable()
            for sent in [await self._producer.send(self._topic, None, key, CLEANUP_HEADERS, 0) for key in keys]:
                await sent

    async def close(self) -> None:
        """Closes the clients, without waiting for unsent records."""
        if self._watcher is not None:
            await end_tasks(self._watcher)
        await asyncio.gather(self._producer.close(timeout=0), self._consumer.close(), self._admin.close())

    async def _find_or_create(self) -> TopicInfo:
        with suppress(UnknownTopicOrPartitionError):
            return (await self._admin.describe_topics([self._topic]))[0]
        with suppress(TopicAlreadyExistsError):
            await self._admin.create_topics([NewTopic(self._topic, 1, self._replication_factor, {}, _TOPIC_CONFIGS)])
        for _ in range(_ATTEMPT_MS // 20):  # the broker that is asked may not know it yet
            with suppress(UnknownTopicOrPartitionError):
                return (await self._admin.describe_topics([self._topic]))[0]
            await asyncio.sleep(0.02)
        return (await self._admin.describe_topics([self._topic]))[0]

    async def _check_settings(self, topic: TopicInfo) -> dict[str, str]:
        """Checks the settings of the topic, and returns them."""
        name = self._topic
        if len(topic.partitions) != 1:
            raise UnusableTopicError(
                f"The topic {name} has {len(topic.partitions)} partitions, and the registry needs exactly one. "
                "If it holds nothing of value, delete it: the registry then creates it."
            )
        (entries,) = (await self._admin.describe_configs([ConfigResource("TOPIC", name)])).values()
        settings = {entry.name: entry.value for entry in entries}
        if settings["cleanup.policy"] != "compact":
            end = (await self._admin.list_offsets({self._partition: -1}))[self._partition]
            if end is None or end.offset > 0:
                raise UnusableTopicError(
                    f"The topic {name} has cleanup.policy={settings['cleanup.policy']}, which deletes old schemas. "
                    "Check that none is lost yet, and set cleanup.policy=compact."
                )
            # A client has had it created by asking for it. It never had a record, so nothing can be lost.
            logger.warning("registry_topic_made_compacted topic=%s", name)
            await self._admin.alter_configs([ConfigResource("TOPIC", name, _TOPIC_CONFIGS)])
        retention_ms = int(settings["delete.retention.ms"])
        if retention_ms < _TOMBSTONE_RETENTION_MS_MIN:
            raise UnusableTopicError(
                f"The topic {name} has delete.retention.ms={retention_ms}, too short to read it in that time. "
                f"Set at least {_TOMBSTONE_RETENTION_MS_MIN}."
            )
        is_pinned = any(entry.name == "flush.messages" and entry.source == "TOPIC" for entry in entries)
        if settings["flush.messages"] == "1" and not is_pinned:
            # Set on the topic, because somebody may change the brokers' default.
            with suppress(TopicAuthorizationFailedError):
                await self._admin.alter_configs([ConfigResource("TOPIC", name, _FLUSHED)])
        elif settings["flush.messages"] != "1":
            logger.warning("registry_topic_made_durable topic=%s", name)
            try:
                await self._admin.alter_configs([ConfigResource("TOPIC", name, _FLUSHED)])
            except TopicAuthorizationFailedError as error:
                command = klamm_command("topics alter", name, options=["--config", "flush.messages=1"])
                raise UnusableTopicError(
                    f"The topic {name} is not flushed after each record, so a power failure could give one id to two "
                    f"schemas, and the registry may not change that: {error}. Run `{command}`."
                ) from None
        return settings

    async def _watch(self) -> None:
        """Looks for restores, so that an instance that only reads stops serving the lost schemas."""
        while True:
            await asyncio.sleep(_CHECK_S)
            with suppress(KafkaError, LogError):  # reads report these
                await self._describe()

    async def _check_writable(self) -> None:
        """Refuses a write that was decided before a restore, because it could reuse a lost id (rule 51)."""
        topic = await self._describe()
        if topic.is_copy:  # its restore could finish before the write arrives
            raise LogError(read_only_message(self._topic))
        if self._is_empty:  # a backup that lacks this topic leaves its note only on other topics
            cluster = await self._admin.describe_cluster()
            if cluster.id_floor and not self._id_floor:
                raise self._restored()

    async def _describe(self) -> TopicInfo:
        """Returns the topic's metadata.

        :raises LogRestoredError: it has been restored since it was opened
        """
        known = self._restores  # taken now, because `open` may run during the request
        (topic,) = await self._admin.describe_topics([self._topic])
        if not self._restores.issuperset(topic.restores):
            raise self._restored()
        if not known.issuperset(topic.restores):  # only this call is outdated
            raise LogRestoredError(f"the topic {self._topic} was restored during the request")
        return topic

    def _restored(self) -> LogRestoredError:
        """Makes all calls fail until the next `open`, and returns their error."""
        self._is_restored = True
        return LogRestoredError(f"the topic {self._topic} was restored, and is being read again")

    @asynccontextmanager
    async def _errors(self) -> AsyncIterator[None]:
        if self._is_restored:
            raise self._restored()
        if self._loss is not None:
            raise UnusableTopicError(self._loss)
        try:
            yield
        except OffsetOutOfRangeError as error:
            await self._check_identity()
            self._loss = f"The topic {self._topic} has lost records: {error}. {_RESCUE}"
            raise UnusableTopicError(self._loss) from None
        except KafkaError as error:
            await self._check_identity()
            raise LogError(str(error)) from None

    async def _check_identity(self) -> None:
        try:
            async with asyncio.timeout(_CHECK_S):
                topic = await self._describe()
        except UnknownTopicOrPartitionError:  # not final: a broker that has just started may be wrong
            raise UnusableTopicError(f"The topic {self._topic} was deleted. {_RESCUE}") from None
        except KafkaError, TimeoutError:
            return  # the caller reports the first error
        if topic.topic_id.hex != self._topic_id:
            self._loss = f"The topic {self._topic} was deleted and created again. {_RESCUE}"
            raise UnusableTopicError(self._loss)
