"""`klamm run -- COMMAND` and `klamm reset`: a test cluster for a suite in any language."""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
import warnings
from collections.abc import Callable, Mapping
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path
from typing import IO, Annotated, Final

import typer

from ..base.escaping import error_lines
from ..deploy.machine import reaper
from ..deploy.machine.errors import check_operating_system
from ..deploy.machine.node_process import dismiss_reaper, start_reaper
from ..deploy.machine.ports import PortReservation
from ..deploy.machine.registry_extra import check_registry_extra
from ..deploy.machine.standing_cluster import FOLDER_VARIABLE, ClusterPlan, StandingCluster, exists
from ..testing.environment import USUAL_VARIABLES, Addresses, login_variables, variables_for
from ..testing.options import parse_variables
from ..testing.relay import Relay
from .arguments import parse_each
from .control import control_of, kit_of
from .folder import FOLDER, Folder
from .terminal.output import client_errors, fail, say
from .up import FirstBrokerId, Settings, read_settings

_NOT_FOUND: Final = 127  # as in a shell


def run(
    command: Annotated[list[str], typer.Argument(metavar="COMMAND", help="The program, after --.")],
    brokers: Annotated[int, typer.Option(min=1, max=100, help="The number of brokers.")] = 3,
    kafka_port: Annotated[
        int | None, typer.Option(min=1, max=65535, help="Also serve Kafka's clients at this port of localhost.")
    ] = None,
    registry: Annotated[bool, typer.Option("--registry", help="Also run a schema registry.")] = False,
    registry_port: Annotated[
        int | None, typer.Option(min=1, max=65535, help="Run a schema registry at this port.")
    ] = None,
    variables: Annotated[
        list[str] | None,
        typer.Option("--env", metavar="NAME", help="Another variable to set to the address. May be repeated."),
    ] = None,
    first_broker_id: FirstBrokerId = None,
    settings: Settings = None,
) -> None:
    """Run a program beside a new test cluster.

    The program finds the cluster at $KAFKA_BOOTSTRAP_SERVERS. When it ends, the cluster is deleted, and the exit code
    is that of the program.
    """
    check_operating_system()
    try:
        templates = parse_each(parse_variables, variables, "--env", "KAFKA_BROKERS")
    except ValueError as error:
        fail(error_lines(error), code=2)
    if shutil.which(command[0]) is None:
        fail(f"there is no program {command[0]!r} that can be run", code=_NOT_FOUND)
    if registry or registry_port:
        check_registry_extra()
    first_id = 1 if first_broker_id is None else first_broker_id
    plan = ClusterPlan(brokers, 1, testing=True, first_broker_id=first_id, settings=read_settings(settings))
    # An inherited address, such as that of a schema registry, would point the program at another cluster.
    environment = {name: value for name, value in os.environ.items() if name not in {*USUAL_VARIABLES, *templates}}
    with ExitStack() as stack:

        def reserve(port: int = 0) -> int:
            return stack.enter_context(closing(PortReservation(plan.host, port))).port

        kafka_ports: list[int] = []
        relay = stack.enter_context(closing(Relay(lambda: kafka_ports, kafka_port))) if kafka_port else None
        plan = replace(
            plan,
            reserved_ports=[reserve() for _ in range(1 + 2 * brokers + plan.process_count)],
            registry_port=reserve(registry_port or 0) if registry or registry_port else None,
        )
        cluster = StandingCluster.create(Path(tempfile.mkdtemp(prefix="klamm-")), plan)
        layout = cluster.layout
        kafka_ports += [spec.kafka_port for spec in layout.brokers if spec.kafka_port]
        # The reaper cleans up even if this process is killed. The nodes inherit the token by which it finds them.
        token = os.urandom(16).hex()
        cleaner = start_reaper(token, [layout.folder, layout.control_socket.parent])
        stack.callback(dismiss_reaper, cleaner)
        stack.callback(_kill_nodes, layout.folder)
        os.environ[reaper.TOKEN_VARIABLE] = token
        with client_errors():
            cluster.start()
        kafka = layout.kafka_bootstrap_servers if relay is None else relay.address
        environment |= variables_for(Addresses(kafka, layout.bootstrap_servers, *layout.registry_urls), templates)
        environment |= {**login_variables(layout), FOLDER_VARIABLE: str(layout.folder)}
        assert cleaner.stdin is not None
        code = _run_program(command, environment, cleaner.stdin)
    raise typer.Exit(code)


def reset(folder: Folder = FOLDER) -> None:
    """Empty a test cluster.

    This deletes all topics, groups and schemas, removes all faults, brings all nodes back, and restores the settings.
    It refuses a cluster that is not a test cluster.
    """
    with control_of(folder) as control:
        control.end_interruptions()
    with kit_of(folder) as klamm, warnings.catch_warnings(record=True) as warned:
        klamm.reset()
    for warning in warned:
        say(f"klamm: {warning.message}", sys.stderr)
    say("The test cluster was reset.")


def _kill_nodes(folder: Path) -> None:
    """Nodes that the program has restarted lack the reaper's token, but the folder lists them."""
    if exists(folder):
        StandingCluster.load(folder).processes.kill_all()


def _run_program(command: list[str], environment: Mapping[str, str], to_reaper: IO[bytes]) -> int:
    """Passes signals on to the program, and waits for it. Returns its exit code, or 128 plus its signal."""
    early: list[int] = []  # the signals that arrive while the program starts
    send: Callable[[int], None] = early.append

    def pass_on(number: int, frame: object) -> None:
        # A terminal sends Ctrl-C to the program too, and a second one would interrupt its clean-up.
        if number != signal.SIGINT or not any(map(os.isatty, range(3))):
            send(number)

    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) is not signal.SIG_IGN:  # as under nohup
            signal.signal(number, pass_on)
    program = subprocess.Popen(command, env=environment)
    to_reaper.write(f"{program.pid} {reaper.process_start_time(program.pid)}\n".encode())
    to_reaper.flush()
    send = program.send_signal
    for early_signal in early:
        send(early_signal)
    code = program.wait()
    return code if code >= 0 else 128 - code
