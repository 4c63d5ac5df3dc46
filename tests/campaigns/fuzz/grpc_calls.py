"""Sends messages with hostile values to the broker's gRPC services. Protobuf encodes them, so they are well-formed."""

import asyncio
import traceback
from collections.abc import AsyncIterator, Callable
from random import Random
from typing import Any, Final

from google.protobuf.descriptor import FieldDescriptor, MethodDescriptor
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass
from harness.grpc_service import Call, Refused
from klamm.proto import broker_pb2, records_pb2

from campaigns.fuzz.attack import Report
from campaigns.fuzz.requests import Requests, Vocabulary
from campaigns.fuzz.target import Target

_AT_ONCE: Final = 50
_WAIT_S: Final = 30.0
_MAY_WAIT: Final = frozenset(
    {"JoinGroup", "SyncGroup", "HoldProducerSession", "Produce", "ProduceStream", "Fetch", "FetchStream", "Read"}
)
_RECORDS_WEIGHT: Final = 5
"""The service Records has few methods but much code behind them, so they are called more often."""
_JOB_REQUESTS: Final = 5
_BITS: Final = {
    FieldDescriptor.TYPE_INT32: ("int32", -1),
    FieldDescriptor.TYPE_INT64: ("int64", -1),
    FieldDescriptor.TYPE_UINT32: ("int32", 0),
    FieldDescriptor.TYPE_UINT64: ("int64", 0),
    FieldDescriptor.TYPE_FIXED64: ("int64", 0),
    FieldDescriptor.TYPE_SINT32: ("int32", -1),
    FieldDescriptor.TYPE_SINT64: ("int64", -1),
    FieldDescriptor.TYPE_ENUM: ("int32", -1),
}


class Messages:
    """Random messages of any type."""

    def __init__(self, seed: str, requests: Requests) -> None:
        self._random = Random(seed)
        self._requests = requests

    def for_call(self, method: MethodDescriptor) -> list[Any]:
        """The requests of one call."""
        kind = GetMessageClass(method.input_type)
        count = _JOB_REQUESTS if method.name == "TakeJobs" else 2 if method.client_streaming else 1
        sent = [self.of(kind) for _ in range(count)]
        for later in sent[1:] if method.name == "TakeJobs" else ():
            if self._random.random() < 0.95:  # or nearly every stream would end here
                later.ClearField("subscription")
        if method.name == "Publish" and self._random.random() < 0.7:  # the same for a partition that does not exist
            for record in sent[0].records:
                record.ClearField("partition")
        return sent

    def of(self, kind: type[Message]) -> Any:
        message = kind()
        for field in kind.DESCRIPTOR.fields:
            if self._random.random() < 0.9:
                self._fill(message, field)
        return message

    def _fill(self, message: Any, field: FieldDescriptor) -> None:
        if field.message_type is not None and field.message_type.GetOptions().map_entry:
            if field.message_type.fields_by_name["value"].type == FieldDescriptor.TYPE_STRING:
                getattr(message, field.name)[self._requests.text("name", "AlterableConfig")] = self._requests.text(
                    "value", ""
                )
        elif field.is_repeated:
            count = self._random.choice((0, 1, 1, 2, 3))
            getattr(message, field.name).extend(self._value(field) for _ in range(count))
        elif field.message_type is not None:
            getattr(message, field.name).CopyFrom(self._value(field))
        else:
            setattr(message, field.name, self._value(field))

    def _value(self, field: FieldDescriptor) -> Any:
        if field.message_type is not None:
            return self.of(GetMessageClass(field.message_type))
        if field.type == FieldDescriptor.TYPE_STRING:
            return self._requests.text(field.name, "")
        if field.type == FieldDescriptor.TYPE_BYTES:
            is_id = field.name == "topic_id" and self._random.random() < 0.8
            return self._requests.identifier().bytes if is_id else self._requests.data(field.name)
        if field.type == FieldDescriptor.TYPE_BOOL:
            return self._requests.flag()
        if field.type in (FieldDescriptor.TYPE_DOUBLE, FieldDescriptor.TYPE_FLOAT):
            return self._requests.real()
        kafka_type, least = _BITS[field.type]
        return max(self._requests.number(field.name, kafka_type), least if least == 0 else -(2**63))


async def attack_grpc(target: Target, vocabulary: Vocabulary, calls: int, seed: str, report: Report) -> None:
    """Makes at least this number of calls, each with random messages."""
    random = Random(seed)
    messages = Messages(seed, Requests(random, vocabulary))
    methods = [
        *broker_pb2.DESCRIPTOR.services_by_name["Broker"].methods,
        *list(records_pb2.DESCRIPTOR.services_by_name["Records"].methods) * _RECORDS_WEIGHT,
    ]
    made = 0
    while made < calls:
        running = [asyncio.ensure_future(_call(target, random.choice(methods), messages)) for _ in range(_AT_ONCE)]
        made += len(running)
        for violation in await asyncio.gather(*running):
            if violation is not None:
                report.note(violation, ())
        target.check()
        for text in target.violations:
            report.note(text, ())
        target.violations.clear()


async def _call(target: Target, method: MethodDescriptor, messages: Messages) -> str | None:
    """Returns what went wrong."""
    sent, context = messages.for_call(method), _EndingCall()
    service = (
        target.server.components.records
        if method.containing_service.name == "Records"
        else target.server.components.service
    )
    call: Callable[..., Any] = getattr(service, method.name)
    response = call(_stream(sent) if method.client_streaming else sent[0], context)
    try:
        async with asyncio.timeout(_WAIT_S):
            if method.server_streaming:
                async for _ in response:
                    pass
            else:
                (await response).SerializeToString()
    except Refused:
        pass
    except TimeoutError:
        if method.name not in _MAY_WAIT:
            return f"{method.name} does not answer"
    except Exception:  # noqa: BLE001 - reported as a fault: the client would only hear of an unknown error
        return f"{method.name}: {traceback.format_exc()}\n{sent}"
    finally:
        context.end()
    return None


class _EndingCall(Call):
    def __init__(self) -> None:
        super().__init__()
        self._callbacks: list[Callable[[Any], object]] = []

    def add_done_callback(self, callback: Any) -> None:
        self._callbacks.append(callback)

    def end(self) -> None:
        for callback in self._callbacks:
            callback(self)


async def _stream(sent: list[Any]) -> AsyncIterator[Any]:
    for message in sent:
        yield message
        await asyncio.sleep(0.05)  # of the simulated clock: jobs arrive, which the next message can acknowledge
