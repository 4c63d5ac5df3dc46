"""What a service does with one record: it calls the handler, counts failures, and finally writes a dead letter."""

from __future__ import annotations

import inspect
import logging
from collections.abc import Generator, Sequence
from typing import Any, Final

from ...proto.dead_letter_headers import letter_headers
from ...proto.errors import BadRecordError, KafkaConfigurationError, KafkaError
from ..consume.consumer_core import ConsumerCore
from ..consume.group.offset_messages import Offsets
from ..consume.group.rebalance import InUserCode
from ..network.backoff import client_backoff
from ..structs import ConsumerRecord
from .failures import TOO_LARGE, Fault, Suspect, Suspects, fault_of
from .options import RunOptions

logger = logging.getLogger(__name__)

_PAUSE_MS_MAX: Final = 30_000
_SLOW_CALLS_MAX: Final = 3
"""A single slow call proves nothing, because the process may have been suspended."""
_REASON_LENGTH_MAX: Final = 1000


class Attempts:
    """The attempts of one service. All records that its methods take are raw."""

    def __init__(self, core: ConsumerCore, options: RunOptions) -> None:
        self.suspects = Suspects()
        self._core = core
        self._clock = core.cluster.clock
        self._options = options
        self._consecutive_failures = 0
        time_limits = {"max_poll_interval_ms": core.config.max_poll_interval_ms}
        producer = options.producer_core()
        if producer is not None and producer.transactions is not None:
            time_limits["transaction_timeout_ms"] = producer.config.transaction_timeout_ms
        self._time_limit_name = min(time_limits, key=time_limits.__getitem__)
        self._time_limit_ms = time_limits[self._time_limit_name]

    def handle(self, record: ConsumerRecord, suspect: Suspect | None) -> Generator[InUserCode, Any, bool]:
        """Calls the handler, or sends a dead letter. Returns False if a letter is needed, but has no topic."""
        if suspect is None or suspect.final_error is None:
            try:
                readable = yield from self._deserialize(record)
            except BadRecordError as error:
                suspect = self.suspects.add(record)
                suspect.attempts += 1
                suspect.is_unreadable = True
                suspect.final_error = error
            else:
                yield from self._call_handler(readable)
                return True
        if self._options.dead_letter_topic is None:
            return False
        yield self._send_dead_letter(record, suspect)
        return True

    def failed(self, records: Sequence[ConsumerRecord], error: Exception) -> None:
        """Notes that one of these records has failed, and raises the error unless it is the record's own fault."""
        fault = fault_of(error)
        if len(records) != 1:
            if fault is not Fault.RECORD:
                raise error
            for record in records:
                self.suspects.add(record)
            return
        suspect = self.suspects.add(records[0])
        if fault is not Fault.RECORD:
            raise error
        if suspect.final_error is None:
            self._use_attempt(records[0], suspect, error)
        elif isinstance(error, TOO_LARGE) and not suspect.is_too_large_to_copy:
            suspect.is_too_large_to_copy = True
        else:
            error.add_note(f"The dead letter for {_address(records[0])} could not be written.")
            raise error

    def committed(self, records: Sequence[ConsumerRecord], offsets: Offsets) -> None:
        """Notes that these records were committed with these offsets."""
        for record in records:
            suspect = self.suspects.get(record)
            if suspect is None or suspect.final_error is None:
                self._consecutive_failures = 0
                continue
            logger.warning("dead_letter_written record=%r reason=%r", _address(record), _reason(suspect.final_error))
            if not suspect.is_unreadable:
                self._consecutive_failures += 1
        self.suspects.forget_before(offsets)

    def check_may_continue(self, record: ConsumerRecord, suspect: Suspect) -> None:
        """Raises the error with which the service must end at this record, if there is one."""
        error = suspect.final_error
        if error is None:
            if suspect.slow_calls >= _SLOW_CALLS_MAX:
                raise KafkaConfigurationError(
                    f"{_address(record)} cannot be committed, because its handler takes longer than "
                    f"{self._time_limit_name}={self._time_limit_ms}; raise this limit"
                )
            return
        if self._options.dead_letter_topic is None:
            error.add_note(f"The service has stopped at {_address(record)}, because it has no dead_letter_topic.")
            raise error
        limit = self._options.max_consecutive_failures
        if not suspect.is_unreadable and self._consecutive_failures + 1 >= limit:
            error.add_note(f"The service has stopped at {_address(record)}, after max_consecutive_failures={limit}.")
            raise error

    def _deserialize(self, record: ConsumerRecord) -> Generator[InUserCode, Any, ConsumerRecord]:
        # The handler may change the list of headers, and neither the next attempt nor a dead letter may see that.
        copy = record._with(record.key, record.value)
        copy._headers = list(record.headers)
        deserializer = self._core.deserializer
        if deserializer is None:
            return copy
        deserialize = deserializer.deserialize_async if self._options.is_async else deserializer.deserialize
        readable: ConsumerRecord = yield InUserCode(deserialize, (copy,))
        return readable

    def _call_handler(self, record: ConsumerRecord) -> Generator[InUserCode, Any, None]:
        began_ms = self._clock.monotonic_ms()
        try:
            result = yield InUserCode(self._options.handler, (record,))
            # After `return producer.send(...)` in an async handler, nothing is sent until that is awaited too.
            while inspect.iscoroutine(result):
                result = yield InUserCode(lambda coroutine: coroutine, (result,))
        except KafkaError as error:
            if not error.retriable:  # the handler may have found that its transaction has timed out
                self._note_if_slow(record, began_ms)
            raise
        self._note_if_slow(record, began_ms)

    def _note_if_slow(self, record: ConsumerRecord, began_ms: int) -> None:
        if self._clock.monotonic_ms() - began_ms > self._time_limit_ms:
            self.suspects.add(record).slow_calls += 1

    def _use_attempt(self, record: ConsumerRecord, suspect: Suspect, error: Exception) -> None:
        suspect.attempts += 1
        is_last = suspect.attempts >= self._options.attempts
        logger.warning(
            "record_failed record=%r attempt=%d reason=%r",
            _address(record),
            suspect.attempts,
            _reason(error),
            exc_info=error if is_last else None,
        )
        if is_last:
            suspect.final_error = error
            return
        backoff = client_backoff(
            self._core.cluster.random, initial_ms=self._options.retry_backoff_ms, max_ms=_PAUSE_MS_MAX, patience=1
        )
        suspect.retry_at_ms = self._clock.monotonic_ms() + backoff.pause_after_ms(suspect.attempts)

    def _send_dead_letter(self, record: ConsumerRecord, suspect: Suspect) -> InUserCode:
        producer = self._options.producer
        group_id = self._core.config.group_id
        assert producer is not None and group_id is not None and suspect.final_error is not None
        if suspect.is_too_large_to_copy:
            record = record._replace(key=None, value=None, headers=[])
        headers = letter_headers(
            record.headers,
            topic=record.topic,
            partition=record.partition,
            offset=record.offset,
            group_id=group_id,
            delivery_count=suspect.attempts,
            reason=_reason(suspect.final_error),
            copy_missing="the record is too large" if suspect.is_too_large_to_copy else "",
        )
        return InUserCode(producer._send_bytes, (self._options.dead_letter_topic, record.value, record.key, headers))


def _address(record: ConsumerRecord) -> str:
    return f"offset {record.offset} of {record.topic}-{record.partition}"


def _reason(error: Exception) -> str:
    return f"{type(error).__name__}: {error}"[:_REASON_LENGTH_MAX]
