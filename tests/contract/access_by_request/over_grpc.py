"""Calls every gRPC method: without a login, with a forged token, and with more and more permissions.

A login over gRPC is a call of its own (`Login`), and its token goes with all others. So a client with a wrong password
has no token. The best that it can do is to make one itself.
"""

import asyncio
import time
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any, Final, cast

import grpc
import grpc.aio
from contract.access_by_request.grpc_calls import GRPC_CALLS
from contract.access_by_request.kafka_requests import MECHANISM
from contract.access_by_request.preparation import NOBODY, PASSWORD, user_of
from contract.access_by_request.row import (
    ABSENT,
    ALL_PERMISSIONS,
    ANSWERED,
    CLOSED,
    DESCRIBE_TOPIC,
    IDEMPOTENT_WRITE,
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
from google.protobuf.descriptor import MethodDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass
from harness.waiting import WAIT_S
from klamm.broker.security.login_token import LoginTokens
from klamm.client.network.login import ClientLogin, Metadata
from klamm.client.network.transport import ended_while_writing
from klamm.client.security import Security
from klamm.cluster.image import MetadataImage
from klamm.cluster.security.scram_credential import ScramCredential, ScramMechanism
from klamm.node.process import standard_services
from klamm.proto import broker_pb2, records_pb2
from klamm.proto.broker_pb2_grpc import BrokerStub
from klamm.proto.errors import ErrorCode
from klamm.proto.refusals import REFUSED_RESOURCE, refusal_text
from klamm.transport.channels import client_channel, error_number
from klamm.transport.login_metadata import LoginMessage

_OWN: Final = {
    each.full_name: each for file in (broker_pb2, records_pb2) for each in file.DESCRIPTOR.services_by_name.values()
}


CALLS: Final = (
    Row(api="Login", request=lambda _: {}),
    *GRPC_CALLS,
    Row(api="Check", request=lambda _: {}),
    Row(api="Watch", request=lambda _: {}),
    Row(api="ServerReflectionInfo", request=lambda _: {"list_services": "*"}),
)


def methods(services: tuple[str, ...]) -> dict[str, MethodDescriptor]:
    """The methods of these services by their names."""
    found = {}
    for service in services:
        descriptor = _OWN.get(service) or standard_services._POOL.FindServiceByName(service)
        found.update(descriptor.methods_by_name)
    return found


async def outcomes(address: str, security: Security, resources: Mapping[str, Resources]) -> Outcomes:
    """What comes back to each call in each state. Calls that may change something are made at the end.

    :param security: how a client connects; users and passwords are those of `preparation.py`
    """
    async with client_channel(address, certificates=security.certificates()) as channel:
        metadata_by_state = {
            NO_LOGIN: (),
            WRONG_PASSWORD: (("authorization", f"Bearer {_forged_token()}"),),
            NO_PERMISSION: await _log_in(channel, security, NOBODY),
        }
        metadata_by_state[ABSENT] = metadata_by_state[NO_PERMISSION]
        known = methods(await _services(channel, metadata_by_state[NO_PERMISSION]))
        assert known.keys() == {row.api for row in CALLS}, "each method that the broker has needs a row, and no other"
        found: dict[str, dict[str, str]] = {row.name: {} for row in CALLS}

        async def call(row: Row, state: str) -> None:
            metadata = metadata_by_state.get(state)
            if metadata is None:
                metadata = await _log_in(channel, security, user_of(row, state))
            request = row.request(NOTHING if state == ABSENT else resources[row.name])
            if row.api == "Login":
                password = "wrong" if state == WRONG_PASSWORD else PASSWORD
                metadata += cast(Metadata, LoginMessage("PLAIN", f"\0{NOBODY}\0{password}".encode()).metadata())
            outcome = await _outcome(channel, known[row.api], row, request, metadata)
            if state == ALL_PERMISSIONS and row.api == "GetMetadata" and not row.has_topic:
                outcome = await _once_created(outcome, channel, known[row.api], row, metadata)
            found[row.name][state] = outcome

        (last,) = (row for row in CALLS if row.api == "ReplaceSecret")  # it ends all logins
        sent = [(row, state) for row in CALLS for state in row.states]
        await asyncio.gather(*(call(row, state) for row, state in sent if state != ALL_PERMISSIONS))
        await asyncio.gather(*(call(row, state) for row, state in sent if state == ALL_PERMISSIONS and row is not last))
        await call(last, ALL_PERMISSIONS)
        return found


async def _services(channel: grpc.aio.Channel, metadata: Metadata) -> tuple[str, ...]:
    """The services that the broker says it has."""
    method = methods(("grpc.reflection.v1.ServerReflection",))["ServerReflectionInfo"]
    response = await _call(channel, method, {"list_services": "*"}, metadata)
    return tuple(service.name for service in response.list_services_response.service)


async def _log_in(channel: grpc.aio.Channel, security: Security, user: str) -> Metadata:
    login = ClientLogin(
        Security(
            security_protocol=security.security_protocol,
            sasl_mechanism=MECHANISM,
            sasl_plain_username=user,
            sasl_plain_password=PASSWORD,
        )
    )
    return await login.log_in(BrokerStub(channel))


def _forged_token() -> str:
    """What a client can make that knows the format of tokens, but neither the password nor the brokers' secret."""
    mechanism = ScramMechanism.SCRAM_SHA_256
    credential = ScramCredential.of_salted_password(NOBODY, mechanism, b"wrong", b"salt", 4096)
    image = replace(MetadataImage.empty(), secret=b"guessed", scram_credentials={(NOBODY, mechanism): credential})
    return LoginTokens(lambda: image).issue(NOBODY, int(time.time() * 1000) + 60_000)


async def _outcome(
    channel: grpc.aio.Channel, method: MethodDescriptor, row: Row, request: Any, metadata: Metadata
) -> str:
    while True:
        try:
            response = await _call(channel, method, request, metadata)
            break
        except grpc.aio.AioRpcError as error:
            if ended_while_writing(error):
                continue  # the broker has refused the call, and gRPC has lost the status (its issue 36066)
            number = error_number(error)
            _check_refusal(row, number, error.details() or "")
            return error.code().name if number is None else names_of({number})
    if response is grpc.aio.EOF:
        return CLOSED
    errors = set(_errors_in(row, response))
    if errors:
        return names_of(errors)
    return LEFT_OUT if row.lists and row.name not in str(response) else ANSWERED


async def _once_created(
    outcome: str, channel: grpc.aio.Channel, method: MethodDescriptor, row: Row, metadata: Metadata
) -> str:
    """A broker waits only a moment for a topic that it creates on first use, and then finishes in the background.

    The further requests create nothing. :raises TimeoutError: the first one has not created the topic
    """
    async with asyncio.timeout(WAIT_S):
        while outcome == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION.name:
            await asyncio.sleep(0.02)  # no event tells
            outcome = await _outcome(channel, method, row, {"topics": [row.name]}, metadata)
    return outcome


async def _call(channel: grpc.aio.Channel, method: MethodDescriptor, request: Any, metadata: Metadata) -> Any:
    """Returns the first response."""
    if isinstance(request, dict):
        request = GetMessageClass(method.input_type)(**request)
    asks, responses = (
        "stream" if streams else "unary" for streams in (method.client_streaming, method.server_streaming)
    )
    assert method.containing_service is not None
    callable_ = getattr(channel, f"{asks}_{responses}")(
        f"/{method.containing_service.full_name}/{method.name}",
        request_serializer=type(request).SerializeToString,
        response_deserializer=GetMessageClass(method.output_type).FromString,
    )
    call = callable_(iter([request]) if method.client_streaming else request, metadata=metadata, timeout=WAIT_S)
    if not method.server_streaming:
        return await call
    try:
        return await call.read()
    finally:
        call.cancel()


def _check_refusal(row: Row, code: int | None, text: str) -> None:
    """Checks that a refusal names the user, and one of the row's permissions with its resource."""
    if code not in REFUSED_RESOURCE:
        return
    assert "User:" in text, f"{row.name}: {text!r}"
    checked_first = {"InitProducerId": [IDEMPOTENT_WRITE], "DescribeProducers": [DESCRIBE_TOPIC]}
    expected = [
        refusal_text("", permission.operation, permission.resource_type, name)
        for permission in (*row.permissions, *checked_first.get(row.api, ()))
        for name in (row.name, NOTHING.name)
    ]
    assert not row.permissions or any(words in text for words in expected), f"{row.name}: {text!r}"


def _errors_in(row: Row, message: Message) -> Iterator[int]:
    for field, value in message.ListFields():
        if field.name.endswith("error_code"):
            _check_refusal(row, value, getattr(message, "error_message", ""))
            yield value
        elif isinstance(value, Message):
            yield from _errors_in(row, value)
        elif field.message_type is not None and not field.message_type.GetOptions().map_entry:
            for each in value:
                yield from _errors_in(row, each)
