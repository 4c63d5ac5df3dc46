"""A follower reports that its leader lacks records which it holds as committed."""

from __future__ import annotations

from ...cluster.image import MetadataImage
from ...proto import command_pb2
from ...proto.command_pb2 import CommandResponse
from ...proto.errors import ErrorCode
from .brokers import broker_epoch_error
from .decision_version import LOGS_COMPARED
from .limits import ENTRIES_PER_COMMAND_MAX
from .result import ControllerResult, refused


def decide_replica_conflict(
    image: MetadataImage, command: command_pb2.ReplicaConflictCommand, version: int
) -> ControllerResult:
    """Lets the conflicts stand."""
    if version < LOGS_COMPARED:
        message = "the metadata have an older version; raise it first: klamm features upgrade"
        return refused(ErrorCode.UNSUPPORTED_VERSION, message)
    error = broker_epoch_error(image, command.broker_id, command.broker_epoch)
    if error is not None:
        return refused(error.error_code, error.message)
    if len(command.partitions) > ENTRIES_PER_COMMAND_MAX:
        return refused(ErrorCode.INVALID_REQUEST, f"at most {ENTRIES_PER_COMMAND_MAX} partitions in one request")
    return ControllerResult((), CommandResponse())
