"""ListConfigResources (key 74), versions 0 to 1. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class ListConfigResourcesRequest:
    __slots__ = ()

    resource_types: tuple[int, ...] = ()  # version 1


@dataclass(slots=True)
class ListConfigResourcesResponse:
    throttle_time: timedelta
    error_code: ErrorCode
    config_resources: tuple[ConfigResource, ...]


@dataclass(slots=True)
class ConfigResource:
    resource_name: str
    resource_type: int = 16  # version 1
