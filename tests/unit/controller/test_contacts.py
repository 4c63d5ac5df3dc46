"""Which brokers each controller hears, and when the active one should hand over to a standby."""

from collections.abc import Collection, Iterable, Mapping
from typing import Any

import pytest
from harness.fake_controllers import until
from harness.one_controller import OneController
from klamm.cluster.image import MetadataImage
from klamm.controller.contacts import Contacts
from klamm.controller.service import ControllerService
from klamm.proto.controller_pb2 import ControllerContacts, DescribeQuorumRequest
from klamm.proto.identifiers import BrokerId, NodeId
from klamm.proto.metadata_pb2 import MetadataPosition, MetadataRecord, RegisterBrokerRecord

ACTIVE = NodeId(1)
VOTERS = (ACTIVE, NodeId(2), NodeId(3))
WORKERS_OF_1 = (101, 102)
WINDOW_MS = 2_000
STEP_MS = 250


class Controller:
    """The active controller of brokers 1 to 4. It is its own clock."""

    def __init__(self, *, fenced: Collection[int], in_maintenance: Collection[int] = ()) -> None:
        self.now_ms = 0
        brokers = [
            RegisterBrokerRecord(
                broker_id=broker_id,
                fenced=broker_id in fenced,
                in_maintenance=broker_id in in_maintenance,
                worker_of=1 if broker_id in WORKERS_OF_1 else None,
            )
            for broker_id in (1, 2, 3, 4, *WORKERS_OF_1)
        ]
        image = MetadataImage.empty().replay([MetadataRecord(register_broker=broker) for broker in brokers], 6)
        self.contacts = Contacts(
            ACTIVE, self, window_ms=WINDOW_MS, image=lambda: image, reached_controllers=lambda: VOTERS
        )

    def monotonic_ms(self) -> int:
        return self.now_ms

    def wall_ms(self) -> int:
        return self.now_ms

    def run(
        self,
        own: Iterable[int],
        standbys: Mapping[int, Iterable[int]],
        *,
        for_ms: int = 3 * WINDOW_MS,
        reached: Iterable[int] = VOTERS,
    ) -> set[int]:
        """Lets the controllers hear these brokers for a while. Returns the standbys that were chosen in that time."""
        chosen = []
        for _ in range(for_ms // STEP_MS):
            self.now_ms += STEP_MS
            for broker_id in own:
                self.contacts.heard(BrokerId(broker_id))
            for node_id, brokers in standbys.items():
                self.contacts.received(NodeId(node_id), ControllerContacts(brokers=brokers, controllers=reached))
            chosen.append(self.contacts.better_standby(VOTERS))
        return {node_id for node_id in chosen if node_id is not None}


@pytest.mark.parametrize(
    ("own", "standbys", "chosen"),
    [
        ((1, 2), {2: (1, 2, 3), 3: (1, 2, 3, 4)}, {3}),
        ((), {2: (4,)}, {2}),
        ((1, 2), {2: (3, 4), 3: (1, 2)}, set()),
        ((2, 3), {2: (1, *WORKERS_OF_1, 2)}, set()),
        ((1, *WORKERS_OF_1), {2: (2, 3)}, {2}),
        ((1, 2), {2: (1, 2, 77)}, set()),
    ],
)
@pytest.mark.rules("52")
def test_the_standby_that_hears_the_most_machines_takes_over_unless_there_is_a_tie(
    own: tuple[int, ...], standbys: dict[int, tuple[int, ...]], chosen: set[int]
) -> None:
    controller = Controller(fenced={1, 2, 3, 4, *WORKERS_OF_1} - set(own))
    assert controller.run(own, standbys) == chosen


@pytest.mark.rules("52")
def test_a_standby_that_hears_a_returning_broker_first_does_not_take_over() -> None:
    controller = Controller(fenced={3, 4, *WORKERS_OF_1})
    for _ in range(3):
        assert not controller.run((1, 2), {2: (1, 2)})
        assert not controller.run((1, 2), {2: (1, 2, 3)}, for_ms=WINDOW_MS)
        assert not controller.run((1, 2, 3), {2: (1, 2, 3)})


@pytest.mark.rules("52")
def test_a_silent_broker_is_fenced_first() -> None:
    assert not Controller(fenced={4, *WORKERS_OF_1}).run((1, 2), {2: (1, 2, 4)})


@pytest.mark.rules("52")
def test_a_standby_that_could_not_keep_the_role_does_not_get_it() -> None:
    fenced = {3, 4, *WORKERS_OF_1}
    assert not Controller(fenced=fenced, in_maintenance={2}).run((1, 2), {2: (1, 2, 3)})
    assert not Controller(fenced=fenced).run((1, 2), {2: (1, 2, 3)}, reached=(2,))
    assert not Controller(fenced=fenced).run((1, 2), {9: (1, 2, 3)}), "it has no vote"


@pytest.mark.rules("52")
def test_old_reports_do_not_count() -> None:
    controller = Controller(fenced={3, 4, *WORKERS_OF_1})
    assert not controller.run((1, 2), {2: (1, 2, 3)}, for_ms=STEP_MS)
    assert not controller.run((1, 2), {})
    assert controller.contacts.of(NodeId(2)) is None


async def test_a_question_counts_only_if_certificates_can_confirm_its_broker_and_it_is_of_this_cluster() -> None:
    node = OneController()
    node.raft.lead()
    await until(lambda: node.controller.is_active)
    controller = Controller(fenced=())
    controller.now_ms = WINDOW_MS
    service = ControllerService(
        node_id=ACTIVE,
        raft=node.raft,
        machine=node.machine,
        controller=node.controller,
        sessions=node.sessions,
        contacts=controller.contacts,
    )
    context: Any = None
    ours = MetadataPosition(cluster_id=node.machine.image.cluster_id)
    for broker_id, seen in ((1, None), (2, MetadataPosition(cluster_id="another")), (3, ours)):
        await service.DescribeQuorum(DescribeQuorumRequest(broker_id=broker_id, seen=seen), context)
    assert controller.contacts.of(ACTIVE) == ControllerContacts(brokers=[3], controllers=VOTERS)
    await node.stop()


def test_a_controller_reports_the_brokers_of_its_last_window_once_it_has_run_that_long() -> None:
    controller = Controller(fenced=())
    controller.run((1, 2), {}, for_ms=STEP_MS)
    assert controller.contacts.of(ACTIVE) is None
    controller.run((2, 77), {})
    assert controller.contacts.report_for(NodeId(2)) == ControllerContacts(brokers=[2], controllers=VOTERS)
    assert controller.contacts.report_for(NodeId(2)) is None, "it has just got one"
