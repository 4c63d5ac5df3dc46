"""ApiVersions (key 18): the supported versions of each API, read from `table.py`.

Versions 0 to 5. 1 adds the throttle time; 2 is the same; 3 is flexible, names the client's software (KIP-511) and
lists features (KIP-584); 4 may list features whose minimum level is 0; 5 says which broker of which cluster the client
wants to reach (KIP-1242).

Only the features that Klamm has are listed. eligible.leader.replicas.version says that replicas outside of the ISR may
be known to be complete (KIP-966). group.version tells clients that the consumer protocol of KIP-848 is available.
transaction.version 2 tells them the same of the transactions of KIP-890, and kraft.version 1 that controllers can be
added and removed (KIP-853). metadata.version is the format of the controllers' log, and the only level that can change.
No client library depends on it, but tools derive the cluster's release from it: without it, Kafbat UI assumes a release
that lacks IncrementalAlterConfigs.
"""

import re
from collections.abc import Iterable
from functools import lru_cache
from typing import Final

from ....cluster.features import KAFKA_METADATA_VERSION, METADATA_VERSION_FEATURE
from ....proto.errors import ErrorCode
from ....proto.identifiers import NONE_ID
from ..context import RequestContext
from ..messages import NO_THROTTLE, encoded
from ..table import APIS, Api
from ..typed.api_versions import (
    ApiVersion,
    ApiVersionsRequest,
    ApiVersionsResponse,
    FinalizedFeatureKey,
    SupportedFeatureKey,
)

API_VERSIONS_KEY: Final = 18
FIXED_LEVELS: Final = {
    "eligible.leader.replicas.version": 1,
    "group.version": 1,
    "kraft.version": 1,
    "share.version": 2,
    "streams.version": 1,
    "transaction.version": 2,
}
"""The features that have the same level in every cluster."""
_LOWEST_LISTED_METADATA_VERSION: Final = 24
"""4.0-IV2. Like the minimum of 0 for the other features, it is only listed: no cluster can be lowered to it."""
_SUPPORTED_LEVELS: Final = {
    **{name: (0, level) for name, level in FIXED_LEVELS.items()},
    METADATA_VERSION_FEATURE: (_LOWEST_LISTED_METADATA_VERSION, KAFKA_METADATA_VERSION),
}
_SOFTWARE: Final = re.compile(r"[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?")


def handle(request: ApiVersionsRequest, context: RequestContext) -> bytes:
    """Returns the served APIs. A response with an error lists no APIs."""
    version = context.api_version
    if version >= 3 and (error := _error(request, context)):
        return encode_error(version, error)
    image = context.broker.image()
    return _encode_all(version, min(image.metadata_version, KAFKA_METADATA_VERSION), image.end_offset)


def _error(request: ApiVersionsRequest, context: RequestContext) -> ErrorCode:
    """Returns INVALID_REQUEST for a malformed request, and REBOOTSTRAP_REQUIRED if it is meant for another broker."""
    software = request.client_software_name, request.client_software_version
    cluster_id = request.cluster_id
    node_id = request.node_id
    if not all(map(_SOFTWARE.fullmatch, software)) or (cluster_id is None) != (node_id == NONE_ID):
        return ErrorCode.INVALID_REQUEST
    if cluster_id is not None and (cluster_id, node_id) != (
        context.broker.image().cluster_id,
        context.broker.broker_id,
    ):
        return ErrorCode.REBOOTSTRAP_REQUIRED
    return ErrorCode.NONE


def encode_error(version: int, error: ErrorCode, apis: Iterable[Api] = ()) -> bytes:
    """Returns a response with an error, and with no APIs except these."""
    return encoded(_response(error, apis), version)


def unsupported_version() -> bytes:
    """Returns the response to an unsupported version of ApiVersions: it lists the supported ones, in version 0
    (KIP-511).
    """
    return encode_error(0, ErrorCode.UNSUPPORTED_VERSION, (APIS[API_VERSIONS_KEY],))


@lru_cache(maxsize=16)
def _encode_all(version: int, metadata_version: int, metadata_end_offset: int) -> bytes:
    """Encodes the list of all APIs.

    Most connections begin with this response, and encoding it takes as long as the rest of a login.
    """
    response = _response(ErrorCode.NONE, APIS.values())
    response.supported_features = _supported_features(version)
    response.finalized_features_epoch = metadata_end_offset
    response.finalized_features = _finalized_features(metadata_version)
    return encoded(response, version)


def _response(error: ErrorCode, apis: Iterable[Api]) -> ApiVersionsResponse:
    return ApiVersionsResponse(
        error_code=error,
        throttle_time=NO_THROTTLE,
        api_keys=tuple(
            ApiVersion(api_key=api.key, min_version=_min_version(api), max_version=api.max_version) for api in apis
        ),
    )


def _min_version(api: Api) -> int:
    return api.min_version if api.advertised_min_version is None else api.advertised_min_version


def _supported_features(version: int) -> tuple[SupportedFeatureKey, ...]:
    return tuple(
        SupportedFeatureKey(name=name, min_version=lowest, max_version=highest)
        for name, (lowest, highest) in sorted(_SUPPORTED_LEVELS.items())
        # Clients that know no version above 3 treat a minimum level of 0 as an error.
        if lowest or version >= 4
    )


def _finalized_features(metadata_version: int) -> tuple[FinalizedFeatureKey, ...]:
    finalized = [*FIXED_LEVELS.items(), (METADATA_VERSION_FEATURE, metadata_version)]
    return tuple(
        FinalizedFeatureKey(name=name, min_version_level=level, max_version_level=level)
        for name, level in sorted(finalized)
        if level  # a broker that has no metadata yet does not know metadata.version
    )
