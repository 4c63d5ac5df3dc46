"""Pairs the topics of the two clusters, and says what keeps a topic from being copied. Every command begins here."""

import shlex
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from typing import Final, NamedTuple

from ..base.suggested_command import klamm_command
from ..client.structs import LATEST, SCHEMAS_TOPIC, ClusterInfo
from ..cluster.topic_config import THROTTLE_KEYS, TIERING_KEYS, TOPIC_CONFIG_KEYS, TOPIC_MARKS, TopicConfig, validate
from ..cluster.topic_names import collision_key
from ..cluster.topic_tuning import WITHOUT_EFFECT
from ..proto.copies import COPY_OF, FOR_DELAYS, RESTORE_PREFIX, TOPIC_IDS, source_of, topic_ids_of_copy
from ..proto.delays import BINDING, PAUSED, SUFFIXES
from ..proto.errors import KafkaConfigurationError
from ..proto.identifiers import TopicPartition
from ..proto.restores import RESTORES, common_end, restores_of
from ..schemas.registry_client import RegistryClient
from .dead_letters import Queues, queues_of_source, queues_of_target
from .source import Source, SourceTopic
from .target import Target, TargetTopic
from .tiering import FOLLOWED_KEYS, NO_BUCKET, tiering_changes

_NOT_COPIED: Final = frozenset(
    {"min.insync.replicas", *TIERING_KEYS, COPY_OF, TOPIC_IDS, BINDING, PAUSED, *THROTTLE_KEYS, *WITHOUT_EFFECT}
)
"""These belong to the source's brokers, and not to its records."""
_COPIED: Final = TOPIC_CONFIG_KEYS.keys() - _NOT_COPIED
_FLUSH_MESSAGES: Final = "flush.messages"
"""It is copied only if the topic itself has it, because the default of Kafka's brokers would turn syncs off."""
_MAX_COMPACTION_LAG: Final = "max.compaction.lag.ms"
"""It is copied only if somebody has set it, because Kafka's default would leave erased keys in a quiet partition."""
_MIN_COMPACTION_LAG: Final = "min.compaction.lag.ms"


@dataclass(frozen=True, slots=True)
class Selection:
    """The chosen topics, as patterns of the shell such as `orders-*`. Without any `patterns`, all are chosen."""

    patterns: Sequence[str] = ()
    excluded: Sequence[str] = ()
    dead_letter_topics: frozenset[str] | None = None
    """Those that are chosen because a queue of a chosen topic has them. None until they have been looked up."""

    def with_dead_letter_topics(self, read_queues: Callable[[], Queues]) -> Selection:
        """Looks up the dead-letter topics that go with the patterns, and those of the queues that read them."""
        if not self.patterns or "*" in self.patterns or self.dead_letter_topics is not None:
            return self
        queues = read_queues()
        along: set[str] = set()
        new = set(filter(self.has, queues.topics))
        while new := queues.dead_letter_topics(new) - along:
            new = {name for name in new if not _matches([name], self.excluded)}
            along |= new
        return replace(self, dead_letter_topics=frozenset(along))

    def has(self, name: str, is_for_delays: bool = False) -> bool:
        """Returns True if the topic is chosen. An inbox and a ladder go with their topic."""
        names = (name, name.rpartition(".")[0]) if is_for_delays else (name,)
        goes_along = any(candidate in (self.dead_letter_topics or ()) for candidate in names)
        return (goes_along or _matches(names, self.patterns or ("*",))) and not _matches(names, self.excluded)

    def may_have(self, name: str) -> bool:
        """Returns True if a topic whose settings are not known yet may be chosen."""
        return self.has(name) or (name.endswith(SUFFIXES) and self.has(name, is_for_delays=True))

    def copies_in(self, target: Target) -> dict[str, TargetTopic]:
        """Returns the chosen copies, also promoted ones.

        :raises KafkaConfigurationError: a pattern matches none
        """
        chosen = self.with_dead_letter_topics(lambda: queues_of_target(target))
        copies = {}
        for name, topic in sorted(target.topics(chosen.may_have).items()):
            is_copy = topic.is_promoted or (topic.copy_of and not topic.copy_of.startswith(RESTORE_PREFIX))
            if is_copy and chosen.has(name, topic.is_for_delays):
                copies[name] = topic
        self.check(list(copies), "copy")
        return copies

    def check(self, names: Sequence[str], where: str) -> None:
        """Checks that every pattern matches one of these names.

        :param where: what the names stand for, for the error message
        :raises KafkaConfigurationError: a pattern matches none
        """
        for pattern in self.patterns:
            if not any(fnmatchcase(name, pattern) for name in names):
                raise KafkaConfigurationError(f"{pattern!r} matches no {where}")


def _matches(names: Sequence[str], patterns: Sequence[str]) -> bool:
    return any(fnmatchcase(name, pattern) for name in names for pattern in patterns)


@dataclass(frozen=True, slots=True)
class Migration:
    """The two sides, and what is copied. `registries` are those of the source and of Klamm."""

    source: Source
    target: Target
    topics: Selection
    with_permissions: bool = True
    registries: tuple[RegistryClient, RegistryClient] | None = None
    tier_bytes: int | None = None  # tier all copies that can be tiered, with this much of a partition on disk


class Pair(NamedTuple):
    """A topic on both sides. `changes` are the settings that Klamm must get. `problem` has a reason and a way out."""

    name: str
    source: SourceTopic | None
    target: TargetTopic | None
    changes: Mapping[str, str] = {}
    problem: str = ""
    collides_with: str = ""  # a topic of Klamm whose name differs only in "." and "_", so that both cannot exist

    @property
    def partitions(self) -> list[TopicPartition]:
        """The partitions that both sides have."""
        if self.source is None or self.target is None:
            return []
        return self.target.partitions[: self.source.partitions]

    @property
    def is_promoted(self) -> bool:
        return self.target is not None and self.target.is_promoted

    @property
    def has_name_conflict(self) -> bool:
        """True if Klamm has a topic of its own with this name."""
        return self.target is not None and not self.target.copy_of and not self.is_promoted

    @property
    def is_recreated(self) -> bool:
        """True if the copy has stopped because the source has a new topic with this name, or one that collides."""
        if self.collides_with:
            return True
        if not self.problem or self.target is None or self.source is None or self.source.error:
            return False
        origin = source_of(self.target.copy_of)
        return origin is not None and origin.topic_id != str(self.source.topic_id)

    @property
    def lacks_something(self) -> bool:
        """True if Klamm must still get the topic, a setting or a partition."""
        if self.source is None or self.problem or self.is_promoted:
            return False
        return bool(self.changes) or len(self.partitions) < self.source.partitions

    @property
    def is_compacted(self) -> bool:
        return any("compact" in side.settings.get("cleanup.policy", "") for side in (self.source, self.target) if side)


def survey(migration: Migration, *, checks_patterns: bool = True) -> list[Pair]:
    """Returns the chosen topics of the source, and the copies whose topic is no longer there.

    :raises KafkaConfigurationError: a pattern matches nothing, or Klamm cannot tier the copies as asked
    """
    source = migration.source
    target = migration.target
    chosen = migration.topics.with_dead_letter_topics(lambda: queues_of_source(source))
    theirs = source.patiently(lambda: source.topics(chosen.may_have))
    ours = source.patiently(lambda: target.topics(chosen.may_have))
    names = {name for name, topic in theirs.items() if chosen.has(name, bool(topic.settings.get(BINDING)))}
    if SCHEMAS_TOPIC in names and not _copies_schemas(migration, theirs[SCHEMAS_TOPIC], ours.get(SCHEMAS_TOPIC)):
        names.remove(SCHEMAS_TOPIC)
    for name, copy in ours.items():
        if source_of(copy.copy_of) and chosen.has(name, copy.is_for_delays):
            names.add(name)
    if checks_patterns:
        chosen.check(list(names), "topic of the source that the user may describe")
    defaults = target.defaults() if names - ours.keys() else {}
    cluster = source.patiently(target.admin.describe_cluster)
    if migration.tier_bytes is not None and cluster.bucket is None:
        raise KafkaConfigurationError(f"--tier cannot be used, because {NO_BUCKET}")
    pairs = [
        pair_of(name, source.cluster_id, theirs.get(name), ours.get(name), defaults, cluster, migration.tier_bytes)
        for name in sorted(names)
    ]
    if names - ours.keys():
        pairs = with_collisions(pairs, source.patiently(target.admin.list_topics))
    return [pair._replace(problem=pair.problem or _restore_problem(migration, pair)) for pair in pairs]


def with_collisions(pairs: Sequence[Pair], our_names: Iterable[str]) -> list[Pair]:
    """Stops the topics that Klamm cannot create, as after `team.x` was replaced with `team_x` at the source. Pure."""
    taken = {collision_key(name): name for name in our_names}

    def checked(pair: Pair) -> Pair:
        other = taken.get(collision_key(pair.name), pair.name)
        if other == pair.name:
            return pair
        command = klamm_command("backup", "DIRECTORY", options=["--topic", other])
        problem = (
            f"its name collides with Klamm's topic {other}. Delete that topic, or use --exclude. To keep its records, "
            f"first run `{command}`"
        )
        return pair._replace(problem=problem, collides_with=other)

    return [checked(pair) for pair in pairs]


def _restore_problem(migration: Migration, pair: Pair) -> str:
    """Says why the copy cannot follow a restore of its source, or returns ""."""
    if pair.target is None or RESTORES not in pair.changes:
        return ""
    # Only a restore from a bucket takes records from a topic that keeps its id, and it makes a new cluster. The other
    # kinds add their note to a running log, so the copy may have got new records before it.
    origin = source_of(pair.target.copy_of)
    if origin is not None and origin.cluster_id == migration.source.cluster_id:
        return ""
    for name, end in migration.target.offsets(pair.partitions, LATEST).items():
        lost_from = common_end(pair.target.info.restores, restores_of(pair.changes[RESTORES]), name.partition)
        if lost_from is not None and lost_from < end:
            return f"the source has lost the records of {name} from offset {lost_from} on. {start_over(pair.name)}"
    return ""


def _copies_schemas(migration: Migration, theirs: SourceTopic, ours: TargetTopic | None) -> bool:
    """Returns True if the registry's topic is copied like any other, which is done only between two Klamms."""
    if ours is not None:
        return bool(ours.copy_of) or ours.is_promoted
    is_klamm = COPY_OF in theirs.settings
    return is_klamm and migration.registries is None and migration.topics.has(SCHEMAS_TOPIC)


def schema_problem(migration: Migration) -> str:
    """Says what to do if the source has schemas that are neither copied nor excluded, or returns ""."""
    source = migration.source
    if migration.registries is not None or SCHEMAS_TOPIC in migration.topics.excluded:
        return ""
    theirs = source.patiently(lambda: source.topics(lambda name: name == SCHEMAS_TOPIC)).get(SCHEMAS_TOPIC)
    if theirs is None:
        return ""
    ours = migration.target.topics(lambda name: name == SCHEMAS_TOPIC).get(SCHEMAS_TOPIC)
    if _copies_schemas(migration, theirs, ours):
        return ""
    reason = "" if ours is None else ", because Klamm has a registry of its own"
    return (
        f"the source's schemas are not copied{reason}. Name its registry with --from-registry, or do without them "
        f"with --exclude {SCHEMAS_TOPIC}"
    )


def foreign_copies(pairs: Sequence[Pair], cluster_id: str) -> list[str]:
    """Returns the copies of other clusters than the source. A restored source is known by its topics' ids. Pure."""
    origins = {pair.name: origin for pair in pairs if pair.target and (origin := source_of(pair.target.copy_of))}
    topic_ids = {str(pair.source.topic_id) for pair in pairs if pair.source}
    known = {cluster_id} | {origin.cluster_id for origin in origins.values() if origin.topic_id in topic_ids}
    return [name for name, origin in origins.items() if origin.cluster_id not in known]


def pair_of(
    name: str,
    cluster_id: str,
    source: SourceTopic | None,
    target: TargetTopic | None,
    defaults: Mapping[str, str],
    cluster: ClusterInfo,
    tier_bytes: int | None,
) -> Pair:
    """Compares a topic with its copy, or with the `defaults` of Klamm's `cluster` if there is none yet. Pure."""
    pair = Pair(name, source, target)
    if pair.is_promoted:
        return pair
    if source is None:
        command = klamm_command("backup", "DIRECTORY", options=["--topic", name])
        way_out = f"Delete the copy. To keep its records, first run `{command}`"
        return pair._replace(problem=f"the source no longer has it, or hides it from this user. {way_out}")
    if source.error:
        return pair._replace(problem=source.error)

    copy_of = f"{cluster_id}/{source.topic_id}"
    if source.settings.get(BINDING):
        copy_of += FOR_DELAYS
    if target is not None and (conflict := _conflict(target, copy_of, source.partitions)):
        return pair._replace(problem=conflict)

    our_settings = defaults if target is None else target.settings
    # Ending the copy's tiering would delete the records that only its bucket has, although the source may have them.
    if TopicConfig.resolve(source.settings).compacted and TopicConfig.resolve(our_settings).tiered:
        return pair._replace(problem=f"the source is now compacted, which a tiered copy cannot be. {start_over(name)}")
    changes = {COPY_OF: copy_of} if target is None else {}
    if target is not None:
        topic_ids = topic_ids_of_copy(str(target.info.topic_id), str(source.topic_id), source.settings)
        if topic_ids != our_settings[TOPIC_IDS]:
            changes[TOPIC_IDS] = topic_ids
    # Values are compared, and not their sources: Kafka calls what follows from log.retention.hours a default.
    for setting in source.settings.keys() & _copied_names(source):
        key = TOPIC_CONFIG_KEYS[setting]
        value = source.settings[setting]
        if refusal := validate(setting, value):
            return pair._replace(problem=f"Klamm refuses a setting; change it at the source. {refusal}")
        if key.normalized(value) != key.normalized(our_settings.get(setting, key.default or "")):
            changes[setting] = value
    if _FLUSH_MESSAGES in source.own_names:
        if target is None:  # also if it equals Klamm's default, so that it outlasts a change of that
            changes[_FLUSH_MESSAGES] = source.settings[_FLUSH_MESSAGES]
    elif target is not None and _FLUSH_MESSAGES in target.own_names and target.settings[_FLUSH_MESSAGES] != "1":
        changes[_FLUSH_MESSAGES] = "1"  # the source's topic no longer turns syncs off
    if target is not None and _MAX_COMPACTION_LAG in target.own_names - source.set_names:
        minimum = {_MIN_COMPACTION_LAG: source.settings.get(_MIN_COMPACTION_LAG, "0")}
        default = str(TopicConfig.resolve(minimum).max_compaction_lag_ms)
        if target.settings[_MAX_COMPACTION_LAG] != default:
            changes[_MAX_COMPACTION_LAG] = default
    if cluster.bucket is not None:
        changes |= tiering_changes(source.settings, {**our_settings, **changes}, tier_bytes)
    return pair._replace(changes=dict(sorted(changes.items())))


def _copied_names(topic: SourceTopic) -> set[str]:
    """Returns the settings whose values the copy takes from this topic."""
    return _COPIED - unset_names(topic)


def unset_names(topic: SourceTopic) -> set[str]:
    """Returns the settings for which this topic only has a default that its copy must not inherit."""
    return ({_FLUSH_MESSAGES} - topic.own_names) | ({_MAX_COMPACTION_LAG} - topic.set_names)


def _conflict(target: TargetTopic, copy_of: str, partitions: int) -> str:
    """Says why this topic of Klamm cannot be continued as the copy, or returns ""."""
    if not target.copy_of:
        return "Klamm has a topic with this name that is no copy, or was promoted long ago. Use --exclude"
    # A restored source has a new cluster id. `PartitionCopy` checks that it still has the copied records.
    if target.copy_of.partition("/")[2] != copy_of.partition("/")[2]:
        return f"the copy has the records of an earlier topic with this name. {start_over(target.info.name)}"
    if len(target.partitions) > partitions:
        return f"the copy has more partitions than the source. {start_over(target.info.name)}"
    return ""


def left_out_settings(topic: SourceTopic, *, is_tiered: bool) -> list[str]:
    """Returns the settings that somebody has set at the source, and that the copy does not get."""
    copied = _copied_names(topic) | FOLLOWED_KEYS if is_tiered else _copied_names(topic)
    return sorted(topic.set_names - copied - {COPY_OF, TOPIC_IDS, BINDING, PAUSED})


def inherited_settings(pair: Pair) -> dict[str, str]:
    """Returns the changes that make a default of the source's brokers an own setting of the copy."""
    if pair.source is None:
        return {}
    inherited = _copied_names(pair.source) - TOPIC_MARKS - pair.source.own_names
    return {name: value for name, value in pair.changes.items() if name in inherited}


def start_over(topic: str) -> str:
    """Returns the advice for a copy that cannot be continued."""
    return f"To delete the copy and make a new one, run `klamm migrate copy` with `{shlex.join(['--again', topic])}`"
