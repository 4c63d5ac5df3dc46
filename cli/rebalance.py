"""`klamm rebalance`: spreads replicas over the whole cluster."""

from typing import Annotated

import typer

from ..operations.move_plan import plan_balance, plan_drain, plan_fill
from .arguments import parse_node
from .moves import Throttle, carry_out, parse_rate, print_plan
from .terminal.output import BootstrapServers, Json, client_errors, connected_admin, say


@client_errors()
def rebalance(
    drain: Annotated[
        list[str] | None, typer.Option(metavar="BROKER", help="Move everything away from this broker.")
    ] = None,
    onto: Annotated[
        list[str] | None, typer.Option(metavar="BROKER", help="Only give this broker its share, for example a new one.")
    ] = None,
    execute: Annotated[
        bool, typer.Option("--execute/--dry-run", help="Move the partitions. Default: only show what would move.")
    ] = False,
    at_once: Annotated[int, typer.Option(min=1, help="How many partitions move at the same time.")] = 5,
    throttle: Throttle = None,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Spread partitions evenly over racks, brokers and disks.

    Without --execute it only shows what would move, and how much data that copies. You can stop it with Ctrl-C, and run
    it again to resume.
    """
    if len([*(drain or ()), *(onto or ())]) > 1:  # otherwise only the last of a repeated option would count
        raise typer.BadParameter("use either --drain or --onto, and for one broker at a time")
    bytes_per_second = parse_rate(throttle)
    drained = parse_node(drain[0], "broker", "--drain") if drain else None
    filled = parse_node(onto[0], "broker", "--onto") if onto else None
    with connected_admin(bootstrap_servers) as admin:
        if drained is not None:
            plan = plan_drain(admin, drained)
        else:
            plan = plan_balance(admin) if filled is None else plan_fill(admin, filled)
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
