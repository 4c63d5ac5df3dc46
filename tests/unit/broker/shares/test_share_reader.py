"""Offsets that compaction has removed from a batch are not jobs."""

from collections.abc import Sequence
from dataclasses import replace
from unittest.mock import Mock

import pytest
from klamm.broker.bucket.downloading import BROKER
from klamm.broker.shares.delivery import Demand
from klamm.broker.shares.delivery_rules import DeliveryRules
from klamm.broker.shares.share_partition import SharePartition
from klamm.broker.shares.share_reader import READ_BYTES_MAX, Read, ShareReader, with_copies
from klamm.broker.shares.sliced_batches import SlicedBatches
from klamm.broker.shares.stored_state import Snapshot
from klamm.proto.errors import ErrorCode
from klamm.proto.records.batch import HEADER_SIZE, parse_header, signed_batch
from klamm.proto.records.codec import build_batch, new_builder

GZIP = 1


def compacted(base_offset: int, length: int, kept: Sequence[int], *, size: int = 1, compression: int = 0) -> bytes:
    """Returns a batch of `length` offsets, of which only those with the `kept` deltas still have records."""
    builder = new_builder(1 << 24)
    for delta in kept:
        builder.append(delta, 0, b"%d" % delta, bytes(size), [])
    batch = bytes(build_batch(builder, compression))
    header = replace(parse_header(batch), base_offset=base_offset, last_offset_delta=length - 1)
    return signed_batch(header, batch[HEADER_SIZE:])


class Queue:
    """A share partition with two attempts, over a log of these batches."""

    def __init__(self, *batches: bytes) -> None:
        self._batches = batches
        self.end_offset = parse_header(batches[-1]).next_offset
        self.core = SharePartition(Snapshot(0), DeliveryRules(delivery_count_limit=2, has_dead_letters=True))
        self.log = Mock()
        self.log.read.side_effect = self._read_log
        self._reader = ShareReader(self.log, Mock(topic_id_partition=(None, 0)), SlicedBatches(), Mock())

    def _read_log(self, fetch: Mock, requester: object) -> list[Mock]:
        offset = fetch.partitions[0].fetch_offset
        records = b"".join(batch for batch in self._batches if parse_header(batch).last_offset >= offset)
        return [Mock(records=records, error=ErrorCode.NONE, aborted_transactions=None, lacks_memory=False)]

    def take(self, count: int, member_id: str = "a") -> list[int]:
        """Returns the offsets that a member acquires with one read."""
        self.core.stored(self.core.sequence)
        demand = Demand(member_id, count, is_strict=True)
        offset = self.core.next_offset(demand, self.end_offset, 0)
        if offset is None:
            return []
        read = self._reader.read(offset, count, READ_BYTES_MAX, BROKER, min_one_batch=True)
        assert isinstance(read, Read)
        ranges = self.core.acquire(demand, with_copies(self.core, read, "g", Mock()), 0)
        self._reader.batches_for(read, ranges)
        return [offset for first, last, _ in ranges for offset in range(first, last + 1)]


@pytest.mark.parametrize("compression", [0, GZIP])
def test_removed_offsets_are_never_delivered_and_get_no_dead_letters(compression: int) -> None:
    queue = Queue(compacted(0, 40, [2, 20, 21], compression=compression), compacted(50, 2, [0, 1]))
    jobs = [2, 20, 21, 50, 51]
    assert queue.take(100) == jobs
    queue.core.release("a", 0, crashed_with=len(jobs))

    for offset in jobs:  # each last attempt is made alone
        assert queue.take(100) == [offset]
        queue.core.release("a", 0, crashed_with=1)
    assert queue.take(100) == []
    assert queue.core.progress(queue.end_offset, 0).archiving == len(jobs)


def test_a_large_batch_is_read_once_however_many_deliveries_it_takes() -> None:
    kept = range(1, 200, 2)
    queue = Queue(compacted(0, 201, kept, size=100))
    assert [queue.take(1) for _ in kept] == [[offset] for offset in kept]
    assert queue.log.read.call_count == 1


def test_one_read_decompresses_only_a_few_batches() -> None:
    batches = [compacted(2 * number, 2, [1], size=READ_BYTES_MAX, compression=GZIP) for number in range(3)]
    queue = Queue(*batches)
    assert [queue.take(100) for _ in range(4)] == [[1], [3], [5], []]
