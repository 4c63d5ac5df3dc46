"""Share groups as queues of jobs (KIP-932): their backlog and their settings."""

from collections.abc import Collection, Iterable
from contextlib import suppress
from itertools import zip_longest
from typing import TYPE_CHECKING, Final, NamedTuple

from ..client.queue_settings import DEAD_LETTER_TOPIC, DEFAULTS
from ..client.structs import ConfigResource, ConfigResourceType, GroupDescription
from ..proto.errors import GroupIdNotFoundError, TopicAuthorizationFailedError

if TYPE_CHECKING:
    from ..client.admin import Admin
    from ..client.admin.share_structs import ShareOffsets

MAIN_SETTINGS: Final = (*DEFAULTS, DEAD_LETTER_TOPIC, "share.acquire.mode")


class Backlog(NamedTuple):
    """The sums over the partitions of a queue. See `ShareOffsets`."""

    lag: int
    waiting: int
    in_work: int
    paused: int
    archiving: int
    attempts: tuple[int, ...]
    unknown: int  # how many partitions are missing in the sums, because their leaders did not answer
    problems: tuple[str, ...]
    deleted: int = 0
    is_expiring: bool = False


def backlog_of(partitions: Collection[ShareOffsets]) -> Backlog:
    """Sums up the partitions of a queue. Pure."""
    return Backlog(
        lag=sum(partition.lag or 0 for partition in partitions),
        waiting=sum(partition.waiting for partition in partitions),
        in_work=sum(partition.in_work for partition in partitions),
        paused=sum(partition.paused for partition in partitions),
        archiving=sum(partition.archiving for partition in partitions),
        attempts=tuple(map(sum, zip_longest(*(partition.attempts for partition in partitions), fillvalue=0))),
        unknown=sum(partition.lag is None for partition in partitions),
        problems=tuple(sorted({partition.problem for partition in partitions if partition.problem})),
        deleted=sum(partition.deleted for partition in partitions),
        is_expiring=any(partition.is_expiring for partition in partitions),
    )


def attempts_text(attempts: Iterable[int]) -> str | None:
    """Returns "3 at 1, 1 at 4" if three jobs have been delivered once and one four times. None if none has been."""
    return ", ".join(f"{count} at {number}" for number, count in enumerate(attempts, 1) if count) or None


def group_resource(group_id: str) -> ConfigResource:
    """Returns the resource that holds the settings of a group."""
    return ConfigResource(ConfigResourceType.GROUP, group_id)


def queue_settings(admin: Admin, group_id: str) -> dict[str, str]:
    """Returns the values that apply to the most important settings of a queue, wherever they are set."""
    [entries] = admin.describe_configs([group_resource(group_id)]).values()
    values = {entry.name: entry.value for entry in entries}
    return {name: values.get(name) or "" for name in MAIN_SETTINGS}


def topics_without_retention(admin: Admin, group_id: str) -> list[str]:
    """Returns the topics of a queue that keep finished jobs for ever, as far as the user may see their settings."""
    topics = []
    for topic in sorted({partition.topic for partition in admin.list_share_group_offsets(group_id)}):
        with suppress(TopicAuthorizationFailedError):
            [entries] = admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, topic)]).values()
            if all(entry.value == "-1" for entry in entries if entry.name in ("retention.ms", "retention.bytes")):
                topics.append(topic)
    return topics


def find_queue(admin: Admin, group_id: str) -> GroupDescription | None:
    """Returns None if there is no such group.

    :raises GroupIdNotFoundError: it is of another type
    """
    try:
        if admin.describe_consumer_groups([group_id])[group_id].state == "Dead":
            return None
    except GroupIdNotFoundError:
        return None
    return admin.describe_share_groups([group_id])[group_id]
