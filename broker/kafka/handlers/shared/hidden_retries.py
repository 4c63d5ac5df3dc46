"""Hides the retries of jobs from Kafka's consumers, for which they would be new events. Pure.

The SDK skips batches with `RETRY_FLAG` itself. Kafka's clients do not know the flag, so they get what compaction would
leave of such a batch.
"""

from .....proto.records.batch import RETRY_FLAG, Buffer, batches, empty_batch
from .....proto.records.transaction_marker import closing_marker


def without_retries(records: Buffer) -> Buffer:
    """Returns these complete batches, but with no record in those of retries. The offsets stay the same."""
    parts: list[Buffer] = []
    copied_to = 0
    for position, header in batches(records):
        if header.attributes & RETRY_FLAG:
            parts.append(records[copied_to:position])
            copied_to = position + header.size_bytes
            # The position of librdkafka does not pass an empty batch, and the partition may end here (rule 51).
            is_last = copied_to == len(records)
            epoch = header.partition_leader_epoch
            parts.append(closing_marker(header.last_offset, epoch) if is_last else empty_batch(header))
    return b"".join([*parts, records[copied_to:]]) if parts else records
