"""How the registry of a container reaches brokers that were named for Confluent's: by their ports for Kafka clients.

The registry speaks gRPC, so it asks each broker for that port. A single node often advertises it at localhost, for
programs outside of containers. That address is then made true in this container, by a relay to the node.
"""

from __future__ import annotations

import socket
import sys
import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from ...client.network.kafka_port import grpc_addresses
from ...client.structs import BrokerAddress
from ...cluster.settings.node_config import Address
from ...proto.errors import KafkaConfigurationError
from .registry_variables import SERVERS
from .tools.client_settings import ClientSettings

GRPC: Final = "GRPC://"
_ADVICE: Final = f"give the brokers a listener {GRPC}0.0.0.0:9192, and set {SERVERS}={GRPC}HOST:9192"
_POLL_SECONDS: Final = 0.5
_CONNECT_SECONDS: Final = 5.0
_CHUNK_BYTES: Final = 1 << 16


def find_brokers(servers: str, properties: Mapping[str, str]) -> str:
    """Returns the gRPC addresses of the brokers, and waits until one of them answers.

    Variables for Confluent's registry name the brokers' ports for Kafka clients. Klamm's registry speaks gRPC, so it
    asks each broker for that port.

    :raises KafkaConfigurationError: none can be asked
    """
    named = ClientSettings.at(servers).servers
    if servers.upper().startswith(GRPC):
        return ",".join(map(str, named))
    protocol = properties.get("kafkastore.security.protocol", "PLAINTEXT")
    if protocol.upper() != "PLAINTEXT" or "SSL://" in servers or "SASL_" in servers:
        raise KafkaConfigurationError(f"with TLS or logins, the registry needs the brokers' gRPC port: {_ADVICE}")
    if not (found := _ask(named)):
        print(f"Waiting for a broker at {servers} to tell its gRPC port. If none does, {_ADVICE}", file=sys.stderr)
    while not found:
        time.sleep(_POLL_SECONDS)
        found = _ask(named)
    return ",".join(map(str, found))


def _ask(named: tuple[BrokerAddress, ...]) -> list[BrokerAddress]:
    found = []
    for kafka in named:
        if addresses := grpc_addresses(kafka):
            advertised, listening = addresses[0], addresses[-1]
            if Address(*listening).is_loopback and not Address(*kafka).is_loopback:
                raise KafkaConfigurationError(f"{kafka} serves gRPC only to its own container: {_ADVICE}")
            relay_if_needed(Address(*advertised), Address(kafka.host, listening.port))
            found.append(advertised)
    return found


def relay_if_needed(advertised: Address, real: Address) -> None:
    """Forwards connections from an advertised loopback address to the real one, for as long as the process runs.

    A single node often advertises its gRPC port at localhost, for programs outside of containers. The relay makes that
    address work in this container, too.
    """
    if not advertised.is_loopback or (real.is_loopback and real.port == advertised.port):
        return
    host = "127.0.0.1" if advertised.host == "localhost" else advertised.host
    try:
        server = socket.create_server(
            (host, advertised.port), family=socket.AF_INET6 if ":" in host else socket.AF_INET
        )
    except OSError:  # the node itself has the port, or another relay
        return
    threading.Thread(target=_accept, args=(server, real), daemon=True).start()


def _accept(server: socket.socket, real: Address) -> None:
    while True:
        with suppress(ConnectionError):
            threading.Thread(target=_relay, args=(server.accept()[0], real), daemon=True).start()


def _relay(client: socket.socket, real: Address) -> None:
    with client, suppress(OSError), socket.create_connection(real, _CONNECT_SECONDS) as node:
        node.settimeout(None)
        back = threading.Thread(target=_copy, args=(node, client), daemon=True)
        back.start()
        _copy(client, node)
        back.join()


def _copy(source: socket.socket, target: socket.socket) -> None:
    with suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while chunk := source.recv(_CHUNK_BYTES):
            target.sendall(chunk)
    with suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)
