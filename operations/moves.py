"""Carries out a plan to move partitions, a few at a time, and cancels moves.

The controllers carry out each move, so those that have begun go on if the caller ends. Nothing else is kept: the next
run plans again from what the cluster looks like then.
"""

import time
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Final, NamedTuple

from ..base.wording import id_list
from ..client.structs import PartitionInfo
from ..proto.errors import KafkaError, UnknownTopicOrPartitionError
from ..proto.identifiers import TopicPartition
from .move_plan import MovePlan
from .partitions import Scope, all_partitions, is_in_scope, name_of
from .reassignment import Assignment, has_replicas, is_moving, target_of

if TYPE_CHECKING:
    from ..client.admin import Admin

_POLL_SECONDS: Final = 0.5


class MoveProgress(NamedTuple):
    """What is left of a plan."""

    partitions_left: int
    bytes_left: int
    leaderless: tuple[TopicPartition, ...] = ()
    """Moves that have begun but are stuck, because no broker with a complete copy is running."""


def move_partitions(
    admin: Admin, plan: MovePlan, on_progress: Callable[[MoveProgress], None], at_once: int | None = None
) -> None:
    """Moves at most `at_once` partitions at a time, by default all, and returns when all replicas are in place.

    Calls `on_progress` whenever what is left changes. To limit the rate, call it inside `throttle.throttled`.

    :raises KafkaError: somebody has cancelled a move, or has changed its target
    """
    if not plan.after:
        return
    # Moves that copy nothing take no time, so they come first.
    waiting = sorted(plan.after, key=lambda partition: (plan.copied_bytes(partition), partition))
    begun: dict[TopicPartition, bool] = {}  # True once the cluster has been seen to move it
    bytes_left = plan.total_bytes
    reported = None
    while True:
        known = {name_of(partition): partition for partition in all_partitions(admin)}
        bytes_left -= sum(map(plan.copied_bytes, _take_finished(plan, begun, known)))
        if not waiting and not begun:
            return
        leaderless = tuple(name for name in begun if known[name].leader is None)
        progress = MoveProgress(len(waiting) + len(begun), bytes_left, leaderless)
        if progress != reported:
            on_progress(progress)
            reported = progress
        _begin(admin, plan, waiting, begun, known, at_once or len(plan.after))
        time.sleep(_POLL_SECONDS)


def cancel_moves(admin: Admin, scope: Scope | None = None) -> list[TopicPartition]:
    """Cancels the moves in the scope, by default all, so that the old replicas stay. Returns their partitions."""
    moving = [partition for partition in admin.list_partition_reassignments() if is_in_scope(partition, scope)]
    if moving:
        admin.alter_partition_reassignments(dict.fromkeys(moving))
    return moving


def _take_finished(
    plan: MovePlan, begun: dict[TopicPartition, bool], known: Mapping[TopicPartition, PartitionInfo]
) -> list[TopicPartition]:
    """Removes the finished moves from `begun` and returns them.

    :raises KafkaError: one was cancelled
    """
    finished = []
    for name in [*begun]:
        partition = known.get(name)
        if partition is None or has_replicas(partition, plan.after[name]):  # None: the topic was deleted
            finished.append(name)
            del begun[name]
        elif is_moving(partition):
            begun[name] = True
        elif begun[name]:
            raise KafkaError(f"the move of {name} was cancelled; its replicas are {id_list(partition.replicas)}")
    return finished


def _begin(
    admin: Admin,
    plan: MovePlan,
    waiting: list[TopicPartition],
    begun: dict[TopicPartition, bool],
    known: Mapping[TopicPartition, PartitionInfo],
    at_once: int,
) -> None:
    """Starts waiting moves until `at_once` are under way."""
    start: Assignment = {}
    while waiting and len(begun) < at_once:
        name = waiting.pop(0)
        begun[name] = False
        partition = known.get(name)
        if partition is not None and target_of(partition) != plan.after[name]:
            start[name] = plan.after[name]
    if start:
        try:
            admin.alter_partition_reassignments(dict(start.items()))
        except UnknownTopicOrPartitionError:
            pass  # the topic was just deleted; the next poll shows that
