"""Implements `klamm partitions ...`, and moving the partitions of whole brokers (`klamm broker replace`, `drain`)."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from ...client.admin import Admin
from ...client.operations.brokers import find_broker, unregister_with_workers
from ...client.operations.move_plan import plan_assignment, plan_balance, plan_replacement, plan_replicas
from ...client.operations.moves import cancel_moves
from ...client.operations.partitions import Scope, all_partitions, name_of, select_partitions
from ...client.operations.reassignment import Assignment
from ...client.operations.wording import id_list
from ...proto.errors import (
    ErrorCode,
    KafkaConfigurationError,
    KafkaError,
)
from ...proto.identifiers import TopicPartition
from ..terminal.output import connected_admin, fail, print_json, print_table, say
from .moves import FILE_VERSION, carry_out, count_of, print_plan, warn_of_unknown_sizes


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
        if file is not None:
            plan = plan_assignment(admin, _read_plan(file))
        else:
            plan = plan_balance(admin, scope, brokers) if replicas is None else plan_replicas(admin, scope, replicas)
        print_plan(plan, as_json)
        if not plan.after:
            return
        if not execute:
            if not as_json:
                say("Nothing was changed. To move the partitions, add --execute.")
            return
        if wait:
            carry_out(admin, plan)
        else:
            admin.alter_partition_reassignments(dict(plan.after.items()))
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
            (*move.topic_partition, *map(id_list, (move.replicas, move.adding_replicas, move.removing_replicas)))
            for move in moving
        ]
        print_table(("topic", "partition", "replicas", "adding", "removing"), rows)
    else:
        print("No partition is moving.")


def cancel(bootstrap_servers: str | None, scope: Scope | None) -> None:
    """Ends moves, so that the old replicas stay. `scope` None means all of them."""
    with connected_admin(bootstrap_servers) as admin:
        chosen = cancel_moves(admin, scope)
    say(f"Cancelled {count_of(len(chosen), 'move')}.")


def elect_leaders(bootstrap_servers: str | None, scope: Scope | None, unclean: bool, as_json: bool) -> None:
    """Elects leaders and prints the result of each partition. The exit code is 1 if an election failed."""
    with connected_admin(bootstrap_servers) as admin:
        chosen = None
        if scope is not None:
            chosen = [name_of(p) for p in select_partitions(all_partitions(admin), scope)]
        results = dict(sorted(admin.elect_leaders(chosen, unclean=unclean).items()))
        leaders = {name_of(p): p.leader for p in all_partitions(admin)}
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
        plan = plan_replacement(admin, old, new)
        warn_of_unknown_sizes(plan)
        carry_out(admin, plan, bytes_per_second=bytes_per_second)
        if plan.after:
            say(f"Moved {count_of(len(plan.after), 'partition')} from broker-{old} to {_name(new)}.")
        else:
            say(f"broker-{old} has no partitions.")
        if find_broker(admin.describe_cluster().brokers, old).fenced:
            _unregister(admin, old)
        else:
            say(f"broker-{old} is still running. After you have stopped it, run: klamm broker unregister {old}")


def unregister_broker(bootstrap_servers: str | None, broker: int) -> None:
    """Removes a broker from the cluster that will not come back, and its workers."""
    with connected_admin(bootstrap_servers) as admin:
        _unregister(admin, broker)


def _unregister(admin: Admin, broker: int) -> None:
    unregister_with_workers(admin, broker, lambda each: say(f"Unregistered broker-{each}."))


def _name(new: int | None) -> str:
    return "the other brokers" if new is None else f"broker-{new}"


# --- partitions and plans --------------------------------------------------------------------------------------------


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
