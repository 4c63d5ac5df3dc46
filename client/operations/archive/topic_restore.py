"""Restores one topic. It is filled as a read-only copy, so its records keep their offsets, whatever its limits are."""

from __future__ import annotations

import asyncio
import time
import zlib
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any, Final

from ....proto.copies import COPY_OF, RESTORE_PREFIX, TOPIC_IDS, topic_ids_of_copy
from ....proto.delays import INBOX_SUFFIX
from ....proto.errors import (
    ClusterAuthorizationFailedError,
    KafkaConfigurationError,
    KafkaError,
    PolicyViolationError,
)
from ....proto.identifiers import TopicId, TopicPartition
from ....proto.offset_gaps import OFFSET_GAPS, offset_before, offsets_between
from ....proto.records.batch import OFFSET_DELTA_MAX, filler, set_offset_and_epoch
from ....proto.records.codec import DecodedRecord, build_batch, compression_number, new_builder
from ...admin import AsyncAdmin
from ...arguments import FOR_ANY_RECORD
from ...async_consumer import AsyncConsumer
from ...producer import AsyncProducer
from ...structs import EARLIEST, LATEST, SCHEMAS_TOPIC, ConfigResource, NewTopic, TopicInfo
from ..offset_gaps import leave_gap
from ..partitions import GapsByPartition, name_of
from .archive import LIFETIME_SETTINGS, Archive, ArchivedTopic
from .backup import Copied, read_range
from .comparison import content_of
from .schema_log import is_schema_log, without_lost_races
from .settings import read_topic_settings

_BATCH_BYTES: Final = 16 * 1024  # the usual `batch.size`: a share group gives a whole batch to one member
_ATTEMPTS: Final = 300
_COMPARED_OFFSETS: Final = 10_000  # at the end of each partition


class TopicRestore:
    """A topic of a backup on its way into a cluster."""

    def __init__(self, archive: Archive, topic: ArchivedTopic, admin: AsyncAdmin) -> None:
        self._archive = archive
        self._topic = topic
        self._admin = admin
        self._files = {TopicPartition(topic.name, n): archive.partition_of(topic, n) for n in range(topic.partitions)}
        self._has_schemas = is_schema_log(archive, topic)
        self._must_be_empty = False
        self.logs: Final = {name: archive.offsets(topic, name.partition) for name in self._files}
        self.gaps: GapsByPartition = {}  # those that a restore has left after these logs
        self.damage: Final = archive.damage(topic)
        # The name stays when the backup grows. It changes after a repair, because skipped records cannot be added.
        self._source = f"{RESTORE_PREFIX}{topic.folder}/{zlib.crc32(repr(self.damage).encode(), topic.stamp):08x}"
        # A backup does not know the producers' codecs, and gzip is the only one that all client libraries have.
        named = topic.settings.get("compression.type", "producer")
        self._codec = {"producer": "gzip", "uncompressed": None}.get(named, named)

    async def is_needed(self, there: TopicInfo, consumer: AsyncConsumer) -> bool:
        """Returns True if the cluster's topic never had records, or an interrupted restore has left it.

        :raises KafkaConfigurationError: it has other, more or fewer records than the backup, or other partitions
        """
        if len(there.partitions) != len(self.logs):
            raise self._refusal(f"with {len(there.partitions)} partitions, but the backup has {len(self.logs)}")
        ends = await self._offsets(LATEST)
        gaps = {name_of(partition): partition.gaps for partition in there.partitions}
        self.gaps = gaps
        is_longer = any(offsets_between(log.stop, ends[name], gaps[name]) for name, log in self.logs.items())
        # A restore of an older backup has left its gap where this one has records.
        is_cut_off = any(gap.start < log.stop < gap.stop for name, log in self.logs.items() for gap in gaps[name])
        if source := (await read_topic_settings(self._admin, there.name)).get(COPY_OF):
            is_other = source != self._source or is_longer or is_cut_off
            if is_other or await self._count_common(there, consumer, ends) is None:
                raise self._refusal(f"as a copy of something else ({source})")
            return True
        if not any(ends.values()):
            self._must_be_empty = True
            is_replaced = str(there.topic_id) != self._topic.topic_id  # then it needs a gap, even without records
            return is_replaced or any(log.stop for log in self.logs.values())
        if self._has_schemas:  # the registry may have gone on since, and compaction may have left little to compare
            common = await self._count_common(there, consumer, ends)
            if common is None or not (common or str(there.topic_id) == self._topic.topic_id):
                raise KafkaConfigurationError(
                    f"the schema registry of this cluster has other schemas or settings (topic {there.name}), so the "
                    "ids in the backup's records may mean something else here. Restore into a cluster with a new "
                    "registry, or use --without-schemas"
                )
        elif there.name == SCHEMAS_TOPIC:
            return False  # the backup has no schemas, so those of the cluster are no conflict
        elif is_longer or await self._count_common(there, consumer, ends) is None:
            raise self._refusal("and has other records")
        if is_cut_off or any(ends[partition] < log.stop for partition, log in self.logs.items()):
            raise self._refusal("and lacks the newest records of the backup, which cannot be added at their offsets")
        return False

    async def run(self, there: TopicInfo | None, settings: dict[str, str], replication_factor: int) -> int:
        """Makes the topic a copy with these settings, fills it, and opens it. Returns the number of new records."""
        name = self._topic.name
        settings = {key: value for key, value in settings.items() if key != TOPIC_IDS}
        as_copy = {COPY_OF: self._source}
        is_new = there is None
        if there is None:
            await self._admin.create_topics(
                [NewTopic(name, len(self.logs), replication_factor, {}, settings | as_copy)]
            )
            (there,) = await self._admin.describe_topics([name])
        else:
            await self._alter(as_copy)
        try:
            if any([await self._end(partition, there.topic_id) for partition in self.logs]) and self._must_be_empty:
                raise self._refusal("and has just got records from a producer")
        except (KafkaConfigurationError, ClusterAuthorizationFailedError):
            if is_new or self._must_be_empty:  # nothing was restored, so producers must not stay locked out
                await self._alter({COPY_OF: None})
            raise
        if any(partition.gaps for partition in there.partitions):  # an interrupted restore may have added one
            settings = {key: value for key, value in settings.items() if key != OFFSET_GAPS}
        if not is_new:  # its own retention might be shorter
            await self._alter(dict.fromkeys(LIFETIME_SETTINGS) | settings)
        limits = await read_topic_settings(self._admin, name)
        batch_bytes = min(_BATCH_BYTES, int(limits["max.message.bytes"]), int(limits["segment.bytes"]))
        counts = [await self._fill(partition, there.topic_id, batch_bytes) for partition in self.logs]
        self.gaps = await leave_gap(self._admin, there)
        await self._store_topic_ids(there)
        await self._alter({COPY_OF: None})
        return sum(counts)

    async def loses_records(self) -> bool:
        """Returns True if retention has already deleted the first restored records, or is going to."""
        settings = await read_topic_settings(self._admin, self._topic.name)
        if "delete" not in settings["cleanup.policy"]:
            return False
        if any(start > self.logs[partition].start for partition, start in (await self._offsets(EARLIEST)).items()):
            return True
        retention_ms = int(settings["retention.ms"])
        retention_bytes = int(settings["retention.bytes"])
        if any(0 <= retention_bytes < files.size_bytes() for files in self._files.values()):
            return True
        firsts = (next(files.records(), None) for files in self._files.values())
        return retention_ms >= 0 and any(
            first and first.timestamp < time.time() * 1000 - retention_ms for first in firsts
        )

    async def send_delayed(self, ladder: ArchivedTopic, settings: dict[str, Any]) -> int:
        """Sends the records of a ladder to the topic's inbox, as a producer with these settings. Returns how many."""
        await self._admin.ensure_delays(self._topic.name)
        inbox = self._topic.name + INBOX_SUFFIX
        count = 0
        async with AsyncProducer(**{**settings, **FOR_ANY_RECORD, "compression_type": self._codec}) as producer:
            for saved in self._archive.partition_of(ladder, 0).batches():
                for sent in [await producer.send(inbox, r.value, r.key, r.headers, 0, r.timestamp) for r in saved]:
                    await sent
                count += len(saved)
        return count

    async def _fill(self, partition: TopicPartition, topic_id: TopicId, batch_bytes: int) -> int:
        log = self.logs[partition]
        count = 0
        end = await self._end(partition, topic_id)
        while end < log.stop:
            for saved in self._files[partition].batches(since=end):
                if records := without_lost_races(saved, self._topic) if self._has_schemas else saved:
                    batches = b"".join(_batches_of(records, batch_bytes, compression_number(self._codec)))
                    end = await self._admin.append_copy(partition, topic_id, end, batches, start_offset=log.start)
                    count += sum(record.offset < end for record in records)
                    if end != records[-1].offset + 1:
                        break  # a new leader has only a part of them, so go on from its end
            else:
                if end < log.stop:  # without a last batch, consumers would never reach the end
                    last = filler(log.stop - 1, log.stop, 0) if log else b""
                    end = await self._admin.append_copy(partition, topic_id, end, last, start_offset=log.start)
        return count

    async def _count_common(
        self, there: TopicInfo, consumer: AsyncConsumer, ends: dict[TopicPartition, int]
    ) -> int | None:
        """Looks the topic's last records, or all schemas, up in the backup. None if one differs or was never there."""
        count = 0
        left_out = Copied()
        for name, files in self._files.items():
            end = min(ends[name], self.logs[name].stop)
            begin = 0 if self._has_schemas else max(0, offset_before(end, _COMPARED_OFFSETS, self.gaps[name]))
            lost = [range(d.first_offset, d.end_offset or end) for d in self.damage if d.partition == name.partition]
            saved = files.records(since=begin)
            begins = {name: begin} if end else {}
            async for record in read_range(self._admin, consumer, there, begins, {name: end}, left_out):
                if not any(record.offset in offsets for offsets in lost):
                    twin = next((archived for archived in saved if archived.offset >= record.offset), None)
                    if twin is None or content_of(twin) != content_of(record):
                        return None
                    count += 1
        if left_out.skipped:
            raise KafkaError(f"{there.name} cannot be compared with the backup: {left_out.skipped[0]}")
        return count

    async def _end(self, partition: TopicPartition, topic_id: TopicId) -> int:
        """Returns the end of the log once its leader knows that the topic is a copy, and so refuses producers."""
        for _ in range(_ATTEMPTS):
            with suppress(PolicyViolationError):
                return await self._admin.append_copy(partition, topic_id, -1)
            await asyncio.sleep(0.1)
        raise KafkaError(f"the leader of {partition} does not know that it is being restored; run this again")

    async def _store_topic_ids(self, there: TopicInfo) -> None:
        """Notes that the topic continues the offsets of the saved one, so that a sink can continue its table."""
        topic_ids = topic_ids_of_copy(str(there.topic_id), self._topic.topic_id, self._topic.settings)
        await self._alter({TOPIC_IDS: topic_ids})

    async def _alter(self, settings: Mapping[str, str | None]) -> None:
        await self._admin.alter_configs([ConfigResource("TOPIC", self._topic.name, settings)])

    async def _offsets(self, timestamp: int) -> dict[TopicPartition, int]:
        offsets = await self._admin.list_offsets(dict.fromkeys(self.logs, timestamp))
        return {partition: entry.offset if entry else 0 for partition, entry in offsets.items()}

    def _refusal(self, why: str) -> KafkaConfigurationError:
        return KafkaConfigurationError(f"the topic {self._topic.name} exists {why}; delete it first, or leave it out")


def _batches_of(records: list[DecodedRecord], size_bytes_max: int, codec: int) -> Iterator[bytearray]:
    """Builds batches without a producer id. A record that is too large gets one of its own."""
    left = records[::-1]
    while left:
        builder = new_builder(size_bytes_max)
        base = left[-1].offset
        while left and (record := left[-1]).offset - base <= OFFSET_DELTA_MAX:
            if not builder.append(record.offset - base, record.timestamp, record.key, record.value, record.headers):
                break
            left.pop()
        batch = build_batch(builder, codec)
        set_offset_and_epoch(batch, base, 0)
        yield batch
