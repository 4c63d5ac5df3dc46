"""What clients cannot do now, and which nodes must come back."""

from collections.abc import Mapping

import pytest
from harness.fake_admin import broker_info, partition_info
from klamm.client.structs import ClusterInfo, PartitionInfo, QuorumInfo
from klamm.operations.status.outages import outages

CONTROLLERS = dict.fromkeys((1, 2, 3), "reachable")


def after_losing(
    *gone: int,
    partition: PartitionInfo,
    controller_id: int | None = 1,
    controllers: Mapping[int, str] = CONTROLLERS,
    combined: tuple[int, ...] = (),
    may_see_quorum: bool = True,
) -> str:
    """What is said when these brokers are fenced."""
    brokers = tuple(broker_info(number, fenced=number in gone) for number in (1, 2, 3))
    quorum = QuorumInfo(1, controller_id, 1, 0, 0, "id", True, True, ()) if may_see_quorum else None
    return " ".join(outages(ClusterInfo("id", controller_id, brokers, quorum, 0), [partition], controllers, combined))


def orders(leader: int | None, isr: tuple[int, ...], eligible: tuple[int, ...] = ()) -> PartitionInfo:
    return partition_info(leader=leader, isr=isr, eligible=eligible)


def test_nothing_is_said_while_clients_can_do_everything() -> None:
    assert after_losing(partition=orders(1, (1, 2, 3))) == ""
    assert after_losing(3, partition=orders(1, (1, 2))) == ""
    assert after_losing(partition=orders(1, (1,), (2, 3))) == "", "they are back, and catch up"
    assert after_losing(partition=orders(1, (1, 2, 3)), controllers={}) == "", "the visitor may not see them"


def test_too_few_replicas_are_left() -> None:
    said = after_losing(2, 3, partition=orders(1, (1,), (3,)))
    assert said.startswith("Bring back broker 2 or 3: producers with acks=all cannot write to orders-0, because")
    assert "min.insync.replicas" in said


def test_no_controller_is_active_though_all_seem_to_run() -> None:
    """As when two of three hang: their connections stay open."""
    partition = orders(1, (1, 2, 3))
    processes = dict.fromkeys(CONTROLLERS, "running")
    for controllers in (CONTROLLERS, processes):
        said = after_losing(partition=partition, controller_id=None, controllers=controllers)
        assert said.startswith("No controller is active")
    assert after_losing(partition=partition, controller_id=None, controllers=processes, may_see_quorum=False) == ""


def test_no_leader_is_left() -> None:
    said = after_losing(2, 3, partition=orders(None, (), (3,)))
    assert said.startswith("Bring back broker 3: nobody can write to orders-0 or read")


@pytest.mark.parametrize(("combined", "names"), [((), "controller 2 or 3"), ((1, 2, 3), "node 2 or 3")])
def test_too_few_controllers_are_left(combined: tuple[int, ...], names: str) -> None:
    controllers = {1: "running", 2: "down", 3: "cut off"}
    said = after_losing(2, partition=orders(None, (2,)), controllers=controllers, combined=combined)
    assert said.startswith(f"Bring back {names}: only 1 of 3 controllers is available")
