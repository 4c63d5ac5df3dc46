"""The Klamm nodes of one of Kafka's tests.

LocalCluster gives all brokers the same settings, and starts them together. Kafka's tests give each broker its own, and
add them one by one. So this class uses the parts of LocalCluster, including the launcher that makes a start cheap.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final

from harness.waiting import WAIT_S
from klamm.deploy.machine.cluster_observer import ClusterObserver
from klamm.deploy.machine.errors import ClusterStateError
from klamm.deploy.machine.layout import BROKER, NodeSpec
from klamm.deploy.machine.node_process import ProcessState, node_command
from klamm.deploy.machine.node_warnings import warnings_since
from klamm.deploy.machine.polling import monotonic
from klamm.deploy.machine.ports import PortReservation
from klamm.deploy.machine.properties import properties_text
from klamm.deploy.machine.readiness import await_cluster, await_metadata
from klamm.deploy.machine.settings import SortedSettings
from klamm.deploy.owned_cluster import ClusterArguments, OwnedCluster
from klamm.node.settings.node_config import parse_properties

HOST: Final = "127.0.0.1"
BROKERS_MAX: Final = 8
"""Brokers have the ids from 0 to 7. Only those that a test asks for are started."""

BASE_SETTINGS: Final = {
    "config.strict.enable": "false",  # the tests set much that only Kafka has
    # The tests rely on these defaults of Kafka.
    "default.replication.factor": "1",
    "min.insync.replicas": "1",
    "broker.session.timeout.ms": "9000",
    "log.flush.interval.messages": "9223372036854775807",
    "log.retention.hours": "168",
    "offsets.retention.minutes": "10080",
    "log.cleaner.tombstone.hold.ms": "0",
    "group.share.auto.offset.reset": "latest",
    "group.share.isolation.level": "read_uncommitted",
    "group.share.delivery.count.limit": "5",
    "group.share.retry.backoff.ms": "0",
    "group.share.drop.failed.records": "true",
    "group.share.describe.kafka.defaults": "true",
}


class Nodes:
    """A cluster whose brokers start on request, each with its own settings."""

    def __init__(self, controllers: int, combined: bool, settings: Mapping[str, str]) -> None:
        """Starts nothing. The `settings` are those of the controllers that have a process of their own."""
        self._controller_settings = settings
        self._broker_settings: dict[int, Mapping[str, str]] = {}
        self._ports: dict[tuple[int, str], PortReservation] = {}
        arguments = ClusterArguments(
            brokers=BROKERS_MAX,
            controllers=controllers,
            data_folder=None,
            settings=SortedSettings({}, {}, {}),
            racks=(),
            combined=combined,
            over_tcp=False,
            secure=False,
            testing=False,
            registries=0,
            host=HOST,
            command=self._configured_command,
            first_broker_id=0,
        )
        self._cluster = OwnedCluster(arguments)
        self._cluster.prepare()
        self._layout = self._cluster.layout
        self._observer = ClusterObserver(self._layout, self._is_running)

    def port(self, broker_id: int, listener: str) -> int:
        """Returns the port of a broker's listener, which stays the same when the broker is replaced."""
        if (broker_id, listener) not in self._ports:
            self._ports[broker_id, listener] = PortReservation(HOST)
        return self._ports[broker_id, listener].port

    def start(self, brokers: Mapping[int, Mapping[str, str]]) -> None:
        """Starts brokers with these settings, and all controllers that are down. Waits until they are ready."""
        self._broker_settings.update(brokers)
        wanted = [*self._layout.controllers, *map(self._layout.node, brokers)]
        down = [spec for spec in wanted if not self._is_running(spec)]
        processes = self._cluster.processes
        processes.await_ready(processes.spawn(down), timeout_s=WAIT_S)
        running = replace(self._layout, nodes=tuple(filter(self._is_running, self._layout.nodes)))
        await_cluster(running, self._observer, deadline=monotonic() + WAIT_S)

    def stop(self, broker_id: int) -> None:
        """Shuts a broker down, together with a controller that is in its process."""
        spec = self._layout.node(broker_id)
        for node in self._layout.in_process_of(spec):
            self._observer.forget(node.name)
        if not self._cluster.processes.stop(spec, timeout_s=WAIT_S):
            raise ClusterStateError(f"{spec.name} did not stop, and was killed")

    def await_metadata(self) -> None:
        """Waits until all running brokers have the same metadata."""
        await_metadata(self._observer, deadline=monotonic() + WAIT_S)

    def close(self) -> Sequence[str]:
        """Kills the nodes, and returns the warnings in their logs."""
        warnings = warnings_since(self._layout.nodes, {})
        self._observer.close()
        self._cluster.close()
        for reservation in self._ports.values():
            reservation.close()
        return warnings

    def _is_running(self, spec: NodeSpec) -> bool:
        return self._cluster.processes.state(spec) is ProcessState.RUNNING

    def _configured_command(self, spec: NodeSpec, *, new_quorum: bool) -> Sequence[str]:
        """Adds the test's settings to the file that the layout has just written, and returns the usual command."""
        settings = parse_properties(self._layout.config_text(spec)) | BASE_SETTINGS
        if spec.role == BROKER or spec.is_combined:
            # The test's listeners replace the one that the layout has for Kafka's clients.
            kept = [listener for listener in settings["listeners"].split(",") if not listener.startswith("KAFKA:")]
            settings |= self._broker_settings[spec.node_id]
            settings["listeners"] = ",".join((*kept, settings["listeners"]))
        else:
            settings |= self._controller_settings
        spec.config_path.write_text(properties_text(settings), encoding="utf-8")
        return node_command(spec, new_quorum=new_quorum)
