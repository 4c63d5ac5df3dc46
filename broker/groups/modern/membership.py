"""The member epochs with a special meaning, and the refusals that all heartbeat protocols share. Pure.

Error codes and messages are those of Apache Kafka's GroupMetadataManager, as the logs and tests of clients know them.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from ....proto.errors import ErrorCode

JOIN_EPOCH: Final = 0
LEAVE_EPOCH: Final = -1
LEAVE_FOR_A_WHILE_EPOCH: Final = -2
"""Sent by a static member that leaves and will come back (KIP-345)."""
FIRST_EPOCH: Final = 1
"""The epoch of a new group before any member has joined. As in Kafka, its first member therefore gets epoch 2."""


class Refused(NamedTuple):
    """The first two fields of the result of any heartbeat."""

    error: ErrorCode
    message: str


def blank_field(fields: Mapping[str, str | None]) -> str | None:
    """Returns the message for the first of these fields, by Kafka's names, that is given but empty; otherwise None."""
    blank = (name for name, text in fields.items() if text is not None and not text.strip())
    return next((f"{name} can't be empty." for name in blank), None)


def unknown_member(member_id: str, group_id: str) -> Refused:
    return Refused(ErrorCode.UNKNOWN_MEMBER_ID, f"Member {member_id} is not a member of group {group_id}.")


def fenced_epoch(kind: str, received: int, known: int) -> Refused:
    """Returns the refusal for a wrong member epoch. `kind` is the type of the group."""
    how = "greater" if received > known else "smaller"
    return Refused(
        ErrorCode.FENCED_MEMBER_EPOCH,
        f"The {kind} group member has a {how} member epoch ({received}) than the one known by the group coordinator "
        f"({known}). The member must abandon all its partitions and rejoin.",
    )


def check_holder(holder_id: str | None, member_id: str, instance_id: str) -> Refused | None:
    """Accepts only the member that holds the instance id."""
    if holder_id is None:
        return Refused(ErrorCode.UNKNOWN_MEMBER_ID, f"Instance id {instance_id} is unknown.")
    if holder_id != member_id:
        message = f"Static member {member_id} with instance id {instance_id} was fenced by member {holder_id}."
        return Refused(ErrorCode.FENCED_INSTANCE_ID, message)
    return None


def unreleased_instance(holder_id: str, member_id: str, instance_id: str) -> Refused:
    """Returns the refusal for a process that wants an instance id whose holder has not left."""
    return Refused(
        ErrorCode.UNRELEASED_INSTANCE_ID,
        f"Static member {member_id} with instance id {instance_id} cannot join the group because the instance id is "
        f"owned by {holder_id} member.",
    )


def member_to_remove(
    member_id: str, instance_id: str | None, is_member: bool, holder_id: str | None
) -> str | ErrorCode:
    """Returns the id of the member that LeaveGroup names by its id, its instance id or both; or the error."""
    if instance_id is None:
        return member_id if is_member else ErrorCode.UNKNOWN_MEMBER_ID
    if holder_id is None:
        return ErrorCode.UNKNOWN_MEMBER_ID
    return holder_id if member_id in ("", holder_id) else ErrorCode.FENCED_INSTANCE_ID
