"""Brings a backup into a cluster: topics with their records, offsets of groups, settings, rules, quotas and users."""

from __future__ import annotations

import time
from bisect import bisect_left
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from ....proto.delays import BINDING, INBOX_SUFFIX, LADDER_SUFFIX
from ....proto.errors import (
    ClusterAuthorizationFailedError,
    ErrorCode,
    IllegalStateError,
    KafkaConfigurationError,
    KafkaError,
    KafkaTimeoutError,
    error_for,
)
from ....proto.identifiers import NONE_ID, RECORD_BATCH_BYTES_MAX, TopicPartition
from ....proto.records.codec import DecodedRecord
from ...admin import AsyncAdmin
from ...arguments import FOR_ANY_RECORD
from ...async_consumer import AsyncConsumer
from ...consume.positions import EARLIEST, LATEST
from ...producer import AsyncProducer
from ...queue_settings import TAKES_DEAD_LETTERS
from ...structs import ConfigResource, ConfigResourceType, NewTopic, RecordMetadata, TopicInfo
from .archive import Archive, ArchivedPartition, ArchivedTopic, Manifest
from .restored import Restored
from .rights import note_missing_rights, restore_quotas, restore_rights
from .schema_log import SCHEMAS_TOPIC, Filler, as_restored, is_schema_log, restored_until
from .settings import restore_cluster_settings, restore_settings
from .share_groups import restore_share_groups, with_new_origins

_WHILE_RESTORING: Final = {
    "cleanup.policy": "delete",
    "max.decompressed.message.bytes": str(RECORD_BATCH_BYTES_MAX),
    "max.message.bytes": str(RECORD_BATCH_BYTES_MAX),
    "message.timestamp.after.max.ms": str(2**63 - 1),
    "message.timestamp.before.max.ms": str(2**63 - 1),
    "message.timestamp.type": "CreateTime",
    "retention.bytes": "-1",
    "retention.ms": "-1",
}
"""Topic settings during a restore. Without them, old or large records would be refused, deleted or redated."""
_POLICY: Final = "cleanup.policy"
_PRODUCER: Final[dict[str, Any]] = {"compression_type": "zstd", **FOR_ANY_RECORD}
"""A topic can have larger records than producers send by default."""
_NO_RETENTION: Final = {"retention.bytes": "-1", "retention.ms": "-1"}
_UNCONFIRMED_MAX: Final = 50_000
_UNCONFIRMED_BYTES_MAX: Final = 32 * 1024 * 1024
"""The producer has room for more, but on a slow network those records would time out while they wait."""
_LOOKS: Final = 300
_LOOK_MS: Final = 100


async def restore(
    folder: Path,
    topics: Collection[str] = (),
    on_progress: Callable[[str], None] = lambda _: None,
    *,
    keep_records: bool = False,
    with_rights: bool = False,
    with_schemas: bool = True,
    **settings: Any,
) -> Restored:
    """Brings back these topics, or all, and everything else of the backup. `settings` are those of the client.

    Records keep their partition, order, key, value, headers and time. Their offsets begin at 0 again, and those of
    groups are changed accordingly. If a restore was interrupted, the next one resumes where it stopped. Damaged
    parts of the backup are skipped, and `Restored.left_out` names them.

    Topics that the cluster still has stay as they are, and so do the offsets that groups have committed there. One
    that is empty gets the records and the settings of the backup. Cluster-wide settings would change such topics, so
    only a cluster without topics gets them. With `keep_records`, the topics that come back have no retention.

    Rights may have been revoked since the backup. So ACLs and passwords come back only into a new cluster without
    topics and ACLs, or if `with_rights` is set. See `rights.py`.

    If `with_schemas` is set, the topic of the schema registry comes back too, first and with its offsets. See
    `schema_log.py`.

    :raises KafkaConfigurationError: there is no backup, a topic has other records already, or a group whose offsets
        would be changed has members; nothing was changed
    :raises IllegalStateError: somebody else has written to a topic meanwhile
    """
    archive = Archive(folder)
    manifest = archive.read()
    if manifest is None:
        raise KafkaConfigurationError(f"{folder} has no backup")
    missing = set(topics) - {topic.name for topic in manifest.topics}
    if missing:
        raise KafkaConfigurationError(f"the backup in {folder} has no topic {', '.join(sorted(missing))}")
    chosen = _chosen(manifest, topics, with_schemas)
    if alone := [each.name for each in manifest.topics if each.name in topics and BINDING in each.settings]:
        raise KafkaConfigurationError(f"{alone[0]} has delayed records, which come back with their topic; name that")
    reading: dict[str, Any] = {"client_id": "klamm-restore", **settings}
    async with AsyncAdmin(**settings) as admin, AsyncConsumer(**reading) as consumer:
        there = {topic.name: topic for topic in await admin.describe_topics()}
        done = {topic.name: await _done(archive, admin, consumer, topic, there.get(topic.name)) for topic in chosen}
        missing = {topic.name for topic in chosen} - there.keys()
        await _check_groups(admin, manifest, missing)
        ladders = await _ladders(admin, manifest, chosen, there)
        checked = [*chosen, *ladders.values()]
        for topic in chosen:
            if any(done[topic.name]):
                await _check_times(archive, admin, topic, done[topic.name])
        restored = Restored(
            incomplete=[topic.name for topic in checked if not topic.is_complete],
            has_old_offsets=any(topic.has_old_offsets for topic in chosen),
            lack_files=[topic.name for topic in checked if archive.lacks_files(topic)],
            may_lack_deletions=[topic.name for topic in chosen if topic.may_lack_deletions],
            left_out=[each.describe(topic.name) for topic in checked for each in archive.damage(topic)],
            manifest_damage=archive.manifest_damage,
        )
        differing = await _differing_settings(admin, manifest)
        is_empty = not topics and not await _may_have_topics(admin, await _in_use(consumer, there))
        is_elsewhere = (await admin.describe_cluster()).cluster_id != manifest.cluster_id
        if with_rights or (is_empty and is_elsewhere):  # first, so that no record is there without its ACLs
            await restore_rights(admin, archive, manifest, restored)
        elif not topics:
            await note_missing_rights(admin, manifest, restored)
        if not is_empty:
            restored.settings_left_out = {} if topics else differing
        else:  # before the topics, or a shorter retention could delete their old records at once
            await restore_cluster_settings(admin, manifest, restored)
        chosen = await _with_lifetime(admin, chosen)
        if keep_records:
            chosen = [replace(topic, settings={**topic.settings, **_NO_RETENTION}) for topic in chosen]
        places: dict[TopicPartition, list[int]] = {}
        cluster = await admin.describe_cluster()
        brokers = len({broker.node_id for broker in cluster.brokers})
        async with AsyncProducer(**settings | _PRODUCER) as producer:
            for topic in chosen:
                keeps_offsets = is_schema_log(archive, topic)
                # A registry refuses a topic that is not compacted, and may be running.
                meanwhile = {
                    name: value for name, value in _WHILE_RESTORING.items() if not keeps_offsets or name != _POLICY
                }
                if topic.name not in there:
                    await admin.create_topics([_new(topic, min(topic.replication_factor, brokers), meanwhile)])
                    if topic.replication_factor > brokers:
                        on_progress(
                            f"{topic.name}: the replication factor is {brokers}, not {topic.replication_factor}: the "
                            "cluster has no more brokers"
                        )
                    afterwards = _final(topic, meanwhile)
                else:
                    afterwards = await _prepare(archive, admin, topic, done[topic.name], meanwhile)
                count = restored.records
                for number in range(topic.partitions):
                    partition = TopicPartition(topic.name, number)
                    saved = archive.partition_of(topic, number).records(skip_damage=True)
                    saved = with_new_origins(saved, places) if _has_dead_letters(topic) else saved
                    records = as_restored(saved, topic.topic_id) if keeps_offsets else saved
                    places[partition] = await _write(records, producer, partition, done[topic.name][number], restored)
                if afterwards:
                    await admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, topic.name, afterwards)])
                if await _loses_records(archive, admin, topic):
                    restored.expired.append(topic.name)
                restored.topics += 1
                on_progress(f"{topic.name}: {restored.records - count} records")
        await _restore_groups(admin, manifest, places, missing, restored)
        if not topics:
            await restore_settings(admin, manifest, restored)
        # After the settings: without its dead-letter topic, a group would drop the records that wait for it.
        await restore_share_groups(admin, manifest.share_groups, places, missing, restored)
        for name, ladder in ladders.items():  # after the groups, because due records arrive at once
            await admin.ensure_delays(name)
            inbox, count = TopicPartition(name + INBOX_SUFFIX, 0), restored.records
            async with AsyncProducer(**settings | _PRODUCER) as producer:
                saved = archive.partition_of(ladder, 0).records(skip_damage=True)
                await _write(saved, producer, inbox, 0, restored, (await consumer.end_offsets([inbox]))[inbox])
            on_progress(f"{name}: {restored.records - count} scheduled records")
        if with_rights or (is_elsewhere and not topics):  # last, because they would slow the restore down
            await restore_quotas(admin, manifest, restored, replaces=with_rights)
        return restored


def _chosen(manifest: Manifest, names: Collection[str], with_schemas: bool) -> list[ArchivedTopic]:
    """Returns the topics to restore: schemas first, so that no record lacks its schema, and dead letters after their
    jobs.
    """
    schemas = [topic for topic in manifest.topics if topic.name == SCHEMAS_TOPIC and with_schemas]
    others = sorted((topic for topic in manifest.topics if topic.name != SCHEMAS_TOPIC), key=_has_dead_letters)
    others = [topic for topic in others if BINDING not in topic.settings]  # see `_ladders`
    return [*schemas, *(topic for topic in others if not names or topic.name in names)]


async def _ladders(
    admin: AsyncAdmin, manifest: Manifest, chosen: list[ArchivedTopic], there: Mapping[str, TopicInfo]
) -> dict[str, ArchivedTopic]:
    """Returns the newest copy of the delayed records of each topic, unless the cluster still has their ladder.

    :raises KafkaConfigurationError: other delayed records wait for the topic
    """
    names, ids = {topic.topic_id: topic.name for topic in chosen}, {str(topic.topic_id) for topic in there.values()}
    by_age = sorted(manifest.topics, key=lambda topic: topic.complete_at or "")
    newest = {names[bound]: each for each in by_age if (bound := each.settings.get(BINDING)) and bound in names}
    ladders = {name: each for name, each in newest.items() if not {each.topic_id, each.settings[BINDING]} <= ids}
    for name in ladders:
        if await admin.count_scheduled([name]) != 0:
            raise KafkaConfigurationError(
                f"delayed records wait for the topic {name} already; delete {name}{INBOX_SUFFIX} and "
                f"{name}{LADDER_SUFFIX} first, or leave it out"
            )
    return ladders


def _has_dead_letters(topic: ArchivedTopic) -> bool:
    return topic.settings.get(TAKES_DEAD_LETTERS, "").strip().lower() == "true"


async def _in_use(consumer: AsyncConsumer, there: Mapping[str, TopicInfo]) -> list[TopicInfo]:
    """Returns the topics that show that the cluster is in use. The empty topic of a registry does not count."""
    partition = TopicPartition(SCHEMAS_TOPIC, 0)
    is_used = SCHEMAS_TOPIC in there and (await consumer.end_offsets([partition]))[partition] > 0
    return [topic for topic in there.values() if is_used or topic.name != SCHEMAS_TOPIC]


def _first_records(archive: Archive, topic: ArchivedTopic) -> Iterator[DecodedRecord | None]:
    for number in range(topic.partitions):
        yield next(archive.partition_of(topic, number).records(skip_damage=True), None)


async def _differing_settings(admin: AsyncAdmin, manifest: Manifest) -> dict[str, str]:
    """The cluster-wide settings of the backup for which this cluster has other values."""
    here = await _broker_settings(admin, "")
    return {name: value for name, value in manifest.settings.items() if here.get(name) != value}


async def _broker_settings(admin: AsyncAdmin, name: str) -> dict[str, str]:
    """:raises ClusterAuthorizationFailedError: the user may not see them"""
    resource = ConfigResource(ConfigResourceType.BROKER, name)
    try:
        return {entry.name: entry.value for entry in (await admin.describe_configs([resource]))[resource]}
    except ClusterAuthorizationFailedError as error:
        raise ClusterAuthorizationFailedError(
            f"{error}. A restore needs the operation DescribeConfigs on the cluster, to see what would delete records"
        ) from None


async def _may_have_topics(admin: AsyncAdmin, visible: Iterable[TopicInfo]) -> bool:
    """True if the cluster has topics, or has ACLs that may hide them from this user."""
    if not all(topic.is_internal for topic in visible):
        return True
    try:
        return bool(await admin.describe_acls())
    except ClusterAuthorizationFailedError:
        return True
    except KafkaError as error:
        if error.error_code is not ErrorCode.SECURITY_DISABLED:
            raise
        return False


async def _with_lifetime(admin: AsyncAdmin, topics: list[ArchivedTopic]) -> list[ArchivedTopic]:
    """Topics get the retention and cleanup policy that they had as their own, if a broker has other defaults."""
    brokers = [broker for broker in (await admin.describe_cluster()).brokers if not broker.fenced]
    defaults = [await _broker_settings(admin, str(broker.broker_id)) for broker in brokers]

    def differing(topic: ArchivedTopic) -> dict[str, str]:
        return {
            name: value
            for name, value in topic.lifetime.items()
            if any(each.get(f"log.{name}") != value for each in defaults)
        }

    return [replace(topic, settings={**differing(topic), **topic.settings}) for topic in topics]


async def _loses_records(archive: Archive, admin: AsyncAdmin, topic: ArchivedTopic) -> bool:
    """True if the topic has already lost its first records again, or they are older or more than it keeps."""
    partitions = [TopicPartition(topic.name, number) for number in range(topic.partitions)]
    resource = ConfigResource(ConfigResourceType.TOPIC, topic.name)
    settings = {entry.name: entry.value for entry in (await admin.describe_configs([resource]))[resource]}
    if "delete" not in settings["cleanup.policy"]:
        return False
    starts = await admin.list_offsets(dict.fromkeys(partitions, EARLIEST))
    if any(start is not None and start.offset for start in starts.values()):
        return True
    retention_ms, retention_bytes = int(settings["retention.ms"]), int(settings["retention.bytes"])
    if any(0 <= retention_bytes < archive.partition_of(topic, each.partition).size_bytes() for each in partitions):
        return True
    firsts = _first_records(archive, topic)
    return retention_ms >= 0 and any(each and each.timestamp < time.time() * 1000 - retention_ms for each in firsts)


async def _check_times(archive: Archive, admin: AsyncAdmin, topic: ArchivedTopic, done: list[int]) -> None:
    """:raises KafkaConfigurationError: the topic lacks records, and would not keep their times"""
    resource = ConfigResource(ConfigResourceType.TOPIC, topic.name)
    settings = {entry.name: entry.value for entry in (await admin.describe_configs([resource]))[resource]}
    if settings.get("message.timestamp.type") == "LogAppendTime" and any(
        sum(1 for _ in archive.partition_of(topic, number).records(skip_damage=True)) > count
        for number, count in enumerate(done)
    ):
        raise KafkaConfigurationError(
            f"the topic {topic.name} has a part of the records, and would give the others the time of today "
            "(LogAppendTime); delete it first, or leave it out"
        )


def _new(topic: ArchivedTopic, replication_factor: int, meanwhile: Mapping[str, str]) -> NewTopic:
    return NewTopic(topic.name, topic.partitions, replication_factor, topic_configs={**topic.settings, **meanwhile})


def _final(topic: ArchivedTopic, meanwhile: Mapping[str, str]) -> dict[str, str | None]:
    return {**dict.fromkeys(meanwhile), **topic.settings}


async def _prepare(
    archive: Archive, admin: AsyncAdmin, topic: ArchivedTopic, done: list[int], meanwhile: Mapping[str, str]
) -> dict[str, str | None]:
    """Makes a topic that exists take the records that it lacks. Returns the settings to change afterwards.

    It gets those of the backup if it is empty, or if an interrupted restore has left it. Otherwise they are not
    touched, not even for a while: after an interruption, nobody would know what they were.
    """
    resource = ConfigResource(ConfigResourceType.TOPIC, topic.name)
    entries = (await admin.describe_configs([resource]))[resource]
    own = {entry.name: entry.value for entry in entries if entry.source == "TOPIC"}
    if meanwhile.items() <= own.items():
        return _final(topic, meanwhile)
    firsts = _first_records(archive, topic)
    if any(done) or all(first is None for first in firsts):
        return {}
    await admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, topic.name, dict(meanwhile))])
    return _final(topic, meanwhile)


async def _done(
    archive: Archive, admin: AsyncAdmin, consumer: AsyncConsumer, topic: ArchivedTopic, there: TopicInfo | None
) -> list[int]:
    """How many records of each partition the cluster has from an earlier restore.

    :raises KafkaConfigurationError: it has other records, or another number of partitions
    """
    if there is None:
        return [0] * topic.partitions
    if len(there.partitions) != topic.partitions:
        raise KafkaConfigurationError(
            f"the topic {topic.name} exists with {len(there.partitions)} partitions, but the backup has "
            f"{topic.partitions}; delete it first, or leave it out"
        )
    if is_schema_log(archive, topic):
        return [await restored_until(archive, consumer, topic, there)]
    if topic.name == SCHEMAS_TOPIC and not any(_first_records(archive, topic)):
        return [0] * topic.partitions  # the backup has no schemas, so those of the cluster are no conflict
    partitions = [TopicPartition(topic.name, number) for number in range(topic.partitions)]
    starts = await admin.list_offsets(dict.fromkeys(partitions, EARLIEST))
    ends = await admin.list_offsets(dict.fromkeys(partitions, LATEST))
    counts = []
    for partition in partitions:
        first, end = starts[partition], ends[partition]
        count = 0 if end is None else end.offset
        records = archive.partition_of(topic, partition.partition)
        if count and (first is None or not await _is_restored(records, consumer, partition, first.offset, count)):
            raise KafkaConfigurationError(
                f"the topic {topic.name} exists and has other records; delete it first, or leave it out"
            )
        counts.append(count)
    return counts


async def _is_restored(
    records: ArchivedPartition, consumer: AsyncConsumer, partition: TopicPartition, start: int, count: int
) -> bool:
    """True if the last record in the cluster is the one at this place in the backup.

    After a restore, retention soon deletes old records again, perhaps all. Then only their number can be compared.
    """
    if start == count:
        return count == sum(1 for _ in records.records(skip_damage=True))
    archived = None
    for place, record in enumerate(records.records(skip_damage=True), start=1):
        if place == count:
            archived = (record.timestamp, record.key, record.value)
            break
    consumer.assign([partition])
    consumer.seek(partition, count - 1)
    for _ in range(_LOOKS):
        for last in (await consumer.poll(timeout_ms=_LOOK_MS, max_records=1)).get(partition, ()):
            return archived == (last.timestamp, last.key, last.value)
        if await consumer.position(partition) >= count:
            return False  # the end of a transaction, which a restore never writes
    raise KafkaTimeoutError(f"the last record of {partition} cannot be read; try again when it has a leader")


async def _write(
    records: Iterable[DecodedRecord | Filler],
    producer: AsyncProducer,
    partition: TopicPartition,
    done: int,
    restored: Restored,
    first_offset: int = 0,
) -> list[int]:
    """Writes the records after the first `done`. Returns the offsets that all of them had, in order."""
    places: list[int] = []
    sent: dict[int, Awaitable[RecordMetadata]] = {}  # by the offset that each must get
    sent_bytes = 0
    for place, record in enumerate(records):
        places.append(record.offset)
        if place >= done:
            sent[first_offset + place] = await producer.send(
                partition.topic, record.value, record.key, record.headers, partition.partition, record.timestamp
            )
            restored.records += not isinstance(record, Filler)
            sent_bytes += len(record.value or b"")
            # The first one shows whether `done` is right.
            if place == done or len(sent) >= _UNCONFIRMED_MAX or sent_bytes >= _UNCONFIRMED_BYTES_MAX:
                await _confirm(producer, partition, sent)
                sent_bytes = 0
    await _confirm(producer, partition, sent)
    return places


async def _confirm(
    producer: AsyncProducer, partition: TopicPartition, sent: dict[int, Awaitable[RecordMetadata]]
) -> None:
    """Looks at each record, and forgets them: later ones are written even if an earlier one was refused.

    :raises KafkaError: one was not written
    :raises IllegalStateError: one is at another offset, so records may be doubled, and those of groups would be wrong
    """
    await producer.flush()
    for place, each in sent.items():
        try:
            offset = (await each).offset
        except KafkaError as error:
            advice = "run the command again, and delete the topic first if it then says so"
            raise error_for(error.error_code, f"{partition} is not complete: {error}; {advice}") from error
        if offset not in (place, NONE_ID):
            raise IllegalStateError(
                f"record {place} of {partition} has got the offset {offset}: a producer writes there, or records of an "
                "interrupted restore were not committed yet; stop producers, delete the topic, and run this again"
            )
    sent.clear()


async def _check_groups(admin: AsyncAdmin, manifest: Manifest, topics: Collection[str]) -> None:
    """:raises KafkaConfigurationError: a group with offsets in one of these topics has members"""
    saved: dict[str, Sequence[Sequence[Any]]] = {**manifest.groups, **manifest.share_groups}
    wanted = [group_id for group_id, rows in saved.items() if any(row[0] in topics for row in rows)]
    known = {listing.group_id for listing in await admin.list_consumer_groups(complete=bool(wanted))}
    described = await admin.describe_consumer_groups([group_id for group_id in wanted if group_id in known])
    busy = sorted(group_id for group_id, group in described.items() if group.members)
    if busy:
        raise KafkaConfigurationError(
            f"consumers of {', '.join(busy)} are running, so the offsets of these groups cannot be restored; stop them "
            "first"
        )


async def _restore_groups(
    admin: AsyncAdmin,
    manifest: Manifest,
    places: dict[TopicPartition, list[int]],
    missing: Collection[str],
    restored: Restored,
) -> None:
    """Restores committed offsets. Each becomes the number of records before it. Only the offsets in `missing` topics
    replace those that a group already has.
    """
    for group_id, rows in manifest.groups.items():
        offsets = {
            TopicPartition(topic, partition): bisect_left(places[TopicPartition(topic, partition)], offset)
            for topic, partition, offset in rows
            if TopicPartition(topic, partition) in places
        }
        if any(partition.topic not in missing for partition in offsets):
            committed = await admin.list_consumer_group_offsets(group_id)
            offsets = {
                each: offset for each, offset in offsets.items() if each.topic in missing or each not in committed
            }
        if offsets:
            await admin.alter_consumer_group_offsets(group_id, offsets)
            restored.groups += 1
