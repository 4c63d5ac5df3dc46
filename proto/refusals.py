"""The words in which brokers and tools say which permission a user lacks."""

from typing import Final

from .access_control import Operation, ResourceType
from .errors import ErrorCode

REFUSED_RESOURCE: Final[dict[int, ResourceType]] = {
    ErrorCode.TOPIC_AUTHORIZATION_FAILED: ResourceType.TOPIC,
    ErrorCode.GROUP_AUTHORIZATION_FAILED: ResourceType.GROUP,
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED: ResourceType.CLUSTER,
    ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED: ResourceType.TRANSACTIONAL_ID,
}
"""The errors that mean a missing permission, each with the type of its resource."""

_NAME_LENGTH_MAX: Final = 249
_INCLUDES_DESCRIBE: Final = {
    ResourceType.TOPIC: " (part of Read and of Write)",
    ResourceType.GROUP: " (part of Read)",
    ResourceType.TRANSACTIONAL_ID: " (part of Write)",
}
"""Clients look a resource up before they use it. So Describe is refused first, but is rarely all that they need."""


def refusal_text(principal: str, operation: Operation, resource_type: ResourceType, name: str | None = None) -> str:
    """Returns a sentence such as "User:app needs Read on the topic orders".

    :param name: None for the cluster, and for a resource whose name the user must not learn
    """
    user = principal[:_NAME_LENGTH_MAX]  # a name from a token can be very long, and a response may have many refusals
    if operation is Operation.IDEMPOTENT_WRITE:  # Write on any topic includes it (KIP-679)
        return f"{user} needs Write on the topic that it sends to"
    needs = f"{user} needs {operation.label}"
    if resource_type is ResourceType.CLUSTER:
        return f"{needs} on the cluster"
    kind = resource_type.name.lower().replace("_", " ")
    if name is None:
        return f"{needs} on a {kind} that it may not see"
    hint = _INCLUDES_DESCRIBE.get(resource_type, "") if operation is Operation.DESCRIBE else ""
    return f"{needs} on the {kind} {name[:_NAME_LENGTH_MAX]}{hint}"
