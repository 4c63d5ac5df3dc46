"""The options of `klamm partitions ...`, and of the commands for brokers that work on any cluster. `partitions.py`
implements them.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from enum import StrEnum
from pathlib import Path
from typing import Annotated

import typer

from ..terminal.output import BootstrapServers, Json, client_errors
from .commands import Commands
from .completion import complete_topic
from .node_names import parse_brokers, parse_node

partitions_app = typer.Typer(
    help="Move partitions to other brokers, and elect their leaders.", no_args_is_help=True, cls=Commands
)

Topics = Annotated[
    list[str] | None,
    typer.Argument(
        metavar="TOPIC[:P,...]",
        help="Topics, or some of their partitions (orders:0,2).",
        autocompletion=complete_topic,
    ),
]
Broker = Annotated[str, typer.Argument(metavar="BROKER", help="The broker, such as 3 or broker-3.")]


Throttle = Annotated[
    str | None,
    typer.Option(
        metavar="50MB", help="How much each broker may send and receive per second for the moves. Default: no limit."
    ),
]


class ElectionType(StrEnum):
    """Kafka's names."""

    preferred = "preferred"
    unclean = "unclean"


@partitions_app.command("reassign")
def reassign(
    topics: Topics = None,
    all_topics: Annotated[bool, typer.Option("--all-topics", help="Consider the partitions of all topics.")] = False,
    broker_list: Annotated[
        str | None,
        typer.Option(
            "--broker-list",
            "--brokers",
            metavar="1,2,...",
            help="Distribute the replicas evenly over these brokers, and move as few as possible. Default: all that "
            "are running.",
        ),
    ] = None,
    replicas: Annotated[
        str | None,
        typer.Option(
            "--replicas",
            metavar="1,2,...",
            help="Put the replicas on exactly these brokers, the preferred leader first.",
        ),
    ] = None,
    file: Annotated[
        Path | None,
        typer.Option(
            "--reassignment-json-file",
            exists=True,
            dir_okay=False,
            readable=True,
            help="Read the new replicas from a file of kafka-reassign-partitions, or of --json.",
        ),
    ] = None,
    execute: Annotated[
        bool, typer.Option("--execute/--dry-run", help="Move the partitions. Default: only show the new replicas.")
    ] = False,
    wait: Annotated[bool, typer.Option("--wait", help="With --execute: wait until everything has moved.")] = False,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Move partitions to other brokers.

    Without --execute it only shows the new replicas. Clients can read and write during the move. With
    --json it prints the plan in the format of kafka-reassign-partitions.
    """
    from . import partitions as cli_partitions

    if (file is not None) + bool(topics) + all_topics != 1:
        raise typer.BadParameter("name topics, or use either --all-topics or --reassignment-json-file")
    if (file is not None) + (broker_list is not None) + (replicas is not None) > 1:
        raise typer.BadParameter("use only one of --broker-list, --replicas and --reassignment-json-file")
    if wait and not execute:
        raise typer.BadParameter("--wait needs --execute")
    brokers = None if broker_list is None else parse_brokers(broker_list, "--broker-list")
    chosen = None if replicas is None else parse_brokers(replicas, "--replicas")
    scope = _scope(topics)
    with client_errors():
        cli_partitions.reassign(bootstrap_servers, scope, brokers, chosen, file, execute, wait, as_json)


@partitions_app.command("reassignments")
def reassignments(bootstrap_servers: BootstrapServers = None, as_json: Json = False) -> None:
    """List the partitions that are moving."""
    from . import partitions as cli_partitions

    with client_errors():
        cli_partitions.reassignments(bootstrap_servers, as_json)


@partitions_app.command("cancel")
def cancel(topics: Topics = None, bootstrap_servers: BootstrapServers = None) -> None:
    """Cancel moves, by default all. The partitions stay where they were."""
    from . import partitions as cli_partitions

    scope = _scope(topics)
    with client_errors():
        cli_partitions.cancel(bootstrap_servers, scope)


@partitions_app.command("elect-leaders")
def elect_leaders(
    topics: Topics = None,
    all_partitions: Annotated[
        bool, typer.Option("--all-topic-partitions", "--all-topics", help="Elect leaders for all partitions.")
    ] = False,
    election_type: Annotated[
        ElectionType,
        typer.Option(
            help="preferred: make the first replica the leader again. unclean: if a partition has no leader, let an "
            "incomplete replica lead, which loses records."
        ),
    ] = ElectionType.preferred,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Elect the leaders of partitions."""
    from . import partitions as cli_partitions

    if bool(topics) == all_partitions:
        raise typer.BadParameter("name topics, or use --all-topic-partitions")
    scope = _scope(topics)
    with client_errors():
        cli_partitions.elect_leaders(bootstrap_servers, scope, election_type is ElectionType.unclean, as_json)


def replace_broker(
    broker: Broker,
    by: Annotated[str, typer.Argument(metavar="BY", help="The broker that takes its place, such as 4 or broker-4.")],
    throttle: Throttle = None,
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Move all partitions of a broker to another one.

    If the broker is down, it is then unregistered. This works on any cluster.
    """
    from . import partitions as cli_partitions

    old, new = parse_node(broker, "broker", "BROKER"), parse_node(by, "broker", "BY")
    with client_errors():
        cli_partitions.replace_broker(bootstrap_servers, old, new, _rate(throttle))


def drain_broker(broker: Broker, throttle: Throttle = None, bootstrap_servers: BootstrapServers = None) -> None:
    """Move all partitions of a broker to the others.

    If the broker is down, it is then unregistered. This works on any cluster.
    """
    from . import partitions as cli_partitions

    old = parse_node(broker, "broker", "BROKER")
    with client_errors():
        cli_partitions.replace_broker(bootstrap_servers, old, None, _rate(throttle))


def unregister_broker(broker: Broker, bootstrap_servers: BootstrapServers = None) -> None:
    """Remove a broker that will not come back.

    Until then, new topics may still be placed on it. This works on any cluster.
    """
    from . import partitions as cli_partitions

    number = parse_node(broker, "broker", "BROKER")
    with client_errors():
        cli_partitions.unregister_broker(bootstrap_servers, number)


class Switch(StrEnum):
    """What a mode can be."""

    on = "on"
    off = "off"


def maintenance(switch: Switch, broker: Broker, bootstrap_servers: BootstrapServers = None) -> None:
    """Keep leaderships away from a broker.

    Use it while you work on the machine. The broker stays in sync, and clients go on with the others. Nothing moves for
    good. This works on any cluster.
    """
    from . import maintenance as cli_maintenance

    number = parse_node(broker, "broker", "BROKER")
    with client_errors():
        cli_maintenance.set_maintenance(bootstrap_servers, number, switch is Switch.on)


def may_stop(broker: Broker, bootstrap_servers: BootstrapServers = None) -> None:
    """Say whether a broker can stop while clients go on writing. The exit code is 1 if not.

    It can if every partition keeps min.insync.replicas, and the controllers their majority. This works on any cluster.
    """
    from . import maintenance as cli_maintenance

    number = parse_node(broker, "broker", "BROKER")
    with client_errors():
        cli_maintenance.may_stop(bootstrap_servers, number)


def _scope(topics: list[str] | None) -> Mapping[str, Set[int]] | None:
    from .groups import parse_scope

    return parse_scope(topics, "TOPIC") if topics else None


def _rate(throttle: str | None) -> int | None:
    from .moves import parse_rate

    return parse_rate(throttle)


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
    it again to go on.
    """
    from . import rebalance as cli_rebalance

    if len([*(drain or ()), *(onto or ())]) > 1:  # of a repeated option, only the last would count
        raise typer.BadParameter("use either --drain or --onto, and for one broker at a time")
    rate = _rate(throttle)
    wanted = cli_rebalance.Wanted(
        drain=parse_node(drain[0], "broker", "--drain") if drain else None,
        onto=parse_node(onto[0], "broker", "--onto") if onto else None,
    )
    with client_errors():
        cli_rebalance.rebalance(bootstrap_servers, wanted, execute, at_once, rate, as_json)
