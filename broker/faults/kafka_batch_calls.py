"""Wraps Produce and Fetch requests for fault injection. Like their handlers, it avoids kio for speed."""

import asyncio
import struct
from collections.abc import Awaitable, Iterator, Sequence
from dataclasses import replace
from typing import Any, Final, override

from ...base.background import start_awaited
from ...faults.agent.call import error_of
from ...faults.fault_rule import FaultRule
from ...faults.seen_request import SeenPartition, SeenRequest
from ...proto.errors import ErrorCode
from ...proto.identifiers import Offset
from ...proto.kafka_types import ConnectionDropError, WireReader
from ...proto.records.batch import Buffer
from ..access.partitions import with_refused
from ..kafka.context import RequestContext
from ..kafka.handlers import fetch, produce
from ..kafka.handlers.shared import fetch_request
from ..kafka.handlers.shared.fetch_session import NO_SESSION
from ..kafka.route import Deferred, Parts, Route
from ..kafka.throttling import with_throttle_time
from ..replication.partition_request import FetchOutcome, PartitionProduce, ProduceOutcome
from .seen_parts import error_name, first_error, produced, seen_batch, with_fetched

_PRODUCED: Final = struct.Struct(">ihqq")  # partition, error, base offset, log append time
_FETCHED: Final = struct.Struct(">ihqq")  # partition, error, high watermark, last stable offset
_ABORTED: Final = struct.Struct(">qq")


class _BatchCall:
    """The response is None for a produce request with acks=0."""

    def __init__(self, route: Route, frame: bytearray, position: int, context: RequestContext) -> None:
        self._route = route
        self._frame = frame
        self._position = position
        self._context = context
        self._topic_names = context.broker.image().topic_names

    def start(self) -> Awaitable[Parts | None]:
        return _response_of(self._route.handle(self._frame, self._position, self._context))

    def can_fail(self, rule: FaultRule) -> bool:
        return bool(self.fields()["partitions"])

    def fields(self) -> dict[str, Any]:
        """Returns what the request says, as arguments of `SeenRequest`."""
        raise NotImplementedError

    def with_throttle(self, response: Parts | None, pause_ms: int) -> Parts | None:
        return None if response is None else with_throttle_time(self._route, response, pause_ms)

    def _name(self, name: str, topic_id: Any) -> str:
        return name if topic_id is None else self._topic_names.get(topic_id, "")


class ProduceCall(_BatchCall):
    """A produce request."""

    def __init__(self, route: Route, frame: bytearray, position: int, context: RequestContext) -> None:
        super().__init__(route, frame, position, context)
        self._request = produce.read_request(frame, position, route.version, context.entries_max)
        self._names = [produce.name_of(topic, context) for topic in self._request.topics]

    @override
    def fields(self) -> dict[str, Any]:
        partitions = tuple(seen_batch(name, batch.number, self._records(batch)) for name, _, batch in self._batches())
        request = self._request
        return {"acks": request.acks, "transactional_id": request.transactional_id, "partitions": partitions}

    def _batches(self) -> Iterator[tuple[str, produce.Topic, produce.Partition]]:
        for name, topic in zip(self._names, self._request.topics, strict=True):
            for batch in topic.partitions:
                yield name, topic, batch

    def _records(self, batch: produce.Partition) -> memoryview:
        return memoryview(self._frame)[batch.start : batch.end]

    def refuse(self, rule: FaultRule) -> Awaitable[Parts | None]:
        """Refuses the selected batches, and appends the others.

        The appender learns of each refusal, so that the producer's later batches do not overtake this one.
        """
        broker = self._context.broker
        error = error_of(rule)
        refused: dict[int, ProduceOutcome] = {}
        rest: list[produce.Topic] = []
        for place, (name, topic, partition) in enumerate(self._batches()):
            if rule.fails(name, partition.number):
                batch = PartitionProduce(name, topic.topic_id, partition.number, None, self._records(partition))
                refused[place] = broker.replica_manager.appender.refuse(batch, error, error.message)
            else:
                rest.append(topic._replace(partitions=[partition]))
        others = (
            produce.handle_request(self._frame, self._request._replace(topics=rest), self._context) if rest else None
        )
        return start_awaited(self._merge(_response_of(others), refused))

    async def _merge(self, others: Awaitable[Parts | None], refused: dict[int, ProduceOutcome]) -> Parts:
        response = await others
        self._close_if_no_response(next(iter(refused.values())).error)
        return self._write(with_refused([] if response is None else self._outcomes(response), refused))

    def with_error(self, response: Parts | None, rule: FaultRule) -> Parts | None:
        self._close_if_no_response(error_of(rule))
        failed = ProduceOutcome(error_of(rule), error_of(rule).message)
        results = zip(self._batches(), self._outcomes(response or ()), strict=True)
        return self._write([failed if rule.fails(name, batch.number) else done for (name, _, batch), done in results])

    def _close_if_no_response(self, error: ErrorCode) -> None:
        if self._request.acks == 0:
            raise ConnectionDropError(f"produce with acks=0 failed: {error.name}")  # Kafka's only way to say so

    def _write(self, outcomes: Sequence[ProduceOutcome]) -> Parts:
        return produce.write_response(self._context, self._request, self._names, outcomes)

    def describe(self, request: SeenRequest, response: Parts | None) -> SeenRequest:
        if response is None:
            return request
        return produced(request, self._outcomes(response))

    def _outcomes(self, response: Parts) -> list[ProduceOutcome]:
        version = self._route.version
        reader = WireReader(b"".join(response), 0, version >= produce.FLEXIBLE)
        outcomes = []
        for _ in range(reader.count()):
            reader.uuid() if version >= produce.TOPIC_IDS else reader.string()
            outcomes += [_read_produced(reader, version) for _ in range(reader.count())]
            reader.skip_tags()
        return outcomes


def _read_produced(reader: WireReader, version: int) -> ProduceOutcome:
    _, error, offset, append_time_ms = reader.unpack(_PRODUCED)
    log_start = reader.int64() if version >= 5 else -1
    record_errors = []
    message = None
    if version >= 8:
        for _ in range(reader.count()):
            record_errors.append((reader.int32(), reader.nullable_string() or ""))
            reader.skip_tags()
        message = reader.nullable_string()
    reader.skip_tags()
    return ProduceOutcome(
        ErrorCode.of(error),
        message or "",
        None if offset < 0 else Offset(offset),
        None if append_time_ms < 0 else append_time_ms,
        None if log_start < 0 else Offset(log_start),
        tuple(record_errors),
    )


class FetchCall(_BatchCall):
    """A fetch request. In a session (KIP-227) it is about all partitions of that session, whichever it names."""

    def __init__(self, route: Route, frame: bytearray, position: int, context: RequestContext) -> None:
        super().__init__(route, frame, position, context)
        self._request = fetch_request.read_request(frame, position, route.version, context.entries_max)

    @override
    def fields(self) -> dict[str, Any]:
        partitions = tuple(
            SeenPartition(
                topic=self._name(partition.topic, partition.topic_id),
                partition=partition.partition,
                offset=partition.fetch_offset,
            )
            for partition in self._context.broker.fetch_sessions.wanted(self._request, self._context.client.principal)
        )
        return {"isolation_level": int(self._request.read_committed), "partitions": partitions}

    def refuse(self, rule: FaultRule) -> Awaitable[Parts | None]:
        """Responds at once, as to any fetch with an error, with the records that the other partitions have."""
        context = self._context
        request = self._request
        error = error_of(rule)
        if rule.fails_whole_response and self._route.version >= fetch_request.SESSIONS:
            return _response_of(fetch.write_response(context, request, error, NO_SESSION, ()))
        session = fetch.session_of(request, context)
        known, unknown = fetch.fetch_of(session.partitions, request, context)
        known.reads.disable()
        outcomes = with_refused(context.partitions.read(known), unknown)
        answered = [
            (
                partition,
                FetchOutcome(error)
                if rule.fails(self._name(partition.topic, partition.topic_id), partition.partition)
                else read,
            )
            for partition, read in zip(session.partitions, outcomes, strict=True)
        ]
        return _response_of(fetch.write_response(context, request, *session.response(answered)))

    def with_error(self, response: Parts | None, rule: FaultRule) -> Parts | None:
        raise AssertionError("a fetch gets its error in place of the work: see Action.hits_response")

    def describe(self, request: SeenRequest, response: Parts | None) -> SeenRequest:
        version = self._route.version
        reader = WireReader(b"".join(response or ()), 0, version >= fetch_request.FLEXIBLE)
        reader.int32()  # the throttle time
        error = 0
        if version >= fetch_request.SESSIONS:
            error, _ = reader.int16(), reader.int32()
        results: dict[tuple[str, int | None], tuple[int, Buffer]] = {}
        for _ in range(reader.count()):
            name = self._name("", reader.uuid()) if version >= fetch_request.TOPIC_IDS else reader.string()
            for _ in range(reader.count()):
                number, partition_error, records = _read_fetched(reader, version)
                if partition_error or records:
                    results[name, number] = partition_error, records
            reader.skip_tags()
        if not results and not error:
            return request
        partitions = tuple(
            with_fetched(partition, *results.get((partition.topic, partition.partition), (0, b"")))
            for partition in request.partitions
        )
        return replace(request, partitions=partitions, error=error_name(error) or first_error(partitions))


def _read_fetched(reader: WireReader, version: int) -> tuple[int, int, Buffer]:
    """Returns the number of a partition, its error, and its records."""
    number, error, _, _ = reader.unpack(_FETCHED)
    if version >= 5:
        reader.int64()  # the log start offset
    for _ in range(reader.nullable_count()):
        reader.unpack(_ABORTED)
        reader.skip_tags()
    if version >= fetch.ANY_REPLICA:
        reader.int32()
    records = reader.view(max(0, reader.length()))
    reader.skip_tags()
    return number, error, records


def _response_of(result: Parts | Deferred | None) -> Awaitable[Parts | None]:
    """Returns what a handler has returned, as a future."""
    response: asyncio.Future[Parts | None] = asyncio.get_running_loop().create_future()
    if not isinstance(result, Deferred):
        response.set_result(result)
        return response
    task = start_awaited(_finished(result))
    task.add_done_callback(lambda _: result.future.cancel())  # also if the task is cancelled before its first step
    return task


async def _finished(deferred: Deferred) -> Parts | None:
    return deferred.finish(await deferred.future)
