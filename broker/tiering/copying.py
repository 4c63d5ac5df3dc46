"""Copies batches from a leader's log into objects for the bucket. Other requests are served between two reads."""

from collections.abc import Callable
from typing import Final

from ...node.process.time_slice import next_turn
from ...proto.identifiers import Offset
from ...proto.records.batch import batches
from ..bucket.objects import BLOCK_BYTES, ObjectWriter
from ..log.partition_log import PartitionLog
from ..log.producers.producer_replay import record_batch
from ..log.producers.producer_state import ProducerStates
from ..log.views.copy_source import abort_markers
from ..replication.guard import first_batch_offset

_READ_BYTES: Final = 512 << 10


async def fill_object(
    writer: ObjectWriter, log: PartitionLog, end_offset: int, producers: ProducerStates, check: Callable[[], None]
) -> None:
    """Adds batches to an object until it is full, or until the end of the segment or `end_offset` is reached.

    `end_offset` must not be above the last stable offset. `producers` is updated with each batch. `check` is called
    before each read, and raises an error if the copy must stop.

    :raises KafkaError: the log cannot be read there.
    """
    offset = writer.end_offset
    epoch = -1  # the leader epoch of the block that is being filled
    newest = -1  # the largest timestamp in that block
    if (end := log.segment_end(first_batch_offset(log, Offset(offset)))) is not None:
        end_offset = min(end_offset, end)

    def read_again(position: int, size: int) -> bytes:
        return bytes(data[position : position + size])

    def end_block() -> None:
        nonlocal newest
        if writer.open_bytes:
            writer.end_block(offset, newest, epoch, abort_markers(log, writer.end_offset, offset))
            newest = -1

    while offset < end_offset and not writer.is_full:
        check()
        data = memoryview(log.view(Offset(offset), max_bytes=_READ_BYTES, end_offset=Offset(end_offset)))
        if not data:
            break
        log.check_outcomes(data)
        taken = 0
        for position, header in batches(data):
            if position and header.partition_leader_epoch != epoch:
                break
            if header.partition_leader_epoch != epoch:
                end_block()
            if writer.is_full:
                break
            record_batch(producers, read_again, position, header)
            taken = position + header.size_bytes
            offset = header.next_offset
            epoch = header.partition_leader_epoch
            newest = max(newest, header.newest_timestamp)
        writer.data += data[:taken]
        if writer.open_bytes >= BLOCK_BYTES:
            end_block()
        await next_turn()
    check()
    end_block()


def encode_producers(producers: ProducerStates, log: PartitionLog) -> bytes:
    """Returns a snapshot of the producers, after removing those that have expired in the log."""
    for producer_id in tuple(producers):
        if log.producer_entry(producer_id) is None and producers.open_transaction(producer_id) is None:
            producers.forget(producer_id)
    return producers.encode()
