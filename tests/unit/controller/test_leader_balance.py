"""Preferred leaders get their partitions back when they are in sync and alive, and only then."""

import asyncio
from uuid import UUID

import pytest
from harness.metadata_cluster import cluster_of
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.cluster.image import MetadataImage
from klamm.controller.leader_balance import balance_once, imbalanced, keep_balanced
from klamm.controller.problems import damaged_replicas
from klamm.proto.command_pb2 import ELECTION_PREFERRED, Command, CommandResponse
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId
from klamm.proto.metadata_pb2 import (
    BrokerRegistrationChangeRecord,
    Endpoint,
    MetadataRecord,
    PartitionRecord,
    RegisterBrokerRecord,
    TopicRecord,
)
from klamm.proto.problems_pb2 import Problem, ProblemKind, ProblemReport

TOPIC_ID = UUID(int=3)


def image(*, leader: int, isr: tuple[int, ...], alive: tuple[int, ...] = (1, 2), partitions: int = 1) -> MetadataImage:
    records = [MetadataRecord(topic=TopicRecord(name="t", topic_id=TOPIC_ID.bytes))]
    for number in (1, 2):
        registration = RegisterBrokerRecord(
            broker_id=number,
            incarnation_id=bytes(16),
            broker_epoch=number,
            endpoints=[Endpoint(name="GRPC", host="h", port=1)],
            fenced=True,
            log_dir_id=bytes([number]) * 16,
        )
        records.append(MetadataRecord(register_broker=registration))
        if number in alive:
            change = BrokerRegistrationChangeRecord(broker_id=number, broker_epoch=number)
            records.append(MetadataRecord(broker_registration_change=change))
    for number in range(partitions):
        partition = PartitionRecord(
            topic_id=TOPIC_ID.bytes,
            partition=number,
            replicas=[1, 2],
            isr=isr,
            leader=leader,
            leader_epoch=4,
            partition_epoch=4,
            last_known_leader=-1,
        )
        records.append(MetadataRecord(partition=partition))
    return MetadataImage.empty().replay(records, len(records))


@pytest.mark.parametrize(
    ("leader", "isr", "alive", "expected"),
    [
        (2, (2, 1), (1, 2), [("t", 0)]),
        (1, (1, 2), (1, 2), []),
        (2, (2,), (1, 2), []),
        (2, (2, 1), (2,), []),
        (-1, (), (1, 2), []),
    ],
    ids=["fit", "leads already", "not in sync", "fenced", "nobody in sync"],
)
def test_what_is_out_of_balance(
    leader: int, isr: tuple[int, ...], alive: tuple[int, ...], expected: list[tuple[str, int]]
) -> None:
    assert imbalanced(image(leader=leader, isr=isr, alive=alive)) == expected


def test_one_look_takes_so_many_and_no_more() -> None:
    assert len(imbalanced(image(leader=2, isr=(2, 1), partitions=5), limit=3)) == 3


class Controller:
    def __init__(self, state: MetadataImage, *, active: bool) -> None:
        self.image = state
        self.is_active = active
        self.proposed: list[Command] = []

    async def propose(self, command: Command) -> CommandResponse:
        self.proposed.append(command)
        return CommandResponse()


async def test_only_the_active_controller_elects() -> None:
    state = image(leader=2, isr=(2, 1))
    idle = Controller(state, active=False)
    assert await balance_once(idle) == 0
    assert idle.proposed == []
    active = Controller(state, active=True)
    assert await balance_once(active) == 1
    (command,) = active.proposed
    assert command.elect_leaders.election_type == ELECTION_PREFERRED
    assert [(entry.topic, entry.partition) for entry in command.elect_leaders.partitions] == [("t", 0)]
    balanced = Controller(image(leader=1, isr=(1, 2)), active=True)
    assert await balance_once(balanced) == 0
    assert balanced.proposed == []


def test_a_broker_that_has_just_started_gets_nothing_back_until_the_next_check() -> None:
    async def main(loop: VirtualLoop) -> None:
        controller = Controller(MetadataImage.empty(), active=True)
        balancing = loop.create_task(keep_balanced(controller, interval_s=300))
        await asyncio.sleep(290)
        controller.image = image(leader=2, isr=(2, 1))
        await asyncio.sleep(20)
        assert controller.proposed == []

        await asyncio.sleep(300)
        assert len(controller.proposed) == 1
        balancing.cancel()

    run_virtual(main)


def test_a_preferred_leader_whose_disk_is_full_gets_nothing_back() -> None:
    """It would hand the partition over again, each time after a check."""
    assert imbalanced(image(leader=2, isr=(1, 2)), full={2})
    assert not imbalanced(image(leader=2, isr=(1, 2)), full={1})


@pytest.mark.rules("39")
def test_a_damaged_replica_gets_no_leadership_back() -> None:
    report = ProblemReport(problems=[Problem(kind=ProblemKind.DAMAGED, topic="t", partition=0)])
    wanted = imbalanced(image(leader=2, isr=(1, 2), partitions=2), damaged=damaged_replicas({BrokerId(1): report}))
    assert wanted == [("t", 1)]


@pytest.mark.parametrize(("is_refused", "steps", "left"), [(False, 3, 0), (True, 1, 5)])
def test_one_check_returns_all_leaderships_in_steps_unless_a_step_fails(
    monkeypatch: pytest.MonkeyPatch, is_refused: bool, steps: int, left: int
) -> None:
    monkeypatch.setattr("klamm.controller.leader_balance.ELECTIONS_MAX", 2)
    cluster = cluster_of(1, 2)
    cluster.create_topic("t", assignments=[[1, 2]] * 5)
    cluster.fence(1)
    cluster.unfence(1)
    for number in range(5):
        cluster.alter_isr("t", number, [1, 2])

    class Deciding(Controller):
        async def propose(self, command: Command) -> CommandResponse:
            self.proposed.append(command)
            if is_refused:
                return CommandResponse(error_code=ErrorCode.REQUEST_TIMED_OUT)
            response = cluster.run(elect_leaders=command.elect_leaders).response
            self.image = cluster.image
            return response

    async def main(loop: VirtualLoop) -> None:
        controller = Deciding(cluster.image, active=True)
        balancing = loop.create_task(keep_balanced(controller, interval_s=300))
        await asyncio.sleep(310)
        balancing.cancel()
        assert len(controller.proposed) == steps
        assert len(imbalanced(cluster.image)) == left

    run_virtual(main)
