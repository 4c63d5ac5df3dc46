"""The `klamm` command: manages clusters on this machine, and includes the data commands of the client.

The exit code is 0 for success, 1 for a failure, and 2 for wrong usage. Each command imports what it needs when it runs,
so that `klamm --help` is quick.
"""

from __future__ import annotations

import io
import os
import sys
from pathlib import Path
from typing import Annotated

import typer

from ... import __version__
from ...client.operations.status.health import is_majority
from ...client.security import FILE_VARIABLE
from ..machine.client_settings import settings_path
from ..machine.errors import ClusterStateError, DeployError, PortInUseError
from ..machine.layout import BROKER, CONTROLLER, check_new_folder
from ..machine.node_process import ProcessState
from ..machine.removal import check_no_nodes, removable_folders, remove
from ..machine.security_files import ADMIN
from ..machine.standing_cluster import StandingCluster, exists, lock
from ..terminal.output import client_errors, describe_os_error, say
from .certs import certs_app
from .client_commands import register
from .commands import CommandLineError, Commands
from .console import console
from .nodes import FOLDER, Folder, node_commands, option_for
from .signals import ended_like_ctrl_c
from .status import status
from .up import Wishes, check_ports, existing_cluster, print_logins

app = typer.Typer(
    name="klamm",
    cls=Commands,
    context_settings={"help_option_names": ["-h", "--help"]},
    no_args_is_help=True,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
)
demo_app = typer.Typer(help="Run a demo, which starts its own cluster.", no_args_is_help=True, cls=Commands)


def main() -> None:
    """The entry point of the klamm command."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors="backslashreplace")  # for names that the terminal's encoding lacks
    try:
        with ended_like_ctrl_c():
            # The client's commands use `obj` to find the cluster.
            sys.exit(app(prog_name="klamm", obj=_bootstrap_servers_here, standalone_mode=False))
    except CommandLineError as error:
        shown = io.StringIO()
        error.show(shown)
        say(shown.getvalue().rstrip("\n"), sys.stderr)
        sys.exit(error.exit_code)
    except typer.Abort:
        sys.exit(1)
    except DeployError as error:
        say(f"klamm: {error}", sys.stderr)
        sys.exit(1)
    except OSError as error:
        say(f"klamm: {describe_os_error(error)}", sys.stderr)
        sys.exit(1)


def _print_version(wanted: bool) -> None:
    if wanted:
        print(f"klamm {__version__}")
        raise typer.Exit


@app.callback()
def klamm(
    version: Annotated[
        bool, typer.Option("--version", callback=_print_version, is_eager=True, help="Show the version and exit.")
    ] = False,
) -> None:
    """Start and manage a Klamm cluster on this machine, and administer, read and write any cluster."""


@app.command()
def up(
    brokers: Annotated[int | None, typer.Option(min=1, max=100, help="The number of brokers. Default: 3.")] = None,
    controllers: Annotated[int | None, typer.Option(help="The number of controllers: 1, 3 or 5. Default: 3.")] = None,
    broker_port: Annotated[
        int | None,
        typer.Option(min=1, max=65435, help="The gRPC port of the first broker; the others follow. Default: 9192."),
    ] = None,
    controller_port: Annotated[
        int | None,
        typer.Option(min=1, max=65435, help="The port of the first controller; the others follow. Default: 9292."),
    ] = None,
    kafka_port: Annotated[
        int | None,
        typer.Option(min=1, max=65435, help="The Kafka port of the first broker; the others follow. Default: 9092."),
    ] = None,
    http_port: Annotated[
        int | None,
        typer.Option(
            min=1,
            max=65335,
            help="The port for metrics of the first process; the others follow. Default: 9404, or other free ones.",
        ),
    ] = None,
    combined: Annotated[
        bool,
        typer.Option("--combined", help="Run brokers and controllers in shared processes, which need less memory."),
    ] = False,
    secure: Annotated[
        bool,
        typer.Option("--secure", help="Clients need TLS and a login, and may do only what ACLs allow. For tests."),
    ] = False,
    folder: Folder = FOLDER,
) -> None:
    """Start a cluster in the background. If this folder has a stopped one, start that again."""
    from ..terminal.tables import print_nodes, shown_path

    if controllers not in (None, 1, 3, 5):
        raise typer.BadParameter("must be 1, 3 or 5", param_hint="--controllers")
    wishes = Wishes(brokers, controllers, broker_port, controller_port, kafka_port, http_port, combined, secure)
    if not exists(folder):
        check_new_folder(folder)
        check_no_nodes(folder)
        check_ports(wishes.plan())
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    with lock(folder):
        is_there = exists(folder)
        cluster = existing_cluster(folder, wishes) if is_there else StandingCluster.create(folder, wishes.plan())
        states = cluster.states()
        is_new_start = set(states.values()) == {ProcessState.DOWN}
        if is_new_start:
            try:
                cluster.start(on_progress=print)
            except PortInUseError as error:
                raise DeployError(
                    f"{error}; stop that program first, because the cluster in {folder} cannot change its ports"
                ) from error
        print_nodes(cluster.status())
    if is_new_start:
        print("The cluster is running. Bootstrap servers:")
        print(f"  Kafka clients:  {cluster.layout.kafka_bootstrap_servers}")
        print(f"  Klamm clients:  {cluster.layout.bootstrap_servers}")
        print(f"  Prometheus:     {', '.join(cluster.layout.metrics_urls)}")
        if cluster.layout.is_secure:
            print_logins(cluster.layout, option_for(folder))
        say(f"Data and logs are in {shown_path(cluster.layout.folder)}.")
        return
    ways = {ProcessState.DOWN: "start", ProcessState.PAUSED: "resume", ProcessState.CUT_OFF: "reconnect"}
    alone = {spec.process: spec.name for spec in cluster.layout.nodes}.values()  # one name is enough for a process
    wanting = {name: ways[state] for name, state in states.items() if state in ways and name in alone}
    if not wanting:
        print("The cluster is already running.")
        return
    votes = [not spec.is_combined or states[spec.name] is ProcessState.RUNNING for spec in cluster.layout.controllers]
    only_down = set(states.values()) <= {ProcessState.DOWN, ProcessState.RUNNING}
    if not is_majority(sum(votes) + 1, len(votes)) and only_down:
        # A controller in its own process can start without a quorum. One that shares a process with a broker would
        # wait.
        raise DeployError(
            "too few controllers are running for a quorum; run `klamm down` and then `klamm up` (data is kept)"
        )
    print("Some nodes of the cluster are not running. To bring them back:")
    for name, way in wanting.items():
        print(f"  klamm {name.replace('-', f' {way} ')}{option_for(folder)}")
    raise typer.Exit(1)


@app.command()
def down(folder: Folder = FOLDER) -> None:
    """Stop the cluster. Its data is kept."""
    if not exists(folder):
        check_no_nodes(folder)
        say(f"There is no cluster in {folder}.")
        return
    with lock(folder):
        cluster = StandingCluster.load(folder)
        were_up = {name for name, state in cluster.states().items() if state is not ProcessState.DOWN}
        was_down = not were_up
        killed = cluster.stop(on_progress=print)
        not_closed = [spec for spec in cluster.layout.brokers if spec.name in were_up and not spec.was_closed]
    if killed:
        say(f"klamm: killed, because they did not stop in time: {', '.join(killed)}", sys.stderr)
    for spec in not_closed:
        if spec.process not in killed:
            say(f"klamm: {spec.name} did not close its logs cleanly; see {spec.log_path}", sys.stderr)
    if killed or not_closed:
        raise typer.Exit(1)
    print("The cluster is not running." if was_down else "The cluster has stopped. Its data is kept.")


app.command()(status)
app.command()(console)


@app.command()
def clean(
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")] = False,
    folder: Folder = FOLDER,
) -> None:
    """Delete the cluster in this folder with all its data. It must be stopped first. Other files are kept."""
    if not exists(folder):
        check_no_nodes(folder)
        say(f"There is no cluster in {folder}.")
        return
    removable_folders(folder)  # no question about a cluster that cannot be deleted
    if not yes and not typer.confirm(f"Delete the cluster in {folder.absolute()} with all topics and records?"):
        raise typer.Exit(1)
    with lock(folder):
        left = remove(folder)
    say(f"Deleted the cluster in {folder}.")
    if left:
        say(f"Other files in the folder were kept: {', '.join(left)}")


@demo_app.command("failover")
def demo_failover(
    plain: Annotated[bool, typer.Option("--plain", help="Print plain lines instead of the live view.")] = False,
    keep: Annotated[
        Path | None, typer.Option(help="Keep data and logs in this folder, which must not exist yet.")
    ] = None,
    lines: Annotated[
        int | None, typer.Option(min=20_000, help="Write only this many lines. Default: all, about 20 MB.")
    ] = None,
) -> None:
    """Kill nodes under load, and check that no record is lost.

    The exit code is 1 if one is.
    """
    from ..demo.failover import run_failover_demo

    if keep is not None and keep.exists():
        raise typer.BadParameter(f"{keep} already exists", param_hint="--keep")
    with client_errors():
        is_live = sys.stdout.isatty() and os.environ.get("TERM") not in ("dumb", "unknown")
        code = run_failover_demo(plain=plain or not is_live, keep=keep, lines_max=lines)
    raise typer.Exit(code)


# In the order of `klamm --help`: commands first, and then groups of commands.
register(app)
app.add_typer(node_commands(BROKER), name=BROKER)
app.add_typer(node_commands(CONTROLLER), name=CONTROLLER)
app.add_typer(certs_app, name="certs")
app.add_typer(demo_app, name="demo")


def _bootstrap_servers_here() -> str | None:
    """Returns the gRPC addresses of the cluster in the current folder, or None if there is no cluster.

    If clients must log in there, the command will do so as the super user.

    :raises ClusterStateError: its state cannot be read, or it is not running (another cluster may use its ports then)
    """
    if not exists(FOLDER):
        return None
    cluster = StandingCluster.load(FOLDER)
    states = cluster.states()
    if all(states[spec.name] is ProcessState.DOWN for spec in cluster.layout.brokers):
        raise ClusterStateError(
            f"the cluster in {FOLDER} is not running; start it with `klamm up`, or choose another one with "
            "--bootstrap-servers"
        )
    if cluster.layout.is_secure:  # a user's own choice comes first
        os.environ.setdefault(FILE_VARIABLE, str(settings_path(cluster.layout.folder, "klamm", ADMIN)))
    return cluster.layout.bootstrap_servers
