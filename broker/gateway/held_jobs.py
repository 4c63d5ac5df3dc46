"""The jobs that one stream has sent, their acknowledgements, and the renewal of their locks.

A job belongs to its partition, and not to the leader that has delivered it. After an election, its claim and its
acknowledgements go to the new leader (rule S10).
"""

import asyncio
import math
from collections import OrderedDict, defaultdict
from collections.abc import Callable, Coroutine, Iterable, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Any, Final

from ...base.suggested_command import klamm_command
from ...proto import records_pb2
from ...proto.dead_letter_headers import dead_letter_reason
from ...proto.delays import DELAY_MS_MAX
from ...proto.errors import ErrorCode, KafkaError
from ...proto.forwarding_pb2 import ForwardedAcknowledgement, ForwardedRequest
from ...proto.records_pb2 import Acknowledgement, AcknowledgementResult, Job
from ..peers.routing import Retries
from .job_claim import CLAIM_BYTES
from .job_source import JobSource
from .outbox import Outbox

HELD_MAX: Final = 100_000
"""Beyond this the oldest job is forgotten. Only a client that never acknowledges has this many."""
_OUTCOMES: Final = frozenset(records_pb2.Outcome.values()) - {records_pb2.OUTCOME_UNSPECIFIED}
_LEADER_IS_MOVING: Final = frozenset(
    {ErrorCode.NETWORK_EXCEPTION, ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.SHARE_SESSION_NOT_FOUND}
)
"""After these errors, an acknowledgement is sent again, to whichever broker leads by then."""
_LOCKS_ARE_GONE: Final = _LEADER_IS_MOVING | {ErrorCode.INVALID_REQUEST}
"""A client must not mistake these for retriable errors. The last is from a leader that never delivered the job."""
_RENEWALS_PER_LOCK: Final = 3
"""So one renewal may fail, and the next is still in time."""
_CHECK_SECONDS_MAX: Final = 1.0
"""The longest time between two looks for locks that are due."""
_LOST: Final = "the job's lock has ended, so it may go to another member"
_NOT_HELD: Final = "this stream holds no such job: it was acknowledged before, or its lock has ended"
_NO_LADDER: Final = (
    "delays need a topic without compaction that is set up for them. To set {topic!r} up, run `{command}`"
)

type Timed = Callable[[], AbstractContextManager[None]]
"""Counts a request for the metrics, with its time."""


type _Place = tuple[str, int, int]
"""The topic, partition and offset of a record."""


@dataclass(slots=True)
class _Held:
    record: _Place
    claim: bytes  # identifies the record and the attempt
    sent_s: float  # by the event loop's clock, like the next
    renew_at_s: float  # infinite if its lock is not renewed any more
    has_outcome: bool = False
    may_claim: bool = True  # at a new leader
    is_reported_lost: bool = False


type _Entry = tuple[Acknowledgement, _Held]


class HeldJobs:
    """A record that is delivered again gets a new id. The old one then means nothing, so it cannot end the new lock."""

    def __init__(
        self,
        outbox: Outbox,
        spawn: Callable[[Coroutine[Any, Any, None]], object],
        timed: Timed,
        retry_refusal: Callable[[str], str | None],
        source_of: Callable[[str, int], JobSource | None],
        *,
        timeout_ms: int,
        reports_losses: bool,
    ) -> None:
        """Creates an empty list.

        `retry_refusal` says why the group may not delay the jobs of a topic. `source_of` finds a partition's leader.
        With `reports_losses`, the client gets the result of a failed renewal for each job whose lock has ended.
        """
        self._timeout_ms = timeout_ms
        self._reports_losses = reports_losses
        self._retry_refusal = retry_refusal
        self._source_of = source_of
        self._timed = timed
        self._outbox = outbox
        self._spawn = spawn
        self._now_s = asyncio.get_running_loop().time
        self._last_id = 0
        self._held: OrderedDict[int, _Held] = OrderedDict()
        self._ids: dict[_Place, int] = {}

    def detach(self) -> None:
        """Stops referring to the stream, whose tasks have ended."""
        self._spawn = lambda work: work.close()
        self._source_of = lambda _topic, _partition: None

    def add(self, *jobs: Job) -> None:
        """Gives each job its id, unless it has one from an earlier stream."""
        now_s = self._now_s()
        for job in jobs:
            record = job.record
            place = record.topic, record.partition, record.offset
            if (earlier_id := self._ids.get(place)) is not None:
                self._lose(earlier_id, self._held[earlier_id])
                self._forget(earlier_id)
            if job_id := job.id:
                self._forget(job_id)
                self._last_id = max(self._last_id, job_id)
                renew_at_s = now_s  # its lock may be about to end
            else:
                job.id = job_id = self._last_id = self._last_id + 1
                renew_at_s = now_s + job.lock_duration_ms / 1000 / _RENEWALS_PER_LOCK
            if len(self._held) >= HELD_MAX:
                self._forget(next(iter(self._held)))
            self._ids[place] = job_id
            self._held[job_id] = _Held(place, job.claim[:CLAIM_BYTES], now_s, renew_at_s)

    def refuse(self, job: Job) -> None:
        """Reports a job from an earlier stream as lost. Its id is not reused, because the client may acknowledge it."""
        self._last_id = max(self._last_id, job.id)
        self._report_loss(job.id)

    def led_by(self, source: JobSource) -> list[ForwardedAcknowledgement]:
        """Returns the jobs in the partitions of one leader, with their claims."""
        jobs = []
        for held in self._held.values():
            topic, partition, offset = held.record
            if self._source_of(topic, partition) is source:
                claim = held.claim if held.may_claim else b""
                jobs.append(ForwardedAcknowledgement(topic=topic, partition=partition, offset=offset, claim=claim))
        return jobs

    def _source_for(self, held: _Held) -> JobSource | None:
        topic, partition, _ = held.record
        return self._source_of(topic, partition)

    def _forget(self, job_id: int) -> None:
        if (held := self._held.pop(job_id, None)) is not None:
            del self._ids[held.record]

    def take_back(self, jobs: Sequence[Job]) -> None:
        """Gives back jobs that have ids, but were never sent."""
        by_source = defaultdict(list)
        for job in jobs:
            if job.id in self._held and (source := self._source_for(self._held[job.id])) is not None:
                by_source[source].append(job)
            self._forget(job.id)
        for source, unsent in by_source.items():
            source.give_back(unsent)

    # --- acknowledgements ------------------------------------------------------------------------------------

    def acknowledge(self, acknowledgements: Sequence[Acknowledgement]) -> None:
        """Applies the acknowledgements. Each gets one result in the outbox."""
        self._outbox.expect_results(len(acknowledgements))
        entries = []
        for acknowledgement in acknowledgements:
            held = self._held.get(acknowledgement.job_id)
            outcome = acknowledgement.outcome
            delay_ms_max = DELAY_MS_MAX if outcome == records_pb2.RELEASE else 0
            if outcome not in _OUTCOMES:
                self._report(
                    acknowledgement, ErrorCode.INVALID_REQUEST, "the acknowledgement has no outcome, such as ACCEPT"
                )
            elif not 0 <= acknowledgement.delay_ms <= delay_ms_max:
                self._report(
                    acknowledgement, ErrorCode.INVALID_REQUEST, "only RELEASE takes delay_ms, from 0 to 366 days"
                )
            elif held is None:
                self._report(acknowledgement, ErrorCode.INVALID_RECORD_STATE, _NOT_HELD)
            else:
                held.has_outcome |= outcome != records_pb2.RENEW
                if outcome == records_pb2.RETURN:  # another member may get the same attempt, and must win its claim
                    held.may_claim = False
                entries.append((acknowledgement, held))
        self._send_all(entries, Retries(self._timeout_ms))

    def _send_all(self, entries: Iterable[_Entry], retries: Retries) -> None:
        for source, of_source in self._by_source(entries).items():
            self._spawn(self._send(source, of_source, retries))

    def _by_source(self, entries: Iterable[_Entry]) -> dict[JobSource | None, list[_Entry]]:
        by_source = defaultdict(list)
        for entry in entries:
            by_source[self._source_for(entry[1])].append(entry)
        return by_source

    async def _send(self, source: JobSource | None, entries: Sequence[_Entry], retries: Retries) -> None:
        entries = self._still_held(entries)
        if not entries:
            return
        with self._timed():
            errors = await _ask(source, entries, retries.left_ms)
        unanswered = []
        for entry, error in zip(entries, errors, strict=True):
            if error in _LEADER_IS_MOVING and retries.has_time_left:
                unanswered.append(entry)
            else:
                self._finish(*entry, error)
        if unanswered:
            await retries.pause()
            self._send_all(unanswered, retries)

    def _still_held(self, entries: Iterable[_Entry]) -> list[_Entry]:
        """Refuses the acknowledgements of forgotten jobs, which could end a later delivery, and returns the others."""
        current = []
        for entry in entries:
            if entry[0].job_id in self._held:
                current.append(entry)
            else:
                self._report(entry[0], ErrorCode.INVALID_RECORD_STATE, _NOT_HELD)
        return current

    def _finish(self, acknowledgement: Acknowledgement, held: _Held, error: ErrorCode) -> None:
        if acknowledgement.outcome != records_pb2.RENEW or error in _LOCKS_ARE_GONE:
            self._forget(acknowledgement.job_id)  # not earlier, because a new session must keep its lock
        topic = held.record[0]
        if not error:
            self._report(acknowledgement, error, "")
        elif error in _LOCKS_ARE_GONE:
            self._report(acknowledgement, ErrorCode.INVALID_RECORD_STATE, "the job's lock has ended with its leader")
        elif error is ErrorCode.INVALID_TOPIC_EXCEPTION:
            command = klamm_command("queues setup", "QUEUE", options=["--topic", topic])
            reason = self._retry_refusal(topic) or _NO_LADDER.format(topic=topic, command=command)
            self._report(acknowledgement, error, f"the delay is refused: {reason}")
        else:
            self._report(acknowledgement, error, _message_of(error, topic))

    def _report(self, asked: Acknowledgement, error: ErrorCode, message: str) -> None:
        result = AcknowledgementResult(job_id=asked.job_id, outcome=asked.outcome)
        if error:
            result.error_code = error
            result.error_message = message
        self._outbox.add_result(result)

    # --- renewals --------------------------------------------------------------------------------------------

    async def renew_locks(
        self, lock_duration_ms: Callable[[], int], renew_for_ms: int, check_client: Callable[[], None]
    ) -> None:
        """Renews the locks until it is cancelled, but each only for `renew_for_ms`, unless that is 0 (rule S11).

        :raises KafkaError, LoginError: from `check_client`
        """
        renew_for_s = renew_for_ms / 1000 if renew_for_ms > 0 else math.inf
        while True:
            interval_s = lock_duration_ms() / 1000 / _RENEWALS_PER_LOCK
            pause_s = min(interval_s / 3, _CHECK_SECONDS_MAX)
            now_s = self._now_s()
            due = []
            for job_id, held in self._held.items():
                if held.renew_at_s > now_s + pause_s:
                    continue
                if now_s - held.sent_s > renew_for_s:
                    _give_up(held)
                else:
                    held.renew_at_s = now_s + interval_s
                    due.append((Acknowledgement(job_id=job_id, outcome=records_pb2.RENEW), held))
            for source, entries in self._by_source(due).items():
                check_client()
                self._spawn(self._renew(source, entries))
            await asyncio.sleep(pause_s)

    async def _renew(self, source: JobSource | None, entries: Sequence[_Entry]) -> None:
        errors = await _ask(source, entries, self._timeout_ms)
        for (renewal, held), error in zip(entries, errors, strict=True):
            if not error or held.renew_at_s == math.inf:
                continue
            if error not in (ErrorCode.INVALID_RECORD_STATE, ErrorCode.INVALID_REQUEST):
                held.renew_at_s = self._now_s()
            else:
                self._lose(renewal.job_id, held)

    def _lose(self, job_id: int, held: _Held) -> None:
        """Tells the client once that the job's lock has ended, unless the result of its outcome will do that."""
        if not held.has_outcome and not held.is_reported_lost:
            _give_up(held)
            held.is_reported_lost = True
            self._report_loss(job_id)

    def _report_loss(self, job_id: int) -> None:
        if self._reports_losses:
            renewal = Acknowledgement(job_id=job_id, outcome=records_pb2.RENEW)
            self._outbox.expect_results(1)
            self._report(renewal, ErrorCode.INVALID_RECORD_STATE, _LOST)


def _give_up(held: _Held) -> None:
    """Lets the job's lock run out. Until then, the client can still acknowledge it."""
    held.renew_at_s = math.inf
    held.may_claim = False


async def _ask(source: JobSource | None, entries: Sequence[_Entry], timeout_ms: int) -> list[ErrorCode]:
    """Sends acknowledgements to their leader once, and returns an error code for each."""
    if source is None:
        return [ErrorCode.NOT_LEADER_OR_FOLLOWER] * len(entries)
    request = ForwardedRequest()
    add = request.acknowledge.acknowledgements.add
    for acknowledgement, held in entries:
        forwarded = add()
        forwarded.topic, forwarded.partition, forwarded.offset = held.record
        forwarded.claim = held.claim
        forwarded.outcome = acknowledgement.outcome
        if reason := acknowledgement.reason:
            forwarded.reason = dead_letter_reason(reason)
        if delay_ms := acknowledgement.delay_ms:
            forwarded.delay_ms = delay_ms
    try:
        codes = await source.acknowledge(request, timeout_ms)
        return [ErrorCode.of(code) for code in codes]
    except KafkaError as failure:
        return [failure.error_code] * len(entries)


def _message_of(error: ErrorCode, topic: str) -> str:
    if error is ErrorCode.INVALID_RECORD:
        return "the job is too large to copy, or was delayed too often, so a change of leader would end its delay"
    if error is ErrorCode.POLICY_VIOLATION:
        return (
            f"too many bytes wait for {topic!r} to copy the job, so a change of leader would end its delay. "
            "Raise the brokers' delay.max.waiting.bytes or the topic's retention.bytes"
        )
    return error.message
