"""Asks the nodes of a running cluster about its state, over gRPC.

It never changes anything. Nodes that do not respond in time are skipped.
"""

import threading
from collections.abc import Callable, Iterable, Sequence
from types import TracebackType
from typing import Final

import grpc

from ...base.real_time import is_wall_time_faked
from ...operations.status.cluster_status import active_controller, newest_quorum
from ...proto.broker_pb2 import (
    DescribeClusterRequest,
    DescribeClusterResponse,
    ListOffsetsRequest,
    ListOffsetsResponse,
    MetadataRequest,
    MetadataResponse,
    PartitionListOffsetsRequest,
    TopicDescription,
)
from ...proto.broker_pb2_grpc import BrokerStub
from ...proto.controller_pb2 import DescribeQuorumRequest, DescribeQuorumResponse
from ...proto.controller_pb2_grpc import ControllerStub
from ...transport.channels import observer_channel
from ...transport.node_network import TCP
from .layout import CONTROLLER, ClusterLayout, NodeSpec

CALL_SECONDS: Final = 2.0
LATEST_TIMESTAMP: Final = -1


def newest_cluster(responses: Iterable[DescribeClusterResponse]) -> DescribeClusterResponse | None:
    """Returns the response of the broker with the newest metadata."""
    return max(responses, key=lambda response: response.metadata_end_offset, default=None)


class ClusterObserver:
    """Asks the nodes of one cluster. It can be used from several threads."""

    def __init__(self, layout: ClusterLayout, is_running: Callable[[NodeSpec], bool]) -> None:
        self._layout = layout
        self._is_running = is_running
        self._channels: dict[str, grpc.Channel] = {}
        self._stubs: dict[str, tuple[grpc.Channel, BrokerStub]] = {}

    def __enter__(self) -> ClusterObserver:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Closes all connections."""
        for name in list(self._channels):
            self.forget(name)

    def forget(self, name: str) -> None:
        """Closes the connection to a node that goes down, so that a new one is made after its next start."""
        channel = self._channels.pop(name, None)
        if channel is not None:
            channel.close()

    def ask_broker(self, spec: NodeSpec, timeout_s: float = CALL_SECONDS) -> DescribeClusterResponse | None:
        """Returns the cluster as this broker sees it, or None if it does not respond."""
        call = self._broker(spec).DescribeCluster
        return _response(call, DescribeClusterRequest(), timeout_s)

    def ask_controller(self, spec: NodeSpec, timeout_s: float = CALL_SECONDS) -> DescribeQuorumResponse | None:
        """Returns the quorum as this controller sees it, or None if it does not respond."""
        call = ControllerStub(self._channel(spec)).DescribeQuorum
        return _response(call, DescribeQuorumRequest(), timeout_s)

    def cluster(self) -> DescribeClusterResponse | None:
        """Returns the cluster as the broker with the newest metadata sees it."""
        return newest_cluster(self.brokers())

    def brokers(self) -> list[DescribeClusterResponse]:
        """Returns the responses of all brokers that respond."""
        return _present(self.ask_broker(spec) for spec in self._running(self._layout.brokers))

    def controllers(self) -> dict[int, DescribeQuorumResponse]:
        """Returns the responses of all controllers that respond, by id."""
        responses = (self.ask_controller(spec) for spec in self._running(self._layout.controllers))
        return {response.controller_id: response for response in _present(responses)}

    def quorum(self) -> DescribeQuorumResponse | None:
        """Returns the quorum as the controller with the newest epoch sees it, preferably the active one."""
        return newest_quorum(self.controllers().values())

    def active_controller(self) -> str | None:
        """Returns the name of the active controller, or None."""
        return active_controller(self.quorum())

    def quorum_is_caught_up(self) -> bool:
        """Returns True if all controllers have the complete metadata log."""
        quorum = self.quorum()
        if quorum is None or len(quorum.nodes) < len(self._layout.controllers):
            return False
        return all(node.reachable and 0 <= node.lag <= 1 for node in quorum.nodes)

    def metadata(self, topics: Sequence[str] | None = None) -> MetadataResponse | None:
        """Returns topics, by default all, as the broker with the newest metadata sees them."""
        request = MetadataRequest(topics=topics or (), all_topics=topics is None)

        def ask(spec: NodeSpec) -> MetadataResponse | None:
            return _response(self._broker(spec).GetMetadata, request, CALL_SECONDS)

        responses = (ask(spec) for spec in self._running(self._layout.brokers))
        return max(_present(responses), key=lambda response: response.metadata_end_offset, default=None)

    def topic(self, name: str) -> TopicDescription | None:
        """Returns one topic, or None if no broker responds or knows it."""
        response = self.metadata([name])
        described = [topic for topic in response.topics if topic.name == name] if response else []
        return described[0] if described and described[0].error_code == 0 else None

    def high_watermarks(self, topic: TopicDescription) -> dict[int, int]:
        """Returns the high watermark of each partition whose leader responds."""
        watermarks: dict[int, int] = {}
        for leader_id in sorted({partition.leader_id for partition in topic.partitions if partition.leader_id >= 0}):
            spec = self._layout.node(leader_id)
            if not self._is_running(spec):
                continue
            request = ListOffsetsRequest(
                partitions=[
                    PartitionListOffsetsRequest(
                        topic=topic.name,
                        partition=partition.partition,
                        current_leader_epoch=-1,
                        timestamp=LATEST_TIMESTAMP,
                    )
                    for partition in topic.partitions
                    if partition.leader_id == leader_id
                ]
            )
            response = self._list_offsets(spec, request)
            if response is not None:
                watermarks.update({p.partition: p.offset for p in response.partitions if p.error_code == 0})
        return watermarks

    def _list_offsets(self, spec: NodeSpec, request: ListOffsetsRequest) -> ListOffsetsResponse | None:
        return _response(self._broker(spec).ListOffsets, request, CALL_SECONDS)

    def _running(self, specs: Iterable[NodeSpec]) -> list[NodeSpec]:
        return [spec for spec in specs if self._is_running(spec)]

    def _broker(self, spec: NodeSpec) -> BrokerStub:
        """Stubs are kept, because making one takes longer than a call."""
        channel = self._channel(spec)
        known = self._stubs.get(spec.name)
        if known is None or known[0] is not channel:
            known = self._stubs[spec.name] = channel, BrokerStub(channel)
        return known[1]

    def _channel(self, spec: NodeSpec) -> grpc.Channel:
        if spec.name not in self._channels:
            # A broker may ask for a login at its port, but not at the socket for other nodes.
            by_socket = spec.role == CONTROLLER or self._layout.asks_for_logins
            self._channels[spec.name] = observer_channel(spec.address, self._layout.network if by_socket else TCP)
        return self._channels[spec.name]


def _response[Request, T](
    method: grpc.UnaryUnaryMultiCallable[Request, T], request: Request, timeout_s: float
) -> T | None:
    try:
        if not is_wall_time_faked():
            return method(request, timeout=timeout_s)
        call = method.future(request)
        has_ended = threading.Event()
        call.add_done_callback(lambda _: has_ended.set())
        if has_ended.wait(timeout_s):
            return call.result()
        call.cancel()
        return None
    except grpc.RpcError:
        return None  # down, paused or starting: the caller asks others, or tries again
    except ValueError:
        return None  # the connection was closed because its node went down


def _present[T](responses: Iterable[T | None]) -> list[T]:
    return [response for response in responses if response is not None]
