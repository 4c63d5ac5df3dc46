"""Asks the nodes of a cluster on any machines about its state, starting with its bootstrap servers.

Every broker and controller is asked directly. This reveals a broker that the others see, but that clients cannot reach
at its advertised address. Controllers are often closed to clients; then the active one reports on the others. It also
reports on brokers that accept Klamm's clients only from their own machine.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from typing import TYPE_CHECKING, Final, TypeVar

from ....proto.broker_pb2 import DescribeClusterRequest, DescribeClusterResponse, MetadataRequest
from ....proto.errors import KafkaError
from ....proto.identifiers import GRPC_LISTENERS
from ...config import admin_config
from ...network.cluster_client import ClusterClient
from ...network.loop_thread import loop_thread
from ...network.metadata_cache import bucket_info
from ...network.problems import problem_list
from ...network.quorum import ask_controller
from ...network.transport import call
from ...structs import BrokerAddress
from .cluster_status import (
    BROKER,
    CONTROLLER,
    RUNNING,
    SHUTTING_DOWN,
    UNREACHABLE,
    ClusterStatus,
    NodeStatus,
    cluster_status,
)

if TYPE_CHECKING:
    from ....proto.broker_pb2 import BrokerDescription
    from ....proto.controller_pb2 import DescribeQuorumResponse, QuorumNode

RESPONSE_MS: Final = 3000
CONTROLLER_RESPONSE_MS: Final = 1000
KAFKA_LISTENER: Final = "KAFKA"
_LOOPBACK: Final = "127.0.0.1"

Response = TypeVar("Response")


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

    responses = await asyncio.gather(*map(ask_broker, first.brokers))
    newest = max((first, *filter(None, responses)), key=lambda response: response.metadata_end_offset)
    responding = {response.broker_id for response in responses if response is not None}
    request = MetadataRequest(all_topics=True)
    brokers = sorted(newest.brokers, key=lambda broker: broker.broker_id)
    source = next((b for b in brokers if b.broker_id == newest.broker_id), None)
    metadata = None
    if source is not None:
        stub = client.channels.stub(BrokerAddress(source.host, source.port))
        metadata = await _response(call(stub.GetMetadata, request, RESPONSE_MS))
    if metadata is None:
        metadata = await client.call_any("GetMetadata", request, 2 * RESPONSE_MS, attempt_ms=RESPONSE_MS)
    quorum = newest.quorum if newest.HasField("quorum") else None
    members = () if quorum is None else quorum.nodes
    of_controllers = await asyncio.gather(
        *(_response(ask_controller(_address(node), CONTROLLER_RESPONSE_MS)) for node in members)
    )
    controllers = map(_controller, members, of_controllers)
    return cluster_status(
        (*controllers, *(_broker(broker, is_responding=broker.broker_id in responding) for broker in brokers)),
        quorum,
        metadata,
        cluster_id=newest.cluster_id,
        bootstrap_servers=bootstrap_servers,
        kafka_bootstrap_servers=",".join(filter(None, map(_kafka_address, brokers))),
        reported=problem_list(quorum, filter(None, (first, *responses)), filter(None, of_controllers)),
        is_test_cluster=newest.is_test_cluster,
        bucket=bucket_info(filter(None, (first, *responses))),
        observers=() if quorum is None else [node.controller_id for node in quorum.observers],
        may_describe_cluster=newest.HasField("own_problems"),
    )


def _address(node: QuorumNode) -> str:
    return str(BrokerAddress(node.host, node.port))


def _controller(node: QuorumNode, response: DescribeQuorumResponse | None) -> NodeStatus:
    is_running = response is not None or node.reachable
    # The leader counts no entry for a controller that was readmitted, until that has its vote back.
    seems_to_vote = node.reachable and node.log_end_index != 0
    return NodeStatus(
        node=f"{CONTROLLER}-{node.controller_id}",
        role=CONTROLLER,
        node_id=node.controller_id,
        pid=None,
        address=_address(node),
        data_folder=None,
        log=None,
        process=RUNNING if is_running else UNREACHABLE,
        voter=seems_to_vote if response is None else response.voter,
    ).with_raft_state(node)


def _broker(broker: BrokerDescription, *, is_responding: bool) -> NodeStatus:
    process = SHUTTING_DOWN if broker.in_controlled_shutdown else RUNNING
    return NodeStatus(
        node=f"{BROKER}-{broker.broker_id}",
        role=BROKER,
        node_id=broker.broker_id,
        pid=None,
        address=str(BrokerAddress(broker.host, broker.port)),
        data_folder=None,
        log=None,
        process=process if is_responding or (_is_closed(broker) and not broker.fenced) else UNREACHABLE,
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


async def _response(response: Awaitable[Response]) -> Response | None:
    """Returns None if the node does not respond."""
    try:
        return await response
    except KafkaError:
        return None
