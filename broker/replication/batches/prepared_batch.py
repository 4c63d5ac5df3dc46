"""What a topic's settings demand of a produced batch, and the batch before and after `batch_preparation.py`."""

from dataclasses import dataclass
from typing import Final

from ....cluster.topic_config import TopicConfig
from ....proto.errors import InvalidTimestampError, MessageSizeTooLargeError
from ....proto.identifiers import USUAL_BATCH_BYTES_MAX
from ....proto.records.batch import (
    DELETE_HORIZON_FLAG,
    HEADER_SIZE,
    LOG_APPEND_TIME_FLAG,
    MAGIC_V2,
    Buffer,
    RecordBatchHeader,
    parse_header,
    set_create_time,
)
from ....proto.records.check import RecordCheck
from ....proto.records.compression import NO_DECOMPRESSED_LIMIT
from .topic_compression import needs_recompression

IN_LINE_RECORDS_MAX: Final = 1_000
"""Checking this many records takes a millisecond or two."""
IN_LINE_BYTES_MAX: Final = 64 * 1024
"""Uncompressed size. The slowest codec needs a millisecond or two to compress this much."""
IN_LINE_DECOMPRESSED_BYTES_MAX: Final = 1024 * 1024
"""Decompression takes less time. This is enough for the largest batches that producers make by default."""
TIMESTAMP_MAX: Final = 2**63 - 1


class DivisibleBatchError(MessageSizeTooLargeError):
    """A batch of several records is too large. The producer could send it in parts."""


@dataclass(slots=True)
class PreparedBatch:
    """A batch that is ready for a topic with these settings."""

    records: Final[Buffer]
    header: Final[RecordBatchHeader]
    config: Final[TopicConfig]

    def suits(self, config: TopicConfig) -> bool:
        """Returns True if the topic still has the settings that the batch was prepared for."""
        return config is self.config or _relevant(config) == _relevant(self.config)


@dataclass(slots=True)
class UnpreparedBatch:
    """A batch with a valid header that must be prepared in the background, for a topic with these settings."""

    records: Final[Buffer]
    header: Final[RecordBatchHeader]
    config: Final[TopicConfig]
    wall_ms: Final[int]


def _relevant(config: TopicConfig) -> tuple[object, ...]:
    return (
        config.compacted,
        config.compression_type,
        config.delay_topic_id,
        config.max_decompressed_message_bytes,
        config.message_timestamp_type,
        config.message_timestamp_before_max_ms,
        config.message_timestamp_after_max_ms,
    )


def check_times(header: RecordBatchHeader, config: TopicConfig, wall_ms: int) -> None:
    """Checks the timestamps in a batch's header. This is used when the records themselves are not parsed."""
    if config.log_append_time:
        return
    oldest_ms = wall_ms - config.message_timestamp_before_max_ms
    newest_ms = wall_ms + config.message_timestamp_after_max_ms
    if header.max_timestamp > newest_ms or (0 <= header.base_timestamp < oldest_ms):
        raise InvalidTimestampError(
            f"the batch has timestamps from {header.base_timestamp} to {header.max_timestamp}; the topic accepts "
            f"{oldest_ms} to {newest_ms}"
        )


def is_start_of_oversized_batch(records: Buffer, config: TopicConfig) -> bool:
    """Returns True if `records` are only the beginning of a batch that is too large for the topic.

    The gRPC listener discards the rest of such a batch.
    """
    if len(records) < HEADER_SIZE:
        return False
    header = parse_header(records)
    size_bytes_max = max(len(records), config.max_message_bytes, USUAL_BATCH_BYTES_MAX)
    return header.magic == MAGIC_V2 and header.size_bytes > size_bytes_max


def check_size(header: RecordBatchHeader, config: TopicConfig) -> None:
    """Refuses a batch that is larger than max.message.bytes."""
    if header.size_bytes > config.max_message_bytes:
        error = DivisibleBatchError if header.record_count > 1 else MessageSizeTooLargeError
        limit = config.max_message_bytes
        raise error(f"the record batch has {header.size_bytes} bytes, but max.message.bytes is {limit}")


def needs_preparation(header: RecordBatchHeader, config: TopicConfig, *, has_keys: bool = False) -> bool:
    """Returns True if the batch must be prepared even if the broker does not check records
    (record.validation.enable=false).

    :param has_keys: the caller knows that every record has a key, as a compacted topic demands
    """
    if header.max_timestamp < header.base_timestamp and not config.log_append_time:
        return True
    if config.max_decompressed_message_bytes < NO_DECOMPRESSED_LIMIT and header.compression:
        return True
    if config.compacted and not has_keys:
        return True
    return bool(config.delay_topic_id) or needs_recompression(header, config.compression_type)


def may_be_invalid(
    check: RecordCheck, size_bytes: int, header: RecordBatchHeader, config: TopicConfig, wall_ms: int
) -> bool:
    """Returns True if some of the records, which have this size uncompressed, may be invalid.

    `find_errors` finds out.
    """
    if config.delay_topic_id or (size_bytes > config.max_decompressed_message_bytes and header.compression):
        return True
    if header.attributes & DELETE_HORIZON_FLAG or (config.compacted and not check.all_have_keys):
        return True
    if config.log_append_time:
        return bool(header.attributes & LOG_APPEND_TIME_FLAG)
    oldest, newest = header.base_timestamp + check.oldest, header.base_timestamp + check.newest
    if oldest == newest == -1:
        return False  # the records have no timestamps
    return (
        wall_ms - oldest > config.message_timestamp_before_max_ms
        or newest - wall_ms > config.message_timestamp_after_max_ms
        or newest > TIMESTAMP_MAX
    )


def with_times(
    records: Buffer, header: RecordBatchHeader, config: TopicConfig, check: RecordCheck
) -> tuple[Buffer, RecordBatchHeader]:
    """Returns the batch with the largest timestamp of its records in the header."""
    newest = max(header.base_timestamp + check.newest, -1)
    if config.log_append_time or (header.max_timestamp == newest and not header.attributes & LOG_APPEND_TIME_FLAG):
        return records, header
    changed = records if isinstance(records, memoryview) and not records.readonly else bytearray(records)
    # client case: max-timestamp
    set_create_time(changed, newest)
    return changed, parse_header(changed)
