"""UpdateFeatures (key 57): raises the finalized level of a feature (KIP-584).

Versions 0 to 2. 1 can only validate, and names the kind of downgrade (KIP-778); 2 no longer answers for each feature.

Only metadata.version can be raised, and the controllers refuse every downgrade. A request may name the other features
with the levels that they already have, as `kafka-features upgrade --release-version` does.
"""

from collections.abc import Mapping
from typing import Final

from ....cluster.features import KAFKA_METADATA_VERSION, METADATA_VERSION_FEATURE
from ....cluster.security.acls import Operation, ResourceType
from ....proto.command_pb2 import Command, UpdateFeaturesCommand
from ....proto.errors import ErrorCode
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.update_features import (
    RequestFeatureUpdateKey,
    UpdatableFeatureResult,
    UpdateFeaturesRequest,
    UpdateFeaturesResponse,
)
from .api_versions import FIXED_LEVELS
from .shared.fields import error_message, milliseconds

_SAFE_DOWNGRADE: Final = 2


async def handle(request: UpdateFeaturesRequest, context: RequestContext) -> UpdateFeaturesResponse:
    """Changes all features or none. Responds once this broker has the new level in its metadata."""
    if not context.allows(Operation.ALTER, ResourceType.CLUSTER):
        return _response(request, ErrorCode.CLUSTER_AUTHORIZATION_FAILED, "")
    updates = {update.feature: update for update in request.feature_updates}
    wanted = updates.pop(METADATA_VERSION_FEATURE, None)
    if problem := _fixed_level_problem(updates):
        return _response(request, ErrorCode.INVALID_UPDATE_VERSION, problem)
    if wanted is None or wanted.max_version_level == KAFKA_METADATA_VERSION:  # every cluster has reached that
        return _response(request, ErrorCode.NONE, "")
    command = UpdateFeaturesCommand(
        metadata_version=wanted.max_version_level,
        validate_only=request.validate_only,
        upgrade_type=_SAFE_DOWNGRADE if wanted.allow_downgrade else wanted.upgrade_type,
    )
    response = await context.commands.submit(Command(update_features=command), milliseconds(request.timeout))
    return _response(request, ErrorCode.of(response.error_code), response.error_message)


def _fixed_level_problem(updates: Mapping[str, RequestFeatureUpdateKey]) -> str | None:
    for name, update in updates.items():
        level = FIXED_LEVELS.get(name, 0)
        if update.max_version_level != level:
            why = f"its level is always {level}" if level else "Klamm lacks this feature"
            return f"{name[:80]!r} cannot be changed: {why}"
    return None


def _response(request: UpdateFeaturesRequest, error: ErrorCode, message: str) -> UpdateFeaturesResponse:
    text = error_message(error, message)
    results = tuple(
        UpdatableFeatureResult(feature=update.feature, error_code=error, error_message=text)
        for update in request.feature_updates
    )
    return UpdateFeaturesResponse(throttle_time=NO_THROTTLE, error_code=error, error_message=text, results=results)
