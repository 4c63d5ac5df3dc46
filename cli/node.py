"""`klamm node ...`: prepares and runs one node of a cluster on several machines, and prints sample files.

The command line must not import the servers. So `start` and `format` replace this process with a program that does:
the node keeps the process id, gets the signals, sets the exit code, and holds nothing of the command line in memory.
"""

import os
import re
import sys
from enum import StrEnum
from importlib.resources import files
from pathlib import Path
from typing import Annotated, Final, NoReturn

import typer

from ..deploy.machine.errors import check_operating_system
from .commands import command_group

SAMPLES: Final = {
    "node": "node.properties",
    "broker": "broker.properties",
    "controller": "controller.properties",
    "registry": "registry.properties",
    "systemd": "klamm-node.service",
    "registry-systemd": "klamm-registry.service",
    "console-systemd": "klamm-console.service",
    "alerts": "alerts.yml",
    "dashboard": "dashboard.json",
    "registry-alerts": "registry-alerts.yml",
    "registry-dashboard": "registry-dashboard.json",
}
"""The files in deploy/samples, by the names that `klamm node sample` takes."""
_HOST: Final = re.compile(r"[A-Za-z0-9._:-]{1,253}")
_SAMPLE_HOST: Final = re.compile(r"10\.0\.0\.([1234])\b")

Config = Annotated[Path, typer.Option("--config", metavar="FILE", help="The properties file of the node.")]


class LogLevel(StrEnum):
    """The least important messages that a node logs."""

    DEBUG = "DEBUG"
    INFO = "INFO"
    WARNING = "WARNING"
    ERROR = "ERROR"


Level = Annotated[LogLevel, typer.Option(case_sensitive=False, metavar="LEVEL", help="DEBUG, INFO, WARNING or ERROR.")]


class Purpose(StrEnum):
    """Why a controller's folder is formatted."""

    NEW = "new"
    JOIN = "join"
    READMIT = "readmit"


commands = command_group()


@commands.command("start")
def start(
    config: Config,
    log_level: Level = LogLevel.INFO,
    log_dir_lost: Annotated[
        bool,
        typer.Option("--log-dir-lost", help="Start with an empty disk, even if the lost one had the last copy."),
    ] = False,
) -> None:
    """Run a broker, a controller or both in the foreground.

    process.roles in the file says which. Format a controller before its first start. The log goes to standard error.
    SIGTERM and Ctrl-C stop the node cleanly. The exit code is then 0. It is 1 after a failure, and 2 if the file or a
    data folder needs attention, so that another start would not help.
    """
    lost = ["--log-dir-lost"] if log_dir_lost else []
    become("klamm.deploy.node.start", f"--config={config}", f"--log-level={log_level}", *lost)


@commands.command("format")
def format_folder(
    purpose: Annotated[Purpose, typer.Argument(metavar="new|join|readmit", help="Why the folder is formatted.")],
    config: Config,
    add_scram: Annotated[
        list[str] | None,
        typer.Option(
            metavar="USER",
            help="With new: a first user, as SCRAM-SHA-512=[name=admin,password-file=FILE]. Use the same on all "
            "controllers. Can be repeated.",
        ),
    ] = None,
    set_aside: Annotated[
        bool, typer.Option("--set-aside", help="With join or readmit: first move old files into a subfolder.")
    ] = False,
) -> None:
    """Prepare the data folder of a controller.

    Use `new` once for each controller of a new cluster, before any of them starts. Use `join` for a controller that is
    added to a running cluster, and `readmit` for one that has lost its data. Brokers need no formatting.
    """
    if add_scram and purpose is not Purpose.NEW:
        raise typer.BadParameter("--add-scram is only for `new`. In a running cluster, use `klamm users set`")
    if set_aside and purpose is Purpose.NEW:
        raise typer.BadParameter("--set-aside is only for `join` and `readmit`")
    options = [*(f"--add-scram={user}" for user in add_scram or ()), *(["--set-aside"] if set_aside else [])]
    become("klamm.controller.format", purpose, f"--config={config}", *options)


@commands.command("sample")
def sample(
    name: Annotated[str, typer.Argument(metavar="NAME", help=f"One of: {', '.join(SAMPLES)}.")],
    node_id: Annotated[
        int | None,
        typer.Option(
            "--id",
            min=1,
            max=2**31 - 1,
            help="For node and controller: which of the three nodes this is. For broker: an id that no broker has.",
        ),
    ] = None,
    hosts: Annotated[
        str | None,
        typer.Option(
            metavar="HOST,HOST,HOST",
            help="The addresses of the three machines with controllers. For broker, add its own as the fourth.",
        ),
    ] = None,
) -> None:
    """Print a sample file.

    `node`, `broker`, `controller` and `registry` are properties files, with TLS, logins and ACLs. `systemd` is a unit
    that runs a node, `alerts` has rules for Prometheus, and `dashboard` is for Grafana. The schema registry has
    `registry-systemd`, `registry-alerts` and `registry-dashboard`, and a shared console has `console-systemd`.
    """
    if name not in SAMPLES:
        raise typer.BadParameter(f"there is no sample {name!r}; choose one of {', '.join(SAMPLES)}")
    text = (files("klamm.deploy") / "samples" / SAMPLES[name]).read_text(encoding="utf-8")
    if node_id is not None or hosts is not None:
        if name not in ("node", "controller", "broker"):
            raise typer.BadParameter("--id and --hosts are only for the samples node, controller and broker")
        if node_id is None or hosts is None:
            raise typer.BadParameter("use --id and --hosts together")
        text = _for_broker(text, node_id, hosts) if name == "broker" else _for_controller(text, node_id, hosts)
    print(text, end="")


def _for_controller(text: str, node_id: int, given_hosts: str) -> str:
    if node_id > 3:
        raise typer.BadParameter("--id must be 1, 2 or 3. To add a broker, use `klamm node sample broker`")
    hosts = _hosts(
        given_hosts, 3, "three different names or addresses without ports, such as 10.0.0.1,10.0.0.2,10.0.0.3"
    )
    return _for_machine(text, node_id, hosts[node_id - 1], hosts)


def _for_broker(text: str, node_id: int, given_hosts: str) -> str:
    *controllers, own = _hosts(
        given_hosts, 4, "four different names or addresses without ports: those of three controllers, and then its own"
    )
    return _for_machine(text, node_id, own, controllers)


def _hosts(text: str, count: int, expected: str) -> list[str]:
    """Returns the hosts as they are written before a port. `expected` describes them in the error."""
    hosts = [host.strip().strip("[]") for host in text.split(",")]
    has_port = any(host.count(":") == 1 for host in hosts)
    if len(hosts) != count or len(set(hosts)) != count or has_port or not all(map(_HOST.fullmatch, hosts)):
        raise typer.BadParameter(f"--hosts needs {expected}")
    return [f"[{host}]" if ":" in host else host for host in hosts]


def _for_machine(text: str, node_id: int, own_host: str, controllers: list[str]) -> str:
    """Fills in the id and the addresses of a sample."""

    def filled_in(line: str) -> str:
        if line.startswith("node.id="):
            return f"node.id={node_id}\n"
        if line.startswith(("controller.quorum.voters=", "controller.quorum.bootstrap.servers=")):
            return _SAMPLE_HOST.sub(lambda match: controllers[int(match[1]) - 1], line)
        return _SAMPLE_HOST.sub(own_host, line)

    return "".join(map(filled_in, text.splitlines(keepends=True)))


def become(program: str, *arguments: str) -> NoReturn:
    """Replaces this process with a program of Klamm."""
    check_operating_system()
    os.execv(sys.executable, [sys.executable, "-P", "-m", program, *arguments])  # -P: no modules of the current folder
