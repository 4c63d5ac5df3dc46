"""A consumer's position in a partition with transactions: what it skips, and where it goes back to."""

from random import Random

import pytest
from harness.partition_positions import at, taken
from klamm.client.consume.positions import Checkpoint, PartitionPosition
from klamm.client.structs import EARLIEST
from klamm.proto.errors import CorruptRecordError
from klamm.proto.identifiers import LeaderEpoch, ProducerEpoch, ProducerId, TopicPartition
from klamm.proto.records.batch import set_offset_and_epoch
from klamm.proto.records.codec import build_batch, new_builder, set_producer
from klamm.proto.records.transaction_marker import TransactionMarker, encode_marker


class Log:
    """Batches of transactions, one record each, whose values are their offsets."""

    def __init__(self) -> None:
        self.batches: list[bytes] = []
        self.aborted: list[tuple[int, int, int]] = []  # first offset, producer id, offset of the marker
        self.committed: list[int] = []
        self._open: dict[int, list[int]] = {}

    def write(self, producer_id: int | None = None, *, epoch: int = 0) -> None:
        """Appends a record, which belongs to a transaction if it has a producer."""
        offset = len(self.batches)
        builder = new_builder(1 << 16)
        builder.append(0, 1, None, b"%d" % offset, [])
        data = build_batch(builder, 0)
        if producer_id is None:
            self.committed.append(offset)
        else:
            set_producer(data, producer_id, 0, 0, is_transactional=True)
            self._open.setdefault(producer_id, []).append(offset)
        self._append(data, epoch)

    def end(self, producer_id: int, *, commits: bool, epoch: int = 0) -> None:
        offsets = self._open.pop(producer_id)
        if commits:
            self.committed += offsets
        else:
            self.aborted.append((offsets[0], producer_id, len(self.batches)))
        marker = TransactionMarker(ProducerId(producer_id), ProducerEpoch(0), LeaderEpoch(0), commits=commits)
        self._append(encode_marker(marker, 1), epoch)

    def _append(self, data: bytearray, epoch: int) -> None:
        set_offset_and_epoch(data, len(self.batches), epoch)
        self.batches.append(bytes(data))

    def fetch(self, start: int, end: int) -> tuple[bytes, list[tuple[int, int]]]:
        """What a leader returns for these offsets."""
        aborted = [(first, producer) for first, producer, marker in self.aborted if marker >= start and first < end]
        return b"".join(self.batches[start:end]), aborted


@pytest.mark.job("long", keep=10)
@pytest.mark.rules("T18")
@pytest.mark.parametrize("seed", range(20))
def test_from_each_offset_and_with_fetches_of_any_size_exactly_the_committed_records_are_read(seed: int) -> None:
    random = Random(seed)
    log = Log()
    writing: set[int] = set()
    for _ in range(60):
        producer_id = random.choice((None, 1, 2, 3))
        if producer_id in writing and random.random() < 0.4:
            log.end(producer_id, commits=random.random() < 0.5)
            writing.discard(producer_id)
        else:
            log.write(producer_id)
            writing |= {producer_id} if producer_id is not None else set()
    for producer_id in writing:
        log.end(producer_id, commits=False)
    end = len(log.batches)
    for start in range(end):
        position = at(start)
        found: list[int] = []
        while position.position != end:
            if position.wants_data and (position.fetch_offset or 0) < end:
                first = position.fetch_offset or 0
                position.add(*log.fetch(first, min(end, first + random.choice((1, 3, 100)))))
            found += taken(position, random.choice((1, 2, 100)))
        assert found == [offset for offset in sorted(log.committed) if offset >= start]


def test_without_a_list_the_records_of_aborted_transactions_are_read_and_markers_are_not() -> None:
    log = Log()
    log.write(1)
    log.end(1, commits=False)
    log.write()
    position = at(0)
    position.add(log.fetch(0, 3)[0])
    assert taken(position) == [0, 2]


def test_kip_320_the_position_after_a_marker_has_the_epoch_of_the_marker() -> None:
    # With the epoch of the record before it, the next consumer would take the marker for a truncated log.
    log = Log()
    log.write(1, epoch=3)
    log.end(1, commits=True, epoch=4)
    position = at(0)
    position.add(log.fetch(0, 2)[0])
    assert taken(position) == [0]
    assert (position.position, position.position_epoch) == (2, 4)


def test_a_damaged_batch_is_no_reason_to_drop_others() -> None:
    log = Log()
    log.write(1)
    log.write(2)
    log.end(1, commits=False)
    data, aborted = log.fetch(0, 3)
    damaged = bytearray(data)
    damaged[len(log.batches[0]) + 50] ^= 3  # the producer id of the second batch is now that of the first
    position = at(0)
    position.add(bytes(damaged), aborted)
    with pytest.raises(CorruptRecordError):
        taken(position)
    assert position.position == 1


def new() -> PartitionPosition:
    return PartitionPosition(TopicPartition("orders", 0), reset=EARLIEST)


def test_an_abort_goes_back_to_where_reading_began_or_to_the_last_commit() -> None:
    log = Log()
    for _ in range(10):
        log.write()
    position = new()
    position.undo()
    assert (position.position, position.reset) == (None, EARLIEST), "nothing was read"
    position.reset_to(2)
    position.add(*log.fetch(2, 10))
    assert taken(position, 3) == [2, 3, 4]
    assert position.is_uncommitted
    position.undo()
    assert (position.position, position.is_uncommitted) == (2, False)
    position.add(*log.fetch(2, 10))
    assert taken(position, 3) == [2, 3, 4]
    position.checkpoint = Checkpoint(5, 7)
    assert taken(position, 3) == [5, 6, 7]
    position.undo()
    assert (position.position, position.position_epoch, position.last_fetched_epoch) == (5, 7, 7)
    position.seek(9)
    position.undo()
    assert position.position == 9, "the user's own choice counts"


def test_what_is_buffered_stays_if_nothing_was_read_since_the_last_commit() -> None:
    log = Log()
    log.write()
    position = at(0)
    position.add(*log.fetch(0, 1))
    position.undo()
    assert taken(position) == [0]


def test_an_interrupted_poll_and_a_truncated_log_keep_the_way_back() -> None:
    log = Log()
    for _ in range(10):
        log.write()
    position = at(3)
    position.add(*log.fetch(3, 10))
    taken(position, 4)
    position.take_back(5, None)
    assert (position.position, position.checkpoint) == (5, Checkpoint(3, None))
    position.truncated_to(4, 0)
    assert (position.position, position.checkpoint) == (4, Checkpoint(3, None))
    position.truncated_to(1, 0)
    assert (position.position, position.checkpoint) == (1, Checkpoint(1, None))


def test_after_an_unknown_outcome_nothing_is_read_until_the_committed_offset_is_known() -> None:
    log = Log()
    for _ in range(4):
        log.write()
    position = at(1)
    position.add(*log.fetch(1, 4))
    taken(position, 2)
    position.await_committed()
    assert (position.position, position.wants_data, position.awaits_committed) == (None, False, True)
    assert position.checkpoint == Checkpoint(1, None)
    position.start_at(3, 5)
    assert (position.position, position.position_epoch, position.awaits_committed) == (3, 5, False)
