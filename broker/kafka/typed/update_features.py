"""UpdateFeatures (key 57), versions 0 to 2. Written by `make messages`; do not edit."""

from dataclasses import dataclass
from datetime import timedelta

from ....proto.errors import ErrorCode


class UpdateFeaturesRequest:
    __slots__ = ()

    timeout: timedelta
    feature_updates: tuple[RequestFeatureUpdateKey, ...]
    validate_only: bool = False  # versions 1 to 2


class RequestFeatureUpdateKey:
    __slots__ = ()

    feature: str
    max_version_level: int
    upgrade_type: int = 1  # versions 1 to 2
    allow_downgrade: bool = False  # version 0


@dataclass(slots=True)
class UpdateFeaturesResponse:
    throttle_time: timedelta
    error_code: ErrorCode
    error_message: str | None
    results: tuple[UpdatableFeatureResult, ...] = ()  # versions 0 to 1


@dataclass(slots=True)
class UpdatableFeatureResult:
    feature: str
    error_code: ErrorCode
    error_message: str | None
