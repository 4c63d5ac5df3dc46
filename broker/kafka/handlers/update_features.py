"""UpdateFeatures (key 57): raises the finalized level of a feature (KIP-584).

Versions 0 to 2. 1 can only validate, and names the kind of downgrade (KIP-778); 2 no longer answers for each feature.

Only metadata.version can be changed, and the controllers refuse every downgrade of it so far. The levels of other
features follow from the versions of the brokers. A request that names their present level changes nothing, so
that `kafka-features upgrade` may name several.
"""

from __future__ import annotations

from typing import Any, Final

from ....cluster.features import METADATA_VERSION_FEATURE
from ....cluster.security.acls import Operation, ResourceType
from ....proto.command_pb2 import Command, UpdateFeaturesCommand
from ....proto.errors import ErrorCode
from ..context import RequestContext
from ..messages import NO_THROTTLE, get
from .api_versions import finalized_levels
from .shared.fields import error_message, milliseconds

_SAFE_DOWNGRADE: Final = 2


async def handle(request: Any, context: RequestContext) -> Any:
    """Changes all features or none. Responds once this broker has the new level in its metadata."""
    if not context.allows(Operation.ALTER, ResourceType.CLUSTER):
        return _response(request, context, ErrorCode.CLUSTER_AUTHORIZATION_FAILED, "")
    image = context.broker.image()
    finalized = finalized_levels(image.transaction_version, image.metadata_version)
    updates = {update.feature: update for update in request.feature_updates}
    wanted = updates.pop(METADATA_VERSION_FEATURE, None)
    for name, update in updates.items():
        if update.max_version_level != finalized.get(name, 0):
            return _response(
                request,
                context,
                ErrorCode.INVALID_UPDATE_VERSION,
                f"{name[:80]!r} cannot be changed: only {METADATA_VERSION_FEATURE} can be",
            )
    if wanted is None:
        return _response(request, context, ErrorCode.NONE, "")
    command = UpdateFeaturesCommand(
        metadata_version=wanted.max_version_level,
        validate_only=get(request, "validate_only", False),
        upgrade_type=_SAFE_DOWNGRADE if get(wanted, "allow_downgrade", False) else get(wanted, "upgrade_type", 0),
    )
    response = await context.commands.submit(Command(update_features=command), milliseconds(request.timeout))
    return _response(request, context, ErrorCode.of(response.error_code), response.error_message)


def _response(request: Any, context: RequestContext, error: ErrorCode, message: str) -> Any:
    schema, text = context.schema, error_message(error, message)
    results = {}
    if context.api_version < 2:
        results["results"] = tuple(
            schema.UpdatableFeatureResult(feature=update.feature, error_code=error, error_message=text)
            for update in request.feature_updates
        )
    # Kafka's client looks at the results only if there is no error of the whole request.
    return schema.UpdateFeaturesResponse(throttle_time=NO_THROTTLE, error_code=error, error_message=text, **results)
