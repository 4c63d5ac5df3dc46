"""DescribeConfigs (key 32), versions 0 to 4: the settings of topics, brokers, groups, loggers and subscriptions.

    1    sources of values and synonyms (KIP-226)
    3    types and documentation (KIP-569)
    4    flexible

A resource that is named twice is described once. The response is written piece by piece, because each topic has about
forty settings.
"""

from collections.abc import Sequence
from typing import Final

from ....node.process.time_slice import TimeSlice
from ....proto.errors import ErrorCode
from ....proto.kafka_types import NO_TAGS, WireWriter
from ....proto.metadata_pb2 import CONFIG_RESOURCE_BROKER
from ...settings.config_description import ConfigDescriptions
from ...settings.described_config import ConfigSource, DescribedConfig
from ..context import RequestContext
from ..messages import encoded
from ..typed.describe_configs import (
    DescribeConfigsRequest,
    DescribeConfigsResourceResult,
    DescribeConfigsSynonym,
)
from .shared.described_settings import in_kafkas_terms

FLEXIBLE: Final = 4
RESPONSE_BYTES_MAX: Final = 128 * 1024 * 1024
"""Enough for fifty thousand topics. Once a response is larger, its remaining resources get an error."""
_TYPES: Final = {"boolean": 1, "string": 2, "int": 3, "short": 4, "long": 5, "double": 6, "list": 7, "password": 9}
"""Kafka's numbers for the types of settings."""


async def handle(request: DescribeConfigsRequest, context: RequestContext) -> bytes:
    """Describes the settings of each resource, as this broker sees them."""
    wanted = dict.fromkeys(
        (resource.resource_type, resource.resource_name, frozenset(resource.configuration_keys or ()))
        for resource in request.resources
    )
    head = WireWriter(context.api_version >= FLEXIBLE)
    head.int32(0)  # throttle time
    head.count(len(wanted))
    parts = [head.getvalue()]
    size_bytes = 0
    permissions = context.permissions
    results = _Results(request, context)
    time_slice = TimeSlice()
    for kind, name, keys in wanted:
        if refusal := permissions.settings_error(kind, name):
            part = results.refused(kind, name, refusal, refusal.message)
        elif size_bytes < RESPONSE_BYTES_MAX:
            part = results.describe(kind, name, keys)
        else:
            part = results.refused(kind, name, ErrorCode.INVALID_REQUEST, "too much for one answer: ask for fewer")
        parts.append(part)
        size_bytes += len(part)
        await time_slice.pause()
    end = WireWriter(context.api_version >= FLEXIBLE)
    end.tags(NO_TAGS)
    return b"".join((*parts, end.getvalue()))


class _Results:
    """Makes the results of one request."""

    def __init__(self, request: DescribeConfigsRequest, context: RequestContext) -> None:
        self._request = request
        self._context = context
        self._descriptions = ConfigDescriptions(context.broker.admin.configs, context.broker.image(), self._encoded)

    def describe(self, kind: int, name: str, keys: frozenset[str]) -> bytes:
        """Returns the result for one resource, with only the settings in `keys`, or with all if `keys` is empty."""
        error, message, entries = self._descriptions.describe(kind, name, keys)
        # For the cluster-wide broker settings, Kafka returns those that were set, without defaults.
        with_defaults = kind != CONFIG_RESOURCE_BROKER or name != ""
        configs = [config for source, config in entries if with_defaults or source is ConfigSource.CLUSTER]
        return self._result(kind, name, configs, error, message)

    def refused(self, kind: int, name: str, error: ErrorCode, message: str) -> bytes:
        """Returns the result for a resource that is answered with an error."""
        return self._result(kind, name, (), error, message)

    def _encoded(self, config: DescribedConfig) -> tuple[ConfigSource, bytes]:
        config = in_kafkas_terms(config)
        return config.source, encoded(_config(self._request, config), self._context.api_version)

    def _result(
        self, kind: int, name: str, configs: Sequence[bytes], error: ErrorCode = ErrorCode.NONE, message: str = ""
    ) -> bytes:
        result = WireWriter(self._context.api_version >= FLEXIBLE)
        result.int16(error)
        result.nullable_string(message or None)
        result.int8(kind)
        result.string(name)
        result.count(len(configs))
        result.raw(b"".join(configs))
        result.tags(NO_TAGS)
        return result.getvalue()


def _config(request: DescribeConfigsRequest, config: DescribedConfig) -> DescribeConfigsResourceResult:
    synonyms = config.synonyms if request.include_synonyms else ()
    return DescribeConfigsResourceResult(
        name=config.name,
        value=config.value,
        read_only=config.read_only,
        is_default=config.source is ConfigSource.DEFAULT,
        config_source=config.source,
        is_sensitive=config.is_sensitive,
        synonyms=tuple(
            DescribeConfigsSynonym(name=synonym.name, value=synonym.value, source=synonym.source)
            for synonym in synonyms
        ),
        config_type=_TYPES.get(config.type, 0),
        documentation=config.documentation if request.include_documentation else None,
    )
