"""Delegation tokens (KIP-48) are switched off, as in an Apache Kafka without `delegation.token.secret.key`.

Their APIs are listed nevertheless: tools derive a cluster's release from the first API that it lacks.
"""

from datetime import UTC, datetime
from typing import Final

from .....cluster.security.acls import ANONYMOUS
from .....proto.errors import ErrorCode
from ....security.identity import ClientIdentity

NO_TIME: Final = datetime.fromtimestamp(0, UTC)
"""For the times of a token that does not exist."""


def token_error(client: ClientIdentity) -> ErrorCode:
    """Returns why the client gets no token. Kafka first refuses clients that have not logged in."""
    if client.principal == ANONYMOUS:
        return ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED
    return ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED
