"""`klamm migrate plan` and `klamm migrate status`. Neither changes anything."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from ..client.operations.units import size_text
from ..client.structs import LATEST, SCHEMAS_TOPIC, NewTopic
from ..proto.copies import COPY_OF
from ..proto.errors import ClusterAuthorizationFailedError, KafkaConfigurationError, KafkaError
from ..proto.identifiers import TopicPartition
from .groups import behind
from .partition_copy import REFRESH_S
from .rights import acls_of, missing_quotas
from .source import Bounds
from .survey import Migration, Pair, Selection, left_out_settings
from .target import Note, Target, now_ms
from .verification import schemas_to_copy, snapshot

_Ends = Mapping[TopicPartition, int]
_CAUGHT_UP_MS: Final = 1000 * REFRESH_S
_NO_COPIER: Final = "nothing copies it. Run `klamm migrate copy`, or look at its output"


@dataclass(slots=True)
class PlannedTopic:
    """`action` is "create", "continue", "promoted" or "stop". `settings` are those that the copier would set."""

    name: str
    action: str
    partitions: int
    size_bytes: int | None
    settings: Mapping[str, str]
    left_out_settings: Sequence[str]


@dataclass(slots=True)
class Plan:
    """What a copy would do. `problems` would stop a topic or the whole copy, and `warnings` would not."""

    topics: list[PlannedTopic] = field(default_factory=list)
    groups: list[str] = field(default_factory=list)
    acls: list[str] = field(default_factory=list)
    quotas: list[str] = field(default_factory=list)
    schema_versions: int = 0
    users_without_password: list[str] = field(default_factory=list)
    needed_bytes: int = 0  # for all replicas
    free_bytes: int = 0
    warnings: list[str] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)


def plan(migration: Migration) -> Plan:
    """Reads both sides."""
    source, admin, now = migration.source, migration.target.admin, snapshot(migration)
    sizes, found = source.patiently(source.sizes), Plan(groups=[each.name for each in now.groups])
    for pair in now.pairs:
        count = 0 if pair.source is None else pair.source.partitions
        size = sum(sizes.get(TopicPartition(pair.name, number), 0) for number in range(count)) if sizes else None
        problem, action = pair.problem, "promoted" if pair.is_promoted else "continue"
        if pair.target is None and not problem:
            try:
                wanted = NewTopic(pair.name, count, topic_configs=pair.changes)
                [new] = admin.create_topics([wanted], validate_only=True)
                action, found.needed_bytes = "create", found.needed_bytes + (size or 0) * new.replication_factor
            except KafkaError as error:
                problem = f"Klamm would refuse it: {error}"
        found.problems += [f"{pair.name}: {problem}"] if problem else []
        settings = {name: value for name, value in pair.changes.items() if name != COPY_OF}
        left_out = [] if pair.source is None else left_out_settings(pair.source)
        found.topics.append(PlannedTopic(pair.name, "stop" if problem else action, count, size, settings, left_out))
    found.free_bytes = sum(each.usable_bytes or 0 for folders in admin.describe_log_dirs().values() for each in folders)
    if found.needed_bytes > found.free_bytes:
        found.problems.append(f"the copies need {size_text(found.needed_bytes)}; give the brokers larger disks")
    schemas = schemas_to_copy(migration)
    found.schema_versions = len(schemas.added)
    found.warnings += [*schemas.notes, *schema_warning(migration)]
    found.problems += schemas.conflicts
    try:
        _plan_rights(migration, found)
    except (KafkaConfigurationError, ClusterAuthorizationFailedError) as error:
        found.problems.append(str(error))
    return found


def _plan_rights(migration: Migration, found: Plan) -> None:
    source, (theirs, ours) = migration.source, acls_of(migration)
    found.acls = sorted(map(str, theirs - ours))
    if theirs:
        found.warnings.append("The source has ACLs, so it hides the topics that this user may not describe.")
    found.quotas = [f"{dict(each.entity)}: {dict(each.limits)}" for each in missing_quotas(migration)]
    if migration.with_rights and (users := source.patiently(source.users)):
        known = {each.user for each in migration.target.admin.describe_user_scram_credentials()}
        found.users_without_password = sorted(users - known)


def schema_warning(migration: Migration) -> list[str]:
    """Returns a sentence if the source has a registry that is not copied."""
    source = migration.source
    if migration.registries is None and source.patiently(lambda: source.topics(SCHEMAS_TOPIC.__eq__)):
        return [f"The topic {SCHEMAS_TOPIC} is not copied. To copy the schemas, use --from-registry."]
    return []


@dataclass(slots=True)
class TopicStatus:
    """`state` is "not copied", "copying", "caught up", "no copier", "failing", "stopped" or "promoted".

    `lag_s` is the time since the copy last had all records. `problem` is set if somebody must act.
    """

    name: str
    state: str
    lag: int | None = None  # in offsets
    lag_s: float | None = None
    lost: int = 0  # offsets that the source deleted before they were copied
    waiting_groups: Sequence[str] = ()
    problem: str = ""
    copier_problems: str = ""  # of the copier that last had this topic, for example with groups or schemas


def status(migration: Migration) -> list[TopicStatus]:
    """Compares the copies with the source as it is now."""
    target, now = migration.target, snapshot(migration)
    found = _statuses(target, now.pairs, now.bounds)
    waiting: dict[str, set[str]] = {}
    for group in now.groups:
        for name in behind(group, target.offsets_of(group.name, is_share_group=group.is_share_group)):
            waiting.setdefault(name.topic, set()).add(group.name)
    for each in found:
        each.waiting_groups = sorted(waiting.get(each.name, ()))
    return found


def status_without_source(target: Target, chosen: Selection) -> list[TopicStatus]:
    """Reports what the copier has last noted."""
    return _statuses(target, [Pair(name, None, each) for name, each in chosen.copies_in(target).items()], {})


def _statuses(target: Target, pairs: Sequence[Pair], bounds: Mapping[TopicPartition, Bounds]) -> list[TopicStatus]:
    """Takes the source's ends from `bounds`, or else from the notes."""
    notes = target.notes()
    ends = target.offsets([name for each in pairs if each.target for name in each.target.partitions], LATEST)
    source_ends = {name: each.source_end for name, each in notes.items()}
    source_ends |= {name: each.end for name, each in bounds.items()}
    return [_status_of(each, notes, source_ends, ends) for each in pairs]


def _status_of(pair: Pair, notes: Mapping[TopicPartition, Note], source_ends: _Ends, ends: _Ends) -> TopicStatus:
    topic, problem = pair.target, pair.problem
    if topic is None:
        return TopicStatus(pair.name, "stopped" if problem else "not copied", problem=problem or _NO_COPIER)
    own = [notes.get(name, Note()) for name in topic.partitions]
    reached = topic.promoted_at if topic.is_promoted else ends
    lag = sum(max(0, source_ends.get(name, 0) - reached.get(name, 0)) for name in topic.partitions)
    found = TopicStatus(topic.info.name, "promoted", lag, lost=sum(each.lost for each in own))
    if topic.is_promoted:
        if lag:
            found.problem = f"the source has {lag} offsets that Klamm lacks; does a producer still write there?"
        return found
    found.copier_problems = own[0].copier_problems if own[0].has_copier else ""
    caught_up_ms = min(each.caught_up_ms for each in own)
    found.lag_s = max(0, now_ms() - caught_up_ms) / 1000 if caught_up_ms else None
    if stopped := problem or next((each.stopped for each in own if each.stopped), ""):
        found.state, found.problem = "stopped", stopped
    elif error := next((each.error for each in own if each.error), ""):
        found.state, found.problem = "failing", error
    elif not all(each.has_copier for each in own):
        found.state, found.problem = "no copier", _NO_COPIER
    else:
        is_caught_up = all(each.copier_ms - each.caught_up_ms < _CAUGHT_UP_MS for each in own)
        found.state = "caught up" if is_caught_up else "copying"
    return found
