"""Writes one topic of a backup into a cluster.

While it is filled, the topic is a read-only copy (`klamm.copy.of`). That keeps producers out, and lets the records keep
their offsets, whatever the topic's limits are. If the restore is interrupted, the topic stays a copy, and the next run
continues at its end.

`saved_topic.py` reads the backup, and `restore_target.py` decides beforehand whether the topic may be written.
"""

import asyncio
import time
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any, Final

from ...client.admin import AsyncAdmin
from ...client.arguments import FOR_ANY_RECORD
from ...client.network.single_produce import produce_batch
from ...client.producer import AsyncProducer
from ...client.structs import EARLIEST, ConfigResource, NewTopic, TopicInfo
from ...proto.copies import COPY_OF, TOPIC_IDS, topic_ids_of_copy
from ...proto.delays import INBOX_SUFFIX
from ...proto.errors import ClusterAuthorizationFailedError, KafkaConfigurationError, KafkaError, PolicyViolationError
from ...proto.identifiers import TopicId, TopicPartition
from ...proto.records.batch import batches
from ...proto.records.transaction_marker import closing_marker
from ...proto.restores import RESTORES, Restore, with_restore
from .manifest import LIFETIME_SETTINGS
from .restore_target import TargetState, offsets_at, refusal
from .retries import Run
from .saved_topic import SavedTopic
from .settings import read_topic_settings

_BATCH_BYTES: Final = 16 * 1024
"""The usual `batch.size`. Batches stay this small because a share group gives a whole batch to one member."""
_LEADER_POLLS_MAX: Final = 300
_LEADER_POLL_SECONDS: Final = 0.1


class TopicRestore:
    """The restore of one topic. `target` is the cluster's topic, and `state` is what `examine_target` said of it."""

    def __init__(self, saved: SavedTopic, target: TopicInfo | None, state: TargetState, admin: AsyncAdmin) -> None:
        self._saved = saved
        self._target = target
        self._state = state
        self._admin = admin

    @property
    def is_needed(self) -> bool:
        """False if the cluster already has the records, so that `run` must not be called."""
        return self._state is not TargetState.COMPLETE

    @property
    def was_finished(self) -> bool:
        """True if an earlier run has restored the topic. It may have been interrupted before it showed the ends."""
        restores = () if self._target is None else self._target.restores
        return bool(restores) and restores[-1].ends == self._saved.ends

    async def run(self, settings: dict[str, str], replication_factor: int) -> int:
        """Gives the topic these settings, and fills it. Returns the number of new records. `finish` must follow.

        :raises KafkaConfigurationError: a producer has written to the topic since it was found empty
        """
        settings = {name: value for name, value in settings.items() if name not in (TOPIC_IDS, RESTORES)}
        target = await self._make_copy(settings, replication_factor)
        await self._wait_until_read_only(target)
        if self._state is not TargetState.MISSING:
            await self._replace_settings(settings)

        batch_bytes_max = await self._batch_bytes_max()
        count = 0
        for partition in self._saved.offsets:
            count += await self._fill(partition, target.topic_id, batch_bytes_max)

        self._target = target
        return count

    async def finish(self, not_before_ms: int) -> None:
        """Notes whose offsets the topic continues and up to where, and opens it for producers, all in one step.

        :param not_before_ms: the earliest time to note. Schema ids continue from it, even if the clock is behind.
        """
        assert self._target is not None
        restore = Restore(max(time.time_ns() // 1_000_000, not_before_ms), self._saved.ends)
        restores = with_restore(self._saved.settings.get(RESTORES, ""), restore)
        topic_ids = topic_ids_of_copy(str(self._target.topic_id), self._saved.topic_id, self._saved.settings)
        await self._alter({TOPIC_IDS: topic_ids, RESTORES: restores, COPY_OF: None})

    async def lacks_oldest(self) -> bool:
        """Returns True if the cluster's topic begins later than the saved one."""
        start_offsets = await offsets_at(self._admin, self._saved.offsets, EARLIEST)
        return any(start > self._saved.offsets[partition].start for partition, start in start_offsets.items())

    async def has_expired(self) -> bool:
        """Returns True if the retention may have deleted the first saved records from the cluster's topic."""
        settings = await read_topic_settings(self._admin, self._saved.name)
        return "delete" in settings["cleanup.policy"] and await self.lacks_oldest()

    async def send_delayed(self, runs: Iterable[Run], client_settings: dict[str, Any]) -> int:
        """Schedules the topic's delayed records again, by sending them to its inbox. Returns their number."""
        await self._admin.ensure_delays(self._saved.name)
        inbox = self._saved.name + INBOX_SUFFIX
        arguments = {**client_settings, **FOR_ANY_RECORD, "compression_type": self._saved.compression_type}
        batch_bytes_max = await self._batch_bytes_max()
        count = 0
        async with AsyncProducer(**arguments) as producer:
            for run in runs:
                count += len(run.records)
                if run.are_retries:
                    await self._send_retries(TopicPartition(inbox, 0), self._saved.encode([run], batch_bytes_max))
                    continue
                deliveries = [
                    await producer.send(inbox, record.value, record.key, record.headers, 0, record.timestamp)
                    for record in run.records
                ]
                for delivery in deliveries:
                    await delivery
        return count

    async def _send_retries(self, inbox: TopicPartition, data: bytes) -> None:
        """Sends whole batches, because a producer cannot set their flag."""
        for position, header in batches(data):
            batch = data[position : position + header.size_bytes]
            await produce_batch(self._admin._client(), inbox, batch, self._admin._config.request_timeout_ms)

    # --- the steps of `run` ----------------------------------------------------------------------------------

    async def _make_copy(self, settings: dict[str, str], replication_factor: int) -> TopicInfo:
        """Marks the topic as a copy, or creates it as one if it is missing."""
        saved = self._saved
        copy_setting = {COPY_OF: saved.source_name}
        if self._target is not None:
            await self._alter(copy_setting)
            return self._target
        new_topic = NewTopic(saved.name, len(saved.offsets), replication_factor, {}, settings | copy_setting)
        await self._admin.create_topics([new_topic])
        (created,) = await self._admin.describe_topics([saved.name])
        return created

    async def _wait_until_read_only(self, target: TopicInfo) -> None:
        """Waits until all leaders refuse producers, and checks that a topic that was empty still is."""
        try:
            end_offsets = [await self._end_offset(partition, target.topic_id) for partition in self._saved.offsets]
            if self._state is TargetState.EMPTY and any(end_offsets):
                raise refusal(self._saved, "and has just got records from a producer")
        except KafkaConfigurationError, ClusterAuthorizationFailedError:
            if self._state is not TargetState.INTERRUPTED:
                await self._alter({COPY_OF: None})  # nothing was restored, so producers must not stay locked out
            raise

    async def _replace_settings(self, settings: dict[str, str]) -> None:
        """Applies the settings to a topic that already existed, and removes its own retention, which may be shorter."""
        await self._alter(dict.fromkeys(LIFETIME_SETTINGS) | settings)

    async def _batch_bytes_max(self) -> int:
        settings = await read_topic_settings(self._admin, self._saved.name)
        return min(_BATCH_BYTES, int(settings["max.message.bytes"]), int(settings["segment.bytes"]))

    async def _fill(self, partition: TopicPartition, topic_id: TopicId, batch_bytes_max: int) -> int:
        """Appends the saved records that a partition lacks, and returns their number."""
        count = 0
        end = await self._end_offset(partition, topic_id)
        while end < self._saved.offsets[partition].stop:
            end, appended = await self._append_from(end, partition, topic_id, batch_bytes_max)
            count += appended
        return count

    async def _append_from(
        self, end: int, partition: TopicPartition, topic_id: TopicId, batch_bytes_max: int
    ) -> tuple[int, int]:
        """Appends the saved records from `end` on. Returns the partition's new end, and the number of new records.

        It returns early if the leader changes, and the new one has only a part of what was sent.
        """
        offsets = self._saved.offsets[partition]
        count = 0
        for runs in self._saved.chunks(partition, since=end):
            records = [record for run in runs for record in run.records]
            data = self._saved.encode(runs, batch_bytes_max)
            end = await self._admin.append_copy(partition, topic_id, end, data, start_offset=offsets.start)
            count += sum(record.offset < end for record in records)
            if end != records[-1].offset + 1:
                return end, count
        if end < offsets.stop:
            # The last offsets have no records. Without a batch there, consumers would never reach the end.
            last_batch = closing_marker(offsets.stop - 1, leader_epoch=0) if offsets else b""
            end = await self._admin.append_copy(partition, topic_id, end, last_batch, start_offset=offsets.start)
        return end, count

    async def _end_offset(self, partition: TopicPartition, topic_id: TopicId) -> int:
        """Returns the end of a partition as soon as its leader knows that the topic is a copy."""
        for _ in range(_LEADER_POLLS_MAX):
            with suppress(PolicyViolationError):
                return await self._admin.append_copy(partition, topic_id, -1)  # -1 only asks for the end
            await asyncio.sleep(_LEADER_POLL_SECONDS)
        raise KafkaError(f"the leader of {partition} does not know that it is being restored; run this again")

    async def _alter(self, settings: Mapping[str, str | None]) -> None:
        await self._admin.alter_configs([ConfigResource("TOPIC", self._saved.name, settings)])
