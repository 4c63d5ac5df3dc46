"""What a service does with one record: it calls the handler, counts failures, and finally writes a dead letter.

With concurrency, several records can fail at once. The first of them is retried as it would be alone, and the others
make *early* attempts during its pauses. An outage would use up the attempts of all of them together. So the last
attempt is never early, and early attempts count only if nothing points to an outage (see `outage_guard.py`).

The log names only the class of an error, because its message often quotes the record.
"""

from __future__ import annotations

import logging
import traceback
from collections.abc import Callable, Generator, Sequence
from typing import Any, Final

from ...proto.dead_letter_headers import dead_letter_headers
from ...proto.errors import BadRecordError, KafkaConfigurationError, KafkaError
from ..consume.consumer_core import ConsumerCore
from ..consume.group.offset_messages import Offsets
from ..consume.group.rebalance import InUserCode
from ..network.backoff import client_backoff
from ..produce.unawaited import WatchedHandler
from ..structs import ConsumerRecord
from .failures import TOO_LARGE, Fault, Suspect, Suspects, fault_of
from .options import RunOptions
from .outage_guard import OutageGuard

logger = logging.getLogger(__name__)

_PAUSE_MS_MAX: Final = 30_000
_SLOW_CALLS_MAX: Final = 3
"""A single slow call proves nothing, because the process may have been suspended."""
_REASON_LENGTH_MAX: Final = 1000


class Attempts:
    """The attempts of one service. All records that its methods take are raw."""

    def __init__(self, core: ConsumerCore, options: RunOptions) -> None:
        self.suspects = Suspects()
        self.guard = OutageGuard(options.max_consecutive_failures)
        self._core = core
        self._clock = core.cluster.clock
        self._options = options
        self.watched = WatchedHandler(options.handler, options.producer)
        self._handler = self.watched.call if options.is_async else options.handler
        self._deserialize: Callable[[ConsumerRecord], object] | None = None
        if (deserializer := core.deserializer) is not None:
            self._deserialize = deserializer.deserialize_async if options.is_async else deserializer.deserialize
        time_limits = {"max_poll_interval_ms": core.config.max_poll_interval_ms}
        producer = options.producer_core()
        if producer is not None and producer.transactions is not None:
            time_limits["transaction_timeout_ms"] = producer.config.transaction_timeout_ms
        self._time_limit_name = min(time_limits, key=time_limits.__getitem__)
        self.time_limit_ms = time_limits[self._time_limit_name]

    def handle(self, record: ConsumerRecord, began_ms: int) -> Generator[InUserCode, Any, bool]:
        """Calls the handler, or sends a dead letter. Returns False if a dead letter is needed, but has no topic."""
        suspect = self.suspects.get(record)
        if suspect is not None:
            suspect.may_retry_early = False  # until it fails through its own fault again
            suspect.slow_reason = ""
            if suspect.final_error is not None:
                return (yield from self._give_up(record, suspect))
        # The handler may change the list of headers, and neither the next attempt nor a dead letter may see that.
        readable = record._with(record.key, record.value)
        readable._headers = list(record._headers or ())
        if self._deserialize is not None:
            try:
                readable = yield InUserCode(self._deserialize, (readable,))
            except BadRecordError as error:
                return (yield from self._give_up(record, self._note_unreadable(record, error)))
        try:
            yield InUserCode(self._handler, (readable,))
        except Exception as error:
            self._note_failed_call(record, error, began_ms)
            raise
        self.guard.handler_succeeded()
        return True

    def failed(self, failures: Sequence[tuple[ConsumerRecord, Exception]], *, is_early: bool) -> None:
        """Counts the failures of a round, and then raises an error that is not its record's fault, if there is one."""
        interruptions = {}
        for number, (record, error) in enumerate(failures):
            fault = fault_of(error)
            if fault is Fault.RECORD:
                follows_failure = is_early or number > 0
                self._blame(record, error, is_early=follows_failure)
            elif fault not in interruptions:
                self.suspects.add(record)
                interruptions[fault] = error
        for fault in (Fault.SETUP, Fault.OUTAGE):
            if fault in interruptions:
                raise interruptions[fault]

    def send_failed(self, records: Sequence[ConsumerRecord], error: KafkaError, *, is_early: bool) -> None:
        """Notes that a result of one of these records was not stored. Raises the error unless a record is at fault."""
        if len(records) == 1:
            self.failed([(records[0], error)], is_early=is_early)
        elif records and fault_of(error) is Fault.RECORD:
            # A round ends before a suspect, so this halves the records until the guilty one is alone.
            self.suspects.add(records[len(records) // 2])
        else:
            raise error

    def note_duration(self, record: ConsumerRecord, duration_ms: int) -> None:
        """Counts a call that has taken too long to be committed."""
        if duration_ms > self.time_limit_ms:
            reason = f"its handler takes longer than {self._time_limit_name}={self.time_limit_ms}; raise this limit"
            self._note_slow_call(record, reason)

    def interrupted(self, records: Sequence[ConsumerRecord], blocked_ms: float) -> None:
        """Notes that these records could not be committed, after the event loop had been blocked for this long."""
        config = self._core.config
        if blocked_ms < config.session_timeout_ms - config.heartbeat_interval_ms:
            return
        reason = (
            f"the event loop was blocked for {blocked_ms:.0f} ms, and sent no heartbeat within "
            f"session_timeout_ms={config.session_timeout_ms}; run blocking calls with asyncio.to_thread"
        )
        logger.warning("event_loop_blocked group=%s: %s", config.group_id, reason)
        for record in records:
            self._note_slow_call(record, reason)

    def committed(self, records: Sequence[ConsumerRecord], offsets: Offsets, waiting: Sequence[ConsumerRecord]) -> None:
        """Notes that these records were committed with these offsets, and which records still wait."""
        for record in records:
            suspect = self.suspects.get(record)
            if suspect is None:
                self.guard.result_committed()
            elif suspect.final_error is None:
                self.guard.result_committed()
                self._recover(self._failing(waiting))
            else:
                error_name = type(suspect.final_error).__name__
                logger.warning("dead_letter_written record=%r error=%s", _address(record), error_name)
                if not suspect.is_bad:
                    self.guard.dead_letter_committed()
        self.suspects.forget_before(offsets)

    def early_retries(self, records: Sequence[ConsumerRecord]) -> list[tuple[ConsumerRecord, float]]:
        """Returns those of the records that may make an early attempt, each with the end of its pause."""
        retries = []
        for record in records:
            suspect = self.suspects.get(record)
            if suspect is not None and suspect.may_retry_early and suspect.attempts + 1 < self._options.attempts:
                retries.append((record, suspect.retry_at_ms))
        return retries

    def prepare_retry(self, suspect: Suspect, waiting: Sequence[ConsumerRecord]) -> None:
        """Decides whether the early attempts count, now that the suspect is the first of the waiting records."""
        if suspect.final_error is not None or not suspect.early_attempts:
            return
        if not self.guard.is_own_fault(suspect.successes_before, len(self._failing(waiting))):
            suspect.forget_early_attempts()

    def check_may_continue(self, record: ConsumerRecord, suspect: Suspect) -> None:
        """Raises the error with which the service must end at this record, if there is one."""
        error = suspect.final_error
        if error is None:
            if suspect.slow_calls >= _SLOW_CALLS_MAX:
                raise KafkaConfigurationError(f"{_address(record)} cannot be committed, because {suspect.slow_reason}")
            return
        if self._options.dead_letter_topic is None:
            error.add_note(f"The service has stopped at {_address(record)}, because it has no dead_letter_topic.")
            raise error
        limit = self._options.max_consecutive_failures
        if not suspect.is_bad and self.guard.forbids_dead_letter:
            error.add_note(f"The service has stopped at {_address(record)}, after max_consecutive_failures={limit}.")
            raise error

    def _note_unreadable(self, record: ConsumerRecord, error: BadRecordError) -> Suspect:
        suspect = self.suspects.add(record)
        suspect.attempts += 1
        suspect.is_bad = True
        suspect.final_error = error
        return suspect

    def _note_failed_call(self, record: ConsumerRecord, error: Exception, began_ms: int) -> None:
        if fault_of(error) is Fault.RECORD and self.suspects.get(record) is None:
            self.suspects.add(record).successes_before = self.guard.successes
        if isinstance(error, KafkaError) and not error.retriable:
            # The handler may have found that its transaction has timed out.
            self.note_duration(record, self._clock.monotonic_ms() - began_ms)

    def _note_slow_call(self, record: ConsumerRecord, reason: str) -> None:
        suspect = self.suspects.add(record)
        if not suspect.slow_reason:  # one call can exceed two limits
            suspect.slow_calls += 1
        suspect.slow_reason = reason

    def _failing(self, records: Sequence[ConsumerRecord]) -> list[Suspect]:
        suspects = filter(None, map(self.suspects.get, records))
        return [suspect for suspect in suspects if suspect.may_retry_early]

    def _recover(self, failing: Sequence[Suspect]) -> None:
        """Lets records retry together when an outage seems to be over. Last attempts would be made one by one."""
        if self.guard.is_mass_failure(len(failing)):
            for suspect in failing:
                suspect.forget_early_attempts()

    def _blame(self, record: ConsumerRecord, error: Exception, *, is_early: bool) -> None:
        suspect = self.suspects.add(record)
        if suspect.final_error is None:
            self._use_attempt(record, suspect, error, is_early=is_early)
        elif isinstance(error, TOO_LARGE) and not suspect.is_too_large_to_copy:
            suspect.is_too_large_to_copy = True
        else:
            error.add_note(f"The dead letter for {_address(record)} could not be written.")
            raise error

    def _use_attempt(self, record: ConsumerRecord, suspect: Suspect, error: Exception, *, is_early: bool) -> None:
        suspect.is_bad = isinstance(error, BadRecordError)
        is_last = suspect.is_bad or suspect.attempts + 1 >= self._options.attempts
        if is_last and is_early and not suspect.is_bad:
            return
        suspect.attempts += 1
        logger.log(
            logging.INFO if is_early and not is_last else logging.WARNING,  # an outage must not flood the log
            "record_failed record=%r attempt=%d error=%s%s",
            _address(record),
            suspect.attempts,
            type(error).__name__,
            _stack(error) if is_last and not suspect.is_bad else "",
        )
        if is_last:
            suspect.final_error = error
            return
        if is_early:
            suspect.early_attempts += 1
        suspect.may_retry_early = self._options.concurrency > 1
        backoff = client_backoff(
            self._core.cluster.random, initial_ms=self._options.retry_backoff_ms, max_ms=_PAUSE_MS_MAX, patience=1
        )
        suspect.retry_at_ms = self._clock.monotonic_ms() + backoff.pause_after_ms(suspect.attempts)

    def _give_up(self, record: ConsumerRecord, suspect: Suspect) -> Generator[InUserCode, Any, bool]:
        if self._options.dead_letter_topic is None:
            return False
        yield self._send_dead_letter(record, suspect)
        return True

    def _send_dead_letter(self, record: ConsumerRecord, suspect: Suspect) -> InUserCode:
        producer = self._options.producer
        group_id = self._core.config.group_id
        assert producer is not None and group_id is not None and suspect.final_error is not None
        if suspect.is_too_large_to_copy:
            record = record._replace(key=None, value=None, headers=[])
        headers = dead_letter_headers(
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


def _stack(error: Exception) -> str:
    return "".join(["\nTraceback (most recent call last):\n", *traceback.format_tb(error.__traceback__)]).rstrip()


def _reason(error: Exception) -> str:
    return f"{type(error).__name__}: {error}"[:_REASON_LENGTH_MAX]
