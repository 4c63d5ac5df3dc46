"""`klamm partitions ...`: moves partitions to other brokers and disks, and elects their leaders."""

import json
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from ..base.text_files import read_text
from ..base.wording import count_of, id_list
from ..deploy.machine.layout import BROKER
from ..operations.disk_moves import DiskPlan, begin_disk_moves, wait_for_disk_moves
from ..operations.move_plan import MovePlan, plan_assignment, plan_balance, plan_replicas
from ..operations.moves import cancel_moves
from ..operations.partitions import Scope, all_partitions, name_of, select_partitions
from ..operations.reassignment import Assignment
from ..proto.errors import ErrorCode, KafkaConfigurationError, KafkaError
from ..proto.identifiers import TopicPartition
from .arguments import parse_brokers, parse_node, parse_scope
from .commands import command_group
from .completion import complete_topic
from .moves import FILE_VERSION, carry_out, print_plan
from .terminal.output import (
    BootstrapServers,
    Json,
    Yes,
    client_errors,
    cluster_at,
    confirm,
    connected_admin,
    fail,
    print_json,
    print_table,
    say,
)

if TYPE_CHECKING:
    from ..client.admin import Admin

commands = command_group()

_ANY_LOG_DIR: Final = "any"

Topics = Annotated[
    list[str] | None,
    typer.Argument(
        metavar="TOPIC[:P,...]",
        help="Topics, or some of their partitions (orders:0,2).",
        autocompletion=complete_topic,
    ),
]


class ElectionType(StrEnum):
    """The kinds of leader election, by Kafka's names."""

    preferred = "preferred"
    unclean = "unclean"


@commands.command("reassign")
@client_errors()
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
    if (file is not None) + bool(topics) + all_topics != 1:
        raise typer.BadParameter("name topics, or use either --all-topics or --reassignment-json-file")
    if (file is not None) + (broker_list is not None) + (replicas is not None) > 1:
        raise typer.BadParameter("use only one of --broker-list, --replicas and --reassignment-json-file")
    if wait and not execute:
        raise typer.BadParameter("--wait needs --execute")
    brokers = None if broker_list is None else parse_brokers(broker_list, "--broker-list")
    chosen = None if replicas is None else parse_brokers(replicas, "--replicas")
    scope = _scope(topics)
    with connected_admin(bootstrap_servers) as admin:
        disks: DiskPlan = {}
        if file is not None:
            assignment, disks = _read_plan(file)
            plan = plan_assignment(admin, assignment)
        else:
            plan = plan_balance(admin, scope, brokers) if chosen is None else plan_replicas(admin, scope, chosen)
        print_plan(plan, as_json)
        if disks and not as_json:
            say(f"The file also names the log directories of {count_of(sum(map(len, disks.values())), 'replica')}.")
        if not plan.after and not disks:
            return
        if not execute:
            if not as_json:
                say("Nothing was changed. To move the partitions, add --execute.")
            return
        _execute(admin, plan, disks, wait=wait)
    if not as_json:
        say("All replicas are in place." if wait else "Moving. To see the progress: klamm partitions reassignments")


def _execute(admin: Admin, plan: MovePlan, disks: DiskPlan, *, wait: bool) -> None:
    begin_disk_moves(admin, disks, before_reassignment=True)
    if plan.after and wait:
        carry_out(admin, plan)
    elif plan.after:
        admin.alter_partition_reassignments(dict(plan.after.items()))
    if disks and wait:
        begin_disk_moves(admin, disks)  # a broker that has restarted has forgotten where to create a replica
        wait_for_disk_moves(admin, disks)


@commands.command("move-to-disk")
@client_errors()
def move_to_disk(
    topics: Annotated[list[str], typer.Argument(metavar="TOPIC", help="Topics, or partitions such as orders:0,1.")],
    broker: Annotated[
        str, typer.Option("--broker", metavar="BROKER", help="The broker whose replicas move, such as 3.")
    ],
    log_dir: Annotated[
        str, typer.Option(metavar="PATH", help="The target directory, as `klamm broker disks` shows it.")
    ],
    wait: Annotated[bool, typer.Option("--wait", help="Wait until everything has moved.")] = False,
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Move replicas to another disk of their broker.

    Clients can read and write during the move. To cancel it, name the directory that a replica is in.
    """
    broker_id = parse_node(broker, BROKER, "--broker")
    scope = parse_scope(topics, "TOPIC")
    with connected_admin(bootstrap_servers) as admin:
        chosen = [
            name_of(partition)
            for partition in select_partitions(all_partitions(admin), scope)
            if broker_id in partition.replicas
        ]
        if not chosen:
            raise KafkaError(f"broker {broker_id} has no replica of these partitions")
        plan = {broker_id: dict.fromkeys(chosen, log_dir)}
        begin_disk_moves(admin, plan)
        if wait:
            wait_for_disk_moves(admin, plan)
    what = f"{count_of(len(chosen), 'replica')} to {log_dir}"
    say(f"Moved {what}." if wait else f"Moving {what}. To see the progress: klamm broker disks")


@commands.command("reassignments")
@client_errors()
def reassignments(bootstrap_servers: BootstrapServers = None, as_json: Json = False) -> None:
    """List the partitions that are moving."""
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


@commands.command("cancel")
@client_errors()
def cancel(topics: Topics = None, bootstrap_servers: BootstrapServers = None) -> None:
    """Cancel moves, by default all. The partitions stay where they were."""
    scope = _scope(topics)
    with connected_admin(bootstrap_servers) as admin:
        chosen = cancel_moves(admin, scope)
    say(f"Cancelled {count_of(len(chosen), 'move')}.")


@commands.command("elect-leaders")
@client_errors()
def elect_leaders(
    topics: Topics = None,
    all_topics: Annotated[
        bool, typer.Option("--all-topic-partitions", "--all-topics", help="Elect leaders for all partitions.")
    ] = False,
    election_type: Annotated[
        ElectionType,
        typer.Option(
            help="preferred: make the first replica the leader again. unclean: if a partition has no leader, let the "
            "running replica with the best log lead, which may lose records."
        ),
    ] = ElectionType.preferred,
    leader: Annotated[
        int | None,
        typer.Option(
            metavar="BROKER",
            min=0,
            max=2**31 - 1,
            help="For an unclean election: this broker leads, even in place of another one. The other replicas set "
            "aside the records that it lacks.",
        ),
    ] = None,
    yes: Yes = False,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Elect the leaders of partitions."""
    if bool(topics) == all_topics:
        raise typer.BadParameter("name topics, or use --all-topic-partitions")
    scope = _scope(topics)
    unclean = election_type is ElectionType.unclean
    if leader is not None and (all_topics or not unclean):
        raise typer.BadParameter("name topics or partitions, and use --election-type unclean", param_hint="--leader")
    with connected_admin(bootstrap_servers) as admin:
        chosen = None
        if scope is not None:
            chosen = [name_of(p) for p in select_partitions(all_partitions(admin), scope)]
        if unclean:
            confirm("Hold an unclean election, which may lose records,", bootstrap_servers, yes=yes)
        results = dict(sorted(admin.elect_leaders(chosen, unclean=unclean, leader=leader).items()))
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
            title = f"Unclean election on {cluster_at(bootstrap_servers)}" if unclean else None
            print_table(("topic", "partition", "leader", "result"), rows, title=title)
        if not_needed:
            why = "have a leader" if unclean else "are led by their preferred replica"
            say(f"{count_of(len(not_needed), 'partition')} needed no election: they {why} already.")
        if not results:
            print("No partition needed an election.")
    if failed:
        fail(f"{count_of(len(failed), 'election')} failed")


@commands.command("give-up-damaged")
@client_errors()
def give_up_damaged(
    topic: Annotated[str, typer.Argument(help="The topic.", autocompletion=complete_topic)],
    partition: Annotated[int, typer.Argument(min=0, help="The number of the partition.")],
    force: Annotated[
        bool, typer.Option("--force", help="Even if a replica that may have the records does not answer.")
    ] = False,
    yes: Yes = False,
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Give up records that are damaged on every replica.

    Consumers and followers then skip them. Records that are intact on another replica are copied from there instead.
    This cannot be undone.
    """
    with connected_admin(bootstrap_servers) as admin:
        confirm(f"Give up the damaged records of {topic}-{partition}", bootstrap_servers, yes=yes)
        ranges = admin.give_up_damaged((topic, partition), force=force)
    for first_offset, end_offset in ranges:
        what = f"offsets {first_offset} to {end_offset - 1} of {topic}-{partition}"
        say(f"Gave up {what} on {cluster_at(bootstrap_servers)}.")
    if not ranges:
        say(f"No offsets were given up: {topic}-{partition} had no damage, or another replica's copy was taken for it.")


def _scope(topics: list[str] | None) -> Scope | None:
    return parse_scope(topics, "TOPIC") if topics else None


def _read_plan(file: Path) -> tuple[Assignment, DiskPlan]:
    """Reads a file of kafka-reassign-partitions.

    :raises KafkaConfigurationError: it has another form
    """
    text = read_text(file, KafkaConfigurationError)
    try:
        document = json.loads(text)
        if document.get("version", FILE_VERSION) != FILE_VERSION:
            raise ValueError(f"version {document['version']} is not known")
        assignment = {}
        disks = dict[int, dict[TopicPartition, str]]()
        for entry in document["partitions"]:
            name = TopicPartition(str(entry["topic"]), int(entry["partition"]))
            replicas = assignment[name] = [int(broker) for broker in entry["replicas"]]
            log_dirs = entry.get("log_dirs", [_ANY_LOG_DIR] * len(replicas))
            if len(log_dirs) != len(replicas):
                raise ValueError(f"{name} needs as many log_dirs as replicas")
            for broker_id, path in zip(replicas, log_dirs, strict=True):
                if path != _ANY_LOG_DIR:
                    disks.setdefault(broker_id, {})[name] = str(path)
        return assignment, disks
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
