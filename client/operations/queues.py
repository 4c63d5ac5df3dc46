"""Share groups as queues of jobs (KIP-932): their backlog, their settings, and how one is set up."""

from __future__ import annotations

import re
import time
from collections.abc import Collection, Iterable, Mapping
from itertools import zip_longest
from typing import TYPE_CHECKING, Final, NamedTuple

from ...proto.errors import GroupIdNotFoundError, KafkaError, TopicAlreadyExistsError
from ...proto.identifiers import RECORD_BATCH_BYTES_MAX, TopicPartition
from ..consume.positions import EARLIEST, LATEST
from ..structs import ConfigEntry, ConfigResource, ConfigResourceType, GroupDescription, NewTopic
from .offset_reset import OffsetReset, new_offsets
from .partitions import name_of
from .units import parse_iso_duration_ms

if TYPE_CHECKING:
    from ..admin import Admin
    from ..admin.share_structs import ShareOffsets

START: Final = "share.auto.offset.reset"
ATTEMPTS: Final = "share.delivery.count.limit"
LOCK: Final = "share.record.lock.duration.ms"
BACKOFF: Final = "share.retry.backoff.ms"
BACKOFF_MAX: Final = "share.retry.backoff.max.ms"
ACQUIRE_MODE: Final = "share.acquire.mode"
DEAD_LETTER_TOPIC: Final = "errors.deadletterqueue.topic.name"
COPY_RECORD: Final = "errors.deadletterqueue.copy.record.enable"
MAIN_SETTINGS: Final = (START, ATTEMPTS, LOCK, BACKOFF, BACKOFF_MAX, ACQUIRE_MODE, DEAD_LETTER_TOPIC, COPY_RECORD)
TAKES_DEAD_LETTERS: Final = "errors.deadletterqueue.group.enable"
"""A setting of topics."""

_BATCH_BYTES: Final = "max.message.bytes"
_HEADERS_BYTES: Final = 16 * 1024
"""Room for the headers that a dead letter has beyond those of its record."""


class Backlog(NamedTuple):
    """The sums over the partitions of a queue. See `ShareOffsets`."""

    lag: int
    waiting: int
    in_work: int
    delayed: int
    archiving: int
    attempts: tuple[int, ...]
    unknown: int  # how many partitions are missing in the sums, because their leaders did not answer
    problems: tuple[str, ...]


def backlog_of(partitions: Collection[ShareOffsets]) -> Backlog:
    """Sums up the partitions of a queue. Pure."""
    return Backlog(
        lag=sum(each.lag or 0 for each in partitions),
        waiting=sum(each.waiting for each in partitions),
        in_work=sum(each.in_work for each in partitions),
        delayed=sum(each.delayed for each in partitions),
        archiving=sum(each.archiving for each in partitions),
        attempts=tuple(map(sum, zip_longest(*(each.attempts for each in partitions), fillvalue=0))),
        unknown=sum(each.lag is None for each in partitions),
        problems=tuple(sorted({each.problem for each in partitions if each.problem})),
    )


def attempts_text(attempts: Iterable[int]) -> str | None:
    """Returns "3 at 1, 1 at 4" if three jobs have been delivered once and one four times. None if none has been."""
    return ", ".join(f"{count} at {number}" for number, count in enumerate(attempts, 1) if count) or None


def group_resource(group_id: str, settings: Mapping[str, str | None] | None = None) -> ConfigResource:
    """For describing or changing the settings of a group."""
    return ConfigResource(ConfigResourceType.GROUP, group_id, dict(settings or {}))


def queue_settings(admin: Admin, group_id: str) -> dict[str, str]:
    """Returns the values that apply to the most important settings of a queue, wherever they are set."""
    values = {entry.name: entry.value for entry in _entries(admin, group_resource(group_id))}
    return {name: values.get(name) or "" for name in MAIN_SETTINGS}


def find_queue(admin: Admin, group_id: str) -> GroupDescription | None:
    """Returns None if there is no such group. :raises GroupIdNotFoundError: it is of another type"""
    try:
        if admin.describe_consumer_groups([group_id])[group_id].state == "Dead":
            return None
    except GroupIdNotFoundError:
        return None
    return admin.describe_share_groups([group_id])[group_id]


def set_up_queue(admin: Admin, group_id: str, topics: Collection[str], settings: Mapping[str, str]) -> dict[str, str]:
    """Gives a share group these settings and a dead-letter topic that works. Returns `queue_settings`.

    Unless `settings` or the group's own say otherwise, it begins at the earliest record, and its dead letters are
    copies in the topic "dlq." + its name. Without members, it gets start offsets in the partitions of `topics` that
    are new to it, so it has a lag before its first worker runs. It can be called again at any time.

    :raises GroupIdNotFoundError: the group is of another type
    :raises KafkaError: a topic does not exist, or a setting is refused
    """
    group = find_queue(admin, group_id)
    described = admin.describe_topics(topics) if topics else []
    own = {each.name: each.value or "" for each in _entries(admin, group_resource(group_id)) if each.source == "GROUP"}
    usual = {
        START: "earliest",
        COPY_RECORD: "true",
        DEAD_LETTER_TOPIC: f"dlq.{re.sub('[^a-zA-Z0-9._-]', '-', group_id)}",
    }
    wanted = {**usual, **own, **settings}
    dead_letters = wanted[DEAD_LETTER_TOPIC]
    if dead_letters in topics:
        raise KafkaError(f"{dead_letters!r} cannot be both a topic of the queue and that for its dead letters")
    admin.alter_configs([group_resource(group_id, {**wanted, DEAD_LETTER_TOPIC: ""})], validate_only=True)
    replicas = max((len(topic.partitions[0].replicas) for topic in described), default=-1)
    is_new = bool(dead_letters) and _prepare_dead_letter_topic(admin, dead_letters, topics, replicas)
    try:
        # Not what the group has already: brokers would then write another user's dead letters with the caller's rights.
        if changes := {name: value for name, value in wanted.items() if name in settings or name not in own}:
            admin.alter_configs([group_resource(group_id, changes)])
    except KafkaError as error:
        if is_new and not error.retriable:
            admin.delete_topics([dead_letters])
        raise
    if group is None or not group.members:
        partitions = {name_of(each) for topic in described for each in topic.partitions}
        _begin(admin, group_id, partitions - set(admin.list_share_group_offsets(group_id) if group else ()), wanted)
    return queue_settings(admin, group_id)


def _prepare_dead_letter_topic(admin: Admin, name: str, sources: Collection[str], replicas: int) -> bool:
    """Returns True if it has created the topic. A new one takes the largest records of the sources."""
    if name not in admin.list_topics():
        resources = [ConfigResource(ConfigResourceType.TOPIC, each) for each in sources]
        entries = (entry for each in resources for entry in _entries(admin, each))
        sizes = [int(entry.value) + _HEADERS_BYTES for entry in entries if entry.name == _BATCH_BYTES]
        size = {_BATCH_BYTES: str(min(max(sizes), RECORD_BATCH_BYTES_MAX))} if sizes else {}
        try:
            admin.create_topics([NewTopic(name, 1, replicas, topic_configs={TAKES_DEAD_LETTERS: "true", **size})])
        except TopicAlreadyExistsError:  # somebody else was quicker
            pass
        else:
            return True
    admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, name, {TAKES_DEAD_LETTERS: "true"})])
    return False


def _begin(admin: Admin, group_id: str, partitions: Collection[TopicPartition], settings: Mapping[str, str]) -> None:
    kind, _, duration = settings[START].strip().partition(":")
    if duration:
        timestamp = max(0, int(time.time() * 1000) - parse_iso_duration_ms(duration))
    else:
        timestamp = EARLIEST if kind == "earliest" else LATEST
    if partitions:
        admin.alter_share_group_offsets(group_id, new_offsets(admin, partitions, {}, OffsetReset(timestamp=timestamp)))


def _entries(admin: Admin, resource: ConfigResource) -> list[ConfigEntry]:
    return admin.describe_configs([resource])[resource]
