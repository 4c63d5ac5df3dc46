"""What one TakeJobs stream has delivered to a share consumer, and what the consumer has said about it. Pure.

    arrived --> begun --> has an outcome --> done (the broker has stored the outcome, or failed to)
       +--> returned

A job that was begun is lost if its lock cannot be renewed, its stream cannot be resumed, or its outcome is not stored.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from ...proto import records_pb2 as pb
from ...proto.errors import KafkaError, error_for

_RENEWALS_PER_LOCK: Final = 3
"""So one renewal may fail, and the next is still in time."""
_REASON_LENGTH_MAX: Final = 1000


@dataclass(slots=True, eq=False)
class Delivery:
    """One attempt at one job."""

    job: pb.Job
    session: Session
    arrived_ms: int
    renew_at_ms: float
    begun_ms: int = 0
    holder: object = None  # the thread or task that took it
    outcome: pb.Outcome.ValueType | None = None
    reason: str = ""
    delay_ms: int = 0  # of its release
    is_done: bool = False
    error: KafkaError | None = None  # why its outcome was not stored
    lost: KafkaError | None = None  # the first sign that another member may get it
    on_done: list[Callable[[], object]] = field(default_factory=list)  # for the caller; never called here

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
        self.renew_at_ms = math.inf  # no lock needs a renewal before this time
        self.ended: KafkaError | None = None
        self._changes = changes
        self._must_stop = False
        self._locked: dict[int, Delivery] = {}  # begun, and to be renewed
        self._unsent: list[pb.Acknowledgement] = []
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
        jobs = (
            delivery.job
            for delivery in {*self._locked.values(), *(delivery for _, delivery in self._unconfirmed.values())}
        )
        places = ((job.id, job.record.topic, job.record.partition, job.record.offset) for job in jobs)
        return [
            pb.Job(id=place[0], record=pb.Record(topic=place[1], partition=place[2], offset=place[3]))
            for place in sorted(places)
        ]

    def resume(self, now_ms: int) -> None:
        """Repeats all that has no result on the new stream, and renews all locks to learn which are left."""
        self.credit = 0
        self.send_by_ms = now_ms
        self.renew_at_ms = now_ms
        self._unsent = [
            _acknowledgement(delivery, outcome) for (_, outcome), (_, delivery) in self._unconfirmed.items()
        ]
        for delivery in self._locked.values():
            delivery.renew_at_ms = now_ms

    def arrive(self, job: pb.Job, now_ms: int) -> Delivery:
        self.credit -= 1
        return Delivery(job, self, now_ms, _next_renewal_ms(job, now_ms))

    def begin(self, delivery: Delivery) -> None:
        """Renews its lock from now on."""
        self.renew_at_ms = min(self.renew_at_ms, delivery.renew_at_ms)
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
        delivery.reason = reason and reason[:_REASON_LENGTH_MAX].encode(errors="replace").decode()
        self.send_by_ms = min(self.send_by_ms, by_ms)
        self._unconfirmed[delivery.job.id, outcome] = (now_ms, delivery)
        self._unsent.append(_acknowledgement(delivery, outcome))
        if outcome != pb.RENEW:
            self._locked.pop(delivery.job.id, None)

    def renew(self, now_ms: int) -> None:
        """Renews the locks that are due."""
        if now_ms < self.renew_at_ms:
            return
        for job_id, delivery in self._locked.items():
            # Those that are due soon go into the same request.
            if delivery.renew_at_ms - delivery.job.lock_duration_ms / 10 <= now_ms:
                delivery.renew_at_ms = _next_renewal_ms(delivery.job, now_ms)
                if (job_id, pb.RENEW) not in self._unconfirmed:
                    self.acknowledge(delivery, pb.RENEW, "", now_ms, now_ms)
        self.renew_at_ms = min((delivery.renew_at_ms for delivery in self._locked.values()), default=math.inf)

    def request(self, take: int) -> pb.TakeJobsRequest:
        """Returns the next request, with all acknowledgements that have gathered."""
        unsent = self._unsent
        self._unsent = []
        self.send_by_ms = math.inf
        self.credit += take
        stop, self._must_stop = self._must_stop, False
        return pb.TakeJobsRequest(acknowledgements=unsent, take=take, stop=stop)

    def confirm(self, result: pb.AcknowledgementResult) -> None:
        pending = self._unconfirmed.pop((result.job_id, result.outcome), None)
        if pending is None:
            return
        delivery = pending[1]
        error = error_for(result.error_code, result.error_message) if result.error_code else None
        if result.outcome == delivery.outcome:
            self.finish(delivery, error)
        elif error is not None and not error.retriable and result.job_id in self._locked:
            del self._locked[result.job_id]
            self.lose(delivery, error)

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


def _acknowledgement(delivery: Delivery, outcome: pb.Outcome.ValueType) -> pb.Acknowledgement:
    delay_ms = delivery.delay_ms if outcome == pb.RELEASE else 0
    return pb.Acknowledgement(job_id=delivery.job.id, outcome=outcome, reason=delivery.reason, delay_ms=delay_ms)


def _next_renewal_ms(job: pb.Job, now_ms: int) -> float:
    return now_ms + job.lock_duration_ms / _RENEWALS_PER_LOCK
