"""Decides whose fault an error is, and remembers which records have failed."""

import math
from collections.abc import Container, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from email.utils import parsedate_to_datetime
from enum import Enum, auto
from itertools import takewhile
from typing import Final

from ...proto import errors
from ...proto.identifiers import TopicPartition
from ..consume.group.offset_messages import Offsets
from ..structs import ConsumerRecord

OUTAGE_PAUSE_MS_MAX: Final = 5000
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


def ungrouped(error: BaseException) -> BaseException:
    """Returns the first `BadRecordError` in an exception group, or else its first error. Other errors stay the same."""
    if not isinstance(error, BaseExceptionGroup):
        return error
    group = error.subgroup(errors.BadRecordError) or error
    return ungrouped(group.exceptions[0])


def asked_pause_ms(error: BaseException) -> float:
    """Returns the pause that a `RetriableError` asks for, or 0.

    A value that cannot be understood counts as none. It comes from another system, and must not cost a dead letter.
    """
    cause = cause_of(error)
    asked = cause.retry_after if isinstance(cause, errors.RetriableError) else None
    if asked is None:
        return 0
    seconds = _seconds_in(asked)
    return seconds * 1000 if 0 < seconds < math.inf else 0


def _seconds_in(retry_after: float | timedelta | str) -> float:
    if isinstance(retry_after, timedelta):
        return retry_after.total_seconds()
    with suppress(TypeError, ValueError):
        return float(retry_after)
    with suppress(TypeError, ValueError):  # the header can also have a date (RFC 9110, section 10.2.3)
        return (parsedate_to_datetime(str(retry_after)) - datetime.now(UTC)).total_seconds()
    return 0


def _own_fault(error: BaseException) -> Fault | None:
    if isinstance(error, (errors.BadRecordError, *_REFUSED_CONTENT)):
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
    """A record that was involved in a failure.

    In a serial service, a commit ends before it, and its call gets a commit of its own. So the next failure repeats no
    other call, and is known to be this one's.
    """

    attempts: int = 0  # those that have failed through the record's own fault
    outages: int = 0  # the calls that have failed without its fault, in a concurrent service
    retry_at_ms: float = 0
    final_error: Exception | None = None  # set when the record gets no further attempt
    is_bad: bool = False  # a deserializer or the handler has said that it can never succeed
    is_too_large_to_copy: bool = False
    slow_calls: int = 0  # the calls that took so long that they could not be committed
    slow_reason: str = ""  # set if the last call was one of them

    @property
    def is_singled_out(self) -> bool:
        """True if a failure is known to be this record's, so that it gets a list of its own."""
        return self.attempts > 0 or self.slow_calls > 0


class Suspects:
    """The suspects that are not committed yet. They are kept when their records are fetched again."""

    def __init__(self) -> None:
        self._by_identity: dict[tuple[str, int, int, int], Suspect] = {}

    def __len__(self) -> int:
        return len(self._by_identity)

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

    def keep_only(self, partitions: Container[tuple[str, int]]) -> None:
        """Removes the entries of all other partitions."""
        for identity in list(self._by_identity):
            if identity[:2] not in partitions:
                del self._by_identity[identity]

    def forget_before(self, offsets: Offsets) -> None:
        """Removes the entries of the records before these committed offsets."""
        for topic, partition, offset, timestamp in list(self._by_identity):
            committed = offsets.get(TopicPartition(topic, partition))
            if committed is not None and offset < committed.offset:
                del self._by_identity[topic, partition, offset, timestamp]


def _identity(record: ConsumerRecord) -> tuple[str, int, int, int]:
    # Another record can get the same offset, if the log is truncated or the topic is created again.
    return record.topic, record.partition, record.offset, record.timestamp
