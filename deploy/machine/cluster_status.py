"""The state of a cluster as plain values: nodes, quorum, brokers, and topics with problems. For tables and `--json`.

`remote_status.py` gets the same values for a cluster on other machines.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass
from typing import TYPE_CHECKING, Any

from ...client.structs import DISK_STATES
from .cluster_processes import ClusterProcesses
from .layout import CONTROLLER, ClusterLayout, NodeSpec
from .node_process import ProcessState

if TYPE_CHECKING:
    from ...proto.broker_pb2 import BrokerDescription, DescribeClusterResponse, MetadataResponse, TopicDescription
    from ...proto.controller_pb2 import DescribeQuorumResponse
    from .cluster_observer import ClusterObserver


@dataclass(frozen=True, slots=True)
class NodeStatus:
    """The state of a node's process, and of the node in the cluster if that is known. Its pid and its files are known
    only on this machine.
    """

    node: str
    role: str
    node_id: int
    pid: int | None
    address: str
    data_folder: str | None
    log: str | None
    process: str  # running, paused, down; on other machines running, shutting down, unreachable
    lag: int | None = None  # controllers: the number of Raft entries behind the leader
    is_leader: bool = False  # controllers: True for the active one
    voter: bool | None = None  # controllers: False if it lost its vote with its data, None if it does not respond
    fenced: bool | None = None  # brokers: None if it is not registered or no broker responds
    broker_epoch: int | None = None
    disk: str | None = None  # brokers: "ok", "nearly full" or "full"; None if it is unknown
    kafka_address: str | None = None  # brokers: the address for Kafka clients; `address` is for gRPC
    in_maintenance: bool = False  # brokers: they get no leaderships

    @property
    def state(self) -> str:
        """The state in some words."""
        if self.process != ProcessState.RUNNING.value:
            return self.process
        if self.role == CONTROLLER:
            return "running, leader" if self.is_leader else "running"
        state = "running, fenced" if self.fenced else "running"
        if self.in_maintenance:
            state += ", in maintenance"
        return state if self.disk in (None, "ok") else f"{state}, disk {self.disk}"


@dataclass(frozen=True, slots=True)
class TopicStatus:
    """The partitions of a topic that lack replicas or a leader."""

    topic: str
    partitions: int
    under_replicated: tuple[int, ...]
    offline: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class ClusterStatus:
    """The content of `klamm status`."""

    cluster_id: str | None
    bootstrap_servers: str
    controller_epoch: int | None
    active_controller: str | None
    nodes: tuple[NodeStatus, ...]
    topics: tuple[TopicStatus, ...] | None  # None: no broker responds
    kafka_bootstrap_servers: str = ""  # empty for a cluster without Kafka listeners

    @property
    def nodes_down(self) -> tuple[NodeStatus, ...]:
        """The nodes that are not running."""
        return tuple(node for node in self.nodes if node.process == ProcessState.DOWN.value)

    @property
    def healthy(self) -> bool:
        """True if all nodes are running, there is an active controller, all controllers vote, all brokers are unfenced
        and have space on their disks, and all partitions have all of their replicas.
        """
        return not self.problems

    @property
    def problems(self) -> list[str]:
        """The reasons why the cluster is not healthy."""
        found = [f"{node.node} is {node.process}" for node in self.nodes if node.process != ProcessState.RUNNING.value]
        if self.active_controller is None:
            found.append("there is no active controller")
        if self.topics is None:
            return [*found, "no broker responds"]
        running = [node for node in self.nodes if node.process == ProcessState.RUNNING.value]
        controllers = [node for node in running if node.role == CONTROLLER]
        found += [f"{node.node} does not respond" for node in controllers if node.voter is None]
        found += [
            f"{node.node} does not vote: it is still catching up, or it lost its data (see `{_readmit_command(node)}`)"
            for node in controllers
            if node.voter is False
        ]
        found += [f"{node.node} is fenced" for node in running if node.fenced]
        found += [
            f"the disk of {node.node} is full, so that clients cannot write" for node in running if node.disk == "full"
        ]
        found += [
            f"{node.node} is not registered with the controllers"
            for node in running
            if node.fenced is None and node.role != CONTROLLER
        ]
        offline = sum(bool(topic.offline) for topic in self.topics)
        under_replicated = sum(bool(topic.under_replicated) for topic in self.topics)
        if offline:
            found.append(f"{offline} of {len(self.topics)} topics have partitions without a leader")
        if under_replicated:
            found.append(f"{under_replicated} of {len(self.topics)} topics have under-replicated partitions")
        return found

    def to_json(self) -> dict[str, Any]:
        """Returns plain values for JSON."""
        return {**asdict(self), "healthy": self.healthy, "problems": self.problems}


def _readmit_command(controller: NodeStatus) -> str:
    """Only the clusters of `klamm up` have commands for single controllers."""
    return "python -m klamm.controller.format --help" if controller.data_folder is None else "klamm controller readmit"


def process_status(layout: ClusterLayout, processes: ClusterProcesses) -> ClusterStatus:
    """Returns what is known without asking the nodes."""
    nodes = tuple(_node_status(spec, processes, {}, None) for spec in layout.nodes)
    return ClusterStatus(
        None, layout.bootstrap_servers, None, None, nodes, None, kafka_bootstrap_servers=layout.kafka_bootstrap_servers
    )


def cluster_status(layout: ClusterLayout, processes: ClusterProcesses, observer: ClusterObserver) -> ClusterStatus:
    """Returns the whole state, as far as the nodes respond."""
    from .cluster_observer import newest  # imported here, because it imports grpc

    controllers = observer.controllers()
    quorum = newest(controllers.values())
    cluster = observer.cluster()
    metadata = observer.metadata()
    active = quorum.active_controller_id if quorum is not None and quorum.active_controller_id >= 0 else None
    return ClusterStatus(
        cluster_id=(quorum.cluster_id if quorum is not None else "") or None,
        bootstrap_servers=layout.bootstrap_servers,
        controller_epoch=quorum.controller_epoch if quorum is not None else None,
        active_controller=None if active is None else f"{CONTROLLER}-{active}",
        nodes=tuple(_node_status(spec, processes, controllers, cluster) for spec in layout.nodes),
        topics=topic_states(metadata),
        kafka_bootstrap_servers=layout.kafka_bootstrap_servers,
    )


def _node_status(
    spec: NodeSpec,
    processes: ClusterProcesses,
    controllers: Mapping[int, DescribeQuorumResponse],
    cluster: DescribeClusterResponse | None,
) -> NodeStatus:
    is_controller = spec.role == CONTROLLER
    broker = None if is_controller else _broker(spec, cluster)
    lag, is_leader = _raft(spec, controllers) if is_controller else (None, False)
    response = controllers.get(spec.node_id) if is_controller else None
    return NodeStatus(
        node=spec.name,
        role=spec.role,
        node_id=spec.node_id,
        pid=processes.pid(spec),
        address=spec.address,
        data_folder=str(spec.data_folder),
        log=str(spec.log_path),
        process=processes.state(spec).value,
        lag=lag,
        is_leader=is_leader,
        voter=None if response is None else response.voter or _was_removed(spec, controllers),
        fenced=None if broker is None else broker.fenced,
        broker_epoch=None if broker is None else broker.broker_epoch,
        disk=None if broker is None else DISK_STATES.get(broker.disk.state),
        kafka_address=spec.kafka_address,
        in_maintenance=broker is not None and broker.in_maintenance,
    )


def _raft(spec: NodeSpec, controllers: Mapping[int, DescribeQuorumResponse]) -> tuple[int | None, bool]:
    if not controllers:
        return None, False
    from .cluster_observer import newest

    quorum = newest(controllers.values())
    for node in quorum.nodes if quorum is not None else ():
        if node.controller_id == spec.node_id:
            return (node.lag if node.lag >= 0 else None), node.is_leader
    return None, False


def _was_removed(spec: NodeSpec, controllers: Mapping[int, DescribeQuorumResponse]) -> bool:
    """True if the quorum goes on without this controller, as `klamm controller remove` asks for."""
    from .cluster_observer import newest

    quorum = newest(controllers.values())
    return quorum is not None and all(node.controller_id != spec.node_id for node in quorum.nodes)


def _broker(spec: NodeSpec, cluster: DescribeClusterResponse | None) -> BrokerDescription | None:
    for broker in cluster.brokers if cluster is not None else ():
        if broker.broker_id == spec.node_id:
            return broker
    return None


def topic_states(metadata: MetadataResponse | None) -> tuple[TopicStatus, ...] | None:
    """Returns the state of each topic, by name."""
    if metadata is None:
        return None
    return tuple(_topic(topic) for topic in sorted(metadata.topics, key=lambda topic: topic.name))


def _topic(topic: TopicDescription) -> TopicStatus:
    return TopicStatus(
        topic=topic.name,
        partitions=len(topic.partitions),
        under_replicated=tuple(p.partition for p in topic.partitions if len(p.isr) < len(p.replicas)),
        offline=tuple(p.partition for p in topic.partitions if p.leader_id < 0),
    )
