"""Implements `klamm rebalance`: plans which replicas move, over the whole cluster."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from ...client.admin import Admin
from ...client.operations.reassignment import plan_spread, target_of, with_workers
from ...client.structs import BrokerInfo, PartitionInfo
from ...proto.errors import KafkaError
from ...proto.identifiers import TopicPartition
from ..terminal.output import connected_admin, say
from .move_plan import Plan, name_of, print_plan
from .moves import all_partitions, move, sizes_of_partitions
from .partitions import known_brokers, known_workers


@dataclass(frozen=True)
class Wanted:
    """What the user wants to move: everything that is uneven, or all from one broker, or a share to a new one."""

    drain: int | None = None
    onto: int | None = None


def rebalance(
    bootstrap_servers: str | None,
    wanted: Wanted,
    execute: bool,
    at_once: int,
    bytes_per_second: int | None,
    as_json: bool,
) -> None:
    """Prints the plan, and with `execute` carries it out."""
    with connected_admin(bootstrap_servers) as admin:
        workers = known_workers(admin)
        brokers = _brokers(admin, wanted, workers)
        every = all_partitions(admin)
        plan = _plan(every, brokers, wanted, sizes_of_partitions(admin), workers)
        print_plan(plan, brokers, as_json)
        if not execute:
            if plan.after and not as_json:
                say("Nothing was changed. To move the partitions, add --execute.")
            return
        moves = plan.with_moves_of(every)
        if not moves.after and bytes_per_second is None:
            return
        move(admin, moves, at_once, bytes_per_second)
    if not as_json:
        say("All replicas are in place.")


def _brokers(admin: Admin, wanted: Wanted, workers: Mapping[int, int]) -> dict[int, BrokerInfo]:
    """The brokers that may hold replicas afterwards. :raises KafkaError: a named one is unknown, or cannot be filled"""
    named = [broker for broker in (wanted.drain, wanted.onto) if broker is not None]
    for broker in known_brokers(admin, named) if named else ():
        if broker.broker_id == wanted.onto and broker.fenced:
            raise KafkaError(f"broker-{wanted.onto} is not running; start it first")
    drained = set() if wanted.drain is None else with_workers(wanted.drain, workers)
    return {b.broker_id: b for b in known_brokers(admin, None) if b.broker_id not in drained}


def _plan(
    every: list[PartitionInfo],
    brokers: Mapping[int, BrokerInfo],
    wanted: Wanted,
    sizes: Mapping[TopicPartition, int],
    workers: Mapping[int, int],
) -> Plan:
    racks = {broker_id: broker.rack for broker_id, broker in brokers.items()}
    moved: Collection[PartitionInfo] = every
    if wanted.drain is not None:
        drained = with_workers(wanted.drain, workers)
        moved = [partition for partition in every if not drained.isdisjoint(partition.replicas)]
    elif wanted.onto is not None:  # what is on brokers that are down stays there
        moved = [partition for partition in every if set(target_of(partition)) <= racks.keys()]
    after = plan_spread(
        every, racks, moved=moved, balance=wanted == Wanted(), onto=wanted.onto, sizes=sizes, workers=workers
    )
    return Plan({name_of(partition): partition for partition in every}, after, sizes)
