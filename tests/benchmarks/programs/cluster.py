"""Runs a cluster for klamm_cluster.py, with the build of Klamm that this Python imports.

    python cluster.py BROKERS [KEY=VALUE ...]

Each line on stdin is a JSON list with the name of a method of `Cluster` and its arguments. The response is one line on
stdout: {"result": ...} or {"error": "..."}. The cluster is closed when stdin ends.
"""

import json
import sys
from typing import Final

from klamm.deploy.local import LocalCluster

STOP_SECONDS_MAX: Final = 420.0
"""A broker allows five minutes for its controlled shutdown, and may need them if the quorum stops at the same time."""


class Cluster:
    """The calls that `KlammCluster` makes. They are documented there."""

    def __init__(self, local: LocalCluster) -> None:
        self._local = local

    def servers(self) -> tuple[dict[int, str | None], str]:
        return {spec.node_id: spec.kafka_address for spec in self._local.layout.brokers}, self._local.bootstrap_servers

    def start(self) -> None:
        self._local.start(wait=False)

    def kill(self, node: int) -> None:
        self._local.kill(node)

    def stop_node(self, node: int) -> None:
        self._local.stop_node(node, timeout_s=STOP_SECONDS_MAX)

    def data_folder(self, node: int) -> str:
        return str(self._local.layout.node(node).data_folder)

    def start_node(self, node: int) -> None:
        self._local.start_node(node, wait=False)

    def active_controller(self) -> int:
        name = self._local.wait_until(self._local.active_controller, what="an active controller")
        return int(name.rpartition("-")[2])

    def quorum_is_caught_up(self) -> bool:
        quorum = self._local.observer.quorum()
        if quorum is None or len(quorum.nodes) < len(self._local.layout.controllers):
            return False
        return all(node.reachable and 0 <= node.lag <= 1 for node in quorum.nodes)

    def node_pids(self) -> list[int]:
        return sorted({node.pid for node in self._local.nodes() if node.pid is not None})


def main(brokers: int, settings: dict[str, str]) -> None:
    local = LocalCluster(brokers, min(brokers, 3), combined=True, broker_config=settings, spare=False)
    try:
        _ = local.observer  # imports grpc now, and not while the nodes start
        cluster = Cluster(local)
        for line in sys.stdin:
            name, *arguments = json.loads(line)
            try:
                response = {"result": getattr(cluster, name)(*arguments)}
            except Exception as error:  # noqa: BLE001 - the other process raises it
                response = {"error": f"{type(error).__name__}: {error}"}
            print(json.dumps(response), flush=True)
    finally:
        local.close()


if __name__ == "__main__":
    main(int(sys.argv[1]), dict(setting.split("=", 1) for setting in sys.argv[2:]))
