"""`klamm rebalance`, `broker replace`, `broker drain` and `partitions reassign`: the plan, a few moves at a time, and
what is left after an interrupt.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from uuid import UUID

import pytest
import typer
from klamm.client.structs import BrokerInfo, ConfigResource, LogDirInfo, PartitionInfo, TopicInfo
from klamm.deploy.cli import moves, partitions
from klamm.deploy.cli import rebalance as command
from klamm.deploy.cli.move_plan import Plan, size_text
from klamm.deploy.cli.partitions import reassign, replace_broker
from klamm.deploy.cli.rebalance import Wanted, rebalance
from klamm.deploy.cli.throttle import parse_rate
from klamm.proto.errors import (
    ClusterAuthorizationFailedError,
    KafkaError,
    KafkaTimeoutError,
    NotControllerError,
    UnknownTopicOrPartitionError,
)
from klamm.proto.identifiers import TopicPartition


class Cluster:
    """Brokers 1 to 3, and a topic whose replicas are all on the first. A move ends at the second look at it."""

    def __init__(self, count: int = 6) -> None:
        self.partitions = {n: PartitionInfo("t", n, 1, 0, (1,), (1,), (), 0, (), (), ()) for n in range(count)}
        self.looks: dict[int, int] = {}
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

    def describe_cluster(self) -> Any:
        return type("Info", (), {"brokers": [self._broker(n) for n in (1, 2, 3)]})

    def _broker(self, number: int) -> BrokerInfo:
        return BrokerInfo(number, "", 0, None, 0, number in self.down, False, {})

    def describe_log_dirs(self) -> dict[int, LogDirInfo]:
        if self.hanging:
            raise KafkaTimeoutError("broker 2 does not answer")
        sizes = {TopicPartition("t", n): 1_000_000 if n else self.size_of_first for n in self.partitions}
        return {1: LogDirInfo("/data", None, None, sizes)}

    def describe_topics(self) -> list[TopicInfo]:
        for number, partition in self.partitions.items():
            if partition.adding_replicas:
                self.looks[number] = self.looks.get(number, 0) + 1
                if self.looks[number] == 2:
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


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Cluster:
    cluster = Cluster()

    @contextmanager
    def connected(_: str | None) -> Iterator[Cluster]:
        yield cluster

    for module in (command, partitions):
        monkeypatch.setattr(module, "connected_admin", connected)
    monkeypatch.setattr(moves, "_POLL_SECONDS", 0)
    return cluster


def test_the_plan_names_the_bytes_and_changes_nothing(cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    rebalance(None, Wanted(), False, 5, None, False)
    shown = capsys.readouterr().out
    assert "4 partitions would change, and 4.00 MB be copied." in shown
    assert "6 -> 2" in shown and "0 B -> 2.00 MB" in shown
    rebalance(None, Wanted(), False, 5, None, True)
    moves = json.loads(capsys.readouterr().out)["partitions"]
    assert [move["copied_bytes"] for move in moves] == [1_000_000] * 4
    assert cluster.on(1) == 6


def test_a_few_partitions_move_at_a_time_and_are_throttled(
    cluster: Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    rebalance(None, Wanted(), True, 2, 50_000_000, False)
    assert [cluster.on(broker) for broker in (1, 2, 3)] == [2, 2, 2]
    assert cluster.moving_most == 2
    assert cluster.rates_seen == {"50000000"}
    assert not any(cluster.configs.values())
    printed = capsys.readouterr()
    assert printed.err.startswith("4 partitions left to move, 4.00 MB to copy\n")
    assert printed.out.endswith("All replicas are in place.\n")
    rebalance(None, Wanted(), True, 2, None, False)
    assert capsys.readouterr().out == "Nothing has to move.\n"


def test_after_an_interrupt_the_throttles_are_gone_and_a_second_run_goes_on(
    cluster: Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    cluster.interrupt_after = 1
    with pytest.raises(typer.Exit) as ended:
        rebalance(None, Wanted(drain=1), True, 2, 1_000, False)
    assert ended.value.exit_code == 130
    assert "klamm partitions cancel" in capsys.readouterr().err
    assert not any(cluster.configs.values())
    assert cluster.on(1) > 0
    cluster.interrupt_after = None
    rebalance(None, Wanted(drain=1), True, 2, 1_000, False)
    assert [cluster.on(broker) for broker in (1, 2, 3)] == [0, 3, 3]


def test_the_throttle_of_a_killed_run_is_removed_even_if_nothing_is_left_to_move(cluster: Cluster) -> None:
    rebalance(None, Wanted(), True, 5, None, False)
    cluster.configs["3"] = {"leader.replication.throttled.rate": "1"}
    rebalance(None, Wanted(), True, 5, 1_000, False)
    assert not any(cluster.configs.values())


def test_moves_of_an_earlier_run_are_waited_for(cluster: Cluster) -> None:
    cluster.alter_partition_reassignments({("t", number): [2 + number % 2] for number in range(2, 6)})
    rebalance(None, Wanted(), True, 1, None, False)
    assert not any(partition.adding_replicas for partition in cluster.partitions.values())


def test_a_new_broker_gets_its_share(cluster: Cluster) -> None:
    rebalance(None, Wanted(onto=3), True, 5, None, True)
    assert [cluster.on(broker) for broker in (1, 2, 3)] == [3, 0, 3]


def test_a_cancelled_move_ends_the_command(cluster: Cluster) -> None:
    cluster.cancel = True
    with pytest.raises(KafkaError, match="was cancelled"):
        rebalance(None, Wanted(), True, 5, 1_000, False)
    assert not any(cluster.configs.values())


@pytest.mark.parametrize("new", [None, 2])
def test_a_lost_broker_is_replaced_with_a_throttle(cluster: Cluster, new: int | None) -> None:
    cluster.down = {1}
    replace_broker(None, 1, new, 50_000_000)
    assert cluster.on(1) == 0
    assert cluster.on(2) == (3 if new is None else 6)
    assert cluster.rates_seen == {"50000000"}
    assert cluster.unregistered == [1]


def test_a_throttle_is_removed_once_there_is_a_new_active_controller(
    cluster: Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    cluster.refusals = [NotControllerError("none is active"), KafkaTimeoutError("none is active")]
    replace_broker(None, 1, None, 1_000)
    assert not any(cluster.configs.values())
    assert "cannot be removed yet: none is active" in capsys.readouterr().err


def test_an_interrupted_drain_has_no_throttle_and_is_finished_by_the_next(cluster: Cluster) -> None:
    cluster.alter_partition_reassignments({("t", 0): [2]})
    cluster.interrupt_after = 0
    with pytest.raises(typer.Exit):
        replace_broker(None, 1, None, 1_000)
    assert not any(cluster.configs.values())
    cluster.interrupt_after = None
    replace_broker(None, 1, None, None)
    assert cluster.on(1) == 0


def test_a_throttle_that_stays_is_reported(cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    cluster.refusals = [ClusterAuthorizationFailedError("the right was taken away")]
    with pytest.raises(ClusterAuthorizationFailedError):
        rebalance(None, Wanted(), True, 5, 1_000, False)
    assert "The throttle is still set" in capsys.readouterr().err


def test_both_commands_plan_the_same_and_consider_sizes(cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    cluster.size_of_first = 100_000_000
    rebalance(None, Wanted(), False, 5, None, True)
    plan = json.loads(capsys.readouterr().out)
    reassign(None, None, None, None, None, False, False, True)
    assert json.loads(capsys.readouterr().out) == plan
    assert 0 not in {move["partition"] for move in plan["partitions"]}  # the largest one stays where it is


def test_a_plan_is_possible_while_a_broker_does_not_answer(
    cluster: Cluster, capsys: pytest.CaptureFixture[str]
) -> None:
    cluster.hanging = True
    reassign(None, None, None, None, None, True, True, False)
    assert [cluster.on(broker) for broker in (1, 2, 3)] == [2, 2, 2]
    assert "does not consider the sizes of partitions: broker 2 does not answer" in capsys.readouterr().err


def test_a_file_that_names_an_unknown_partition_moves_nothing(cluster: Cluster, tmp_path: Path) -> None:
    file = tmp_path / "plan.json"
    moved = [{"topic": "t", "partition": number, "replicas": [2]} for number in (0, 9)]
    file.write_text(json.dumps({"version": 1, "partitions": moved}))
    with pytest.raises(UnknownTopicOrPartitionError, match="'t' has no partition 9"):
        reassign(None, None, None, None, file, True, True, False)
    assert cluster.on(1) == 6


# One partition, in one state after the other.


def state(*replicas: int, adding: tuple[int, ...] = (), leader: int | None = 1) -> PartitionInfo:
    removing = tuple(broker for broker in replicas if adding and broker == 3)
    return PartitionInfo("orders", 0, leader, 0, replicas, replicas, (), 0, adding, removing, ())


class States:
    """An admin client that describes them."""

    def __init__(self, *states: PartitionInfo) -> None:
        self.states = list(states)
        self.begun = 0

    def describe_topics(self) -> list[TopicInfo]:
        return [TopicInfo("orders", UUID(int=1), False, (self.states.pop(0),))]

    def alter_partition_reassignments(self, _: object) -> None:
        self.begun += 1

    def carry_out(self) -> None:
        name = TopicPartition("orders", 0)
        moves._carry_out(self, Plan({name: state(3, 1)}, {name: [4, 1]}), 1)  # type: ignore[arg-type]


@pytest.mark.usefixtures("cluster")
def test_a_broker_that_has_not_heard_of_the_move_yet_is_asked_again() -> None:
    admin = States(state(3, 1), state(3, 1), state(4, 1, 3, adding=(4,)), state(4, 1))
    admin.carry_out()
    assert admin.states == []
    assert admin.begun == 1


@pytest.mark.usefixtures("cluster")
def test_a_partition_without_a_leader_comes_with_the_way_out(capsys: pytest.CaptureFixture[str]) -> None:
    States(state(3, 1), state(4, 3, adding=(4,), leader=None), state(4, 1)).carry_out()
    assert "klamm partitions elect-leaders --election-type unclean orders:0\n" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("text", "rate"),
    [("50MB", 50_000_000), ("1.5 MB/s", 1_500_000), ("10MiB", 10_485_760), ("800", 800), ("2k", 2_000)],
)
def test_rates(text: str, rate: int) -> None:
    assert parse_rate(text) == rate


@pytest.mark.parametrize("text", ["0", "fast", "-5MB", "5TB", "0.1"])
def test_other_rates_are_refused(text: str) -> None:
    with pytest.raises(typer.BadParameter, match="50MB"):
        parse_rate(text)


def test_sizes() -> None:
    assert [size_text(size) for size in (0, 999, 1_000, 12_345, 123_456_789)] == [
        *("0 B", "999 B", "1.00 kB", "12.3 kB", "123 MB")
    ]
