"""A broker that hears no controller learns from its links whether it is isolated, or the controllers are down."""

import asyncio
from dataclasses import dataclass
from unittest.mock import Mock

import pytest
from harness.link_tables import ScriptedTable, broker
from harness.metadata_cluster import cluster_of
from harness.virtual_loop import VirtualLoop, run_virtual
from klamm.broker.detection import isolation
from klamm.broker.detection.contact import ASKED_MAX, Contact, brokers_to_ask, contact_of
from klamm.broker.detection.isolation import IsolationWatch
from klamm.cluster.image import MetadataImage
from klamm.node.links.link import Size

WELL, SILENT = "hears a controller", "hears none"
DEAD, UNREACHABLE, SLOW, LOSES_LARGE = "refuses", "does not reply", "has just missed", "loses large probes"
WAS_WELL = "heard a controller before it failed"


def image_with(count: int) -> MetadataImage:
    cluster = cluster_of()
    for broker_id in range(1, count + 1):
        cluster.register(broker_id, port=9_000 + broker_id)
        cluster.unfence(broker_id)
    return cluster.image


@pytest.mark.parametrize(
    ("others", "contact"),
    [
        ([], Contact.IN_TOUCH),
        ([WELL, WELL], Contact.LEFT_OUT),
        ([WELL, SILENT], Contact.LEFT_OUT),
        ([DEAD, WELL], Contact.LEFT_OUT),
        ([UNREACHABLE, UNREACHABLE, WELL], Contact.LEFT_OUT),
        ([SILENT, SILENT], Contact.IN_TOUCH),
        ([SILENT, UNREACHABLE], Contact.IN_TOUCH),
        ([SILENT, WAS_WELL], Contact.IN_TOUCH),
        ([DEAD, DEAD], Contact.IN_TOUCH),
        ([SLOW, SLOW], Contact.IN_TOUCH),
        ([LOSES_LARGE, LOSES_LARGE], Contact.IN_TOUCH),
        ([SILENT, UNREACHABLE, UNREACHABLE, UNREACHABLE], Contact.ALONE),
        ([UNREACHABLE, UNREACHABLE], Contact.ALONE),
    ],
)
def test_the_others_know_whether_it_is_isolated(others: list[str], contact: Contact) -> None:
    states = dict(enumerate(others, start=2))
    script = ScriptedTable(states)

    def those(*wanted: str) -> list[int]:
        return [broker_id for broker_id, state in states.items() if state in wanted]

    for broker_id in those(WAS_WELL):
        script.hear_of(broker_id, hears_controller=True)
    script.miss(*those(LOSES_LARGE), size=Size.LARGE)
    script.miss(*those(DEAD, UNREACHABLE, WAS_WELL), times=8, they_run=False)
    script.miss(*those(SLOW), they_run=False)
    for broker_id in those(DEAD):
        script.link(broker_id).refused()
    for broker_id in those(LOSES_LARGE):
        script.link(broker_id).measured(Size.SMALL, script.now_ms, script.now_ms)
    for broker_id in those(WELL, SILENT):
        script.hear_of(broker_id, hears_controller=states[broker_id] == WELL)
    asked = [broker(broker_id) for broker_id in states]
    assert contact_of(script.table, asked, script.now_ms, silent_ms=10_000, absent_ms=7_000) is contact


def test_the_last_report_of_a_dead_broker_expires_however_long_the_controller_is_silent() -> None:
    script = ScriptedTable()
    script.hear_of(2, hears_controller=True)
    script.miss(2, 3, times=15, they_run=False)
    for broker_id in (2, 3):
        script.link(broker_id).refused()
    contact = contact_of(script.table, [broker(2), broker(3)], script.now_ms, silent_ms=3_600_000, absent_ms=7_000)
    assert contact is Contact.IN_TOUCH


def test_a_few_brokers_from_all_over_speak_for_a_large_cluster() -> None:
    assert brokers_to_ask(image_with(3), 2) == [broker(1), broker(3)]
    asked = {node.node_id for node in brokers_to_ask(image_with(40), 1)}
    assert len(asked) == ASKED_MAX
    assert min(asked) == 2 and max(asked) > 30


@dataclass
class Heartbeats:
    silent_s: float = 0.0
    session_timeout_ms: int = 0


def test_it_is_isolated_only_while_it_has_no_controller_contact(monkeypatch: pytest.MonkeyPatch) -> None:
    contact = Mock(return_value=Contact.ALONE)
    monkeypatch.setattr(isolation, "contact_of", contact)
    script = ScriptedTable(is_regular=False)
    heartbeats = Heartbeats()
    image = image_with(3)
    clock = Mock(monotonic_ms=lambda: script.now_ms)
    watch = IsolationWatch(script.table, heartbeats, lambda: image, clock, setup_timeout_ms=5_000)
    refusals: list[bool] = []
    settled_s = isolation.CONFIRMATION_S + 2 * isolation.LOOK_S

    async def main(_: VirtualLoop) -> None:
        task = asyncio.create_task(watch.run(lambda: refusals.append(watch.refuses_clients())))
        heartbeats.silent_s = isolation.SILENT_S_MAX - 1
        await asyncio.sleep(settled_s)
        assert not watch.is_isolated()
        assert script.table.wait_ms(script.link(2), script.now_ms) == 0, "it asks the others in good time"
        heartbeats.silent_s = isolation.SILENT_S_MAX + 1
        await asyncio.sleep(isolation.CONFIRMATION_S / 2)
        assert not watch.is_isolated()
        await asyncio.sleep(settled_s)
        assert watch.refuses_clients()
        await asyncio.sleep(isolation.ALONE_S)
        assert (watch.is_isolated(), watch.refuses_clients()) == (True, False)
        contact.return_value = Contact.LEFT_OUT
        await asyncio.sleep(settled_s)
        assert watch.refuses_clients()
        heartbeats.silent_s = 0.0
        assert not watch.is_isolated()
        await asyncio.sleep(settled_s)
        assert refusals == [True, False, True, False]
        task.cancel()
        await asyncio.wait({task})

    run_virtual(main)
