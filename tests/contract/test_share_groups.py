"""confluent-kafka's share consumer, above all where Apache Kafka would skip, repeat or hold up its records."""

from collections import Counter

import pytest
from confluent_kafka import AcknowledgeType, ShareConsumer
from contract.kafka_clients import create_topic
from contract.share_consumers import accept, configure_group, decide, next_records, number_of, send, worker
from harness.waiting import WAIT_S, wait_for
from klamm.client.admin import Admin
from klamm.deploy.local import LocalCluster
from klamm.proto.errors import GroupIdNotFoundError

pytestmark = pytest.mark.job("queues")


def queue(servers: str, name: str, count: int, settings: dict[str, str] | None = None) -> None:
    """A topic with one batch, and a group that will begin there."""
    create_topic(servers, name)
    configure_group(servers, name, {"share.auto.offset.reset": "earliest", **(settings or {})})
    send(servers, name, range(count))


def wait_until_joined(cluster: LocalCluster, consumer: ShareConsumer, name: str) -> None:
    def has_partitions() -> bool:
        assert not consumer.poll(0.01)
        try:
            return bool(admin.list_share_group_offsets(name))
        except GroupIdNotFoundError:
            return False

    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        wait_for(has_partitions)


def test_no_record_is_skipped_from_the_join_on_nor_while_the_only_worker_is_away(
    cluster: LocalCluster, servers: str, name: str
) -> None:
    """A broker alone needs no setting for it. Without an assignment at the join, the worker would wait 15 s."""
    create_topic(servers, name, 2)
    configure_group(servers, name, {"share.heartbeat.interval.ms": "15000", "share.auto.offset.reset": "latest"})
    send(servers, name, [0])
    with worker(servers, name) as first:
        wait_until_joined(cluster, first, name)
        # Partition 0 stays quiet. And librdkafka's close() hangs if it meets an assignment that is still on its way.
        send(servers, name, [100], partition=1)
        assert accept(first, 1) == [100]
    send(servers, name, range(1, 11))
    with worker(servers, name) as second:
        assert accept(second, 10) == list(range(1, 11))


def test_a_bad_record_takes_no_good_one_along(three_servers: str, name: str) -> None:
    """The worker fails at the bad record, and so releases all that it has. It has only one more attempt."""
    queue(three_servers, name, 20, {"share.delivery.count.limit": "2"})
    seen: Counter[int] = Counter()
    done: list[int] = []
    with worker(three_servers, name) as consumer:
        while len(done) < 19 or seen[10] < 2:
            messages = next_records(consumer)
            seen.update(numbers := [number_of(message) for message in messages])
            if 10 in numbers:
                decide(consumer, messages, AcknowledgeType.RELEASE)
            else:
                done += decide(consumer, messages)
        send(three_servers, name, [20])
        assert accept(consumer, 1) == [20]
    assert (sorted(done), set(seen.values())) == ([*range(10), *range(11, 20)], {2})


def test_a_group_can_keep_a_worker_from_taking_a_whole_batch(three_servers: str, name: str) -> None:
    queue(three_servers, name, 2000, {"share.acquire.mode": "record_limit"})
    few = {"max.poll.records": 3, "check.crcs": True}
    with worker(three_servers, name, few) as one, worker(three_servers, name, few) as other:
        taken = [(consumer, next_records(consumer)) for consumer in (one, other)]
        assert [decide(*each) for each in taken] == [[0, 1, 2], [3, 4, 5]]


@pytest.mark.job("main-paths")
def test_a_released_record_pauses_while_others_go_on(three_servers: str, name: str) -> None:
    queue(three_servers, name, 1, {"share.retry.backoff.ms": "20"})
    with worker(three_servers, name) as consumer:
        decide(consumer, next_records(consumer), AcknowledgeType.RELEASE)
        (again,) = next_records(consumer)
        assert again.delivery_count() == 2
        configure_group(three_servers, name, {"share.retry.backoff.ms": "3600000"})
        decide(consumer, [again], AcknowledgeType.RELEASE)
        send(three_servers, name, [1])
        assert accept(consumer, 1) == [1]


def test_a_slow_record_does_not_stop_its_partition_and_comes_again_when_its_worker_has_gone(
    three_servers: str, name: str
) -> None:
    queue(three_servers, name, 1, {"share.partition.max.record.locks": "100", "share.record.lock.duration.ms": "60000"})
    with worker(three_servers, name) as quick:
        with worker(three_servers, name) as slow:
            assert len(next_records(slow)) == 1
            send(three_servers, name, range(1, 1000))
            assert accept(quick, 999) == list(range(1, 1000))
        assert accept(quick, 1) == [0]


def test_accepts_outlive_a_killed_leader(plain_cluster: LocalCluster, three_servers: str, name: str) -> None:
    queue(three_servers, name, 10, {"share.acquire.mode": "record_limit"})
    leader = plain_cluster.wait_until(lambda: plain_cluster.leader_of(name))
    with worker(three_servers, name, {"max.poll.records": 4}) as consumer:
        assert accept(consumer, 4) == [0, 1, 2, 3]
        held = next_records(consumer)
        plain_cluster.kill(leader)
        try:
            for message in held:
                consumer.acknowledge(message, AcknowledgeType.ACCEPT)
            assert None not in consumer.commit_sync(WAIT_S).values()
            assert accept(consumer, 6) == [4, 5, 6, 7, 8, 9]
        finally:
            plain_cluster.start_node(leader)
