"""The error for a request that a full group coordinator refuses, in responses that have no room for a message."""

from .....proto.errors import ErrorCode


def as_policy_violation(error: ErrorCode) -> ErrorCode:
    """Replaces GROUP_MAX_SIZE_REACHED, for which Kafka's clients print that the group has too many members.

    That would send the operator to the wrong setting. A full transaction coordinator answers with the same code.
    """
    return ErrorCode.POLICY_VIOLATION if error is ErrorCode.GROUP_MAX_SIZE_REACHED else error
