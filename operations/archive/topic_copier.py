"""Copies the records of a backup's topics into their files, up to the cut."""

from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import replace
from functools import partial
from itertools import count
from typing import Final

from ...client.admin.records import compaction_marks, removal_marks
from ...client.structs import SCHEMAS_TOPIC, ConsumerRecord, TopicInfo
from ...proto.delays import INBOX_SUFFIX
from ...proto.errors import KafkaError, KafkaTimeoutError, TopicAuthorizationFailedError
from ...proto.identifiers import TopicPartition
from .archive import Archive, ArchivedPartition
from .copied import Copied
from .cut import LogCut, Logs
from .fresh_copy import copy_afresh, merge
from .manifest import ArchivedTopic, Manifest
from .manifest_history import with_logs
from .reader import Reader, check_exists
from .repair import repair
from .start_offsets import StartOffsets
from .topic_watch import TopicWatch

_REPARTITION_SUFFIX: Final = "-repartition"
"""Kafka Streams deletes the records of topics with such names as soon as it has processed them."""
_ROUNDS_MAX: Final = 20


class TopicCopier:
    """One per backup. It notes its results in `copied`, and the state of the files in `manifest`."""

    def __init__(
        self,
        archive: Archive,
        manifest: Manifest,
        reader: Reader,
        logs: Mapping[str, Logs],
        errors: Mapping[str, KafkaError],
        copied: Copied,
        watch: TopicWatch,
        before: Manifest | None,
    ) -> None:
        """Creates the copier.

        :param errors: why topics are missing from `logs`, or must not be continued now
        :param before: the manifest of the last backup, if there was one
        """
        self._archive = archive
        self._manifest = manifest
        self._reader = reader
        self._logs = logs
        self._errors = errors
        self._copied = copied
        self._watch = watch
        self._earlier = {} if before is None else {topic.folder: topic for topic in before.topics}
        self._archived = {topic.name: topic for topic in manifest.topics}
        self._new_ladders: dict[str, tuple[str, int]] = {}  # the ladder of a topic, and where its new copy begins
        self._with_moves: set[str] = set()  # topics whose delayed records have moved since the cut
        self._copied_from: dict[TopicPartition, int] = {}  # nothing was deleted before its copy from here on
        self._starts = StartOffsets(reader, logs)
        self.lacks_results = False
        """True if records of the cut are missing from a topic that exists, and that the user may read."""

    @property
    def manifest(self) -> Manifest:
        return replace(self._manifest, topics=list(self._archived.values()))

    async def copy_all(
        self, topics: list[TopicInfo], sources: Mapping[str, list[TopicInfo]], on_progress: Callable[[str], None]
    ) -> None:
        """Copies the topics. `sources` has the inbox and the ladder of those that have delayed records."""

        def can_wait(topic: TopicInfo) -> bool:
            """Returns False if the cluster may soon remove records of the cut."""
            if topic.main_topic in sources or topic.name.endswith(_REPARTITION_SUFFIX):
                return False
            return topic.name == SCHEMAS_TOPIC or not self._archived[topic.name].is_compacted

        copied = self._copied
        topics = sorted(topics, key=can_wait)
        readable = (topic for topic in topics if topic.name in self._logs and topic.name not in self._errors)
        self._starts.plan(
            topic for topic in readable if not topic.delays_for and self._has_new_records(topic, self._logs[topic.name])
        )
        for topic in topics:
            already = copied.records
            skipped = len(copied.skipped)
            missed = copied.missed
            try:
                async with self._watch.until_deleted(topic):
                    logs = await self._copy(topic, sources)
            except KafkaError as error:
                await self._reader.admin.check_connection()  # raises if the whole cluster is gone
                copied.records = already
                if await self._watch.is_deleted(topic):
                    del copied.skipped[skipped:]
                    self._note_deleted(topic.name)
                    continue
                copied.skipped.append(f"{topic.name}: {error}")
                if not isinstance(error, TopicAuthorizationFailedError):
                    self.lacks_results = True
            else:
                copied.topics += 1
                on_progress(f"{topic.name}: {copied.records - already} new records")
                if len(copied.skipped) == skipped:
                    self._complete(topic.name, logs)
                else:
                    self.lacks_results = True
            if copied.missed > missed and not topic.name.endswith(_REPARTITION_SUFFIX):
                copied.gaps[topic.name] = copied.missed - missed

    async def check_processed(self, groups: Mapping[str, list[tuple[str, int, int]]]) -> None:
        """Notes the records that a group has processed since the cut, and that were deleted before they were copied.

        The backup has neither them nor their results, so these offsets must not be saved.
        """
        for group_id, rows in groups.items():
            for topic, number, offset in rows:
                partition = TopicPartition(topic, number)
                if partition not in self._copied_from:
                    continue
                unread = max(offset, self._logs[topic][partition].start)
                if unread < self._copied_from[partition] and await self._may_have_passed(group_id, partition, unread):
                    self._copied.skipped.append(
                        f"{partition}: its records were deleted during the backup; run it again"
                    )
                    self.lacks_results = True

    async def _may_have_passed(self, group_id: str, partition: TopicPartition, offset: int) -> bool:
        try:
            committed = await self._reader.admin.list_consumer_group_offsets(group_id, [partition])
        except KafkaError:
            return True
        return partition in committed and committed[partition].offset > offset

    def _note_deleted(self, name: str) -> None:
        """Leaves a topic in the manifest as if it had been deleted just before the backup."""
        self._copied.deleted.append(name)
        known = replace(self._archived.pop(name), is_deleted=True)
        if (earlier := self._earlier.get(known.folder)) is not None:
            self._archived[name] = replace(
                known, is_complete=earlier.is_complete, has_old_offsets=earlier.has_old_offsets
            )
        elif any(self._archive.sizes_bytes(known)):
            self._archived[name] = known

    def _save(self, known: ArchivedTopic) -> None:
        self._archived[known.name] = known
        self._archive.write(self.manifest)

    def _logs_of(self, topic: TopicInfo) -> Logs:
        if topic.name in self._errors:
            raise self._errors[topic.name]
        return self._logs[topic.name]

    def _complete(self, name: str, logs: Logs) -> None:
        """Notes that the files of a topic have everything up to the ends of `logs`."""
        known = self._archive.with_file_ends(self._archived[name])
        self._archived[name] = replace(
            known,
            is_complete=True,
            complete_at=self._manifest.time,
            sizes_bytes=self._archive.sizes_bytes(known),
            start_offsets=[log.start for log in logs.values()],
            end_offsets=[log.end for log in logs.values()],
            open_from={str(number): log.stable for (_, number), log in logs.items() if log.stable < log.end},
        )
        if name in self._new_ladders:  # only now does the archive have the records that have left it
            ladder, begin = self._new_ladders[name]
            self._archive.drop_files(self._archived[ladder], begin, self._save)

    async def _copy(self, topic: TopicInfo, sources: Mapping[str, list[TopicInfo]]) -> Logs:
        """Copies one topic, and returns how far. The result is empty for a ladder, whose files have other offsets."""
        if topic.delays_for:
            files = self._archive.partition_of(self._archived[topic.name], 0)
            self._new_ladders[topic.main_topic] = (
                topic.name,
                await self._copy_scheduled(files, sources[topic.main_topic]),
            )
            return {}
        skipped = len(self._copied.skipped)
        logs = await self._current(topic, self._logs_of(topic))
        self._copied.skipped += [
            f"{topic.name}-{info.partition}: it has no leader"
            for info in topic.partitions
            if (topic.name, info.partition) not in logs
        ]
        await self._repair(topic, logs)
        known = with_logs(self._archived[topic.name], logs)
        if known.open_from != self._archived[topic.name].open_from:
            self._save(known)
        has_until = {
            partition: self._archive.partition_of(known, partition.partition).end_offset() for partition in logs
        }
        self._archived[topic.name] = known
        safe_marks = await self._safe_removal_marks(known, logs, has_until)
        # Before the copy too, because after an interruption the files no longer show how far the last backup had read.
        await self._note_stale(topic.name, safe_marks)
        missed = self._copied.missed
        await self._copy_new(known, topic, logs, has_until)
        await self._note_stale(topic.name, safe_marks)
        if len(self._copied.skipped) == skipped:
            await self._copy_afresh(topic, logs)
        starts = {partition: log.start for partition, log in logs.items()}
        if self._copied.missed > missed:
            starts = await self._reader.consumer.beginning_offsets(list(logs))
        self._copied_from |= {partition: log.since(starts[partition]).start for partition, log in logs.items()}
        return logs

    async def _current(self, topic: TopicInfo, logs: Logs) -> Logs:
        """Returns the cut of a topic without what was deleted since, and with the delayed records that have arrived."""
        if topic.name in self._with_moves:
            now = await self._reader.current_logs(topic)
            logs = {name: log._replace(end=max(log.end, now.get(name, log).end)) for name, log in logs.items()}
        if not self._has_new_records(topic, logs):
            return logs  # which saves a request for each quiet topic
        starts = await self._starts.of(topic)
        return {name: log.since(starts[name]) for name, log in logs.items()}

    def _has_new_records(self, topic: TopicInfo, logs: Logs) -> bool:
        ends = self._archived[topic.name].end_offsets
        return any(log.end not in (log.start, *ends[number : number + 1]) for (_, number), log in logs.items())

    async def _safe_removal_marks(
        self, known: ArchivedTopic, logs: Logs, has_until: Mapping[TopicPartition, int | None]
    ) -> dict[TopicPartition, int]:
        """Returns, for each partition with something new, up to where tombstones may go without harm to its files.

        The topic's settings do not matter, because compaction may have been on only between two backups.
        """
        read_until = {name: _read_until(known, name, end) for name, end in has_until.items() if end is not None}
        # A tombstone that has gone before the first copy has taken the older values of its key with it.
        new = [name for name, log in logs.items() if name not in read_until and log.start < log.end]
        marks = dict.fromkeys(new, 0) | await removal_marks(self._reader.admin, new)
        return marks | {name: until for name, until in read_until.items() if until < logs[name].end}

    async def _note_stale(self, name: str, safe_marks: Mapping[TopicPartition, int]) -> None:
        """Notes the partitions whose leaders do not say that compaction has kept the tombstones from these marks on."""
        marks = await removal_marks(self._reader.admin, safe_marks)
        stale = {key.partition for key, safe in safe_marks.items() if key not in marks or marks[key] > safe}
        if not stale.issubset(self._archived[name].stale_partitions):
            self._save(self._archived[name].with_stale(stale))

    async def _copy_afresh(self, topic: TopicInfo, logs: Logs) -> None:
        """Copies the stale partitions again."""

        async def read(partition: TopicPartition, begin: int, end: int) -> AsyncIterator[ConsumerRecord]:
            async for record in self._read_again(topic, logs, partition, begin, end):
                yield record
            if problems := await self._compaction_problems(topic, {partition: logs[partition].end}):
                raise KafkaError(problems[0])  # the file may have the only value of a key that the backup could get

        known = self._archived[topic.name]
        if stale := {
            partition: log for partition, log in logs.items() if partition.partition in known.stale_partitions
        }:
            await copy_afresh(self._archive, known, stale, read, self._save)
            self._copied.afresh += map(str, stale)

    async def _read_again(
        self, topic: TopicInfo, logs: Logs, partition: TopicPartition, begin: int, end: int
    ) -> AsyncIterator[ConsumerRecord]:
        """Yields the records that replace those of a file. With `topic` and `logs`, it is a `repair.Read`."""
        left_out = Copied()
        log = logs[partition]._replace(stable=min(logs[partition].stable, end), end=end)
        async for record in self._reader.all_records(topic, {partition: begin}, {partition: log}, left_out):
            yield record
        if left_out.skipped or left_out.missed:
            raise KafkaTimeoutError(f"a file of {partition} must be replaced, but its records cannot all be read now")
        await check_exists(self._reader.admin, topic)

    async def _repair(self, topic: TopicInfo, logs: Logs) -> None:
        """Checks the files of earlier backups, and repairs them."""
        read = partial(self._read_again, topic, logs)

        def save_repaired(repaired: ArchivedTopic) -> None:
            self._save(replace(repaired, sizes_bytes=()))  # they change now

        repaired, lost = await repair(self._archive, self._archived[topic.name], logs, read, save_repaired)
        self._copied.repaired += [damage.describe(topic.name) for damage in repaired]
        self._copied.lost += [damage.describe(topic.name) for damage in lost]
        # A damaged part may have had a tombstone that the cluster no longer has. The first part of a partition counts.
        parts = sorted(repaired, key=lambda damage: damage.first_offset, reverse=True)
        await self._note_stale(
            topic.name, {TopicPartition(topic.name, part.partition): part.first_offset for part in parts}
        )

    async def _copy_scheduled(self, files: ArchivedPartition, sources: list[TopicInfo]) -> int:
        """Copies all records of an inbox and then of its ladder into new files. Returns the offset of the first one.

        A mover appends a record elsewhere before it deletes it. So if one was deleted before it could be read, the
        backup follows it beyond the cut: another round reads what the ladder has got since, and so does the copy of the
        topic, where due records have gone.
        """
        offsets = count(first_offset := files.free_offset())
        try:
            for topic in sources:
                logs = self._logs_of(topic)
                begins = {partition: log.start for partition, log in logs.items()}
                for _ in range(_ROUNDS_MAX):
                    if topic.main_topic in self._with_moves:
                        logs = await self._reader.current_logs(topic)
                    if not len(begins) == len(logs) == len(topic.partitions):
                        raise KafkaError(f"a partition of {topic.name} has no leader")
                    left_out = Copied()
                    async for record in self._reader.all_records(topic, begins, logs, left_out):
                        files.add(record._replace(offset=next(offsets), leader_epoch=0))
                        self._copied.records += 1
                    if left_out.skipped:
                        raise KafkaError("; ".join(left_out.skipped))
                    if left_out.missed:
                        self._with_moves.add(topic.main_topic)
                    if not left_out.missed or topic.name.endswith(INBOX_SUFFIX):  # nothing moves into an inbox
                        break
                    begins = {partition: log.end for partition, log in logs.items()}
                else:
                    raise KafkaError("its records are moved faster than they can be read; try again later")
            files.finish()
        finally:
            files.abandon()
        return first_offset

    async def _copy_new(
        self, known: ArchivedTopic, topic: TopicInfo, logs: Logs, has_until: Mapping[TopicPartition, int | None]
    ) -> None:
        """Copies the records of the cut that the files lack.

        :param has_until: the offset after the last record in the files of each partition, if they have one
        :raises UnknownTopicOrPartitionError: the topic was deleted meanwhile
        """
        copied = self._copied
        begins: dict[TopicPartition, int] = {}
        changed = set()
        for partition, log in logs.items():
            end = has_until[partition]
            if end is not None or known.end_offsets:
                copied.missed += max(0, log.start - _read_until(known, partition, end or 0))
            if end is not None and await self._add_late_commits(known, topic, partition, log):
                changed.add(partition)
            if (begin := max(end or 0, log.start)) < log.end:
                begins[partition] = begin

        skipped = len(copied.skipped)
        files = {partition: self._archive.partition_of(known, partition.partition) for partition in begins}
        try:
            async for record in self._reader.before_open(topic, begins, logs, copied):
                partition = TopicPartition(topic.name, record.partition)
                files[partition].add(record)
                copied.records += 1
            if files:
                await check_exists(self._reader.admin, topic)  # another one of this name would have other records
            for archived in files.values():
                archived.finish()
        finally:
            for archived in files.values():
                archived.abandon()
        if len(copied.skipped) == skipped:  # or the files would have a hole
            for partition, begin in begins.items():
                await self._copy_after_open(files[partition], topic, partition, begin, logs[partition])
        if known.is_compacted:
            ends = {partition: logs[partition].end for partition in {*begins, *changed}}
            copied.skipped += await self._compaction_problems(topic, ends)

    async def _copy_after_open(
        self, files: ArchivedPartition, topic: TopicInfo, partition: TopicPartition, begin: int, log: LogCut
    ) -> None:
        """Copies the committed records behind an open transaction into their own file. A later backup fills the gap."""
        if wanted := range(max(begin, log.stable), log.end):
            with files.replacing(files.path_at(wanted.start)) as writer:
                async for record in self._reader.committed(topic, partition, wanted, log, self._copied):
                    writer.add(record)
                    self._copied.records += 1

    async def _add_late_commits(
        self, known: ArchivedTopic, topic: TopicInfo, partition: TopicPartition, log: LogCut
    ) -> bool:
        """Adds the transactions that were open at an earlier backup, and have committed, to the files around them.

        Returns True if there are such files. Their records stay, even if the cluster has deleted them.
        """
        open_from = known.open_from.get(str(partition.partition))
        if open_from is None:
            return False
        files = self._archive.partition_of(known, partition.partition)
        ranges = {path: offsets for path, offsets in files.file_offsets().items() if offsets.stop > open_from}
        for path, offsets in ranges.items():
            wanted = range(max(offsets.start, open_from, log.start), min(offsets.stop, log.end))
            committed = self._reader.committed(topic, partition, wanted, log, self._copied)
            self._copied.records += await merge(files, path, files.records_in(path, partition), committed)
        return bool(ranges)

    async def _compaction_problems(self, topic: TopicInfo, ends: Mapping[TopicPartition, int]) -> list[str]:
        """Describes the partitions in which compaction may have replaced a record of the cut with one after it."""
        problems = []
        marks = await compaction_marks(self._reader.admin, ends)
        for partition, end in sorted(ends.items()):
            if partition not in marks:
                problem = "its leader has changed and cannot say whether it was compacted; run the backup again"
            elif marks[partition] > end and topic.is_copy:
                # Batches with gaps raise the mark too. The copy is then behind its source's compaction, and the keys
                # that its gaps had may come only after the cut.
                problem = (
                    "this copy was compacted during the backup, or is behind the compaction of its source, so keys "
                    "may be missing; run the backup again when the copier has caught up"
                )
            elif marks[partition] > end:
                problem = "it was compacted during the backup, so keys may be missing; run the backup again"
            else:
                continue
            problems.append(f"{partition}: {problem}")
        return problems


def _read_until(known: ArchivedTopic, partition: TopicPartition, has_until: int) -> int:
    """Returns the offset up to which earlier backups have copied everything, given the end of their records."""
    until = max([has_until, *known.end_offsets[partition.partition : partition.partition + 1]])
    return min(until, known.open_from.get(str(partition.partition), until))
