"""Wraps the requests of the gRPC listener, so that faults can be injected into them."""

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from typing import Any, override

from ...faults.agent.call import error_of
from ...faults.fault_rule import FaultRule
from ...faults.seen_request import SeenRequest
from ...proto import broker_pb2
from ...proto.errors import ErrorCode
from ..access.partitions import with_refused
from ..replication.fetch_positions import FetchPositions
from ..replication.partition_request import ProduceOutcome
from ..rpc.service import Append
from .grpc_context import EndedCall
from .grpc_messages import APIS, GrpcApi, add_refused, described, fail, fail_entries, request_fields, without
from .seen_parts import produced, seen_batch

type Outcomes = Sequence[ProduceOutcome]


class UnaryCall:
    """A request of any API but Produce. `handle` is the real method. A response is its message, or an `EndedCall`."""

    def __init__(self, api: GrpcApi, request: Any, handle: Callable[[Any], Awaitable[Any]]) -> None:
        self._api = api
        self._request = request
        self._handle = handle

    def fields(self) -> dict[str, Any]:
        """Returns what the request says, as arguments of `SeenRequest`."""
        return request_fields(self._api, self._request)

    def start(self) -> Awaitable[Any]:
        return self._response_to(self._request)

    async def _response_to(self, request: Any) -> Any:
        try:
            return await self._handle(request)
        except EndedCall as ended:
            return ended

    def can_fail(self, rule: FaultRule) -> bool:
        if not self._api.request_entries or self._api.asked(self._request):
            return True
        return rule.fails_whole_response and self._api.name != "Metadata"

    async def refuse(self, rule: FaultRule) -> Any:
        api = self._api
        request = self._request
        if api.name == "Metadata":  # the client needs the brokers in any case
            return self.with_error(await self.start(), rule)
        if self._fails_whole(rule):
            return self._whole_error(api.response_class(), rule)
        rest = without(api, request, rule.fails)
        if api.name == "Fetch":
            rest.max_wait_ms = 0  # a fetch with an error is answered at once
        response = await self._response_to(rest) if api.asked(rest) else api.response_class()
        if not isinstance(response, EndedCall):
            add_refused(api, request, response, error_of(rule), rule.fails)
        return response

    def with_error(self, response: Any, rule: FaultRule) -> Any:
        api = self._api
        error = error_of(rule)
        if isinstance(response, EndedCall):
            return EndedCall.of(error)
        if api.name == "Metadata":
            return _with_metadata_error(response, rule)
        if self._fails_whole(rule):
            return self._whole_error(response, rule)
        fail_entries(api, response, error, rule.fails)
        return response

    def _fails_whole(self, rule: FaultRule) -> bool:
        """Returns False if the error goes to entries.

        As in Kafka, it goes to all of them if there is no other place for it.
        """
        if not self._api.asked(self._request):
            return True
        # A real broker ends the call if the controllers refuse a whole command.
        has_place = hasattr(self._api.response_class(), "error_code") or hasattr(self._request, "command")
        return rule.fails_whole_response and has_place

    def _whole_error(self, response: Any, rule: FaultRule) -> Any:
        if not hasattr(response, "error_code"):
            return EndedCall.of(error_of(rule))
        fail(response, error_of(rule), about=self._request)
        return response

    def with_throttle(self, response: Any, pause_ms: int) -> Any:
        """Returns the response unchanged, because it has no throttle time.

        The client only notices that its next request waits.
        """
        return response

    def describe(self, request: SeenRequest, response: Any) -> SeenRequest:
        if isinstance(response, EndedCall):
            return replace(request, error=response.error.name)
        return described(self._api, request, response)


class StreamedFetchCall(UnaryCall):
    """A request of a fetch stream. Faults and the timeline see it with all partitions that the stream waits for."""

    def __init__(
        self, request: broker_pb2.FetchRequest, positions: FetchPositions, handle: Callable[[Any], Awaitable[Any]]
    ) -> None:
        complete = without(APIS["Fetch"], request, lambda *_: True)
        for wanted in positions.wanted.values():
            complete.partitions.add(topic=wanted.topic, partition=wanted.partition, fetch_offset=wanted.fetch_offset)
        super().__init__(APIS["Fetch"], complete, handle)
        self._positions = positions

    @override
    async def refuse(self, rule: FaultRule) -> Any:
        self._forget_failed(rule)
        return await super().refuse(rule)

    @override
    def with_error(self, response: Any, rule: FaultRule) -> Any:
        """Returns the response with the error, also for selected partitions that it left out as unchanged."""
        self._forget_failed(rule)
        if not isinstance(response, EndedCall):
            listed = {(result.topic, result.partition) for result in response.partitions}
            unlisted = without(self._api, self._request, lambda *partition: partition in listed)
            add_refused(self._api, unlisted, response, error_of(rule), rule.fails)
        return super().with_error(response, rule)

    def _forget_failed(self, rule: FaultRule) -> None:
        for partition in tuple(self._positions.wanted):
            if rule.fails(*partition):
                self._positions.forget(partition)  # as after a real error


def _with_metadata_error(response: broker_pb2.MetadataResponse, rule: FaultRule) -> broker_pb2.MetadataResponse:
    for topic in response.topics:
        if rule.selector.partition is None or rule.fails_whole_response:
            failing: list[Any] = [topic] if rule.fails(topic.name, None) else []
        else:
            failing = [partition for partition in topic.partitions if rule.fails(topic.name, partition.partition)]
        for partition in failing:
            fail(partition, error_of(rule))
    return response


class ProduceCall:
    """A produce request. `append` begins the real work, and `refuse_batch` tells the appender of a refusal, so that the
    producer's later batches do not overtake this one."""

    def __init__(
        self,
        request: broker_pb2.ProduceRequest,
        append: Append,
        refuse_batch: Callable[[broker_pb2.PartitionProduceRequest, ErrorCode], ProduceOutcome],
    ) -> None:
        self._request = request
        self._append = append
        self._refuse_batch = refuse_batch

    def fields(self) -> dict[str, Any]:
        """Returns what the request says, as arguments of `SeenRequest`."""
        request = self._request
        partitions = tuple(seen_batch(batch.topic, batch.partition, batch.records) for batch in request.partitions)
        return {"acks": request.acks, "transactional_id": request.transactional_id or None, "partitions": partitions}

    def start(self) -> Awaitable[Outcomes]:
        return self._append(self._request)

    def can_fail(self, rule: FaultRule) -> bool:
        return True

    def refuse(self, rule: FaultRule) -> Awaitable[Outcomes]:
        request = self._request
        refused = {}
        rest = broker_pb2.ProduceRequest(
            acks=request.acks, timeout_ms=request.timeout_ms, transactional_id=request.transactional_id
        )
        for place, batch in enumerate(request.partitions):
            if rule.fails(batch.topic, batch.partition):
                refused[place] = self._refuse_batch(batch, error_of(rule))
            else:
                rest.partitions.append(batch)
        return _merged(self._append(rest) if rest.partitions else None, refused)

    def with_error(self, response: Outcomes, rule: FaultRule) -> Outcomes:
        failed = ProduceOutcome(error_of(rule), error_of(rule).message)
        results = zip(self._request.partitions, response, strict=True)
        return [failed if rule.fails(batch.topic, batch.partition) else done for batch, done in results]

    def with_throttle(self, response: Outcomes, pause_ms: int) -> Outcomes:
        return response

    def describe(self, request: SeenRequest, response: Outcomes) -> SeenRequest:
        return produced(request, response)


async def _merged(others: Awaitable[Outcomes] | None, refused: dict[int, ProduceOutcome]) -> Outcomes:
    return with_refused([] if others is None else await others, refused)
