"""Brings a backup into a cluster: topics with their records, offsets of groups, settings, rules, quotas and users."""

import time
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace
from datetime import datetime
from pathlib import Path
from typing import Any, Final

from ...base.escaping import listed
from ...client.admin import AsyncAdmin
from ...client.async_consumer import AsyncConsumer
from ...client.queue_settings import DEAD_LETTER_TOPIC
from ...client.structs import SCHEMAS_TOPIC, ConfigResource, ConfigResourceType, TopicInfo
from ...proto.delays import BINDING, INBOX_SUFFIX, LADDER_SUFFIX
from ...proto.errors import ClusterAuthorizationFailedError, KafkaConfigurationError
from ...proto.identifiers import TopicPartition
from ...proto.queues import KEEPS_JOBS
from ...proto.restores import keeps_more
from .archive import Archive
from .backup import READING
from .expiry import expiry_of
from .former_queues import expiring_dead_letter_topics, unmarked_job_topics
from .group_offsets import describe_moves, restore_consumer_groups
from .manifest import ArchivedTopic, Manifest
from .permissions import has_acls, note_missing_permissions, restore_permissions, restore_quotas
from .refusals import early_clock, emptied_topics, lost_acls, lost_replicas
from .restore_target import examine_target
from .restored import Expiry, Restored
from .saved_topic import SavedTopic
from .settings import mark_job_topic, restore_cluster_settings, restore_settings, settings_of_readers
from .share_groups import restore_share_groups
from .topic_restore import TopicRestore

_NO_RETENTION: Final = {"retention.bytes": "-1", "retention.ms": "-1"}


async def restore(
    folder: Path,
    topics: Collection[str] = (),
    on_progress: Callable[[str], None] = lambda _: None,
    *,
    keep_records: bool = False,
    with_permissions: bool = False,
    with_schemas: bool = True,
    with_deleted: bool = False,
    without_acls: bool = False,
    fewer_replicas: bool = False,
    use_backup_time: bool = False,
    allow_expiry: bool = False,
    **settings: Any,
) -> Restored:
    """Brings back these topics, or all, and everything else of the backup. `settings` are those of the client.

    Records keep their partition, offset, key, value, headers and time. A topic is read-only until it has them all, and
    if a restore is interrupted, the next one resumes at its end. Damaged parts of the backup are skipped, and
    `Restored.left_out` names them. New records continue at `Restored.ends` (see `proto/restores.py`).

    Topics that the cluster still has stay as they are, and so do the offsets that groups have committed there. One
    that is empty gets the records and the settings of the backup. Cluster-wide settings would change such topics, so
    only a cluster without topics gets them. With `keep_records`, the topics that come back have no retention.
    Otherwise `Restored.expiring` counts what it deletes.

    Permissions may have been revoked since the backup. So ACLs and passwords come back only into a new cluster without
    topics and ACLs, or if `with_permissions` is set. See `permissions.py`.

    If `with_schemas` is set, the topic of the schema registry comes back too, before the others.

    Without `topics` and `with_deleted`, topics and records that the last backup saw as deleted are left out, and
    `Restored.deleted` names them. `Restored.moved` names the groups that had not read them. Deleted records cannot be
    added to a topic that exists: `Restored.lack_oldest` names those topics.

    `without_acls`, `fewer_replicas`, `use_backup_time` and `allow_expiry` each accept a reason in `refusals.py`.

    :raises KafkaConfigurationError: there is no backup, one of those reasons applies, a topic has other records
        already, or a group whose offsets would be changed has members; nothing was changed, unless the topic got those
        records during the restore
    """
    archive = Archive(folder)
    manifest = archive.read()
    if manifest is None:
        raise KafkaConfigurationError(f"{folder} has no backup")
    missing = set(topics) - {topic.name for topic in manifest.topics}
    if missing:
        raise KafkaConfigurationError(f"the backup in {folder} has no topic {', '.join(sorted(missing))}")
    if alone := [topic.name for topic in manifest.topics if topic.name in topics and BINDING in topic.settings]:
        raise KafkaConfigurationError(f"{alone[0]} has delayed records, which come back with their topic; name that")
    with_deleted = with_deleted or bool(topics)
    deleted = [] if with_deleted else _deleted_topics(manifest)
    manifest = replace(manifest, topics=[topic for topic in manifest.topics if with_deleted or not topic.is_deleted])
    not_before_ms = round(datetime.fromisoformat(manifest.time).timestamp() * 1000) if use_backup_time else 0
    reading: dict[str, Any] = {"client_id": "klamm-restore", **settings, **READING}
    async with AsyncAdmin(**settings) as admin, AsyncConsumer(**reading) as consumer:
        there = {topic.name: topic for topic in await admin.describe_topics()}
        names = _with_dead_letter_topics(manifest, topics, there)
        chosen = _chosen(manifest, names, with_schemas)
        cluster = await admin.describe_cluster()
        brokers = len({broker.node_id for broker in cluster.brokers})
        reasons = [] if without_acls else await lost_acls(admin, manifest)
        reasons += (
            () if fewer_replicas else lost_replicas((topic for topic in chosen if topic.name not in there), brokers)
        )
        reasons += () if use_backup_time else early_clock(manifest)
        _refuse(reasons)
        saved_topics = {topic.name: SavedTopic(archive, topic, with_deleted=with_deleted) for topic in chosen}
        parts = {}
        for name, saved in saved_topics.items():
            state = await examine_target(saved, there.get(name), admin, consumer)
            parts[name] = TopicRestore(saved, there.get(name), state, admin)
        missing = {name for name, part in parts.items() if part.is_needed}
        await _check_groups(admin, manifest, missing)
        ladders = await _ladders(admin, manifest, chosen, there)
        checked = [*chosen, *ladders.values()]
        damage = [(topic, saved_topics[topic.name].damage) for topic in chosen]
        damage += [(ladder, archive.damage(ladder)) for ladder in ladders.values()]
        restored = Restored(
            incomplete=[topic.name for topic in checked if not topic.is_complete],
            has_old_offsets=any(topic.has_old_offsets for topic in chosen),
            hidden_topics=0 if topics else manifest.hidden_topics,
            hidden_groups=0 if topics else manifest.hidden_groups,
            lack_files=[topic.name for topic in checked if archive.lacks_files(topic)],
            may_lack_deletions=[name for name, saved in saved_topics.items() if saved.may_lack_deletions],
            left_out=[loss.describe(topic.name) for topic, losses in damage for loss in losses],
            manifest_damage=archive.manifest_damage,
            deleted=[*deleted, *_deleted_records(saved_topics[name] for name in sorted(missing))],
        )
        differing = await _differing_settings(admin, manifest)
        is_empty = not topics and not await _may_have_topics(admin, await _in_use(consumer, there))
        unmarked, dead_letters = unmarked_job_topics(manifest), expiring_dead_letter_topics(manifest)
        if not keep_records:
            filled = [topic for topic in chosen if topic.name in missing and topic.name not in dead_letters]
            restored.expiring = await _expiring(admin, manifest, filled, saved_topics, unmarked, is_empty=is_empty)
            _refuse([] if allow_expiry else [*emptied_topics(restored.expiring)])
        is_elsewhere = cluster.cluster_id != manifest.cluster_id
        if with_permissions or (is_empty and is_elsewhere):  # first, so that no record is there without its ACLs
            await restore_permissions(admin, archive, manifest, restored)
        elif not topics:
            await note_missing_permissions(admin, manifest, restored)
        if not is_empty:
            restored.settings_left_out = {} if topics else differing
        else:  # before the topics, or a shorter retention could delete their old records at once
            await restore_cluster_settings(admin, manifest, restored)
        # A copy has no retention. A topic of jobs stays one until its queues are back to hold their jobs.
        marked = {topic.name for topic in chosen if topic.settings.get(KEEPS_JOBS) == "true"}
        read_by_queues = {row[0] for rows in manifest.share_groups.values() for row in rows}
        with_jobs = sorted(missing & (marked | read_by_queues))
        for topic in await _with_lifetime(admin, chosen, on_progress):
            count = 0
            factor = min(topic.replication_factor, brokers)
            if topic.name not in there and factor < topic.replication_factor:
                why = "the cluster has no more brokers"
                on_progress(f"{topic.name}: the replication factor is {factor}, not {topic.replication_factor}: {why}")
            if topic.name in missing:
                own = {**topic.settings, **(_NO_RETENTION if keep_records else {})}
                if topic.name in dead_letters:
                    own["retention.ms"] = "-1"
                    on_progress(f"{topic.name}: its dead letters no longer expire after 30 days")
                count = await parts[topic.name].run(own, factor)
                if topic.name in unmarked:
                    await mark_job_topic(admin, topic.name, restored)
                if topic.name not in with_jobs:
                    await parts[topic.name].finish(not_before_ms)
            elif with_deleted and topic.name != SCHEMAS_TOPIC and await parts[topic.name].lacks_oldest():
                restored.lack_oldest.append(topic.name)
            if topic.name in missing or parts[topic.name].was_finished:
                restored.ends[topic.name] = saved_topics[topic.name].ends
            if topic.name not in missing and await parts[topic.name].has_expired():
                restored.expired.append(topic.name)
            restored.topics += 1
            restored.records += count
            on_progress(f"{topic.name}: {count} records")
        logs = {partition: log for saved in saved_topics.values() for partition, log in saved.offsets.items()}
        await restore_settings(admin, settings_of_readers(manifest, names), restored)
        # After the settings: without its dead-letter topic, a group would drop the records that wait for it.
        positions = await restore_share_groups(admin, manifest.share_groups, logs, missing, restored)
        for name in with_jobs:
            await parts[name].finish(not_before_ms)
        positions += await restore_consumer_groups(admin, manifest, logs, missing, restored)
        restored.moved = describe_moves(positions, saved_topics)
        for name, ladder in ladders.items():  # after the groups, because due records arrive at once
            runs = archive.scheduled_runs(ladder, manifest.groups_that_read([name]))
            count = await parts[name].send_delayed(runs, settings)
            restored.records += count
            on_progress(f"{name}: {count} scheduled records")
        if with_permissions or (is_elsewhere and not topics):  # last, because they would slow the restore down
            await restore_quotas(admin, manifest, restored, replaces=with_permissions)
        return restored


def _refuse(reasons: list[str]) -> None:
    """Raises a `KafkaConfigurationError` if there are any reasons."""
    if reasons:
        raise KafkaConfigurationError(listed("nothing was restored:", reasons))


async def _expiring(
    admin: AsyncAdmin,
    manifest: Manifest,
    topics: list[ArchivedTopic],
    saved_topics: Mapping[str, SavedTopic],
    unmarked: Collection[str],
    *,
    is_empty: bool,
) -> dict[str, Expiry]:
    """Returns what the retention deletes of each of these topics, without changing the cluster.

    :param unmarked: the topics that the restore marks as topics of jobs
    :param is_empty: True if the cluster gets the cluster-wide settings of the backup
    """
    defaults = [{**here, **(manifest.settings if is_empty else {})} for here in await _defaults_of_brokers(admin)]
    now_ms = time.time_ns() // 1_000_000
    expiring = {}
    for topic in topics:
        marked = replace(topic, settings={**topic.settings, KEEPS_JOBS: "true"}) if topic.name in unmarked else topic
        if expiry := expiry_of(saved_topics[topic.name], marked, manifest, defaults, now_ms):
            expiring[topic.name] = expiry
    return expiring


def _deleted_topics(manifest: Manifest) -> list[str]:
    """Describes the topics that a backup has seen as deleted. A ladder goes without saying if its topic does."""
    kept_ids = {topic.topic_id for topic in manifest.topics if not topic.is_deleted}
    return [
        f"the topic {topic.name}"
        for topic in manifest.topics
        if topic.is_deleted and (BINDING not in topic.settings or topic.settings[BINDING] in kept_ids)
    ]


def _deleted_records(topics: Iterable[SavedTopic]) -> list[str]:
    return [
        f"the records of {partition} before offset {start}"
        for saved in topics
        for partition, start in saved.deleted.items()
    ]


def _with_dead_letter_topics(manifest: Manifest, names: Collection[str], there: Mapping[str, TopicInfo]) -> set[str]:
    """Adds the missing dead-letter topics of these topics' queues, without which brokers refuse their settings."""
    if not names:
        return set()
    needed = {own.get(DEAD_LETTER_TOPIC, "") for own in settings_of_readers(manifest, names).values()}
    present = {name for name, topic in there.items() if not topic.is_copy}  # an interrupted restore leaves a copy
    return {*names, *(needed - present)}


def _chosen(manifest: Manifest, names: Collection[str], with_schemas: bool) -> list[ArchivedTopic]:
    """Returns the topics to restore: schemas first, so that no record lacks its schema. For ladders, see `_ladders`."""
    schemas = [topic for topic in manifest.topics if topic.name == SCHEMAS_TOPIC and with_schemas]
    others = [topic for topic in manifest.topics if topic.name != SCHEMAS_TOPIC and BINDING not in topic.settings]
    return [*schemas, *(topic for topic in others if not names or topic.name in names)]


async def _ladders(
    admin: AsyncAdmin, manifest: Manifest, chosen: list[ArchivedTopic], there: Mapping[str, TopicInfo]
) -> dict[str, ArchivedTopic]:
    """Returns the newest copy of the delayed records of each topic, unless the cluster still has their ladder.

    :raises KafkaConfigurationError: other delayed records wait for the topic
    """
    names = {topic.topic_id: topic.name for topic in chosen}
    ids = {str(topic.topic_id) for topic in there.values()}
    by_age = sorted(manifest.topics, key=lambda topic: topic.complete_at or "")
    newest = {names[bound]: ladder for ladder in by_age if (bound := ladder.settings.get(BINDING)) and bound in names}
    ladders = {
        name: ladder for name, ladder in newest.items() if not {ladder.topic_id, ladder.settings[BINDING]} <= ids
    }
    for name in ladders:
        if await admin.count_scheduled([name]) != 0:
            raise KafkaConfigurationError(
                f"delayed records wait for the topic {name} already; delete {name}{INBOX_SUFFIX} and "
                f"{name}{LADDER_SUFFIX} first, or leave it out"
            )
    return ladders


async def _in_use(consumer: AsyncConsumer, there: Mapping[str, TopicInfo]) -> list[TopicInfo]:
    """Returns the topics that show that the cluster is in use. The empty topic of a registry does not count."""
    partition = TopicPartition(SCHEMAS_TOPIC, 0)
    is_used = SCHEMAS_TOPIC in there and (await consumer.end_offsets([partition]))[partition] > 0
    return [topic for topic in there.values() if is_used or topic.name != SCHEMAS_TOPIC]


async def _differing_settings(admin: AsyncAdmin, manifest: Manifest) -> dict[str, str]:
    """Returns the cluster-wide settings of the backup for which this cluster has other values."""
    here = await _broker_settings(admin, "")
    return {name: value for name, value in manifest.settings.items() if here.get(name) != value}


async def _defaults_of_brokers(admin: AsyncAdmin) -> list[dict[str, str]]:
    brokers = [broker for broker in (await admin.describe_cluster()).brokers if not broker.fenced]
    return [await _broker_settings(admin, str(broker.broker_id)) for broker in brokers]


async def _broker_settings(admin: AsyncAdmin, name: str) -> dict[str, str]:
    """Returns the settings of a broker, or for an empty name those of the whole cluster.

    :raises ClusterAuthorizationFailedError: the user may not see them
    """
    resource = ConfigResource(ConfigResourceType.BROKER, name)
    try:
        return {entry.name: entry.value for entry in (await admin.describe_configs([resource]))[resource]}
    except ClusterAuthorizationFailedError as error:
        raise ClusterAuthorizationFailedError(
            f"{error}. A restore needs the operation DescribeConfigs on the cluster, to see what would delete records"
        ) from None


async def _may_have_topics(admin: AsyncAdmin, visible: Iterable[TopicInfo]) -> bool:
    """Returns True if the cluster has topics, or has ACLs that may hide them from this user."""
    if not all(topic.is_internal for topic in visible):
        return True
    return bool(await has_acls(admin))


async def _with_lifetime(
    admin: AsyncAdmin, topics: list[ArchivedTopic], on_progress: Callable[[str], None]
) -> list[ArchivedTopic]:
    """Returns the topics with their old cleanup policy set where a broker has another default, and with their old
    retention where a broker's default keeps less.

    In a cluster without a bucket, a tiered topic keeps all its records on the disks.
    """
    defaults = await _defaults_of_brokers(admin)

    def is_needed(name: str, value: str) -> bool:
        here = [of_broker[f"log.{name}"] for of_broker in defaults]
        if name in _NO_RETENTION:
            return any(keeps_more(value, default) for default in here)
        return any(value != default for default in here)

    def own(topic: ArchivedTopic) -> dict[str, str]:
        inherited = {name: value for name, value in topic.lifetime.items() if is_needed(name, value)}
        settings = {**inherited, **topic.settings}
        has_bucket = all(of_broker.get("remote.log.storage.system.enable") == "true" for of_broker in defaults)
        if not has_bucket and settings.pop("remote.storage.enable", None) == "true":
            on_progress(f"{topic.name}: it is not tiered here, because the cluster has no bucket")
        return settings

    return [replace(topic, settings=own(topic)) for topic in topics]


async def _check_groups(admin: AsyncAdmin, manifest: Manifest, topics: Collection[str]) -> None:
    """Checks that the offsets of the saved groups can be restored.

    :raises KafkaConfigurationError: a group with offsets in one of these topics has members
    """
    wanted = sorted(manifest.groups_that_read(topics))
    known = {listing.group_id for listing in await admin.list_consumer_groups(complete=bool(wanted))}
    described = await admin.describe_consumer_groups([group_id for group_id in wanted if group_id in known])
    busy = sorted(group_id for group_id, group in described.items() if group.members)
    if busy:
        raise KafkaConfigurationError(
            f"consumers of {', '.join(busy)} are running, so the offsets of these groups cannot be restored; stop them "
            "first. One that was killed counts as running until its session times out, by default after 45 seconds"
        )
