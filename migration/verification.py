"""`klamm migrate verify`: checks that Klamm has everything that the source had when the check began, and no more.

Both sides may be in use. So the source is looked at before and after Klamm, and each of Klamm's offsets must lie
between the two values.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from ..client.structs import ConfigResourceType
from ..proto.access_control import ResourceType
from ..proto.identifiers import TopicPartition
from ..schemas.importing import Imported, copy_registry
from .comparison import difference
from .groups import behind, group_settings, source_groups
from .partition_copy import REFRESH_S
from .rights import acls_of, differing_quotas
from .source import WITHOUT_MEMBERS, Bounds, SourceGroup
from .survey import Migration, Pair, survey

_WAIT_S: Final = 3.5 * REFRESH_S
"""For a running copier. An offset of a group can need two of its rounds."""
_LOOK_AGAIN_S: Final = 1.0
_WORDS: Final = ("starts at", "is committed up to", "ends at")


@dataclass(slots=True)
class Verification:
    """`changes` are differences that somebody may have made on purpose, and that the copier does not undo."""

    differences: list[str] = field(default_factory=list)
    changes: list[str] = field(default_factory=list)
    topics: int = 0
    partitions: int = 0
    groups: int = 0


class Snapshot(NamedTuple):
    """The source at one time. Promoted topics have no groups here, because those have moved on."""

    pairs: Sequence[Pair]
    bounds: Mapping[TopicPartition, Bounds]
    groups: Sequence[SourceGroup]


def snapshot(migration: Migration, *, final: bool = False) -> Snapshot:
    """For `final`, see `Source.groups`."""
    source, pairs = migration.source, survey(migration)
    sound = [each for each in pairs if not each.problem]
    groups = source_groups(migration, {each.name for each in sound if not each.is_promoted}, final=final)
    partitions = [name for each in sound for name in each.partitions]
    return Snapshot(pairs, source.patiently(lambda: source.bounds(partitions)), groups)


def verify(
    migration: Migration, on_progress: Callable[[int, int], None] = lambda *_: None, *, reads_all: bool = True
) -> Verification:
    """Compares records, starts, ends, settings, groups, ACLs, quotas and schemas.

    :param on_progress: gets the number of offsets that were compared, and their total
    :param reads_all: if False, only the records of compacted topics are read
    """
    before, deadline = snapshot(migration), time.monotonic() + _WAIT_S
    while True:
        found, ends = _compare_offsets(migration, before)
        _compare_the_rest(migration, before, found)
        notes = migration.target.notes()
        has_copier = any(notes[name].has_copier for name in before.bounds.keys() & notes.keys())
        if not found.differences and not _is_complete(before):  # it was created just now, and was not compared
            found.differences.append("a topic was still being created; run this again")
        if not found.differences or not has_copier or time.monotonic() > deadline:
            break
        time.sleep(_LOOK_AGAIN_S)
        if not _is_complete(before):
            before = snapshot(migration)
    found.differences += [note.stopped for name, note in notes.items() if note.stopped and name in before.bounds]
    compacted = {each.name for each in before.pairs if each.is_compacted}
    ends = {name: end for name, end in ends.items() if reads_all or name.topic in compacted}
    sizes = {name: max(0, end - before.bounds[name].start) for name, end in ends.items()}
    done = 0
    for name, end in ends.items():
        on_progress(done, sum(sizes.values()))
        if text := difference(migration, name, is_compacted=name.topic in compacted, end=end):
            found.differences.append(f"{name}: {text}")
        done += sizes[name]
    return found


def _is_complete(now: Snapshot) -> bool:
    return not any(each.problem or each.lacks_something for each in now.pairs)


def _compare_offsets(migration: Migration, before: Snapshot) -> tuple[Verification, dict[TopicPartition, int]]:
    """Also returns the ends up to which the records can be compared."""
    target = migration.target
    ours = migration.source.patiently(lambda: target.bounds(before.bounds))
    offsets = {each.name: target.offsets_of(each.name, is_share_group=each.is_share_group) for each in before.groups}
    after = snapshot(migration)
    found, ends = Verification(topics=len(before.pairs), partitions=len(ours), groups=len(before.groups)), {}
    names_before = {each.name for each in before.pairs}
    for pair in (each for each in after.pairs if each.name in names_before):
        found.differences += (f"{pair.name}: {text}" for text in _differences_of_topic(pair))
        for name in (name for name in pair.partitions if name in ours and name in after.bounds):
            assert pair.target is not None
            first, last, promoted_at = before.bounds[name], after.bounds[name], pair.target.promoted_at.get(name, 0)
            if pair.is_promoted and last.end > promoted_at:
                found.differences.append(f"{name}: the source got {last.end - promoted_at} offsets after the promotion")
            for words, least, value, most in zip(_WORDS, first, ours[name], last, strict=True):
                if not pair.is_promoted and not least <= value <= most:
                    found.differences.append(f"{name}: the copy {words} offset {value}, and the source {words} {most}")
            ends[name] = min(first.end, promoted_at if pair.is_promoted else ours[name].end)
    running = {each.group_id for each in target.admin.list_consumer_groups() if each.state not in WITHOUT_MEMBERS}
    latest = {each.name: each.offsets for each in after.groups}
    for group in before.groups:
        here, there = offsets[group.name], {**group.offsets, **latest.get(group.name, {})}
        lagging = behind(group, here)
        ahead = [name for name, each in there.items() if here.get(name, -1) > each.offset and group.name not in running]
        for name in (*lagging, *ahead):
            line = f"group {group.name} in {name}: Klamm is at {here.get(name)}, and the source at {there[name].offset}"
            if name not in lagging:
                found.changes.append(line)
            elif name in after.bounds and there[name].offset > after.bounds[name].end:
                found.differences.append(f"{line}, which is after the end; reset the group there")
            else:
                found.differences.append(f"{line}; stop it on Klamm" if group.name in running else line)
    return found, ends


def _differences_of_topic(pair: Pair) -> Iterator[str]:
    if pair.problem:
        yield pair.problem
    elif pair.target is None:
        yield "it has not been copied"
    elif pair.source is not None and not pair.is_promoted:
        if len(pair.partitions) < pair.source.partitions:
            yield f"the copy has {len(pair.partitions)} of {pair.source.partitions} partitions"
        for name, value in pair.changes.items():
            yield f"{name} is {pair.target.settings[name]} in the copy, and {value} at the source"


def _compare_the_rest(migration: Migration, before: Snapshot, found: Verification) -> None:
    """Adds the differences of schemas, ACLs, quotas and the settings of groups."""
    schemas = schemas_to_copy(migration)
    found.differences += (f"Klamm's registry lacks {each}" for each in (*schemas.added, *schemas.changed))
    found.differences += schemas.conflicts
    theirs, ours = acls_of(migration)
    found.differences += sorted(f"Klamm lacks the ACL: {each}" for each in theirs - ours)
    groups = {each.name for each in before.groups}
    topics = {each.name for each in before.pairs if not each.is_promoted}
    copied = {ResourceType.TOPIC: topics, ResourceType.GROUP: groups}
    extra = (each for each in ours - theirs if each.name in copied.get(each.resource_type, ()))
    found.changes += sorted(f"only Klamm has the ACL: {each}" for each in extra)
    for quota, limits in differing_quotas(migration):
        lines = found.differences if limits is None else found.changes
        lines.append(f"the quota of {dict(quota.entity)} is {limits} on Klamm, and {quota.limits} at the source")
    settings = group_settings(migration)
    for name, here in migration.target.settings(ConfigResourceType.GROUP, sorted(groups & settings.keys())).items():
        for key, value in sorted(settings[name].items() - here.items()):
            found.changes.append(f"group {name}: {key} is {here.get(key)} on Klamm, and {value} at the source")


def schemas_to_copy(migration: Migration) -> Imported:
    """Compares the two registries completely, if there are any."""
    return Imported() if migration.registries is None else copy_registry(*migration.registries, dry_run=True)
