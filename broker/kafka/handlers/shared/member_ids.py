"""The member id in the response to a heartbeat of a consumer group or a share group."""

from typing import Final

from ...client_library import ClientLibrary
from ...context import RequestContext

CLIENT_MAKES_MEMBER_ID: Final = 1
"""The first version of both heartbeats in which the client chooses its member id (KIP-1082)."""
_FIRST_FOUR_BYTE_EPOCH: Final = 2**24


def member_id_for_client(member_id: str | None, member_epoch: int, context: RequestContext) -> str | None:
    """Returns the member id, or None for a client that knows its id and would misread it.

    librdkafka reads the id up to the next zero byte. That is usually the first byte of the epoch, but the epochs after
    a restore are too high for that (rule 51). It would append the epoch to its id, so its later requests would fail.
    """
    knows_id = context.api_version >= CLIENT_MAKES_MEMBER_ID
    # client case: member-id-before-high-epoch
    would_misread = member_epoch >= _FIRST_FOUR_BYTE_EPOCH and context.library is ClientLibrary.LIBRDKAFKA
    return None if knows_id and would_misread else member_id
