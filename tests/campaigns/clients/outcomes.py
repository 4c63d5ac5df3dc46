"""Decides what a client's error says about a send: the record was certainly not appended, or that is unknown. Pure.

`failed` promises that the record is not in the log and never will be. Only errors that guarantee this count. Time-outs,
broken connections, errors after the append, and all errors that are not listed here mean `unknown`.
"""

from typing import Final

from campaigns.history.history import Outcome

REFUSALS: Final = frozenset({"TOPIC_AUTHORIZATION_FAILED", "TopicAuthorizationFailedError"})
"""The errors for a missing Write permission. They do not mean `failed`: an earlier attempt may have been appended
before the permission was revoked. See `history/access.py`.
"""
REFUSED: Final = "the user may not write there"
"""The text that a journal has for these errors, whatever the library."""

CONFLUENT_NOT_APPENDED: Final = frozenset(
    {
        "_QUEUE_FULL",  # produce() did not take it
        "_PURGE_QUEUE",  # it was thrown away before it was sent
        "_UNKNOWN_PARTITION",
        "_UNKNOWN_TOPIC",
        "MSG_SIZE_TOO_LARGE",
        "INVALID_RECORD",
        "TOPIC_EXCEPTION",
    }
)
"""librdkafka's errors, as `KafkaError.name()` returns them."""

KAFKA_PYTHON_NOT_APPENDED: Final = frozenset(
    {
        "MessageSizeTooLargeError",
        "RecordListTooLargeError",
        "InvalidRecordError",
        "InvalidTopicError",
    }
)
KLAMM_NOT_APPENDED: Final = frozenset(
    {
        "MessageSizeTooLargeError",
        "RecordListTooLargeError",
        "InvalidRecordError",
        "InvalidTopicError",
    }
)
"""Names of classes: the errors of both libraries bear Kafka's names."""

KAFKA_PYTHON_FATAL: Final = frozenset(
    {
        "OutOfOrderSequenceNumberError",
        "InvalidProducerEpochError",
        "ProducerFencedError",
        "TopicAuthorizationFailedError",
        "UnknownProducerIdError",
        "IllegalStateError",
        "UnsupportedVersionError",
        "KafkaError",  # itself: it got no producer id in time, and does not ask for one again
    }
)
"""After these the producer sends nothing more; a new one takes its place."""

_SDK_NOT_WRITTEN: Final = "; not written"
_SDK_MAYBE_WRITTEN: Final = "may have been written"


def confluent_outcome(name: str) -> Outcome:
    """Returns the outcome of a delivery report with this error."""
    return "failed" if name in CONFLUENT_NOT_APPENDED else "unknown"


def kafka_python_outcome(error: BaseException) -> Outcome:
    """Returns the outcome of a future that failed with this error."""
    return "failed" if type(error).__name__ in KAFKA_PYTHON_NOT_APPENDED else "unknown"


def klamm_outcome(error: BaseException) -> Outcome:
    """Returns the outcome of a future of the SDK that failed with this error.

    The SDK's message says whether an earlier attempt may have been appended, and the checker verifies that claim.
    """
    if type(error).__name__ in KLAMM_NOT_APPENDED:
        return "failed"
    if type(error).__name__ in REFUSALS:
        return "unknown" if _SDK_MAYBE_WRITTEN in str(error) else "failed"
    if type(error).__name__ == "KafkaTimeoutError" and _SDK_NOT_WRITTEN in str(error):
        return "failed"
    return "unknown"


def operation_outcome(outcomes: list[Outcome]) -> Outcome:
    """Returns the outcome of a send of several records: that of all its records if they agree, otherwise unknown."""
    first = outcomes[0]
    return first if all(outcome == first for outcome in outcomes) else "unknown"


def error_text(error: BaseException) -> str:
    """Returns the text of an error for the journal."""
    name = type(error).__name__
    return REFUSED if name in REFUSALS else f"{name}: {error}"
