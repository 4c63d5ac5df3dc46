"""Producers and groups of every client at work, and the check of what became of their records.

Tests start this load, do something to the cluster, and ask for progress in between. At the end `stop_and_check`
compares what the clients were told with what the cluster has.
"""

from collections import Counter
from types import TracebackType
from typing import Self

import pytest
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, TopicPartition
from confluent_kafka.admin import AdminClient
from contract.kafka_clients import create_topic, read_confluent
from contract.kafka_programs import (
    ConfluentConsuming,
    ConfluentProducing,
    Consuming,
    KafkaPythonConsuming,
    KafkaPythonProducing,
    KlammConsuming,
    KlammProducing,
    Producing,
)
from harness.waiting import WAIT_S
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.errors import WaitTimeoutError

PARTITIONS = 3
PROGRESS_BETWEEN_STEPS = 100
STALL_SECONDS_MAX = 60.0


class Load:
    """One producer and one group of each client, each with a topic of its own."""

    def __init__(self, cluster: LocalCluster) -> None:
        self.cluster = cluster
        kafka, grpc = cluster.kafka_bootstrap_servers, cluster.bootstrap_servers
        for topic in ("python", "confluent", "klamm"):
            create_topic(kafka, topic, PARTITIONS)
        self.producers: list[Producing] = [
            KafkaPythonProducing(kafka, "python"),
            ConfluentProducing(kafka, "confluent"),
            KlammProducing(grpc, "klamm"),
        ]
        self.groups: dict[tuple[str, str], list[Consuming]] = {
            ("python", "kafka-python"): [KafkaPythonConsuming(kafka, "python", "kafka-python") for _ in range(2)],
            ("confluent", "classic"): [ConfluentConsuming(kafka, "confluent", "classic") for _ in range(2)],
            ("confluent", "kip-848"): [ConfluentConsuming(kafka, "confluent", "kip-848", "consumer")],
            ("klamm", "klamm"): [KlammConsuming(grpc, "klamm", "klamm") for _ in range(2)],
        }
        self._begun: list[Producing | Consuming] = []

    def __enter__(self) -> Self:
        for program in (*self.producers, *self.members):
            program.__enter__()
            self._begun.append(program)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for program in reversed(self._begun):
            program.__exit__(kind, error, trace)

    @property
    def members(self) -> list[Consuming]:
        """The members of all groups."""
        return [member for members in self.groups.values() for member in members]

    def wait_for_knowledge(self, brokers: int) -> None:
        """Waits until every client knows all brokers."""
        programs = (*self.producers, *self.members)
        self.cluster.wait_until(
            lambda: all(program.knows_brokers(brokers) for program in programs),
            timeout_s=WAIT_S,
            what=f"every client to know of {brokers} brokers",
        )

    def counts(self) -> dict[str, int]:
        """How far each producer and each group has come.

        :raises BaseException: what ended one of the programs before its time
        """
        for program in (*self.producers, *self.members):
            program.raise_failure()
        return {
            **{f"the producer of {producer.topic}": producer.sent for producer in self.producers},
            **{
                f"group {group}": sum(member.given for member in members) for (_, group), members in self.groups.items()
            },
        }

    def wait_for_progress(self) -> None:
        """Waits until every producer has sent, and every group has received, this many more records.

        On a busy machine this may take long. However, none of them may stall.
        """
        goals = {name: count + PROGRESS_BETWEEN_STEPS for name, count in self.counts().items()}
        while behind := {name: count for name, count in self.counts().items() if count < goals[name]}:
            try:
                self.cluster.wait_until(
                    lambda behind=behind: all(self.counts()[name] > count for name, count in behind.items()),  # type: ignore[misc]
                    timeout_s=STALL_SECONDS_MAX,
                )
            except WaitTimeoutError:
                now = self.counts()
                still = [name for name, count in behind.items() if now[name] == count]
                pytest.fail(f"no progress in {STALL_SECONDS_MAX:g} s: {', '.join(still)}; all have come to {now}")

    def stop_and_check(self) -> None:
        """Ends the producers, lets the groups read the rest, and compares all with what the cluster has."""
        for producer in self.producers:
            producer.stop()
        self._wait_for_all()
        for member in self.members:
            member.stop()
        for producer in self.producers:
            self._check_records(producer)
        for (topic, group), members in self.groups.items():
            committed = committed_offsets(self.cluster, group, topic)
            for member in members:
                for partition, offset in member.committed.items():
                    assert committed[partition] >= offset, f"{group}: a committed offset of {topic} went back"

    def _wait_for_all(self) -> None:
        """Waits until every group has received every acknowledged record."""
        for (topic, group), members in self.groups.items():
            acked = {spot for producer in self.producers if producer.topic == topic for spot in producer.acked}
            self.cluster.wait_until(
                lambda acked=acked, members=members: acked <= set().union(*[set(m.seen) for m in members]),  # type: ignore[misc]
                timeout_s=WAIT_S,
                what=f"group {group} to be given all {len(acked)} records of {topic}",
            )

    def _check_records(self, producer: Producing) -> None:
        found = stored(self.cluster, producer.topic)
        assert {spot: found.get(spot) for spot in producer.acked} == producer.acked, "an acked record is lost"
        assert producer.acked_somewhere <= set(found.values()), "an acked record is lost"
        (most,) = Counter(found.values()).most_common(1)
        assert most[1] == 1, f"{most} in {producer.topic}: a record is there twice"
        assert set(found.values()) <= set(producer.acked.values()) | producer.acked_somewhere | producer.doubtful
        for partition in range(PARTITIONS):
            numbers = [int(value) for (number, _), value in sorted(found.items()) if number == partition]
            assert numbers == sorted(numbers), f"{producer.topic}-{partition}: records have changed their order"


def stored(cluster: LocalCluster, topic: str) -> dict[tuple[int, int], bytes]:
    """Everything in the topic, read without a group."""
    consumer = Consumer({"bootstrap.servers": cluster.kafka_bootstrap_servers, "group.id": "reader"})
    found = {}
    for number in range(PARTITIONS):
        first, end = consumer.get_watermark_offsets(TopicPartition(topic, number), timeout=WAIT_S)
        consumer.assign([TopicPartition(topic, number, first)])
        for message in read_confluent(consumer, end - first):
            found[number, message.offset()] = message.value() or b""
    consumer.close()
    return found


def committed_offsets(cluster: LocalCluster, group: str, topic: str) -> dict[int, int]:
    """What the group has committed, by partition."""
    admin = AdminClient({"bootstrap.servers": cluster.kafka_bootstrap_servers})
    asked = ConsumerGroupTopicPartitions(group, [TopicPartition(topic, number) for number in range(PARTITIONS)])
    found = admin.list_consumer_group_offsets([asked])[group].result(WAIT_S)
    return {partition.partition: partition.offset for partition in found.topic_partitions}
