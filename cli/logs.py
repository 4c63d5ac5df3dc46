"""`klamm logs`: prints the log files of the cluster in a folder of this machine, merged by time."""

import os
import re
import sys
from collections import deque
from contextlib import ExitStack, suppress
from itertools import chain
from operator import itemgetter
from pathlib import Path
from time import sleep
from typing import Annotated, BinaryIO, Final

import typer

from ..base.log_rotation import OLDER_LOG_SUFFIX
from ..deploy.machine import control_process
from ..deploy.machine.errors import DeployError
from ..deploy.machine.layout import BROKER, ClusterLayout
from ..deploy.machine.standing_cluster import StandingCluster
from .chosen_cluster import chosen_cluster, own_cluster_at
from .folder import NamedFolder
from .terminal.output import PROFILE, client_errors

_TIME: Final = re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d,\d{3}")
_FOLLOW_SECONDS: Final = 0.2


@client_errors()
def logs(
    context: typer.Context,
    nodes: Annotated[
        list[str] | None,
        typer.Argument(help="Such as broker-2, controller-1 or registry-1. A number is a broker. Default: all."),
    ] = None,
    last: Annotated[
        int, typer.Option("--last", "--tail", "-n", min=0, max=10**9, metavar="N", help="Show the last N lines.")
    ] = 100,
    follow: Annotated[bool, typer.Option("--follow", "-f", help="Keep showing new lines until Ctrl-C.")] = False,
    folder: NamedFolder = None,
    # Accepted only to explain where the logs of such a cluster are.
    bootstrap_servers: Annotated[
        str | None, typer.Option("--bootstrap-servers", "--bootstrap-server", hidden=True)
    ] = None,
) -> None:
    """Show the logs of the nodes on this machine.

    These are the nodes of `klamm up`, whether they are running or not. Their lines are merged by time.
    """
    layout = _local_layout(chosen_cluster(bootstrap_servers, context.meta.get(PROFILE), folder))
    files = [_LogFile(path) for path in _log_paths(layout, nodes or [])]
    with suppress(KeyboardInterrupt):
        _print_new_lines(files, last)
        while follow:
            sleep(_FOLLOW_SECONDS)
            _print_new_lines(files, None)


def _local_layout(chosen: Path | str) -> ClusterLayout:
    """Returns the layout of the chosen cluster.

    :raises DeployError: its folder is not known
    """
    cluster = StandingCluster.load(chosen) if isinstance(chosen, Path) else own_cluster_at(chosen)
    if cluster is None:
        raise DeployError(
            f"this folder has no logs of a cluster at {chosen}. If `klamm up` has started one elsewhere, name its "
            "folder with --folder. Other clusters have their logs on their own machines, for example in "
            "`journalctl -u klamm-node`, `docker logs` or `kubectl logs`"
        )
    return cluster.layout


def _log_paths(layout: ClusterLayout, names: list[str]) -> list[Path]:
    """Returns the log files of the named nodes, or of all nodes if none is named.

    :raises typer.BadParameter: there is no node with one of these names
    """
    paths = {name: node.log_path for node in layout.members for name in (node.name, node.process)}
    if layout.is_testing:
        paths["control"] = layout.folder / control_process.LOG_FILE
    wanted = [f"{BROKER}-{name}" if name.isdigit() else name.lower() for name in names] or list(paths)
    if unknown := [name for name in wanted if name not in paths]:
        raise typer.BadParameter(f"there is no node {unknown[0]!r}; the nodes are {', '.join(paths)}")
    return list(dict.fromkeys(paths[name] for name in wanted))  # the two halves of a combined node share a log


class _LogFile:
    """Remembers how far a log was read. Its file may not exist yet, and may be rotated at any time."""

    def __init__(self, path: Path) -> None:
        self._paths = (path.with_name(path.name + OLDER_LOG_SUFFIX), path)
        self._positions: dict[int, int] = {}  # by inode, which a file keeps when it is renamed
        self._time = ""

    def new_lines(self, last: int | None) -> list[tuple[str, str]]:
        """Returns each line with its time. A line without one, as in a traceback, has that of the line before it."""
        entries = []
        for data in self._read(last):
            line = data.decode(errors="replace").rstrip("\n")
            self._time = time[0] if (time := _TIME.match(line)) else self._time
            entries.append((self._time, line))
        return entries

    def _read(self, last: int | None) -> deque[bytes]:
        lines = deque[bytes](maxlen=last)
        positions: dict[int, int] = {}
        with ExitStack() as stack:
            files: list[BinaryIO] = []
            for path in reversed(self._paths):  # in this order, a rotation in between hides no file
                with suppress(FileNotFoundError):
                    files.append(stack.enter_context(path.open("rb")))
            for file in reversed(files):
                status = os.fstat(file.fileno())
                position = positions.get(status.st_ino, self._positions.get(status.st_ino, 0))
                is_truncated = status.st_size < position
                file.seek(0 if is_truncated else position)
                lines.extend(file)
                positions[status.st_ino] = file.tell()
        self._positions = positions
        return lines


def _print_new_lines(files: list[_LogFile], last: int | None) -> None:
    lines = sorted(chain.from_iterable(file.new_lines(last) for file in files), key=itemgetter(0))
    for _, line in deque(lines, last):
        print(line)
    sys.stdout.flush()
