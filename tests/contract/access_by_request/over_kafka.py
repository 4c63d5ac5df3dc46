"""Sends every request over Kafka's protocol: without a login, with a wrong password, and with growing permissions."""

import asyncio
import struct
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Final

from contract.access_by_request.kafka_requests import MECHANISM
from contract.access_by_request.preparation import NOBODY, PASSWORD, errors_in, newest, user_of
from contract.access_by_request.row import (
    ABSENT,
    ALL_PERMISSIONS,
    ANSWERED,
    CLOSED,
    LEFT_OUT,
    NO_LOGIN,
    NO_PERMISSION,
    NOTHING,
    WRONG_PASSWORD,
    Outcomes,
    Resources,
    Row,
    names_of,
)
from harness.kafka_client import KafkaClient, decode_response
from harness.kafka_handlers import request_of
from klamm.client.network.scram import ScramLogin
from klamm.proto.errors import ErrorCode

_CONNECTIONS_MAX: Final = 20
"""At a time. Each of them costs a login."""
_FIRST_TRANSACTION: Final = struct.Struct(">bibh")
"""Tags of the header, throttle time, number of transactions, error. kio cannot read one that has not started."""


@dataclass(frozen=True, slots=True)
class Listener:
    """Where users log in by SCRAM."""

    host: str
    port: int

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[KafkaClient]:
        async with KafkaClient.connect(self.host, self.port) as client:
            yield client

    @asynccontextmanager
    async def log_in(self, user: str, password: str) -> AsyncIterator[KafkaClient]:
        """:raises AssertionError: the login failed."""
        async with self.connect() as client:
            await begin_login(client, user, password)
            _, response = await client.receive()
            assert not response.error_code, response
            yield client


async def begin_login(client: KafkaClient, user: str, password: str) -> None:
    """Sends everything that a login needs. The answer that decides is still to come."""
    shaken = await client.call("sasl_handshake", 1, mechanism=MECHANISM)
    assert not shaken.error_code, shaken
    scram = ScramLogin(MECHANISM, user, password)
    first = await client.call("sasl_authenticate", 2, auth_bytes=scram.first())
    assert not first.error_code, first
    client.send("sasl_authenticate", 2, auth_bytes=scram.last(first.auth_bytes))


async def outcomes(listener: Listener, rows: Sequence[Row], resources: Mapping[str, Resources]) -> Outcomes:
    """What comes back to each request in each state. Requests that may change something are sent at the end."""
    found: dict[str, dict[str, str]] = {row.name: {} for row in rows}
    free = asyncio.Semaphore(_CONNECTIONS_MAX)

    async def send(row: Row, state: str) -> None:
        async with free:
            found[row.name][state] = await _outcome(listener, row, state, resources[row.name])

    async with listener.log_in(NOBODY, PASSWORD) as client:  # the same for all, because logins take most of the time
        for row in rows:
            if row.permissions:
                for state, about in ((NO_PERMISSION, resources[row.name]), (ABSENT, NOTHING)):
                    _send(client, row, about)
                    found[row.name][state] = await _read(client, row)
    rest = [(row, state) for row in rows for state in row.states if state not in found[row.name]]
    await asyncio.gather(*(send(row, state) for row, state in rest if state != ALL_PERMISSIONS))
    await asyncio.gather(*(send(row, state) for row, state in rest if state == ALL_PERMISSIONS))
    return found


async def _outcome(listener: Listener, row: Row, state: str, resources: Resources) -> str:
    if state == NO_LOGIN:
        async with listener.connect() as client:
            _send(client, row, resources)
            return await _read(client, row)
    if state == WRONG_PASSWORD:
        async with listener.connect() as client:
            await begin_login(client, NOBODY, "wrong")
            _send(client, row, resources)  # right behind it: a broker must not serve what it has already read
            refused = await _read(client, row)
            rest = await _read(client, row)
            return refused if rest == CLOSED else f"{refused}, then {rest}"
    async with listener.log_in(user_of(row, state), PASSWORD) as client:
        _send(client, row, resources)
        return await _read(client, row)


def _send(client: KafkaClient, row: Row, resources: Resources) -> None:
    version = newest(row.api) if row.version is None else row.version
    client.send(row.api, version, request_of(row.api, version, **row.request(resources)))


async def _read(client: KafkaClient, row: Row) -> str:
    """The errors in the next response, or what it shows without any."""
    try:
        _, api, version, body = await client.receive_body()
    except asyncio.IncompleteReadError, ConnectionError:
        return CLOSED
    if api == "describe_transactions":
        response, errors = None, {_FIRST_TRANSACTION.unpack_from(body)[-1]} - {0}
    else:
        response = decode_response(api, version, body)
        errors = set(errors_in(response))
    if api == "metadata" and not row.has_topic:  # the topic is created, but this response lacks it
        errors.discard(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    if errors:
        return names_of(errors)
    return LEFT_OUT if row.lists and row.name not in str(response) else ANSWERED
