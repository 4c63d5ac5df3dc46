"""AlterConfigs (key 33), versions 0 to 2. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class AlterConfigsRequest:
    __slots__ = ()

    resources: tuple[RequestAlterConfigsResource, ...]
    validate_only: bool


class RequestAlterConfigsResource:
    __slots__ = ()

    resource_type: int
    resource_name: str
    configs: tuple[RequestAlterableConfig, ...]


class RequestAlterableConfig:
    __slots__ = ()

    name: str
    value: str | None


@dataclass(slots=True)
class AlterConfigsResponse:
    throttle_time: timedelta
    responses: tuple[AlterConfigsResourceResponse, ...]


@dataclass(slots=True)
class AlterConfigsResourceResponse:
    error_code: ErrorCode
    error_message: str | None
    resource_type: int
    resource_name: str
