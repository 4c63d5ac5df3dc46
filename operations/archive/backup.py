"""Copies a cluster into a directory. The next backup into the same one adds only what is new."""

import zlib
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from itertools import chain
from pathlib import Path
from typing import Any, Final

from ...base.wording import count_of
from ...client.admin import AsyncAdmin
from ...client.arguments import WITH_RETRIES
from ...client.async_consumer import AsyncConsumer
from ...client.structs import SCHEMAS_TOPIC, ConfigEntry, ConfigResource, ConfigResourceType, TopicInfo
from ...proto.copies import COPY_OF, RESTORE_PREFIX
from ...proto.cuts_pb2 import TakeCutResponse
from ...proto.delays import BINDING
from ...proto.errors import (
    ClusterAuthorizationFailedError,
    ErrorCode,
    GroupAuthorizationFailedError,
    KafkaConfigurationError,
    KafkaError,
    UnknownTopicOrPartitionError,
)
from .archive import Archive
from .comparison import compare
from .copied import Copied
from .cut import Commits, Logs, commits_in, logs_in, take_cut
from .manifest import LIFETIME_SETTINGS, ArchivedTopic, Manifest
from .manifest_history import folders_of, with_deletions, with_earlier, with_new_names, with_offsets
from .reader import Reader
from .settings import read_group_settings
from .share_groups import ShareRow, read_share_group
from .topic_copier import TopicCopier
from .topic_watch import DELETED, TopicWatch

READING: Final[dict[str, Any]] = {"isolation_level": "read_committed", "auto_offset_reset": "none", **WITH_RETRIES}
"""No automatic offset reset: a consumer that jumped to another offset would silently leave records out."""
_READING_UNCOMMITTED: Final[dict[str, Any]] = READING | {"isolation_level": "read_uncommitted"}
_EVERYWHERE: Final = ConfigResource(ConfigResourceType.BROKER, "")
_THROTTLED: Final = ".replication.throttled."
_PERMISSIONS: Final = (
    "A backup needs the operations Describe and DescribeConfigs on the cluster, Read and DescribeConfigs on all "
    "topics, and Describe and DescribeConfigs on all groups"
)

type _Described = Mapping[ConfigResource, list[ConfigEntry]]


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

    Records and committed offsets are those of one cut (`cut.py`). If a topic cannot be copied, the others are, and
    `Copied.skipped` names it. One that is deleted during the backup counts only if `topics` names it. The offsets are
    saved last, and only if the backup has the records that were committed with them. If `with_schemas` is set, the
    topic of the schema registry is copied too.

    :raises KafkaError: the cluster does not answer, its topics are not those of the cut, or the user may not see its
        settings
    :raises KafkaConfigurationError: the directory has something else, also topics that `topics` leaves out, or another
        backup writes to it
    """
    archive = Archive(folder)
    on_disk = before = archive.read()
    if before is None:
        archive.check_empty()
    async with (
        AsyncAdmin(**settings) as admin,
        AsyncConsumer(**settings | READING) as consumer,
        AsyncConsumer(**settings | _READING_UNCOMMITTED) as uncommitted,
    ):
        cluster = await admin.describe_cluster()
        if before is not None and before.cluster_id != cluster.cluster_id:
            raise KafkaConfigurationError(
                f"{folder} has a backup of another cluster, {before.cluster_id}. If this cluster has replaced that "
                "one, keep the backup, and choose a new directory"
            )
        copied = Copied(manifest_damage=archive.manifest_damage)
        if topics:
            await admin.describe_topics(topics)  # raises for a wrong name, which could later pass for a deletion
        cut, share_groups = await _cut(admin, copied)
        cut_time = datetime.now(UTC).isoformat(timespec="seconds")
        watch = TopicWatch(admin, cut)
        visible = await watch.list_topics()
        wanted, sources = _chosen(visible, topics, with_schemas)
        described = await _settings(watch, wanted)
        copied.deleted = [topic.name for topic in wanted if _resource(topic) not in described]
        visible = [topic for topic in visible if topic.name not in copied.deleted]
        chosen = _copyable(wanted, described, copied)
        hidden_topics = cluster.hidden_topics.total if cut is None else cut.hidden_topics
        if topics and before is not None:
            _check_none_left_behind(folder, before, topics, visible, may_be_hidden=hidden_topics > 0)
        reader = Reader(admin, consumer, uncommitted)
        logs, unreadable = await _logs(reader, watch, [*chain.from_iterable(sources.values()), *chosen])

        comparable = [topic for topic in chosen if not topic.delays_for and topic.name in logs]
        truncated, unchecked = await compare(archive, before, uncommitted, comparable, logs, watch)
        before, copied.renamed = with_new_names(before, chosen, truncated)
        if not topics:
            copied.hidden_topics = hidden_topics
            copied.hidden_groups = 0 if cut is None else cut.hidden_groups
            if before is not None and not copied.hidden_topics:
                before = with_deletions(before, {topic.name for topic in visible})
        now = await _describe(
            admin, cluster.cluster_id, cut_time, chosen, described, folders_of(before, chosen), copied
        )
        now = await _with_group_settings(admin, now, before, copied)
        manifest = with_earlier(
            before, now, {topic.name: logs[topic.name] for topic in comparable if topic.name not in unchecked}
        )
        credentials = await admin.export_scram_credentials(manifest.users) if with_credentials else []
        archive.create()
        with archive.lock():
            if archive.read() != on_disk:
                raise KafkaConfigurationError(f"another backup has just written to {folder}; try again")
            if with_credentials:
                archive.write_credentials(credentials)
            archive.write(manifest)  # before the records: a backup that is interrupted can be restored, and goes on
            copier = TopicCopier(archive, manifest, reader, logs, unreadable | unchecked, copied, watch, before)
            await copier.copy_all(chosen, sources, on_progress)
            chosen = [topic for topic in chosen if topic.name not in copied.deleted]
            if cut is None:
                archive.write(copier.manifest)
            else:
                commits = commits_in(cut, chosen)
                await copier.check_processed(commits.offsets)
                archive.write(_with_offsets_if_safe(copier, chosen, commits, share_groups, copied))
        existing = {topic.name for topic in visible}.difference(copied.deleted)
        copied.skipped += [f"{name}: {DELETED}" for name in sorted(set(topics) - existing)]
        copied.passwords = len({credential.user for credential in credentials})
        return copied


async def _cut(admin: AsyncAdmin, copied: Copied) -> tuple[TakeCutResponse | None, dict[str, list[ShareRow]]]:
    """Returns a cut, and the progress of share groups just before it, so that no job is done without its results.

    The cut is None if the cluster cannot take one now. The records are then still worth copying.
    """
    try:
        listings = await admin.list_share_groups(complete=True)
        share_groups = {listing.group_id: await read_share_group(admin, listing.group_id) for listing in listings}
        return await take_cut(admin), share_groups
    except ClusterAuthorizationFailedError as error:
        raise _with_advice(error) from None
    except KafkaError as error:
        await admin.check_connection()  # raises if the whole cluster is gone
        copied.skipped.append(f"the offsets of groups: {error}")
        return None, {}


def _check_none_left_behind(
    folder: Path, before: Manifest, names: Collection[str], visible: list[TopicInfo], *, may_be_hidden: bool
) -> None:
    """Checks that a backup of these topics leaves no other at an earlier cut, where it could lack their results.

    :raises KafkaConfigurationError: the directory has another topic that the cluster may still have
    """
    ids = {str(topic.topic_id) for topic in visible}
    named = {*names, SCHEMAS_TOPIC}
    others = [
        topic.name
        for topic in before.topics
        if topic.name not in named and BINDING not in topic.settings and not topic.is_deleted
        if may_be_hidden or topic.topic_id in ids
    ]
    if others:
        more = f" and {count_of(len(others) - 1, 'other topic')}" if others[1:] else ""
        raise KafkaConfigurationError(
            f"{folder} also has {others[0]}{more}. A backup of only some of its topics would separate offsets from "
            "their results. Name them all, leave out --topic, or choose another directory"
        )


def _with_offsets_if_safe(
    copier: TopicCopier,
    topics: list[TopicInfo],
    commits: Commits,
    share_groups: Mapping[str, list[ShareRow]],
    copied: Copied,
) -> Manifest:
    """Returns the final manifest. It keeps the earlier offsets if the new ones could be ahead of their results."""
    if (copier.lacks_results or copied.hidden_topics) and (commits.offsets or any(share_groups.values())):
        copied.skipped.append("the offsets of groups: they would be ahead of the records that are missing")
        return copier.manifest
    return with_offsets(copier.manifest, {topic.name for topic in topics}, commits, share_groups)


def _with_advice(error: ClusterAuthorizationFailedError) -> ClusterAuthorizationFailedError:
    return ClusterAuthorizationFailedError(f"{error}. {_PERMISSIONS}")


async def _logs(
    reader: Reader, watch: TopicWatch, topics: list[TopicInfo]
) -> tuple[dict[str, Logs], dict[str, KafkaError]]:
    """Returns what to copy of each topic, and why that is unknown for others. Inboxes and ladders must come first."""
    logs = {} if watch.cut is None else logs_in(watch.cut, (topic for topic in topics if not topic.is_internal))
    # A record may be younger than the cut's end of the schemas, because each broker notes its own ends.
    logs.pop(SCHEMAS_TOPIC, None)
    errors = {}
    for topic in topics:
        if topic.name not in logs:
            try:
                async with watch.until_deleted(topic):
                    logs[topic.name] = await reader.current_logs(topic)
            except KafkaError as error:
                await reader.admin.check_connection()
                errors[topic.name] = error
    return logs, errors


def _chosen(
    visible: list[TopicInfo], names: Collection[str], with_schemas: bool
) -> tuple[list[TopicInfo], dict[str, list[TopicInfo]]]:
    """Returns the topics to copy, and the inbox and the ladder of each. The ladder stands for both, and comes just
    before its topic. The schemas come last, so that the backup has the schema of each of its records.
    """
    names = {*names, SCHEMAS_TOPIC} if names else {topic.name for topic in visible if not topic.is_internal}
    topics = [topic for topic in visible if topic.name in names]
    mains = {topic.main_topic for topic in topics}
    sources = defaultdict(list)
    for topic in visible:
        if topic.delays_for and topic.main_topic in mains:
            sources[topic.main_topic].append(topic)
    wanted = [delay_topics[-1] for delay_topics in sources.values()]
    wanted += [topic for topic in topics if not topic.delays_for and (with_schemas or topic.name != SCHEMAS_TOPIC)]
    return sorted(wanted, key=lambda topic: (topic.name == SCHEMAS_TOPIC, topic.main_topic)), sources


def _resource(topic: TopicInfo) -> ConfigResource:
    return ConfigResource(ConfigResourceType.TOPIC, topic.name)


async def _settings(watch: TopicWatch, topics: list[TopicInfo]) -> _Described:
    """Returns the cluster-wide settings, and those of the topics that still exist."""
    while True:
        try:
            return await watch.admin.describe_configs([_EVERYWHERE, *map(_resource, topics)])
        except ClusterAuthorizationFailedError as error:
            raise _with_advice(error) from None
        except UnknownTopicOrPartitionError:
            ids = {topic.topic_id for topic in await watch.list_topics()}
            if all(topic.topic_id in ids for topic in topics):
                raise
            topics = [topic for topic in topics if topic.topic_id in ids]


def _copyable(topics: list[TopicInfo], described: _Described, copied: Copied) -> list[TopicInfo]:
    """Returns the topics that still exist, without those that a restore is filling.

    A part of a topic must not count as complete, or take the name of its complete copy in the backup.
    """
    copyable = []
    for topic in topics:
        entries = described.get(_resource(topic))
        if entries is None:
            continue
        if any(entry.name == COPY_OF and entry.value.startswith(RESTORE_PREFIX) for entry in entries):
            copied.skipped.append(f"{topic.name}: its restore is not finished; run `klamm restore` again")
        else:
            copyable.append(topic)
    return copyable


async def _describe(
    admin: AsyncAdmin,
    cluster_id: str,
    time: str,
    topics: list[TopicInfo],
    described: _Described,
    folders: Mapping[str, str],
    copied: Copied,
) -> Manifest:
    """Returns the cluster as it is now, without the offsets of groups."""
    for entry in described[_EVERYWHERE]:
        if entry.is_sensitive and entry.source == "CLUSTER":
            copied.secret_settings.append(entry.name)
    return Manifest(
        cluster_id=cluster_id,
        time=time,
        topics=[
            ArchivedTopic(
                topic.name,
                str(topic.topic_id),
                len(topic.partitions),
                len(topic.partitions[0].replicas),
                _changed(described[resource], "TOPIC"),
                folders[topic.name],
                is_complete=False,
                has_old_offsets=True,
                lifetime={entry.name: entry.value for entry in described[resource] if entry.name in LIFETIME_SETTINGS},
                stamp=zlib.crc32(f"{topic.topic_id}/{folders[topic.name]}".encode()) >> 1,
            )
            for topic, resource in zip(topics, map(_resource, topics), strict=True)
        ],
        settings=_changed(described[_EVERYWHERE], "CLUSTER"),
        acls=await _acls(admin),
        quotas=[quota._asdict() for quota in await admin.describe_client_quotas()],
        users=sorted({credential.user for credential in await admin.describe_user_scram_credentials()}),
        hidden_topics=copied.hidden_topics,
        hidden_groups=copied.hidden_groups,
    )


async def _with_group_settings(admin: AsyncAdmin, now: Manifest, before: Manifest | None, copied: Copied) -> Manifest:
    """Adds the settings of groups. If the user may not see them, those of the previous backup are kept."""
    try:
        return replace(now, group_settings=await read_group_settings(admin))
    except GroupAuthorizationFailedError as error:
        copied.skipped.append(f"the settings of groups: {error}")
        return now if before is None else replace(now, group_settings=before.group_settings)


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
