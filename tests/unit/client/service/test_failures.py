"""Which errors use up the attempts of a record."""

from __future__ import annotations

from klamm.client.service.failures import Fault, fault_of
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
