"""A node reaches another one at its last known address, but only while the name servers do not answer."""

import socket
import threading
import uuid
from typing import Any

import grpc
import grpc.aio
import pytest
from harness.fake_controllers import until
from klamm.transport import channels
from klamm.transport.known_addresses import KnownAddresses, known_addresses
from klamm.transport.node_network import TCP


class NameServers:
    """Stands in for the resolver of Python. That of gRPC still finds nothing, as if the name servers were down."""

    def __init__(self) -> None:
        self.host = f"{uuid.uuid4().hex}.invalid"
        self.result: str | int = "127.0.0.1"  # or the number of an error
        self.look_ups = 0
        self.may_answer = threading.Event()
        self.may_answer.set()

    def getaddrinfo(self, *_: object, **__: object) -> list[Any]:
        result = self.result
        self.look_ups += 1
        self.may_answer.wait()
        if isinstance(result, int):
            raise socket.gaierror(result, "no address")
        return [(None, None, None, "", (result, 0))]

    async def answer(self, addresses: KnownAddresses, result: str | int) -> None:
        """Returns once a look-up has ended with this result, which is so when the next one has begun."""
        self.result = result
        enough = self.look_ups + 2

        def has_ended() -> bool:
            addresses.look_up()
            return self.look_ups >= enough

        await until(has_ended)


@pytest.fixture
def name_servers(monkeypatch: pytest.MonkeyPatch) -> NameServers:
    servers = NameServers()
    monkeypatch.setattr("klamm.transport.known_addresses.socket.getaddrinfo", servers.getaddrinfo)
    monkeypatch.setattr("klamm.transport.known_addresses._PAUSE_S", 0)
    return servers


@pytest.mark.parametrize(
    ("address", "target"), [("10.0.0.1", "ipv4:10.0.0.1:9292"), ("fd00::1", "ipv6:[fd00::1]:9292")]
)
async def test_the_last_address_is_used_until_a_name_server_answers(
    name_servers: NameServers, address: str, target: str
) -> None:
    addresses = KnownAddresses(name_servers.host)
    await name_servers.answer(addresses, address)
    await name_servers.answer(addresses, socket.EAI_AGAIN)
    assert addresses.fallback("9292") == target
    await name_servers.answer(addresses, address)
    await until(lambda: addresses.fallback("9292") is None)


async def test_the_address_of_a_name_that_was_removed_is_forgotten(name_servers: NameServers) -> None:
    addresses = KnownAddresses(name_servers.host)
    for result in ("10.0.0.1", socket.EAI_NONAME, socket.EAI_AGAIN):
        await name_servers.answer(addresses, result)
    assert addresses.fallback("9292") is None


@pytest.mark.job("slow")
async def test_a_channel_connects_while_a_look_up_hangs(name_servers: NameServers) -> None:
    async def echo(request: bytes, context: object) -> bytes:
        return request

    methods = {"Echo": grpc.unary_unary_rpc_method_handler(echo)}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("Test", methods)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    addresses = known_addresses(name_servers.host)
    await name_servers.answer(addresses, "127.0.0.1")
    name_servers.may_answer.clear()
    try:
        await until(lambda: addresses.look_up() or addresses.fallback(str(port)))
        async with channels.controller_channel(f"{name_servers.host}:{port}", TCP) as channel:
            assert await channel.unary_unary("/Test/Echo")(b"hello") == b"hello"
    finally:
        name_servers.may_answer.set()
        await server.stop(None)
