"""Many groups, transactional ids and partitions are described with few requests, and as if each were asked alone."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest
from harness.fake_group_coordinator import GroupFault
from harness.fake_orders import cluster_with_orders
from klamm.client import Admin, Producer, TopicPartition
from klamm.client.admin.batching import BATCH_SIZE, ask_in_batches
from klamm.client.network.cluster_client import ClusterClient
from klamm.client.network.coordinator import CoordinatorClient
from klamm.proto import broker_pb2 as pb
from klamm.proto.errors import ErrorCode, GroupIdNotFoundError, InvalidRequestError

PARTITIONS = [TopicPartition("orders", number) for number in range(12)]


@pytest.fixture
def cluster():
    with cluster_with_orders(partitions=len(PARTITIONS)) as cluster:
        yield cluster


@pytest.fixture
def admin(cluster):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        yield admin


def test_names_that_a_broker_leaves_out_are_asked_again_and_keep_their_place():
    sizes = []

    async def ask(first, others):
        sizes.append(1 + len(others))
        return {number: -number for number in (first, *others) if number % 3 == first % 3}

    numbers = range(3 * BATCH_SIZE, 0, -1)
    results = asyncio.run(ask_in_batches([*numbers, 1], ask))
    assert list(results.items()) == [(number, -number) for number in numbers]
    assert max(sizes) == BATCH_SIZE
    assert len(sizes) < 12


def test_only_names_with_the_same_coordinator_are_asked_together():
    addresses = [
        pb.GroupCoordinatorAddress(group_id="first", broker_id=0),
        pb.GroupCoordinatorAddress(group_id="elsewhere", broker_id=1),
        pb.GroupCoordinatorAddress(group_id="refused", error_code=ErrorCode.GROUP_AUTHORIZATION_FAILED),
        pb.GroupCoordinatorAddress(group_id="beside", broker_id=0),
    ]
    brokers = AsyncMock(channels=Mock(redirects={}))
    brokers.call_any.return_value = pb.FindCoordinatorResponse(coordinators=addresses)
    client = CoordinatorClient(brokers, "first", others=["elsewhere", "refused", "beside"])
    asyncio.run(client.find())
    assert client.coordinated == ["first", "beside"]


def test_groups_are_described_together_even_after_a_failed_attempt(cluster, admin):
    names = ["c", "a", "b"]
    for name in names:
        admin.alter_consumer_group_offsets(name, {PARTITIONS[0]: 0})
    alone = [(name, admin.describe_consumer_groups([name])[name]) for name in names]
    cluster.groups.calls.clear()
    cluster.groups.faults.append(GroupFault("DescribeGroups", ErrorCode.NOT_COORDINATOR))
    assert list(admin.describe_consumer_groups(names).items()) == alone
    assert cluster.groups.calls == {"FindCoordinator": 2, "DescribeGroups": 2}
    with pytest.raises(GroupIdNotFoundError, match="'missing'"):
        admin.describe_consumer_groups(["a", "missing", "b"])


def test_offsets_that_a_coordinator_leaves_out_are_asked_for_again_and_refused_groups_are_skipped(cluster, admin):
    names = ["secret", "c", "a"]
    for number, name in enumerate(names):
        admin.alter_consumer_group_offsets(name, {PARTITIONS[0]: number})
    alone = [(name, admin.list_consumer_group_offsets(name)) for name in names[1:]]
    cluster.groups.faults.append(GroupFault("OffsetFetch", ErrorCode.GROUP_AUTHORIZATION_FAILED))
    assert list(admin.list_offsets_of_groups(names).items()) == alone


def test_a_refused_group_is_looked_up_only_once(cluster, admin, monkeypatch):
    """Each lookup is a line in the broker's audit trail."""
    admin.alter_consumer_group_offsets("open", {PARTITIONS[0]: 1})
    names = ["secret-1", "secret-2", "open", "secret-3"]
    call_any = ClusterClient.call_any
    refused = []

    async def refusing(client, name, request, *arguments, **options):
        response = await call_any(client, name, request, *arguments, **options)
        for coordinator in response.coordinators:
            if coordinator.group_id != "open":
                coordinator.error_code = ErrorCode.GROUP_AUTHORIZATION_FAILED
                refused.append(coordinator.group_id)
        return response

    monkeypatch.setattr(ClusterClient, "call_any", refusing)
    assert list(admin.list_offsets_of_groups(names)) == ["open"]
    assert refused == ["secret-1", "secret-2", "secret-3"]


def test_transactional_ids_are_described_together(cluster, admin):
    names = ["shop", "billing"]
    admin.fence_producers(names)
    alone = [(name, admin.describe_transactions([name])[name]) for name in names]
    cluster.transactions.calls.clear()
    assert list(admin.describe_transactions(names).items()) == alone
    assert cluster.transactions.calls == {"DescribeTransactions": 1}


@pytest.mark.parametrize("partitions_max", [len(PARTITIONS), 1])
def test_a_leader_is_asked_for_as_many_partitions_as_it_describes_at_once(cluster, admin, monkeypatch, partitions_max):
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for partition in PARTITIONS[::2]:
            producer.send("orders", b"tea", partition=partition.partition)
    alone = [(partition, admin.describe_producers([partition])[partition]) for partition in PARTITIONS]
    assert [len(producers) for _, producers in alone] == [1, 0] * 6
    call_broker = ClusterClient.call_broker
    leaders = []

    async def limited(client, broker_id, name, request, *arguments, **options):
        if len(request.partitions) > partitions_max:
            raise InvalidRequestError("too many producers; ask for fewer partitions")
        leaders.append(broker_id)
        return await call_broker(client, broker_id, name, request, *arguments, **options)

    monkeypatch.setattr(ClusterClient, "call_broker", limited)
    assert list(admin.describe_producers(PARTITIONS).items()) == alone
    assert len(set(leaders)) > 1
    assert len(leaders) == (len(PARTITIONS) if partitions_max == 1 else len(set(leaders)))
