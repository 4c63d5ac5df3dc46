"""The jobs that one stream has sent, and their acknowledgements."""

from __future__ import annotations

from collections import OrderedDict, defaultdict
from collections.abc import Callable, Coroutine, Sequence
from contextlib import AbstractContextManager
from typing import Any, Final, NamedTuple

from ...proto import records_pb2
from ...proto.errors import ErrorCode, KafkaError
from ...proto.forwarding_pb2 import ForwardedRequest
from ...proto.records_pb2 import Acknowledgement, AcknowledgementResult, Job
from ..peers.links import ask
from .job_source import Session
from .outbox import Outbox

HELD_MAX: Final = 100_000
"""Beyond this the oldest job is forgotten. Only a client that never acknowledges has this many."""
REASON_LENGTH_MAX: Final = 1_000
_ACKNOWLEDGE_MS: Final = 30_000
_OUTCOMES: Final = frozenset(records_pb2.Outcome.values()) - {records_pb2.OUTCOME_UNSPECIFIED}
_LOCKS_ARE_GONE: Final = frozenset(
    {ErrorCode.NETWORK_EXCEPTION, ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.SHARE_SESSION_NOT_FOUND}
)
"""A client must not mistake these for retriable errors."""
_NOT_HELD: Final = "this stream holds no such job: it was acknowledged before, or its lock has ended"

Timed = Callable[[], AbstractContextManager[None]]
"""Counts a request for the metrics, with its time."""


class _Place(NamedTuple):
    topic: str
    partition: int
    offset: int


class _Held(NamedTuple):
    session: Session
    record: _Place


class HeldJobs:
    """A record that is delivered again gets a new id. The old one then means nothing, so it cannot end the new lock."""

    def __init__(self, outbox: Outbox, spawn: Callable[[Coroutine[Any, Any, None]], object], timed: Timed) -> None:
        self._timed = timed
        self._outbox = outbox
        self._spawn = spawn
        self._last_id = 0
        self._held: OrderedDict[int, _Held] = OrderedDict()
        self._ids: dict[_Place, int] = {}

    def add(self, session: Session, job: Job) -> None:
        """Gives the job its id."""
        record = _record_of(job)
        self._forget(self._ids.get(record, 0))
        if len(self._held) >= HELD_MAX:
            self._forget(next(iter(self._held)))
        self._last_id = job.id = self._ids[record] = self._last_id + 1
        self._held[job.id] = _Held(session, record)

    def _forget(self, job_id: int) -> None:
        if (held := self._held.pop(job_id, None)) is not None:
            del self._ids[held.record]

    def take_back(self, jobs: Sequence[Job]) -> None:
        """Returns jobs that have ids, but were never sent."""
        by_session = defaultdict(list)
        for job in jobs:
            if job.id in self._held:
                by_session[self._held[job.id].session].append(job)
        for session, unsent in by_session.items():
            give_back(session, unsent)

    def acknowledge(self, acknowledgements: Sequence[Acknowledgement]) -> None:
        """Applies the acknowledgements. Each gets one result in the outbox."""
        self._outbox.expect_results(len(acknowledgements))
        by_session = defaultdict(list)
        for each in acknowledgements:
            held = self._held.get(each.job_id)
            if each.outcome not in _OUTCOMES:
                self._report(each, ErrorCode.INVALID_REQUEST, "the acknowledgement has no outcome, such as ACCEPT")
            elif held is None:
                self._report(each, ErrorCode.INVALID_RECORD_STATE, _NOT_HELD)
            else:
                by_session[held.session].append((each, held.record))
                if each.outcome != records_pb2.RENEW:
                    self._forget(each.job_id)
        for session, entries in by_session.items():
            self._spawn(self._send(session, entries))

    async def _send(self, session: Session, entries: Sequence[tuple[Acknowledgement, _Place]]) -> None:
        request = ForwardedRequest(acknowledge=ForwardedRequest.Acknowledge(session_id=session.session_id))
        for each, record in entries:
            _add(request, record, each.outcome, each.reason[:REASON_LENGTH_MAX])
        try:
            with self._timed():
                response = await ask(session.link, request, _ACKNOWLEDGE_MS)
            errors = [ErrorCode.of(code) for code in response.error_codes]
        except KafkaError as failure:
            errors = [failure.error_code] * len(entries)
        for (each, _), error in zip(entries, errors, strict=True):
            if error in _LOCKS_ARE_GONE:
                self._report(each, ErrorCode.INVALID_RECORD_STATE, "the job's lock has ended with its leader")
            else:
                self._report(each, error, error.message)

    def _report(self, asked: Acknowledgement, error: ErrorCode, message: str) -> None:
        self._outbox.add_result(
            AcknowledgementResult(job_id=asked.job_id, outcome=asked.outcome, error_code=error, error_message=message)
        )


def give_back(session: Session, jobs: Sequence[Job]) -> None:
    """Returns jobs that the client has not seen. Their delivery does not count."""
    request = ForwardedRequest(acknowledge=ForwardedRequest.Acknowledge(session_id=session.session_id))
    for job in jobs:
        _add(request, _record_of(job), records_pb2.RETURN)
    session.link.tell(request)


def _add(request: ForwardedRequest, record: _Place, outcome: records_pb2.Outcome.ValueType, reason: str = "") -> None:
    request.acknowledge.acknowledgements.add(
        topic=record.topic, partition=record.partition, offset=record.offset, outcome=outcome, reason=reason
    )


def _record_of(job: Job) -> _Place:
    record = job.record
    return _Place(record.topic, record.partition, record.offset)
