"""A cluster of Klamm for the comparison, and a program that runs one for another process.

An earlier build of Klamm cannot be imported beside this one. Its cluster runs in a process of its own: the Python of
that build's environment executes this file (see builds/cluster.py). So this module may import only the standard library
and `LocalCluster`, which every build has at the same place.

    python klamm_cluster.py BROKERS [--scraped] [KEY=VALUE ...]

The settings are for all brokers. With `--scraped`, the metrics of every node are read each second, as by Prometheus.

Each line on stdin is a JSON list: the name of an attribute of `Klamm`, then the arguments if it is a method. The answer
is a line on stdout: {"result": ...} or {"error": "..."}. The cluster is closed when stdin ends.
"""

from __future__ import annotations

import json
import os
import sys
import threading
import time
import urllib.request
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from klamm.deploy.local import LocalCluster

STOP_SECONDS_MAX: Final = 420.0
"""A broker gives its controlled shutdown five minutes, and may need them if the quorum stops at the same time."""
OFFSETS_TOPIC: Final = {"offsets.topic.num.partitions": "50", "offsets.topic.replication.factor": "1"}
"""As in Apache Kafka's config/server.properties. A LocalCluster would have 5 partitions with 3 replicas each."""
SCRAPED: Final = "--scraped"


class Klamm:
    """A LocalCluster in combined mode, like Apache Kafka's nodes in this comparison: 3 nodes, or 1.

    All settings have their defaults except those of `__consumer_offsets`, which the first consumer group creates.
    """

    name = "klamm"

    def __init__(self, brokers: int, settings: Mapping[str, str] | None = None) -> None:
        """With more `settings` for the brokers, if there are any."""
        controllers, settings = 3 if brokers > 1 else 1, {**OFFSETS_TOPIC, **(settings or {})}
        os.environ["KLAMM_SPARE_CLUSTER"] = "0"  # it would compete; earlier builds do not know `spare=False`
        self.local = LocalCluster(brokers=brokers, controllers=controllers, combined=True, broker_config=settings)

    @property
    def servers(self) -> str:
        """Addresses of the Kafka listeners, joined by commas."""
        return self.local.kafka_bootstrap_servers

    @property
    def sdk_servers(self) -> str:
        """Addresses of the gRPC listeners, for Klamm's own SDK."""
        return self.local.bootstrap_servers

    @property
    def addresses(self) -> dict[int, tuple[str, int]]:
        """Host and port of each Kafka listener by broker id."""
        found = {}
        for spec in self.local.layout.brokers:
            host, _, port = (spec.kafka_address or "").rpartition(":")
            found[spec.node_id] = host, int(port)
        return found

    def start(self) -> None:
        """Does not wait for the quorum or the brokers' registration: clients wait for them, as they do with Kafka."""
        self.local.start(wait=False)

    def stop(self) -> None:
        """Shuts all nodes down cleanly; the data stays."""
        self.local.stop(timeout_s=STOP_SECONDS_MAX)

    def kill(self, node: int) -> None:
        """SIGKILL for the process that holds the broker and the controller with this id."""
        self.local.kill(node)

    def start_node(self, node: int) -> None:
        """Returns when the node serves."""
        self.local.start_node(node, wait=False)

    def active_controller(self) -> int:
        """The id of its node. :raises WaitTimeoutError: there is none within 30 s."""
        name = self.local.wait_until(self.local.active_controller, what="an active controller")
        return int(name.rpartition("-")[2])

    def quorum_is_whole(self) -> bool:
        """True if all controllers have reached the end of the metadata log. Early builds cannot say that themselves."""
        quorum = self.local.observer.quorum()
        if quorum is None or len(quorum.nodes) < len(self.local.layout.controllers):
            return False
        return all(node.reachable and 0 <= node.lag <= 1 for node in quorum.nodes)

    def pids(self) -> list[int]:
        """The process ids of all nodes, and of the launcher that has forked them: it shares their memory."""
        nodes = {node.pid for node in self.local.nodes() if node.pid is not None}
        return sorted({*nodes, *map(_parent_of, nodes)} - {0, 1, os.getpid()})

    def close(self) -> None:
        """Ends all nodes and removes their folders."""
        self.local.close()


def _parent_of(pid: int) -> int:
    """0 if the process has ended."""
    try:
        return int(Path(f"/proc/{pid}/stat").read_text(encoding="utf-8").rpartition(")")[2].split()[1])
    except OSError:
        return 0


class Scraper(threading.Thread):
    """Reads metrics each second, until the process ends."""

    def __init__(self, urls: Sequence[str]) -> None:
        super().__init__(daemon=True)
        self._urls = urls
        self.scrapes = 0

    def run(self) -> None:
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        while True:
            for url in self._urls:
                with suppress(OSError), direct.open(url, timeout=10) as response:  # a node may be down
                    self.scrapes += bool(response.read())
            time.sleep(1)


def serve_requests(cluster: Klamm, requests: Iterable[str]) -> None:
    """Answers each request until there are no more."""
    for request in requests:
        name, *arguments = json.loads(request)
        try:
            found = getattr(cluster, name)
            response = {"result": found(*arguments) if callable(found) else found}
        except Exception as error:  # noqa: BLE001 - the process that asked decides what it means
            response = {"error": f"{type(error).__name__}: {error}"}
        print(json.dumps(response), flush=True)


def main() -> None:
    """Runs a cluster for the process at the other end of the pipes."""
    brokers, *settings = sys.argv[1:]
    cluster = Klamm(int(brokers), dict(setting.split("=", 1) for setting in settings if setting != SCRAPED))
    scraper = Scraper(cluster.local.metrics_urls) if SCRAPED in settings else None
    try:
        _ = cluster.local.observer  # imports grpc now, instead of taking processor time while the nodes start
        if scraper is not None:
            scraper.start()
        serve_requests(cluster, sys.stdin)
        if scraper is not None:
            print(f"metrics were read {scraper.scrapes} times", file=sys.stderr)
    finally:
        cluster.close()


if __name__ == "__main__":
    main()
