"""The `klamm` command: its entry point, and the list of its commands.

The exit code is 0 for success, 1 for a failure, and 2 for wrong usage. The module of a command is imported only when
the command is called, so that `klamm --help` is quick.
"""

import atexit
import gc
import io
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Annotated, Any, Final, override

import typer

from ..base.build_info import VERSION_LINE
from ..base.escaping import Lines, error_lines
from ..deploy.machine.errors import DeployError
from .commands import CommandLineError, Commands, LazyCommand
from .terminal.output import describe_os_error, say
from .terminal.streams import escaped_output

SECTIONS: Final = {
    "Run a local cluster": (
        LazyCommand("up", "up:up", "Start a cluster in the background."),
        LazyCommand("down", "up:down", "Stop the cluster."),
        LazyCommand("logs", "logs:logs", "Show the logs of the nodes on this machine."),
        LazyCommand("clean", "up:clean", "Delete the cluster in this folder with all its data."),
        LazyCommand("demo", "demo.command:commands", "Run a demo, which starts its own cluster."),
    ),
    "Work with data": (
        LazyCommand("topics", "topics:commands", "Create, list, describe, alter, trim and delete topics."),
        LazyCommand("produce", "produce.command:produce", "Write the lines of a file or of standard input to a topic."),
        LazyCommand("consume", "consume:consume", "Print the records of topics as they arrive."),
        LazyCommand("groups", "groups:commands", "Manage consumer groups and their committed offsets."),
        LazyCommand("queues", "queues:commands", "Manage queues (share groups) and their dead letters."),
        LazyCommand("schemas", "schemas:commands", "Register, check, export and import schemas."),
        LazyCommand("transactions", "transactions:commands", "Find and end open transactions."),
        LazyCommand("sink", "sink:sink", "Copy a topic into an Iceberg table, exactly once."),
    ),
    "Inspect a cluster": (
        LazyCommand("status", "status:status", "Show the state of controllers, brokers and topics."),
        LazyCommand("console", "console:console", "Show the cluster live in a browser."),
        LazyCommand("brokers", "brokers:list_brokers", "List the brokers of the cluster."),
        LazyCommand("clients", "clients:clients", "List the clients that are connected to the brokers."),
        LazyCommand("doctor", "doctor:doctor", "Show the mistakes of clients that the brokers have noticed."),
        LazyCommand("verify", "verify:verify", "Check all records, and compare the replicas."),
        LazyCommand("dump-log", "dump_log:dump_log", "Print and check the record batches in a segment file."),
    ),
    "Operate a cluster": (
        LazyCommand("node", "node:commands", "Format and run a node on a server, and print sample files."),
        LazyCommand("broker", "brokers:commands", "Kill, pause, start or replace a broker."),
        LazyCommand("controller", "controllers:commands", "Kill, pause, start, add or remove a controller."),
        LazyCommand("registry", "registry:registry", "Run a schema registry in the foreground."),
        LazyCommand("partitions", "partitions:commands", "Move partitions to other brokers, and elect their leaders."),
        LazyCommand("rebalance", "rebalance:rebalance", "Spread partitions evenly over racks, brokers and disks."),
        LazyCommand("configs", "configs:commands", "Change settings of brokers and groups, and log levels."),
        LazyCommand("features", "features:commands", "Show and change the version of the metadata."),
    ),
    "Manage access": (
        LazyCommand("profile", "profiles:commands", "Name the clusters that you work with, and log in to them."),
        LazyCommand("users", "users:commands", "Manage the users that can log in with a password."),
        LazyCommand("acls", "acls:commands", "Manage ACLs, which say who may do what."),
        LazyCommand("quotas", "quotas:commands", "Limit how much users and clients may write and read."),
        LazyCommand("certs", "certs:commands", "Create certificates for nodes, servers and clients."),
    ),
    "Back up, repair and migrate": (
        LazyCommand("backup", "archive:backup", "Copy the content of a cluster into a directory."),
        LazyCommand("restore", "archive:restore", "Bring back a backup, or a cluster from its bucket."),
        LazyCommand("recover", "recover:recover", "Bring back a cluster whose controllers are lost or behind."),
        LazyCommand("set-aside", "set_aside:commands", "List, export and drop records that brokers have set aside."),
        LazyCommand("migrate", "migrate:commands", "Copy a Kafka cluster with its offsets, or keep a standby."),
    ),
    "Test an application": (
        LazyCommand("run", "run:run", "Run a program beside a new test cluster."),
        LazyCommand("check", "check:check", "Search for the fault that makes a test fail."),
        LazyCommand("fault", "fault:commands", "Inject faults into requests in a test cluster."),
        LazyCommand("requests", "requests:requests", "Show the requests that a test cluster has seen."),
        LazyCommand("time", "moved_time:commands", "Move the time of a test cluster."),
        LazyCommand("reset", "run:reset", "Empty a test cluster."),
    ),
}
"""All commands, under their headings in `klamm --help`."""
COMMANDS: Final = tuple(command for section in SECTIONS.values() for command in section)
_SIGNALS: Final = tuple(getattr(signal, name) for name in ("SIGTERM", "SIGHUP") if hasattr(signal, name))
"""Windows has no SIGHUP."""
_SAME_SIGNAL_S: Final = 0.2
"""`timeout` and shells send a signal twice at once. The second one must not interrupt what the first one began."""


class _TopLevelCommands(Commands):
    def __init__(self, **arguments: Any) -> None:
        super().__init__(**arguments)
        for command in COMMANDS:
            self.add_command(command)

    @override
    def invoke(self, ctx: Any) -> Any:
        with escaped_output():  # also for a caller that runs the app without `main`
            return super().invoke(ctx)

    @override
    def format_commands(self, ctx: Any, formatter: Any) -> None:
        """Lists the commands under headings. typer's own headings need rich, which is slow to import."""
        width = max(map(len, self.commands))
        for heading, commands in SECTIONS.items():
            with formatter.section(heading):
                formatter.write_dl([(str(command.name).ljust(width), command.help) for command in commands])


app = typer.Typer(
    name="klamm",
    cls=_TopLevelCommands,
    context_settings={"help_option_names": ["-h", "--help"]},
    no_args_is_help=True,
    rich_markup_mode=None,
    pretty_exceptions_enable=False,
)


def main() -> None:
    """Runs the klamm command. This is its entry point."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors="backslashreplace")  # for names that the terminal's encoding lacks
    atexit.register(gc.freeze)  # otherwise Python looks for garbage among all objects before it ends
    _run()


@escaped_output()
def _run() -> None:
    try:
        with _signals_as_ctrl_c():
            sys.exit(app(prog_name="klamm", obj=_chosen_servers, standalone_mode=False))
    except CommandLineError as error:
        shown = io.StringIO()
        error.show(shown)
        say(Lines(shown.getvalue().rstrip("\n")), sys.stderr)
        sys.exit(error.exit_code)
    except typer.Abort:
        sys.exit(1)
    except DeployError as error:
        say(Lines(f"klamm: {error_lines(error)}"), sys.stderr)
        sys.exit(1)
    except OSError as error:
        say(f"klamm: {describe_os_error(error)}", sys.stderr)
        sys.exit(1)


def _print_version(wanted: bool) -> None:
    if wanted:
        print(VERSION_LINE)
        raise typer.Exit


@app.callback()
def klamm(
    version: Annotated[
        bool, typer.Option("--version", callback=_print_version, is_eager=True, help="Show the version and the build.")
    ] = False,
) -> None:
    """Start and manage a Klamm cluster on this machine, and administer, read and write any cluster."""


def _chosen_servers(servers: str | None, profile: str | None) -> str:
    if servers is not None and profile is None:
        return servers
    from .chosen_cluster import chosen_servers  # here, because it imports all that manages local processes

    return chosen_servers(servers, profile)


@contextmanager
def _signals_as_ctrl_c() -> Iterator[None]:
    """Makes SIGTERM and SIGHUP raise KeyboardInterrupt in the block, once. A signal that `nohup` ignores stays ignored.

    These signals come from `timeout 10 klamm consume ...`, from service managers, and from a terminal that is closed.
    A consumer that ends without leaving its group would keep its partitions until its session expires after 45 s.
    A later SIGTERM ends the process, whatever it waits for.
    """
    before = {number: handler for number in _SIGNALS if (handler := signal.getsignal(number)) is not signal.SIG_IGN}

    first_at_s: float | None = None

    def interrupt(number: int, frame: FrameType | None) -> None:
        nonlocal first_at_s
        if first_at_s is None:
            first_at_s = time.monotonic()
            raise KeyboardInterrupt
        if number == signal.SIGTERM and time.monotonic() - first_at_s > _SAME_SIGNAL_S:
            signal.signal(number, signal.SIG_DFL)
            signal.raise_signal(number)

    for number in before:
        signal.signal(number, interrupt)
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
