"""The deletion of the oldest records while the cluster changes, against a fake cluster."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

import pytest
from harness.fake_broker import FakeCluster
from harness.fake_orders import cluster_with_orders
from klamm.client import Admin, Producer
from klamm.client.network.loop_thread import loop_thread
from klamm.client.record_range import END
from klamm.operations.trim import check_trimmable, plan_trim, trim
from klamm.proto.broker_pb2 import DeleteRecordsRequest, MetadataRequest
from klamm.proto.errors import KafkaError, TopicAuthorizationFailedError
from klamm.testing import wait_until


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with cluster_with_orders(partitions=2) as cluster:
        write(cluster)
        yield cluster


@pytest.fixture
def admin(cluster: FakeCluster) -> Iterator[Admin]:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        yield admin


def write(cluster: FakeCluster) -> None:
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for partition in (0, 0, 1):
            producer.send("orders", b"tea", partition=partition)


def starts(cluster: FakeCluster) -> list[int]:
    return [cluster.partition("orders", number).log_start_offset for number in (0, 1)]


def test_records_that_are_written_after_the_plan_stay(cluster: FakeCluster, admin: Admin) -> None:
    plan = plan_trim(admin, "orders", set(), END)
    write(cluster)
    trim(admin, plan)
    assert starts(cluster) == [2, 1]


def test_a_new_topic_with_the_same_name_keeps_its_records(cluster: FakeCluster, admin: Admin) -> None:
    plan = plan_trim(admin, "orders", set(), END)
    cluster.delete_topic("orders")
    cluster.create_topic("orders", 2)
    write(cluster)
    with pytest.raises(KafkaError, match="created again"):
        trim(admin, plan)
    assert starts(cluster) == [0, 0]


@pytest.mark.parametrize("is_killed", [False, True])
def test_a_deletion_follows_the_leader(cluster: FakeCluster, admin: Admin, is_killed: bool) -> None:
    old, other, new = (broker.broker_id for broker in cluster.brokers)
    assert [cluster.partition("orders", number).leader for number in (0, 1)] == [old, other]
    stale = loop_thread().run(cluster.brokers[1].GetMetadata(MetadataRequest(all_topics=True), None))
    for broker in cluster.brokers:
        broker.metadata_snapshot = stale
    cluster.move_leader("orders", 0, new)
    if is_killed:
        loop_thread().run(cluster.brokers[0].kill())
    with ThreadPoolExecutor() as pool:
        deleting = pool.submit(admin.delete_records, {("orders", 0): 2, ("orders", 1): 1})
        wait_until(lambda: starts(cluster) == [0, 1])
        for broker in cluster.brokers:
            broker.metadata_snapshot = None
        assert deleting.result() == {("orders", 0): 2, ("orders", 1): 1}
    asked = [
        one.partition for each in cluster.requests if type(each) is DeleteRecordsRequest for one in each.partitions
    ]
    assert starts(cluster) == [2, 1] and asked.count(1) == 1


def admin_with(policy: str, *, is_internal: bool = False) -> Mock:
    admin, entry = Mock(), Mock(value=policy)
    entry.name = "cleanup.policy"
    admin.describe_topics.return_value = [Mock(is_internal=is_internal)]
    admin.describe_configs.return_value = {"orders": [entry]}
    return admin


def test_the_check_refuses_what_the_brokers_refuse() -> None:
    check_trimmable(admin_with("compact,delete"), "orders")
    with pytest.raises(KafkaError, match="is compacted"):
        check_trimmable(admin_with("compact"), "orders")
    with pytest.raises(KafkaError, match="internal topic"):
        check_trimmable(admin_with("delete", is_internal=True), "orders")
    without_permission = admin_with("compact")
    without_permission.describe_configs.side_effect = TopicAuthorizationFailedError()
    check_trimmable(without_permission, "orders")
