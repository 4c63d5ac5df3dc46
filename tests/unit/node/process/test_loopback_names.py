"""A node says so if its host name keeps other machines out."""

import asyncio
import socket
from unittest.mock import Mock

import pytest
from klamm.node.process import loopback_names
from klamm.node.settings.node_config import Address

HOSTS = {"kafka-1": ["127.0.1.1"], "kafka-2": ["10.0.0.2"], "both": ["127.0.1.1", "10.0.0.3"], "localhost": ["::1"]}


def resolve(host: str, *_: object) -> list[tuple[object, ...]]:
    if host not in HOSTS:
        raise socket.gaierror
    return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (address, 0)) for address in HOSTS[host]]


@pytest.mark.parametrize("host", [*HOSTS, "127.0.0.11", "0.0.0.0", "unknown"])
def test_a_name_with_only_loopback_addresses_is_logged_until_the_node_is_ready(
    host: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    monkeypatch.setattr(loopback_names, "_WARN_EVERY_S", 0)
    is_ready = Mock(side_effect=[False, True])
    asyncio.run(loopback_names.warn_of_loopback_names([Address(host, 9092), Address(host, 9192)], is_ready))
    events = [message.partition(";")[0] for message in caplog.messages]
    assert events == (["listening_on_loopback host=kafka-1 address=127.0.1.1"] * 2 if host == "kafka-1" else [])
