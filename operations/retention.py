"""Says what a shorter retention or compaction would delete, and finds a retention that other brokers hold back."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from ..base.units import duration_text, size_text
from ..base.wording import count_of
from ..client.structs import EARLIEST, LATEST, ConfigEntry, ConfigResource, ConfigResourceType, TopicInfo
from ..proto.errors import KafkaError
from ..proto.identifiers import TopicPartition
from .offsets import offsets_by_time
from .partitions import name_of
from .status.topic_state import may_be_tiered
from .topic_sizes import partition_sizes

if TYPE_CHECKING:
    from ..client.admin import Admin

_TOPIC_SETTINGS: Final = ("retention.ms", "retention.bytes", "cleanup.policy")
_SIZES_MS_MAX: Final = 3_000
_TOPICS_SHOWN_MAX: Final = 10


class _Limits(NamedTuple):
    """The limits that retention enforces. None means no limit."""

    age_ms: int | None
    size_bytes: int | None

    @classmethod
    def of(cls, settings: Mapping[str, str]) -> _Limits:
        if "delete" not in settings["cleanup.policy"]:
            return cls(None, None)
        limits = (int(settings["retention.ms"]), int(settings["retention.bytes"]))
        return cls(*(None if limit < 0 else limit for limit in limits))

    def lower_than(self, old: _Limits) -> _Limits:
        """Returns those of these limits that are lower than the old ones."""
        pairs = zip(self, old, strict=True)
        return _Limits(*(new if new is not None and (was is None or new < was) else None for new, was in pairs))


def held_back(entry: ConfigEntry) -> ConfigEntry | None:
    """Returns a broker's own value of a setting, if it does not apply because another broker keeps more data.

    A broker describes the value in force as static, although it then comes before the broker's own.
    """
    if entry.source != "STATIC" or not entry.overridden or entry.overridden[0][0] == "DEFAULT":
        return None
    source, value = entry.overridden[0]
    return entry._replace(source=source, value=value, overridden=entry.overridden[1:])


def action_of(change: ConfigResource) -> str:
    """Names a change that has losses, for the question whether to make it."""
    names = {name.removeprefix("log.") for name in change.configs}.intersection(_TOPIC_SETTINGS)
    if "cleanup.policy" not in names:
        return "Shorten the retention"
    return "Change the cleanup policy" + (" and the retention" if len(names) > 1 else "")


def retention_losses(admin: Admin, change: ConfigResource, now_ms: int) -> list[str]:
    """Returns sentences that say what a change of settings would delete, or none if it deletes no more than before.

    Topics without records are left out. The figures are upper limits, because brokers delete whole segments.

    :param change: for a topic, or for the defaults of one broker or of all
    :raises KafkaError: the change would be refused
    """
    is_topic = change.resource_type == ConfigResourceType.TOPIC
    names = {name if is_topic else f"log.{name}": name for name in _TOPIC_SETTINGS}
    if names.keys().isdisjoint(change.configs):
        return []
    admin.alter_configs([change], validate_only=True)
    source = "TOPIC" if is_topic else "BROKER" if change.name else "CLUSTER"
    described = ConfigResource(change.resource_type, change.name)
    new = {
        names[entry.name]: _value_after(entry, change.configs[entry.name], source)
        for entry in admin.describe_configs([described])[described]
        if entry.name in names and entry.name in change.configs
    }
    topics = admin.describe_topics([change.name] if is_topic else None)
    resources = [ConfigResource(ConfigResourceType.TOPIC, topic.name) for topic in topics]
    settings = admin.describe_configs(resources) if resources else {}
    shortened = []
    for topic, resource in zip(topics, resources, strict=True):
        old = {entry.name: entry.value for entry in settings[resource]}
        kept = {entry.name: entry.value for entry in settings[resource] if entry.source == "TOPIC" and not is_topic}
        after = old | new | kept
        limits = _Limits.of(after).lower_than(_Limits.of(old))
        begins_compaction = "compact" in after["cleanup.policy"] and "compact" not in old["cleanup.policy"]
        if limits != (None, None) or begins_compaction:
            shortened.append((topic, limits, begins_compaction, may_be_tiered(settings[resource])))
    losses = [line for loss in shortened[:_TOPICS_SHOWN_MAX] for line in _losses(admin, *loss, now_ms)]
    if more := len(shortened[_TOPICS_SHOWN_MAX:]):
        losses.append(f"The change also applies to {count_of(more, 'other topic')}.")
    return losses


def _value_after(entry: ConfigEntry, value: str | None, source: str) -> str:
    """Returns the value that applies once that of this source has been set, or reset if `value` is None."""
    if value is not None:
        return value
    values = [(entry.source, entry.value), *entry.overridden]
    following = (after for (before, _), (_, after) in zip(values, entry.overridden, strict=False) if before == source)
    return next(following, entry.value)


def _losses(
    admin: Admin, topic: TopicInfo, limits: _Limits, begins_compaction: bool, is_tiered: bool, now_ms: int
) -> list[str]:
    partitions = [name_of(partition) for partition in topic.partitions]
    oldest_kept_ms = max(0, now_ms - (limits.age_ms or 0))
    counts = _record_counts(admin, topic, oldest_kept_ms)
    if counts == (0, 0):
        return []
    losses = []
    if begins_compaction:
        amount = "its records" if counts is None else f"its {count_of(counts[1], 'record')}"
        losses.append(
            f"{topic.name} will keep only the last record of each key. Any of {amount} will be deleted if a later one "
            "has the same key, or if it has no key."
        )
    if limits.age_ms is not None:
        age = duration_text(limits.age_ms)
        if counts is None:
            amount = "How many there are is not known now"
        elif counts[0]:
            amount = f"These are now up to {counts[0]:,} of its {count_of(counts[1], 'record')}"
        else:
            amount = f"It has {count_of(counts[1], 'record')}, and none is that old yet"
        losses.append(f"{topic.name} will lose its records that are older than {age}. {amount}.")
    if limits.size_bytes is not None:
        sizes = _sizes(admin, partitions, is_tiered=is_tiered)
        if sizes is None:
            amount = "The amount is not known now"
        else:
            excess = sum(max(0, size - limits.size_bytes) for size in sizes)
            amount = f"That is now up to {size_text(excess)} of its {size_text(sum(sizes))}"
        limit = size_text(limits.size_bytes)
        losses.append(f"{topic.name} will lose the oldest records of each partition above {limit}. {amount}.")
    return losses


def _record_counts(admin: Admin, topic: TopicInfo, time_ms: int) -> tuple[int, int] | None:
    """Returns the number of offsets before the first record at or after a time, and that of all. None if unknown."""
    partitions = [name_of(partition) for partition in topic.partitions]
    try:
        offsets = offsets_by_time(admin, partitions, (EARLIEST, time_ms, LATEST), topic.partitions)
    except KafkaError:
        return None
    older = total = 0
    for partition in partitions:
        start, kept, end = map(offsets.get(partition, {}).get, (EARLIEST, time_ms, LATEST))
        if start is None or end is None:
            return None
        older += max(0, (end if kept is None else kept) - start)
        total += end - start
    return older, total


def _sizes(admin: Admin, partitions: Sequence[TopicPartition], *, is_tiered: bool) -> list[int] | None:
    """Returns the bytes of each partition on disk and in the bucket, or None if one is unknown."""
    with suppress(KafkaError, KeyError):
        on_disk = partition_sizes(admin.describe_log_dirs(within_ms=_SIZES_MS_MAX))
        tiers = admin.describe_tiers(partitions, within_ms=_SIZES_MS_MAX) if is_tiered else {}
        return [on_disk[name] + (tiers[name].bucket_bytes if is_tiered else 0) for name in partitions]
    return None
