"""Service Broker of proto/broker.proto: the calls that produce, fetch and describe.

It decodes requests, serves them through `access/` or from the metadata image, and encodes the responses. It has no
rules of its own. The administrative calls are in admin.py, those for consumer groups in groups.py.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from contextlib import contextmanager
from dataclasses import replace
from functools import cached_property, partial
from typing import Final, override

from ...base.background import start_awaited
from ...cluster.security.acls import Operation, ResourceType
from ...node.process.time_slice import TimeSlice
from ...proto import broker_pb2, broker_pb2_grpc
from ...proto.delays import INBOX_SUFFIX
from ...proto.errors import ErrorCode
from ...proto.identifiers import (
    GRPC_MESSAGE_BYTES_MAX,
    NONE_ID,
    PARTITIONS_PER_REQUEST_MAX,
    TopicPartition,
    optional_topic_id,
)
from ...transport.ended_calls import on_call_end
from ...transport.login_metadata import STREAM_ACCEPTED
from ..access.client_warnings import ClientWarnings
from ..access.denials import DENIALS_MAX
from ..access.partitions import NOT_READABLE, ClientPartitions, limit_wait
from ..access.throttle import ClientThrottle
from ..access.view import ClientView
from ..groups.coordinator import GroupCoordinator
from ..membership.producer_ids import ProducerIds
from ..replication.fetch_positions import FetchPositions
from ..replication.partition_request import (
    EARLIEST_LOCAL_TIMESTAMP,
    EARLIEST_TIMESTAMP,
    FetchOutcome,
    ListOffsetOutcome,
    PartitionFetch,
    PartitionProduce,
    ProduceOutcome,
)
from ..replication.partition_request import Fetch as ReplicaFetch
from ..replication.replica_manager import ReplicaManager
from ..replication.transactions.verification import ProducerTransaction
from ..security.authorizer import Authorizer
from ..security.client_quotas import ClientQuotas
from ..security.sasl.exchange import LoginError
from ..transactions.coordinator import TransactionCoordinator
from ..transactions.marker_writer import MarkerWriter
from .admin import NAMES_PER_REQUEST_MAX, AdminCommands, NodeFacts
from .client_listing import ClientListingCalls, Listeners
from .client_memory import GrpcMemory
from .clients import ServedParts
from .copies import CopyCalls
from .cuts import CutCalls, TakeCut
from .description import leader_hint
from .errors import Context, abort, check_count
from .fetch_stream import FetchStream as ServedFetchStream
from .fetch_stream import fetch_of, optional_epoch
from .large_batches import LargeBatches, size_of
from .logins import GrpcLogins
from .metadata_description import MetadataDescriptions
from .produce_stream import Begin, ProduceStream
from .replicas import ReplicaCalls
from .security import SecurityCalls
from .share_offsets import ShareOffsetCalls
from .throttling import while_logged_in
from .transactions import TransactionCalls

PRODUCE_REQUESTS_IN_FLIGHT_MAX: Final = 256
"""Backpressure: with this many unanswered requests, the broker stops reading a stream until it has sent a response."""
FETCH_BYTES_MAX: Final = GRPC_MESSAGE_BYTES_MAX // 2

_WITH_LEADER_HINT: Final = frozenset({ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.FENCED_LEADER_EPOCH})
_LEAVING_SECONDS: Final = 2.0
"""For a client to leave a stream by itself. If the broker ends it while the client writes, responses can get lost."""
_ALLOWED_ACKS: Final = (-1, 0, 1)

_OpenStream = ProduceStream | ServedFetchStream
type Append = Callable[[broker_pb2.ProduceRequest], Awaitable[Sequence[ProduceOutcome]]]


def produce_of(partition: broker_pb2.PartitionProduceRequest) -> PartitionProduce:
    return PartitionProduce(
        topic=partition.topic,
        topic_id=optional_topic_id(partition.topic_id),
        partition=partition.partition,
        current_leader_epoch=optional_epoch(partition.current_leader_epoch),
        records=partition.records,
    )


def _takes(partitions: ClientPartitions, request: broker_pb2.ProduceRequest, size_bytes: int) -> bool:
    return partitions.takes(produce_of(request.partitions[0]), size_bytes, _transaction_of(request))


def _transaction_of(request: broker_pb2.ProduceRequest) -> ProducerTransaction | None:
    return ProducerTransaction(request.transactional_id) if request.transactional_id else None


def _produce_error_text(client: ClientView, error: ErrorCode, topic: str, transactional_id: str) -> str:
    """Returns the message of an error, which names the missing permission if it is a refusal."""
    if error is ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED:
        return client.permissions.needs(Operation.WRITE, ResourceType.TRANSACTIONAL_ID, transactional_id)
    if error is not ErrorCode.TOPIC_AUTHORIZATION_FAILED:
        return error.message
    # An inbox takes the permission on its topic. Going by the name does not reveal whether either exists.
    target = topic.removesuffix(INBOX_SUFFIX)
    may_write_target = client.allows(Operation.WRITE, ResourceType.TOPIC, target, audited=False)
    return client.permissions.needs(Operation.WRITE, ResourceType.TOPIC, topic if may_write_target else target)


def _fetch_of(request: broker_pb2.FetchRequest, max_bytes: int, positions: FetchPositions | None) -> ReplicaFetch:
    wait_ms = limit_wait(request.max_wait_ms)
    min_bytes = max(0, request.min_bytes)
    read_committed = request.isolation_level == broker_pb2.READ_COMMITTED
    if positions is not None:
        return positions.begin(wait_ms, min_bytes, max_bytes, read_committed)
    partitions = [fetch_of(partition) for partition in request.partitions]
    return ReplicaFetch(partitions, wait_ms, min_bytes, max_bytes, read_committed)


class BrokerService(
    ClientListingCalls,
    CopyCalls,
    CutCalls,
    SecurityCalls,
    ReplicaCalls,
    ShareOffsetCalls,
    TransactionCalls,
    broker_pb2_grpc.BrokerServicer,
):
    """The gRPC service Broker. One instance serves all clients of a listener."""

    def __init__(
        self,
        commands: AdminCommands,
        replica_manager: ReplicaManager,
        producer_ids: ProducerIds,
        groups: GroupCoordinator,
        transactions: TransactionCoordinator,
        marker_writer: MarkerWriter,
        authorizer: Authorizer,
        quotas: ClientQuotas,
        logins: GrpcLogins | None = None,
        client_warnings: ClientWarnings | None = None,
        memory: GrpcMemory | None = None,
        listeners: Listeners | None = None,
        *,
        node: NodeFacts | None = None,
        take_cut: TakeCut,
        first: BrokerService | None = None,
    ) -> None:
        """Creates the service. For a further listener, pass the `first` one, whose limits and shutdown cover both."""
        super().__init__(commands, node or NodeFacts())
        self._take_cut = take_cut
        self._parts = ServedParts(
            commands, authorizer, groups, marker_writer, replica_manager, transactions, quotas, logins
        )
        if client_warnings is not None:
            self._parts = replace(self._parts, client_warnings=client_warnings)
        self._producer_ids = producer_ids
        self._descriptions = MetadataDescriptions(commands.broker_id, self._parts.listener)
        self._memory = memory
        self._listeners = listeners
        self._large_batches: LargeBatches = LargeBatches() if first is None else first._large_batches
        self._streams: dict[_OpenStream, None] = {} if first is None else first._streams  # the oldest is ended first
        # Once set, new fetch streams end at once: consumers reopen theirs, which would hold up the shutdown. Nothing
        # waits for it; it is an event so that the services of all listeners can share it.
        self._stopping: asyncio.Event = asyncio.Event() if first is None else first._stopping
        if first is not None:
            self._parts = replace(self._parts, callers=first.parts.callers)

    @property
    def parts(self) -> ServedParts:
        return self._parts

    @cached_property
    def memory(self) -> GrpcMemory:
        return self._memory or GrpcMemory(self._parts.replica_manager.large_responses)

    async def shutdown(self) -> None:
        """Ends the produce and fetch streams. Clients keep them open, so a shutdown would wait for them forever."""
        self._stopping.set()
        for stream in tuple(self._streams):
            stream.end()

    def entries_max(self, context: Context) -> int:
        """Returns how many entries the requests of a call may have. See `entry_guard.py`."""
        return self._parts.seen_by(context).entries_max()

    @override
    async def Login(self, request: broker_pb2.LoginRequest, context: Context) -> broker_pb2.LoginResponse:
        logins = self._parts.logins
        if logins is None:
            await abort(context, ErrorCode.ILLEGAL_SASL_STATE, "this listener has no logins")
        return await logins.log_in(context)

    # --- produce ---------------------------------------------------------------------------------------------

    @override
    async def Produce(self, request: broker_pb2.ProduceRequest, context: Context) -> broker_pb2.ProduceResponse:
        error = self._validate_request(request)
        if request.is_incomplete:
            error = ErrorCode.INVALID_REQUEST, "only a ProduceStream takes a batch in pieces"
        if error:
            await abort(context, *error)
        client = self._parts.seen_by(context)
        admission = self._admit(client, context, request)
        if admission is not None:
            await admission
        return self._produce_response(client, request, await self._appender_for(client, context)(request))

    @override
    async def ProduceStream(
        self, requests: AsyncIterator[broker_pb2.ProduceRequest], context: Context
    ) -> AsyncIterator[broker_pb2.ProduceResponse]:
        client = self._parts.seen_by(context)
        if self._parts.logins is not None and self._parts.logins.asks:
            await context.send_initial_metadata(((STREAM_ACCEPTED, "yes"),))
        connection = self.memory.of(context.peer())
        stream = ProduceStream(
            check=self._validate_request,
            admit=partial(self._admit, client, context),
            join=partial(self._join, client.partitions),
            start=self._appender_for(client, context),
            response=partial(self._produce_response, client),
            in_flight_max=PRODUCE_REQUESTS_IN_FLIGHT_MAX,
            count_unsent=connection.count_unsent,
        )
        reader = start_awaited(connection.run_timed(stream.read, requests), name="produce-stream-reader")
        with self._serving(stream, reader, context), self._parts.callers.streaming(context):
            async for response in stream.responses():
                yield response
        if stream.failure is not None:
            raise stream.failure
        if stream.error:
            await abort(context, *stream.error)
        if stream.login_has_ended:
            await asyncio.sleep(_LEAVING_SECONDS)

    @contextmanager
    def _serving(self, stream: _OpenStream, reader: asyncio.Task[None], context: Context) -> Iterator[None]:
        """Registers a stream for the broker's shutdown, and closes it and its reader when the call ends."""

        def close(_: object = None) -> None:
            self._streams.pop(stream, None)
            reader.cancel()
            stream.close()

        self._streams[stream] = None
        # gRPC does not close a generator whose client has left during a write.
        on_call_end(context, close)
        try:
            yield
        finally:
            close()

    def _validate_request(self, request: broker_pb2.ProduceRequest) -> tuple[ErrorCode, str] | None:
        if request.acks not in _ALLOWED_ACKS:
            return ErrorCode.INVALID_REQUIRED_ACKS, f"acks is {request.acks}; it must be -1 (all), 0 or 1"
        if len(request.partitions) > PARTITIONS_PER_REQUEST_MAX:
            limit = PARTITIONS_PER_REQUEST_MAX
            return ErrorCode.INVALID_REQUEST, f"{len(request.partitions)} partitions; a request may name {limit}"
        return None

    def _admit(
        self, client: ClientView, context: Context, request: broker_pb2.ProduceRequest
    ) -> Awaitable[None] | None:
        """Returns what a request must wait for: the client's quota, and then memory for its batches."""
        throttle = client.throttle
        if throttle is None:
            return self._wait_for_capacity(client.partitions, request)
        return self._turn_and_memory(throttle, client.partitions, context, request)

    def _wait_for_capacity(
        self, partitions: ClientPartitions, request: broker_pb2.ProduceRequest
    ) -> Awaitable[None] | None:
        """Returns what a request must wait for, if anything.

        If too many batches wait to be prepared, a user with few of them need not wait for the others.
        """
        unprepared = self.memory.unprepared
        if unprepared.total > 2 * unprepared.held_by(partitions.owner) and unprepared.available(partitions.owner) > 0:
            return None
        batches = map(produce_of, request.partitions)
        capacity = partitions.wait_for_capacity(batches, is_transactional=bool(request.transactional_id))
        if capacity is not None:
            unprepared.report("paused", partitions.owner)
        return capacity

    async def _turn_and_memory(
        self,
        throttle: ClientThrottle,
        partitions: ClientPartitions,
        context: Context,
        request: broker_pb2.ProduceRequest,
    ) -> None:
        turn = throttle.before_produce(context.peer(), size_of(request))
        await while_logged_in(turn, partial(self._parts.seen_by, context))
        memory = self._wait_for_capacity(partitions, request)
        if memory is not None:
            await memory

    async def _join(
        self,
        partitions: ClientPartitions,
        first: broker_pb2.ProduceRequest,
        requests: AsyncIterator[broker_pb2.ProduceRequest],
        begin: Begin,
    ) -> None:
        async def begin_with_capacity(request: broker_pb2.ProduceRequest) -> None:
            memory = self._wait_for_capacity(partitions, request)  # again: others have begun since `_admit`
            if memory is not None:
                await memory
            begin(request)

        await self._large_batches.join(
            first, requests, takes=partial(_takes, partitions), begin=begin_with_capacity, user=partitions.owner
        )

    def _appender_for(self, client: ClientView, _: Context, /) -> Append:
        """Returns the function that starts the requests of one call. A test cluster puts its faults in between."""
        return partial(self._start_produce, client.partitions)

    def _start_produce(
        self, partitions: ClientPartitions, request: broker_pb2.ProduceRequest
    ) -> Awaitable[Sequence[ProduceOutcome]]:
        """Appends at once, in the order of the calls. The result waits for the replicas."""
        batches = [produce_of(partition) for partition in request.partitions]
        transaction = _transaction_of(request)
        outcomes, admitted = partitions.append(batches, request.acks, request.timeout_ms, transaction)
        if not isinstance(outcomes, list):
            if partitions.holds(admitted, transaction):
                self.memory.unprepared.set(outcomes, partitions.owner, sum(len(batch.records) for batch in admitted))
                outcomes.add_done_callback(self.memory.unprepared.release)
            return outcomes
        done: asyncio.Future[list[ProduceOutcome]] = asyncio.get_running_loop().create_future()
        done.set_result(outcomes)
        return done

    def _produce_response(
        self, client: ClientView, request: broker_pb2.ProduceRequest, outcomes: Sequence[ProduceOutcome]
    ) -> broker_pb2.ProduceResponse:
        response = broker_pb2.ProduceResponse(
            request_id=request.request_id, wants_announcements=self.memory.limits_arrivals
        )
        for partition, outcome in zip(request.partitions, outcomes, strict=True):
            message = outcome.message
            if outcome.error:
                client.watch.produced(partition.topic, outcome)
                if message == outcome.error.message and len(response.partitions) < DENIALS_MAX:
                    message = _produce_error_text(client, outcome.error, partition.topic, request.transactional_id)
            response.partitions.add(
                topic=partition.topic,
                partition=partition.partition,
                error_code=outcome.error,
                error_message=message,
                base_offset=NONE_ID if outcome.base_offset is None else outcome.base_offset,
                log_append_time_ms=NONE_ID if outcome.log_append_time_ms is None else outcome.log_append_time_ms,
                log_start_offset=NONE_ID if outcome.log_start_offset is None else outcome.log_start_offset,
                current_leader=self._hint(outcome.error, partition.topic, partition.partition),
            )
        return response

    # --- fetch and offsets -----------------------------------------------------------------------------------

    @override
    async def Fetch(self, request: broker_pb2.FetchRequest, context: Context) -> broker_pb2.FetchResponse:
        if len(request.partitions) > PARTITIONS_PER_REQUEST_MAX:
            await abort(
                context, ErrorCode.INVALID_REQUEST, f"a request may name {PARTITIONS_PER_REQUEST_MAX} partitions"
            )
        peer = context.peer()
        client = self._parts.seen_by(context)
        unless_revoked = self._revocation_check(context)
        return unless_revoked(await self._fetch(client, peer, request, partial(self.hold_response, context, peer)))

    @override
    async def FetchStream(
        self, requests: AsyncIterator[broker_pb2.FetchRequest], context: Context
    ) -> AsyncIterator[broker_pb2.FetchResponse]:
        if self._stopping.is_set():
            return
        client = self._parts.seen_by(context)
        connection = self.memory.of(context.peer())
        unless_revoked = self._revocation_check(context)
        stream = ServedFetchStream(client.partitions.new_positions(), connection, self.memory.fetch_partitions)
        reader = start_awaited(connection.run_timed(stream.receive, requests), name="fetch-stream-reader")
        with self._serving(stream, reader, context):
            while (request := await stream.next_request()) is not None:
                self._parts.callers.saw(context, client.called, client.client.principal, self._parts.listener)
                yield unless_revoked(await self._fetch_on(stream, client, context, request))
                stream.release_response()

    def _revocation_check(self, context: Context) -> Callable[[broker_pb2.FetchResponse], broker_pb2.FetchResponse]:
        """Returns a function that withholds a response if the user or its password was removed during the wait."""
        logins = self._parts.logins
        is_revoked = None if logins is None else logins.watch(context)

        def unless_revoked(response: broker_pb2.FetchResponse) -> broker_pb2.FetchResponse:
            if is_revoked is not None and is_revoked():
                raise LoginError("the login has ended")
            return response

        return unless_revoked

    async def _fetch_on(
        self, stream: ServedFetchStream, client: ClientView, _: Context, request: broker_pb2.FetchRequest, /
    ) -> broker_pb2.FetchResponse:
        """Answers one request of a stream. A test cluster puts its faults in between."""
        return await self._fetch(client, stream.connection.peer, request, stream.hold_response, stream.positions)

    async def _fetch(
        self,
        client: ClientView,
        peer: str,
        request: broker_pb2.FetchRequest,
        hold: Callable[[int], None],
        positions: FetchPositions | None = None,
    ) -> broker_pb2.FetchResponse:
        """Reads the partitions of the request, or the `positions` of its stream. `hold` counts the bytes of records."""
        throttle = client.throttle
        max_bytes = max(0, min(request.max_bytes, FETCH_BYTES_MAX))
        if throttle is not None:
            max_bytes = await throttle.before_fetch(peer, max_bytes)
        fetch = _fetch_of(request, max_bytes, positions)
        outcomes = await self._read(client.partitions, fetch, peer, positions)
        if throttle is not None:
            outcomes = throttle.sendable(peer, outcomes)
        size_bytes = sum(len(outcome.records) for outcome in outcomes)
        if size_bytes:
            if throttle is not None:
                throttle.pause_for_fetched(size_bytes)  # the next `before_fetch` waits for it
            hold(size_bytes)
        results = (
            zip(fetch.partitions, outcomes, strict=True) if positions is None else positions.settle(fetch, outcomes)
        )
        response = broker_pb2.FetchResponse()
        refusals = 0
        for partition, outcome in results:
            self._add_response(response, partition, outcome)
            if outcome is NOT_READABLE and positions is not None and refusals < DENIALS_MAX:  # see `refusals.py`
                refusals += 1
                missing_permission = client.permissions.needs(Operation.READ, ResourceType.TOPIC, partition.topic)
                response.partitions[-1].error_message = missing_permission
        return response

    def hold_response(self, context: Context, peer: str, size_bytes: int) -> None:
        """Counts the records of a response until its call has ended."""
        release = self.memory.of(peer).hold(size_bytes)
        on_call_end(context, lambda _: release())

    async def _read(
        self, partitions: ClientPartitions, fetch: ReplicaFetch, peer: str, positions: FetchPositions | None
    ) -> Sequence[FetchOutcome]:
        """Reads, and again after a wait for records or the disk. Each time, the connection must be in its budget."""
        connection = self.memory.of(peer)
        await connection.admit()
        if positions is not None:
            positions.include_active()
        outcomes = partitions.read(self._within_share(fetch, connection.user))
        waiting = partitions.wait_for_records(fetch, outcomes, positions)
        while waiting is not None:
            del outcomes  # frees their memory during the wait
            await waiting
            await connection.admit()
            if positions is not None:
                if positions.is_superseded:
                    return ()
                positions.include_active()
            outcomes = partitions.read(self._within_share(fetch, connection.user))
            has_news = any(outcome.records or outcome.is_urgent for outcome in outcomes)
            waiting = None if has_news else partitions.wait_for_disk(fetch, outcomes)
        return outcomes

    def _within_share(self, fetch: ReplicaFetch, user: str) -> ReplicaFetch:
        max_bytes = self.memory.responses.bytes_for_one(user)
        return fetch if fetch.max_bytes <= max_bytes else replace(fetch, max_bytes=max_bytes)

    def _add_response(
        self, response: broker_pb2.FetchResponse, partition: PartitionFetch, outcome: FetchOutcome
    ) -> None:
        diverging = outcome.diverging_epoch
        # Built in place: adding a finished message would copy its records twice.
        result = response.partitions.add(
            topic=partition.topic,
            partition=partition.partition,
            error_code=outcome.error,
            error_message=outcome.message,
            high_watermark=NONE_ID if outcome.high_watermark is None else outcome.high_watermark,
            last_stable_offset=NONE_ID if outcome.last_stable_offset is None else outcome.last_stable_offset,
            log_start_offset=NONE_ID if outcome.log_start_offset is None else outcome.log_start_offset,
            current_leader=self._hint(outcome.error, partition.topic, partition.partition),
            records=bytes(outcome.records),
            diverging_epoch=NONE_ID if diverging is None else diverging[0],
            diverging_epoch_end_offset=NONE_ID if diverging is None else diverging[1],
        )
        for producer_id, first_offset in outcome.aborted_transactions or ():
            result.aborted_transactions.add(producer_id=producer_id, first_offset=first_offset)

    @override
    async def ListOffsets(
        self, request: broker_pb2.ListOffsetsRequest, context: Context
    ) -> broker_pb2.ListOffsetsResponse:
        await check_count(context, request.partitions, NAMES_PER_REQUEST_MAX, "partitions")
        read_committed = request.isolation_level == broker_pb2.READ_COMMITTED
        response = broker_pb2.ListOffsetsResponse()
        time_slice = TimeSlice()
        client = self._parts.seen_by(context)
        for partition in request.partitions:
            outcome = await client.partitions.list_offset(
                TopicPartition(partition.topic, partition.partition),
                partition.timestamp,
                optional_epoch(partition.current_leader_epoch),
                read_committed,
            )
            response.partitions.append(self._list_offsets_response(partition, outcome))
            await time_slice.pause()
        return response

    def _list_offsets_response(
        self, partition: broker_pb2.PartitionListOffsetsRequest, outcome: ListOffsetOutcome
    ) -> broker_pb2.PartitionListOffsetsResponse:
        response = broker_pb2.PartitionListOffsetsResponse(
            topic=partition.topic,
            partition=partition.partition,
            error_code=outcome.error,
            error_message=outcome.message,
            timestamp=NONE_ID if outcome.timestamp is None else outcome.timestamp,
            offset=NONE_ID if outcome.offset is None else outcome.offset,
            leader_epoch=NONE_ID if outcome.leader_epoch is None else outcome.leader_epoch,
            current_leader=self._hint(outcome.error, partition.topic, partition.partition),
            tiers=self._tiers(partition)
            if partition.timestamp == EARLIEST_LOCAL_TIMESTAMP and not outcome.error
            else None,
        )
        if partition.timestamp == EARLIEST_TIMESTAMP and not outcome.error:
            replica = self._parts.replica_manager.partitions.get(partition.topic, partition.partition)
            if replica is not None:
                response.removed_below = replica.log.compaction_marks.removed_below
                response.cleaned_by = replica.log.compaction_marks.cleaned_by
        return response

    def _tiers(self, asked: broker_pb2.PartitionListOffsetsRequest) -> broker_pb2.PartitionTiers | None:
        partition = self._parts.replica_manager.partitions.get(asked.topic, asked.partition)
        if partition is None or not partition.config.tiered:
            return None
        start = partition.start_offset
        record = partition.bucket.record
        return broker_pb2.PartitionTiers(
            start_offset=start, uploaded_end_offset=max(start, record.end_offset), bucket_bytes=record.size_bytes
        )

    def _hint(self, error: ErrorCode, topic: str, partition: int) -> broker_pb2.LeaderHint | None:
        return (
            leader_hint(self._image(), topic, partition, self._parts.listener) if error in _WITH_LEADER_HINT else None
        )

    # --- metadata --------------------------------------------------------------------------------------------

    @override
    async def GetMetadata(self, request: broker_pb2.MetadataRequest, context: Context) -> broker_pb2.MetadataResponse:
        response = await self._visible_metadata(request, context)
        response.has_restores = self._parts.groups.epoch_floor.newest_restore_ms() > 0
        return response

    async def _visible_metadata(
        self, request: broker_pb2.MetadataRequest, context: Context
    ) -> broker_pb2.MetadataResponse:
        client = self._parts.seen_by(context)
        if request.all_topics:
            image = self._image()
            if client.permissions.is_free:
                return await self._descriptions.describe(image, None)
            visible = client.permissions.topics(Operation.DESCRIBE, image.topics, audited=False)
            return await self._descriptions.describe(image, sorted(visible))
        await check_count(context, request.topics, NAMES_PER_REQUEST_MAX, "topics")
        names = list(dict.fromkeys(request.topics))
        hidden: AbstractSet[str] = frozenset()
        if not client.permissions.is_free:
            hidden = frozenset(names) - client.permissions.topics(Operation.DESCRIBE, names)
        if request.allow_auto_topic_creation:
            hidden |= await client.commands.create_missing(name for name in names if name not in hidden)
        response = await self._descriptions.describe(self._image(), [name for name in names if name not in hidden])
        for name in names:
            if name in hidden:
                response.topics.add(name=name, error_code=ErrorCode.TOPIC_AUTHORIZATION_FAILED)
        return response
