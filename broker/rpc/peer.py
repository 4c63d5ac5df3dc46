"""Reads the host and the name of a gRPC call's client. Groups and transactions show them to operators."""

import re
from typing import Final
from urllib.parse import unquote

from ...proto import broker_pb2
from ...proto.client_warnings.libraries import SDK_SOFTWARE
from ..coordination.client_connection import Attempt
from .errors import Context

_USER_AGENT: Final = "user-agent"
_PREFIX: Final = "klamm/"
_NAME_LENGTH_MAX: Final = 249
_VERSION: Final = re.compile(r"klamm-version/([0-9A-Za-z.+!-]{1,60})")


def client_host(context: Context) -> str:
    """Returns the address of the client in Kafka's form, "/127.0.0.1"."""
    return f"/{peer_address(context.peer())[0]}"


def peer_address(peer: str) -> tuple[str, int]:
    """Returns the host and port in gRPC's name of a peer, such as ipv4:127.0.0.1:5000 or ipv6:[::1]:5000.

    Without a port, 0.
    """
    host, _, port = unquote(peer).partition(":")[2].rpartition(":")
    return host.strip("[]"), int(port) if port.isdecimal() else 0


def client_id(context: Context) -> str:
    """Returns the `client_id` of a client of Klamm; "" for another one.

    It is the first word that the client says of itself.
    """
    for key, value in context.invocation_metadata() or ():
        if key == _USER_AGENT and isinstance(value, str) and value.startswith(_PREFIX):
            return value.removeprefix(_PREFIX).partition(" grpc-")[0][:_NAME_LENGTH_MAX]
    return ""


def client_software(context: Context) -> str:
    """Returns the library and its version, such as "klamm 1.0.0", from the last word of the user agent; "" if it has
    none.
    """
    for key, value in context.invocation_metadata() or ():
        if key == _USER_AGENT and isinstance(value, str) and (match := _VERSION.fullmatch(value.rpartition(" ")[2])):
            return f"{SDK_SOFTWARE} {match[1]}"
    return ""


def attempt_of(
    request: broker_pb2.InitProducerIdRequest | broker_pb2.CommitTransactionOffsetsRequest,
) -> Attempt | None:
    """Returns which attempt of a request this is, or None if the client does not number its requests."""
    return Attempt(request.attempt.sender_id, request.attempt.number) if request.HasField("attempt") else None
