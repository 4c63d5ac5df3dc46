"""Checks the header of a produced batch against the limits of its topic."""

from typing import TYPE_CHECKING

from ....cluster.topic_config import TopicConfig
from ....proto.errors import InvalidTimestampError, MessageSizeTooLargeError
from ....proto.identifiers import (
    USUAL_BATCH_BYTES_MAX,
)
from ....proto.records.batch import (
    HEADER_SIZE,
    MAGIC_V2,
    Buffer,
    RecordBatchHeader,
    parse_header,
)
from .record_validation import DivisibleBatchError

if TYPE_CHECKING:
    pass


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
