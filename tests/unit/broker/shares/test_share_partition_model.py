"""The state machine, which works on runs, against a model that keeps each record by itself."""

from dataclasses import dataclass, replace
from itertools import pairwise
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from klamm.broker.shares.delivery import Acknowledgement, AcknowledgeType, Demand, LogSlice
from klamm.broker.shares.delivery_rules import DeliveryRules
from klamm.broker.shares.share_partition import SharePartition
from klamm.broker.shares.state_updates import updated
from klamm.broker.shares.stored_state import RecordState, Snapshot
from klamm.proto.errors import ErrorCode

AVAILABLE, ACQUIRED, _, ARCHIVING, FINAL = RecordState
MEMBERS = "abc"
END = 60


@dataclass
class Record:
    state: RecordState = AVAILABLE
    count: int = 0
    member_id: str = ""
    due_ms: int = 0
    is_stored: bool = True
    is_suspect: bool = False  # during a delivery, as the machine says


class Comparison:
    """Each step acts on both. The machine chooses what it delivers, and the model says whether it may."""

    def __init__(self, random: Random) -> None:
        self.random = random
        pause_ms, has_dead_letters = random.choice((0, 3)), random.random() < 0.5
        self.rules = DeliveryRules(random.randint(2, 4), 20, random.choice((5, 50)), pause_ms, 7, has_dead_letters)
        bounds = sorted({0, END, *random.sample(range(END), 12)})
        self.batches = [(first, end - 1) for first, end in pairwise(bounds) if random.random() < 0.8]
        self.records = {offset: Record() for first, last in self.batches for offset in range(first, last + 1)}
        self.machine = SharePartition(Snapshot(0), self.rules)
        self.stored = Snapshot(0), self.as_stored()
        self.now_ms = self.log_start = 0

    def as_stored(self) -> dict[int, Record]:
        return {
            offset: Record(AVAILABLE, it.count - 1) if it.state is ACQUIRED else Record(it.state, it.count)
            for offset, it in self.records.items()
        }

    def take(self) -> None:
        random = self.random
        demand = Demand(random.choice(MEMBERS), random.randint(1, 12), random.random() < 0.5)
        demand = Demand(*demand[:3], *self.machine.holding(demand.member_id))
        offset = self.machine.next_offset(demand, END, self.now_ms)
        if offset is None:
            return
        read = [batch for batch in self.batches if batch[1] >= offset][: random.randint(1, 4)]
        ranges = self.machine.acquire(demand, LogSlice(offset, read[-1][1] + 1 if read else END, read), self.now_ms)
        acquired = [(offset, count) for first, last, count in ranges for offset in range(first, last + 1)]
        assert not demand.is_strict or len(acquired) <= demand.max_records
        for offset, count in acquired:
            record = self.records[offset]
            assert (record.state, record.count + 1, record.is_stored) == (AVAILABLE, count, True)
            assert record.due_ms <= self.now_ms
            assert count < self.rules.delivery_count_limit or len(acquired) == 1
            self.records[offset] = Record(ACQUIRED, count, demand.member_id, self.now_ms + self.rules.lock_duration_ms)
            self.records[offset].is_suspect = any(
                it.status.is_suspect for it in self.machine._records.between(offset, offset)
            )

    def acknowledge(self, kind: AcknowledgeType | None = None) -> None:
        held = [offset for offset, record in self.records.items() if record.state is ACQUIRED]
        if not held:
            return
        first = self.random.choice(held)
        offsets = range(first, first + (self.random.choice((1, 1, 2, 5)) if kind is None else 1))
        member_id, kind = self.records[first].member_id, kind or self.random.choice(list(AcknowledgeType))
        error = self.machine.acknowledge(member_id, [Acknowledgement(first, offsets[-1], kind)], self.now_ms)
        holds_all = all(offset in held and self.records[offset].member_id == member_id for offset in offsets)
        assert (error is ErrorCode.NONE) == holds_all
        for offset in offsets if holds_all else ():
            self.end_delivery(offset, kind)

    def end_delivery(self, offset: int, kind: AcknowledgeType, *, is_crash: bool = False) -> None:
        record, rules = self.records[offset], self.rules
        if kind is AcknowledgeType.RENEW:
            record = replace(record, due_ms=self.now_ms + rules.lock_duration_ms)
        elif kind is AcknowledgeType.RETURN:
            record = Record(AVAILABLE, record.count - 1)
        elif kind is AcknowledgeType.RELEASE and record.count < rules.delivery_count_limit:
            pause_ms = min(rules.retry_backoff_ms * 2 ** (record.count - 1), rules.retry_backoff_max_ms)
            pause_ms = 0 if is_crash and not record.is_suspect else pause_ms
            record = Record(AVAILABLE, record.count, due_ms=self.now_ms + pause_ms, is_stored=False)
        elif kind in (AcknowledgeType.RELEASE, AcknowledgeType.REJECT) and rules.has_dead_letters:
            record = Record(ARCHIVING, record.count, is_stored=False)
        else:
            record = Record(FINAL)
        self.records[offset] = Record(FINAL) if record.state is AVAILABLE and offset < self.log_start else record

    def leave(self) -> None:
        member_id = self.random.choice(MEMBERS)
        self.machine.release(member_id, self.now_ms, self.machine.holding(member_id)[0])
        for offset, record in self.records.items():
            if record.member_id == member_id:
                self.end_delivery(offset, AcknowledgeType.RELEASE, is_crash=True)

    def wait(self) -> None:
        self.now_ms += self.random.choice((1, 2, 12))
        self.machine.expire(self.now_ms, {})
        for offset, record in self.records.items():
            if record.state is ACQUIRED and record.due_ms <= self.now_ms:
                self.end_delivery(offset, AcknowledgeType.RELEASE, is_crash=True)

    def store(self) -> None:
        if (write := self.machine.next_write()) is not None:
            self.machine.stored(write[0])
            self.stored = updated(self.stored[0], [write[1]]) if write[2] else write[1], self.as_stored()
            assert self.stored[0] == self.machine._records.snapshot()
        for record in self.records.values():
            record.is_stored = True

    def reload(self) -> None:
        self.machine = SharePartition(self.stored[0], self.rules)
        self.records = {offset: replace(record) for offset, record in self.stored[1].items()}
        self.delete(0)

    def delete(self, count: int = 3) -> None:
        self.log_start = min(self.log_start + count, END)
        self.machine.advance_log_start(self.log_start)
        for offset, record in self.records.items():
            if offset < self.log_start and record.state is AVAILABLE:
                self.records[offset] = Record(FINAL)

    def write_dead_letters(self) -> None:
        listed = {at: it.delivery_count for it in self.machine.dead_letter_ranges() for at in range(it[0], it[1] + 1)}
        assert listed == {at: it.count for at, it in self.records.items() if it.state is ARCHIVING and it.is_stored}
        for offset in listed:
            self.machine.archived(offset, offset)
            self.records[offset] = Record(FINAL)

    def compare(self) -> None:
        progress = self.machine.progress(END, self.now_ms)
        unfinished = {offset: record for offset, record in self.records.items() if record.state is not FINAL}
        states = [record.state for record in unfinished.values()]
        deadlines = [record.due_ms for record in unfinished.values() if record.due_ms > self.now_ms]
        assert (progress.in_work, progress.archiving) == (states.count(ACQUIRED), states.count(ARCHIVING))
        assert progress.in_work <= self.rules.max_record_locks
        assert progress.delayed == len(deadlines) - progress.in_work
        assert len(unfinished) <= progress.lag <= len(unfinished) + END - len(self.records)
        counts = [record.count for record in unfinished.values()]
        assert list(progress.attempts) == [counts.count(count) for count in range(1, max(counts, default=0) + 1)]
        assert progress.start_offset <= min(unfinished, default=END)
        assert not deadlines or (self.machine.next_deadline_ms or 10**9) <= min(deadlines)


@pytest.mark.rules("S3")
@settings(max_examples=60, deadline=None)
@given(st.integers(0, 2**32))
def test_any_history_matches_the_model_and_ends_with_every_record_final(seed: int) -> None:
    random = Random(seed)
    both = Comparison(random)
    common = (both.take, both.acknowledge, both.store) * 5
    steps = (*common, both.wait, both.wait, both.leave, both.reload, both.delete, both.write_dead_letters)
    for _ in range(100):
        random.choice(steps)()
        both.compare()
    for _ in range(5 * END):
        if both.machine.start_offset == END:
            break
        for step in (both.store, both.write_dead_letters, both.take):
            step()
        both.acknowledge(AcknowledgeType.ACCEPT)
        both.wait()
    both.compare()
    assert both.machine.progress(END, both.now_ms)[:3] == (END, END, 0)
