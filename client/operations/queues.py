"""Share groups as queues of jobs (KIP-932): their backlog and their settings."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from itertools import zip_longest
from typing import TYPE_CHECKING, Final, NamedTuple

from ...proto.errors import GroupIdNotFoundError
from ..queue_settings import DEAD_LETTER_TOPIC, DEFAULTS
from ..structs import ConfigResource, ConfigResourceType, GroupDescription

if TYPE_CHECKING:
    from ..admin import Admin
    from ..admin.share_structs import ShareOffsets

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
        lag=sum(each.lag or 0 for each in partitions),
        waiting=sum(each.waiting for each in partitions),
        in_work=sum(each.in_work for each in partitions),
        paused=sum(each.paused for each in partitions),
        archiving=sum(each.archiving for each in partitions),
        attempts=tuple(map(sum, zip_longest(*(each.attempts for each in partitions), fillvalue=0))),
        unknown=sum(each.lag is None for each in partitions),
        problems=tuple(sorted({each.problem for each in partitions if each.problem})),
        deleted=sum(each.deleted for each in partitions),
        is_expiring=any(each.is_expiring for each in partitions),
    )


def attempts_text(attempts: Iterable[int]) -> str | None:
    """Returns "3 at 1, 1 at 4" if three jobs have been delivered once and one four times. None if none has been."""
    return ", ".join(f"{count} at {number}" for number, count in enumerate(attempts, 1) if count) or None


def group_resource(group_id: str) -> ConfigResource:
    """For describing the settings of a group."""
    return ConfigResource(ConfigResourceType.GROUP, group_id)


def queue_settings(admin: Admin, group_id: str) -> dict[str, str]:
    """Returns the values that apply to the most important settings of a queue, wherever they are set."""
    [entries] = admin.describe_configs([group_resource(group_id)]).values()
    values = {entry.name: entry.value for entry in entries}
    return {name: values.get(name) or "" for name in MAIN_SETTINGS}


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
