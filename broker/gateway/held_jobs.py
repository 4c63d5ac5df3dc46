"""The jobs that one stream has sent, and their acknowledgements."""

from __future__ import annotations

from collections import OrderedDict, defaultdict
from collections.abc import Callable, Coroutine, Sequence
from contextlib import AbstractContextManager
from typing import Any, Final, NamedTuple

from ...proto import records_pb2
from ...proto.delays import DELAY_MS_MAX
from ...proto.errors import ErrorCode, KafkaError
from ...proto.forwarding_pb2 import ForwardedAcknowledgement, ForwardedRequest
from ...proto.records_pb2 import Acknowledgement, AcknowledgementResult, Job
from .job_source import JobSource
from .outbox import Outbox

HELD_MAX: Final = 100_000
"""Beyond this the oldest job is forgotten. Only a client that never acknowledges has this many."""
REASON_LENGTH_MAX: Final = 1_000
_OUTCOMES: Final = frozenset(records_pb2.Outcome.values()) - {records_pb2.OUTCOME_UNSPECIFIED}
_LOCKS_ARE_GONE: Final = frozenset(
    {
        ErrorCode.NETWORK_EXCEPTION,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.SHARE_SESSION_NOT_FOUND,
        ErrorCode.INVALID_REQUEST,
    }
)
"""A client must not mistake these for retriable errors. The last is from a leader that never delivered the job."""
_NOT_HELD: Final = "this stream holds no such job: it was acknowledged before, or its lock has ended"
_NO_LADDER: Final = (
    "{topic!r} is compacted, or has no delays yet. Set them up with `klamm queues setup QUEUE --topic {topic}`"
)

Timed = Callable[[], AbstractContextManager[None]]
"""Counts a request for the metrics, with its time."""


class _Place(NamedTuple):
    topic: str
    partition: int
    offset: int


class _Held(NamedTuple):
    source: JobSource
    record: _Place


class HeldJobs:
    """A record that is delivered again gets a new id. The old one then means nothing, so it cannot end the new lock."""

    def __init__(
        self,
        outbox: Outbox,
        spawn: Callable[[Coroutine[Any, Any, None]], object],
        timed: Timed,
        retry_refusal: Callable[[str], str | None],
    ) -> None:
        """Creates an empty list. `retry_refusal` says why the group may not delay the jobs of a topic."""
        self._retry_refusal = retry_refusal
        self._timed = timed
        self._outbox = outbox
        self._spawn = spawn
        self._last_id = 0
        self._held: OrderedDict[int, _Held] = OrderedDict()
        self._ids: dict[_Place, int] = {}

    def add(self, source: JobSource, job: Job) -> None:
        """Gives the job its id, unless it has one from an earlier stream."""
        record = _record_of(job)
        self._forget(self._ids.get(record, 0))
        self._forget(job.id)
        if len(self._held) >= HELD_MAX:
            self._forget(next(iter(self._held)))
        job.id = self._ids[record] = job.id or self._last_id + 1
        self._last_id = max(self._last_id, job.id)
        self._held[job.id] = _Held(source, record)

    def taken_from(self, source: JobSource) -> list[ForwardedAcknowledgement]:
        return [ForwardedAcknowledgement(**job.record._asdict()) for job in self._held.values() if job.source is source]

    def _forget(self, job_id: int) -> None:
        if (held := self._held.pop(job_id, None)) is not None:
            del self._ids[held.record]

    def take_back(self, jobs: Sequence[Job]) -> None:
        """Gives back jobs that have ids, but were never sent."""
        by_source = defaultdict(list)
        for job in jobs:
            if job.id in self._held:
                by_source[self._held[job.id].source].append(job)
        for source, unsent in by_source.items():
            source.give_back(unsent)

    def acknowledge(self, acknowledgements: Sequence[Acknowledgement]) -> None:
        """Applies the acknowledgements. Each gets one result in the outbox."""
        self._outbox.expect_results(len(acknowledgements))
        by_source = defaultdict(list)
        for acknowledgement in acknowledgements:
            held = self._held.get(acknowledgement.job_id)
            if acknowledgement.outcome not in _OUTCOMES:
                self._report(
                    acknowledgement, ErrorCode.INVALID_REQUEST, "the acknowledgement has no outcome, such as ACCEPT"
                )
            elif (
                not 0
                <= acknowledgement.delay_ms
                <= (DELAY_MS_MAX if acknowledgement.outcome == records_pb2.RELEASE else 0)
            ):
                self._report(
                    acknowledgement, ErrorCode.INVALID_REQUEST, "only RELEASE takes delay_ms, from 0 to 366 days"
                )
            elif held is None:
                self._report(acknowledgement, ErrorCode.INVALID_RECORD_STATE, _NOT_HELD)
            else:
                by_source[held.source].append((acknowledgement, held.record))
        for source, entries in by_source.items():
            self._spawn(self._send(source, entries))

    async def _send(self, source: JobSource, entries: Sequence[tuple[Acknowledgement, _Place]]) -> None:
        request = ForwardedRequest()
        for acknowledgement, (topic, partition, offset) in entries:
            request.acknowledge.acknowledgements.add(
                topic=topic,
                partition=partition,
                offset=offset,
                outcome=acknowledgement.outcome,
                reason=acknowledgement.reason[:REASON_LENGTH_MAX],
                delay_ms=acknowledgement.delay_ms,
            )
        try:
            with self._timed():
                errors = [ErrorCode.of(code) for code in await source.acknowledge(request)]
        except KafkaError as failure:
            errors = [failure.error_code] * len(entries)
        for (acknowledgement, place), error in zip(entries, errors, strict=True):
            if acknowledgement.outcome != records_pb2.RENEW or error in _LOCKS_ARE_GONE:
                self._forget(acknowledgement.job_id)  # not earlier, because a new session must keep its lock
            if error in _LOCKS_ARE_GONE:
                self._report(
                    acknowledgement, ErrorCode.INVALID_RECORD_STATE, "the job's lock has ended with its leader"
                )
            elif error is ErrorCode.INVALID_TOPIC_EXCEPTION:
                reason = self._retry_refusal(place.topic) or _NO_LADDER.format(topic=place.topic)
                self._report(acknowledgement, error, f"the delay is refused: {reason}")
            else:
                self._report(acknowledgement, error, _message_of(error, place.topic))

    def _report(self, asked: Acknowledgement, error: ErrorCode, message: str) -> None:
        self._outbox.add_result(
            AcknowledgementResult(job_id=asked.job_id, outcome=asked.outcome, error_code=error, error_message=message)
        )


def _message_of(error: ErrorCode, topic: str) -> str:
    if error is ErrorCode.INVALID_RECORD:
        return "the job is too large to copy, or was delayed too often, so a change of leader would end its delay"
    if error is ErrorCode.POLICY_VIOLATION:
        return (
            f"too many bytes wait for {topic!r} to copy the job, so a change of leader would end its delay. "
            "Raise the brokers' delay.max.waiting.bytes or the topic's retention.bytes"
        )
    return error.message


def _record_of(job: Job) -> _Place:
    record = job.record
    return _Place(record.topic, record.partition, record.offset)
