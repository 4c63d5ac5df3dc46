"""A broker that hears no controller learns from the others whether it is cut off, or the controllers are down."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from dataclasses import replace

import pytest
from harness.fake_controllers import until
from klamm.broker.membership import cut_off
from klamm.broker.membership.cut_off import CutOffWatch
from klamm.broker.replication.streams.service import ReplicationServicer
from klamm.cluster.broker import BrokerRegistration
from klamm.cluster.image import Endpoint, MetadataImage
from klamm.proto.identifiers import GRPC_LISTENER, BrokerEpoch, BrokerId
from klamm.proto.replication_pb2_grpc import add_ReplicationServicer_to_server
from klamm.transport.channels import broker_server
from klamm.transport.node_network import TCP

OWN = BrokerId(1)
SILENT, WELL = False, True
"""What another broker says of the controllers."""
DOWN = None


def registered(broker_id: int, port: int) -> BrokerRegistration:
    endpoints = {GRPC_LISTENER: Endpoint("127.0.0.1", port)}
    return BrokerRegistration(
        BrokerId(broker_id),
        b"",
        BrokerEpoch(1),
        endpoints,
        None,
        fenced=False,
        in_controlled_shutdown=False,
        log_dir_id=b"",
    )


@pytest.mark.parametrize(
    ("others", "is_cut_off"),
    [
        ([], False),
        ([WELL, WELL], True),
        ([WELL, SILENT], True),
        ([DOWN, WELL], True),
        ([SILENT, SILENT], False),
        ([SILENT, DOWN], False),
        ([SILENT, DOWN, DOWN, DOWN], True),
        ([DOWN, DOWN], True),
    ],
)
def test_the_others_know_whether_it_is_cut_off(others: list[bool | None], is_cut_off: bool) -> None:
    async def main() -> None:
        async with AsyncExitStack() as stack:
            brokers = {OWN: registered(1, 1)}
            for number, state in enumerate(others, start=2):
                brokers[BrokerId(number)] = registered(number, 1)  # where nobody listens
                if state is DOWN:
                    continue
                server = broker_server()
                servicer = ReplicationServicer(None, has_controller_contact=lambda state=state: state)  # type: ignore[arg-type, misc]
                add_ReplicationServicer_to_server(servicer, server)
                brokers[BrokerId(number)] = registered(number, server.add_insecure_port("127.0.0.1:0"))
                await server.start()
                stack.push_async_callback(server.stop, None)
            image = replace(MetadataImage.empty(), brokers=brokers)
            assert await CutOffWatch(OWN, lambda: 60.0, lambda: image, TCP)._ask_others() is is_cut_off

    asyncio.run(main())


def test_it_is_cut_off_only_while_it_has_no_controller_contact(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cut_off, "LOOK_S", 0.001)
    silent_s, changes = 0.0, list[bool]()

    async def main() -> None:
        nonlocal silent_s
        image = replace(MetadataImage.empty(), brokers={OWN: registered(1, 1), BrokerId(2): registered(2, 1)})
        watch = CutOffWatch(OWN, lambda: silent_s, lambda: image, TCP)
        task = asyncio.create_task(watch.run(changes.append))
        silent_s = cut_off.SILENT_S_MAX + 1
        await until(watch.is_cut_off)
        silent_s = 0.0
        assert not watch.is_cut_off()
        await until(lambda: changes == [True, False])
        task.cancel()

    asyncio.run(main())
