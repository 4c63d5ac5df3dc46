"""One topic of a backup, as a restore reads it. Nothing here talks to a cluster."""

import zlib
from collections import deque
from collections.abc import Iterator
from typing import Final

from ...proto.copies import RESTORE_PREFIX
from ...proto.identifiers import TopicPartition
from ...proto.records.batch import OFFSET_DELTA_MAX, set_offset_and_epoch
from ...proto.records.codec import DecodedRecord, build_batch, compression_number, new_builder
from .archive import BATCH_BYTES, Archive
from .manifest import ArchivedTopic, Damage
from .retries import Run, with_retry_flag
from .schema_log import is_schema_log, without_lost_races

_OVERHEAD_BYTES: Final = 100
"""More than a record needs beyond its content, even in a batch of its own."""


class SavedTopic:
    """The records of a topic in a backup. Creating it reads all its files, to find their damage."""

    def __init__(self, archive: Archive, topic: ArchivedTopic, *, with_deleted: bool = True) -> None:
        """Reads the topic. Without `with_deleted`, it lacks the records that its last backup saw as deleted."""
        partitions = [TopicPartition(topic.name, number) for number in range(topic.partitions)]
        self._topic = topic
        self._with_deleted = with_deleted
        self.name: Final = topic.name
        self.topic_id: Final = topic.topic_id
        self.settings: Final = topic.settings
        self.has_schemas: Final = is_schema_log(archive, topic)
        self.files: Final = {partition: archive.partition_of(topic, partition.partition) for partition in partitions}
        self.offsets: Final = {
            partition: archive.offsets(topic, partition.partition, with_deleted=with_deleted)
            for partition in partitions
        }
        """The start and the end of each partition."""
        self.ends: Final = tuple(offsets.stop for offsets in self.offsets.values())
        self._all_damage = archive.damage(topic)
        self.damage: Final = [damage for damage in self._all_damage if self._concerns_restore(damage)]

    def _concerns_restore(self, damage: Damage) -> bool:
        offsets = self.offsets[TopicPartition(self.name, damage.partition)]
        return self._with_deleted or damage.end_offset is None or damage.end_offset > offsets.start

    @property
    def deleted(self) -> dict[TopicPartition, int]:
        """The start of each partition whose older records are in the backup, and are left out."""
        return {
            partition: offsets.start
            for partition, offsets in self.offsets.items()
            if any(int(path.stem) < offsets.start for path in self.files[partition].files())
        }

    @property
    def may_lack_deletions(self) -> bool:
        """True if a restore may bring back a key whose tombstone no backup has copied.

        A fresh copy removes such keys, but not from the records that only the backup has.
        """
        has_deleted = any(offsets.start < self.start_at_backup(name) for name, offsets in self.offsets.items())
        return bool(self._topic.stale_partitions) or (self._topic.fresh_copies > 0 and has_deleted)

    def start_at_backup(self, partition: TopicPartition) -> int:
        """Returns where the log began at the last backup."""
        return next(iter(self._topic.start_offsets[partition.partition :]), 0)

    @property
    def source_name(self) -> str:
        """The value of `klamm.copy.of` during the restore, by which a later run recognizes an unfinished topic.

        It stays the same when the backup grows. It changes after a repair or a fresh copy, and when a transaction
        that was open has ended, because a restore cannot add or remove records before its end.
        """
        holes = [*self._all_damage, *sorted(self._topic.open_from.items())]
        checksum = zlib.crc32(repr(holes).encode(), self._topic.stamp + self._topic.fresh_copies)
        return f"{RESTORE_PREFIX}{self._topic.folder}/{checksum:08x}"

    @property
    def compression_type(self) -> str | None:
        """The codec for the restored records."""
        setting = self.settings.get("compression.type", "producer")
        if setting == "producer":
            # A backup does not know the producers' codecs, and gzip is the only one that all client libraries have.
            return "gzip"
        return None if setting == "uncompressed" else setting

    def chunks(self, partition: TopicPartition, *, since: int) -> Iterator[list[Run]]:
        """Yields the records to restore from this offset on, as many as one request takes. No list or run is empty."""
        chunk: list[Run] = []
        size_bytes = 0
        for run in self._runs(partition, max(since, self.offsets[partition].start)):
            # Retries split a log into short batches, which should not need a request each.
            if chunk and run.are_retries != chunk[-1].are_retries:
                size_bytes = (size_bytes or _size_bytes(chunk[0])) + _size_bytes(run)
                if size_bytes <= BATCH_BYTES:
                    chunk.append(run)
                    continue
            if chunk:
                yield chunk
            chunk, size_bytes = [run], 0
        if chunk:
            yield chunk

    def _runs(self, partition: TopicPartition, since: int) -> Iterator[Run]:
        for stored, are_retries in self.files[partition].runs(since):
            if records := without_lost_races(stored, self._topic) if self.has_schemas else stored:
                yield Run(records, are_retries)

    def encode(self, runs: list[Run], batch_bytes_max: int) -> bytes:
        """Returns the records in batches without a producer id. A record that is too large gets a batch of its own."""
        codec = compression_number(self.compression_type)
        batches = []
        for run in runs:
            remaining = deque(run.records)
            while remaining:
                batch = _take_batch(remaining, batch_bytes_max, codec)
                batches.append(with_retry_flag(batch) if run.are_retries else batch)
        return b"".join(batches)


def _size_bytes(run: Run) -> int:
    """Returns about the size of these records without compression."""
    size_bytes = 0
    for record in run.records:
        size_bytes += _OVERHEAD_BYTES + len(record.key or b"") + len(record.value or b"")
        size_bytes += sum(len(name) + len(value or b"") for name, value in record.headers)
    return size_bytes


def _take_batch(records: deque[DecodedRecord], size_bytes_max: int, codec: int) -> bytearray:
    """Removes as many of the first records as fit into one batch, and returns that batch."""
    builder = new_builder(size_bytes_max)
    base_offset = records[0].offset
    while records:
        record = records[0]
        offset_delta = record.offset - base_offset
        if offset_delta > OFFSET_DELTA_MAX:
            break
        if not builder.append(offset_delta, record.timestamp, record.key, record.value, record.headers):
            break
        records.popleft()
    batch = build_batch(builder, codec)
    set_offset_and_epoch(batch, base_offset, 0)
    return batch
