"""The stored state of a share group when its coordinator or the leader of its partition is away."""

import pytest
from contract.kafka_clients import create_topic
from contract.share_consumers import accept, configure_group, decide, next_records, send, worker
from klamm.broker.coordination.keys import partition_of
from klamm.client import Admin, ConfigResource, GroupIdNotFoundError, NewTopic, ShareConsumer, ShareOffsets
from klamm.cluster.topic_names import OFFSETS_TOPIC
from klamm.deploy.local import LocalCluster

pytestmark = pytest.mark.job("queues")


def test_the_state_follows_a_killed_coordinator(plain_cluster: LocalCluster, three_servers: str, name: str) -> None:
    create_topic(three_servers, name)
    configure_group(three_servers, name, {"share.auto.offset.reset": "earliest", "share.acquire.mode": "record_limit"})
    send(three_servers, name, range(15))
    admin = Admin(bootstrap_servers=plain_cluster.bootstrap_servers)
    with admin, worker(three_servers, name, {"max.poll.records": 5}) as consumer:
        assert accept(consumer, 5) == list(range(5))
        number = partition_of(name, len(admin.describe_topics([OFFSETS_TOPIC])[0].partitions))
        coordinator = plain_cluster.wait_until(lambda: plain_cluster.leader_of(OFFSETS_TOPIC, number))
        # Locks outlive a coordinator, but not a leader.
        held = next_records(consumer) if coordinator != plain_cluster.leader_of(name) else []
        plain_cluster.kill(coordinator)
        try:
            done = decide(consumer, held) if held else []
            assert done + accept(consumer, 10 - len(done)) == list(range(5, 15))
            assert list(admin.list_share_group_offsets(name).values()) == [ShareOffsets(15, 15, lag=0)]
        finally:
            plain_cluster.start_node(coordinator)


def test_a_join_without_a_leader_skips_nothing(plain_cluster: LocalCluster, three_servers: str, name: str) -> None:
    with Admin(bootstrap_servers=plain_cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(name, replication_factor=1)])
        admin.alter_configs([ConfigResource("group", name, {"share.auto.offset.reset": "latest"})])
        send(three_servers, name, range(10))
        leader = plain_cluster.wait_until(lambda: plain_cluster.leader_of(name))
        plain_cluster.kill(leader)
        try:
            # librdkafka can hang in close() while it takes up its first assignment, so this member is the SDK's.
            with ShareConsumer(name, group_id=name, bootstrap_servers=plain_cluster.bootstrap_servers) as queue:

                def offsets() -> list[ShareOffsets]:
                    assert not queue.poll(50)
                    try:
                        return list(admin.list_share_group_offsets(name).values())
                    except GroupIdNotFoundError:
                        return []

                assert plain_cluster.wait_until(offsets) == [ShareOffsets(None)]
        finally:
            plain_cluster.start_node(leader)
    send(three_servers, name, range(10, 15), timestamp=1_000)
    with worker(three_servers, name) as consumer:
        assert accept(consumer, 5) == list(range(10, 15))
