"""What one TakeJobs stream has delivered to a share consumer, and what the consumer has said about it. Pure.

    arrived --> begun --> has an outcome --> done (the broker has stored the outcome, or failed to)
       +--> returned

The broker renews the locks, so they last even while this process cannot run Python code. A job that was begun is lost
if the broker reports the end of its lock, its stream cannot be resumed, or its outcome is not stored.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import override

from ...proto import records_pb2 as pb
from ...proto.dead_letter_headers import dead_letter_reason
from ...proto.errors import KafkaError, error_for


@dataclass(slots=True, eq=False)
class Delivery:
    """One attempt at one job."""

    job: pb.Job
    session: Session
    arrived_ms: int
    begun_ms: int = 0
    holder: object = None  # the thread or task that took it
    outcome: pb.Outcome.ValueType | None = None
    reason: str = ""
    delay_ms: int = 0  # of its release
    is_done: bool = False
    error: KafkaError | None = None  # why its outcome was not stored
    lost: KafkaError | None = None  # the first sign that another member may get it
    on_done: tuple[Callable[[], object], ...] = ()  # for the caller; never called here

    @override
    def __str__(self) -> str:
        record = self.job.record
        return f"{record.topic}-{record.partition}@{record.offset}"


@dataclass(slots=True)
class Changes:
    """The deliveries that the caller must report."""

    done: list[Delivery] = field(default_factory=list)
    lost: list[Delivery] = field(default_factory=list)


class Session:
    """The state of one stream. Job ids and locks are valid only on it, and on those that resume it."""

    def __init__(self, changes: Changes) -> None:
        self.credit = 0  # how many more jobs the broker may send
        self.send_by_ms = math.inf  # when the acknowledgements that have gathered must be sent
        self.ended: KafkaError | None = None
        self._changes = changes
        self._must_stop = False
        self._locked: dict[int, Delivery] = {}  # begun, and without an outcome
        self._unsent: list[tuple[Delivery, pb.Outcome.ValueType]] = []
        self._unconfirmed: dict[tuple[int, pb.Outcome.ValueType], tuple[int, Delivery]] = {}  # oldest first

    @property
    def is_idle(self) -> bool:
        """True if nothing would be lost if the stream ended now."""
        return not self._locked and not self._unconfirmed and self.credit <= 0

    @property
    def has_unsent(self) -> bool:
        return bool(self._unsent)

    @property
    def waits_since_ms(self) -> float:
        """The time of the oldest acknowledgement without a result."""
        return next(iter(self._unconfirmed.values()))[0] if self._unconfirmed else math.inf

    def unconfirmed(self) -> list[Delivery]:
        """Returns the deliveries whose outcomes are not stored yet."""
        return [delivery for (_, outcome), (_, delivery) in self._unconfirmed.items() if outcome == delivery.outcome]

    def held(self) -> list[pb.Job]:
        """Names the jobs whose locks a stream that resumes this one must take over."""
        deliveries = {*self._locked.values(), *(delivery for _, delivery in self._unconfirmed.values())}
        return [_held_job(delivery) for delivery in sorted(deliveries, key=lambda delivery: delivery.job.id)]

    def resume(self, now_ms: int) -> None:
        """Repeats all that has no result on the new stream."""
        self.credit = 0
        self.send_by_ms = now_ms
        self._unsent = [(delivery, outcome) for (_, outcome), (_, delivery) in self._unconfirmed.items()]

    def arrive(self, job: pb.Job, now_ms: int) -> Delivery:
        self.credit -= 1
        return Delivery(job, self, now_ms)

    def begin(self, delivery: Delivery) -> None:
        self._locked[delivery.job.id] = delivery

    def stop(self, now_ms: int) -> None:
        """Withdraws the credit. Jobs may still arrive until the broker says that it has stopped."""
        if self.credit > 0:
            self._must_stop = True
            self.send_by_ms = now_ms

    def acknowledge(
        self, delivery: Delivery, outcome: pb.Outcome.ValueType, reason: str, now_ms: int, by_ms: int
    ) -> None:
        """Sends the outcome with the next request, at `by_ms` at the latest."""
        if self.ended is not None:
            self.finish(delivery, self.ended)
            return
        # The text of an exception can have surrogates, which protobuf refuses.
        delivery.reason = reason and dead_letter_reason(reason).encode(errors="replace").decode()
        self.send_by_ms = min(self.send_by_ms, by_ms)
        job_id = delivery.job.id
        self._unconfirmed[job_id, outcome] = (now_ms, delivery)
        self._unsent.append((delivery, outcome))
        self._locked.pop(job_id, None)

    def request(self, take: int) -> pb.TakeJobsRequest:
        """Returns the next request, with all acknowledgements that have gathered."""
        unsent = self._unsent
        self._unsent = []
        self.send_by_ms = math.inf
        self.credit += take
        stop, self._must_stop = self._must_stop, False
        request = pb.TakeJobsRequest(take=take, stop=stop)
        add = request.acknowledgements.add
        for delivery, outcome in unsent:
            acknowledgement = add()
            acknowledgement.job_id = delivery.job.id
            acknowledgement.outcome = outcome
            if delivery.reason:
                acknowledgement.reason = delivery.reason
            if outcome == pb.RELEASE:
                acknowledgement.delay_ms = delivery.delay_ms
        return request

    def confirm(self, result: pb.AcknowledgementResult) -> None:
        """Takes the result of an outcome, or the broker's report that it could not renew a lock."""
        error = error_for(result.error_code, result.error_message) if result.error_code else None
        outcome = result.outcome
        if outcome == pb.RENEW:
            if error is not None and result.job_id in self._locked:
                self.lose(self._locked.pop(result.job_id), error)
            return
        pending = self._unconfirmed.pop((result.job_id, outcome), None)
        if pending is not None and outcome == pending[1].outcome:
            self.finish(pending[1], error)

    def end(self, error: KafkaError) -> None:
        """Ends the session and all its locks, because its stream has ended."""
        self.ended = error
        for delivery in self._locked.values():
            self.lose(delivery, error)
        for delivery in self.unconfirmed():
            self.finish(delivery, error)
        self._locked = {}
        self._unconfirmed = {}
        self._unsent = []

    def finish(self, delivery: Delivery, error: KafkaError | None) -> None:
        if not delivery.is_done:
            delivery.error = error
            delivery.is_done = True
            self._changes.done.append(delivery)
            if error is not None:
                self.lose(delivery, error)

    def lose(self, delivery: Delivery, error: KafkaError) -> None:
        if delivery.lost is None:
            delivery.lost = error
            self._changes.lost.append(delivery)


def _held_job(delivery: Delivery) -> pb.Job:
    job = delivery.job
    record = pb.Record(topic=job.record.topic, partition=job.record.partition, offset=job.record.offset)
    # Another worker may have got a returned job in the meantime, and only that one may claim it.
    is_returned = delivery.holder is None or delivery.outcome == pb.RETURN
    return pb.Job(id=job.id, record=record, claim=b"" if is_returned else job.claim)
