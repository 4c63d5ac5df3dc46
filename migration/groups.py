"""Copies the offsets of consumer groups and share groups, and the settings of groups.

An offset only moves forward, because the group may already run on Klamm. It never passes the end of the copy: there it
would be out of range, and a smaller one would make the group read records twice. So it waits for the records.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from ..client.structs import ConfigResource, ConfigResourceType, OffsetAndMetadata
from ..cluster.group_settings import AUTHOR_KEYS
from ..proto.errors import KafkaError, NonEmptyGroupError
from ..proto.identifiers import TopicPartition
from .source import SourceGroup
from .survey import Migration
from .target import NOTES, PROMOTIONS


def source_groups(migration: Migration, topics: Collection[str], *, final: bool = False) -> list[SourceGroup]:
    """Like `Source.groups`, but without the notes of a migration into the source."""
    found = migration.source.patiently(lambda: migration.source.groups(topics, final=final)) if topics else []
    return sorted((each for each in found if each.name not in (NOTES, PROMOTIONS)), key=lambda each: each.name)


def behind(group: SourceGroup, ours: Mapping[TopicPartition, int]) -> dict[TopicPartition, OffsetAndMetadata]:
    """Returns the offsets of a group that Klamm has not reached. Pure."""
    return {name: each for name, each in group.offsets.items() if ours.get(name, -1) < each.offset}


class GroupCopy:
    """Copies offsets again and again."""

    def __init__(self, migration: Migration) -> None:
        self._migration = migration
        # A busy group is always ahead of a copy that lags, so each offset is kept until the records have arrived.
        self._waiting: dict[tuple[str, TopicPartition], OffsetAndMetadata] = {}

    def copy(self, ends: Mapping[TopicPartition, int]) -> str:
        """Takes the ends of the copies. Returns what Klamm has refused, or ""."""
        admin, refused = self._migration.target.admin, []
        waiting, self._waiting = self._waiting, {}
        for group in source_groups(self._migration, {name.topic for name in ends}):
            ours = self._migration.target.offsets_of(group.name, is_share_group=group.is_share_group)
            due = {}
            for name, newest in behind(group, ours).items():
                older = min(waiting.get((group.name, name), newest), newest)
                reached = [each for each in (older, newest) if ours.get(name, -1) < each.offset <= ends.get(name, -1)]
                if reached:
                    due[name] = reached[-1]
                if newest not in reached:
                    self._waiting[group.name, name] = older if older.offset > ends.get(name, -1) else newest
            try:
                if due and group.is_share_group:
                    admin.alter_share_group_offsets(group.name, {name: each.offset for name, each in due.items()})
                elif due:
                    admin.alter_consumer_group_offsets(group.name, due)
            except NonEmptyGroupError:  # it has moved. A promotion checks that it is not behind
                continue
            except KafkaError as error:
                refused.append(f"{group.name}: {error}")
        return "; ".join(refused)


def group_settings(migration: Migration) -> dict[str, dict[str, str]]:
    """Returns those of the source, without the ones that only a cluster itself may set."""
    found = migration.source.patiently(migration.source.group_settings)
    return {name: {key: own[key] for key in own.keys() - AUTHOR_KEYS.values()} for name, own in found.items()}


def copy_group_settings(migration: Migration) -> str:
    """A group that has settings on Klamm keeps them. Returns what Klamm has refused, or ""."""
    admin, refused = migration.target.admin, []
    theirs = group_settings(migration)
    ours = admin.list_config_resources([ConfigResourceType.GROUP]) if theirs else []
    for name in sorted(theirs.keys() - {each.name for each in ours}):
        try:
            admin.alter_configs([ConfigResource(ConfigResourceType.GROUP, name, theirs[name])])
        except KafkaError as error:
            refused.append(str(error))
    return "; ".join(refused)
