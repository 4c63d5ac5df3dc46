"""The status of a cluster on this machine: what its nodes report, and the state of their processes."""

from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from ...operations.status.cluster_status import RUNNING, ClusterStatus, NodeStatus, cluster_status, newest_quorum
from .cluster_processes import ClusterProcesses
from .layout import CONTROLLER, ClusterLayout, NodeSpec
from .security_files import authority_path

if TYPE_CHECKING:
    from ...proto.broker_pb2 import DescribeClusterResponse
    from ...proto.controller_pb2 import DescribeQuorumResponse
    from .cluster_observer import ClusterObserver

REGISTRY_TIMEOUT_S: Final = 5.0
"""How long a status waits for each instance of a schema registry."""


def node_statuses(layout: ClusterLayout, processes: ClusterProcesses) -> tuple[NodeStatus, ...]:
    """Returns what is known without asking the nodes."""
    return tuple(_of_process(spec, processes, layout.tcp_address(spec)) for spec in layout.nodes)


def _of_process(spec: NodeSpec, processes: ClusterProcesses, address: str | None) -> NodeStatus:
    return NodeStatus(
        node=spec.name,
        role=spec.role,
        node_id=spec.node_id,
        pid=processes.pid(spec),
        address=address,
        data_folder=str(spec.data_folder),
        log=str(spec.log_path),
        process=processes.state(spec).value,
        kafka_address=spec.kafka_address,
    )


def local_status(layout: ClusterLayout, processes: ClusterProcesses, observer: ClusterObserver) -> ClusterStatus:
    """Returns the whole state, as far as the nodes respond."""
    from ...client.network.metadata_cache import bucket_info
    from ...client.network.problems import link_map, problem_list
    from .cluster_observer import newest_cluster  # imported here, because it imports grpc

    controllers = observer.controllers()
    quorum = newest_quorum(controllers.values())
    brokers = observer.brokers()
    cluster = newest_cluster(brokers)
    metadata = observer.metadata()
    nodes = (
        _controller(node, controllers, quorum)
        if node.role == CONTROLLER
        else _broker(node, cluster).with_session(quorum, brokers)
        for node in node_statuses(layout, processes)
    )
    links = link_map((*brokers, *controllers.values()))
    status = cluster_status(
        (node.with_version(links) for node in nodes),
        quorum,
        metadata,
        cluster_id="" if quorum is None else quorum.cluster_id,
        bootstrap_servers=layout.bootstrap_servers,
        kafka_bootstrap_servers=layout.kafka_bootstrap_servers,
        reported=problem_list(quorum, brokers, list(controllers.values())),
        is_test_cluster=cluster is not None and cluster.is_test_cluster,
        bucket=bucket_info(brokers),
    )
    registries = tuple(
        replace(_of_process(spec, processes, url), data_folder=None)
        for spec, url in zip(layout.registries, layout.registry_urls, strict=True)
    )
    return _with_registry_health(replace(status, registries=registries), layout)


def _with_registry_health(status: ClusterStatus, layout: ClusterLayout) -> ClusterStatus:
    """Asks the running instances whether they are ready. The others are reported by the state of their processes."""
    instances = zip(status.registries, layout.registry_urls, strict=True)
    if not (urls := ",".join(url for registry, url in instances if registry.process == RUNNING)):
        return status
    from ...schemas.registry_client import RegistryClient, RegistrySettings  # most clusters need no HTTP client

    ca_file = str(authority_path(layout.folder)) if layout.is_secure else None
    health = RegistryClient(RegistrySettings(url=urls, ca_file=ca_file, timeout_s=REGISTRY_TIMEOUT_S)).health()
    return replace(status, registry_problems=health.problems, registry_warnings=health.warnings)


def _controller(
    node: NodeStatus, responses: Mapping[int, DescribeQuorumResponse], quorum: DescribeQuorumResponse | None
) -> NodeStatus:
    members = () if quorum is None else quorum.nodes
    member = next((member for member in members if member.controller_id == node.node_id), None)
    if node.node_id in responses:
        # A controller that `klamm controller remove` took out of the quorum has no vote, and that is no problem.
        node = replace(node, voter=responses[node.node_id].voter or member is None)
    if member is None:
        return node
    return node.with_raft_state(member).with_raft_contact(quorum, responses.get(node.node_id))


def _broker(node: NodeStatus, cluster: DescribeClusterResponse | None) -> NodeStatus:
    for broker in () if cluster is None else cluster.brokers:
        if broker.broker_id == node.node_id:
            return node.with_registration(broker)
    return node
