"""What a service does with its records: it calls the handler, counts failures, and finally writes dead letters.

If a failure involves several records, the one in the middle becomes a suspect. A serial service ends its lists and
commits before a suspect, so this halves the records until the guilty one is alone.

The log names only the class of an error, because its message often quotes the record.
"""

import logging
import traceback
from collections.abc import Callable, Generator, Sequence
from typing import Any, Final

from ...proto.dead_letter_headers import dead_letter_headers, dead_letter_reason
from ...proto.errors import BadRecordError, KafkaConfigurationError, KafkaError
from ..consume.consumer_core import ConsumerCore
from ..consume.group.offset_messages import Offsets
from ..consume.group.rebalance import InUserCode
from ..network.backoff import client_backoff
from ..produce.unawaited import WatchedHandler
from ..structs import ConsumerRecord
from .failures import TOO_LARGE, Fault, Suspect, Suspects, asked_pause_ms, fault_of, ungrouped
from .options import RunOptions

logger = logging.getLogger(__name__)

_PAUSE_MS_MAX: Final = 30_000
_SLOW_CALLS_MAX: Final = 3
"""A single slow call proves nothing, because the process may have been suspended."""


class Attempts:
    """The attempts of one service. All records that its methods take are raw.

    A handler gets copies. It may change their headers, and neither the next attempt nor a dead letter may see that.
    """

    def __init__(self, core: ConsumerCore, options: RunOptions) -> None:
        self.suspects = Suspects()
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
        if producer is not None and producer.transactions is not None and options.concurrency == 1:
            time_limits["transaction_timeout_ms"] = producer.config.transaction_timeout_ms
        self._time_limit_name = min(time_limits, key=time_limits.__getitem__)
        self._time_limit_ms = time_limits[self._time_limit_name]
        self._pauses = client_backoff(
            core.cluster.random, initial_ms=options.retry_backoff_ms, max_ms=_PAUSE_MS_MAX, patience=1
        )

    def handle(self, records: Sequence[ConsumerRecord], began_ms: int) -> Generator[InUserCode, Any, int]:
        """Calls the handler for a single record, or sends its dead letter.

        Returns how many records are done, which is 0 if a dead letter is needed, but has no topic.
        """
        [record] = records
        suspect = self.suspects.get(record)
        if suspect is not None:
            suspect.slow_reason = ""
            if suspect.final_error is not None:
                return (yield from self._give_up(record, suspect))
        readable = record._copy()
        if self._deserialize is not None:
            try:
                readable = yield InUserCode(self._deserialize, (readable,))
            except BadRecordError as error:
                return (yield from self._give_up(record, self._note_unreadable(record, error)))
        try:
            yield InUserCode(self._handler, (readable,))
        except KafkaError as error:
            self._note_failed_call(records, error, began_ms)
            raise
        return 1

    def handle_list(self, records: Sequence[ConsumerRecord], began_ms: int) -> Generator[InUserCode, Any, int]:
        """Calls the handler with those of the records that can be read, and then sends dead letters for the others.

        Returns how many records are done. If dead letters have no topic, these are the ones before the first of them.
        """
        suspect = self.suspects.get(records[0])
        if suspect is not None:
            suspect.slow_reason = ""
            if suspect.final_error is not None:
                return (yield from self._give_up(records[0], suspect))
        readable = []
        unreadable = []
        for record in records:
            try:
                copy = record._copy()
                readable.append(copy if self._deserialize is None else (yield InUserCode(self._deserialize, (copy,))))
            except BadRecordError as error:
                unreadable.append((record, self._note_unreadable(record, error)))
                if self._options.dead_letter_topic is None:
                    break
        done_count = len(readable)  # the handler may change its list
        try:
            if readable:
                yield InUserCode(self._handler, (readable,))
        except KafkaError as error:
            self._note_failed_call(records, error, began_ms)
            raise
        for record, suspect in unreadable:
            done_count += yield from self._give_up(record, suspect)
        return done_count

    def call_failed(self, records: Sequence[ConsumerRecord], error: Exception) -> None:
        """Counts the failure of a serial service's call. Raises the error unless a record is at fault."""
        if fault_of(error) is not Fault.RECORD:
            self.suspects.add(records[0]).retry_at_ms = self._clock.monotonic_ms() + asked_pause_ms(error)
            raise error
        guilty = records[0] if len(records) == 1 else _named_by(ungrouped(error), records)
        if guilty is not None:
            self.blame(guilty, error)
        else:
            logger.info("batch_failed records=%d error=%s", len(records), type(ungrouped(error)).__name__)
            self._halve(records)

    def send_failed(self, records: Sequence[ConsumerRecord], error: KafkaError) -> None:
        """Notes that a result of one of these records was not stored. Raises the error unless a record is at fault."""
        if len(records) == 1:
            self.call_failed(records, error)
        elif records and fault_of(error) is Fault.RECORD:
            self._halve(records)
        else:
            raise error

    def blame(self, record: ConsumerRecord, error: Exception) -> Suspect:
        """Counts a failure as the record's fault. Raises the error if it is that of the record's dead letter."""
        suspect = self.suspects.add(record)
        if suspect.final_error is None:
            self._use_attempt(record, suspect, error)
        elif isinstance(error, TOO_LARGE) and not suspect.is_too_large_to_copy:
            suspect.is_too_large_to_copy = True
        else:
            error.add_note(f"The dead letter for {address_of(record)} could not be written.")
            raise error
        return suspect

    def note_duration(self, records: Sequence[ConsumerRecord], duration_ms: int) -> None:
        """Counts a call that has taken too long to be committed."""
        if duration_ms <= self._time_limit_ms:
            return
        limit = f"{self._time_limit_name}={self._time_limit_ms}"
        if len(records) == 1:
            self._note_slow_call(records[0], f"its handler takes longer than {limit}; raise this limit")
        else:
            logger.warning("batch_too_slow records=%d: it took longer than %s; lower max_records", len(records), limit)
            self._halve(records)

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

    def committed(self, records: Sequence[ConsumerRecord], offsets: Offsets) -> None:
        """Notes that these records were committed with these offsets."""
        if not self.suspects:
            return
        for record in records:
            suspect = self.suspects.get(record)
            if suspect is not None and suspect.final_error is not None:
                error_name = type(ungrouped(suspect.final_error)).__name__
                logger.warning("dead_letter_written record=%r error=%s", address_of(record), error_name)
        self.suspects.forget_before(offsets)

    def check_may_continue(self, record: ConsumerRecord, suspect: Suspect, dead_letters_in_a_row: int = 0) -> None:
        """Raises the error with which the service must end at this record, if there is one.

        :param dead_letters_in_a_row: how many records right before this one have used up their attempts
        """
        error = suspect.final_error
        if error is None:
            if suspect.slow_calls >= _SLOW_CALLS_MAX:
                raise KafkaConfigurationError(
                    f"{address_of(record)} cannot be committed, because {suspect.slow_reason}"
                )
            return
        if self._options.dead_letter_topic is None:
            error.add_note(f"The service has stopped at {address_of(record)}, because it has no dead_letter_topic.")
            raise error
        limit = self._options.max_consecutive_failures
        if not suspect.is_bad and dead_letters_in_a_row + 1 >= limit:
            error.add_note(f"The service has stopped at {address_of(record)}, after max_consecutive_failures={limit}.")
            raise error

    def _halve(self, records: Sequence[ConsumerRecord]) -> None:
        self.suspects.add(records[len(records) // 2])

    def _note_unreadable(self, record: ConsumerRecord, error: BadRecordError) -> Suspect:
        suspect = self.suspects.add(record)
        suspect.attempts += 1
        suspect.is_bad = True
        suspect.final_error = error
        return suspect

    def _note_failed_call(self, records: Sequence[ConsumerRecord], error: KafkaError, began_ms: int) -> None:
        if not error.retriable:  # the handler may have found that its transaction has timed out
            self.note_duration(records, self._clock.monotonic_ms() - began_ms)

    def _note_slow_call(self, record: ConsumerRecord, reason: str) -> None:
        suspect = self.suspects.add(record)
        if not suspect.slow_reason:  # one call can exceed two limits
            suspect.slow_calls += 1
        suspect.slow_reason = reason

    def _use_attempt(self, record: ConsumerRecord, suspect: Suspect, error: Exception) -> None:
        cause = ungrouped(error)
        suspect.is_bad = isinstance(cause, BadRecordError)
        suspect.attempts += 1
        is_last = suspect.is_bad or suspect.attempts >= self._options.attempts
        logger.warning(
            "record_failed record=%r attempt=%d error=%s%s",
            address_of(record),
            suspect.attempts,
            type(cause).__name__,
            _stack(cause) if is_last and not suspect.is_bad else "",
        )
        if is_last:
            suspect.final_error = error
        else:
            suspect.retry_at_ms = self._clock.monotonic_ms() + self._pauses.pause_after_ms(suspect.attempts)

    def _give_up(self, record: ConsumerRecord, suspect: Suspect) -> Generator[InUserCode, Any, int]:
        if self._options.dead_letter_topic is None:
            return 0
        yield self._send_dead_letter(record, suspect)
        return 1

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
            reason=_reason(ungrouped(suspect.final_error)),
            copy_missing="the record is too large" if suspect.is_too_large_to_copy else "",
        )
        return InUserCode(producer._send_bytes, (self._options.dead_letter_topic, record.value, record.key, headers))


def _named_by(error: BaseException, records: Sequence[ConsumerRecord]) -> ConsumerRecord | None:
    """Returns the record of a list that the handler has called bad, if it has."""
    if not isinstance(error, BadRecordError):
        return None
    address = (error.topic, error.partition, error.offset)
    return next((record for record in records if (record.topic, record.partition, record.offset) == address), None)


def address_of(record: ConsumerRecord) -> str:
    """Returns how the log and the errors name a record."""
    return f"offset {record.offset} of {record.topic}-{record.partition}"


def _stack(error: BaseException) -> str:
    return "".join(["\nTraceback (most recent call last):\n", *traceback.format_tb(error.__traceback__)]).rstrip()


def _reason(error: BaseException) -> str:
    return dead_letter_reason(f"{type(error).__name__}: {error}")
