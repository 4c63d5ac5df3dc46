"""Copies the offsets of consumer groups and share groups, and the settings of groups.

An offset only moves forward, because the group may already run on Klamm. It never passes the end of the copy: there it
would be out of range, and a smaller one would make the group read records twice. So it waits for the records.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping

from ..client.queue_settings import TOPICS, safe_to_copy, unknown_author_warning
from ..client.structs import ConfigResource, ConfigResourceType, OffsetAndMetadata
from ..cluster.group_settings import AUTHOR_KEYS, queue_topics
from ..proto.errors import KafkaError, NonEmptyGroupError
from ..proto.identifiers import TopicPartition
from .source import SourceGroup
from .survey import Migration
from .target import NOTES, PROMOTIONS

_Offsets = dict[TopicPartition, OffsetAndMetadata]


def source_groups(migration: Migration, topics: Collection[str], *, final: bool = False) -> list[SourceGroup]:
    """Returns the groups of `Source.groups`, sorted by name and without the notes of a migration into the source."""
    if not topics:
        return []
    source = migration.source
    groups = source.patiently(lambda: source.groups(topics, final=final))
    ordinary = [group for group in groups if group.name not in (NOTES, PROMOTIONS)]
    return sorted(ordinary, key=lambda group: group.name)


def behind(group: SourceGroup, ours: Mapping[TopicPartition, int]) -> _Offsets:
    """Returns the offsets of a group that Klamm has not reached. Pure."""
    return {partition: theirs for partition, theirs in group.offsets.items() if ours.get(partition, -1) < theirs.offset}


class GroupCopy:
    """Keeps the offsets of groups on Klamm up to date with those at the source."""

    def __init__(self, migration: Migration) -> None:
        self._migration = migration
        # A busy group is always ahead of a copy that lags, so each offset is kept until the records have arrived.
        self._waiting: dict[str, _Offsets] = {}  # by group

    def copy(self, ends: Mapping[TopicPartition, int]) -> str:
        """Copies the offsets whose records have arrived. Returns what Klamm has refused, or "".

        :param ends: the end offset of each partition's copy
        """
        waited = self._waiting
        self._waiting = {}
        refusals = []
        for group in source_groups(self._migration, {partition.topic for partition in ends}):
            due = self._due_offsets(group, ends, waited.get(group.name, {}))
            if not due:
                continue
            try:
                self._store(group, due)
            except NonEmptyGroupError:  # it already runs on Klamm. A promotion checks that it is not behind
                continue
            except KafkaError as error:
                refusals.append(f"{group.name}: {error}")
        return "; ".join(refusals)

    def _due_offsets(self, group: SourceGroup, ends: Mapping[TopicPartition, int], waited: _Offsets) -> _Offsets:
        """Returns the offsets of a group that can be stored now, and remembers those that must wait.

        :param waited: the offsets that had to wait in the previous call
        """
        ours = self._migration.target.offsets_of(group.name, is_share_group=group.is_share_group)
        due = {}
        waiting = {}
        for partition, newest in behind(group, ours).items():
            end = ends.get(partition, -1)
            older = min(waited.get(partition, newest), newest)  # the group may have gone back at the source
            if newest.offset <= end:
                due[partition] = newest
            elif older.offset <= end:
                waiting[partition] = newest
                if older.offset > ours.get(partition, -1):
                    due[partition] = older
            else:
                waiting[partition] = older
        self._waiting[group.name] = waiting
        return due

    def _store(self, group: SourceGroup, offsets: _Offsets) -> None:
        admin = self._migration.target.admin
        if group.is_share_group:
            start_offsets = {partition: start.offset for partition, start in offsets.items()}
            admin.alter_share_group_offsets(group.name, start_offsets)
        else:
            admin.alter_consumer_group_offsets(group.name, offsets)


def group_settings(migration: Migration) -> dict[str, dict[str, str]]:
    """Returns the settings of the source's groups, without their authors."""
    by_group = migration.source.patiently(migration.source.group_settings)
    return {
        group: {key: value for key, value in settings.items() if key not in AUTHOR_KEYS.values()}
        for group, settings in by_group.items()
    }


def copy_group_settings(migration: Migration, warn: Callable[[str], object]) -> str:
    """Copies the settings of the groups that have none on Klamm, with their authors.

    The other groups get only the topics that were added to their queues. Returns what Klamm has refused, or "".
    """
    theirs = migration.source.patiently(migration.source.group_settings)
    if not theirs:
        return ""
    admin = migration.target.admin
    configured = {resource.name for resource in admin.list_config_resources([ConfigResourceType.GROUP])}
    missing = {group: settings for group, settings in theirs.items() if group not in configured}
    queues = [group for group, settings in theirs.items() if group in configured and settings.get(TOPICS)]
    for group, ours in migration.target.settings(ConfigResourceType.GROUP, queues).items():
        our_topics = set(queue_topics(group, ours[TOPICS])) if ours.get(TOPICS) else set()
        if our_topics < set(queue_topics(group, theirs[group][TOPICS])):
            missing[group] = {key: theirs[group][key] for key in (TOPICS, AUTHOR_KEYS[TOPICS]) if key in theirs[group]}

    refusals = []
    for group in sorted(missing):
        try:
            admin.alter_configs([ConfigResource(ConfigResourceType.GROUP, group, safe_to_copy(missing[group]))])
            if warning := unknown_author_warning(group, missing[group]):
                warn(warning)
        except KafkaError as error:
            refusals.append(str(error))
    return "; ".join(refusals)
