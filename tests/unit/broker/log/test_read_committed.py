"""A consumer with isolation.level=read_committed sees exactly the committed records, whatever happens to the log: read
from each offset, with any size of fetch, from leader and follower.
"""

from collections.abc import Iterator
from random import Random
from typing import NamedTuple

import pytest
from harness.committed_reader import CommittedRecord, fetch_committed
from harness.fake_file_system import FakeFileSystem
from harness.log_builder import append, end, new_log, reopened, write
from harness.retention import apply_retention
from klamm.broker.log.log_config import LogConfig
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.replication.retention.rule import Limits
from klamm.proto.identifiers import Offset

CONFIG = LogConfig(segment_bytes=700, index_interval_bytes=120, segment_index_bytes=400)
PLAIN = -1


class Batch(NamedTuple):
    """What was appended, and has not been truncated since."""

    base_offset: int
    next_offset: int
    producer_id: int
    epoch: int  # of the next transaction, after a marker
    next_sequence: int
    values: tuple[bytes, ...]  # none: a marker
    commits: bool = False


class History:
    """Producers write transactions, each with its own epoch, while the log is truncated, restarted and shortened."""

    def __init__(self, random: Random) -> None:
        self.random = random
        self.disk = FakeFileSystem()
        self.log = new_log(self.disk, CONFIG)
        self.disk.sync_folder("/")
        self.batches: list[Batch] = []  # also what retention has deleted
        self.truncated = False  # truncated without a flush: a power failure may restore the old end
        self.count = 0
        self.write_outside_of_transactions()
        self.flush()  # from now on, a power failure leaves the folder

    # -- producers

    def _last(self, producer_id: int) -> Batch:
        of_producer = (batch for batch in reversed(self.batches) if batch.producer_id == producer_id)
        return next(of_producer, Batch(0, 0, producer_id, 0, 0, ()))

    def _values(self) -> tuple[bytes, ...]:
        begin, self.count = self.count, self.count + self.random.randint(1, 3)
        return tuple(b"%d" % number for number in range(begin, self.count))

    def write(self) -> None:
        producer_id, values = self.random.randrange(4), self._values()
        last = self._last(producer_id)
        appended = write(self.log, producer_id, *values, epoch=last.epoch, sequence=last.next_sequence)
        assert not appended.duplicate
        sequence = last.next_sequence + len(values)
        self.batches.append(
            Batch(appended.base_offset, appended.last_offset + 1, producer_id, last.epoch, sequence, values)
        )

    def end(self) -> None:
        producer_id, commits = self.random.randrange(4), self.random.random() < 0.4
        epoch = self._last(producer_id).epoch + 1
        appended = end(self.log, producer_id, epoch=epoch, version=2, commits=commits)
        assert not appended.duplicate
        offset = appended.base_offset
        self.batches.append(Batch(offset, offset + 1, producer_id, epoch, 0, (), commits))
        assert end(self.log, producer_id, epoch=epoch, version=2, commits=commits).duplicate

    def write_outside_of_transactions(self) -> None:
        values = self._values()
        appended = append(self.log, *values, timestamp=1_000 + self.count)
        self.batches.append(Batch(appended.base_offset, appended.last_offset + 1, PLAIN, 0, 0, values))

    # -- the log

    def truncate(self) -> None:
        target = max(self.log.log_end_offset - self.random.randrange(40), self.log.log_start_offset)
        self.log.truncate_to(Offset(target))
        self.truncated = True
        self.batches = [batch for batch in self.batches if batch.next_offset <= target]

    def delete_records(self) -> None:
        start, log_end = self.log.log_start_offset, self.log.log_end_offset
        self.log.advance_log_start_to(Offset(self.random.randint(start, (start + log_end) // 2)))

    def retain(self) -> None:
        apply_retention(self.log, 1_950 + self.count, self.log.log_end_offset, Limits(retention_ms=1000))

    def flush(self) -> None:
        self.log.unsynced.flush_now(self.log.log_end_offset)
        self.truncated = False

    def restart(self) -> None:
        how = self.random.choice(["clean", "killed", "power failure"])
        if how == "power failure" and self.truncated:
            self.flush()
        if how == "clean":
            self.log.close()
        self.truncated = False  # also after a kill: the next start syncs what was truncated
        point, start = self.log.recovery_point, self.log.log_start_offset
        if how == "killed":
            self.disk.crash()
        elif how == "power failure":
            self.disk.power_failure(self.random)
        self.log = reopened(self.disk, CONFIG, clean=how == "clean", recovery_point=point, log_start_offset=start)
        self.batches = [batch for batch in self.batches if batch.next_offset <= self.log.log_end_offset]

    # -- readers

    def _outcomes(self) -> Iterator[tuple[Batch, bool | None]]:
        """Each batch with records, and whether it was committed; None: its transaction is open."""
        outcome: dict[int, bool] = {}
        for batch in reversed(self.batches):
            if batch.producer_id == PLAIN:
                yield batch, True
            elif batch.values:
                yield batch, outcome.get(batch.producer_id)
            else:
                outcome[batch.producer_id] = batch.commits

    def _first_undecided(self, from_offset: int) -> int:
        undecided = [batch.base_offset for batch, outcome in self._outcomes() if outcome is None]
        first = min((offset for offset in undecided if offset >= from_offset), default=self.log.log_end_offset)
        return max(first, self.log.log_start_offset)

    def check_last_stable_offset(self) -> None:
        """If the first records of a transaction were deleted, a restart may know only the rest of it."""
        stable = self.log.last_stable_offset(self.log.log_end_offset)
        assert self._first_undecided(0) <= stable <= self._first_undecided(self.log.segments.base_offset)

    def read_from_each_offset(self, log: PartitionLog) -> int:
        """Returns how many records were hidden because their transactions were aborted."""
        max_bytes = self.random.randrange(1_000)
        committed = sorted(
            (batch.base_offset + index, value)
            for batch, outcome in self._outcomes()
            for index, value in enumerate(batch.values)
            if outcome
        )
        stable, hidden = log.last_stable_offset(log.log_end_offset), 0
        for offset in range(log.log_start_offset, stable):
            records, next_offset = fetch_committed(log, offset, max_bytes)
            assert offset < next_offset <= stable
            assert [(each.offset, each.value) for each in records] == [
                each for each in committed if offset <= each[0] < next_offset
            ]
            hidden += next_offset - offset - len(records)
        return hidden

    def copied(self) -> PartitionLog:
        """What a follower has that begins at the log start."""
        follower, log_end = new_log(FakeFileSystem(), CONFIG), self.log.log_end_offset
        follower.truncate_fully_and_start_at(self.log.log_start_offset)
        while follower.log_end_offset < log_end:
            follower.append_as_follower(self.log.read(follower.log_end_offset, max_bytes=300, end_offset=log_end))
        return follower


@pytest.mark.job("long", keep=3)
@pytest.mark.job("slow")
@pytest.mark.parametrize("seed", range(40))
def test_the_filter_of_a_client_yields_exactly_the_committed_records(seed: int) -> None:
    random = Random(seed)
    history = History(random)
    often = [history.write] * 10 + [history.end] * 8 + [history.write_outside_of_transactions] * 3
    sometimes = [history.truncate, history.restart, history.flush, history.delete_records, history.retain]
    hidden = 0
    for _ in range(10):
        for _ in range(15):
            random.choice(often)()
            history.check_last_stable_offset()
        random.choice(sometimes)()
        history.check_last_stable_offset()
        hidden += history.read_from_each_offset(history.log)
    history.read_from_each_offset(history.copied())
    assert hidden
    history.log.close()
    assert history.disk.open_count == 0


@pytest.mark.parametrize("high_watermark", range(0, 31, 3))
def test_below_every_high_watermark_the_filter_yields_what_is_decided_there(high_watermark: int) -> None:
    """The marker of a transaction may lie above the last stable offset, where it hides nothing."""
    log: PartitionLog = new_log(FakeFileSystem())
    for number in range(6):
        write(log, 7, b"aborted", epoch=number)
        write(log, 8, b"committed", epoch=number)
        append(log, b"plain")
        end(log, 8, epoch=number + 1, version=2)
        end(log, 7, epoch=number + 1, version=2, commits=False)
    assert log.log_end_offset == 30
    stable = log.last_stable_offset(Offset(high_watermark))
    assert stable == high_watermark // 5 * 5
    found: list[CommittedRecord] = []
    offset = 0
    while offset < stable:
        records, offset = fetch_committed(log, offset, 100, high_watermark)
        found += records
    assert [each.value for each in found] == [b"committed", b"plain"] * (stable // 5)
