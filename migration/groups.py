"""Copies the offsets of consumer groups and share groups.

An offset moves forward only with a cut (`cuts.py`). It moves back or is deleted as soon as the source's is,
unless its group has gone further on Klamm.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from typing import NamedTuple

from ..client.queue_settings import DEAD_LETTER_TOPIC
from ..client.structs import OffsetAndMetadata
from ..proto.copy_notes import NOTES
from ..proto.errors import GroupSubscribedToTopicError, KafkaError, NonEmptyGroupError
from ..proto.identifiers import TopicPartition
from .ledger import Ledger
from .source import SourceGroup
from .survey import Migration
from .target import Group

type _Offsets = Mapping[TopicPartition, OffsetAndMetadata]
type GroupOffsets = dict[Group, _Offsets]


class Reading(NamedTuple):
    """The offsets of all groups on both sides."""

    theirs: GroupOffsets
    ours: Mapping[Group, Mapping[TopicPartition, int]]


def source_groups(migration: Migration, topics: Collection[str], *, final: bool = False) -> list[SourceGroup]:
    """Returns the groups of `Source.groups`, sorted by name and without the notes of a migration into the source."""
    if not topics:
        return []
    source = migration.source
    groups = source.patiently(lambda: source.groups(topics, final=final))
    ordinary = [group for group in groups if not group.name.startswith(NOTES)]
    return sorted(ordinary, key=lambda group: group.name)


def behind(offsets: _Offsets, ours: Mapping[TopicPartition, int]) -> _Offsets:
    """Returns the offsets of a group that Klamm has not reached. Pure."""
    return {partition: theirs for partition, theirs in offsets.items() if ours.get(partition, -1) < theirs.offset}


class GroupCopy:
    """Keeps the offsets of groups on Klamm equal to those at the source.

    `refusals` has Klamm's errors by group, and `warnings` names the groups that are further on Klamm.
    """

    def __init__(self, migration: Migration, ledger: Ledger) -> None:
        self.refusals: dict[Group, str] = {}
        self.warnings: list[str] = []
        self._migration = migration
        self._ledger = ledger

    def read(self, partitions: Collection[TopicPartition]) -> Reading:
        """Reads Klamm's groups, and then the source's, which therefore are lower only if they have gone back."""
        topics = {partition.topic for partition in partitions}
        ours = self._migration.target.group_offsets()
        groups = source_groups(self._migration, topics)
        theirs = {Group(group.name, group.is_share_group): group.offsets for group in groups}
        return Reading(theirs, ours)

    def users_of(self, topics: Collection[str], reading: Reading) -> set[str]:
        """Returns the groups that have offsets in these topics on either side, or send their dead letters there."""
        if not topics:
            return set()
        users = {group.name for group in source_groups(self._migration, topics)}
        for group, offsets in reading.ours.items():
            if any(partition.topic in topics for partition in offsets):
                users.add(group.name)
        source = self._migration.source
        for name, settings in source.patiently(source.group_settings).items():
            if settings.get(DEAD_LETTER_TOPIC) in topics:
                users.add(name)
        return users

    def take_back(self, reading: Reading, partitions: Collection[TopicPartition]) -> GroupOffsets:
        """Rewinds and deletes offsets in these partitions as the source has. Returns those that must move forward."""
        lowered = self._lowered(reading, partitions)
        for group, names in lowered.items():
            theirs = reading.theirs.get(group, {})
            with self._noting_refusal(group):
                self._store(group, {name: theirs[name] for name in names if name in theirs})
                if theirs or self._is_gone(group, names):
                    self._delete(group, names - theirs.keys(), reading.ours[group].keys())

        forward = {group: behind(offsets, reading.ours.get(group, {})) for group, offsets in reading.theirs.items()}
        forward = {group: offsets for group, offsets in forward.items() if offsets}
        self.refusals = {group: text for group, text in self.refusals.items() if group in lowered or group in forward}
        return forward

    def advance(self, offsets: GroupOffsets, ends: Mapping[TopicPartition, int]) -> None:
        """Moves groups forward, but not beyond the `ends` of the copies, where they would be out of range."""
        for group, theirs in offsets.items():
            with self._noting_refusal(group):
                ours = self._migration.target.offsets_of(group.name, is_share_group=group.is_share_group)
                due = behind(theirs, ours)
                self._store(group, {name: due[name] for name in due if due[name].offset <= ends.get(name, -1)})

    def _is_gone(self, group: Group, partitions: Collection[TopicPartition]) -> bool:
        """Returns True if the source confirms that a group which it has not listed has no offsets there."""
        source = self._migration.source
        topics = {partition.topic for partition in partitions}
        return not source.patiently(lambda: source.has_offsets(group.name, topics, is_share_group=group.is_share_group))

    def _lowered(self, reading: Reading, partitions: Collection[TopicPartition]) -> dict[Group, set[TopicPartition]]:
        """Returns the partitions in which a group has a copied offset, and the source a lower one or none."""
        theirs: defaultdict[TopicPartition, dict[Group, int]] = defaultdict(dict)
        for group, commits in reading.theirs.items():
            for name, commit in commits.items():
                theirs[name][group] = commit.offset
        ours: defaultdict[TopicPartition, dict[Group, int]] = defaultdict(dict)
        for group, offsets in reading.ours.items():
            for name, offset in offsets.items():
                ours[name][group] = offset

        lowered = defaultdict(set)
        further = set()
        in_use = set()  # their offsets expire at the source, but they still need those of their idle partitions
        for name in partitions:
            differences = self._ledger.compare(name, theirs[name], ours[name])
            higher = [group for group, offset in ours[name].items() if offset > theirs[name].get(group, -1)]
            for group in higher:
                if group in differences.changes:
                    lowered[group].add(name)
                else:
                    in_use.add(group)
                if group in differences.kept:
                    further.add(group.name)
        self.warnings = [f"The group {name} stays further on Klamm than at the source." for name in sorted(further)]
        return {group: names for group, names in lowered.items() if group not in in_use}

    def _store(self, group: Group, offsets: _Offsets) -> None:
        if not offsets:
            return
        for name, commit in offsets.items():  # first, because a request that fails may still have stored them
            self._ledger.record(name, {group: commit.offset}, before={})
        admin = self._migration.target.admin
        if group.is_share_group:
            admin.alter_share_group_offsets(group.name, {name: start.offset for name, start in offsets.items()})
        else:
            admin.alter_consumer_group_offsets(group.name, offsets)

    def _delete(self, group: Group, deleted: set[TopicPartition], committed: Collection[TopicPartition]) -> None:
        """Deletes some of the `committed` offsets, or the whole group if nothing else is left of it."""
        if not deleted:
            return
        target = self._migration.target
        remaining = {name.topic for name in committed if name not in deleted}
        if not remaining and group.name not in target.configured_groups():
            target.admin.delete_consumer_groups([group.name])
        elif not group.is_share_group:
            target.admin.delete_consumer_group_offsets(group.name, deleted)
        elif topics := {name.topic for name in deleted} - remaining:
            target.admin.delete_share_group_offsets(group.name, topics)

    @contextmanager
    def _noting_refusal(self, group: Group) -> Iterator[None]:
        self.refusals.pop(group, None)
        try:
            yield
        except NonEmptyGroupError, GroupSubscribedToTopicError:
            pass  # it already runs on Klamm. A promotion checks that it is not behind
        except KafkaError as error:
            self.refusals[group] = f"{group.name}: {error}"
