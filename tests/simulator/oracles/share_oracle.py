"""Rules S1 to S4, and S7 to S10: follows each record of a share group through its deliveries.

It sees what leaders deliver and which acknowledgements they apply, even if the response is lost, and keeps its own
account of locks and counts. A record is known by its place and its value, since an unclean election gives offsets out
again.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from klamm.broker.shares.context import ShareContext
from klamm.broker.shares.delivery import Acknowledgement, AcknowledgeType, Acquisition, Claim
from klamm.broker.shares.delivery_rules import DeliveryRules
from klamm.broker.shares.fetch_builder import ShareFetchBuilder
from klamm.broker.shares.led_partition import LedPartition
from klamm.broker.shares.partition_manager import SharePartitionManager
from klamm.broker.shares.share_member import ShareMember
from klamm.broker.shares.share_partition import SharePartition
from klamm.proto.errors import ErrorCode, KafkaError
from klamm.proto.identifiers import Offset
from klamm.proto.records.batch import batches
from klamm.proto.records.codec import read_batch
from klamm.proto.records_pb2 import Record
from simulator.oracles.breach import Report
from simulator.oracles.hooks import Hooks

_TIMER_MS: Final = 5
"""A lock may last this much longer."""
_FINAL: Final = (AcknowledgeType.ACCEPT, AcknowledgeType.REJECT, AcknowledgeType.GAP)


@dataclass
class Job:
    """What has happened to one record since the last reset."""

    name: tuple[int, int, bytes | None]  # partition, offset and value
    next_count: int = 1  # the lowest that its next delivery may have
    is_accepted: bool = False  # a leader has applied that; it may not have been stored
    is_archived: bool = False  # the same for a reject, or it has had its last attempt
    final_by: AcknowledgeType | None = None  # a leader has confirmed that
    last_member_id: str = ""  # who has got it last, from any leader


@dataclass
class Delivery:
    job: Job
    leader: ShareContext
    member_id: str
    count: int
    due_ms: int  # the end of the lock; after the delivery, of the pause
    has_ended: bool = False
    is_free: bool = False  # it has ended in a way that costs no attempt


class RunningJob(NamedTuple):
    """A worker has told a leader that it is working on a record."""

    member: ShareMember
    leader_epoch: int
    count: int
    value: bytes | None


def values_of(acquisition: Acquisition) -> dict[int, bytes | None]:
    """The records in the batches, by offset."""
    return values_in(acquisition.batches)


def values_in(data: bytes) -> dict[int, bytes | None]:
    return {
        record.offset: record.value
        for position, header in batches(data)
        for record in read_batch(data[position : position + header.size_bytes])
    }


class ShareOracle:
    """Of one group that reads one topic."""

    def __init__(self, hooks: Hooks, report: Report, rules: DeliveryRules, now_ms: Callable[[], int]) -> None:
        self._report = report
        self._rules = rules
        self._now_ms = now_ms
        # The last delivery of each offset, by partition and state epoch.
        self._epochs: defaultdict[tuple[int, int], dict[int, Delivery]] = defaultdict(dict)
        self._sessions: dict[tuple[ShareContext, str], Collection[int]] = {}
        self.jobs: dict[tuple[int, int, bytes | None], Job] = {}
        self.applied: list[tuple[Delivery, AcknowledgeType]] = []  # by the acknowledgement that a leader got last
        self.delivery_count = 0
        self._resetting: set[int] = set()
        self._before_reset: set[tuple[int, int]] = set()  # the keys of `_epochs` that a reset ends
        self._has_seen_reset = False
        self._running: dict[tuple[ShareContext, int, int, str], RunningJob] = {}  # with partition, offset and member
        self._readable_ends: defaultdict[int, int] = defaultdict(int)  # the highest so far, by partition
        self._deciding: LedPartition | None = None
        self.granted_claims = 0
        hooks.around(LedPartition, "_decide_claims", self._decide_claims)
        hooks.after(SharePartition, "claim", self._claim_decided)
        hooks.after(ShareFetchBuilder, "take_from", self._acquired)
        hooks.around(LedPartition, "acknowledge", self._acknowledge)
        hooks.after(LedPartition, "acknowledge_held", self._excused)

    def resets(self, number: int) -> None:
        """An operator's request to set the start offset is under way, so records may come again."""
        self._resetting.add(number)
        self._before_reset.update(key for key in self._epochs if key[0] == number)

    def was_reset(self, number: int) -> None:
        """It has succeeded."""
        self._resetting.discard(number)
        self._has_seen_reset = True
        self.jobs = {name: job for name, job in self.jobs.items() if name[0] != number}

    def _job(self, name: tuple[int, int, bytes | None], state_epoch: int) -> Job:
        """Returns the account that a delivery belongs to."""
        number = name[0]
        if number in self._resetting:
            return Job(name)
        job = self.jobs.setdefault(name, Job(name))
        # A leader that has not heard of a reset delivers from the old state until its lease ends. It can store nothing,
        # so this is no attempt of the new state, and cannot finish the job. Rule S2 still applies.
        return Job(name, final_by=job.final_by) if (number, state_epoch) in self._before_reset else job

    # --- deliveries ------------------------------------------------------------------------------------------

    def _acquired(self, acquisition: Acquisition | None, builder: ShareFetchBuilder, led: LedPartition) -> None:
        if acquisition is None or not acquisition.ranges:
            return
        number, member_id, now_ms = led.name.partition, builder._demand.member_id, self._now_ms()
        deliveries, values = self._epochs[number, led.state.state_epoch], values_of(acquisition)
        self._readable_ends[number] = max(self._readable_ends[number], led.reader.end_offset)
        if number not in self._sessions.get((led._context, member_id), ()):
            self._report("S8", f"{member_id} got records of partition {number}, which is not in its session")
        for first_offset, last_offset, count in acquisition.ranges:
            for offset in range(first_offset, last_offset + 1):
                job = self._job((number, offset, values.get(offset)), led.state.state_epoch)
                self._check(job, deliveries.get(offset), member_id, count)
                self._check_not_running(job, led, count)
                job.last_member_id = member_id
                deliveries[offset] = Delivery(
                    job, led._context, member_id, count, now_ms + self._rules.lock_duration_ms
                )
                job.next_count = count
                job.is_archived |= count >= self._rules.delivery_count_limit
                self.delivery_count += 1
        self._check_locks(number, deliveries)

    def _check_locks(self, number: int, deliveries: Mapping[int, Delivery]) -> None:
        now_ms = self._now_ms()
        locks = sum(not each.has_ended and each.due_ms > now_ms for each in deliveries.values())
        if locks > self._rules.max_record_locks:
            self._report("S4", f"partition {number} has {locks} locks, but the limit is {self._rules.max_record_locks}")

    def _check(self, job: Job, earlier: Delivery | None, member_id: str, count: int) -> None:
        event = f"{job.name} was delivered to {member_id} with count {count}"
        if job.final_by is not None:
            self._report("S2", f"{event} after its {job.final_by.name} was confirmed")
        elif earlier is not None and self._now_ms() < earlier.due_ms:
            if earlier.has_ended:
                self._report("S4", f"{event} before the end of its pause")
            else:
                self._report("S1", f"{event} while {earlier.member_id} held it")
        elif earlier is not None and earlier.is_free and count > earlier.count:
            self._report("S9", f"{event}, though {earlier.member_id} had not failed at it")
        elif not job.next_count <= count <= self._rules.delivery_count_limit:
            self._report("S4", f"{event}, not from {job.next_count} to {self._rules.delivery_count_limit}")

    # --- claims ----------------------------------------------------------------------------------------------

    def claimed(self, member: ShareMember, number: int, leader_epoch: int, jobs: Mapping[Claim, bytes | None]) -> None:
        """A worker's honest claims have reached a broker. `jobs` has the values of their records."""
        for claim, value in jobs.items():
            running = RunningJob(member, leader_epoch, claim.delivery_count, value)
            self._running[member._context, number, claim.offset, member.member_id] = running

    def _check_not_running(self, job: Job, led: LedPartition, count: int) -> None:
        """A leader must not repeat an attempt whose worker is alive and connected, and has claimed it."""
        number, offset, value = job.name
        running = self._running.get((led._context, number, offset, job.last_member_id))
        if running is not None and not running.member.is_closed and running[1:] == (led.leader_epoch, count, value):
            self._report("S10", f"{job.name} was delivered again while {job.last_member_id} was working on it")

    def _decide_claims(self, decide: Callable[..., bool], led: LedPartition, now_ms: int) -> bool:
        self._deciding = led
        return decide(led, now_ms)

    def _claim_decided(self, is_granted: bool, core: SharePartition, member_id: str, claim: Claim, now_ms: int) -> None:
        led = self._deciding
        assert led is not None
        number = led.name.partition
        key = led._context, number, claim.offset, member_id
        if not is_granted:
            if core.progress(0, now_ms).in_work >= self._rules.max_record_locks:  # the only excuse
                self._running.pop(key, None)
            return
        running = self._running.pop(key, None)  # from now on, rule S1 protects the job
        value = _value_at(led, claim.offset)
        if running is not None and running.count == claim.delivery_count:
            if value not in (None, running.value):
                self._report("S10", f"{member_id} works on {running.value!r}, and got the lock of {value!r}")
            value = running.value
        job = self._job((number, claim.offset, value), led.state.state_epoch)
        deliveries = self._epochs[number, led.state.state_epoch]
        count = core._records.between(claim.offset, claim.offset)[0].status.delivery_count
        self._check_grant(job, led, member_id, count)
        deliveries[claim.offset] = Delivery(job, led._context, member_id, count, now_ms + self._rules.lock_duration_ms)
        job.last_member_id = member_id
        job.is_archived |= count >= self._rules.delivery_count_limit
        self.granted_claims += 1
        self._check_locks(number, deliveries)

    def _check_grant(self, job: Job, led: LedPartition, member_id: str, count: int) -> None:
        """A claim gets no more than a fetch could."""
        number, offset, _ = job.name
        state_epoch = led.state.state_epoch
        if offset >= max(self._readable_ends[number], led.reader.end_offset):
            self._report("S10", f"{member_id} got the lock of {job.name}, which may not be read yet")
        # A claim delivers nothing, so a leader that was replaced may grant it without a lease.
        if not any(it and key[0] == number and key[1] > state_epoch for key, it in self._epochs.items()):
            self._check(job, self._epochs[number, state_epoch].get(offset), member_id, count)

    # --- acknowledgements ------------------------------------------------------------------------------------

    def _acknowledge(
        self, acknowledge: Callable[..., Any], led: LedPartition, member_id: str, given: Sequence[Acknowledgement]
    ) -> Any:
        start_offset = 0 if led.state.core is None else led.state.core.start_offset
        outcome = acknowledge(led, member_id, given)
        if isinstance(outcome, ErrorCode) and outcome:
            return outcome
        deliveries, now_ms = self._epochs[led.name.partition, led.state.state_epoch], self._now_ms()
        for first_offset, last_offset, kind, _, delay_ms in given:
            for offset in range(max(first_offset, start_offset), last_offset + 1):
                held = deliveries.get(offset)
                if held is None or held.member_id != member_id or held.has_ended or now_ms > held.due_ms + _TIMER_MS:
                    self._report("S1", f"{kind.name} of {led.partition} {offset} from {member_id}, who lacks its lock")
                else:
                    self._apply(held, AcknowledgeType.RETURN if delay_ms else kind)  # the rest is rule D5
        return outcome

    def _excused(self, _: None, led: LedPartition, member_id: str, kind: AcknowledgeType, *__: object) -> None:
        """The leader renews the locks of a member that it has kept waiting."""
        now_ms = self._now_ms()
        for each in self._epochs[led.name.partition, led.state.state_epoch].values():
            is_held = each.member_id == member_id and not each.has_ended and now_ms <= each.due_ms + _TIMER_MS
            if is_held and kind is AcknowledgeType.RENEW:
                each.due_ms = now_ms + self._rules.lock_duration_ms

    def _apply(self, delivery: Delivery, kind: AcknowledgeType) -> None:
        self.applied.append((delivery, kind))
        delivery.has_ended = kind is not AcknowledgeType.RENEW
        delivery.is_free = kind is AcknowledgeType.RETURN
        delivery.due_ms = self._now_ms()
        if kind is AcknowledgeType.RENEW:
            delivery.due_ms += self._rules.lock_duration_ms
        elif kind is AcknowledgeType.RELEASE:
            pause_ms = self._rules.retry_backoff_ms * 2 ** (delivery.count - 1)
            delivery.due_ms += min(pause_ms, self._rules.retry_backoff_max_ms) * 4 // 5  # with the most jitter
        delivery.job.is_accepted |= kind in (AcknowledgeType.ACCEPT, AcknowledgeType.GAP)
        delivery.job.is_archived |= kind is AcknowledgeType.REJECT

    def confirmed(self, applied: Iterable[tuple[Delivery, AcknowledgeType]]) -> None:
        """The leader has responded without an error to the request that these were `applied` for."""
        for delivery, kind in applied:
            if kind in _FINAL:
                delivery.job.final_by = kind
            elif kind is AcknowledgeType.RELEASE:
                delivery.job.next_count = max(delivery.job.next_count, delivery.count + 1)

    # --- sessions --------------------------------------------------------------------------------------------

    def change_session(
        self,
        share_manager: SharePartitionManager,
        member_id: str,
        numbers: Collection[int],
        change: Callable[[], object],
        *,
        by_cluster: bool = False,
    ) -> None:
        """Calls `change`, after which the member's session at this leader has these partitions."""
        self._sessions[share_manager.context, member_id] = numbers
        for (number, _), epoch in self._epochs.items():
            for each in () if number in numbers else epoch.values():
                if each.member_id == member_id and each.leader is share_manager.context and not each.has_ended:
                    each.has_ended, each.is_free, each.due_ms = True, by_cluster and self._now_ms() < each.due_ms, 0
        change()
        for led in share_manager.partitions:
            if (
                led.name.partition not in numbers
                and led.state.core is not None
                and led.state.core.held_ranges(member_id)
            ):
                self._report("S8", f"{member_id} has left {led.partition}, and still holds records of it")

    # --- the end ---------------------------------------------------------------------------------------------

    def check_end(self, required: Sequence[Record], aborted: Iterable[Record], dead_letters: Iterable[Record]) -> None:
        """`required` are the records in the log that the group had to get, and `aborted` those that it must not."""
        for record in aborted:
            if _name_of(record) in self.jobs:
                self._report("S1", f"{_name_of(record)} was delivered under read_committed, but is aborted")
        written = set(map(_origin_of, dead_letters))
        for name in map(_name_of, required):
            job, has_dead_letter = self.jobs.get(name, Job(name)), not written.isdisjoint((name, (*name[:2], None)))
            if not job.is_accepted and not job.is_archived:
                self._report("S3", f"{name} was skipped")
            elif self._rules.has_dead_letters and not has_dead_letter and self._needs_dead_letter(job):
                self._report("S7", f"{name} was archived, and has no dead letter")
            elif name in written and job.final_by is AcknowledgeType.ACCEPT and not self._has_seen_reset:
                self._report("S2", f"{name} has a dead letter, though its ACCEPT was confirmed")

    @staticmethod
    def _needs_dead_letter(job: Job) -> bool:
        return job.final_by is AcknowledgeType.REJECT or not job.is_accepted


def _value_at(led: LedPartition, offset: int) -> bytes | None:
    """None if the record is damaged or gone."""
    log = led.partition.log
    try:
        return values_in(log.read(Offset(offset), max_bytes=1, end_offset=log.log_end_offset)).get(offset)
    except KafkaError:
        return None


def _name_of(record: Record) -> tuple[int, int, bytes | None]:
    return record.partition, record.offset, record.value


def _origin_of(dead_letter: Record) -> tuple[int, int, bytes | None]:
    headers: Mapping[str, bytes] = {header.key: header.value for header in dead_letter.headers}
    value = dead_letter.value if dead_letter.HasField("value") else None
    return int(headers["__dlq.errors.partition"]), int(headers["__dlq.errors.offset"]), value
