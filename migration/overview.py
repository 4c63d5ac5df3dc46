"""`klamm migrate plan` and `klamm migrate status`. Neither changes anything."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from ..base.units import size_text
from ..client.structs import LATEST, NewTopic
from ..cluster.topic_config import TopicConfig
from ..proto.copies import COPY_OF, TOPIC_IDS
from ..proto.copy_notes import LAG_MS_MAX, NO_COPIER, Note, lag_ms, state_and_problem
from ..proto.errors import ClusterAuthorizationFailedError, KafkaConfigurationError, KafkaError
from ..proto.identifiers import TopicPartition
from .contracts import review_contracts
from .groups import behind
from .hidden_topics import review_hidden_topics
from .history_size import history_sizes
from .permissions import acls_of, missing_quotas
from .source import Bounds, Source
from .survey import Migration, Pair, Selection, inherited_settings, left_out_settings, schema_problem
from .target import Target, now_ms
from .tiering import NO_BUCKET, bytes_on_disk
from .verification import schemas_to_copy, snapshot

type _Sizes = Mapping[TopicPartition, int]
type _Ends = Mapping[TopicPartition, int]


@dataclass(slots=True)
class PlannedTopic:
    """What a copy would do with one topic.

    `action` is "create", "continue", "promoted" or "stop". `settings` are those that the copier would set.
    """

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
    needed_bytes: int = 0  # on the disks, for all replicas
    bucket_bytes: int = 0  # of the new copies that are tiered
    free_bytes: int = 0
    warnings: list[str] = field(default_factory=list)
    problems: list[str] = field(default_factory=list)


def plan(migration: Migration, *, without_keys: bool = False) -> Plan:
    """Returns what a copy would do, after reading both sides.

    :param without_keys: accept that the keys of encrypted fields stay in the source's registry
    """
    now = snapshot(migration)
    planned = Plan(groups=[group.name for group in now.groups])
    _plan_topics(migration, now.pairs, planned)
    hidden = review_hidden_topics(migration)
    planned.warnings += hidden.warnings
    planned.problems += hidden.problems

    schemas = schemas_to_copy(migration)
    planned.schema_versions = len(schemas.added)
    planned.warnings += schemas.notes
    planned.problems += schemas.conflicts
    if problem := schema_problem(migration):
        planned.problems.append(problem)

    contracts = review_contracts(schemas.source, migration.topics, without_keys=without_keys)
    planned.warnings += contracts.warnings
    planned.problems += contracts.problems

    try:
        _plan_permissions(migration, planned)
    except (KafkaConfigurationError, ClusterAuthorizationFailedError) as error:
        planned.problems.append(str(error))
    return planned


def _plan_topics(migration: Migration, pairs: Sequence[Pair], planned: Plan) -> None:
    """Adds the topics to the plan, and checks that the new copies fit on the disks."""
    target = migration.target
    defaults = target.defaults()
    disk_sizes = migration.source.patiently(migration.source.sizes)
    for pair in pairs:
        settings = defaults if pair.target is None else pair.target.settings
        config = TopicConfig.resolve({**settings, **pair.changes})
        _plan_topic(migration, pair, config, disk_sizes, planned)

    inherited = {f"{name}={value}" for pair in pairs for name, value in inherited_settings(pair).items()}
    if inherited:
        planned.warnings.append(
            "The source has other defaults than Klamm, so copies get them as their own settings: "
            f"{', '.join(sorted(inherited))}."
        )

    for log_dirs in target.admin.describe_log_dirs().values():
        planned.free_bytes += sum(log_dir.usable_bytes or 0 for log_dir in log_dirs)
    if planned.needed_bytes > planned.free_bytes:
        way_out = "give the brokers larger disks, or keep less on them with a bucket and --tier"
        planned.problems.append(f"the copies need {size_text(planned.needed_bytes)}; {way_out}")

    if target.admin.describe_cluster().bucket is None:
        for pair in pairs:
            if pair.source is not None and TopicConfig.resolve(pair.source.settings).tiered and not pair.is_promoted:
                planned.warnings.append(
                    f"{pair.name} is tiered, but all of its copy stays on disk, because {NO_BUCKET}."
                )


def _plan_topic(migration: Migration, pair: Pair, config: TopicConfig, disk_sizes: _Sizes, planned: Plan) -> None:
    """Adds a topic to the plan.

    :param config: the settings that its copy will have
    :param disk_sizes: empty if the source does not tell them
    """
    partitions = 0 if pair.source is None else pair.source.partitions
    size_bytes, replica_bytes = _sizes_of(migration.source, pair, config, disk_sizes)
    problem = pair.problem
    action = "promoted" if pair.is_promoted else "continue"
    if pair.target is None and not problem:
        try:
            wanted = NewTopic(pair.name, partitions, topic_configs=pair.changes)
            [validated] = migration.target.admin.create_topics([wanted], validate_only=True)
        except KafkaError as error:
            problem = f"Klamm would refuse it: {error}"
        else:
            action = "create"
            planned.needed_bytes += replica_bytes * validated.replication_factor
            planned.bucket_bytes += size_bytes if config.tiered else 0
    if problem:
        action = "stop"
        planned.problems.append(f"{pair.name}: {problem}")

    topic = PlannedTopic(
        name=pair.name,
        action=action,
        partitions=partitions,
        size_bytes=size_bytes if disk_sizes else None,
        settings={name: value for name, value in pair.changes.items() if name not in (COPY_OF, TOPIC_IDS)},
        left_out_settings=[] if pair.source is None else left_out_settings(pair.source, is_tiered=config.tiered),
    )
    planned.topics.append(topic)


def _sizes_of(source: Source, pair: Pair, config: TopicConfig, disk_sizes: _Sizes) -> tuple[int, int]:
    """Returns the bytes of a topic in both tiers of the source, and how many one replica of its copy keeps on disk."""
    if pair.source is None:
        return 0, 0
    partitions = [TopicPartition(pair.name, number) for number in range(pair.source.partitions)]
    source_config = TopicConfig.resolve(pair.source.settings)
    history: _Sizes = {}
    if source_config.tiered and not pair.source.error:
        history = history_sizes(source, partitions)
    size_bytes = 0
    replica_bytes = 0
    for partition in partitions:
        disk_bytes = disk_sizes.get(partition, 0)
        history_bytes = history.get(partition, 0)
        size_bytes += disk_bytes + history_bytes
        replica_bytes += bytes_on_disk(config, source_config, disk_bytes, history_bytes)
    return size_bytes, replica_bytes


def _plan_permissions(migration: Migration, planned: Plan) -> None:
    """Adds the ACLs, quotas and users that Klamm lacks to the plan."""
    source = migration.source
    theirs, ours = acls_of(migration)
    planned.acls = sorted(map(str, theirs - ours))
    planned.quotas = [f"{dict(quota.entity)}: {dict(quota.limits)}" for quota in missing_quotas(migration)]
    if migration.with_permissions and (users := source.patiently(source.users)):
        known = {credential.user for credential in migration.target.admin.describe_user_scram_credentials()}
        planned.users_without_password = sorted(users - known)


@dataclass(slots=True)
class TopicStatus:
    """The state of one topic's copy.

    `state` is "not copied", "copying", "caught up", "behind", "no copier", "failing", "stopped" or "promoted".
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
    copier_warnings: str = ""  # about what that copier does not follow


def status(migration: Migration, lag_ms_max: int = LAG_MS_MAX) -> list[TopicStatus]:
    """Compares the copies with the source as it is now."""
    target = migration.target
    now = snapshot(migration)
    statuses = _statuses(target, now.pairs, now.bounds, lag_ms_max)

    waiting_groups: dict[str, set[str]] = {}  # by topic
    for group in now.groups:
        ours = target.offsets_of(group.name, is_share_group=group.is_share_group)
        for partition in behind(group.offsets, ours):
            waiting_groups.setdefault(partition.topic, set()).add(group.name)
    for topic in statuses:
        topic.waiting_groups = sorted(waiting_groups.get(topic.name, ()))
    return statuses


def status_without_source(target: Target, chosen: Selection, lag_ms_max: int = LAG_MS_MAX) -> list[TopicStatus]:
    """Reports what the copier has last noted."""
    pairs = [Pair(name, source=None, target=topic) for name, topic in chosen.copies_in(target).items()]
    return _statuses(target, pairs, source_bounds={}, lag_ms_max=lag_ms_max)


def problems_of(statuses: Sequence[TopicStatus]) -> list[str]:
    """Returns one line for each problem. Topics that are only behind come last, because they may wait for others."""
    topics_by_problem: dict[str, list[str]] = {}
    for topic in sorted(statuses, key=lambda topic: topic.state == "behind"):
        if topic.problem:
            topics_by_problem.setdefault(topic.problem, []).append(topic.name)
    lines = [f"{', '.join(names)}: {problem}" for problem, names in topics_by_problem.items()]
    return lines + sorted({topic.copier_problems for topic in statuses} - {""})


def _statuses(
    target: Target, pairs: Sequence[Pair], source_bounds: Mapping[TopicPartition, Bounds], lag_ms_max: int
) -> list[TopicStatus]:
    """Returns the status of each topic. The source's ends come from `source_bounds`, or else from the notes."""
    notes = target.notes()
    partitions = [partition for pair in pairs if pair.target for partition in pair.target.partitions]
    ends = target.offsets(partitions, LATEST)
    source_ends = {partition: note.source_end for partition, note in notes.items()}
    source_ends |= {partition: bounds.end for partition, bounds in source_bounds.items()}
    return [_status_of(pair, notes, source_ends, ends, lag_ms_max) for pair in pairs]


def _status_of(
    pair: Pair, all_notes: Mapping[TopicPartition, Note], source_ends: _Ends, ends: _Ends, lag_ms_max: int
) -> TopicStatus:
    topic = pair.target
    if topic is None:
        if pair.problem:
            return TopicStatus(pair.name, "stopped", problem=pair.problem)
        return TopicStatus(pair.name, "not copied", problem=NO_COPIER)

    notes = [all_notes.get(partition, Note()) for partition in topic.partitions]
    reached = topic.promoted_at if topic.is_promoted else ends
    lag = sum(max(0, source_ends.get(name, 0) - reached.get(name, 0)) for name in topic.partitions)
    lost = sum(note.lost for note in notes)
    if topic.is_promoted:
        problem = f"the source has {lag} offsets that Klamm lacks; does a producer still write there?" if lag else ""
        return TopicStatus(pair.name, "promoted", lag, lost=lost, problem=problem)

    now = now_ms()
    state, problem = ("stopped", pair.problem) if pair.problem else state_and_problem(notes, now, lag_ms_max)
    behind_ms = lag_ms(notes, now)
    return TopicStatus(
        name=pair.name,
        state=state,
        lag=lag,
        lag_s=None if behind_ms is None else behind_ms / 1000,
        lost=lost,
        problem=problem,
        copier_problems=notes[0].copier_problems if notes[0].has_copier(now) else "",
        copier_warnings=notes[0].copier_warnings,
    )
