"""Which errors use up the attempts of a record."""

from datetime import UTC, datetime, timedelta
from email.utils import format_datetime

import pytest
from klamm.client import ConsumerRecord
from klamm.client.service.failures import Fault, asked_pause_ms, fault_of
from klamm.proto import errors


def test_an_error_keeps_its_fault_when_a_handler_wraps_it() -> None:
    faults = {
        ConnectionError("the database is down"): Fault.RECORD,
        errors.KafkaError("the topic has no such partition"): Fault.RECORD,
        errors.ArgumentTypeError("the value is not bytes"): Fault.RECORD,
        errors.MessageSizeTooLargeError(): Fault.RECORD,
        errors.KafkaTimeoutError(): Fault.OUTAGE,
        errors.TransactionAbortedError(): Fault.OUTAGE,
        errors.TopicAuthorizationFailedError(): Fault.SETUP,
        errors.UnknownServerError(): Fault.SETUP,
        errors.IllegalStateError("the producer is closed"): Fault.SETUP,
    }
    for error, fault in faults.items():
        wrapper = RuntimeError()
        wrapper.__cause__ = error
        assert fault_of(error) is fault
        assert fault_of(wrapper) is fault
        assert fault_of(ExceptionGroup("tasks", [ValueError(), wrapper])) is fault


def test_a_bad_record_is_at_fault_whatever_its_error_was_raised_from() -> None:
    error = errors.BadRecordError("too old", ConsumerRecord("orders", 0, 0, 0, 0, 0, b"", b"", None, None, -1, -1, -1))
    error.__cause__ = errors.RetriableError()
    assert fault_of(error) is Fault.RECORD
    assert fault_of(ExceptionGroup("tasks", [error])) is Fault.RECORD


def test_the_pause_that_an_error_asks_for_can_be_the_text_of_a_header() -> None:
    pauses_ms = {2.5: 2500, timedelta(minutes=1): 60_000, "7": 7000, None: 0, "soon": 0, "nan": 0, "inf": 0, -1: 0}
    for retry_after, pause_ms in pauses_ms.items():
        assert asked_pause_ms(errors.RetriableError("429", retry_after=retry_after)) == pause_ms  # type: ignore[arg-type]
    tomorrow = format_datetime(datetime.now(UTC) + timedelta(days=1), usegmt=True)
    wrapped = ExceptionGroup("tasks", [errors.RetriableError(retry_after=tomorrow)])
    assert asked_pause_ms(wrapped) == pytest.approx(24 * 3600 * 1000, rel=0.01)
