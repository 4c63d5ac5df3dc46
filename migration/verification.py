"""`klamm migrate verify`: checks that Klamm has everything that the source had when the check began, and no more.

Both sides may be in use. So the source is looked at before and after Klamm, and each of Klamm's offsets must lie
between the two values.
"""

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from ..client.structs import ConfigResourceType
from ..proto.access_control import PatternType, ResourceType
from ..proto.identifiers import TopicPartition
from ..schemas.importing import Imported, copy_registry
from .comparison import difference
from .group_settings import author_warnings, copied_values
from .groups import behind, source_groups
from .partition_copy import REFRESH_S
from .permissions import acls_of, differing_quotas, is_frozen
from .source import WITHOUT_MEMBERS, Bounds, SourceGroup
from .survey import Migration, Pair, schema_problem, survey, unset_names
from .target import now_ms

_WAIT_S: Final = 3.5 * REFRESH_S
"""For a running copier. An offset of a group can need two of its rounds."""
_LOOK_AGAIN_S: Final = 1.0


@dataclass(slots=True)
class Verification:
    """The outcome of a comparison.

    `changes` are differences that somebody may have made on purpose, and that the copier does not undo.
    `warnings` are about settings that cannot be copied safely.
    """

    differences: list[str] = field(default_factory=list)
    changes: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    topics: int = 0
    partitions: int = 0
    groups: int = 0


class Snapshot(NamedTuple):
    """The source at one time. Promoted topics have no groups here, because those have moved on."""

    pairs: Sequence[Pair]
    bounds: Mapping[TopicPartition, Bounds]
    groups: Sequence[SourceGroup]

    @property
    def delay_bounds(self) -> dict[TopicPartition, Bounds]:
        """The bounds of inboxes and ladders."""
        topics = {pair.name for pair in self.pairs if pair.target and pair.target.is_for_delays}
        return {name: bounds for name, bounds in self.bounds.items() if name.topic in topics}


def snapshot(migration: Migration, *, final: bool = False) -> Snapshot:
    """Returns the topics, bounds and groups that the source has now. For `final`, see `Source.groups`."""
    source = migration.source
    pairs = survey(migration)
    sound = [pair for pair in pairs if not pair.problem]
    groups = source_groups(migration, {pair.name for pair in sound if not pair.is_promoted}, final=final)
    partitions = [name for pair in sound for name in pair.partitions]
    return Snapshot(pairs, source.patiently(lambda: source.bounds(partitions)), groups)


def verify(
    migration: Migration, on_progress: Callable[[int, int], None] = lambda *_: None, *, reads_all: bool = True
) -> Verification:
    """Compares records, starts, ends, settings, groups, ACLs, quotas and schemas.

    :param on_progress: gets the number of offsets that were compared, and their total
    :param reads_all: if False, only the records of compacted topics are read
    """
    before = snapshot(migration)
    deadline = time.monotonic() + _WAIT_S
    while True:
        verification, ends = _compare_offsets(migration, before)
        _compare_schemas(migration, verification)
        _compare_permissions(migration, before, verification)
        _compare_group_settings(migration, before, verification)
        if not verification.differences and not _is_complete(before):  # it was created just now, and was not compared
            verification.differences.append("a topic was still being created; run this again")

        notes = [note for partition, note in migration.target.notes().items() if partition in before.bounds]
        has_copier = any(note.has_copier(now_ms()) for note in notes)
        if not verification.differences or not has_copier or time.monotonic() > deadline:
            break
        time.sleep(_LOOK_AGAIN_S)
        if not _is_complete(before):
            before = snapshot(migration)

    verification.differences += [note.stopped for note in notes if note.stopped]
    verification.differences += _differences_of_records(migration, before, ends, on_progress, reads_all=reads_all)
    return verification


def _is_complete(now: Snapshot) -> bool:
    """Returns True if Klamm has every chosen topic, with all its partitions and settings."""
    return not any(pair.problem or pair.lacks_something for pair in now.pairs)


def _differences_of_records(
    migration: Migration,
    before: Snapshot,
    ends: Mapping[TopicPartition, int],
    on_progress: Callable[[int, int], None],
    *,
    reads_all: bool,
) -> Iterator[str]:
    """Reads both sides up to `ends`, and yields the first difference of each partition."""
    compacted = {pair.name for pair in before.pairs if pair.is_compacted}
    sizes = {
        partition: max(0, end - before.bounds[partition].start)
        for partition, end in ends.items()
        if reads_all or partition.topic in compacted
    }
    total = sum(sizes.values())
    done = 0
    for partition, size in sizes.items():
        on_progress(done, total)
        if text := difference(migration, partition, is_compacted=partition.topic in compacted, end=ends[partition]):
            yield f"{partition}: {text}"
        done += size


def _compare_offsets(migration: Migration, before: Snapshot) -> tuple[Verification, dict[TopicPartition, int]]:
    """Compares topics, bounds and groups. Returns the outcome, and the ends up to which records can be compared."""
    target = migration.target
    our_bounds = migration.source.patiently(lambda: target.bounds(before.bounds))
    our_offsets = {
        group.name: target.offsets_of(group.name, is_share_group=group.is_share_group) for group in before.groups
    }
    after = snapshot(migration)

    verification = Verification(topics=len(before.pairs), partitions=len(our_bounds), groups=len(before.groups))
    ends = _compare_topics(before, our_bounds, after, verification)
    running = {group.group_id for group in target.admin.list_consumer_groups() if group.state not in WITHOUT_MEMBERS}
    _compare_groups(before, our_offsets, after, running, verification)
    return verification, ends


def _compare_topics(
    before: Snapshot, ours: Mapping[TopicPartition, Bounds], after: Snapshot, verification: Verification
) -> dict[TopicPartition, int]:
    """Adds the differences of topics and their bounds. Returns the ends that both sides have reached."""
    differences = verification.differences
    names_before = {pair.name for pair in before.pairs}
    ends = {}
    for pair in after.pairs:
        if pair.name not in names_before:
            continue
        differences.extend(f"{pair.name}: {text}" for text in _differences_of_topic(pair))
        for partition in pair.partitions:
            if partition not in ours or partition not in after.bounds:
                continue
            assert pair.target is not None
            first = before.bounds[partition]
            last = after.bounds[partition]
            if pair.is_promoted:
                our_end = pair.target.promoted_at.get(partition, 0)
                if last.end > our_end:
                    differences.append(f"{partition}: the source got {last.end - our_end} offsets after the promotion")
            else:
                our_end = ours[partition].end
                differences.extend(_differences_of_bounds(partition, first, ours[partition], last))
            ends[partition] = min(first.end, our_end)
    return ends


def _differences_of_bounds(partition: TopicPartition, first: Bounds, ours: Bounds, last: Bounds) -> Iterator[str]:
    """Yields a line for each bound of the copy that is not between the source's first and last value."""

    def line(verb: str, our_offset: int, their_offset: int) -> str:
        return f"{partition}: the copy {verb} offset {our_offset}, and the source {verb} {their_offset}"

    if not first.start <= ours.start <= last.start:
        yield line("starts at", ours.start, last.start)
    if not first.stable <= ours.stable <= last.stable:
        yield line("is committed up to", ours.stable, last.stable)
    if not first.end <= ours.end <= last.end:
        yield line("ends at", ours.end, last.end)


def _compare_groups(
    before: Snapshot,
    our_offsets: Mapping[str, Mapping[TopicPartition, int]],
    after: Snapshot,
    running: set[str],
    verification: Verification,
) -> None:
    """Adds a difference where a group is behind on Klamm, and a change where it is ahead.

    :param running: the groups that have members on Klamm, which are expected to be ahead
    """
    latest = {group.name: group.offsets for group in after.groups}
    for group in before.groups:
        ours = our_offsets[group.name]
        theirs = {**group.offsets, **latest.get(group.name, {})}
        lagging = behind(group.offsets, ours)
        ahead = []
        if group.name not in running:
            ahead = [partition for partition, commit in theirs.items() if ours.get(partition, -1) > commit.offset]

        for partition in (*lagging, *ahead):
            our_offset = ours.get(partition)
            their_offset = theirs[partition].offset
            line = f"group {group.name} in {partition}: Klamm is at {our_offset}, and the source at {their_offset}"
            if partition not in lagging:
                verification.changes.append(line)
            elif partition in after.bounds and their_offset > after.bounds[partition].end:
                verification.differences.append(f"{line}, which is after the end; reset the group there")
            elif group.name in running:
                verification.differences.append(f"{line}; stop it on Klamm")
            else:
                verification.differences.append(line)


def _differences_of_topic(pair: Pair) -> Iterator[str]:
    if pair.problem:
        yield pair.problem
    elif pair.target is None:
        yield "it has not been copied"
    elif pair.source is not None and not pair.is_promoted:
        if len(pair.partitions) < pair.source.partitions:
            yield f"the copy has {len(pair.partitions)} of {pair.source.partitions} partitions"
        for name, value in pair.changes.items():
            theirs = "not set" if name in unset_names(pair.source) else value
            yield f"{name} is {pair.target.settings[name]} in the copy, and {theirs} at the source"


def _compare_schemas(migration: Migration, verification: Verification) -> None:
    schemas = schemas_to_copy(migration)
    verification.differences += (f"Klamm's registry lacks {missing}" for missing in (*schemas.added, *schemas.changed))
    verification.differences += schemas.conflicts
    if problem := schema_problem(migration):
        verification.differences.append(problem)


def _compare_permissions(migration: Migration, before: Snapshot, verification: Verification) -> None:
    """Adds the differences of ACLs and quotas."""
    theirs, ours = acls_of(migration)
    promoted = migration.target.promoted_topics()
    for acl in sorted(theirs - ours, key=str):
        if not is_frozen(acl, promoted, is_new=True):
            verification.differences.append(f"Klamm lacks the ACL: {acl}")
        elif acl.pattern_type is not PatternType.LITERAL or acl.name not in promoted:
            verification.changes.append(f"Klamm lacks the ACL, which is not copied after a promotion: {acl}")
    copied = {
        ResourceType.TOPIC: {pair.name for pair in before.pairs if not pair.is_promoted},
        ResourceType.GROUP: {group.name for group in before.groups},
    }
    extra = (acl for acl in ours - theirs if theirs and acl.name in copied.get(acl.resource_type, ()))
    verification.changes += sorted(f"only Klamm has the ACL: {acl}" for acl in extra)

    for quota, our_limits in differing_quotas(migration):
        line = f"the quota of {dict(quota.entity)} is {our_limits} on Klamm, and {quota.limits} at the source"
        if our_limits is None and not promoted:
            verification.differences.append(line)
        else:
            verification.changes.append(line)


def _compare_group_settings(migration: Migration, before: Snapshot, verification: Verification) -> None:
    names = {group.name for group in before.groups}
    by_group = migration.source.patiently(migration.source.group_settings)
    theirs = {name: settings for name, settings in by_group.items() if name in names}
    ours = migration.target.settings(ConfigResourceType.GROUP, theirs)
    for (name, key), value in sorted(copied_values(theirs).items()):
        if (our_value := ours[name].get(key)) != value:
            verification.changes.append(f"group {name}: {key} is {our_value} on Klamm, and {value} at the source")
    verification.warnings += author_warnings(theirs, migration.target.group_settings())


def schemas_to_copy(migration: Migration) -> Imported:
    """Compares the two registries completely, if there are any."""
    return Imported() if migration.registries is None else copy_registry(*migration.registries, dry_run=True)
