"""Who may list the connections of a broker, and what bounds the list."""

import asyncio
from typing import Any

import pytest
from harness.fake_clock import FakeClock
from harness.grpc_service import Call, Refused, grpc_service
from harness.virtual_loop import run_virtual
from klamm.broker.access.connections import OpenConnection
from klamm.broker.rpc import client_listing, clients
from klamm.client.admin.connections import joined
from klamm.cluster.image import MetadataImage
from klamm.node.security.authorization import Authorization
from klamm.operations.clients import connected_clients
from klamm.proto.broker_pb2 import ListConnectionsRequest, ListConnectionsResponse
from klamm.proto.errors import NodeNotReadyError


def call(port: int) -> Any:
    return Call(f"ipv4:127.0.0.1:{port}")


def listed(part: str = "", authorization: Authorization | None = None) -> ListConnectionsResponse:
    """Three Kafka clients are connected, and the one that asks."""

    async def peers() -> set[tuple[str, int]]:
        return {("127.0.0.1", 5000)}

    kafka = [OpenConnection("10.0.0.1", port, "SSL", "Shop", "", "User:ann", port, port) for port in (900, 700, 800)]
    service = grpc_service(authorization=authorization, image=MetadataImage.empty)
    service._listeners = client_listing.Listeners(peers, lambda: kafka)
    return asyncio.run(service.ListConnections(ListConnectionsRequest(client_id_part=part), call(5000)))


def test_it_takes_a_permission_on_the_cluster() -> None:
    with pytest.raises(Refused, match="Describe on the cluster"):
        listed(authorization=Authorization(True))


def test_a_long_list_keeps_the_most_recently_active_of_the_wanted(monkeypatch: pytest.MonkeyPatch) -> None:
    assert {each.port for each in listed().connections} == {700, 800, 900, 5000}
    monkeypatch.setattr(client_listing, "LISTED_MAX", 2)
    response = listed("shop")
    assert ([each.port for each in response.connections], response.left_out) == ([700, 800], 1)


def test_a_client_has_one_row_for_all_brokers_although_one_does_not_answer() -> None:
    found = joined({1: listed("shop"), 2: NodeNotReadyError("gone"), 3: listed("shop")})
    (client,) = connected_clients(found.connections)
    assert (client.brokers, len(client.connections), client.age_ms, client.idle_ms) == ([1, 3], 6, 900, 700)
    assert found.unanswered == {2: "gone"}


def test_grpc_callers_are_listed_while_their_sockets_are_open(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(clients, "CALLERS_MAX", 2)
    clock = FakeClock()
    known = clients.Callers(clock)
    for port in (1, 2, 1, 3):  # the second one must make room
        known.saw(call(port), "shop", "User:ann")
        clock.advance(10)
    sockets = {("127.0.0.1", 1), ("127.0.0.1", 2)}
    assert [(each.port, each.age_ms, each.idle_ms) for each in known.connections(sockets)] == [(1, 40, 20)]
    with known.streaming(call(1)):
        assert [each.idle_ms for each in known.connections(sockets)] == [None]
    assert [each.idle_ms for each in known.connections(sockets)] == [20]


def test_callers_with_closed_connections_are_forgotten_but_not_one_that_came_during_the_search() -> None:
    clock = FakeClock()
    known = clients.Callers(clock)
    for port in range(1, 201):
        known.saw(call(port), "shop", "User:ann")
    clock.advance(10)

    async def open_peers() -> set[tuple[str, int]]:
        known.saw(call(300), "shop", "User:ann")
        return {("127.0.0.1", 7)}

    with pytest.raises(TimeoutError):
        run_virtual(lambda _: asyncio.wait_for(known.forget_closed(open_peers), 100))
    assert [each.port for each in known.connections({("127.0.0.1", port) for port in range(400)})] == [7, 300]
