"""A cluster of any build of Klamm, with the same methods as `ApacheKafka`.

Two builds cannot be imported in one process. So the cluster belongs to a child process (programs/cluster.py) that runs
with the Python of its build. That process closes the cluster when this one ends, even if this one is killed.
"""

import json
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import psutil
from benchmarks.loads import PROGRAMS

BROKER_DEFAULTS: Final = {"offsets.topic.num.partitions": "50"}
"""The default of a broker, in Klamm and in Apache Kafka. A LocalCluster would lower it to 5."""


class KlammClusterError(Exception):
    """A call failed in the process that owns the cluster, or that process has ended."""


class KlammCluster:
    """The first three nodes are both brokers and controllers, as Apache Kafka's are. The constructor creates folders
    and reserves ports, `start` starts the processes, and `close` removes everything.
    """

    def __init__(self, python: Path, brokers: int, settings: Mapping[str, str]) -> None:
        settings = {**BROKER_DEFAULTS, **settings}
        self._process = subprocess.Popen(
            [python, "-P", PROGRAMS / "cluster.py", str(brokers), *map("=".join, settings.items())],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,  # Ctrl-C must not end it before it has closed the cluster
        )
        try:
            kafka_addresses, sdk_servers = self._call("servers")
        except BaseException:
            self.close()
            raise
        self.servers = ",".join(kafka_addresses.values())
        """The addresses for Kafka clients, separated by commas."""
        self.sdk_servers: str = sdk_servers
        """The addresses for Klamm's own SDK."""
        self.addresses: dict[int, tuple[str, int]] = {}
        """The host and Kafka port of each broker, by its id."""
        for node, address in kafka_addresses.items():
            host, _, port = address.rpartition(":")
            self.addresses[int(node)] = host, int(port)

    def start(self) -> None:
        """Starts all nodes that are down. Clients then wait for the quorum to form, as they do with Kafka."""
        self._call("start")

    def kill(self, node: int) -> None:
        """Sends SIGKILL to a node."""
        self._call("kill", node)

    def stop_node(self, node: int) -> None:
        """Shuts one node down cleanly, and returns when its process has ended."""
        self._call("stop_node", node)

    def data_folder(self, node: int) -> Path:
        """Returns the folder in the node's `log.dirs`."""
        return Path(self._call("data_folder", node))

    def start_node(self, node: int) -> None:
        """Starts a node that was killed."""
        self._call("start_node", node)

    def active_controller(self) -> int:
        """Returns the id of the node that leads the metadata quorum."""
        return int(self._call("active_controller"))

    def quorum_is_caught_up(self) -> bool:
        """Returns True if all controllers are up and have reached the end of the metadata log."""
        return bool(self._call("quorum_is_caught_up"))

    def node_pids(self) -> list[int]:
        """Returns the process ids of the running nodes."""
        return list(self._call("node_pids"))

    def pids(self) -> list[int]:
        """Returns the process ids of the nodes, and of the launcher that has forked them and shares their memory."""
        nodes = self.node_pids()
        parents = {psutil.Process(pid).ppid() for pid in nodes} - {1, self._process.pid}
        return sorted({*nodes, *parents})

    def close(self) -> None:
        """Ends all nodes and removes their folders. May be called twice."""
        if self._process.returncode is None:
            self._process.communicate()

    def _call(self, name: str, *arguments: object) -> Any:
        assert self._process.stdout is not None
        try:
            print(json.dumps([name, *arguments]), file=self._process.stdin, flush=True)
            line = self._process.stdout.readline()
        except BrokenPipeError:
            line = ""
        if not line:
            raise KlammClusterError("the process that owns the cluster has ended; its error is above")
        response = json.loads(line)
        if "error" in response:
            raise KlammClusterError(f"{name}: {response['error']}")
        return response["result"]
