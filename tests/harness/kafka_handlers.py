"""The Kafka handlers over the controllers' real decisions. Tests send encoded requests and get encoded responses."""

import asyncio
import importlib
import inspect
import io
import typing
from collections.abc import Mapping
from dataclasses import fields, is_dataclass
from datetime import timedelta
from functools import cache
from types import UnionType
from typing import Any, cast

from harness.fake_clock import FakeClock
from harness.kafka_client import read_message
from harness.metadata_cluster import MetadataCluster
from kio.serial import entity_writer
from klamm.broker.kafka import messages
from klamm.broker.kafka.client_library import ClientLibrary
from klamm.broker.kafka.context import BrokerContext, RequestContext
from klamm.broker.kafka.encoder import entity_encoder
from klamm.broker.kafka.table import APIS, Api
from klamm.broker.membership.commands import AdminCommands
from klamm.broker.membership.producer_ids import ProducerIds
from klamm.broker.replication.streams.lost_leaders import LostLeaders
from klamm.broker.security.authorizer import Authorizer
from klamm.broker.security.client_quotas import ClientQuotas
from klamm.broker.security.identity import NOBODY, ClientIdentity
from klamm.broker.settings.config import BROKER_DEFINITION, BrokerConfig
from klamm.broker.settings.config_changes import ConfigChanges
from klamm.broker.settings.config_description import ConfigDescriber
from klamm.broker.settings.dynamic_config import with_settings
from klamm.cluster.features import METADATA_VERSION
from klamm.cluster.image import MetadataImage
from klamm.controller.active_controller import VOTER_CHANGES
from klamm.node.process.log_levels import log_levels
from klamm.node.security.authorization import Authorization
from klamm.proto.command_pb2 import Command, CommandResponse
from klamm.proto.controller_pb2 import DescribeQuorumResponse
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerEpoch, BrokerId

API_OF = {api.name: api for api in APIS.values()}

PROPERTIES = {
    "node.id": "1",
    "log.dirs": "/tmp/none",
    "controller.quorum.bootstrap.servers": "127.0.0.1:9292",
    "log.retention.ms": "1000000",
}


class DecidingControllers:
    """A stand-in for the client of the controllers, which decides each command at once."""

    def __init__(self, cluster: MetadataCluster) -> None:
        self._cluster = cluster
        self.commands: list[Command] = []
        self.quorum: DescribeQuorumResponse | None = None
        self.silent = False  # as if no controller answered

    async def submit(self, command: Command, *, timeout_ms: int) -> CommandResponse:
        if self.silent:
            await asyncio.sleep(timeout_ms / 1000)
        if timeout_ms <= 0 or self.silent:
            return CommandResponse(error_code=ErrorCode.REQUEST_TIMED_OUT, error_message="no time")
        self.commands.append(command)
        if command.WhichOneof("command") in VOTER_CHANGES:
            return CommandResponse(error_code=ErrorCode.INVALID_REQUEST, error_message="there is no quorum here")
        command.controller_epoch = self._cluster.controller_epoch
        command.seed = len(self.commands)
        command.decision_version = METADATA_VERSION
        return self._cluster.send(command).response

    async def knows_active_controller(self) -> bool:
        return not self.silent

    async def describe_quorum(self) -> DescribeQuorumResponse | None:
        return self.quorum


class Handlers:
    """The Kafka handlers of one broker in a `MetadataCluster`, with everything that they need."""

    def __init__(
        self,
        cluster: MetadataCluster,
        *,
        broker_id: int = 1,
        auto_create_topics: bool = True,
        properties: Mapping[str, str] = PROPERTIES,
        authorization: Authorization | None = None,
        **parts: Any,
    ) -> None:
        self.cluster = cluster
        self.controllers = DecidingControllers(cluster)
        self.waits: list[int] = []
        self.clock = FakeClock()
        self.client: ClientIdentity = NOBODY  # who sends the next requests
        self.library = ClientLibrary.OTHER
        describer = ConfigDescriber(BrokerId(broker_id), BROKER_DEFINITION, properties, log_levels)

        async def check(settings: Mapping[str, str]) -> None:
            with_settings(BrokerConfig.from_properties(properties), settings)

        admin = AdminCommands(
            broker_id=BrokerId(broker_id),
            controller=self.controllers,
            image=lambda: self.image,
            wait_for_metadata=self._wait_for_metadata,
            configs=describer,
            config_changes=ConfigChanges(describer, check),
            auto_create_topics=auto_create_topics,
        )
        self.broker = BrokerContext(
            **{
                "broker_id": BrokerId(broker_id),
                "config": cast(Any, None),
                "clock": self.clock,
                "admin": admin,
                "replica_manager": cast(Any, None),
                "lost_leaders": LostLeaders(self.clock),
                "log_dirs": cast(Any, None),
                "producer_ids": ProducerIds(BrokerId(broker_id), self._broker_epoch, self.controllers),
                "groups": cast(Any, None),
                "share_manager": cast(Any, None),
                "transactions": cast(Any, None),
                "marker_writer": cast(Any, None),
                "authorizer": Authorizer(authorization or Authorization(), lambda: self.image, self.clock),
                "quotas": ClientQuotas(lambda: self.image, parts.get("clock", self.clock)),
                **parts,
            }
        )

    @property
    def image(self) -> MetadataImage:
        return self.cluster.image

    def _broker_epoch(self) -> BrokerEpoch:
        return self.image.brokers[self.broker.broker_id].broker_epoch

    async def _wait_for_metadata(self, end_offset: int, timeout_ms: int) -> bool:
        self.waits.append(end_offset)
        return True

    async def ask_async(self, name: str, version: int, **values: Any) -> Any:
        """Sends a request to its handler, and returns kio's response. Both messages are encoded and decoded."""
        context = RequestContext(self.broker, self.client, version, "test", "/127.0.0.1")
        context.library = self.library
        handle = importlib.import_module(f"klamm.broker.kafka.handlers.{name}").handle
        request = over_the_wire(request_of(name, version, **values))
        response = handle(request, context)
        if inspect.isawaitable(response):
            response = await response
        return over_the_wire(response, messages.response_class(name, version))

    def ask(self, name: str, version: int | None = None, **values: Any) -> Any:
        """Like `ask_async`, for tests without an event loop; by default in the newest version."""
        version = API_OF[name].max_version if version is None else version
        return asyncio.run(self.ask_async(name, version, **values))


def versions_of(name: str) -> range:
    """All versions of an API that the broker serves."""
    api: Api = API_OF[name]
    return range(api.min_version, api.max_version + 1)


def over_the_wire(message: Any, kind: type | None = None) -> Any:
    """Encodes and decodes a message. A typed response, or bytes, need `kind`: the class of their version."""
    if isinstance(message, bytes):
        data = message
    else:
        assert kind is None or type(message).__name__ == kind.__name__
        buffer = io.BytesIO()
        entity_writer(kind or type(message))(buffer, message)
        data = buffer.getvalue()
        assert kind is None or entity_encoder(kind)(message) == data
    decoded, size = read_message(kind or type(message), data)
    assert size == len(data)
    return decoded


def in_version(kind: type, /, **values: Any) -> Any:
    """Builds a message of one version's class from those `values` that it has fields for."""
    return kind(**{field.name: values[field.name] for field in fields(kind) if field.name in values})


def request_of(name: str, version: int, **values: Any) -> Any:
    """Builds kio's request from mappings. Missing fields are empty; fields that the version lacks are ignored."""
    schema = messages.request_schema(name, version)
    return _build(getattr(schema, messages.class_name(name, "Request")), values)


def _build(kind: type, values: Mapping[str, Any]) -> Any:
    hints = _hints_of(kind)
    known = {field.name for field in fields(kind)}
    made = {name: _value(hints[name], value) for name, value in values.items() if name in known}
    for name in known - made.keys():
        field = kind.__dataclass_fields__[name]  # type: ignore[attr-defined]
        if field.default is field.default_factory:  # both are MISSING
            made[name] = _empty(hints[name])
    return kind(**made)


@cache
def _hints_of(kind: type) -> Mapping[str, Any]:
    return typing.get_type_hints(kind)


def _value(hint: Any, value: Any) -> Any:
    nested = _nested(hint)
    if nested is not None and isinstance(value, Mapping):
        return _build(nested, value)
    if isinstance(value, (list, tuple)):
        return tuple(_value(hint, item) for item in value)
    if "imedelta" in str(hint) and isinstance(value, int):
        return timedelta(milliseconds=value)
    return value


def _nested(hint: Any) -> type | None:
    if is_dataclass(hint):
        return cast(type, hint)
    return next((found for part in typing.get_args(hint) if (found := _nested(part)) is not None), None)


def _empty(hint: Any) -> Any:
    if isinstance(hint, UnionType) or type(None) in typing.get_args(hint):
        return None
    if typing.get_origin(hint) is tuple:
        return ()
    if "imedelta" in str(hint):
        return timedelta(0)
    if hint is bool:
        return False
    return "" if issubclass(hint, str) else b"" if issubclass(hint, bytes) else 0
