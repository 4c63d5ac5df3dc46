"""Decides if the records of a produced batch are valid for its topic, like Kafka's LogValidator. Pure.

`proto/records/check.py` has read them before. Its results are enough for valid batches. Only if something is wrong are
the records read again, to tell the producer which of them are at fault (KIP-467).
"""

from collections.abc import Iterator
from typing import Final

from ....cluster.topic_config import TopicConfig
from ....proto.delays import DELAY_MS_MAX, DELIVER_AFTER, find_deliver_after
from ....proto.errors import InvalidRecordError, InvalidTimestampError
from ....proto.records.batch import DELETE_HORIZON_FLAG, LOG_APPEND_TIME_FLAG, RecordBatchHeader
from ....proto.records.scan import read_varint, scan_records, timestamp_delta_at
from .prepared_batch import IN_LINE_BYTES_MAX, TIMESTAMP_MAX

NO_KEY: Final = "Compacted topic cannot accept message without key."
APPEND_TIME: Final = "Producer should not set timestamp type to LogAppendTime."
NO_DUE_TIME: Final = (
    f"A delayed record needs the header {DELIVER_AFTER}: milliseconds since 1970, as digits, at most 366 days from now."
)
STEP_RECORDS: Final = 1_000
"""Reading this many records one by one takes a millisecond or two."""
_ERRORS_MAX: Final = 10_000
_CLOCK_TOLERANCE_MS: Final = 1_000

type RecordErrors = tuple[tuple[int, str], ...]
"""The index and the reason for each of the first ten thousand invalid records."""


class InvalidRecordsError(InvalidRecordError):
    """Some records of a batch are invalid. The producer could send the others again without them (KIP-467)."""

    def __init__(self, message: str, record_errors: RecordErrors) -> None:
        super().__init__(message)
        self.record_errors = record_errors


class InvalidTimestampsError(InvalidTimestampError):
    """Some records of a batch have timestamps that the topic does not accept."""

    def __init__(self, message: str, record_errors: RecordErrors) -> None:
        super().__init__(message)
        self.record_errors = record_errors


def find_errors(records: bytes, header: RecordBatchHeader, config: TopicConfig, wall_ms: int) -> Iterator[None]:
    """Reads the uncompressed `records` again, in steps of a millisecond or two. They are valid if the iterator ends.

    :raises InvalidRecordsError, InvalidTimestampsError: some are not, and these are named.
    :raises InvalidRecordError: the batch claims to have been compacted.
    """
    if header.attributes & DELETE_HORIZON_FLAG:
        raise InvalidRecordError("clients cannot set the delete horizon of a batch")
    needs_key = config.compacted and not header.has_retries  # the topic may have become compacted while they waited
    keeps_time = not config.log_append_time
    sets_append_time = config.log_append_time and bool(header.attributes & LOG_APPEND_TIME_FLAG)
    oldest_ms = wall_ms - config.message_timestamp_before_max_ms
    newest_ms = min(wall_ms + config.message_timestamp_after_max_ms, TIMESTAMP_MAX)
    latest_due_ms = wall_ms + DELAY_MS_MAX + _CLOCK_TOLERANCE_MS
    size_max = config.max_decompressed_message_bytes if header.compression else len(records)
    errors: list[tuple[int, str]] = []
    count = wrong_times = paused_at = 0
    for index, (start, end, _, key, _) in enumerate(scan_records(records, header.record_count)):
        reason = ""
        if needs_key and key is None:
            reason = NO_KEY
        elif config.delay_topic_id and not 0 <= int(find_deliver_after(records, start)[2] or -1) <= latest_due_ms:
            reason = NO_DUE_TIME
        elif end - start > size_max and (size := read_varint(records, start)[0]) > size_max:
            reason = f"The record has {size} bytes, and max.decompressed.message.bytes is {size_max}."
        elif keeps_time:
            timestamp = header.base_timestamp + timestamp_delta_at(records, start)
            if timestamp != -1 and not oldest_ms <= timestamp <= newest_ms:
                reason = f"Timestamp {timestamp} is out of range. It must be within [{oldest_ms}, {newest_ms}]."
                wrong_times += 1
        elif sets_append_time:
            reason = APPEND_TIME
            wrong_times += 1
        if reason:
            count += 1
            if len(errors) < _ERRORS_MAX:
                errors.append((index, reason))
        if index % STEP_RECORDS == STEP_RECORDS - 1 or (config.delay_topic_id and end > paused_at + IN_LINE_BYTES_MAX):
            paused_at = end
            yield
    if errors:
        first, reason = errors[0]
        message = (
            f"{count} of the batch's {header.record_count} records are invalid; the first is record {first}: {reason}"
        )
        if wrong_times:
            raise InvalidTimestampsError(message, tuple(errors))
        raise InvalidRecordsError(message, tuple(errors))
