"""Moves partitions to other brokers, a few at a time. For `klamm rebalance`, `klamm partitions reassign --wait`, `klamm
broker replace` and `klamm broker drain`.

The controllers carry out each move, so those that have begun go on if the command ends. Nothing else is kept: the next
run plans again from what the cluster looks like then.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Final

import typer

from ...client.admin import Admin
from ...client.operations.reassignment import Assignment, target_of
from ...client.structs import PartitionInfo
from ...proto.errors import KafkaError, KafkaTimeoutError, UnknownTopicOrPartitionError
from ...proto.identifiers import TopicPartition
from ..terminal.output import say
from .move_plan import Plan, count_of, ids, name_of, size_text
from .throttle import throttled

_POLL_SECONDS: Final = 0.5
_INTERRUPTED: Final = 130


def all_partitions(admin: Admin) -> list[PartitionInfo]:
    return [partition for topic in admin.describe_topics() for partition in topic.partitions]


def sizes_of_partitions(admin: Admin) -> dict[TopicPartition, int]:
    """The size of each partition: that of its largest replica, as others may still be copied. Empty if a broker that
    counts as running does not answer: a plan is possible without sizes.
    """
    sizes: dict[TopicPartition, int] = {}
    try:
        folders = admin.describe_log_dirs()
    except KafkaTimeoutError as error:
        say(f"The plan does not consider the sizes of partitions: {error}", sys.stderr)
        return sizes
    for folder in folders.values():
        for partition, size_bytes in folder.log_sizes.items():
            sizes[partition] = max(size_bytes, sizes.get(partition, 0))
    return sizes


def move(admin: Admin, plan: Plan, at_once: int | None = None, bytes_per_second: int | None = None) -> None:
    """Moves at most `at_once` partitions at a time, by default all, and returns when all replicas are in place.

    :raises KafkaError: somebody has cancelled a move, or has changed its target
    :raises typer.Exit: after Ctrl-C
    """
    if plan.after or bytes_per_second is not None:  # the throttle of a killed run may have to go
        with throttled(admin, plan, bytes_per_second), _told_how_to_go_on():
            _carry_out(admin, plan, at_once or len(plan.after))


def _carry_out(admin: Admin, plan: Plan, at_once: int) -> None:
    """Reports on standard error."""
    # Moves that copy nothing take no time, so they come first.
    waiting = sorted(plan.after, key=lambda partition: (plan.copied_bytes(partition), partition))
    begun: dict[TopicPartition, bool] = {}  # True once the cluster has been seen to move it
    done_bytes, told = 0, ""
    while True:
        known = {name_of(partition): partition for partition in all_partitions(admin)}
        for name in [*begun]:
            partition = known.get(name)
            if partition is None or is_at(partition, plan.after[name]):  # None: the topic was deleted
                done_bytes += plan.copied_bytes(name)
                del begun[name]
            elif partition.adding_replicas or partition.removing_replicas:
                begun[name] = True
            elif begun[name]:
                raise KafkaError(f"the move of {name} was cancelled; its replicas are {ids(partition.replicas)}")
        left = len(waiting) + len(begun)
        progress = f"{count_of(left, 'partition')} left to move, {size_text(plan.total_bytes - done_bytes)} to copy"
        dead = [partition for name in begun if (partition := known.get(name)) is not None and partition.leader is None]
        progress += f"\n{_way_out(dead)}" if dead else ""
        if left and progress != told:
            say(progress, sys.stderr)
            told = progress
        if not left:
            return
        _begin(admin, plan, waiting, begun, known, at_once)
        time.sleep(_POLL_SECONDS)


def _begin(
    admin: Admin,
    plan: Plan,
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
            pass  # deleted since; the next look at the cluster shows it


def is_at(partition: PartitionInfo, replicas: Sequence[int]) -> bool:
    """True if the partition has these replicas, and none is being added or removed."""
    return list(partition.replicas) == list(replicas) and not partition.adding_replicas + partition.removing_replicas


def _way_out(dead: list[PartitionInfo]) -> str:
    """Says what to do about partitions that nobody can copy."""
    first = f"{dead[0].topic}:{dead[0].partition}"
    return (
        f"{count_of(len(dead), 'partition')} cannot move, because no broker with a complete copy is running. Start "
        "that broker again. If it is lost for good, accept the loss of records: klamm partitions elect-leaders "
        f"--election-type unclean {first}{' ...' if len(dead) > 1 else ''}"
    )


@contextmanager
def _told_how_to_go_on() -> Iterator[None]:
    """After Ctrl-C, says what becomes of the moves. :raises typer.Exit: with the code of an interrupted program"""
    try:
        yield
    except KeyboardInterrupt:
        say(
            "\nStopped. Moves that have begun go on, without a throttle, and no others begin. To go on, run the same "
            "command again. To stay with the old replicas instead, run: klamm partitions cancel",
            sys.stderr,
        )
        raise typer.Exit(_INTERRUPTED) from None
