"""Implements `klamm rebalance`."""

from __future__ import annotations

from dataclasses import dataclass

from ...client.operations.move_plan import plan_balance, plan_drain, plan_fill
from ..terminal.output import connected_admin, say
from .moves import carry_out, print_plan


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
        if wanted.drain is not None:
            plan = plan_drain(admin, wanted.drain)
        else:
            plan = plan_balance(admin) if wanted.onto is None else plan_fill(admin, wanted.onto)
        print_plan(plan, as_json)
        if not execute:
            if plan.after and not as_json:
                say("Nothing was changed. To move the partitions, add --execute.")
            return
        moves = plan.with_moves_of(plan.before.values())
        if not moves.after and bytes_per_second is None:
            return
        carry_out(admin, moves, at_once, bytes_per_second)
    if not as_json:
        say("All replicas are in place.")
