"""Members of share groups with confluent-kafka's ShareConsumer, and what the tools for all groups make of them."""

import re
from collections.abc import Iterator
from contextlib import closing

import pytest
from confluent_kafka import ShareConsumer
from contract.share_consumers import accept, send, worker
from klamm.client import Admin, Producer
from klamm.proto.errors import NonEmptyGroupError
from klamm.testing import Kit

pytestmark = pytest.mark.job("queues")


@pytest.fixture
def admin(klamm: Kit) -> Iterator[Admin]:
    with Admin(bootstrap_servers=klamm.grpc_bootstrap_servers) as admin:
        yield admin


def member(klamm: Kit, name: str, client_id: str) -> closing[ShareConsumer]:
    consumer = ShareConsumer({"bootstrap.servers": klamm.bootstrap_servers, "group.id": name, "client.id": client_id})
    consumer.subscribe([name])
    return closing(consumer)


def partition_counts(admin: Admin, name: str) -> dict[str, int]:
    """By client id."""
    if name not in {each.group_id for each in admin.list_share_groups()}:
        return {}
    return {each.client_id: len(each.assignment) for each in admin.describe_share_groups([name])[name].members}


def test_members_share_the_partitions_of_a_topic_that_comes_later_and_grows(
    klamm: Kit, admin: Admin, name: str
) -> None:
    values: set[bytes | None] = set()

    def send(value: bytes, partition: int) -> None:
        with Producer(bootstrap_servers=klamm.grpc_bootstrap_servers) as producer:
            producer.send(name, value, partition=partition).get()

    def wait_for(counts: dict[str, int], records: int, *members: ShareConsumer) -> None:
        def is_reached() -> bool:
            values.update(message.value() for each in members for message in each.poll(0.02))
            return partition_counts(admin, name) == counts and len(values) == records

        klamm.wait_until(is_reached, what=f"the assignment {counts} and {records} records")

    with member(klamm, name, "a") as first:
        wait_for({"a": 0}, 0, first)
        klamm.topic(name, partitions=1)
        send(b"early", 0)
        with member(klamm, name, "b") as second:
            wait_for({"a": 1, "b": 1}, 1, first, second)
            admin.create_partitions({name: 4})
            send(b"added", 3)
            wait_for({"a": 2, "b": 2}, 2, first, second)
        wait_for({"a": 4}, 2, first)
        with pytest.raises(NonEmptyGroupError):
            admin.delete_share_groups([name])
    wait_for({}, 2)
    admin.delete_share_groups([name])


def test_an_evicted_member_joins_again_and_a_healthy_one_outlasts_moved_time(
    klamm: Kit, admin: Admin, name: str
) -> None:
    klamm.topic(name, partitions=1)
    with member(klamm, name, "a") as consumer:

        def is_member() -> bool:
            consumer.poll(0.02)
            return partition_counts(admin, name) == {"a": 1}

        def was_removed() -> bool:
            return any(each.error == "UNKNOWN_MEMBER_ID" for each in klamm.requests("ShareGroupHeartbeat", group=name))

        klamm.wait_until(is_member)
        klamm.time.advance(minutes=5)
        assert not was_removed()
        assert partition_counts(admin, name) == {"a": 1}
        klamm.group(name).evict()
        klamm.wait_until(is_member)
        assert was_removed()


@pytest.mark.hole("aliases-before-partitions", "topic-of-alias")
def test_librdkafka_knows_its_topic_when_it_gets_its_first_partitions(
    klamm: Kit, admin: Admin, name: str, capfd: pytest.CaptureFixture[str]
) -> None:
    klamm.topic(name, partitions=1)
    with closing(worker(klamm.bootstrap_servers, name, {"debug": "cgrp"})) as consumer:
        klamm.wait_until(lambda: bool(partition_counts(admin, name)))
        send(klamm.bootstrap_servers, name, [1])
        assert accept(consumer, 1) == [1]
    log = capfd.readouterr().err
    (assigned,) = set(re.findall(rf'new target assignment "{re.escape(name)}\((\S+?)\)', log))
    looked_up = re.findall(r"not found for the assigned topic id: (\S+?)\.", log)
    assert looked_up
    assert assigned not in looked_up
