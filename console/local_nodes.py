"""The nodes of a cluster that `klamm up` has started on this machine: the console can look at them, and break them."""

import asyncio
import logging
from collections.abc import Mapping
from http.client import HTTPException
from pathlib import Path
from threading import Thread
from typing import Final, override
from urllib.error import HTTPError
from urllib.parse import urlencode

from ..deploy.machine.errors import DeployError
from ..deploy.machine.layout import ClusterLayout
from ..deploy.machine.node_process import NodeProcess
from ..deploy.machine.standing_cluster import StandingCluster, lock
from ..transport.direct_http import get_directly
from .watch.watcher import LocalNodes, Replicas

logger = logging.getLogger(__name__)

ACTIONS: Final = ("kill", "pause", "resume", "cut off", "reconnect", "start")
_LOG_END: Final = "kafka_log_log_logendoffset"
_LEADER: Final = "kafka_topic_partition_leader"
_RESPONSE_S_MAX: Final = 0.5
_START_S_MAX: Final = 600.0


class FolderNodes(LocalNodes):
    """The nodes of the cluster in a folder."""

    def __init__(self, folder: Path) -> None:
        """Opens the cluster in a folder.

        :raises ClusterStateError: the folder has no cluster
        """
        self._folder = folder
        self._layout = StandingCluster.load(folder).layout

    @override
    def processes(self) -> Mapping[str, str]:
        cluster = StandingCluster.load(self._folder)  # other commands may have started nodes since
        states = cluster.states()
        return {spec.name: states[spec.name].value for spec in cluster.layout.nodes}

    @override
    def combined(self) -> tuple[int, ...]:
        return tuple(broker.node_id for broker in self._layout.brokers if broker.is_combined)

    @override
    async def replicas(self) -> Mapping[int, Replicas]:
        brokers = [broker for broker in self._layout.brokers if broker.http_port is not None]
        names = urlencode([("name[]", name) for name in (_LOG_END, _LEADER)])
        urls = [f"http://{broker.at(broker.http_port or 0)}/metrics?{names}" for broker in brokers]
        reports = await asyncio.gather(*(asyncio.to_thread(_replicas_at, url, self._layout) for url in urls))
        return {broker.node_id: report for broker, report in zip(brokers, reports, strict=True)}

    def act(self, action: str, node: str) -> str:
        """Kills, pauses, resumes or starts a node. Returns what to tell the user. Call it in a thread.

        :raises DeployError, KeyError: that is not possible; the message says why
        """
        with lock(self._folder):
            cluster = StandingCluster.load(self._folder)
            spec = cluster.layout.node(node)
            name = spec.process if spec.is_combined else spec.name
            if action == "kill":
                cluster.processes.kill(spec)
                return f"{name} was killed."
            if action == "pause":
                cluster.processes.pause(spec)
                return f"{name} is paused."
            if action == "resume":
                cluster.processes.resume(spec)
                return f"{name} was resumed."
            if action == "cut off":
                cluster.processes.cut_off(spec)
                return f"{name} is running, but no other node can reach it."
            if action == "reconnect":
                cluster.processes.reconnect(spec)
                return f"{name} reaches the other nodes again."
            if action != "start":
                raise DeployError(f"{action}: must be one of {', '.join(ACTIONS)}")
            started = cluster.processes.spawn([spec])
        # The node may need others that are also down, so do not wait for it: the user can start the next one.
        Thread(target=self._await, args=(cluster, started), daemon=True).start()
        return f"{name} is starting."

    @staticmethod
    def _await(cluster: StandingCluster, started: list[NodeProcess]) -> None:
        try:
            cluster.processes.await_ready(started, timeout_s=_START_S_MAX)
        except DeployError as error:
            logger.warning("node_not_started error=%s", error)
        for node in started:  # reap the process, or it would stay as a zombie
            node.popen.wait()


def _replicas_at(url: str, layout: ClusterLayout) -> Replicas:
    """Reads what one broker says in its metrics. Empty if it does not answer."""
    try:
        with get_directly(url, _RESPONSE_S_MAX, layout.metrics_headers) as response:
            lines = response.read().decode().splitlines()
    except HTTPError as error:
        error.close()  # it holds the connection
        return Replicas()
    except OSError, HTTPException:  # it is down, or was killed while it answered
        return Replicas()
    by_metric: dict[str, dict[tuple[str, int], int]] = {_LOG_END: {}, _LEADER: {}}
    for line in lines:
        metric, _, rest = line.partition("{")
        if metric in by_metric:
            labels, _, value = rest.rpartition("} ")
            _, topic, _, partition, _ = labels.split('"')
            by_metric[metric][topic, int(partition)] = int(value)
    return Replicas(by_metric[_LOG_END], frozenset(by_metric[_LEADER]))
