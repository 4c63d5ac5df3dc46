"""Implements `klamm partitions ...`, and moving the partitions of whole brokers (`klamm broker replace`, `drain`)."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from ...client.admin import Admin
from ...client.operations.reassignment import Assignment, plan_exchange, plan_spread, with_workers
from ...client.structs import BrokerInfo, PartitionInfo
from ...proto.errors import (
    BrokerIdNotRegisteredError,
    ErrorCode,
    KafkaConfigurationError,
    KafkaError,
    UnknownTopicOrPartitionError,
)
from ...proto.identifiers import TopicPartition
from ..terminal.output import connected_admin, did_you_mean, fail, print_json, print_table, say
from .groups import Scope
from .move_plan import FILE_VERSION, Plan, count_of, ids, name_of, print_plan
from .moves import all_partitions, is_at, move, sizes_of_partitions


def reassign(
    bootstrap_servers: str | None,
    scope: Scope | None,
    brokers: Sequence[int] | None,
    replicas: Sequence[int] | None,
    file: Path | None,
    execute: bool,
    wait: bool,
    as_json: bool,
) -> None:
    """Prints the new replicas, and with `execute` starts to move. `scope` None means all topics."""
    with connected_admin(bootstrap_servers) as admin:
        every = all_partitions(admin)
        chosen = _chosen(every, scope)
        targets = {broker.broker_id: broker for broker in known_brokers(admin, brokers)}
        sizes = sizes_of_partitions(admin)
        if file is not None:
            after = _read_plan(file)
            named: dict[str, set[int]] = {}
            for topic, partition in after:
                named.setdefault(topic, set()).add(partition)
            _chosen(every, {topic: frozenset(numbers) for topic, numbers in named.items()})
        elif replicas is not None:
            after = {name_of(each): list(replicas) for each in chosen if not is_at(each, replicas)}
        else:
            racks = {number: broker.rack for number, broker in targets.items()}
            after = plan_spread(every, racks, moved=chosen, balance=True, sizes=sizes, workers=known_workers(admin))
        plan = Plan({name_of(partition): partition for partition in every}, after, sizes)
        print_plan(plan, targets, as_json)
        if not after:
            return
        if not execute:
            if not as_json:
                say("Nothing was changed. To move the partitions, add --execute.")
            return
        if wait:
            move(admin, plan)
        else:
            admin.alter_partition_reassignments(dict(after.items()))
    if not as_json:
        say("All replicas are in place." if wait else "Moving. To see how far it is: klamm partitions reassignments")


def reassignments(bootstrap_servers: str | None, as_json: bool) -> None:
    """Prints the moves in progress."""
    with connected_admin(bootstrap_servers) as admin:
        moving = sorted(admin.list_partition_reassignments().values())
    if as_json:
        print_json([{**move._asdict(), "topic_partition": move.topic_partition._asdict()} for move in moving])
    elif moving:
        rows = [
            (*move.topic_partition, *map(ids, (move.replicas, move.adding_replicas, move.removing_replicas)))
            for move in moving
        ]
        print_table(("topic", "partition", "replicas", "adding", "removing"), rows)
    else:
        print("No partition is moving.")


def cancel(bootstrap_servers: str | None, scope: Scope | None) -> None:
    """Ends moves, so that the old replicas stay. `scope` None means all of them."""
    with connected_admin(bootstrap_servers) as admin:
        moving = admin.list_partition_reassignments()
        chosen = [p for p in moving if scope is None or (p.topic in scope and _is_in(scope[p.topic], p.partition))]
        if chosen:
            admin.alter_partition_reassignments(dict.fromkeys(chosen))
    say(f"Cancelled {count_of(len(chosen), 'move')}.")


def elect_leaders(bootstrap_servers: str | None, scope: Scope | None, unclean: bool, as_json: bool) -> None:
    """Elects leaders and prints the result of each partition. The exit code is 1 if an election failed."""
    with connected_admin(bootstrap_servers) as admin:
        chosen = None
        if scope is not None:
            chosen = [TopicPartition(p.topic, p.partition) for p in _chosen(all_partitions(admin), scope)]
        results = dict(sorted(admin.elect_leaders(chosen, unclean=unclean).items()))
        leaders = {TopicPartition(p.topic, p.partition): p.leader for p in all_partitions(admin)}
    not_needed = [p for p, error in results.items() if _code(error) is ErrorCode.ELECTION_NOT_NEEDED]
    failed = {p: error for p, error in results.items() if error is not None and p not in not_needed}
    elected = [p for p in results if p not in failed and p not in not_needed]
    if as_json:
        print_json(
            [
                {**p._asdict(), "leader": leaders.get(p), "elected": p in elected, "error": _message(failed.get(p))}
                for p in results
            ]
        )
    else:
        if elected or failed:
            rows = [(*p, leaders.get(p), _message(failed.get(p)) or "elected") for p in results if p not in not_needed]
            print_table(("topic", "partition", "leader", "result"), rows)
        if not_needed:
            why = "have a leader" if unclean else "are led by their preferred replica"
            say(f"{count_of(len(not_needed), 'partition')} needed no election: they {why} already.")
        if not results:
            print("No partition needed an election.")
    if failed:
        fail(f"{count_of(len(failed), 'election')} failed")


# --- whole brokers -------------------------------------------------------------------------------------------------


def replace_broker(bootstrap_servers: str | None, old: int, new: int | None, bytes_per_second: int | None) -> None:
    """Moves all partitions of a broker and its workers to another one, or to all others, and waits. A broker that is
    down is then unregistered.
    """
    with connected_admin(bootstrap_servers) as admin:
        known = known_brokers(admin, [old] if new is None else [old, new])
        workers = known_workers(admin)
        leaving = with_workers(old, workers)
        if new in leaving:
            raise KafkaError("a broker cannot replace itself; name another one")
        if new is not None and known[-1].fenced:
            raise KafkaError(f"broker-{new} is not running; start it first")
        every, sizes = all_partitions(admin), sizes_of_partitions(admin)
        held = [partition for partition in every if not leaving.isdisjoint(partition.replicas)]
        racks = {each.broker_id: each.rack for each in known_brokers(admin, None) if each.broker_id not in leaving}
        if new is None:
            after = plan_spread(every, racks, moved=held, balance=False, sizes=sizes, workers=workers)
        else:
            after = plan_exchange(every, old, new, racks, sizes=sizes, workers=workers)
        plan = Plan({name_of(partition): partition for partition in every}, after, sizes).with_moves_of(held)
        move(admin, plan, bytes_per_second=bytes_per_second)
        if plan.after:
            say(f"Moved {count_of(len(plan.after), 'partition')} from broker-{old} to {_name(new)}.")
        else:
            say(f"broker-{old} has no partitions.")
        if known_brokers(admin, [old])[0].fenced:
            _unregister(admin, old)
        else:
            say(f"broker-{old} is still running. After you have stopped it, run: klamm broker unregister {old}")


def unregister_broker(bootstrap_servers: str | None, broker: int) -> None:
    """Removes a broker from the cluster that will not come back, and its workers."""
    with connected_admin(bootstrap_servers) as admin:
        _unregister(admin, broker)


def _unregister(admin: Admin, broker: int) -> None:
    # The broker comes last, so that the same command can be given again if a worker is refused.
    for each in (*sorted(with_workers(broker, known_workers(admin)) - {broker}), broker):
        admin.unregister_broker(each)
        say(f"Unregistered broker-{each}.")


def _name(new: int | None) -> str:
    return "the other brokers" if new is None else f"broker-{new}"


def known_workers(admin: Admin) -> dict[int, int]:
    """Returns all registered workers, each with the broker that has started it."""
    return {each.broker_id: each.worker_of for each in admin.describe_cluster().brokers if each.worker_of is not None}


def known_brokers(admin: Admin, wanted: Sequence[int] | None) -> list[BrokerInfo]:
    """Returns these brokers, or by default all that are running. :raises BrokerIdNotRegisteredError: one is unknown"""
    brokers = {broker.broker_id: broker for broker in admin.describe_cluster().brokers}
    for broker in wanted or ():
        if broker not in brokers:
            raise BrokerIdNotRegisteredError(
                f"there is no broker-{broker}; the brokers are {', '.join(f'broker-{known}' for known in brokers)}"
            )
    if wanted is None:
        return [broker for broker in brokers.values() if not broker.fenced]
    return [brokers[broker] for broker in wanted]


# --- partitions and plans --------------------------------------------------------------------------------------------


def _chosen(partitions: list[PartitionInfo], scope: Scope | None) -> list[PartitionInfo]:
    """:raises UnknownTopicOrPartitionError: a topic or partition of the scope does not exist"""
    if scope is None:
        return partitions
    known = {(partition.topic, partition.partition) for partition in partitions}
    for topic, numbers in scope.items():
        missing = [number for number in numbers or (0,) if (topic, number) not in known]
        if missing:
            hint = did_you_mean(topic, {partition.topic for partition in partitions})
            is_known = (topic, 0) in known
            raise UnknownTopicOrPartitionError(
                f"topic {topic!r} has no partition {missing[0]}" if is_known else f"there is no topic {topic!r}{hint}"
            )
    return [p for p in partitions if p.topic in scope and _is_in(scope[p.topic], p.partition)]


def _is_in(numbers: frozenset[int], partition: int) -> bool:
    return not numbers or partition in numbers


def _read_plan(file: Path) -> Assignment:
    """Reads a file of kafka-reassign-partitions. :raises KafkaConfigurationError: it has another form"""
    try:
        document = json.loads(file.read_text(encoding="utf-8"))
        if document.get("version", FILE_VERSION) != FILE_VERSION:
            raise ValueError(f"version {document['version']} is not known")
        return {
            TopicPartition(str(entry["topic"]), int(entry["partition"])): [int(broker) for broker in entry["replicas"]]
            for entry in document["partitions"]
        }
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        reason = f"{error} is missing" if isinstance(error, KeyError) else error
        raise KafkaConfigurationError(
            f'{file}: must have the form {{"version": 1, "partitions": [{{"topic": "orders", "partition": 0, '
            f'"replicas": [1, 2, 3]}}]}} ({reason})'
        ) from None


def _code(error: KafkaError | None) -> Any:
    return None if error is None else error.error_code


def _message(error: KafkaError | None) -> str | None:
    return None if error is None else str(error)
