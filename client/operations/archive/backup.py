"""Copies a cluster into a directory. The next backup into the same one adds only what is new."""

from __future__ import annotations

import zlib
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from itertools import chain, count
from pathlib import Path
from time import monotonic
from typing import Any, Final, TypeVar

from ....proto.copies import COPY_OF, RESTORE_PREFIX
from ....proto.delays import INBOX_SUFFIX
from ....proto.errors import (
    ClusterAuthorizationFailedError,
    CorruptRecordError,
    ErrorCode,
    GroupAuthorizationFailedError,
    KafkaConfigurationError,
    KafkaError,
    KafkaTimeoutError,
    OffsetOutOfRangeError,
    UnknownTopicOrPartitionError,
)
from ....proto.identifiers import TopicPartition
from ...admin import AsyncAdmin
from ...admin.records import removal_marks
from ...arguments import WITH_RETRIES
from ...async_consumer import AsyncConsumer
from ...consume.consumer_base import is_receiving
from ...queue_settings import TAKES_DEAD_LETTERS
from ...structs import SCHEMAS_TOPIC, ConfigEntry, ConfigResource, ConfigResourceType, ConsumerRecord, TopicInfo
from ..offset_reset import SHARE
from .archive import LIFETIME_SETTINGS, Archive, ArchivedPartition, ArchivedTopic, Manifest
from .comparison import SILENT_S_MAX, compare
from .repair import repair
from .settings import read_group_settings, read_topic_settings
from .share_groups import ShareRow, read_share_group

Row = TypeVar("Row", bound=tuple[Any, ...])

_POLL_MS: Final = 1_000
_RECORDS_A_POLL: Final = 5_000
READING: Final[dict[str, Any]] = {"isolation_level": "read_committed", "auto_offset_reset": "none", **WITH_RETRIES}
"""No automatic offset reset: a consumer that jumped to another offset would silently leave records out."""
_THROTTLED: Final = ".replication.throttled."
_PERMISSIONS: Final = (
    "A backup needs the operations Describe and DescribeConfigs on the cluster, Read and DescribeConfigs on all "
    "topics, and Describe and DescribeConfigs on all groups"
)
_REPARTITION_SUFFIX: Final = "-repartition"
"""Kafka Streams deletes the records of topics with such names as soon as it has processed them."""
_ROUNDS_MAX: Final = 20
_STEM_MAX: Final = 200
"""Names of topics have at most 249 characters, and those of files 255."""


@dataclass(slots=True)
class Copied:
    """What a backup has added."""

    topics: int = 0
    records: int = 0
    passwords: int = 0  # of how many users
    may_lack_topics: bool = False  # all were wanted, but ACLs can hide some from the user
    missed: int = 0  # offsets that the cluster had deleted before they were copied
    gaps: dict[str, int] = field(default_factory=dict)
    """The same by topic, without the repartition topics of Kafka Streams. Later backups do not report them again."""
    skipped: list[str] = field(default_factory=list)
    """What could not be copied, and why. The next backup tries again."""
    renamed: dict[str, str] = field(default_factory=dict)
    """Topics that were created again, or whose logs were cut back: the names that their old copies have now."""
    may_lack_deletions: list[str] = field(default_factory=list)
    """Compacted topics that may have lost a tombstone which the last backup had not copied."""
    repaired: list[str] = field(default_factory=list)
    """The offsets that damaged files had lost, and that were copied again."""
    secret_settings: list[str] = field(default_factory=list)
    """The names of the settings that were left out because they hold secrets."""
    lost: list[str] = field(default_factory=list)
    """The offsets that damaged files had lost, and that the cluster no longer has. Later backups do not report them
    again, but a restore does.
    """
    manifest_damage: str | None = None


async def back_up(
    folder: Path,
    topics: Collection[str] = (),
    on_progress: Callable[[str], None] = lambda _: None,
    *,
    with_credentials: bool = False,
    with_schemas: bool = True,
    **settings: Any,
) -> Copied:
    """Copies these topics, or all. `settings` are those of the client, who must be a super user `with_credentials`.

    Committed offsets are read first: so none of them is after the end of the copied records. If a topic cannot be
    copied, the others are, and `Copied.skipped` names it. If `with_schemas` is set, the topic of the schema registry is
    copied too.

    :raises KafkaError: the cluster does not answer, or the user may not see its settings
    :raises KafkaConfigurationError: the directory has something else, or another backup writes to it
    """
    archive = Archive(folder)
    on_disk = before = archive.read()
    if before is None:
        archive.check_empty()
    async with AsyncAdmin(**settings) as admin, AsyncConsumer(**settings | READING) as consumer:
        cluster = await admin.describe_cluster()
        if before is not None and before.cluster_id != cluster.cluster_id:
            raise KafkaConfigurationError(
                f"{folder} has a backup of another cluster, {before.cluster_id}. If this cluster has replaced that "
                "one, keep the backup, and choose a new directory"
            )
        chosen, sources = await _chosen(admin, topics, with_schemas)
        unfinished = [topic.name for topic in chosen if topic.is_copy and await _is_being_restored(admin, topic.name)]
        chosen = [topic for topic in chosen if topic.name not in unfinished]
        cut_back, unchecked = await compare(
            archive, before, consumer, [topic for topic in chosen if not topic.delays_for]
        )
        if before is not None:  # what was copied of these now counts as another topic of the same name
            earlier = [replace(topic, topic_id="") if topic.topic_id in cut_back else topic for topic in before.topics]
            before = replace(before, topics=earlier)
        copied = Copied(renamed=_created_again(before, chosen), manifest_damage=archive.manifest_damage)
        copied.skipped += [f"{name}: its restore is not finished; run `klamm restore` again" for name in unfinished]
        before = _with_new_names(before, copied.renamed)
        try:
            now = await _describe(admin, cluster.cluster_id, chosen, _folders(before, chosen), copied)
        except ClusterAuthorizationFailedError as error:
            raise ClusterAuthorizationFailedError(f"{error}. {_PERMISSIONS}") from None
        now = await _with_group_settings(admin, now, before, copied)
        copied.may_lack_topics = bool(now.acls) and not topics and not with_credentials  # that takes a super user
        manifest = _with_earlier(before, now)
        credentials = await admin.export_scram_credentials(manifest.users) if with_credentials else []
        archive.create()
        with archive.lock():
            if archive.read() != on_disk:
                raise KafkaConfigurationError(f"another backup has just written to {folder}; try again")
            if with_credentials:
                archive.write_credentials(credentials)
            archive.write(manifest)  # before the records: a backup that is interrupted can be restored, and goes on
            archived = {topic.name: topic for topic in manifest.topics}

            def save(known: ArchivedTopic) -> None:
                archived[known.name] = known
                archive.write(replace(manifest, topics=list(archived.values())))

            replaced: dict[str, tuple[str, int]] = {}  # the ladder of a topic, and where its new copy begins
            for topic in sorted(chosen, key=lambda info: not _has_dead_letters(archived.get(info.main_topic))):
                already = copied.records
                skipped = len(copied.skipped)
                missed = copied.missed
                try:
                    if topic.name in unchecked:
                        raise unchecked[topic.name]
                    if topic.delays_for:
                        files = archive.partition_of(archived[topic.name], 0)
                        logs = list[range]()
                        begin = await _copy_scheduled(files, admin, consumer, sources[topic.main_topic], copied)
                        replaced[topic.main_topic] = topic.name, begin
                    else:
                        await _repair(archive, archived[topic.name], admin, consumer, topic, copied, save)
                        known = archived[topic.name]
                        copied_until = _copied_until(archive, known, topic)
                        if await _tombstones_may_be_gone(admin, copied_until):
                            # Saved first: after an interruption, the next backup would not see the gaps any more.
                            save(replace(known, may_lack_deletions=True))
                        logs, has_gaps = await _copy(archive, known, admin, consumer, topic, copied)
                        if has_gaps and await _tombstones_may_be_gone(admin, copied_until):
                            copied.may_lack_deletions.append(topic.name)
                            known = replace(known, may_lack_deletions=True)
                        archived[topic.name] = known
                except KafkaError as error:
                    await admin.check_connection()  # raises if the whole cluster is gone
                    copied.records = already
                    copied.skipped.append(f"{topic.name}: {error}")
                else:
                    copied.topics += 1
                    on_progress(f"{topic.name}: {copied.records - already} new records")
                    if len(copied.skipped) == skipped:
                        archived[topic.name] = _completed(archive, archived[topic.name], manifest.time, logs)
                        if topic.name in replaced:  # only now does the archive have the records that have left it
                            ladder, begin = replaced[topic.name]
                            archive.drop_files(archived[ladder], begin, save)
                if copied.missed > missed and not topic.name.endswith(_REPARTITION_SUFFIX):
                    copied.gaps[topic.name] = copied.missed - missed
            archive.write(replace(manifest, topics=list(archived.values())))
        copied.passwords = len({credential.user for credential in credentials})
        return copied


async def _chosen(
    admin: AsyncAdmin, names: Collection[str], with_schemas: bool
) -> tuple[list[TopicInfo], dict[str, list[TopicInfo]]]:
    """Returns the topics to copy, and the inbox and the ladder of each. The ladder stands for both, and comes just
    before its topic. The schemas come last, so that the backup has the schema of each of its records.
    """
    if names and with_schemas and SCHEMAS_TOPIC not in names and SCHEMAS_TOPIC in await admin.list_topics():
        names = [*names, SCHEMAS_TOPIC]
    topics = [topic for topic in await admin.describe_topics(names or None) if names or not topic.is_internal]
    mains = {topic.main_topic for topic in topics}
    sources = defaultdict(list)
    for topic in sorted(await admin.describe_topics(), key=lambda topic: topic.name):
        if topic.delays_for and topic.main_topic in mains:
            sources[topic.main_topic].append(topic)
    wanted = [topic for topic in topics if not topic.delays_for and (with_schemas or topic.name != SCHEMAS_TOPIC)]
    wanted = [*(delay_topics[-1] for delay_topics in sources.values()), *wanted]
    return sorted(wanted, key=lambda topic: (topic.name == SCHEMAS_TOPIC, topic.main_topic)), sources


async def _is_being_restored(admin: AsyncAdmin, topic: str) -> bool:
    """Returns True if a restore is still filling the topic.

    A part of a topic must not count as complete, or take the name of its complete copy in the backup.
    """
    return (await read_topic_settings(admin, topic)).get(COPY_OF, "").startswith(RESTORE_PREFIX)


def _has_dead_letters(topic: ArchivedTopic | None) -> bool:
    """Returns True if the topic takes dead letters.

    Such topics are copied first, so that no dead letter names an offset after the end of the backup.
    """
    return topic is not None and topic.settings.get(TAKES_DEAD_LETTERS, "").strip().lower() == "true"


def _completed(archive: Archive, topic: ArchivedTopic, began_at: str, logs: list[range]) -> ArchivedTopic:
    sizes = archive.sizes_bytes(topic)
    starts = [log.start for log in logs]
    ends = [log.stop for log in logs]
    topic = replace(archive.with_file_ends(topic), start_offsets=starts, end_offsets=ends)
    return replace(topic, is_complete=True, complete_at=began_at, sizes_bytes=sizes)


def _copied_until(archive: Archive, known: ArchivedTopic, topic: TopicInfo) -> dict[TopicPartition, int]:
    """Returns how far earlier backups have read each partition in which a missed tombstone would bring a key back.

    Those without a leader are left out, because this backup does not continue them.
    """
    if "compact" not in known.lifetime["cleanup.policy"]:
        return {}
    ends = {}
    for info in topic.partitions:
        has_until = archive.partition_of(known, info.partition).end_offset()
        if has_until is not None and info.leader is not None:
            read_until = next(iter(known.end_offsets[info.partition :]), 0)
            ends[TopicPartition(topic.name, info.partition)] = max(has_until, read_until)
    return ends


async def _tombstones_may_be_gone(admin: AsyncAdmin, copied_until: Mapping[TopicPartition, int]) -> bool:
    """Returns True unless the leaders say that compaction has kept all tombstones and markers that are not copied."""
    marks = await removal_marks(admin, copied_until)
    return any(partition not in marks or marks[partition] > end for partition, end in copied_until.items())


def _created_again(before: Manifest | None, topics: list[TopicInfo]) -> dict[str, str]:
    """Returns new names for the topics of earlier backups that have since been deleted and created again."""
    if before is None:
        return {}
    ids = {topic.name: str(topic.topic_id) for topic in topics}
    taken = {*ids, *(topic.name for topic in before.topics)}
    renamed = {}
    for topic in before.topics:
        if ids.get(topic.name, topic.topic_id) != topic.topic_id:
            stem = f"{topic.name[:_STEM_MAX]}.until-{before.time[:10]}"
            names = chain([stem], (f"{stem}-{number}" for number in count(2)))
            renamed[topic.name] = next(name for name in names if name not in taken)
            taken.add(renamed[topic.name])
    return renamed


def _with_new_names(before: Manifest | None, names: Mapping[str, str]) -> Manifest | None:
    if before is None or not names:
        return before
    return replace(
        before,
        topics=[replace(topic, name=names.get(topic.name, topic.name)) for topic in before.topics],
        groups={
            group: [(names.get(topic, topic), partition, offset) for topic, partition, offset in rows]
            for group, rows in before.groups.items()
        },
        share_groups={
            group: [(names.get(row[0], row[0]), *row[1:]) for row in rows]
            for group, rows in before.share_groups.items()
        },
    )


def _folders(before: Manifest | None, topics: list[TopicInfo]) -> dict[str, str]:
    """Returns the folder for the records of each topic.

    Those of two topics that had the same name must not end up in one file.
    """
    known = {} if before is None else {topic.topic_id: topic.folder for topic in before.topics}
    taken = set() if before is None else {topic.folder for topic in before.topics}

    def new(topic: TopicInfo) -> str:
        stem = f"{topic.name[:_STEM_MAX]}.{topic.topic_id}"
        names = chain([topic.name, stem], (f"{stem}-{number}" for number in count(2)))
        return next(name for name in names if name not in taken)

    return {topic.name: known.get(str(topic.topic_id)) or new(topic) for topic in topics}


def _with_earlier(before: Manifest | None, now: Manifest) -> Manifest:
    """Keeps the topics of earlier backups that this one does not have: they were deleted, or not asked for. Their
    records are still in the directory, and somebody may want them back."""
    if before is None:
        return now
    names = {topic.name for topic in now.topics}
    renewed = {topic.name for topic in now.topics if not topic.has_old_offsets}
    earlier = {topic.folder: topic for topic in before.topics}
    continued = [_continued(earlier.get(topic.folder), topic) for topic in now.topics]
    return replace(
        now,
        topics=sorted([*continued, *(topic for topic in before.topics if topic.name not in names)], key=_name),
        groups=_with_earlier_rows(before.groups, now.groups, renewed),
        share_groups=_with_earlier_rows(before.share_groups, now.share_groups, renewed),
    )


def _with_earlier_rows(
    before: Mapping[str, list[Row]], now: Mapping[str, list[Row]], renewed: Collection[str]
) -> dict[str, list[Row]]:
    """Returns the rows that groups have stored. Each row begins with its topic."""
    groups = {group: [row for row in rows if row[0] not in renewed] for group, rows in before.items()}
    for group, rows in now.items():
        groups[group] = sorted([*groups.get(group, ()), *rows])
    return {group: rows for group, rows in groups.items() if rows}


def _continued(before: ArchivedTopic | None, now: ArchivedTopic) -> ArchivedTopic:
    """Returns the topic as it is now, with what is known of its files."""
    if before is None:
        return now
    return replace(
        now,
        complete_at=before.complete_at,
        sizes_bytes=before.sizes_bytes,
        start_offsets=before.start_offsets,
        end_offsets=before.end_offsets,
        may_lack_deletions=before.may_lack_deletions,
        file_ends=before.file_ends,
        lost=before.lost,
    )


def _name(topic: ArchivedTopic) -> str:
    return topic.name


async def _describe(
    admin: AsyncAdmin, cluster_id: str, topics: list[TopicInfo], folders: Mapping[str, str], copied: Copied
) -> Manifest:
    try:
        groups, share_groups = await _offsets(admin, {topic.name for topic in topics})
    except KafkaError as error:
        if not error.retriable and not isinstance(error, KafkaTimeoutError):
            raise
        groups = None
        share_groups = {}
        copied.skipped.append(f"the offsets of groups: {error}")
    everywhere = ConfigResource(ConfigResourceType.BROKER, "")
    resources = [ConfigResource(ConfigResourceType.TOPIC, topic.name) for topic in topics]
    described = await admin.describe_configs([everywhere, *resources])
    for entry in described[everywhere]:
        if entry.is_sensitive and entry.source == "CLUSTER":
            copied.secret_settings.append(entry.name)
    return Manifest(
        cluster_id=cluster_id,
        time=datetime.now(UTC).isoformat(timespec="seconds"),
        topics=[
            ArchivedTopic(
                topic.name,
                str(topic.topic_id),
                len(topic.partitions),
                len(topic.partitions[0].replicas),
                _changed(described[resource], "TOPIC"),
                folders[topic.name],
                is_complete=False,
                has_old_offsets=groups is None,
                lifetime={entry.name: entry.value for entry in described[resource] if entry.name in LIFETIME_SETTINGS},
                stamp=zlib.crc32(f"{topic.topic_id}/{folders[topic.name]}".encode()) >> 1,
            )
            for topic, resource in zip(topics, resources, strict=True)
        ],
        settings=_changed(described[everywhere], "CLUSTER"),
        groups=groups or {},
        share_groups=share_groups,
        acls=await _acls(admin),
        quotas=[quota._asdict() for quota in await admin.describe_client_quotas()],
        users=sorted({credential.user for credential in await admin.describe_user_scram_credentials()}),
    )


async def _with_group_settings(admin: AsyncAdmin, now: Manifest, before: Manifest | None, copied: Copied) -> Manifest:
    """Adds the settings of groups. If the user may not see them, those of the previous backup are kept."""
    try:
        return replace(now, group_settings=await read_group_settings(admin))
    except GroupAuthorizationFailedError as error:
        copied.skipped.append(f"the settings of groups: {error}")
        return now if before is None else replace(now, group_settings=before.group_settings)


async def _offsets(
    admin: AsyncAdmin, topics: Collection[str]
) -> tuple[dict[str, list[tuple[str, int, int]]], dict[str, list[ShareRow]]]:
    """Returns what consumer groups and share groups have stored for these topics.

    :raises KafkaError: some group has no coordinator. Left out, it would lose its offsets of earlier backups, too
    """
    groups = {}
    share_groups = {}
    for listing in await admin.list_consumer_groups(complete=True):
        if listing.type == SHARE:
            if stored := await read_share_group(admin, listing.group_id, topics):
                share_groups[listing.group_id] = stored
            continue
        offsets = await admin.list_consumer_group_offsets(listing.group_id)
        rows = [(name, number, committed.offset) for (name, number), committed in offsets.items() if name in topics]
        if rows:
            groups[listing.group_id] = sorted(rows)
    return groups, share_groups


def _changed(entries: list[ConfigEntry], source: str) -> dict[str, str]:
    """Returns the settings that have this source, without secrets and those of moves and copies in progress."""
    own = (entry for entry in entries if entry.source == source and entry.name != COPY_OF)
    return {entry.name: entry.value for entry in own if _THROTTLED not in entry.name and not entry.is_sensitive}


async def _acls(admin: AsyncAdmin) -> list[dict[str, Any]]:
    try:
        entries = await admin.describe_acls()
    except KafkaError as error:
        if error.error_code is ErrorCode.SECURITY_DISABLED:
            return []
        raise
    return [
        {
            "resource_type": entry.resource_type.name,
            "pattern_type": entry.pattern_type.name,
            "name": entry.name,
            "principal": entry.principal,
            "host": entry.host,
            "operation": entry.operation.name,
            "permission": entry.permission.name,
        }
        for entry in entries
    ]


async def _repair(
    archive: Archive,
    known: ArchivedTopic,
    admin: AsyncAdmin,
    consumer: AsyncConsumer,
    topic: TopicInfo,
    copied: Copied,
    save: Callable[[ArchivedTopic], None],
) -> None:
    """Checks the files of earlier backups, and repairs them."""

    async def read(partition: TopicPartition, begin: int, end: int) -> AsyncIterator[ConsumerRecord]:
        left_out = Copied()
        async for record in read_range(admin, consumer, topic, {partition: begin}, {partition: end}, left_out):
            yield record
        if left_out.skipped or left_out.missed:
            raise KafkaTimeoutError(f"a file of {partition} is damaged, and its records cannot all be read now")
        await _check_exists(admin, topic)

    def save_repaired(repaired: ArchivedTopic) -> None:
        save(replace(repaired, sizes_bytes=()))  # they change now

    repaired, lost = await repair(archive, known, topic, consumer, read, save_repaired)
    copied.repaired += [damage.describe(topic.name) for damage in repaired]
    copied.lost += [damage.describe(topic.name) for damage in lost]


async def _copy_scheduled(
    files: ArchivedPartition, admin: AsyncAdmin, consumer: AsyncConsumer, sources: list[TopicInfo], copied: Copied
) -> int:
    """Copies all records of an inbox and then of its ladder into new files. Returns the offset of the first one.

    A mover appends a record elsewhere before it deletes it. So if one was deleted before it could be read, another
    round reads what the ladder has got since. The caller copies the topic afterwards, where due records have gone.
    """
    offsets = count(first_offset := files.free_offset())
    try:
        for topic in sources:
            partitions = [TopicPartition(topic.name, info.partition) for info in topic.partitions]
            ends = await consumer.beginning_offsets(partitions)
            for _ in range(_ROUNDS_MAX):
                done = ends
                ends = await consumer.end_offsets(partitions)
                left_out = Copied()
                begins = {partition: begin for partition, begin in done.items() if begin < ends[partition]}
                async for record in read_range(admin, consumer, topic, begins, ends, left_out):
                    files.add(record._replace(offset=next(offsets), leader_epoch=0))
                    copied.records += 1
                if left_out.skipped:
                    raise KafkaError("; ".join(left_out.skipped))
                if not left_out.missed or topic.name.endswith(INBOX_SUFFIX):  # nothing moves into an inbox
                    break
            else:
                raise KafkaError("its records are moved faster than they can be read; try again later")
        files.finish()
    finally:
        files.abandon()
    return first_offset


async def _copy(
    archive: Archive, known: ArchivedTopic, admin: AsyncAdmin, consumer: AsyncConsumer, topic: TopicInfo, copied: Copied
) -> tuple[list[range], bool]:
    """Copies the records that are there now and not yet in the archive.

    Returns the offsets of each log, and whether offsets after the records of earlier backups had no record.

    :raises UnknownTopicOrPartitionError: the topic was deleted meanwhile
    """
    partitions = [TopicPartition(topic.name, info.partition) for info in topic.partitions if info.leader is not None]
    copied.skipped += [
        f"{topic.name}-{info.partition}: it has no leader" for info in topic.partitions if info.leader is None
    ]
    starts = await consumer.beginning_offsets(partitions)
    ends = await consumer.end_offsets(partitions)
    files: dict[TopicPartition, ArchivedPartition] = {}
    begins: dict[TopicPartition, int] = {}
    gaps: Counter[TopicPartition] = Counter()  # offsets without a record, in partitions that were copied before
    for partition in partitions:
        archived = archive.partition_of(known, partition.partition)
        has_until = archived.end_offset()
        begin = starts[partition] if has_until is None else max(has_until, starts[partition])
        read_until = next(iter(known.end_offsets[partition.partition :]), 0)  # 0: the partition is newer
        if has_until is not None or known.end_offsets:
            copied.missed += max(0, starts[partition] - max(has_until or 0, read_until))
        if has_until is not None:
            gaps[partition] = ends[partition] - has_until
        if begin < ends[partition]:
            files[partition] = archived
            begins[partition] = begin
    try:
        async for record in read_range(admin, consumer, topic, begins, ends, copied):
            partition = TopicPartition(topic.name, record.partition)
            files[partition].add(record)
            copied.records += 1
            gaps[partition] -= 1
        if files:
            await _check_exists(admin, topic)  # another one of this name would have other records
        for archived in files.values():
            archived.finish()
    finally:
        for archived in files.values():
            archived.abandon()
    return [range(starts[partition], ends[partition]) for partition in sorted(partitions)], any(
        number > 0 for number in gaps.values()
    )


async def read_range(
    admin: AsyncAdmin,
    consumer: AsyncConsumer,
    topic: TopicInfo,
    begins: Mapping[TopicPartition, int],
    ends: Mapping[TopicPartition, int],
    copied: Copied,
) -> AsyncIterator[ConsumerRecord]:
    """Yields the records between these offsets. Notes in `copied` what it cannot get."""
    consumer.assign(list(begins))
    consumer.resume(*begins)  # the comparison may have paused them
    for partition, begin in begins.items():
        consumer.seek(partition, begin)
    left = set(begins)
    moved_s = monotonic()
    while left:
        try:
            polled = await consumer.poll(_POLL_MS, _RECORDS_A_POLL)
        except OffsetOutOfRangeError:
            missed = await _follow_retention(consumer, {partition: ends[partition] for partition in left})
            if not missed:
                raise  # the log was cut back, which the next backup notices
            copied.missed += missed
        except CorruptRecordError as error:
            if (damaged := error.topic_partition) is None:
                raise
            if damaged in left and await consumer.position(damaged) < ends[damaged]:
                copied.skipped.append(str(error))
            left.discard(damaged)
            consumer.pause(damaged)
        else:
            if polled or is_receiving(consumer):
                moved_s = monotonic()
            else:  # perhaps for ever
                await _check_exists(admin, topic)
                if monotonic() - moved_s > SILENT_S_MAX:
                    copied.skipped += [
                        f"{partition}: its leader has sent nothing for {SILENT_S_MAX} s" for partition in left
                    ]
                    return
            for partition, records in polled.items():
                for record in records:
                    if record.offset < ends[partition]:
                        yield record
        for partition in tuple(left):  # a position also passes markers and what compaction has removed
            if await consumer.position(partition) >= ends[partition]:
                left.discard(partition)
                consumer.pause(partition)


async def _follow_retention(consumer: AsyncConsumer, ends: Mapping[TopicPartition, int]) -> int:
    """Seeks to the start of each log that retention has moved past the position. Returns the offsets that
    were missed.
    """
    missed = 0
    for partition, start in (await consumer.beginning_offsets(list(ends))).items():
        position = await consumer.position(partition)
        if position < start:
            missed += min(start, ends[partition]) - position
            consumer.seek(partition, start)
    return missed


async def _check_exists(admin: AsyncAdmin, topic: TopicInfo) -> None:
    """Checks that the topic still exists with the same id.

    :raises UnknownTopicOrPartitionError: the topic was deleted, and perhaps created again
    """
    (now,) = await admin.describe_topics([topic.name])
    if now.topic_id != topic.topic_id:
        raise UnknownTopicOrPartitionError("it was deleted and created again during the backup")
