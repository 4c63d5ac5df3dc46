"""Appends the changes of a group's share partitions, in as few batches as their size allows."""

import logging
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from ....proto.errors import ErrorCode
from ....proto.identifiers import TopicIdPartition
from ...coordination.append_errors import error_of_append
from ...coordination.append_queue import Write
from ...coordination.batches import batch_size_bytes
from ...coordination.effects import StateRecord
from ..shard import GroupShard
from .stored_partitions import Changes, StoredPartitions
from .stored_records import StoredPartition

logger = logging.getLogger(__name__)

BATCH_BYTES: Final = 512 * 1024
"""Changes are split into batches of at most this size. The largest snapshot of a leader takes less."""


def append(
    shard: GroupShard, stored: StoredPartitions, changes: Changes, committed: Callable[[ErrorCode], None] | None = None
) -> ErrorCode:
    """Appends the changes.

    Returns NONE if all are in the leader's log and applied; `committed` then learns their outcome.

    After an error, only the batches before the refused one count. Call it from a task, not from an append's callback.
    """
    refusal = ErrorCode.NONE
    pieces = list(_pieces(stored, changes, min(BATCH_BYTES, shard.log.max_batch_bytes)))

    entry = shard.entries.get(stored.group_id)
    account = "" if entry is None else entry.account
    user = "" if entry is None else entry.user
    # Only new partitions need room. Acknowledgements must be stored, or their jobs would run again.
    adds_partitions = any(partition not in stored.partitions for partition in changes)
    if_full = shard.refusal if adds_partitions else ErrorCode.NONE

    def done(is_last: bool, error: ErrorCode, in_log: bool) -> None:
        nonlocal refusal
        if error is not ErrorCode.NONE:
            logger.info("share_state_append_failed partition=%s group=%s error=%s", shard, stored.group_id, error.name)
        if not in_log:
            refusal = error
        elif is_last and committed is not None:
            committed(error)

    for number, (records, piece) in enumerate(pieces, start=1):
        shard.queue.now(
            Write(
                records,
                partial(stored.apply, piece, shard.clock.wall_ms()),
                partial(done, number == len(pieces)),
                None,
                account,
                user,
                if_full,
            )
        )
        if refusal is not ErrorCode.NONE:
            break
    if entry is not None:
        shard.watch(entry)
    return error_of_append(refusal)


async def commit(shard: GroupShard, stored: StoredPartitions, changes: Changes) -> ErrorCode:
    """Appends at once. NONE when all in-sync replicas have these changes, and all before them (rule 21)."""
    if not changes:
        return error_of_append(await shard.committed_through(stored.end_offset))
    ticket, future = shard.waiters.begin(lambda error: error)
    try:
        error = append(shard, stored, changes, partial(shard.waiters.respond, ticket))
        return error or error_of_append(await future) or shard.check()
    finally:
        shard.waiters.end(ticket)


def _pieces(stored: StoredPartitions, changes: Changes, bytes_max: int) -> Iterator[tuple[list[StateRecord], Changes]]:
    records: list[StateRecord] = []
    piece: dict[TopicIdPartition, StoredPartition | None] = {}
    size = 0
    for partition, new in changes.items():
        for number, record in enumerate(stored.records(partition, new)):
            more = batch_size_bytes((record,))
            if records and size + more > bytes_max:
                yield records, piece
                records = []
                piece = {}
                size = 0
            records.append(record)
            if number == 0:
                piece[partition] = new
            size += more
    if records:
        yield records, piece
