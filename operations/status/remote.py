"""Asks the nodes of a cluster on any machines about its state, starting with its bootstrap servers.

Every broker and controller is asked directly. This reveals a broker that the others see, but that clients cannot reach
at its advertised address. Controllers are often closed to clients; then the brokers pass on their responses. The active
one also reports on brokers that accept Klamm's clients only from their own machine.

A node may be isolated and know nothing new, so all responses are used, and the newest word on each thing counts.
"""

import asyncio
from collections.abc import Awaitable, Iterable, Sequence
from typing import TYPE_CHECKING, Final

from ...client.config import admin_config
from ...client.network.cluster_client import ClusterClient
from ...client.network.loop_thread import loop_thread
from ...client.network.metadata_cache import bucket_info
from ...client.network.problems import hidden_topics, link_map, problem_list
from ...client.network.quorum import ask_controller, controller_info
from ...client.network.transport import call
from ...client.structs import BrokerAddress
from ...proto.broker_pb2 import DescribeClusterRequest, DescribeClusterResponse, MetadataRequest
from ...proto.errors import KafkaError
from ...proto.identifiers import GRPC_LISTENERS
from ...proto.links import LinkMap, Node
from .cluster_status import (
    BROKER,
    CONTROLLER,
    RUNNING,
    SHUTTING_DOWN,
    UNREACHABLE,
    ClusterStatus,
    NodeStatus,
    cluster_status,
    newest_quorum,
)

if TYPE_CHECKING:
    from ...proto.broker_pb2 import BrokerDescription, MetadataResponse
    from ...proto.controller_pb2 import DescribeQuorumResponse, QuorumNode

RESPONSE_MS: Final = 3000
CONTROLLER_RESPONSE_MS: Final = 1000
KAFKA_LISTENER: Final = "KAFKA"
_LOOPBACK: Final = "127.0.0.1"


def remote_status(bootstrap_servers: str) -> ClusterStatus:
    """Returns the state of the cluster that these brokers belong to.

    :raises NodeNotReadyError: none of them responds
    :raises KafkaConfigurationError: they are not given as host:port,...
    """
    config = admin_config(
        {"bootstrap_servers": bootstrap_servers, "client_id": "klamm-status", "request_timeout_ms": RESPONSE_MS}
    )

    async def ask() -> ClusterStatus:
        cluster = ClusterClient(config)
        try:
            return await _status(cluster, bootstrap_servers)
        finally:
            await cluster.close()

    return loop_thread().run(ask())


async def _status(client: ClusterClient, bootstrap_servers: str) -> ClusterStatus:
    await client.refresh()
    first: DescribeClusterResponse = await client.call_any(
        "DescribeCluster", DescribeClusterRequest(), 2 * RESPONSE_MS, attempt_ms=RESPONSE_MS
    )

    async def ask_broker(broker: BrokerDescription) -> DescribeClusterResponse | None:
        stub = client.channels.stub(BrokerAddress(broker.host, broker.port))
        return await _response(call(stub.DescribeCluster, DescribeClusterRequest(), RESPONSE_MS))

    direct = [response for response in await asyncio.gather(*map(ask_broker, first.brokers)) if response is not None]
    of_brokers = list({response.broker_id: response for response in (first, *direct)}.values())
    relayed = [response.quorum for response in of_brokers if response.HasField("quorum")]
    of_controllers = await _ask_controllers(_controller_addresses(relayed, of_brokers))
    newest = max(of_brokers, key=lambda response: response.metadata_end_offset)
    metadata = await _metadata(client, newest)

    quorum = newest_quorum((*relayed, *of_controllers))
    own_views = {response.controller_id: response for response in (*relayed, *of_controllers)}
    links = link_map((*of_brokers, *relayed, *of_controllers))
    linked = _ends_of_broken_links(links)
    controllers = [
        _controller(
            node, own_views.get(node.controller_id), has_broken_link=Node(True, node.controller_id) in linked
        ).with_raft_contact(quorum, own_views.get(node.controller_id))
        for node in (() if quorum is None else quorum.nodes)
    ]
    responding = {response.broker_id for response in direct}
    registered = sorted(newest.brokers, key=lambda broker: broker.broker_id)
    brokers = [
        _broker(
            broker,
            is_responding=broker.broker_id in responding,
            has_broken_link=Node(False, broker.broker_id) in linked,
        ).with_session(quorum, of_brokers)
        for broker in registered
    ]
    return cluster_status(
        (node.with_version(links) for node in (*controllers, *brokers)),
        quorum,
        metadata,
        cluster_id=newest.cluster_id,
        bootstrap_servers=bootstrap_servers,
        kafka_bootstrap_servers=",".join(filter(None, map(_kafka_address, registered))),
        reported=problem_list(quorum, of_brokers, list(own_views.values())),
        is_test_cluster=newest.is_test_cluster,
        bucket=bucket_info(of_brokers),
        observers=() if quorum is None else [node.controller_id for node in quorum.observers],
        may_describe_cluster=newest.HasField("own_problems"),
        hidden_topics=hidden_topics(newest),
    )


def _controller_addresses(
    quorums: Sequence[DescribeQuorumResponse], brokers: Sequence[DescribeClusterResponse]
) -> set[str]:
    """Returns where the controllers are. If no broker reaches one, their failed probes still tell."""
    if (quorum := newest_quorum(quorums)) is not None:
        return {address for node in quorum.nodes if (address := controller_info(node).address)}
    failures = (failure for report in link_map(brokers).recent(0) for failure in report.failures)
    return {failure.address for failure in failures if failure.target.is_controller}


async def _ask_controllers(addresses: Iterable[str]) -> list[DescribeQuorumResponse]:
    responses = await asyncio.gather(
        *(_response(ask_controller(address, CONTROLLER_RESPONSE_MS)) for address in addresses)
    )
    return [response for response in responses if response is not None]


async def _metadata(client: ClusterClient, newest: DescribeClusterResponse) -> MetadataResponse:
    """Returns all topics, if possible from the broker that has sent `newest`."""
    request = MetadataRequest(all_topics=True)
    source = next((broker for broker in newest.brokers if broker.broker_id == newest.broker_id), None)
    metadata: MetadataResponse | None = None
    if source is not None:
        stub = client.channels.stub(BrokerAddress(source.host, source.port))
        metadata = await _response(call(stub.GetMetadata, request, RESPONSE_MS))
    return metadata or await client.call_any("GetMetadata", request, 2 * RESPONSE_MS, attempt_ms=RESPONSE_MS)


def _ends_of_broken_links(links: LinkMap) -> set[Node]:
    """Returns nodes that are known to run, even if neither this command nor the active controller reaches them."""
    broken = links.all_broken_links(0)
    return {*broken, *(failure.target for failures in broken.values() for failure in failures)}


def _controller(
    node: QuorumNode, response: DescribeQuorumResponse | None, *, has_broken_link: bool = False
) -> NodeStatus:
    is_running = response is not None or node.reachable or has_broken_link
    # The leader counts no entry for a controller that was readmitted, until that has its vote back.
    seems_to_vote = has_broken_link or (node.reachable and node.log_end_index != 0)
    return NodeStatus(
        node=f"{CONTROLLER}-{node.controller_id}",
        role=CONTROLLER,
        node_id=node.controller_id,
        pid=None,
        address=controller_info(node).address,
        data_folder=None,
        log=None,
        process=RUNNING if is_running else UNREACHABLE,
        voter=seems_to_vote if response is None else response.voter,
    ).with_raft_state(node)


def _broker(broker: BrokerDescription, *, is_responding: bool, has_broken_link: bool = False) -> NodeStatus:
    is_running = is_responding or (_is_closed(broker) and (has_broken_link or not broker.fenced))
    process = SHUTTING_DOWN if broker.in_controlled_shutdown else RUNNING
    return NodeStatus(
        node=f"{BROKER}-{broker.broker_id}",
        role=BROKER,
        node_id=broker.broker_id,
        pid=None,
        address=str(BrokerAddress(broker.host, broker.port)),
        data_folder=None,
        log=None,
        process=process if is_running else UNREACHABLE,
        kafka_address=_kafka_address(broker),
    ).with_registration(broker)


def _is_closed(broker: BrokerDescription) -> bool:
    """Returns True if the broker accepts gRPC only from its own machine, which may not be this one."""
    return broker.host == _LOOPBACK and any(
        endpoint.host not in (_LOOPBACK, "localhost") for endpoint in broker.endpoints
    )


def _kafka_address(broker: BrokerDescription) -> str | None:
    """Returns the address for Kafka clients. If there are several, it is that of the listener KAFKA, or the first."""
    for endpoint in sorted(broker.endpoints, key=lambda endpoint: endpoint.name != KAFKA_LISTENER):
        if endpoint.name not in GRPC_LISTENERS:
            return str(BrokerAddress(endpoint.host, endpoint.port))
    return None


async def _response[Response](response: Awaitable[Response]) -> Response | None:
    """Returns None if the node does not respond."""
    try:
        return await response
    except KafkaError:
        return None
