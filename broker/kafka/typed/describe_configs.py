"""DescribeConfigs (key 32), versions 0 to 4. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class DescribeConfigsRequest:
    __slots__ = ()

    resources: tuple[RequestDescribeConfigsResource, ...]
    include_synonyms: bool = False  # versions 1 to 4
    include_documentation: bool = False  # versions 3 to 4


class RequestDescribeConfigsResource:
    __slots__ = ()

    resource_type: int
    resource_name: str
    configuration_keys: tuple[str, ...] | None


@dataclass(slots=True)
class DescribeConfigsResponse:
    throttle_time: timedelta
    results: tuple[DescribeConfigsResult, ...]


@dataclass(slots=True)
class DescribeConfigsResult:
    error_code: ErrorCode
    error_message: str | None
    resource_type: int
    resource_name: str
    configs: tuple[DescribeConfigsResourceResult, ...]


@dataclass(slots=True)
class DescribeConfigsResourceResult:
    name: str
    value: str | None
    read_only: bool
    is_sensitive: bool
    synonyms: tuple[DescribeConfigsSynonym, ...]  # versions 1 to 4
    documentation: str | None  # versions 3 to 4
    config_source: int = -1  # versions 1 to 4
    config_type: int = 0  # versions 3 to 4
    is_default: bool = False  # version 0


@dataclass(slots=True)
class DescribeConfigsSynonym:
    name: str
    value: str | None
    source: int
