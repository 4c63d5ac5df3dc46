"""DescribeUserScramCredentials (key 50), version 0 (KIP-554): which users can log in by SCRAM. Keys are never sent."""

from __future__ import annotations

from collections import Counter
from typing import Any

from ....cluster.security.acls import Operation, ResourceType
from ....proto.errors import ErrorCode
from ..context import RequestContext
from ..messages import NO_THROTTLE


def handle(request: Any, context: RequestContext) -> Any:
    """Returns an error for each named user without credentials. A request for all users lists those that have some."""
    schema = context.schema
    if not context.allows(Operation.DESCRIBE, ResourceType.CLUSTER):
        error = ErrorCode.CLUSTER_AUTHORIZATION_FAILED
        return schema.DescribeUserScramCredentialsResponse(
            throttle_time=NO_THROTTLE, error_code=error, error_message=error.message, results=()
        )
    known: dict[str, list[Any]] = {}
    for credential in context.broker.image().scram_credentials.values():
        information = schema.CredentialInfo(mechanism=credential.mechanism, iterations=credential.iterations)
        known.setdefault(credential.user, []).append(information)
    times_named = Counter(user.name for user in request.users) if request.users else Counter(known.keys())
    results = []
    for name, times in times_named.items():
        error = ErrorCode.DUPLICATE_RESOURCE if times > 1 else ErrorCode.NONE
        if not error and name not in known:
            error = ErrorCode.RESOURCE_NOT_FOUND
        results.append(
            schema.DescribeUserScramCredentialsResult(
                user=name,
                error_code=error,
                error_message=error.message or None,
                credential_infos=() if error else tuple(known[name]),
            )
        )
    return schema.DescribeUserScramCredentialsResponse(
        throttle_time=NO_THROTTLE, error_code=ErrorCode.NONE, error_message=None, results=tuple(results)
    )
