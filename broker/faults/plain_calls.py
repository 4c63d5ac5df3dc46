"""Wraps the calls of the gRPC service Records for fault injection, under the names of Kafka's requests.

Publish is "Produce", and Read is "Fetch". In a stream of TakeJobs, the subscription is a "ShareGroupHeartbeat", each
message with jobs a "ShareFetch", and each message with acknowledgements a "ShareAcknowledge".
"""

from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from typing import Any

from ...base.background import start_awaited
from ...faults.agent.call import error_of
from ...faults.fault_rule import FaultRule
from ...faults.seen_request import SeenPartition, SeenRequest
from ...proto import records_pb2 as pb
from .grpc_context import EndedCall
from .seen_parts import error_name, first_error

type Place = tuple[str, int, int]
"""The topic, partition and offset of a job."""


class WholeCall:
    """A call that an error ends as a whole. A response is a message, or an `EndedCall`."""

    def __init__(self, work: Callable[[], Awaitable[Any]], **fields: Any) -> None:
        self._work = work
        self._fields = fields

    def fields(self) -> dict[str, Any]:
        """Returns what the request says, as arguments of `SeenRequest`."""
        return self._fields

    async def start(self) -> Any:
        try:
            return await self._work()
        except EndedCall as ended:
            return ended

    def can_fail(self, rule: FaultRule) -> bool:
        return True

    async def refuse(self, rule: FaultRule) -> Any:
        return EndedCall.of(error_of(rule))

    def with_error(self, response: Any, rule: FaultRule) -> Any:
        return EndedCall.of(error_of(rule))

    def with_throttle(self, response: Any, pause_ms: int) -> Any:
        return response

    def describe(self, request: SeenRequest, response: Any) -> SeenRequest:
        if isinstance(response, EndedCall):
            return replace(request, error=response.error.name)
        if isinstance(response, pb.PublishResponse):
            topic = request.partitions[0].topic
            places = [(topic, record.partition, record.offset) for record in response.records if not record.error_code]
            return replace(request, partitions=seen_records(places) or request.partitions)
        if isinstance(response, pb.ReadResponse) and response.records:
            first = response.records[0].offset
            read = replace(request.partitions[0], offset=first, records=response.next_offset - first)
            return replace(request, partitions=(read,))
        if isinstance(response, pb.TakeJobsResponse) and response.HasField("joined"):
            return replace(request, member_id=response.joined.member_id)
        return request


def publish_call(request: pb.PublishRequest, work: Callable[[], Awaitable[Any]]) -> WholeCall:
    """Returns the call for a Publish request.

    Before the work, the partitions are known only as far as the client has chosen them.
    """
    counts = Counter(record.partition if record.HasField("partition") else None for record in request.records)
    asked = tuple(SeenPartition(topic=request.topic, partition=at, records=count) for at, count in counts.items())
    return WholeCall(work, acks=-1, partitions=asked or (SeenPartition(topic=request.topic),))


def read_call(request: pb.ReadRequest, work: Callable[[], Awaitable[Any]]) -> WholeCall:
    offset = None if request.offset < 0 else request.offset
    asked = SeenPartition(topic=request.topic, partition=request.partition, offset=offset)
    return WholeCall(work, isolation_level=int(request.read_committed), partitions=(asked,))


def seen_records(places: Sequence[Place]) -> tuple[SeenPartition, ...]:
    """Returns the first offset and the number of the records in each partition."""
    offsets: dict[tuple[str, int], list[int]] = {}
    for topic, partition, offset in places:
        offsets.setdefault((topic, partition), []).append(offset)
    return tuple(
        SeenPartition(topic=topic, partition=partition, offset=min(partition_offsets), records=len(partition_offsets))
        for (topic, partition), partition_offsets in offsets.items()
    )


type Results = list[pb.AcknowledgementResult]
type Acknowledge = Callable[[Sequence[pb.Acknowledgement]], Awaitable[Results]]


class AcknowledgeCall:
    """The acknowledgements of one message. An error goes to the results of jobs, and the stream goes on."""

    def __init__(
        self, acknowledgements: Sequence[pb.Acknowledgement], places: dict[int, Place], acknowledge: Acknowledge
    ) -> None:
        """Creates the call. `places` are keyed by job id. They lack those that the stream does not hold."""
        self._acknowledgements = acknowledgements
        self._places = places
        self._acknowledge = acknowledge

    def fields(self) -> dict[str, Any]:
        """Returns what the request says, as arguments of `SeenRequest`."""
        ranges: dict[tuple[str, int], list[tuple[int, int, str]]] = {}
        for acknowledgement in self._acknowledgements:
            if acknowledgement.job_id in self._places and acknowledgement.outcome in pb.Outcome.values():
                topic, partition, offset = self._places[acknowledgement.job_id]
                outcome = pb.Outcome.Name(acknowledgement.outcome).lower()
                ranges.setdefault((topic, partition), []).append((offset, offset, outcome))
        seen = (
            SeenPartition(topic=t, partition=p, acknowledged=tuple(acknowledged))
            for (t, p), acknowledged in ranges.items()
        )
        return {"partitions": tuple(seen)}

    def start(self) -> Awaitable[Results]:
        return self._acknowledge(self._acknowledgements)

    def can_fail(self, rule: FaultRule) -> bool:
        return True

    def refuse(self, rule: FaultRule) -> Awaitable[Results]:
        others = self._acknowledge(
            [
                acknowledgement
                for acknowledgement in self._acknowledgements
                if not self._fails(acknowledgement.job_id, rule)
            ]
        )
        refused = [
            _failed(acknowledgement, rule)
            for acknowledgement in self._acknowledgements
            if self._fails(acknowledgement.job_id, rule)
        ]

        async def merged() -> Results:
            return [*await others, *refused]

        return start_awaited(merged())

    def with_error(self, response: Results, rule: FaultRule) -> Results:
        return [_failed(outcome, rule) if self._fails(outcome.job_id, rule) else outcome for outcome in response]

    def with_throttle(self, response: Results, pause_ms: int) -> Results:
        return response

    def describe(self, request: SeenRequest, response: Results) -> SeenRequest:
        failed = (outcome for outcome in response if outcome.error_code and outcome.job_id in self._places)
        errors = {self._places[outcome.job_id][:2]: error_name(outcome.error_code) for outcome in failed}
        partitions = tuple(
            replace(partition, error=errors.get((partition.topic, partition.partition or 0)))
            for partition in request.partitions
        )
        return replace(request, partitions=partitions, error=first_error(partitions))

    def _fails(self, job_id: int, rule: FaultRule) -> bool:
        return rule.fails(*self._places[job_id][:2]) if job_id in self._places else rule.fails_whole_response


def _failed(asked: pb.Acknowledgement | pb.AcknowledgementResult, rule: FaultRule) -> pb.AcknowledgementResult:
    error = error_of(rule)
    return pb.AcknowledgementResult(
        job_id=asked.job_id, outcome=asked.outcome, error_code=error, error_message=error.message
    )
