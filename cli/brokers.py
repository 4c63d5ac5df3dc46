"""`klamm brokers` and `klamm broker ...`: the processes of brokers on this machine, and the brokers of any cluster."""

from enum import StrEnum
from typing import TYPE_CHECKING, Annotated, Final

import typer

from ..base.escaping import listed
from ..base.wording import count_of
from ..client.structs import BrokerAddress, LogDirInfo
from ..deploy.machine.layout import BROKER, NodeSpec
from ..deploy.machine.standing_cluster import StandingCluster
from ..operations.brokers import find_broker, unregister_with_workers
from ..operations.maintenance import partitions_led_by, reasons_not_to_stop
from ..operations.move_plan import plan_replacement
from ..proto.identifiers import GRPC_LISTENERS
from .arguments import parse_node
from .folder import FOLDER, Folder
from .moves import Throttle, carry_out, parse_rate, warn_of_unknown_sizes
from .nodes import Node, act_on_node, node_commands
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
    without_empty_columns,
)

if TYPE_CHECKING:
    from ..client.admin import Admin

commands = node_commands(BROKER)

_REASONS_SHOWN_MAX: Final = 5

Broker = Annotated[str, typer.Argument(metavar="BROKER", help="The broker, such as 3 or broker-3.")]


class Switch(StrEnum):
    """Whether a mode is on or off."""

    on = "on"
    off = "off"


@commands.command("start")
def start_broker(
    node: Node,
    log_dir_lost: Annotated[
        bool,
        typer.Option(
            "--log-dir-lost",
            help="Start with an empty log directory, even if the lost one held the last copy of some records.",
        ),
    ] = False,
    folder: Folder = FOLDER,
) -> None:
    """Start a broker that is down. Returns when it takes part in the cluster."""

    def start(cluster: StandingCluster, spec: NodeSpec) -> None:
        cluster.start_node(spec, log_dir_lost=log_dir_lost, on_progress=print)

    names = act_on_node(folder, BROKER, node, start)
    say(f"Started {names}.")


@commands.command("list")
@client_errors()
def list_brokers(bootstrap_servers: BootstrapServers = None, as_json: Json = False) -> None:
    """List the brokers of the cluster."""
    with connected_admin(bootstrap_servers) as admin:
        cluster = admin.describe_cluster()
    if as_json:
        print_json([broker._asdict() for broker in cluster.brokers])
        return
    rows = []
    for broker in cluster.brokers:
        state = "shutting down" if broker.in_controlled_shutdown else "fenced" if broker.fenced else "active"
        if broker.in_maintenance:
            state += ", in maintenance"
        if broker.disk_state not in (None, "ok"):
            state += f", disk {broker.disk_state}"
        grpc_address = str(BrokerAddress(broker.host, broker.port))
        kafka_address = next((at for name, at in broker.endpoints.items() if name not in GRPC_LISTENERS), None)
        rows.append(
            (broker.broker_id, broker.worker_of, kafka_address, grpc_address, broker.rack, broker.broker_epoch, state)
        )
    columns = ("broker", "worker of", "Kafka", "gRPC", "rack", "epoch", "state")
    print_table(*without_empty_columns(columns, rows, ("worker of", "Kafka", "rack")))


@commands.command("disks")
@client_errors()
def list_disks(bootstrap_servers: BootstrapServers = None, as_json: Json = False) -> None:
    """List the log directories of the running brokers."""
    with connected_admin(bootstrap_servers) as admin:
        folders = [
            (broker_id, log_dir)
            for broker_id, log_dirs in sorted(admin.describe_log_dirs().items())
            for log_dir in log_dirs
        ]
    if as_json:
        print_json([_disk_as_json(broker_id, log_dir) for broker_id, log_dir in folders])
        return
    rows = [
        (
            broker_id,
            log_dir.path,
            len(log_dir.log_sizes),
            sum(log_dir.log_sizes.values()),
            log_dir.usable_bytes,
            _disk_state(log_dir),
        )
        for broker_id, log_dir in folders
    ]
    print_table(("broker", "log directory", "replicas", "bytes", "free bytes", "state"), rows)


def _disk_as_json(broker_id: int, folder: LogDirInfo) -> dict[str, object]:
    fields = {"broker_id": broker_id, **folder._asdict()}
    for key, sizes in (("log_sizes", folder.log_sizes), ("future_sizes", folder.future_sizes)):
        fields[key] = {str(name): size_bytes for name, size_bytes in sorted(sizes.items())}
    return fields


def _disk_state(folder: LogDirInfo) -> str:
    if folder.failure is not None:
        return "failed"
    state = folder.disk_state or "ok"
    if not folder.future_sizes:
        return state
    moves = f"{count_of(len(folder.future_sizes), 'replica')} coming, {sum(folder.future_sizes.values())} bytes copied"
    return moves if state == "ok" else f"{state}, {moves}"


@commands.command("replace")
@client_errors()
def replace_broker(
    broker: Broker,
    by: Annotated[str, typer.Argument(metavar="BY", help="The broker that takes its place, such as 4 or broker-4.")],
    throttle: Throttle = None,
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Move all partitions of a broker to another one.

    If the broker is down, it is then unregistered. This works on any cluster.
    """
    old = parse_node(broker, BROKER, "BROKER")
    new = parse_node(by, BROKER, "BY")
    _replace(bootstrap_servers, old, new, parse_rate(throttle))


@commands.command("drain")
@client_errors()
def drain_broker(broker: Broker, throttle: Throttle = None, bootstrap_servers: BootstrapServers = None) -> None:
    """Move all partitions of a broker to the others.

    If the broker is down, it is then unregistered. This works on any cluster.
    """
    _replace(bootstrap_servers, parse_node(broker, BROKER, "BROKER"), None, parse_rate(throttle))


@commands.command("maintenance")
@client_errors()
def maintenance(
    switch: Annotated[Switch, typer.Argument(help="Whether maintenance begins or ends.")],
    broker: Broker,
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Keep leaderships away from a broker.

    Use it while you work on the machine. The broker stays in sync, and clients go on with the others. No replica is
    moved. This works on any cluster.
    """
    number = parse_node(broker, BROKER, "BROKER")
    wanted = switch is Switch.on
    with connected_admin(bootstrap_servers) as admin:
        admin.set_broker_maintenance(number, wanted)
        led = len(partitions_led_by(admin, number)) if wanted else 0
        cluster = admin.describe_cluster()
    if not wanted:
        say(f"broker-{number} may lead again. The controllers give its partitions back to it within minutes.")
    elif led:
        say(f"broker-{number} is in maintenance, but still leads {led} partitions that have no other replica in sync.")
    elif cluster.hidden_topics.total:
        say(f"broker-{number} is in maintenance, but may still lead partitions of topics that you may not describe.")
    else:
        say(f"broker-{number} is in maintenance, and leads no partition.")


@commands.command("may-stop")
@client_errors()
def may_stop(broker: Broker, bootstrap_servers: BootstrapServers = None) -> None:
    """Say whether a broker can stop while clients go on writing. The exit code is 1 if not.

    It can if every partition keeps min.insync.replicas and a replica without damage, and the controllers keep their
    majority. This works on any cluster.
    """
    number = parse_node(broker, BROKER, "BROKER")
    with connected_admin(bootstrap_servers) as admin:
        reasons = reasons_not_to_stop(admin, number)
    if not reasons:
        say(f"broker-{number} may stop.")
        return
    shown = reasons[:_REASONS_SHOWN_MAX]
    if len(reasons) > len(shown):
        shown.append(f"and {len(reasons) - len(shown)} more")
    fail(listed(f"broker-{number} must not stop now:", shown))


@commands.command("unregister")
@client_errors()
def unregister_broker(broker: Broker, yes: Yes = False, bootstrap_servers: BootstrapServers = None) -> None:
    """Remove a broker that will not come back.

    Until then, new topics may still be placed on it. This works on any cluster.
    """
    number = parse_node(broker, BROKER, "BROKER")
    with connected_admin(bootstrap_servers) as admin:
        confirm(f"Unregister broker-{number}", bootstrap_servers, yes=yes)
        _unregister(admin, number, bootstrap_servers)


def _replace(bootstrap_servers: str | None, old: int, new: int | None, bytes_per_second: int | None) -> None:
    """Moves all partitions of a broker and its workers to another one, or to all others, and waits. A broker that is
    down is then unregistered.
    """
    with connected_admin(bootstrap_servers) as admin:
        plan = plan_replacement(admin, old, new)
        warn_of_unknown_sizes(plan)
        carry_out(admin, plan, bytes_per_second=bytes_per_second)
        if plan.after:
            target = "the other brokers" if new is None else f"broker-{new}"
            say(f"Moved {count_of(len(plan.after), 'partition')} from broker-{old} to {target}.")
        else:
            say(f"broker-{old} has no partitions.")
        if find_broker(admin.describe_cluster().brokers, old).fenced:
            _unregister(admin, old, bootstrap_servers)
        else:
            say(f"broker-{old} is still running. After you have stopped it, run: klamm broker unregister {old}")


def _unregister(admin: Admin, broker: int, bootstrap_servers: str | None) -> None:
    where = cluster_at(bootstrap_servers)
    unregister_with_workers(admin, broker, lambda broker_id: say(f"Unregistered broker-{broker_id} from {where}."))
