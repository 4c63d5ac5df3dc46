"""DescribeUserScramCredentials (key 50), version 0 (KIP-554): which users can log in by SCRAM. Keys are never sent."""

from collections import Counter

from ....cluster.security.acls import Operation, ResourceType
from ....proto.errors import ErrorCode
from ..context import RequestContext
from ..messages import NO_THROTTLE
from ..typed.describe_user_scram_credentials import (
    CredentialInfo,
    DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
)


def handle(
    request: DescribeUserScramCredentialsRequest, context: RequestContext
) -> DescribeUserScramCredentialsResponse:
    """Returns an error for each named user without credentials. A request for all users lists those that have some."""
    if not context.allows(Operation.DESCRIBE, ResourceType.CLUSTER):
        error = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
        return DescribeUserScramCredentialsResponse(
            throttle_time=NO_THROTTLE, error_code=error, error_message=error.message, results=()
        )
    known: dict[str, list[CredentialInfo]] = {}
    for credential in context.broker.image().scram_credentials.values():
        information = CredentialInfo(mechanism=credential.mechanism, iterations=credential.iterations)
        known.setdefault(credential.user, []).append(information)
    times_named = Counter(user.name for user in request.users) if request.users else Counter(known.keys())
    results = []
    for name, times in times_named.items():
        error = ErrorCode.DUPLICATE_RESOURCE if times > 1 else ErrorCode.NONE
        if not error and name not in known:
            error = ErrorCode.RESOURCE_NOT_FOUND
        results.append(
            DescribeUserScramCredentialsResult(
                user=name,
                error_code=error,
                error_message=error.message or None,
                credential_infos=() if error else tuple(known[name]),
            )
        )
    return DescribeUserScramCredentialsResponse(
        throttle_time=NO_THROTTLE, error_code=ErrorCode.NONE, error_message=None, results=tuple(results)
    )
