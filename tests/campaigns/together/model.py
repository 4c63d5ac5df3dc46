"""What users expect of a topic: which records must stay, may go or must be gone, and which jobs its queues deliver.

It talks to no cluster. It states expectations, and not the manual's caveats: if Klamm disagrees with it, fix Klamm.
Time is in hours, and passes only in the step `advance`, which is always longer than the retention and the lags.
"""

from collections import Counter
from dataclasses import dataclass, field
from typing import NamedTuple

HOLD_HOURS = 30 * 24
"""How long a group or a queue that makes no progress keeps the tombstones that it has not read."""


class DisagreementError(AssertionError):
    """The cluster differs from the model. A shrunk list of steps must fail with the same `kind`."""

    def __init__(self, kind, text):
        super().__init__(f"{kind}: {text}")
        self.kind = kind


def expect(condition, kind, text):
    if not condition:
        raise DisagreementError(kind, text)


class Row(NamedTuple):
    """What all readers can say about a record."""

    partition: int
    offset: int
    key: bytes | None
    value: bytes | None

    def __repr__(self):
        return f"{self.partition}@{self.offset} {self.key}={self.value}"


def latest_rows(rows):
    """Returns the last row of each key in each partition, unless that is a tombstone."""
    last = {(row.partition, row.key): row for row in rows if row.key is not None}
    return sorted(row for row in last.values() if row.value is not None)


@dataclass(eq=False)
class Record:
    id: int  # also in a header, by which it is recognized as a job, a dead letter or a delayed record
    key: bytes | None
    value: bytes | None
    schema_version: int = 0  # 0: the value is plain JSON
    partition: int = -1
    offset: int = -1
    is_present: bool = True  # when the topic was last read
    stored_at: int | None = None
    is_old: bool = False  # time has passed since it was written
    is_optional: bool = False  # it is on its way, and need not arrive
    compactions: int = 0  # how often time has passed while it was in a compacted topic
    # These two are never taken back, because nobody knows when the brokers act.
    may_be_compacted: bool = False
    may_expire: bool = False

    @property
    def row(self):
        return Row(self.partition, self.offset, self.key, self.value)

    @property
    def may_go(self):
        return self.may_be_compacted or self.may_expire


@dataclass(eq=False)
class Job:
    """One delivery that a queue owes: that of a record itself, or of its retry."""

    record: Record
    is_retry: bool = False
    is_paused: bool = False  # the retry is still in the ladder
    is_optional: bool = False
    lowest_offsets: dict = field(default_factory=dict)  # by partition: where it is at the earliest

    @classmethod
    def of(cls, record, *, is_optional=False):
        return cls(record, is_optional=is_optional, lowest_offsets={record.partition: record.offset})

    def may_lie_below(self, offsets):
        return any(offset < offsets.get(partition, 0) for partition, offset in self.lowest_offsets.items())


@dataclass(eq=False)
class DeadLetter:
    record: Record
    origin: Row  # the record itself, or its retry
    is_sent_back: bool = False
    was_skipped: bool = False  # by a send-back, because its origin was gone


@dataclass
class Queue:
    name: str
    set_at: int = 0  # when it was set up or reset
    jobs: list = field(default_factory=list)
    finished: list = field(default_factory=list)
    old_retries: list = field(default_factory=list)  # from before it was reset or set up again
    stood_in: set = field(default_factory=set)  # the records for which one of those has come since
    was_copied: bool = False

    def match(self, deliveries):
        """Returns the job for each pair of an id and a row, and fails if the queue does not owe one of them."""
        free = sorted((job for job in self.jobs if not job.is_paused), key=lambda job: job.is_optional)
        matched = []
        for record_id, row in deliveries:
            fitting = [job for job in free if job.record.id == record_id and job.record.row[2:] == row[2:]]
            at_place = [job for job in fitting if job.lowest_offsets == {row.partition: row.offset}]
            retries = [job for job in fitting if job.is_retry and job.record.row != row]
            expect(at_place or retries, "extra job", f"{self.name} delivers {row}, among {deliveries}")
            job = (at_place or retries)[0]
            job.lowest_offsets = {row.partition: row.offset}
            free.remove(job)
            matched.append(job)
        return matched

    def finish(self, job):
        self.jobs.remove(job)
        self.finished.append(job)

    def pause(self, job):
        self.finish(job)
        self.jobs.append(Job(job.record, is_retry=True, is_paused=True))

    def end_pauses(self, ends):
        for job in (*self.jobs, *self.old_retries):
            if job.is_paused:
                job.is_paused = False
                job.lowest_offsets = dict(ends)

    def begin_again(self, records, now):
        """Each record is a job once, however many retries it had."""
        self.old_retries += [job for job in (*self.finished, *self.jobs) if job.is_retry]
        self.jobs = list(map(Job.of, records))
        self.finished = []
        self.stood_in = set()
        self.set_at = now

    def allow_stand_ins(self, *, is_loss_possible):
        """One old retry may stand in for a record that is gone, unless the queue has certainly got that record.

        A recovery may repeat jobs, so after one, each old retry of such a record may come.
        """
        for old in list(self.old_retries):
            record = old.record
            has_run = any(done.record is record and not done.is_optional for done in self.finished)
            is_due = not old.is_paused and not record.is_present
            if is_due and (self.was_copied or (record not in self.stood_in and (is_loss_possible or not has_run))):
                self.old_retries.remove(old)
                self.stood_in.add(record)
                self.jobs.append(Job(record, is_retry=True, is_optional=True, lowest_offsets={record.partition: 0}))

    def skip_all(self, now):
        """A job that waits in the ladder is not part of the backlog, so it may still come."""
        self.finished += [job for job in self.jobs if not job.is_paused]
        self.jobs = [job for job in self.jobs if job.is_paused]
        for job in self.jobs:
            job.is_optional = True
        self.set_at = now

    def keep_only_start_offsets(self):
        """Kafka's protocol tells a copier only these, so finished jobs after an unfinished one may run again."""
        for done in list(self.finished):
            after = {partition: offset + 1 for partition, offset in done.lowest_offsets.items()}
            if any(job.may_lie_below(after) for job in self.jobs):
                self.finished.remove(done)
                done.is_optional = True
                self.jobs.append(done)

    def needs(self, record):
        return any(job.record is record and not job.is_retry and not job.is_optional for job in self.jobs)


@dataclass
class Group:
    """What the one consumer group has done in a topic."""

    offsets: dict = field(default_factory=dict)  # by partition: the next one to read
    committed_at: dict = field(default_factory=dict)  # by partition: when it has certainly committed last
    active_at: int | None = None  # when it may have committed last, which clients also do without new records

    def commit(self, offsets, now):
        self.offsets |= offsets
        self.committed_at |= dict.fromkeys(offsets, now)
        self.active_at = now

    def has_read(self, row):
        return row.offset < self.offsets.get(row.partition, 0)

    def must_hold(self, record, now):
        committed_at = self.committed_at.get(record.partition)
        return committed_at is not None and now - committed_at < HOLD_HOURS and not self.has_read(record.row)

    def may_hold(self, record, now):
        """A group that seems to have left may only be stopped, so it gets the time of a hold for each tombstone."""
        if self.active_at is None or self.has_read(record.row):
            return False
        return now - max(self.active_at, record.stored_at) < HOLD_HOURS


@dataclass(eq=False)
class Topic:
    name: str
    partition_count: int
    policy: str
    segment_bytes: int
    first_id: int  # the records of earlier topics with this name have lower ones
    has_retention: bool = False
    is_tiered: bool = False
    has_delays: bool = False
    was_tiered: bool = False
    was_compacted: bool = False
    records: list = field(default_factory=list)  # all that were ever committed, by partition and offset
    delayed: list = field(default_factory=list)  # not due yet
    arriving: list = field(default_factory=list)  # due or sent back; only their places are unknown
    starts: Counter = field(default_factory=Counter)  # by partition, when the topic was last read
    trims: Counter = field(default_factory=Counter)  # by partition: the user has given up all below this offset
    keys_with_gaps: set = field(default_factory=set)  # a restore was asked for their trimmed records
    group: Group = field(default_factory=Group)
    queues: dict = field(default_factory=dict)
    deleted_queues: dict = field(default_factory=dict)  # their retries stay

    @property
    def is_compacted(self):
        return "compact" in self.policy

    def present(self):
        return [record for record in self.records if record.is_present]

    def rows(self):
        return [record.row for record in self.present()]

    def scattered_keys(self):
        """Returns the keys that are in several partitions, so that they have no last value."""
        places = {(record.key, record.partition) for record in self.records if record.key is not None}
        return {key for key, count in Counter(key for key, _ in places).items() if count > 1}

    def scheduled_counts(self):
        """Returns how many records may be in the ladder, where even a needless retry may stay until it is due."""
        needed = [job for queue in self.queues.values() for job in queue.jobs if not job.is_optional]
        known = [job for queue in self._all_queues() for job in (*queue.jobs, *queue.old_retries)]
        least, most = (len(self.delayed) + sum(job.is_paused for job in jobs) for jobs in (needed, known))
        return range(least, most + 1)

    def _all_queues(self):
        return [*self.queues.values(), *self.deleted_queues.values()]

    def may_lack_tombstones(self):
        return any(record.value is None and record.may_be_compacted for record in self.records)

    def has_lost_history(self):
        """True if a reader that was away may have missed something for good: a trimmed record, or a tombstone."""
        return any(self.starts.values()) or self.may_lack_tombstones()

    def may_outgrow_its_copy(self):
        """True if a standby may need a new copy. It cannot compact a tiered one."""
        return self.has_lost_history() or (self.was_tiered and self.is_compacted)

    # --- what users do -------------------------------------------------------------------------------------------

    def store(self, records):
        self.records = sorted([*self.records, *records], key=lambda record: record.row[:2])
        for queue in self.queues.values():
            queue.jobs += map(Job.of, records)

    def add_queue(self, name, now):
        self.queues[name] = self.deleted_queues.pop(name, Queue(name))
        self.queues[name].begin_again(self.records, now)

    def give_up(self, offsets):
        """The user deletes all below these offsets, also unfinished jobs."""
        self.trims |= Counter(offsets)
        for queue in self.queues.values():
            for job in queue.jobs:
                job.is_optional |= job.may_lie_below(offsets)

    def send_back(self, letter):
        """Returns the new record. It need not arrive if the one that the dead letter has copied may be gone."""
        record = letter.record
        if letter.origin == record.row:
            may_be_gone = record.may_go or not record.is_present
        else:
            may_be_gone = self.was_compacted or self.has_retention
        may_be_gone |= letter.was_skipped or letter.origin.offset < self.starts[letter.origin.partition]
        self.arriving.append(
            Record(record.id, record.key, record.value, record.schema_version, is_optional=may_be_gone)
        )
        return self.arriving[-1]

    def lose_ladder(self):
        self.has_delays = False
        self.delayed = []
        for queue in self._all_queues():
            queue.jobs = [job for job in queue.jobs if not job.is_paused]
            queue.old_retries = [job for job in queue.old_retries if not job.is_paused]

    def bring_back_deleted(self):
        """The restore of one topic also returns what the backup has from before a trim or the retention."""
        for record in self.records:
            if record.offset < self.starts[record.partition]:
                record.may_expire = True
                self.keys_with_gaps.add(record.key)
        self.starts.clear()
        self.trims.clear()

    def note_copy(self, now):
        """A copy knows nothing of the time that was skipped, so it may keep tombstones for longer."""
        for record in self.records:
            record.compactions = 0
            record.stored_at = now
        if self.group.active_at is not None:
            self.group.active_at = now
        for queue in self._all_queues():
            queue.was_copied = True

    def end_delays(self, ends):
        self.arriving += self.delayed
        self.delayed = []
        for queue in self._all_queues():
            queue.end_pauses(ends)

    # --- what the brokers may and must delete --------------------------------------------------------------------

    def allow_deletions(self, now):
        """Notes what the brokers may remove from now on."""
        self.was_tiered |= self.is_tiered
        self.was_compacted |= self.is_compacted
        for record in self.records:
            if record.stored_at is None:
                record.stored_at = now
            if self.is_compacted:
                has_ended = record.value is None and record.is_old and not self._must_hold(record, now)
                record.may_be_compacted |= has_ended or self._is_obsolete(record)
            if self._expires() and record.is_old:
                record.may_expire |= not self._follows_unfinished_job(record)

    def age(self, now):
        """Notes that time has passed. Returns the records that must be gone now, each with the reason."""
        overdue = {}
        for record in self.records:
            record.is_old = True
            if self._expires() and not self._all_queues():
                overdue[record] = "the retention"
            if self.is_compacted:
                record.compactions += 1
                if self._is_obsolete(record):
                    overdue[record] = "a compaction"
                elif record.value is None and record.compactions > 1 and not self._may_hold(record, now):
                    overdue[record] = "the time of a tombstone"
        self.allow_deletions(now)
        return overdue

    def _expires(self):
        return self.has_retention and "delete" in self.policy

    def _is_obsolete(self, record):
        later = (
            other for other in self.records if other.partition == record.partition and other.offset > record.offset
        )
        return record.key is None or any(other.key == record.key for other in later)

    def _must_hold(self, tombstone, now):
        queues = (queue for queue in self.queues.values() if now - queue.set_at < HOLD_HOURS)
        return self.group.must_hold(tombstone, now) or any(queue.needs(tombstone) for queue in queues)

    def _may_hold(self, tombstone, now):
        return self.group.may_hold(tombstone, now) or bool(self.queues)

    def _follows_unfinished_job(self, record):
        earlier = (other for other in self.present() if other.partition == record.partition and not other.may_go)
        queues = self.queues.values()
        return any(queue.needs(other) for other in earlier if other.offset <= record.offset for queue in queues)

    # --- what readers get ----------------------------------------------------------------------------------------

    def place_arrivals(self, identified_rows):
        """Learns where the brokers have put the records that were on their way."""
        known = {record.row for record in self.records}
        for record_id, row in identified_rows:
            fitting = (record for record in self.arriving if record.id == record_id)
            record = min(fitting, key=lambda record: record.is_optional, default=None)
            if record is not None and row not in known:
                self.arriving.remove(record)
                record.partition = row.partition
                record.offset = row.offset
                self.store([record])

    def verify_written(self, rows, reader):
        """Fails unless all rows were committed by a user, and come once and in order."""
        written = {record.row for record in self.records}
        for row in rows:
            expect(row in written, "unwritten record", f"{reader} has {row} in {self.name}, among {rows}")
        places = [row[:2] for row in rows]
        expect(places == sorted(set(places)), "order", f"{reader} has {rows} in {self.name}")

    def verify_latest(self, rows, reader):
        """Fails if the last row of a key was replaced or deleted."""
        current = latest_rows(record.row for record in self.records)
        for row in latest_rows(rows):
            is_current = row in current or row.key in self.keys_with_gaps
            expect(is_current, "old value", f"{reader} ends a key of {self.name} with {row}, among {rows}")

    def verify(self, rows, starts, reader):
        """Fails unless the topic, or a copy of it, may have exactly these rows."""
        self.verify_written(rows, reader)
        self.verify_latest(rows, reader)
        for record in self.records:
            is_trimmed = record.offset < self.trims[record.partition]
            if record.row in rows:
                is_deleted = is_trimmed or record.offset < self.starts[record.partition]
                expect(not is_deleted, "deleted record", f"{reader} has {record.row} in {self.name}")
            else:
                has_expired = record.may_expire and record.offset < starts[record.partition]
                may_lack = is_trimmed or has_expired or record.may_be_compacted or not record.is_present
                expect(may_lack, "lost record", f"{reader} lacks {record.row} in {self.name}, and has {rows}")

    def note_contents(self, rows, starts):
        """Learns what the brokers have chosen to delete so far. Another replica may be compacted less."""
        for record in self.records:
            record.is_present = record.row in rows
        self.starts |= Counter(starts)

    def verify_jobs(self, queue, deliveries):
        """Fails unless the queue delivers what it owes. Returns the job for each pair of an id and a row."""
        queue.allow_stand_ins(is_loss_possible=self.was_compacted or any(self.trims.values()))
        delivered = queue.match(deliveries)
        for job in list(queue.jobs):
            if job in delivered:
                job.is_optional = False
            elif not job.is_paused and (job.is_retry or job.record.is_present):
                kind = "lost retry" if job.is_retry else "lost job"
                expect(job.is_optional, kind, f"{queue.name} does not deliver {job.record.row}")
                queue.finish(job)
            elif not job.is_paused:
                job.is_optional = True  # a copy that is compacted less may bring its record back
        return delivered
