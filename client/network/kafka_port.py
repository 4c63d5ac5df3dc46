"""Finds the gRPC addresses of a cluster whose Kafka addresses a user has given.

People know a cluster by its Kafka port, and `--bootstrap-server localhost:9092` is what they type. The SDK and the
`klamm` command talk gRPC. So they ask the Kafka listener for the broker's setting `advertised.listeners`. It names
both ports. If the broker is not Klamm's, the user is told so.
"""

import io
import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final, cast

from kio.schema.api_versions.v0.request import ApiVersionsRequest
from kio.schema.api_versions.v0.response import ApiVersionsResponse
from kio.schema.describe_configs.v1.request import DescribeConfigsRequest, DescribeConfigsResource
from kio.schema.describe_configs.v1.response import DescribeConfigsResponse
from kio.schema.metadata.v1.request import MetadataRequest
from kio.schema.metadata.v1.response import MetadataResponse
from kio.serial import entity_reader, entity_writer
from kio.serial.errors import SerialError
from kio.static.primitive import i8

from ...proto.errors import NodeNotReadyError
from ...proto.identifiers import GRPC_LISTENER, GRPC_LISTENERS, OWN_KAFKA_CLIENT_ID
from ..config import LOOPBACK_HOSTS, parse_bootstrap_servers
from ..structs import BrokerAddress

_SECONDS_MAX: Final = 2.0
_RESPONSE_BYTES_MAX: Final = 1 << 20
_BROKER_RESOURCE: Final = 4
_KEYS: Final = ("advertised.listeners", "listeners")
_ANY_HOST: Final = ("0.0.0.0", "::")
_NO_BROKER: Final = (OSError, ValueError, struct.error, EOFError, IndexError, SerialError)
"""The errors to expect if the listener is not a Kafka broker, and so may send anything."""


def grpc_servers(kafka_servers: str, *, has_tls: bool = False) -> str | None:
    """Returns the gRPC addresses of the brokers at these Kafka addresses, or None if no Kafka listener is there.

    :param has_tls: take only the ports from the responses. They are not protected, and a forged one could name a host
        whose valid certificate an attacker owns
    :raises NodeNotReadyError: the broker there is not Klamm's, or does not tell its gRPC address
    """
    listeners = [address for address in parse_bootstrap_servers(kafka_servers) if _speaks_kafka(address)]
    if not listeners:
        return None
    if addresses := [str(grpc) for kafka in listeners if (grpc := _grpc_address(kafka, keeps_host=has_tls))]:
        return ",".join(addresses)
    if _is_klamm(listeners[0]):
        raise NodeNotReadyError(
            f"{listeners[0]} is Klamm's port for Kafka clients, and this command needs the gRPC port. That is the "
            "broker's listener GRPC, by default on port 9192"
        )
    raise NodeNotReadyError(
        f"{listeners[0]} is Apache Kafka or another broker with its protocol, but not Klamm. This command works only "
        "with Klamm; for that cluster, use Kafka's own tools or kcat"
    )


def _speaks_kafka(address: BrokerAddress) -> bool:
    """Returns True if the address answers ApiVersions, which brokers do even before a login."""
    with suppress(*_NO_BROKER), socket.create_connection(address, _SECONDS_MAX) as connection:
        return bool(kafka_call(connection, ApiVersionsRequest(), ApiVersionsResponse).api_keys)
    return False


def _is_klamm(kafka: BrokerAddress) -> bool:
    """Returns True if the Kafka listener is Klamm's, which answers an HTTP request with a hint.

    Apache Kafka closes the connection.
    """
    with suppress(*_NO_BROKER), socket.create_connection(kafka, _SECONDS_MAX) as connection:
        connection.sendall(b"GET / HTTP/1.1\r\n\r\n")
        return _read(connection, 4) == b"HTTP"
    return False


def _grpc_address(kafka: BrokerAddress, *, keeps_host: bool) -> BrokerAddress | None:
    addresses = grpc_addresses(kafka)
    if kafka.host not in LOOPBACK_HOSTS:  # the broker's localhost may be another container's, so it comes last
        addresses = sorted(addresses, key=lambda address: address.host in LOOPBACK_HOSTS)
    address = next(iter(addresses), None)
    return BrokerAddress(kafka.host, address.port) if address is not None and keeps_host else address


def grpc_addresses(kafka: BrokerAddress) -> list[BrokerAddress]:
    """Returns the gRPC address that this broker advertises, then the one that it listens at.

    Empty if it does not tell.
    """
    with suppress(*_NO_BROKER), socket.create_connection(kafka, _SECONDS_MAX) as connection:
        connection.settimeout(_SECONDS_MAX)
        cluster = kafka_call(connection, MetadataRequest(topics=()), MetadataResponse)
        # Each broker knows its own listeners only, and the metadata does not say which one this is.
        resources = tuple(
            DescribeConfigsResource(
                resource_type=i8(_BROKER_RESOURCE), resource_name=str(broker.node_id), configuration_keys=_KEYS
            )
            for broker in cluster.brokers
        )
        response = kafka_call(connection, DescribeConfigsRequest(resources=resources), DescribeConfigsResponse)
        values = {config.name: config.value for result in response.results for config in result.configs}
        addresses = _addresses_beside({broker.host for broker in cluster.brokers}, values)
        return [
            BrokerAddress(kafka.host, address.port) if address.host in _ANY_HOST else address for address in addresses
        ]
    return []


def _addresses_beside(kafka_hosts: set[str], values: dict[str, str | None]) -> list[BrokerAddress]:
    """Returns the addresses of the gRPC listener that is advertised at one of these hosts, or else those of GRPC."""
    for name in GRPC_LISTENERS:
        addresses = list(_addresses(values, name))
        if addresses and addresses[0].host in kafka_hosts:
            return addresses
    return list(_addresses(values, GRPC_LISTENER))


def _addresses(values: dict[str, str | None], wanted_name: str) -> Iterator[BrokerAddress]:
    for key in _KEYS:
        for listener in (values.get(key) or "").split(","):
            name, separator, address = listener.strip().partition("://")
            if separator and name.upper() == wanted_name:
                yield from parse_bootstrap_servers(address)


def kafka_call[Response](
    connection: socket.socket, request: Any, response: type[Response], bytes_max: int = _RESPONSE_BYTES_MAX
) -> Response:
    """Sends a request of kio, and reads the response to it.

    :raises EOFError: the connection was closed
    :raises ValueError: the response is larger than `bytes_max`, or not from a broker
    """
    header = request.__header_schema__(
        request_api_key=request.__api_key__,
        request_api_version=request.__version__,
        correlation_id=0,
        client_id=OWN_KAFKA_CLIENT_ID,
    )
    body = io.BytesIO()
    for part in (header, request):
        entity_writer(type(part))(body, part)
    connection.sendall(struct.pack(">i", body.tell()) + body.getvalue())
    (size,) = struct.unpack(">i", _read(connection, 4))
    if not 4 <= size <= bytes_max:
        raise ValueError(f"a response of {size} bytes")
    frame = _read(connection, size)
    schema = cast("Any", response)
    _, header_bytes = entity_reader(schema.__header_schema__)(frame, 0)
    decoded: Response = entity_reader(schema)(frame, header_bytes)[0]
    return decoded


def _read(connection: socket.socket, size: int) -> bytes:
    parts = []
    while size:
        parts.append(connection.recv(min(size, _RESPONSE_BYTES_MAX)))
        if not parts[-1]:
            raise EOFError
        size -= len(parts[-1])
    return b"".join(parts)
