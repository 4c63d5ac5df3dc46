"""Admin clients without a cluster, for tests of operations and of the commands that call them."""

from collections.abc import Mapping
from contextlib import AbstractContextManager
from uuid import UUID

import pytest
from klamm.cli.terminal import output
from klamm.client.structs import BrokerInfo, ClusterInfo, ConfigResource, LogDirInfo, PartitionInfo, TopicInfo
from klamm.proto.errors import KafkaError, KafkaTimeoutError
from klamm.proto.identifiers import TopicPartition


class FakeAdmin(AbstractContextManager["FakeAdmin"]):
    """The base of fakes that a command opens and closes."""

    def __exit__(self, *_: object) -> None:
        pass


def connect_commands_to(admin: object, monkeypatch: pytest.MonkeyPatch) -> None:
    """Makes every `klamm` command use this admin client."""
    monkeypatch.setattr(output, "_connect", lambda servers: (admin, servers))


def broker_info(broker_id: int, *, fenced: bool = False, worker_of: int | None = None) -> BrokerInfo:
    return BrokerInfo(broker_id, "", 0, None, 0, fenced, False, {}, worker_of=worker_of)


def partition_info(
    number: int = 0,
    *,
    leader: int | None = 1,
    replicas: tuple[int, ...] = (1, 2, 3),
    isr: tuple[int, ...] = (1, 2, 3),
    eligible: tuple[int, ...] = (),
) -> PartitionInfo:
    """Returns a partition of the topic `orders`."""
    return PartitionInfo("orders", number, leader, 0, replicas, isr, (), 0, (), (), eligible)


def topic_info(*partitions: PartitionInfo) -> TopicInfo:
    return TopicInfo(partitions[0].topic, UUID(int=1), False, partitions)


class MovingAdmin(FakeAdmin):
    """Brokers 1 to 3, and a topic whose replicas are all on the first. A move ends at the second poll."""

    def __init__(self, count: int = 6) -> None:
        self.partitions = {n: PartitionInfo("t", n, 1, 0, (1,), (1,), (), 0, (), (), ()) for n in range(count)}
        self.polls: dict[int, int] = {}
        self.moving_most = 0
        self.configs: dict[str, dict[str, str]] = {}
        self.rates_seen: set[str | None] = set()
        self.interrupt_after: int | None = None
        self.cancel = False
        self.refusals: list[KafkaError] = []  # of attempts to remove a throttle
        self.size_of_first = 1_000_000
        self.hanging = False
        self.down: set[int] = set()
        self.unregistered: list[int] = []

    def describe_cluster(self) -> ClusterInfo:
        return ClusterInfo("id", 1, tuple(broker_info(n, fenced=n in self.down) for n in (1, 2, 3)), None, 0)

    def describe_log_dirs(self) -> dict[int, list[LogDirInfo]]:
        if self.hanging:
            raise KafkaTimeoutError("broker 2 does not answer")
        sizes = {TopicPartition("t", n): 1_000_000 if n else self.size_of_first for n in self.partitions}
        return {1: [LogDirInfo("/data", None, None, sizes)]}

    def describe_topics(self) -> list[TopicInfo]:
        for number, partition in self.partitions.items():
            if partition.adding_replicas:
                self.polls[number] = self.polls.get(number, 0) + 1
                if self.polls[number] == 2:
                    kept = tuple(broker for broker in partition.replicas if broker not in partition.removing_replicas)
                    replicas = (1,) if self.cancel else kept
                    self.partitions[number] = partition._replace(
                        replicas=replicas, adding_replicas=(), removing_replicas=()
                    )
        return [TopicInfo("t", UUID(int=1), False, tuple(self.partitions.values()))]

    def alter_partition_reassignments(self, moves: Mapping[tuple[str, int], list[int]]) -> None:
        if self.interrupt_after is not None:
            self.interrupt_after -= 1
            if self.interrupt_after < 0:
                raise KeyboardInterrupt
        self.rates_seen.add(self.configs.get("2", {}).get("follower.replication.throttled.rate"))
        for (_, number), replicas in moves.items():
            old = self.partitions[number].replicas
            self.partitions[number] = self.partitions[number]._replace(
                replicas=(*replicas, *old), adding_replicas=tuple(replicas), removing_replicas=old
            )
        moving = sum(bool(partition.adding_replicas) for partition in self.partitions.values())
        self.moving_most = max(self.moving_most, moving)

    def unregister_broker(self, broker: int) -> None:
        assert not any(self.configs.values())
        self.unregistered.append(broker)

    def alter_configs(self, resources: list[ConfigResource]) -> None:
        if self.refusals and None in resources[0].configs.values():
            raise self.refusals.pop(0)
        for resource in resources:
            settings = {**self.configs.get(resource.name, {}), **resource.configs}
            self.configs[resource.name] = {key: value for key, value in settings.items() if value is not None}

    def on(self, broker: int) -> int:
        return sum(broker in partition.replicas for partition in self.partitions.values())
