"""Keeps the bucket's copy of one partition up to date, for as long as this broker leads it in one leader epoch.

The uploader knows the bucket only through the partition's `RemoteLogRecord` in the metadata, which lists its objects.
Each step reads that record, uploads what is needed, and asks the controllers to replace exactly that record. If their
response is lost, the next step sees the outcome in the metadata.

    what it finds                                                what it commits
    `klamm recover` has brought back older metadata              the objects that these metadata lack, or new ones
    the log of a topic that is not tiered has lost records       the objects that still match the log, and new ones
    an object is damaged, and the disk has its records           the objects before it, and new ones
    a compacted log is less than half the size of its objects    new objects for the whole log
    old objects hold records that compaction has removed         the same, once per remote.log.backup.retention.ms
    remote.storage.enable was set                                the tiered flag, with the log's start offset
    retention or DeleteRecords has deleted records               the objects that are left
    records are due for an upload (`rules.py`)                   one more object, which may replace small ones
"""

import asyncio
import logging
import os
from collections.abc import Sequence
from typing import Final, NamedTuple, Protocol

from ...base.clock import Clock
from ...cluster.features import MERGED_OBJECTS_VERSION
from ...cluster.recovery import Recovery
from ...cluster.remote_log import following, starting_at
from ...proto.bucket_pb2 import ObjectFooter, RemoteLogRecord, RemoteObject
from ...proto.errors import ErrorCode, KafkaError, KafkaStorageError
from ...proto.identifiers import Offset
from ...proto.records.batch import Buffer
from ..bucket.bucket import Bucket
from ..bucket.downloading import Downloading
from ..bucket.history import History
from ..bucket.objects import BLOCK_BYTES, Block, Name, ObjectWriter, blocks_of, end_of, records_bytes_of
from ..bucket.store import BucketError, DamagedObjectError, UnreadableObjectError
from ..log.producers.producer_state import ProducerStates
from ..log.segments.segment_age import SegmentAge
from ..log.views.copy_source import LogChangedError, bytes_from, position_of, producers_at
from ..replication.leader_replica import LeaderReplica
from ..replication.partition import Partition
from .copying import encode_producers, fill_object
from .rules import Backlog, ages_of, is_upload_due, objects_to_merge
from .stored_objects import StoredObjects

logger = logging.getLogger(__name__)

_RETRY_MS: Final = 1_000
_RETRY_MS_MAX: Final = 8_000


class UploadHost(Protocol):
    """The part of the broker that an uploader needs."""

    bucket: Bucket
    clock: Clock
    small_uploads: asyncio.Semaphore
    large_uploads: asyncio.Semaphore

    @property
    def backup_retention_ms(self) -> int: ...

    @property
    def recovery(self) -> Recovery: ...

    @property
    def metadata_version(self) -> int: ...

    async def commit(
        self, partition: Partition, leader: LeaderReplica, old: RemoteLogRecord, new: RemoteLogRecord
    ) -> ErrorCode:
        """Asks the controllers to replace `old` by `new`.

        Returns once this broker's metadata show the outcome, or with an error if the outcome is unknown.
        """


class _CopyBasis(NamedTuple):
    """The state in which a copy began. The copy can be resumed as long as none of this has changed."""

    generation: int
    start_offset: int
    object_count: int
    removed_below: int
    truncations: int


class Uploader:
    """Uploads one partition. Call `run` whenever `has_work` is true and no earlier call is still running."""

    def __init__(self, host: UploadHost, partition: Partition, leader: LeaderReplica, history: History) -> None:
        self._host = host
        self.history: Final = history
        self._log = partition.log
        self.partition: Final = partition
        self.leader: Final = leader
        # Set periodically. The next run then also checks the rare cases that need the object list.
        self.is_review_due = True
        self.is_flush_wanted = False  # upload all stable records, however few there are
        self.error = ""  # why the last step has failed
        self.behind_since_ms: int | None = None  # monotonic time since which an upload has been due without a break
        # Since when the backlog has waited. This is wall time, so that a test can advance it.
        self._waiting_since_ms: int | None = None
        self._backlog_offset = -1  # where the backlog began when it was last measured
        self._backlog_position = 0  # the byte position of that offset in its segment
        self._failures = 0
        self._retry_ms = 0
        self._unfinished_basis: _CopyBasis | None = None
        self._unfinished_objects: list[RemoteObject] = []

    # --- what is due -----------------------------------------------------------------------------------------

    def has_work(self) -> bool:
        """Returns True if `run` has something to do. It reads nothing from the bucket."""
        partition = self.partition
        now_ms = self._host.clock.monotonic_ms()
        # A topic that has lost its settings in a recovery is left alone, because nobody knows whether it is tiered.
        recovery = self._host.recovery
        if partition.failure is not None or now_ms < self._retry_ms or partition.topic in recovery.unset_topics:
            return False
        is_due = partition.bucket.record.recovery_offset != recovery.offset or self._is_upload_due()
        if not is_due:
            self.behind_since_ms = None
        elif self.behind_since_ms is None:
            self.behind_since_ms = now_ms
        if is_due or partition.config.tiered != partition.bucket.record.is_tiered or not partition.bucket.is_continued:
            return True
        return self.is_review_due and (partition.bucket.record.is_tiered or bool(partition.bucket.record.newest))

    def retry_now(self) -> None:
        self._retry_ms = 0

    def _is_upload_due(self) -> bool:
        partition = self.partition
        log = self._log
        offset = max(partition.bucket.record.end_offset, log.log_start_offset)
        stable_offset = partition.last_stable_offset
        if partition.bucket.record.is_tiered and partition.bucket.record.end_offset < offset:
            return True
        if offset >= stable_offset or partition.config.remote_log_copy_disable:
            self._waiting_since_ms = None
            self.is_flush_wanted = False
            return False
        now_ms = self._host.clock.wall_ms()
        self._waiting_since_ms = min(self._waiting_since_ms or now_ms, now_ms)
        ends_segment = log.segment_end(offset) != log.segment_end(stable_offset)
        backlog = Backlog(self.backlog_bytes, now_ms - self._waiting_since_ms, ends_segment)
        return self.is_flush_wanted or is_upload_due(partition.config, backlog)

    @property
    def backlog_bytes(self) -> int:
        """The size of the records that are on the disk, but not yet in any of the partition's objects."""
        return sum(segment.size_bytes for segment in self.rest_on_disk())

    def rest_on_disk(self) -> list[SegmentAge]:
        """Returns the segments, or their parts, that come after the partition's objects."""
        log = self._log
        offset = max(self.partition.bucket.record.end_offset, log.log_start_offset)
        if offset >= log.log_end_offset:
            return []
        if self._backlog_offset != offset:
            try:
                self._backlog_position = position_of(log, offset)
            except KafkaStorageError:  # the upload hits the same error, and reports it
                return [SegmentAge(Offset(log.log_end_offset + 1), size_bytes=0, max_timestamp_ms=-1, modified_ms=0)]
            self._backlog_offset = offset

        first, *later = log.segment_ages(offset)  # only the first one can be partly uploaded
        return [first._replace(size_bytes=max(first.size_bytes - self._backlog_position, 0)), *later]

    def ages(self) -> list[SegmentAge]:
        """Returns the objects of a tiered partition, and then the rest of its log, so that each byte counts once.

        It returns nothing until the objects are listed, and known to be continued by the log. Otherwise a log that
        went back could give up the newer objects.
        """
        partition = self.partition
        record = partition.bucket.record
        bucket = self._host.bucket
        if not (record.is_tiered and self.history.is_adopted) or partition.topic in self._host.recovery.unset_topics:
            return []
        is_continued = partition.bucket.is_continued and record.end_offset >= self._log.log_start_offset
        if not is_continued or not bucket.was_checked.is_set() or bucket.refusal:
            return []
        try:
            return [*ages_of(self.history.object_list().objects), *self.rest_on_disk()]
        except Downloading, BucketError:  # `run` reports an error
            return []

    # --- the steps -------------------------------------------------------------------------------------------

    async def run(self) -> None:
        """Takes steps until nothing is left to do, or one fails."""
        try:
            while True:
                slots = self._host.large_uploads if self._is_large() else self._host.small_uploads
                async with slots:
                    self._check()
                    old = self.partition.bucket.record
                    stable_offset = self.partition.last_stable_offset
                    new = await self._next_record(old)
                if new is None:
                    break
                if new.is_tiered and self._log.recovery_point < new.end_offset:
                    # Without this, a power failure could leave a log that ends before the bucket does. Such a log
                    # starts again at the bucket's end, and forgets its producers.
                    await self._log.flush()
                await self._host.bucket.require_own()  # or a log that went back could give up the newer objects
                if error_code := await self._host.commit(self.partition, self.leader, old, new):
                    raise LogChangedError(f"the controllers have answered {error_code.name}")
                if new.end_offset > old.end_offset and new.end_offset >= stable_offset:
                    self._waiting_since_ms = None
                    self.behind_since_ms = None
                    self.is_flush_wanted = False
            self.error = ""
            self._failures = 0
            self.is_review_due = False
        except KafkaError as error:
            if isinstance(error, KafkaStorageError) and self.partition.leader is self.leader:
                self.partition.suspend(error)
            if not self.error and not isinstance(error, LogChangedError):
                logger.warning("upload_failed partition=%s error=%s", self.partition, error)
            self.error = str(error)
            self._failures += 1
            self._retry_ms = self._host.clock.monotonic_ms() + min(_RETRY_MS * self._failures, _RETRY_MS_MAX)

    def _is_large(self) -> bool:
        """Returns True if the next upload may be large.

        When in doubt it returns True, because the result is used to limit the memory of the uploads.
        """
        was_compacted = self._log.compaction_marks.cleaned_by > self.partition.bucket.record.end_offset
        is_compacted = self.partition.config.compacted or was_compacted
        may_copy_again = self.is_review_due or self.history.damaged or is_compacted
        return (self._log.size_bytes if may_copy_again else self.backlog_bytes) > BLOCK_BYTES

    def _check(self) -> None:
        if self.partition.leader is not self.leader or self.partition.failure is not None or self._log.closed:
            raise LogChangedError(f"this broker no longer leads {self.partition}")

    async def _next_record(self, old: RemoteLogRecord) -> RemoteLogRecord | None:
        """Takes one step from the table at the top of this module.

        Returns the metadata record to commit, or None if there is nothing to do.
        """
        partition = self.partition
        log = self._log
        if old.recovery_offset != self._host.recovery.offset:
            return await self._recover(old)
        if old.is_tiered and old.end_offset < log.log_start_offset:
            raise DamagedObjectError(f"offsets {old.end_offset} to {log.log_start_offset - 1} are in no object")
        if partition.config.remote_log_copy_disable and not partition.config.tiered:
            if partition.bucket.is_continued and not old.newest:
                return None
            return self._record(old, [], log.log_start_offset)

        objects = await self._objects(old)
        self._check()
        # Use the log start only as far as a known deletion explains it. A later start means that this disk is damaged,
        # which is no reason to delete anything in the bucket.
        start = old.start_offset if old.is_tiered else log.deleted_below
        kept = self._usable(objects or [], max(start, old.start_offset))
        if objects is None or len(kept) < len(objects) or not partition.bucket.is_continued:
            return await self._copy_again(old, kept)
        if partition.config.tiered and not old.is_tiered:
            new = self._record(old, objects, max(start, old.start_offset))
            new.is_tiered = True
            return new
        new = self._record(old, objects, max(start, old.start_offset))
        if new.size_bytes != old.size_bytes:
            return new

        if not self._is_upload_due():
            return None
        if old.end_offset < log.log_start_offset or not objects:
            return await self._copy(old, [], max(old.end_offset, log.log_start_offset))
        return await self._copy(old, objects, new.start_offset)

    async def _objects(self, old: RemoteLogRecord) -> list[RemoteObject] | None:
        """Returns the objects that `old` lists, or None if the list is lost and the disk can replace all of them."""
        while self.partition.bucket.record is old:
            try:
                return self.history.object_list().objects
            except Downloading as downloading:
                await asyncio.wait([downloading.task])
            except UnreadableObjectError:
                if old.is_tiered and old.start_offset < self._log.log_start_offset:
                    raise
                return None
        raise LogChangedError("the record has changed")

    def _usable(self, objects: list[RemoteObject], start: int) -> list[RemoteObject]:
        """Returns the objects that can be kept: those before the first one that must be uploaded again."""
        partition = self.partition
        log = self._log
        if not objects or (partition.config.remote_log_copy_disable and partition.bucket.is_continued):
            return objects
        # Compaction may have dropped a tombstone before it was uploaded, whatever the topic's policy is now. With the
        # old objects, a restore would then bring the deleted key back.
        if not partition.bucket.record.is_tiered and log.compaction_marks.removed_below > end_of(objects[-1]):
            return []
        if partition.config.compacted:
            is_large = sum(map(records_bytes_of, objects)) > 2 * log.size_bytes
            # After an unclean election, no object can be kept. Even the first may lack a record that compaction removed
            # in favor of a newer one, which is now lost.
            if is_large or not partition.bucket.is_continued:
                return []
        if self._is_erasure_due(objects, start):
            return []
        damaged = {block.key for block in self.history.damaged}
        if not damaged and partition.bucket.is_continued:
            return objects
        for index, entry in enumerate(objects):
            is_on_disk = log.log_start_offset <= max(entry.base_offset, start) < end_of(entry)
            is_repairable = entry.key in damaged and is_on_disk
            if is_repairable or not partition.bucket.log_continues(end_of(entry), entry.blocks[-1].leader_epoch):
                return objects[:index]
        return objects

    def _is_erasure_due(self, objects: list[RemoteObject], start: int) -> bool:
        """Returns True if it is time to replace objects that may still hold records which compaction has removed.

        It compares the sizes of the objects and the log, so it need not know what earlier leaders have done, or what
        cleanup.policy was before.
        """
        partition = self.partition
        log = self._log
        if partition.bucket.record.is_tiered or log.compaction_marks.cleaned_to <= log.log_start_offset:
            return False
        if log.may_be_damaged or start < log.log_start_offset:  # the objects may be the only intact copy
            return False
        age_ms = self._host.clock.wall_ms() - objects[0].created_ms
        # Once the topic is tiered, consumers read these objects, and the disk can no longer replace them.
        if abs(age_ms) < self._host.backup_retention_ms and not partition.config.tiered:
            return False
        return self._bytes_on_disk(objects) != sum(map(records_bytes_of, objects))

    def _bytes_on_disk(self, objects: list[RemoteObject]) -> int:
        """Returns the size of the batches that the log has at the offsets of these objects."""
        log = self._log
        end = max(end_of(objects[-1]), log.log_start_offset)
        return bytes_from(log, max(objects[0].base_offset, log.log_start_offset)) - bytes_from(log, end)

    async def _copy_again(self, old: RemoteLogRecord, kept: list[RemoteObject]) -> RemoteLogRecord:
        """Replaces the objects after `kept` in one commit, so that the bucket has a complete list at all times."""
        log = self._log
        stable_offset = self.partition.last_stable_offset
        bucket_end = old.end_offset if self.partition.bucket.is_continued else 0
        if stable_offset < max(log.compaction_marks.removed_below, bucket_end):
            raise LogChangedError("the high watermark has not reached the end of the bucket yet")
        if old.is_tiered or (
            kept and end_of(kept[-1]) >= max(log.log_start_offset, log.compaction_marks.removed_below)
        ):
            return await self._copy(old, kept, old.start_offset, up_to=stable_offset)
        return await self._copy(old, [], log.log_start_offset, up_to=stable_offset)

    async def _copy(
        self, old: RemoteLogRecord, earlier: list[RemoteObject], start: int, *, up_to: int | None = None
    ) -> RemoteLogRecord:
        """Uploads one object after those in `earlier`, or as many as are needed to reach the offset `up_to`.

        Returns the metadata record that lists them all.
        """
        partition = self.partition
        log = self._log
        host = self._host
        objects = [entry for entry in earlier if end_of(entry) > start]
        removed_below = log.compaction_marks.removed_below
        truncations = log.truncations
        # Resume a long copy after a failed call. If it restarted each time, it might never finish.
        basis = _CopyBasis(old.generation, start, len(objects), removed_below, truncations)
        if self._unfinished_basis == basis:
            objects = self._unfinished_objects
        self._unfinished_basis = basis
        self._unfinished_objects = objects
        offset = end_of(objects[-1]) if objects else start
        stable_offset = partition.last_stable_offset

        def check() -> None:
            self._check()
            if log.truncations != truncations or log.compaction_marks.removed_below > max(removed_below, offset):
                raise LogChangedError(f"{partition} was compacted during its upload")

        producers = await self._producers_at(offset)
        while offset < stable_offset:
            writer = ObjectWriter(offset, host.clock.wall_ms())
            await fill_object(writer, log, stable_offset, producers, check)
            if not writer.entry.blocks:
                raise LogChangedError(f"{partition} has no stable batch at offset {offset}")
            kept = objects
            if up_to is None and host.metadata_version >= MERGED_OBJECTS_VERSION:
                kept, writer = await self._merge(objects, writer, start)
            name = Name(partition.topic_id_partition, writer.entry.base_offset, writer.end_offset, old.generation + 1)
            snapshot = encode_producers(producers, log)
            footer = ObjectFooter(producers=snapshot, start_offset=start, is_tiered=old.is_tiered)
            writer.finish(name.key(host.bucket.prefix, os.urandom(8)), kept, footer)
            await self._put(writer)
            objects[len(kept) :] = [writer.entry]
            offset = writer.end_offset
            self.leader.keep_producers(writer.end_offset, snapshot)
            # Compaction has removed records in favor of newer ones below `cleaned_by`. The same commit must include
            # those newer records, or the bucket would have no value for their keys.
            if offset >= max(up_to or 0, log.compaction_marks.cleaned_by):
                break
            stable_offset = partition.last_stable_offset
        self._unfinished_basis = None
        self._unfinished_objects = []
        return self._record(old, objects, start)

    async def _merge(
        self, objects: list[RemoteObject], writer: ObjectWriter, start: int
    ) -> tuple[list[RemoteObject], ObjectWriter]:
        """Merges the small objects at the end of `objects` with the new one in `writer` (rule B15).

        Returns the objects that stay, and the writer of the one that follows them. The small objects are downloaded,
        because the disk of a quiet tiered partition seldom still has their records. If one cannot be read, nothing is
        merged, so that the new records need not wait.
        """
        # A new object would prolong the stay of records that were deleted, or that compaction may have removed.
        from_offset = max(
            start, self._log.compaction_marks.cleaned_to, *(block.end_offset for block in self.history.damaged)
        )
        replaced = objects_to_merge(self.partition.config, objects, writer.entry, from_offset=from_offset)
        if not replaced:
            return objects, writer

        blocks: list[tuple[Block, Buffer]] = []
        for entry in replaced:
            for block in blocks_of(entry):
                try:
                    data = await self._host.bucket.get(block.key, block.position, block.position + block.size_bytes)
                    block.check(data)  # or the checksum of the merged block would hide the damage
                except BucketError as error:
                    self.history.note(block, error)
                    return objects, writer
                blocks.append((block, data))
        blocks.extend(
            (block, writer.data[block.position : block.position + block.size_bytes])
            for block in blocks_of(writer.entry)
        )

        merged = ObjectWriter(replaced[0].base_offset, writer.entry.created_ms)
        merged.add_blocks(blocks)
        return objects[: -len(replaced)], merged

    async def _producers_at(self, offset: int) -> ProducerStates:
        if self.leader.uploaded_producers is not None:
            snapshot_offset, snapshot = self.leader.uploaded_producers
            if snapshot_offset == offset:
                return ProducerStates.decode(snapshot, Offset(offset))
        return await producers_at(self._log, offset)

    async def prepare_producers(self) -> None:
        """Computes the producer state that a new follower needs to start at the bucket's end, from the disk alone."""
        offset = self.partition.bucket.follower_start
        self.leader.take_producers_request()
        try:
            producers = await self._producers_at(offset)
            self.leader.keep_producers(offset, encode_producers(producers, self._log))
        except KafkaError as error:  # the follower asks again
            logger.warning("producers_not_read partition=%s error=%s", self.partition, error)

    # --- after a recovery ------------------------------------------------------------------------------------

    async def _recover(self, old: RemoteLogRecord) -> RemoteLogRecord:
        """Returns the first record after `klamm recover`. The bucket may be ahead of both `old` and the log."""
        log = self._log
        recovery_offset = self._host.recovery.offset
        stored = StoredObjects(self._host.bucket, self.partition, self._check)
        await stored.load()

        new, adopted = await self._adopt(old, stored)
        swept_below = await stored.swept_below(old, recovery_offset, max(new.end_offset, log.log_start_offset))
        self._check()
        if new.start_offset < swept_below:
            # The records on the disk stay, because the operator may have gone back in order to undo their deletion.
            new = starting_at(new, min(swept_below, log.log_start_offset))

        # Restore points from before the recovery may have higher generations. New objects must get a still higher one,
        # or the sweep would take them for abandoned and delete them.
        new.generation = max(new.generation, recovery_offset)
        is_disk_damaged = log.may_be_damaged or log.has_lost_start
        if is_disk_damaged or self.partition.config.remote_log_copy_disable:  # nothing can replace the objects
            return new
        if new.start_offset < swept_below or (not new.is_tiered and self._may_lack_compacted_records(adopted)):
            new.generation = max(old.generation, recovery_offset)  # the same in each attempt, so that the copy resumes
            return await self._copy_again(new, [])
        return new

    def _may_lack_compacted_records(self, adopted: list[RemoteObject]) -> bool:
        """Returns True if compaction may have removed records from the adopted objects in favor of lost ones."""
        if self.partition.config.compacted:
            return bool(adopted)
        # The recovery may also have forgotten that compaction was turned on.
        objects = [entry for entry in adopted if entry.base_offset >= self._log.log_start_offset]
        return bool(objects) and sum(map(records_bytes_of, objects)) < self._bytes_on_disk(objects)

    async def _adopt(self, old: RemoteLogRecord, stored: StoredObjects) -> tuple[RemoteLogRecord, list[RemoteObject]]:
        """Takes over objects that the metadata do not list. Returns the next record and the adopted objects.

        Recovered metadata may be older than the bucket. The list is then rebuilt from the footer of the newest object
        that matches the log.
        """
        partition = self.partition
        # Below this offset, only the bucket is sure to have a tiered partition's records.
        history_end = max(old.end_offset if old.is_tiered else 0, self._log.log_start_offset)
        unlisted = await stored.find_unlisted(old, history_end)
        if unlisted is None:
            return following(old), []

        generation, footer = unlisted
        if footer.is_tiered and not (partition.config.tiered or partition.config.remote_log_delete_on_disable):
            raise BucketError(
                f"{partition.topic} was tiered before the recovery; set remote.storage.enable=true to get its "
                "history back, or remote.log.delete.on.disable=true to give it up"
            )
        objects = list(footer.earlier)
        if await stored.matches_log(footer.entry, history_end):
            objects.append(footer.entry)
        elif stored.has_history_below(history_end, footer, old):
            generation = max(generation, self._host.recovery.offset)
            objects.append(await self._copy_front(footer, history_end, generation))
        elif not (footer.is_tiered and objects and await stored.matches_log(objects[-1], history_end)):
            return self._record(old, [], self._log.log_start_offset), []  # everything is uploaded again from the disk
        new = self._record(old, objects, max(old.start_offset, footer.start_offset))
        new.generation = generation
        new.is_tiered = partition.config.tiered and (old.is_tiered or footer.is_tiered)
        logger.warning("objects_adopted partition=%s from=%d to=%d", partition, old.end_offset, new.end_offset)
        return new, objects

    async def _copy_front(self, footer: ObjectFooter, end_offset: int, generation: int) -> RemoteObject:
        """Uploads the batches of an object that begin below `end_offset` as a new object, and returns its entry."""
        bucket = self._host.bucket
        writer = ObjectWriter(footer.entry.base_offset, footer.entry.created_ms)
        for block in blocks_of(footer.entry):
            if block.base_offset < end_offset:
                data = await bucket.get(block.key, block.position, block.position + block.size_bytes)
                block.check(data)
                writer.add_front(block, data, end_offset)
        self._check()
        snapshot = encode_producers(await self._producers_at(writer.end_offset), self._log)
        name = Name(self.partition.topic_id_partition, writer.entry.base_offset, writer.end_offset, generation)
        new_footer = ObjectFooter(producers=snapshot, start_offset=footer.start_offset, is_tiered=True)
        writer.finish(name.key(bucket.prefix, os.urandom(8)), list(footer.earlier), new_footer)
        await self._put(writer)
        return writer.entry

    async def _put(self, writer: ObjectWriter) -> None:
        bucket = self._host.bucket
        await bucket.put(writer.entry.key, writer.data)
        # Read the object back, because some servers store data that was damaged in transit.
        if writer.data != await bucket.get(writer.entry.key):
            raise BucketError(f"{writer.entry.key} was not stored as it was sent")

    def _record(self, old: RemoteLogRecord, objects: Sequence[RemoteObject], start: int) -> RemoteLogRecord:
        """Returns the metadata record that follows `old`. It lists these objects from the offset `start` on."""
        new = following(old)
        kept = [entry for entry in objects if end_of(entry) > start]
        new.start_offset = start
        new.end_offset = end_of(kept[-1]) if kept else start
        new.size_bytes = sum(entry.size_bytes for entry in kept)
        del new.newest[:]
        new.newest.extend(kept[-2:])
        return new
