"""Brokers check their bucket, and do nothing in one that is not the cluster's."""

import asyncio
from unittest.mock import patch

import pytest
from klamm.broker.bucket.bucket import Bucket
from klamm.broker.bucket.store import BucketError, MissingObjectError
from klamm.client import ConfigResource
from klamm.proto.errors import KafkaError
from klamm.proto.problems_pb2 import ProblemKind
from simulator.machine.bucket import SimulatedBucket
from simulator.worlds.cluster import BrokerNode
from simulator.worlds.tiered_topic import Tiered, with_topic


def fault_messages(it: Tiered) -> dict[int, str]:
    servers = [each.server for each in it.world.brokers.values() if each.serving and each.server]
    problems = [found for each in servers for found in each.components.replica_manager.partitions.problems.current()]
    return {each.broker_id: each.message for each in problems if each.kind == ProblemKind.BUCKET_UNAVAILABLE}


def bucket_of(node: BrokerNode) -> Bucket:
    assert node.server is not None and node.server.components.tiering is not None
    return node.server.components.tiering.bucket


def markers(it: Tiered) -> list[str]:
    return [key for key in it.world.bucket.objects if "/markers/" in key]


async def restart(it: Tiered, node: BrokerNode) -> None:
    node.kill()
    await asyncio.sleep(1)
    node.start()
    await it.world.until(lambda: node.serving, "the broker serves")
    await asyncio.sleep(10)


@pytest.mark.job("recovery")
def test_the_brokers_agree_on_one_marker_and_an_idle_cluster_puts_nothing() -> None:
    async def scenario(it: Tiered) -> None:
        for _ in range(300):
            assert not fault_messages(it)
            await asyncio.sleep(0.1)
        assert {bucket_of(each).marker for each in it.world.brokers.values()} == set(markers(it)) != set()
        puts = it.world.bucket.calls["put"]
        await asyncio.sleep(150)
        assert it.world.bucket.calls["put"] == puts

    with_topic(scenario)


@pytest.mark.parametrize("verb", ["put", "read", "list", "delete"])
@pytest.mark.job("recovery")
def test_a_broker_starts_without_a_permission_and_names_it(verb: str) -> None:
    def deny(kind: str, key: str) -> None:
        if kind == verb.replace("read", "get"):
            raise BucketError("denied")

    async def scenario(it: Tiered) -> None:
        await asyncio.sleep(5)
        with patch.object(it.world.bucket, "on_call", deny):
            await restart(it, it.world.brokers[1])
            assert f"cannot {verb}" in fault_messages(it)[1] and len(markers(it)) <= 2
        await asyncio.sleep(10)
        assert not fault_messages(it) and len(markers(it)) == 1

    with_topic(scenario, brokers=1)


@pytest.mark.parametrize(("fault", "value"), [("is_down", True), ("delay_s", 30)])
def test_an_outage_is_reported_within_ten_seconds_and_ends_by_itself(fault: str, value: object) -> None:
    async def scenario(it: Tiered) -> None:
        await asyncio.sleep(5)
        with patch.object(it.world.bucket, fault, value):
            await asyncio.sleep(10)
            assert fault_messages(it)
        await it.world.until(lambda: not fault_messages(it), "the problem ends")

    with_topic(scenario, brokers=1)


@pytest.mark.job("recovery")
def test_objects_that_cannot_be_read_are_reported_although_the_marker_can() -> None:
    def deny(kind: str, key: str) -> None:
        if kind == "get" and "/logs/" in key:
            raise BucketError("archived")

    async def scenario(it: Tiered) -> None:
        await it.write(30)
        with patch.object(it.world.bucket, "on_call", deny):
            with pytest.raises(BucketError):
                await bucket_of(it.leader_node).get(it.object_keys()[0])
            await asyncio.sleep(10)
            assert "archived" in fault_messages(it)[1]
        await it.world.until(lambda: not fault_messages(it), "the problem ends")

    with_topic(scenario, brokers=1)


def test_a_broker_with_another_bucket_leaves_it_alone_and_takes_no_object_for_missing() -> None:
    async def scenario(it: Tiered) -> None:
        await it.write(30)
        other, node = SimulatedBucket(), it.world.brokers[1]
        with patch("klamm.broker.bucket.bucket.open_store", lambda *_: other):
            await restart(it, node)
        bucket, key = bucket_of(node), it.object_keys()[0]
        for call in (bucket.get(key), bucket.put(key, b""), bucket.delete(key)):
            with pytest.raises(BucketError, match="marker") as raised:
                await call
            assert not isinstance(raised.value, MissingObjectError)
        assert fault_messages(it).keys() == {1} and other.calls.keys() == {"get"}

    with_topic(scenario)


@pytest.mark.job("recovery")
def test_an_emptied_bucket_is_an_outage_until_its_objects_are_back() -> None:
    async def scenario(it: Tiered) -> None:
        await it.write(30)
        key, objects = it.object_keys()[0], it.world.bucket.objects
        it.world.bucket.objects = {}
        with pytest.raises(BucketError, match="marker"):
            await bucket_of(it.leader_node).get(key)
        await it.write(30)
        assert fault_messages(it) and ProblemKind.BUCKET_DAMAGED not in it.problems() and not it.world.bucket.objects
        it.world.bucket.objects = objects
        await asyncio.sleep(30)
        assert not it.problems() and await it.read() == list(range(60))

    with_topic(scenario, brokers=1)


@pytest.mark.job("recovery")
def test_a_broker_without_a_bucket_is_reported_while_the_cluster_needs_one() -> None:
    async def scenario(it: Tiered) -> None:
        del it.world.broker_properties["remote.log.storage.url"]
        await restart(it, it.world.brokers[1])
        assert fault_messages(it).keys() == {1}
        await restart(it, it.world.brokers[2])
        assert fault_messages(it).keys() == {1, 2}
        await it.admin.delete_topics(["t"])
        await it.world.until(lambda: not fault_messages(it), "the problem ends")

    with_topic(scenario, brokers=2)


@pytest.mark.job("recovery")
def test_no_client_can_change_the_bucket() -> None:
    async def scenario(it: Tiered) -> None:
        settings = {"url": "file:///other", "endpoint": "https://other", "system.enable": "false", "allow.http": "true"}
        for name, value in (settings | {"credentials.location": "/a", "ssl.truststore.location": "/a"}).items():
            for broker in ("", "1"):
                with pytest.raises(KafkaError):
                    await it.admin.alter_configs(
                        [ConfigResource("broker", broker, {f"remote.log.storage.{name}": value})]
                    )

    with_topic(scenario, brokers=1)


@pytest.mark.job("recovery")
def test_a_bucket_that_its_first_put_creates_is_used() -> None:
    listing = SimulatedBucket.list

    def list_once_created(bucket: SimulatedBucket, prefix: str):
        if not bucket.objects:
            raise BucketError("404 NoSuchBucket")
        return listing(bucket, prefix)

    async def scenario(it: Tiered) -> None:
        await it.write(30)
        assert it.object_keys()
        assert not fault_messages(it)

    with patch.object(SimulatedBucket, "list", list_once_created):
        with_topic(scenario, brokers=1)


@pytest.mark.job("recovery")
def test_probes_do_not_pile_up_in_a_new_bucket_that_cannot_be_listed() -> None:
    async def scenario(it: Tiered) -> None:
        await asyncio.sleep(30)  # of simulated time
        assert "cannot list" in fault_messages(it)[1]
        assert len(markers(it)) == 1

    with patch.object(SimulatedBucket, "list", side_effect=BucketError("denied")):
        with_topic(scenario, brokers=1)
