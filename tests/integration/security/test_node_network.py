"""On one machine, nobody but its user can pose as a node, and what clients can reach serves no nodes."""

import socket
from collections.abc import Iterator

import grpc
import pytest
from klamm.deploy.local import LocalCluster
from klamm.proto.controller_pb2 import BrokerHeartbeat
from klamm.proto.controller_pb2_grpc import ControllerStub
from klamm.proto.forwarding_pb2 import ForwardedRequest, ForwardingFrame
from klamm.proto.forwarding_pb2_grpc import ForwardingStub
from klamm.proto.replication_pb2 import ReplicaFetchRequest
from klamm.proto.replication_pb2_grpc import ReplicationStub


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(brokers=2, controllers=1) as started:
        yield started


def test_an_outsider_at_the_port_for_clients_cannot_follow_a_leader_or_end_transactions(cluster: LocalCluster) -> None:
    with grpc.insecure_channel(cluster.layout.node(1).address) as channel:
        follower = ReplicationStub(channel).Replicate(iter([ReplicaFetchRequest(broker_id=2, broker_epoch=2**40)]))
        with pytest.raises(grpc.RpcError) as refused:
            next(follower)
        assert refused.value.code() is grpc.StatusCode.UNIMPLEMENTED
        markers = ForwardedRequest(number=1, write_markers={}).SerializeToString()
        with pytest.raises(grpc.RpcError) as refused:
            next(ForwardingStub(channel).Forward(iter([ForwardingFrame(messages=[markers])])))
        assert refused.value.code() is grpc.StatusCode.UNIMPLEMENTED


@pytest.mark.hole("2-outsider-at-controller")
def test_an_outsider_reaches_no_controller(cluster: LocalCluster) -> None:
    spec = cluster.layout.node("controller-1")
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((spec.host, spec.port)).close()
    folder = cluster.layout.network.socket_dir
    assert folder is not None
    assert folder.stat().st_mode & 0o777 == 0o700
    # The same call by the user of the nodes arrives.
    with grpc.insecure_channel(cluster.layout.network.target(spec.address)) as channel:
        response = next(ControllerStub(channel).BrokerSession(iter([BrokerHeartbeat(broker_id=9, broker_epoch=1)])))
        assert response.error_code
