"""The result of deciding a command: records to commit and a response. An error is a response without records."""

from dataclasses import dataclass
from typing import NamedTuple

from ...proto.command_pb2 import CommandResponse
from ...proto.errors import ErrorCode
from ...proto.metadata_pb2 import MetadataRecord


@dataclass(frozen=True, slots=True)
class ControllerResult:
    """Records that are committed together, in order, and the response to the sender."""

    records: tuple[MetadataRecord, ...]
    response: CommandResponse

    @property
    def error_code(self) -> ErrorCode:
        """The error of the command as a whole."""
        return ErrorCode.of(self.response.error_code)


def refused(error_code: ErrorCode, message: str = "") -> ControllerResult:
    """Rejects the command as a whole."""
    return ControllerResult((), CommandResponse(error_code=error_code, error_message=message or error_code.message))


class ItemError(NamedTuple):
    """The error of one item of a command (a topic, a partition). The others may succeed."""

    error_code: ErrorCode
    message: str

    @classmethod
    def of(cls, error_code: ErrorCode, message: str = "") -> ItemError:
        """Creates it with the standard message of the error code, unless a better one is given."""
        return cls(error_code, message or error_code.message)
