"""What every node offers to standard tools: health checks, gRPC reflection, and a census on SIGUSR1. And leaders return
by themselves.
"""

import os
import re
import signal
from collections.abc import Iterator

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase
from harness.waiting import WAIT_S
from klamm.client import Admin, NewTopic
from klamm.deploy.local import LocalCluster

CENSUS = re.compile(r"census tasks=(\d+) blocks=(\d+) kinds=\S+:\d")


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    settings = {"leader.imbalance.check.interval.seconds": "1"}
    with LocalCluster(brokers=2, controllers=1, controller_config=settings, over_tcp=True) as cluster:
        yield cluster


def address_of(cluster: LocalCluster, name: str) -> str:
    return next(node.address for node in cluster.layout.nodes if node.name == name)


@pytest.mark.parametrize(
    ("node", "service", "method"),
    [
        ("broker-1", "klamm.v1.Broker", "Produce"),
        ("broker-2", "klamm.v1.Replication", "Replicate"),
        ("controller-1", "klamm.v1.Controller", "Submit"),
    ],
)
def test_reflection_and_health(cluster: LocalCluster, node: str, service: str, method: str) -> None:
    with grpc.insecure_channel(address_of(cluster, node)) as channel:
        descriptors = ProtoReflectionDescriptorDatabase(channel)
        assert {service, "grpc.health.v1.Health"} <= set(descriptors.get_services())
        file = descriptors.FindFileContainingSymbol(service)
        (found,) = [each for each in file.service if f"{file.package}.{each.name}" == service]
        assert method in {each.name for each in found.method}
        health = health_pb2_grpc.HealthStub(channel)
        for name in ("", service):
            response = health.Check(health_pb2.HealthCheckRequest(service=name), timeout=WAIT_S)
            assert response.status == health_pb2.HealthCheckResponse.SERVING


@pytest.mark.parametrize("node", ["broker-1", "controller-1"])
def test_a_node_that_is_asked_counts_its_tasks_and_objects(cluster: LocalCluster, node: str) -> None:
    pid = cluster.pid_of(node)
    assert pid is not None
    os.kill(pid, signal.SIGUSR1)
    log = cluster.layout.node(node).log_path
    tasks, blocks = cluster.wait_until(lambda: CENSUS.search(log.read_text()), what="a census").groups()
    assert int(tasks) > 1 and int(blocks) > 10_000
    assert cluster.pid_of(node) == pid and cluster.is_running(node)


def test_a_preferred_leader_that_is_back_leads_again(cluster: LocalCluster) -> None:
    admin = Admin(bootstrap_servers=cluster.bootstrap_servers)
    admin.create_topics([NewTopic("balanced", replica_assignments={0: [1, 2]})])
    admin.close()
    cluster.wait_until(lambda: cluster.leader_of("balanced", 0) == 1)
    cluster.kill(1)
    cluster.wait_until(lambda: cluster.leader_of("balanced", 0) == 2)
    cluster.restart(1)
    cluster.wait_until(lambda: cluster.leader_of("balanced", 0) == 1)
