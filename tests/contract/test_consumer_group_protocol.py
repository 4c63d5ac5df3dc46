"""KIP-848 with librdkafka: `group.protocol=consumer` against a real cluster of three brokers."""

import signal
import subprocess
import sys
import uuid
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic
from contract.confluent_consumers import Partition, PolledConsumer, shared_out
from harness.metadata_everywhere import wait_until_known_everywhere
from harness.waiting import WAIT_S, wait_for
from klamm.client import Admin
from klamm.deploy.local import LocalCluster

BROKER_CONFIG = {
    "group.consumer.session.timeout.ms": "6000",
    "group.consumer.min.session.timeout.ms": "1000",
    "group.consumer.heartbeat.interval.ms": "200",
    "group.consumer.min.heartbeat.interval.ms": "100",
    "offsets.topic.num.partitions": "5",
}


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(brokers=3, broker_config=BROKER_CONFIG) as running:
        yield running


class Topic:
    """A topic of its own for each test."""

    def __init__(self, cluster: LocalCluster, partitions: int, name: str | None = None) -> None:
        self.name = name or f"t-{uuid.uuid4().hex[:8]}"
        self.servers = cluster.kafka_bootstrap_servers
        self.admin = AdminClient({"bootstrap.servers": self.servers})
        self.admin.create_topics([NewTopic(self.name, partitions, 3)])[self.name].result()
        wait_until_known_everywhere(cluster)
        self.group = f"g-{self.name}"
        settings = {"enable.idempotence": True, "topic.metadata.refresh.interval.ms": 200}
        self.producer = Producer({"bootstrap.servers": self.servers} | settings)
        self.count = partitions

    @property
    def partitions(self) -> list[Partition]:
        return [(self.name, partition) for partition in range(self.count)]

    def produce(self, values: range) -> None:
        # A topic that has just grown: the producer must have heard of it.
        wait_for(lambda: len(self.producer.list_topics(self.name).topics[self.name].partitions) == self.count)
        for value in values:
            self.producer.produce(self.name, str(value).encode(), partition=value % self.count)
        assert self.producer.flush(WAIT_S) == 0

    def consumer(self, **config: object) -> PolledConsumer:
        """It commits only when it gives partitions up. librdkafka repeats a periodic commit that had to wait for
        the coordinator, even after a newer one, and then records are read twice."""
        return PolledConsumer(self.servers, self.group, [self.name], **{"auto_commit_interval_ms": 600_000, **config})

    def commit_beginning(self) -> None:
        """Then no member resets an offset. librdkafka 2.16 lets an unfinished reset override the committed offset if
        it gets the partition again."""
        offsets = ConsumerGroupTopicPartitions(self.group, [TopicPartition(*each, 0) for each in self.partitions])
        committed = self.admin.alter_consumer_group_offsets([offsets])[self.group].result()
        assert [each.error for each in committed.topic_partitions] == [None] * self.count


@pytest.mark.job("main-paths")
def test_members_come_and_go_and_a_topic_grows(cluster: LocalCluster) -> None:
    topic = Topic(cluster, 4)
    topic.produce(range(100))
    with ExitStack() as stack:
        first = stack.enter_context(topic.consumer(client_id="first"))
        wait_for(lambda: shared_out([first], topic.partitions))
        wait_for(lambda: len(first.values) == 100)
        second = topic.consumer(client_id="second")
        wait_for(lambda: shared_out([first, second], topic.partitions))
        third = stack.enter_context(topic.consumer(client_id="third"))
        wait_for(lambda: shared_out([first, second, third], topic.partitions))
        # A member that neither gives nor gets takes up the new epoch with its next heartbeat.
        wait_for(lambda: _described(topic).state.name == "STABLE")
        described = _described(topic)
        assert (described.type.name, described.partition_assignor) == ("CONSUMER", "uniform")
        assert sorted(member.client_id for member in described.members) == ["first", "second", "third"]
        listed = topic.admin.list_consumer_groups().result()
        assert (topic.group, "CONSUMER") in [(group.group_id, group.type.name) for group in listed.valid]
        topic.count = 6
        topic.admin.create_partitions([NewPartitions(topic.name, 6)])[topic.name].result()
        wait_until_known_everywhere(cluster)  # or the producer may ask one that knows four
        wait_for(lambda: shared_out([first, second, third], topic.partitions))
        second.close()
        wait_for(lambda: shared_out([first, third], topic.partitions))
        topic.produce(range(100, 200))
        wait_for(lambda: len(first.values | third.values | second.values) == 200)
    total = first.values + second.values + third.values
    assert max(total.values()) == 1  # what was committed when a partition moved was not read again
    wait_for(lambda: _is_empty(topic))
    topic.admin.delete_consumer_groups([topic.group])[topic.group].result()


def _described(topic: Topic) -> Any:
    return topic.admin.describe_consumer_groups([topic.group])[topic.group].result()


def _is_empty(topic: Topic) -> bool:
    return str(_described(topic).state.name) == "EMPTY"


def test_a_regular_expression_finds_topics_that_come_later(cluster: LocalCluster) -> None:
    prefix = f"re-{uuid.uuid4().hex[:8]}"
    first = Topic(cluster, 2, f"{prefix}.1")
    with PolledConsumer(first.servers, prefix, [f"^{prefix}\\..*"]) as consumer:
        wait_for(lambda: shared_out([consumer], first.partitions))
        second = Topic(cluster, 1, f"{prefix}.2")
        wait_for(lambda: shared_out([consumer], first.partitions + second.partitions))
        first.admin.delete_topics([first.name])[first.name].result()
        wait_for(lambda: shared_out([consumer], second.partitions))


def test_a_static_member_comes_back_without_a_rebalance(cluster: LocalCluster) -> None:
    topic = Topic(cluster, 4)
    with topic.consumer(group_instance_id="i1") as first:
        second = topic.consumer(group_instance_id="i2")
        wait_for(lambda: shared_out([first, second], topic.partitions))
        before = first.owned, second.owned
        second.close()
        with topic.consumer(group_instance_id="i2") as again:
            wait_for(lambda: (first.owned, again.owned) == before)
            assert first.revoked == [] or first.revoked == sorted(before[1])  # nothing after the first sharing out
            with topic.consumer(group_instance_id="i2") as usurper:
                wait_for(lambda: usurper.errors)
                assert "instance ID is still used" in usurper.errors[0]
            assert again.errors == []


_MEMBER = """
import sys
from confluent_kafka import Consumer
settings = {"bootstrap.servers": sys.argv[1], "group.id": sys.argv[2], "group.protocol": "consumer"}
consumer = Consumer(settings | dict(setting.split("=") for setting in sys.argv[4:]))
consumer.subscribe([sys.argv[3]])
while True:
    consumer.poll(0.05)
    if consumer.assignment():
        print("assigned", flush=True)
"""


def test_a_member_that_is_killed_is_missed_when_its_session_ends(cluster: LocalCluster) -> None:
    topic = Topic(cluster, 2)
    with topic.consumer() as survivor:
        wait_for(lambda: shared_out([survivor], topic.partitions))
        command = [sys.executable, "-c", _MEMBER, topic.servers, topic.group, topic.name]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as victim:
            assert victim.stdout is not None
            assert victim.stdout.readline() == "assigned\n"
            wait_for(lambda: len(survivor.owned) == 1)
            victim.send_signal(signal.SIGKILL)
        wait_for(lambda: shared_out([survivor], topic.partitions), timeout_s=40)  # sooner than a default session


def test_a_static_member_that_is_killed_is_replaced_by_its_next_process(cluster: LocalCluster) -> None:
    """Without that, the next process gets a fatal error until the session of the first one ends."""
    topic = Topic(cluster, 2)
    command = [sys.executable, "-c", _MEMBER, topic.servers, topic.group, topic.name, "group.instance.id=i"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as victim:
        assert victim.stdout is not None
        assert victim.stdout.readline() == "assigned\n"
        victim.send_signal(signal.SIGKILL)
    with topic.consumer(group_instance_id="i") as successor:
        wait_for(lambda: successor.errors or shared_out([successor], topic.partitions))
        assert successor.errors == []


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_topic_that_is_created_again_is_read_from_its_first_record(cluster: LocalCluster, protocol: str) -> None:
    topic = Topic(cluster, 1)
    topic.produce(range(10))
    with topic.consumer(group_protocol=protocol) as consumer:
        wait_for(lambda: len(consumer.values) == 10)
        topic.admin.delete_topics([topic.name])[topic.name].result()
        wait_until_known_everywhere(cluster)
        topic.produce(range(10, 40))  # this creates it again
        wait_for(lambda: str(39).encode() in consumer.values)
        assert len(consumer.values) == 40


def test_the_coordinator_is_killed_and_nothing_is_lost_or_doubled(cluster: LocalCluster) -> None:
    topic = Topic(cluster, 4)
    topic.commit_beginning()
    with topic.consumer() as first, topic.consumer() as second:
        wait_for(lambda: shared_out([first, second], topic.partitions))
        topic.produce(range(100))
        wait_for(lambda: len(first.values | second.values) == 100)
        described = topic.admin.describe_consumer_groups([topic.group])[topic.group].result()
        coordinator = described.coordinator.id
        cluster.kill(coordinator)
        topic.produce(range(100, 200))
        wait_for(lambda: len(first.values | second.values) == 200)
        with topic.consumer() as third:
            wait_for(lambda: shared_out([first, second, third], topic.partitions))
        cluster.start_node(coordinator)
        wait_for(lambda: shared_out([first, second], topic.partitions))
    assert max((first.values + second.values).values()) == 1


@pytest.mark.parametrize(("before", "after"), [("classic", "consumer"), ("consumer", "classic")])
def test_an_empty_group_takes_the_protocol_of_the_next_member_and_keeps_its_offsets(
    cluster: LocalCluster, before: str, after: str
) -> None:
    topic = Topic(cluster, 2)
    topic.produce(range(20))
    with topic.consumer(group_protocol=before) as consumer:
        wait_for(lambda: len(consumer.values) == 20)
    topic.produce(range(20, 30))
    with topic.consumer(group_protocol=after) as consumer:
        wait_for(lambda: len(consumer.values) == 10)
        assert consumer.values.keys() == {str(value).encode() for value in range(20, 30)}


@pytest.mark.parametrize("strategy", ["range", "cooperative-sticky"])
def test_a_group_rolls_over_to_the_new_protocol_and_back_while_records_arrive(
    cluster: LocalCluster, strategy: str
) -> None:
    topic = Topic(cluster, 6)
    topic.commit_beginning()
    classic = {
        "group_protocol": "classic",
        "partition_assignment_strategy": strategy,
        "heartbeat_interval_ms": 200,
    }
    produced = 0
    everybody = [topic.consumer(**classic) for _ in range(3)]
    with ExitStack() as stack:
        for one in everybody:
            stack.callback(one.close)
        members = [*everybody]
        wait_for(lambda: shared_out(members, topic.partitions))
        for config in ({}, classic):
            for place in range(3):
                members[place].close()
                topic.produce(range(produced, produced + 60))
                members[place] = topic.consumer(**config)
                stack.callback(members[place].close)
                everybody.append(members[place])
                topic.produce(range(produced + 60, produced + 120))
                produced += 120
                wait_for(lambda: shared_out(members, topic.partitions))
                # A classic member may still have to join again. If it is closed just then, librdkafka leaves the group
                # before it commits. Like Kafka's, the coordinator refuses that commit, and records are read twice.
                wait_for(lambda: _described(topic).state.name == "STABLE")
                if place == 1:
                    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
                        found = admin.describe_consumer_groups([topic.group])[topic.group].members
                    assert {member.protocol for member in found} == {"classic", "consumer"}
            described = _described(topic)
            assert described.type.name == ("CLASSIC" if config else "CONSUMER")
        wait_for(lambda: len(set().union(*(one.values for one in everybody))) == produced)
    total: Counter[bytes] = Counter()
    for one in everybody:
        total += one.values
        assert one.errors == []
    assert max(total.values()) == 1  # each member committed what it had read before it gave up a partition


def test_offsets_are_committed_by_hand_and_found_by_the_next(cluster: LocalCluster) -> None:
    topic = Topic(cluster, 1)
    topic.produce(range(5))
    settings = {
        "bootstrap.servers": topic.servers,
        "group.id": topic.group,
        "group.protocol": "consumer",
        "auto.offset.reset": "earliest",
        "enable.auto.commit": False,
    }
    for expected in (b"0", b"1", b"2"):
        consumer = Consumer(settings)
        consumer.subscribe([topic.name])
        message = wait_for(lambda consumer=consumer: consumer.poll(0.1))  # type: ignore[misc]
        assert message.value() == expected
        [committed] = consumer.commit(message, asynchronous=False)
        assert (committed.offset, committed.error) == (message.offset() + 1, None)
        consumer.close()
