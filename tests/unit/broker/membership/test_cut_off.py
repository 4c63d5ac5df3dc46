"""A broker that hears no controller learns from the others whether it is cut off, or the controllers are down."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from dataclasses import replace

import pytest
from harness.fake_controllers import until
from klamm.broker.membership import cut_off
from klamm.broker.membership.cut_off import Contact, CutOffWatch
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
DEAD, UNREACHABLE = "dead", "unreachable"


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


async def hanging_up(stack: AsyncExitStack) -> int:
    """A port that neither responds nor refuses connections."""
    server = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0)
    stack.callback(server.close)
    return int(server.sockets[0].getsockname()[1])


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
        ([DEAD, DEAD], Contact.IN_TOUCH),
        ([SILENT, UNREACHABLE, UNREACHABLE, UNREACHABLE], Contact.ALONE),
        ([UNREACHABLE, UNREACHABLE], Contact.ALONE),
    ],
)
def test_the_others_know_whether_it_is_cut_off(others: list[bool | str], contact: Contact) -> None:
    async def main() -> None:
        async with AsyncExitStack() as stack:
            brokers = {OWN: registered(1, 1)}
            for number, state in enumerate(others, start=2):
                brokers[BrokerId(number)] = registered(number, 1)  # where nobody listens
                if state is UNREACHABLE:
                    brokers[BrokerId(number)] = registered(number, await hanging_up(stack))
                if isinstance(state, str):
                    continue
                server = broker_server()
                servicer = ReplicationServicer(None, has_controller_contact=lambda state=state: state)  # type: ignore[arg-type, misc]
                add_ReplicationServicer_to_server(servicer, server)
                brokers[BrokerId(number)] = registered(number, server.add_insecure_port("127.0.0.1:0"))
                await server.start()
                stack.push_async_callback(server.stop, None)
            image = replace(MetadataImage.empty(), brokers=brokers)
            assert await CutOffWatch(OWN, lambda: 60.0, lambda: image, TCP)._ask_others() is contact

    asyncio.run(main())


def test_it_is_cut_off_only_while_it_has_no_controller_contact(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cut_off, "LOOK_S", 0.001)
    silent_s, contact, refusals = 0.0, Contact.ALONE, list[bool]()

    async def ask_others() -> Contact:
        return contact

    async def main() -> None:
        nonlocal silent_s, contact
        watch = CutOffWatch(OWN, lambda: silent_s, MetadataImage.empty, TCP)
        monkeypatch.setattr(watch, "_ask_others", ask_others)
        task = asyncio.create_task(watch.run(lambda: refusals.append(watch.refuses_clients())))
        silent_s = cut_off.SILENT_S_MAX + 1
        await until(watch.refuses_clients)
        monkeypatch.setattr(cut_off, "ALONE_S", 0.0)
        await until(lambda: not watch.refuses_clients())
        assert watch.is_cut_off()
        contact = Contact.LEFT_OUT
        await until(watch.refuses_clients)
        silent_s = 0.0
        assert not watch.is_cut_off()
        await until(lambda: refusals == [True, False, True, False])
        task.cancel()

    asyncio.run(main())
