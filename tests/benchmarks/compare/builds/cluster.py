"""A cluster of some build of Klamm, which runs in a process of its own with that build's Python environment."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from benchmarks.compare import klamm_cluster

PYTHON_VARIABLES: Final = ("PYTHONPATH", "PYTHONHOME", "PYTHONDONTWRITEBYTECODE")
"""They would let the process import modules of this build, or make it run without the bytecode that pip writes."""


class BuildError(Exception):
    """A build could not be made, or its cluster failed."""


class BuildCluster:
    """Passes each call on to a `klamm_cluster.Klamm` in the other process.

    That process closes its cluster when this one ends, however it ends.
    """

    def __init__(
        self, name: str, python: Path, brokers: int, settings: Sequence[str] = (), package: Path | None = None
    ) -> None:
        """`name` is the side of the comparison. Each setting is a KEY=VALUE for the brokers. `package` is a folder with
        the package `klamm`, if it is not the one that is installed.

        :raises BuildError: the build has no such cluster.
        """
        self.name = name
        environment = {key: value for key, value in os.environ.items() if key not in PYTHON_VARIABLES}
        if package is not None:
            environment["PYTHONPATH"] = str(package)
        self._process = subprocess.Popen(
            [python, "-P", klamm_cluster.__file__, str(brokers), *settings],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=environment,
            text=True,
            start_new_session=True,  # Ctrl-C must not end it before this process has closed the cluster
        )
        try:
            self.servers: str = self._ask("servers")
            self.sdk_servers: str = self._ask("sdk_servers")
            addresses: dict[str, tuple[str, int]] = self._ask("addresses")
        except BaseException:
            self._process.kill()
            self._end()
            raise
        self.addresses = {int(node): (host, port) for node, (host, port) in addresses.items()}

    def start(self) -> None:
        """Starts every node that is down."""
        self._ask("start")

    def stop(self) -> None:
        """Shuts all nodes down cleanly; the data stays."""
        self._ask("stop")

    def kill(self, node: int) -> None:
        """SIGKILL for one node."""
        self._ask("kill", node)

    def start_node(self, node: int) -> None:
        """Starts a node that was killed."""
        self._ask("start_node", node)

    def active_controller(self) -> int:
        """The id of the node that leads the metadata quorum."""
        return int(self._ask("active_controller"))

    def quorum_is_whole(self) -> bool:
        """True if every controller is up and has caught up with the active one."""
        return bool(self._ask("quorum_is_whole"))

    def pids(self) -> list[int]:
        """The ids of the cluster's processes; the one between them and this one does not count."""
        return [int(pid) for pid in self._ask("pids")]

    def close(self) -> None:
        """Ends all nodes and removes their folders. May be called twice.

        :raises BuildError: something could not be removed.
        """
        if self._process.returncode is None and self._end() != 0:
            raise BuildError(f"the cluster of {self.name} was not closed cleanly; its error is above")

    def _ask(self, name: str, *arguments: object) -> Any:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        try:
            self._process.stdin.write(json.dumps([name, *arguments]) + "\n")
            self._process.stdin.flush()
            line = self._process.stdout.readline()
        except BrokenPipeError:
            line = ""
        if not line:
            raise BuildError(f"the process that runs the cluster of {self.name} has ended; its error is above")
        response = json.loads(line)
        if "error" in response:
            raise BuildError(f"{name}: {response['error']}")
        return response["result"]

    def _end(self) -> int:
        """Closes the pipes, which ends the process; returns its exit code."""
        self._process.communicate()
        return self._process.returncode
