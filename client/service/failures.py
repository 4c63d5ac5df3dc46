"""Decides whose fault an error is, and remembers which records have failed."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum, auto
from itertools import takewhile
from typing import Final

from ...proto import errors
from ...proto.identifiers import TopicPartition
from ..consume.group.offset_messages import Offsets
from ..structs import ConsumerRecord

TOO_LARGE: Final = (errors.MessageSizeTooLargeError, errors.RecordListTooLargeError)
_REFUSED_CONTENT: Final = (
    *TOO_LARGE,
    errors.InvalidRecordError,
    errors.InvalidTimestampError,
    errors.InvalidTopicError,
)
_WRONG_SETUP: Final = (errors.IllegalStateError, errors.KafkaConfigurationError, errors.SchemaRegistryError)
_TEMPORARY: Final = (
    errors.CommitFailedError,
    errors.TransactionAbortableError,
    errors.OutOfOrderSequenceNumberError,
    errors.UnknownProducerIdError,
)
"""After these errors, the same request would fail again, but the work can be repeated from the last commit."""


class Fault(Enum):
    """What has caused an error."""

    RECORD = auto()  # the error uses up one of the record's attempts
    OUTAGE = auto()  # the work is repeated for as long as it takes
    SETUP = auto()  # no record could succeed, for example because a permission is missing, so the service ends


def fault_of(error: BaseException) -> Fault:
    """Returns whose fault an error is."""
    return _own_fault(cause_of(error)) or Fault.RECORD


def cause_of(error: BaseException) -> BaseException:
    """Returns the error of an outage or a wrong setup that a handler has wrapped in this one, or else this one."""
    if _own_fault(error) is None:
        causes = error.exceptions if isinstance(error, BaseExceptionGroup) else (error.__cause__,)
        for cause in causes:
            if cause is not None and cause is not error and fault_of(cause) is not Fault.RECORD:
                return cause_of(cause)
    return error


def _own_fault(error: BaseException) -> Fault | None:
    if isinstance(error, _REFUSED_CONTENT):
        return Fault.RECORD
    if isinstance(error, errors.KafkaError):
        if error.retriable or isinstance(error, _TEMPORARY):
            return Fault.OUTAGE
        is_from_broker = isinstance(error, errors.ERROR_TABLE[error.error_code])
        if is_from_broker or isinstance(error, _WRONG_SETUP):
            return Fault.SETUP
    return None


@dataclass(slots=True)
class Suspect:
    """A record that was involved in a failure. It gets a commit of its own, so that the next failure repeats no other
    record, and is known to be this one's.
    """

    attempts: int = 0  # those that have failed through the record's own fault
    early_attempts: int = 0  # those of them that were made while an earlier record was failing too
    may_retry_early: bool = False
    retry_at_ms: float = 0
    successes_before: int = 0  # how many calls of the handler had succeeded when this record first failed
    final_error: Exception | None = None  # set when the record gets no further attempt
    is_bad: bool = False  # a deserializer or the handler has said that it can never succeed
    is_too_large_to_copy: bool = False
    slow_calls: int = 0  # the calls that took so long that they could not be committed
    slow_reason: str = ""  # set if the last call was one of them

    def forget_early_attempts(self) -> None:
        """Gives the record back the attempts that it would still have without concurrency."""
        self.attempts -= self.early_attempts
        self.early_attempts = 0


class Suspects:
    """The suspects that are not committed yet. They are kept when their records are fetched again."""

    def __init__(self) -> None:
        self._by_identity: dict[tuple[str, int, int, int], Suspect] = {}

    def before_first(self, records: Sequence[ConsumerRecord]) -> Sequence[ConsumerRecord]:
        """Returns the records that come before the first suspect."""
        if not self._by_identity:
            return records
        return list(takewhile(lambda record: self.get(record) is None, records))

    def get(self, record: ConsumerRecord) -> Suspect | None:
        """Returns the record's entry, if it has one."""
        return self._by_identity.get(_identity(record)) if self._by_identity else None

    def add(self, record: ConsumerRecord) -> Suspect:
        """Returns the record's entry, and creates it if necessary."""
        return self._by_identity.setdefault(_identity(record), Suspect())

    def forget(self, record: ConsumerRecord) -> None:
        """Removes the record's entry, if it has one."""
        self._by_identity.pop(_identity(record), None)

    def forget_before(self, offsets: Offsets) -> None:
        """Removes the entries of the records before these committed offsets."""
        for topic, partition, offset, timestamp in list(self._by_identity):
            committed = offsets.get(TopicPartition(topic, partition))
            if committed is not None and offset < committed.offset:
                del self._by_identity[topic, partition, offset, timestamp]


def _identity(record: ConsumerRecord) -> tuple[str, int, int, int]:
    # Another record can get the same offset, if the log is truncated or the topic is created again.
    return record.topic, record.partition, record.offset, record.timestamp
