"""Brokers that shared a ZooKeeper find each other by their names, and never become two clusters."""

from collections.abc import Mapping, Sequence
from itertools import combinations
from pathlib import Path

import pytest
from klamm.controller.raft.quorum_folder import format_new
from klamm.deploy.image.environment import NodeSettings, node_settings
from klamm.deploy.image.neighbours import Network, find_voters
from klamm.node.settings.node_config import parse_properties

TWO_REPLICAS = {"KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR": "2"}


class Containers(Network):
    """Each has a name from the given second on."""

    def __init__(self, since_s: Mapping[int, float], *, are_controllers: bool = True) -> None:
        self._since_s, self._are_controllers, self._now_s = since_s, are_controllers, 0.0

    def existing(self, hosts: Sequence[str]) -> set[str]:
        return {f"kafka-{number}" for number, since_s in self._since_s.items() if since_s <= self._now_s} & {*hosts}

    def controllers(self, hosts: Sequence[str]) -> set[str]:
        return self.existing(hosts) if self._are_controllers else set()

    def now_s(self) -> float:
        return self._now_s

    def pause(self) -> None:
        self._now_s += 1


def broker(number: int, network: Network, folder: Path, more: Mapping[str, str] = TWO_REPLICAS) -> NodeSettings:
    variables = {
        "KAFKA_BROKER_ID": str(number),
        "KAFKA_ZOOKEEPER_CONNECT": "zoo:2181",
        "KAFKA_ADVERTISED_LISTENERS": f"PLAINTEXT://kafka-{number}:9092",
        "KAFKA_LOG_DIRS": str(folder),
    }
    return node_settings(variables | dict(more), find_voters=lambda row, path: find_voters(row, path, network))


def quorum(settings: NodeSettings) -> tuple[str, str]:
    assert settings.refusals == ()
    found = parse_properties(settings.text)
    return found["controller.quorum.voters"], found.get("controller.quorum.id", "")


@pytest.mark.parametrize("numbers", [(0, 1, 2), (1, 2, 3), (1, 2)])
def test_all_find_the_same_quorum_also_if_one_is_late(numbers: tuple[int, ...], tmp_path: Path) -> None:
    since_s = dict.fromkeys(numbers, 0) | {numbers[-1]: 3}
    ((voters, _),) = {quorum(broker(number, Containers(since_s), tmp_path)) for number in numbers}
    assert voters == ",".join(f"{number}@kafka-{number}:9797" for number in numbers)


def test_whatever_a_broker_sees_its_list_has_the_number_one(tmp_path: Path) -> None:
    for seen in (each for size in range(1, 5) for each in combinations(range(4), size)):
        for number in seen:
            settings = broker(number, Containers(dict.fromkeys(seen, 0)), tmp_path)
            assert settings.refusals or all(f"{each}@" in quorum(settings)[0] for each in (1, number))


def test_other_lists_and_other_zookeepers_are_other_quorums(tmp_path: Path) -> None:
    other_zookeeper = TWO_REPLICAS | {"KAFKA_ZOOKEEPER_CONNECT": "other:2181"}
    brokers = (
        broker(1, Containers({2: 0}), tmp_path),
        broker(1, Containers({2: 0, 3: 0}), tmp_path),
        broker(1, Containers({2: 0}), tmp_path, other_zookeeper),
    )
    assert len({quorum(each)[1] for each in brokers}) == 3


def test_a_broker_without_a_sign_of_others_joins_only_neighbours_that_wait_for_it(tmp_path: Path) -> None:
    nobody = Containers({})
    assert quorum(broker(1, nobody, tmp_path, {}))[0] == "1@127.0.0.1:9292" and nobody.now_s() == 0
    assert quorum(broker(1, Containers({2: 0}, are_controllers=False), tmp_path, {}))[0] == "1@127.0.0.1:9292"
    assert quorum(broker(1, Containers({2: 0}), tmp_path, {}))[0] == "1@kafka-1:9797,2@kafka-2:9797"


def test_after_the_first_start_the_folder_says_who_votes(tmp_path: Path) -> None:
    first = quorum(broker(2, Containers({1: 0, 3: 0}), tmp_path))
    format_new(tmp_path / "metadata", first[1])
    assert quorum(broker(2, Containers({0: 0}), tmp_path)) == first


def test_ids_that_do_not_follow_the_names_are_refused(tmp_path: Path) -> None:
    assert broker(2, Containers({1: 0, 3: 0}), tmp_path, {"KAFKA_BROKER_ID": "20"}).refusals
    assert "101@kafka-1:" in quorum(broker(2, Containers({1: 0, 3: 0}), tmp_path, {"KAFKA_BROKER_ID": "102"}))[0]
