"""Follows the settings of groups, with their authors. A group that uses a promoted topic keeps its settings."""

from collections import defaultdict
from collections.abc import Mapping

from ..client.queue_settings import COPY_RECORD, DEAD_LETTER_TOPIC, TOPICS, safe_to_copy, unknown_author_warning
from ..client.structs import ConfigResource, ConfigResourceType
from ..cluster.group_settings import AUTHOR_KEYS, queue_topics
from ..proto.errors import KafkaError
from .dead_letters import queues_of_source
from .ledger import Ledger
from .survey import Migration
from .target import Target

type _ByGroup = Mapping[str, Mapping[str, str]]
_SECTION = "group settings"


def copied_values(theirs: _ByGroup) -> dict[tuple[str, str], str]:
    """Returns the values that Klamm should have for these settings of the source, by group and name. Pure."""
    return _values({group: safe_to_copy(settings) for group, settings in theirs.items()})


def author_warnings(theirs: _ByGroup, ours: _ByGroup) -> list[str]:
    """Returns a warning for each group that lacks settings because their author is unknown. Pure."""
    missing = _values(theirs).keys() - copied_values(theirs).keys() - _values(ours).keys()
    return [unknown_author_warning(group, theirs[group]) for group in sorted({group for group, _ in missing})]


def follow_group_settings(migration: Migration, ledger: Ledger) -> list[str]:
    """Sets and removes settings as the source has, and returns warnings about those that it leaves alone.

    :raises KafkaError: Klamm has refused those of some groups; the others were changed
    """
    target = migration.target
    theirs = migration.source.patiently(migration.source.group_settings)
    ours = target.group_settings()
    our_values = _values(ours)
    changes, kept = ledger.compare(_SECTION, copied_values(theirs), our_values)
    warnings = [f"The group {group} keeps its {name}, which was changed on Klamm." for group, name in kept]

    by_group: defaultdict[str, dict[str, str | None]] = defaultdict(dict)
    for (group, name), value in {**changes, **_with_new_author(theirs, ours)}.items():
        by_group[group][name] = value
    for group in _unchosen_queues(migration, by_group):
        del by_group[group]
    moved = _moved_groups(target, ours) if by_group else set()
    refusals = []
    for group, values in by_group.items():
        if group in moved:
            warnings.append(f"The group {group} keeps its settings, because it uses a promoted topic.")
            continue
        try:
            settings = _with_authors(values, theirs.get(group, {}), ours.get(group, {}))
            target.admin.alter_configs([ConfigResource(ConfigResourceType.GROUP, group, settings)])
            ledger.record(_SECTION, {(group, name): value for name, value in values.items()}, our_values)
        except KafkaError as error:
            refusals.append(str(error))
    if refusals:
        raise KafkaError("; ".join(refusals))
    return warnings + author_warnings(theirs, ours)


def _values(by_group: _ByGroup) -> dict[tuple[str, str], str]:
    """Returns the values without their authors, by group and name."""
    return {
        (group, name): value
        for group, settings in by_group.items()
        for name, value in settings.items()
        if name not in AUTHOR_KEYS.values()
    }


def _with_new_author(theirs: _ByGroup, ours: _ByGroup) -> dict[tuple[str, str], str]:
    """Returns the values that are equal on both sides, but that another user has set at the source."""
    values = {}
    for (group, name), value in copied_values(theirs).items() & _values(ours).items():
        author_key = AUTHOR_KEYS.get(name, "")
        if theirs[group].get(author_key) not in (None, ours[group].get(author_key)):
            values[group, name] = value
    return values


def _with_authors(
    values: Mapping[str, str | None], theirs: Mapping[str, str], ours: Mapping[str, str]
) -> dict[str, str | None]:
    """Returns the changes of one group together with their authors at the source."""
    settings = dict(values)
    for name, author_key in AUTHOR_KEYS.items():
        if values.get(name) and author_key in theirs:
            settings[author_key] = theirs[author_key]
    if values.get(DEAD_LETTER_TOPIC) and AUTHOR_KEYS[DEAD_LETTER_TOPIC] not in theirs and COPY_RECORD in ours:
        settings[COPY_RECORD] = None  # whoever turned the copies on has not agreed to this topic
    return settings


def _unchosen_queues(migration: Migration, changes: Mapping[str, Mapping[str, str | None]]) -> list[str]:
    """Returns the queues of topics that are not chosen, if Klamm lacks their dead-letter topic and would refuse it."""
    chosen = migration.topics
    named = {group: name for group, values in changes.items() if (name := values.get(DEAD_LETTER_TOPIC))}
    if all(map(chosen.has, named.values())):
        return []
    ours = migration.target.admin.list_topics()
    queues = queues_of_source(migration.source)
    topics = {*filter(chosen.has, queues.topics), *ours}
    return [group for group, name in named.items() if name not in topics and not queues.reads(group, topics)]


def _moved_groups(target: Target, ours: _ByGroup) -> set[str]:
    """Returns the groups that have offsets in a promoted topic, or are set up as its queue."""
    promoted = target.promoted_topics()
    if not promoted:
        return set()
    moved = {group for group in ours if promoted.intersection(queue_topics(group, ours[group].get(TOPICS, "")))}
    for group, offsets in target.group_offsets().items():
        if any(partition.topic in promoted for partition in offsets):
            moved.add(group.name)
    return moved
