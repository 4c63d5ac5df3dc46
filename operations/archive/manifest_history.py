"""Joins what a backup sees with the manifest of the earlier ones."""

from collections.abc import Collection, Mapping
from dataclasses import replace
from itertools import chain, count
from typing import Any, Final

from ...client.structs import TopicInfo
from .cut import Commits, Logs
from .manifest import ArchivedTopic, Manifest
from .share_groups import ShareRow

_STEM_MAX: Final = 200
"""Names of topics have at most 249 characters, and those of files 255."""


def _created_again(before: Manifest, topics: list[TopicInfo]) -> dict[str, str]:
    """Returns new names for the topics of earlier backups that have since been deleted and created again."""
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


def with_new_names(
    before: Manifest | None, topics: list[TopicInfo], truncated: Collection[str]
) -> tuple[Manifest | None, dict[str, str]]:
    """Renames the saved topics whose names now belong to other topics. Returns the manifest, and the new names.

    :param truncated: the ids of topics that have lost saved records. Their copies count as other topics too.
    """
    if before is None:
        return None, {}
    earlier = [replace(topic, topic_id="") if topic.topic_id in truncated else topic for topic in before.topics]
    names = _created_again(replace(before, topics=earlier), topics)
    renamed = replace(
        before,
        topics=[
            replace(topic, name=names[topic.name], is_deleted=True) if topic.name in names else topic
            for topic in earlier
        ],
        groups={
            group: [(names.get(topic, topic), partition, offset) for topic, partition, offset in rows]
            for group, rows in before.groups.items()
        },
        offset_metadata={
            group: [(names.get(topic, topic), partition, text) for topic, partition, text in rows]
            for group, rows in before.offset_metadata.items()
        },
        share_groups={
            group: [(names.get(row[0], row[0]), *row[1:]) for row in rows]
            for group, rows in before.share_groups.items()
        },
    )
    return renamed, names


def with_deletions(before: Manifest, names: Collection[str]) -> Manifest:
    """Marks the saved topics that are not among `names`, which are all that the cluster has."""
    topics = [topic if topic.name in names else replace(topic, is_deleted=True) for topic in before.topics]
    return replace(before, topics=topics)


def folders_of(before: Manifest | None, topics: list[TopicInfo]) -> dict[str, str]:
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


def with_earlier(before: Manifest | None, now: Manifest, logs: Mapping[str, Logs]) -> Manifest:
    """Returns the manifest with which a backup begins. It still has the offsets of earlier backups.

    It keeps the topics that this one does not have: they were deleted, or not asked for. Their records are still in the
    directory, and somebody may want them back.
    """
    before = before or replace(now, topics=[])
    names = {topic.name for topic in now.topics}
    earlier = {topic.folder: topic for topic in before.topics}
    topics = [topic for topic in before.topics if topic.name not in names]
    for topic in now.topics:
        continued = _continued(earlier.get(topic.folder), topic)
        topics.append(with_logs(continued, logs[topic.name]) if topic.name in logs else continued)
    return replace(
        now,
        topics=sorted(topics, key=_name),
        groups=before.groups,
        offset_metadata=before.offset_metadata,
        share_groups=before.share_groups,
    )


def with_logs(topic: ArchivedTopic, logs: Logs) -> ArchivedTopic:
    """Notes where the logs begin, and from where their files may lack a transaction. Save it before writing them."""
    starts = [*topic.start_offsets, *[0] * (topic.partitions - len(topic.start_offsets))]
    open_from = dict(topic.open_from)
    for (_, number), log in logs.items():
        starts[number] = log.start
        if log.stable < log.end:
            open_from[str(number)] = min(log.stable, open_from.get(str(number), log.stable))
    return replace(topic, start_offsets=starts, open_from=open_from)


def with_offsets(
    manifest: Manifest,
    names: Collection[str],
    commits: Commits,
    share_groups: Mapping[str, list[ShareRow]],
) -> Manifest:
    """Replaces what groups have stored for the topics with these names."""
    return replace(
        manifest,
        topics=[replace(topic, has_old_offsets=False) if topic.name in names else topic for topic in manifest.topics],
        groups=_with_earlier_rows(manifest.groups, commits.offsets, names),
        offset_metadata=_with_earlier_rows(manifest.offset_metadata, commits.metadata, names),
        share_groups=_with_earlier_rows(manifest.share_groups, share_groups, names),
    )


def _with_earlier_rows[Row: tuple[Any, ...]](
    before: Mapping[str, list[Row]], now: Mapping[str, list[Row]], renewed: Collection[str]
) -> dict[str, list[Row]]:
    """Returns the rows that groups have stored. Each row begins with its topic."""
    groups = {group: [row for row in rows if row[0] not in renewed] for group, rows in before.items()}
    for group, rows in now.items():
        groups[group] = sorted([*groups.get(group, ()), *(row for row in rows if row[0] in renewed)])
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
        stale_partitions=before.stale_partitions,
        fresh_copies=before.fresh_copies,
        file_ends=before.file_ends,
        lost=before.lost,
        open_from=before.open_from,
        has_unmarked_retries=before.has_unmarked_retries,
    )


def _name(topic: ArchivedTopic) -> str:
    return topic.name
