"""ApiVersions (key 18), versions 0 to 5. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class ApiVersionsRequest:
    __slots__ = ()

    client_software_name: str = ""  # versions 3 to 5
    client_software_version: str = ""  # versions 3 to 5
    cluster_id: str | None = None  # version 5
    node_id: int = -1  # version 5


@dataclass(slots=True)
class ApiVersionsResponse:
    error_code: ErrorCode
    api_keys: tuple[ApiVersion, ...]
    throttle_time: timedelta  # versions 1 to 5
    supported_features: tuple[SupportedFeatureKey, ...] = ()  # versions 3 to 5
    finalized_features_epoch: int = -1  # versions 3 to 5
    finalized_features: tuple[FinalizedFeatureKey, ...] = ()  # versions 3 to 5
    zk_migration_ready: bool = False  # versions 3 to 5


@dataclass(slots=True)
class FinalizedFeatureKey:
    name: str
    max_version_level: int
    min_version_level: int


@dataclass(slots=True)
class SupportedFeatureKey:
    name: str
    min_version: int
    max_version: int


@dataclass(slots=True)
class ApiVersion:
    api_key: int
    min_version: int
    max_version: int
