"""A fake cluster for tests of the SDK: real gRPC servers, partitions in memory, and faults on demand.

It keeps the rules that a client can observe: epochs, sequences, duplicates and offsets. There is no replication: all
brokers share one log per partition. Everything runs on one event loop.
"""

import asyncio
import uuid
from collections import deque
from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from typing import Any

import grpc
import grpc.aio
from harness.fake_group_coordinator import FakeGroupCalls, FakeGroups
from harness.fake_transactions import FakeTransactionCalls, FakeTransactions
from klamm.broker.replication.large_responses import LargeResponses
from klamm.broker.rpc.client_memory import GrpcMemory
from klamm.broker.rpc.memory_guard import MemoryGuard
from klamm.deploy.machine.ports import PortReservation
from klamm.node.process.system_clock import SystemClock
from klamm.proto import broker_pb2 as pb
from klamm.proto import broker_pb2_grpc, command_pb2, controller_pb2
from klamm.proto.controller_pb2 import BrokerDisk
from klamm.proto.errors import ErrorCode, KafkaError
from klamm.proto.records.batch import check_produced_batch, parse_header, set_offset_and_epoch
from klamm.proto.records.transaction_marker import TransactionMarker, encode_marker
from klamm.transport.channels import broker_server
from klamm.transport.ended_calls import read_next

MESSAGE_BYTES_MAX = 1_048_588


@dataclass
class ProduceFault:
    """A fault of the next `times` produced batches, of any partition or of one."""

    error: ErrorCode | None = None  # the answer
    append: bool = False  # the batch is written despite the error
    break_stream: bool = False  # instead of an answer
    held: asyncio.Event | None = None  # the fault waits until this is set
    times: int = 1
    partition: int | None = None
    hint: bool = True
    message: str = ""


@dataclass
class StoredBatch:
    base_offset: int
    next_offset: int
    epoch: int
    max_timestamp: int
    data: bytes


@dataclass
class ProducerEntry:
    epoch: int
    batches: deque[tuple[int, int, int]] = field(default_factory=lambda: deque(maxlen=5))  # first, last, base offset


class FakePartition:
    """A partition with one log and one leader; `replicas` only appears in the metadata."""

    def __init__(self, topic: str, partition: int, leader: int, replicas: list[int]) -> None:
        self.topic = topic
        self.partition = partition
        self.leader: int | None = leader
        self.leader_epoch = 0
        self.partition_epoch = 0
        self.replicas = replicas
        self.log_start_offset = 0
        self.end_offset = 0
        self.batches: list[StoredBatch] = []
        self.producers: dict[int, ProducerEntry] = {}
        self.epoch_starts: dict[int, int] = {0: 0}
        self.grown = asyncio.Condition()
        self.appends = 0
        self.duplicates = 0
        self.open_transactions: dict[int, int] = {}  # producer id: first offset
        self.aborted: list[tuple[int, int, int]] = []  # producer id, first offset, offset of the marker

    def append(self, data: bytes, message_bytes_max: int) -> tuple[ErrorCode, int]:
        try:
            header = check_produced_batch(data, size_bytes_max=message_bytes_max)
        except KafkaError as error:
            return error.error_code, -1
        if header.producer_id >= 0:
            error_code, offset = self._check_sequence(header)
            if error_code is not None:
                return error_code, offset
        stored = bytearray(data)
        set_offset_and_epoch(stored, self.end_offset, self.leader_epoch)
        base = self.end_offset
        self.end_offset += header.record_count
        self.batches.append(StoredBatch(base, self.end_offset, self.leader_epoch, header.max_timestamp, bytes(stored)))
        self.appends += 1
        if header.producer_id >= 0:
            entry = self.producers[header.producer_id]
            entry.batches.append((header.base_sequence, header.last_sequence, base))
        if header.is_transactional:
            self.open_transactions.setdefault(header.producer_id, base)
        return ErrorCode.NONE, base

    def append_marker(self, marker: TransactionMarker) -> None:
        """Ends the transaction of a producer. What arrives later with an older epoch is refused."""
        data = encode_marker(marker, 0)
        set_offset_and_epoch(data, self.end_offset, self.leader_epoch)
        first_offset = self.open_transactions.pop(marker.producer_id, None)
        if first_offset is not None and not marker.commits:
            self.aborted.append((marker.producer_id, first_offset, self.end_offset))
        self.batches.append(StoredBatch(self.end_offset, self.end_offset + 1, self.leader_epoch, 0, bytes(data)))
        self.end_offset += 1
        self.producers[marker.producer_id] = ProducerEntry(marker.producer_epoch)

    @property
    def last_stable_offset(self) -> int:
        return min(self.open_transactions.values(), default=self.end_offset)

    def _check_sequence(self, header: Any) -> tuple[ErrorCode | None, int]:
        entry = self.producers.get(header.producer_id)
        if header.is_transactional and (entry is None or not entry.batches) and header.base_sequence != 0:
            return ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, -1
        if entry is None:
            self.producers[header.producer_id] = ProducerEntry(header.producer_epoch)
            return None, -1
        if header.producer_epoch < entry.epoch:
            return ErrorCode.INVALID_PRODUCER_EPOCH, -1
        if header.producer_epoch > entry.epoch:
            if header.base_sequence != 0:
                return ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, -1
            self.producers[header.producer_id] = ProducerEntry(header.producer_epoch)
            return None, -1
        for first, last, base in entry.batches:
            if (first, last) == (header.base_sequence, header.last_sequence):
                self.duplicates += 1
                return ErrorCode.NONE, base
        if entry.batches and header.base_sequence != (entry.batches[-1][1] + 1) & 0x7FFFFFFF:
            return ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, -1
        return None, -1

    def truncate_to(self, offset: int) -> None:
        """Removes the end of the log, as an unclean election does; the new leader has another epoch."""
        self.batches = [batch for batch in self.batches if batch.next_offset <= offset]
        self.end_offset = self.batches[-1].next_offset if self.batches else self.log_start_offset
        for entry in self.producers.values():
            kept = [known for known in entry.batches if known[2] < self.end_offset]
            entry.batches = deque(kept, maxlen=5)
        self.leader_epoch += 1
        self.epoch_starts[self.leader_epoch] = self.end_offset

    def values(self) -> list[bytes | None]:
        """Every value in the log, in order."""
        from klamm.proto.records.codec import read_batch

        written = [batch for batch in self.batches if not parse_header(batch.data).is_control]
        return [record.value for batch in written for record in read_batch(batch.data)]

    def read(self, offset: int, max_bytes: int, *, min_one_batch: bool, end_offset: int | None = None) -> bytes:
        found: list[bytes] = []
        size = 0
        for batch in self.batches:
            if batch.next_offset > offset and (end_offset is None or batch.base_offset < end_offset):
                if (found or not min_one_batch) and size + len(batch.data) > max_bytes:
                    break
                found.append(batch.data)
                size += len(batch.data)
        return b"".join(found)

    def end_of_epoch(self, epoch: int) -> tuple[int, int]:
        """The largest epoch that is not above `epoch`, and its end offset."""
        known = max(candidate for candidate in self.epoch_starts if candidate <= epoch)
        later = [start for candidate, start in self.epoch_starts.items() if candidate > known]
        return known, min(later, default=self.end_offset)


class FakeCluster:
    """The cluster of a test, which can start it, create topics, cause faults and stop it."""

    def __init__(self, brokers: int = 3) -> None:
        self.cluster_id = "fake-cluster"
        self.brokers = [FakeBroker(self, broker_id) for broker_id in range(brokers)]
        self.topics: dict[str, tuple[uuid.UUID, list[FakePartition]]] = {}
        self.hidden_topics: set[str] = set()  # the client has no permission to know of them
        self.faults: list[ProduceFault] = []
        self.fetch_faults: list[tuple[ErrorCode, int]] = []
        self.metadata_offset = 1
        self.metadata_takes_s = 0.0
        self.next_producer_id = 1000
        self.message_bytes_max = MESSAGE_BYTES_MAX
        self.auto_create = False
        self.requests: list[Any] = []
        self.lost_responses = 0  # how many CreateTopics requests are carried out but not answered
        self._created: dict[bytes, pb.CreateTopicsResponse] = {}  # by request id, as the controllers remember them
        self.groups = FakeGroups()
        self.transactions = FakeTransactions(self)
        self.ports = ExitStack()  # if a killed broker lost its port, that of another test could answer in its place
        self._ticking: asyncio.Task[None] | None = None

    async def start(self) -> FakeCluster:
        self._ticking = asyncio.get_running_loop().create_task(self.groups.tick_forever())
        for broker in self.brokers:
            await broker.start()
        return self

    async def stop(self) -> None:
        if self._ticking is not None:
            self._ticking.cancel()
            await asyncio.gather(self._ticking, return_exceptions=True)
        for broker in self.brokers:
            await broker.stop()
        self.ports.close()

    async def __aenter__(self) -> FakeCluster:
        return await self.start()

    async def __aexit__(self, *_: object) -> None:
        await self.stop()

    @property
    def bootstrap_servers(self) -> str:
        return ",".join(f"127.0.0.1:{broker.port}" for broker in self.brokers)

    def create_topic(self, name: str, partitions: int = 1) -> list[FakePartition]:
        ids = [broker.broker_id for broker in self.brokers]
        made = []
        for number in range(partitions):
            replicas = ids[number % len(ids) :] + ids[: number % len(ids)]
            made.append(FakePartition(name, number, replicas[0], replicas))
        self.topics[name] = (uuid.uuid4(), made)
        self.metadata_offset += 1
        return made

    def created(self, request: pb.CreateTopicsRequest) -> pb.CreateTopicsResponse:
        """Creates the topics, once for each request id."""
        response = self._created.get(request.request_id)
        if response is None:
            response = self._created[request.request_id] = pb.CreateTopicsResponse()
            response.result.topics.extend(
                self._create(topic, request.command.validate_only) for topic in request.command.topics
            )
        return response

    def _create(self, topic: command_pb2.CreatableTopic, validate_only: bool) -> command_pb2.CreatedTopic:
        if topic.name in self.topics:
            return command_pb2.CreatedTopic(name=topic.name, error_code=ErrorCode.TOPIC_ALREADY_EXISTS)
        if not validate_only:
            self.create_topic(topic.name, max(1, topic.num_partitions))
        return command_pb2.CreatedTopic(name=topic.name, num_partitions=max(1, topic.num_partitions))

    def delete_topic(self, name: str) -> None:
        del self.topics[name]
        self.metadata_offset += 1

    def partition(self, topic: str, partition: int = 0) -> FakePartition:
        return self.topics[topic][1][partition]

    def move_leader(self, topic: str, partition: int, to: int | None) -> None:
        found = self.partition(topic, partition)
        found.leader = to
        if to is not None:
            found.leader_epoch += 1
            found.epoch_starts[found.leader_epoch] = found.end_offset
        self.metadata_offset += 1

    def fault_for(self, partition: int) -> ProduceFault | None:
        for fault in self.faults:
            if fault.times > 0 and fault.partition in (None, partition):
                fault.times -= 1
                return fault
        return None


class FakeBroker(FakeGroupCalls, FakeTransactionCalls, broker_pb2_grpc.BrokerServicer):
    """One gRPC server. `alive` and `running` are cleared by `kill` and `pause`."""

    def __init__(self, cluster: FakeCluster, broker_id: int) -> None:
        self.cluster = cluster
        self.broker_id = broker_id
        self.port = 0
        self.alive = False
        self.running = asyncio.Event()
        self.running.set()
        self.waiting = 0  # produce requests that arrived during a pause and have not been read
        self.metadata_snapshot: pb.MetadataResponse | None = None  # if set, the answer to Metadata requests
        self.disk: BrokerDisk | None = None  # what it reports
        self._server: Any = None

    async def start(self) -> None:
        self._server = broker_server(MemoryGuard(GrpcMemory(LargeResponses(SystemClock()))))
        broker_pb2_grpc.add_BrokerServicer_to_server(self, self._server)
        self.port = self.port or self.cluster.ports.enter_context(closing(PortReservation())).port
        self._server.add_insecure_port(f"127.0.0.1:{self.port}")
        await self._server.start()
        self.alive = True

    async def stop(self) -> None:
        self.running.set()
        if self._server is not None:
            server, self._server = self._server, None
            self.alive = False
            await server.stop(None)

    async def kill(self) -> None:
        """Breaks all connections. The leaders stay the same until the test moves them."""
        await self.stop()
        self.cluster.metadata_offset += 1

    def pause(self) -> None:
        """Like SIGSTOP: connections stay open, and nothing is answered."""
        self.running.clear()

    def resume(self) -> None:
        self.running.set()

    # --- produce ----------------------------------------------------------------------------------------------

    async def Produce(self, request: pb.ProduceRequest, context: Any) -> pb.ProduceResponse:
        response = await self._produce(request)
        if response is None:
            await context.abort(grpc.StatusCode.UNAVAILABLE, "connection dropped")
        return response

    async def ProduceStream(
        self, requests: AsyncIterator[pb.ProduceRequest], context: Any
    ) -> AsyncIterator[pb.ProduceResponse]:
        async for request in requests:
            if request.announced_bytes:
                continue
            response = await self._produce(request)
            if response is None:
                await context.abort(grpc.StatusCode.UNAVAILABLE, "connection dropped")
            yield response

    async def _produce(self, request: pb.ProduceRequest) -> pb.ProduceResponse | None:
        self.waiting += 1
        try:
            await self.running.wait()
        finally:
            self.waiting -= 1
        self.cluster.requests.append(request)
        responses = []
        broken = False
        for entry in request.partitions:
            fault = self.cluster.fault_for(entry.partition)
            if fault is not None and fault.held is not None:
                await fault.held.wait()
            if fault is None or fault.append or (fault.error is None and not fault.break_stream):
                response = await self._append(request, entry)
            else:
                response = self._response(entry, ErrorCode.NONE)
            if fault is not None and fault.error is not None:
                response = self._response(entry, fault.error, message=fault.message)
            broken |= fault is not None and fault.break_stream
            responses.append(response)
        return None if broken else pb.ProduceResponse(request_id=request.request_id, partitions=responses)

    async def _append(
        self, request: pb.ProduceRequest, entry: pb.PartitionProduceRequest
    ) -> pb.PartitionProduceResponse:
        code, partition = self._led_partition(entry.topic, entry.partition, entry.current_leader_epoch)
        if code is ErrorCode.NONE and entry.topic_id and entry.topic_id != self.cluster.topics[entry.topic][0].bytes:
            code = ErrorCode.INCONSISTENT_TOPIC_ID
        if code is ErrorCode.NONE and partition is not None and request.transactional_id:
            code = self.cluster.transactions.add(request, entry, partition)
        if code is not ErrorCode.NONE or partition is None:
            return self._response(entry, code)
        code, base = partition.append(entry.records, self.cluster.message_bytes_max)
        async with partition.grown:
            partition.grown.notify_all()
        return self._response(entry, code, base)

    def _response(
        self, entry: pb.PartitionProduceRequest, code: ErrorCode, base: int = -1, message: str = ""
    ) -> pb.PartitionProduceResponse:
        response = pb.PartitionProduceResponse(
            topic=entry.topic,
            partition=entry.partition,
            error_code=code,
            error_message=message,
            base_offset=base,
            log_append_time_ms=-1,
            log_start_offset=0,
        )
        self._hint(response, entry.topic, entry.partition, code)
        return response

    def _hint(self, response: Any, topic: str, number: int, code: ErrorCode) -> None:
        if code in (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.FENCED_LEADER_EPOCH):
            partition = self.cluster.partition(topic, number)
            if partition.leader is not None:
                leader = self.cluster.brokers[partition.leader]
                response.current_leader.leader_id = leader.broker_id
                response.current_leader.leader_epoch = partition.leader_epoch
                response.current_leader.host = "127.0.0.1"
                response.current_leader.port = leader.port
                response.current_leader.topic_id = self.cluster.topics[topic][0].bytes

    def _led_partition(self, topic: str, number: int, epoch: int) -> tuple[ErrorCode, FakePartition | None]:
        known = self.cluster.topics.get(topic)
        if known is None or number >= len(known[1]):
            return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, None
        partition = known[1][number]
        if partition.leader != self.broker_id:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER, partition
        if 0 <= epoch < partition.leader_epoch:
            return ErrorCode.FENCED_LEADER_EPOCH, partition
        if epoch > partition.leader_epoch:
            return ErrorCode.UNKNOWN_LEADER_EPOCH, partition
        return ErrorCode.NONE, partition

    # --- fetch ------------------------------------------------------------------------------------------------

    async def FetchStream(
        self, requests: AsyncIterator[pb.FetchRequest], context: Any
    ) -> AsyncIterator[pb.FetchResponse]:
        wanted: dict[tuple[str, int], pb.PartitionFetchRequest] = {}
        upcoming = asyncio.ensure_future(read_next(context))
        context.add_done_callback(lambda _: upcoming.cancel())
        while (request := await upcoming) is not grpc.aio.EOF:
            upcoming = asyncio.ensure_future(read_next(context))
            for entry in (*request.forgotten, *request.partitions):
                wanted.pop((entry.topic, entry.partition), None)
            wanted.update({(entry.topic, entry.partition): entry for entry in request.partitions})
            response = await self._fetch_all(request, list(wanted.values()), upcoming.done)
            for result in response.partitions:
                if result.records or result.error_code or result.diverging_epoch_end_offset >= 0:
                    del wanted[result.topic, result.partition]
            yield response

    async def Fetch(self, request: pb.FetchRequest, context: Any) -> pb.FetchResponse:
        return await self._fetch_all(request, list(request.partitions), lambda: False)

    async def _fetch_all(
        self, request: pb.FetchRequest, entries: list[pb.PartitionFetchRequest], has_successor: Callable[[], bool]
    ) -> pb.FetchResponse:
        await self.running.wait()
        self.cluster.requests.append(request)
        deadline = asyncio.get_running_loop().time() + request.max_wait_ms / 1000
        while True:
            responses = []
            size = 0
            for entry in entries:
                committed_only = request.isolation_level == pb.READ_COMMITTED
                responses.append(self._fetch(entry, request.max_bytes - size, not size, committed_only))
                size += len(responses[-1].records)
            remaining = deadline - asyncio.get_running_loop().time()
            special = any(response.error_code or response.diverging_epoch_end_offset >= 0 for response in responses)
            if size >= max(1, request.min_bytes) or special or remaining <= 0:
                return pb.FetchResponse(partitions=responses)
            if has_successor() and self.running.is_set():
                return pb.FetchResponse()
            await asyncio.sleep(min(0.005, remaining))

    def _fetch(
        self, entry: pb.PartitionFetchRequest, left_bytes: int, nothing_yet: bool, committed_only: bool
    ) -> pb.PartitionFetchResponse:
        code, partition = self._led_partition(entry.topic, entry.partition, entry.current_leader_epoch)
        if self.cluster.fetch_faults:
            fault, times = self.cluster.fetch_faults.pop(0)
            if times > 1:
                self.cluster.fetch_faults.insert(0, (fault, times - 1))
            code = fault
        elif code is ErrorCode.NONE and entry.topic_id not in (b"", self.cluster.topics[entry.topic][0].bytes):
            code = ErrorCode.INCONSISTENT_TOPIC_ID
        response = pb.PartitionFetchResponse(
            topic=entry.topic,
            partition=entry.partition,
            diverging_epoch_end_offset=-1,
            diverging_epoch=-1,
            high_watermark=-1,
        )
        if partition is not None:
            response.high_watermark, response.last_stable_offset = partition.end_offset, partition.last_stable_offset
            response.log_start_offset = partition.log_start_offset
        if code is ErrorCode.NONE and partition is not None:
            if entry.last_fetched_epoch >= 0:
                epoch, end_offset = partition.end_of_epoch(entry.last_fetched_epoch)
                if epoch < entry.last_fetched_epoch or end_offset < entry.fetch_offset:
                    response.diverging_epoch, response.diverging_epoch_end_offset = epoch, end_offset
                    return response
            if not partition.log_start_offset <= entry.fetch_offset <= partition.end_offset:
                code = ErrorCode.OFFSET_OUT_OF_RANGE
            else:
                max_bytes = min(entry.partition_max_bytes, left_bytes)
                end_offset = partition.last_stable_offset if committed_only else None
                response.records = partition.read(
                    entry.fetch_offset, max_bytes, min_one_batch=nothing_yet, end_offset=end_offset
                )
                for producer_id, first_offset, marker_offset in partition.aborted if committed_only else ():
                    if marker_offset >= entry.fetch_offset:
                        response.aborted_transactions.add(producer_id=producer_id, first_offset=first_offset)
        response.error_code = code
        self._hint(response, entry.topic, entry.partition, code)
        return response

    async def ListOffsets(self, request: pb.ListOffsetsRequest, context: Any) -> pb.ListOffsetsResponse:
        await self.running.wait()
        committed_only = request.isolation_level == pb.READ_COMMITTED
        return pb.ListOffsetsResponse(
            partitions=[self._list_offset(entry, committed_only) for entry in request.partitions]
        )

    def _list_offset(
        self, entry: pb.PartitionListOffsetsRequest, committed_only: bool
    ) -> pb.PartitionListOffsetsResponse:
        code, partition = self._led_partition(entry.topic, entry.partition, entry.current_leader_epoch)
        response = pb.PartitionListOffsetsResponse(
            topic=entry.topic, partition=entry.partition, error_code=code, timestamp=-1, offset=-1, leader_epoch=-1
        )
        if code is not ErrorCode.NONE or partition is None:
            return response
        response.leader_epoch = partition.leader_epoch
        if entry.timestamp == -1:
            response.offset = partition.last_stable_offset if committed_only else partition.end_offset
        elif entry.timestamp == -2:
            response.offset = partition.log_start_offset
        else:
            from klamm.proto.records.codec import read_batch

            for batch in partition.batches:
                for number, record in enumerate(read_batch(batch.data)):
                    if record.timestamp >= entry.timestamp:
                        response.offset, response.timestamp = batch.base_offset + number, record.timestamp
                        return response
        return response

    async def DeleteRecords(self, request: pb.DeleteRecordsRequest, context: Any) -> pb.DeleteRecordsResponse:
        await self.running.wait()
        self.cluster.requests.append(request)
        response = pb.DeleteRecordsResponse()
        for entry in request.partitions:
            code, partition = self._led_partition(entry.topic, entry.partition, -1)
            outcome = response.partitions.add(topic=entry.topic, partition=entry.partition, error_code=code)
            if code is ErrorCode.NONE and partition is not None:
                partition.log_start_offset = max(partition.log_start_offset, entry.before_offset)
                outcome.low_watermark = partition.log_start_offset
        return response

    # --- metadata and administration -----------------------------------------------------------------------------

    async def DescribeConfigs(self, request: pb.DescribeConfigsRequest, context: Any) -> pb.DescribeConfigsResponse:
        entries = [pb.ConfigEntry(name="cleanup.policy", value="delete", source="DEFAULT")]
        response = pb.DescribeConfigsResponse()
        for each in request.resources:
            response.resources.add(resource_type=each.resource_type, resource_name=each.resource_name, configs=entries)
        return response

    async def GetMetadata(self, request: pb.MetadataRequest, context: Any) -> pb.MetadataResponse:
        await self.running.wait()
        self.cluster.requests.append(request)
        await asyncio.sleep(self.cluster.metadata_takes_s)
        if self.metadata_snapshot is not None:
            return self.metadata_snapshot
        cluster = self.cluster
        names = list(cluster.topics) if request.all_topics else list(request.topics)
        if cluster.auto_create and request.allow_auto_topic_creation:
            for name in names:
                if name not in cluster.topics:
                    cluster.create_topic(name)
        return pb.MetadataResponse(
            cluster_id=cluster.cluster_id,
            controller_id=0,
            brokers=[broker.description() for broker in cluster.brokers if broker.alive],
            topics=[self._describe(name) for name in names],
            metadata_end_offset=cluster.metadata_offset,
        )

    def description(self) -> pb.BrokerDescription:
        return pb.BrokerDescription(
            broker_id=self.broker_id, host="127.0.0.1", port=self.port, broker_epoch=1, disk=self.disk
        )

    def _describe(self, name: str) -> pb.TopicDescription:
        known = self.cluster.topics.get(name)
        if name in self.cluster.hidden_topics:
            return pb.TopicDescription(name=name, error_code=ErrorCode.TOPIC_AUTHORIZATION_FAILED)
        if known is None:
            legal = name and all(letter.isalnum() or letter in "._-" for letter in name)
            code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if legal else ErrorCode.INVALID_TOPIC_EXCEPTION
            return pb.TopicDescription(name=name, error_code=code)
        return pb.TopicDescription(
            name=name,
            topic_id=known[0].bytes,
            partitions=[
                pb.PartitionDescription(
                    partition=partition.partition,
                    leader_id=-1 if partition.leader is None else partition.leader,
                    leader_epoch=partition.leader_epoch,
                    error_code=ErrorCode.LEADER_NOT_AVAILABLE if partition.leader is None else 0,
                    replicas=partition.replicas,
                    isr=partition.replicas,
                    partition_epoch=partition.partition_epoch,
                )
                for partition in known[1]
            ],
        )

    async def DescribeCluster(self, request: pb.DescribeClusterRequest, context: Any) -> pb.DescribeClusterResponse:
        await self.running.wait()
        return pb.DescribeClusterResponse(
            cluster_id=self.cluster.cluster_id,
            broker_id=self.broker_id,
            brokers=[broker.description() for broker in self.cluster.brokers],
            quorum=controller_pb2.DescribeQuorumResponse(controller_id=0, active_controller_id=0, ready=True),
            metadata_end_offset=self.cluster.metadata_offset,
        )

    async def CreateTopics(self, request: pb.CreateTopicsRequest, context: Any) -> pb.CreateTopicsResponse:
        await self.running.wait()
        self.cluster.requests.append(request)
        response = self.cluster.created(request)
        if self.cluster.lost_responses:
            self.cluster.lost_responses -= 1
            await context.abort(grpc.StatusCode.UNAVAILABLE, "connection dropped")
        return response

    async def DeleteTopics(self, request: pb.DeleteTopicsRequest, context: Any) -> pb.DeleteTopicsResponse:
        await self.running.wait()
        outcomes = []
        for topic in request.command.topics:
            found = self.cluster.topics.pop(topic.name, None)
            self.cluster.metadata_offset += 1
            code = ErrorCode.NONE if found else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            outcomes.append(command_pb2.TopicOutcome(name=topic.name, error_code=code))
        return pb.DeleteTopicsResponse(result=command_pb2.DeleteTopicsResult(topics=outcomes))


def stored_headers(partition: FakePartition) -> list[Any]:
    """The headers of every stored batch."""
    return [parse_header(batch.data) for batch in partition.batches]
