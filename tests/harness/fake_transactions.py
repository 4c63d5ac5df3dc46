"""The transaction calls of the fake cluster: one broker coordinates all transactional ids, by the rules of KIP-890.

A transaction ends at once in all of its partitions, unless `holds_markers` is set. `faults` make the next calls fail,
before or after they take effect.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from harness.fake_group_coordinator import GroupFault, OffsetPlace, StoredOffset, offset_errors
from klamm.proto import broker_pb2 as pb
from klamm.proto import command_pb2 as cmd
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import LeaderEpoch, ProducerEpoch, ProducerId
from klamm.proto.records.batch import parse_header
from klamm.proto.records.transaction_marker import TransactionMarker

if TYPE_CHECKING:
    from harness.fake_broker import FakeCluster, FakePartition


@dataclass
class FakeTransaction:
    """The state of one transactional id. `epoch` is the one that the next request of its producer must have."""

    producer_id: int
    epoch: int = 0
    state: str = "Empty"
    timeout_ms: int = 0
    partitions: dict[tuple[str, int], FakePartition] = field(default_factory=dict)
    offsets: dict[OffsetPlace, StoredOffset] = field(default_factory=dict)


@dataclass(eq=False)
class FakeSession:
    """A call that a producer keeps open. Set `over` to answer it."""

    broker_id: int
    transactional_id: str
    producer_epoch: int
    over: asyncio.Future[ErrorCode]


class FakeTransactions:
    """All transactional ids of the cluster."""

    def __init__(self, cluster: FakeCluster) -> None:
        self.cluster = cluster
        self.coordinator_id = 0
        self.by_id: dict[str, FakeTransaction] = {}
        self.calls: Counter[str] = Counter()
        self.faults: list[GroupFault] = []
        self.sessions: list[FakeSession] = []  # open now
        self.holds_markers = False  # True: transactions stay in a Prepare state until `complete`

    def fault(self, call: str) -> GroupFault | None:
        self.calls[call] += 1
        for fault in self.faults:
            if fault.call == call and fault.times > 0:
                fault.times -= 1
                return fault
        return None

    def is_unstable(self, place: OffsetPlace) -> bool:
        """True if an open transaction has an offset here."""
        return any(place in transaction.offsets for transaction in self.by_id.values())

    # --- what clients ask -----------------------------------------------------------------------------------------

    def init(self, request: pb.InitProducerIdRequest) -> pb.InitProducerIdResponse:
        known = self.by_id.get(request.transactional_id)
        if known is None:
            self.cluster.next_producer_id += 1
            known = self.by_id[request.transactional_id] = FakeTransaction(self.cluster.next_producer_id, -1)
        elif known.state.startswith("Prepare"):
            return pb.InitProducerIdResponse(error_code=ErrorCode.CONCURRENT_TRANSACTIONS)
        elif request.producer_id >= 0 and (request.producer_id, request.producer_epoch) != self._pair(known):
            if (request.producer_id, request.producer_epoch + 1) != self._pair(known):
                return pb.InitProducerIdResponse(error_code=ErrorCode.PRODUCER_FENCED)
            return pb.InitProducerIdResponse(producer_id=known.producer_id, producer_epoch=known.epoch)
        elif known.state == "Ongoing":
            self._prepare(known, commits=False)
            return pb.InitProducerIdResponse(error_code=ErrorCode.CONCURRENT_TRANSACTIONS)
        known.epoch += 1
        known.state = "Empty"
        known.timeout_ms = request.transaction_timeout_ms
        return pb.InitProducerIdResponse(producer_id=known.producer_id, producer_epoch=known.epoch)

    def end(self, request: pb.EndTransactionRequest) -> pb.EndTransactionResponse:
        known = self.by_id.get(request.transactional_id)
        if known is None or known.producer_id != request.producer_id:
            return pb.EndTransactionResponse(error_code=ErrorCode.INVALID_PRODUCER_ID_MAPPING)
        error = self._end(known, request.producer_epoch, request.commits)
        if error is not ErrorCode.NONE:
            return pb.EndTransactionResponse(error_code=error)
        return pb.EndTransactionResponse(producer_id=known.producer_id, producer_epoch=known.epoch)

    def _end(self, known: FakeTransaction, epoch: int, commits: bool) -> ErrorCode:
        result = "Commit" if commits else "Abort"
        if epoch == known.epoch - 1 and known.state.startswith(("Prepare", "Complete")):
            if not known.state.endswith(result):
                return ErrorCode.INVALID_TXN_STATE
            return ErrorCode.NONE if known.state.startswith("Complete") else ErrorCode.CONCURRENT_TRANSACTIONS
        if epoch != known.epoch or known.state.startswith("Prepare"):
            return ErrorCode.PRODUCER_FENCED
        if known.state != "Ongoing" and commits:
            return ErrorCode.INVALID_TXN_STATE
        self._prepare(known, commits=commits)
        return ErrorCode.NONE

    def time_out(self, transactional_id: str) -> None:
        """The coordinator aborts a transaction that has been open for too long."""
        self._prepare(self.by_id[transactional_id], commits=False)

    def add(self, request: pb.ProduceRequest, entry: pb.PartitionProduceRequest, partition: FakePartition) -> ErrorCode:
        """Adds the partition of a batch to the transaction of its producer."""
        header = parse_header(entry.records)
        assert header.is_transactional, "a request with a transactional id has only transactional batches"
        known, error = self._open(request.transactional_id, header.producer_id, header.producer_epoch)
        if known is not None:
            known.partitions[(entry.topic, entry.partition)] = partition
        return error

    def _open(self, transactional_id: str, producer_id: int, epoch: int) -> tuple[FakeTransaction | None, ErrorCode]:
        known = self.by_id.get(transactional_id)
        if known is None or known.producer_id != producer_id:
            return None, ErrorCode.INVALID_PRODUCER_ID_MAPPING
        if known.epoch != epoch:
            return None, ErrorCode.INVALID_PRODUCER_EPOCH
        if known.state.startswith("Prepare"):
            return None, ErrorCode.CONCURRENT_TRANSACTIONS
        known.state = "Ongoing"
        return known, ErrorCode.NONE

    def add_offsets(
        self, request: pb.CommitTransactionOffsetsRequest, offsets: dict[OffsetPlace, StoredOffset]
    ) -> ErrorCode:
        known, error = self._open(request.transactional_id, request.producer_id, request.producer_epoch)
        if known is not None:
            known.offsets |= offsets
        return error

    # --- ends -----------------------------------------------------------------------------------------------------

    def _pair(self, known: FakeTransaction) -> tuple[int, int]:
        return known.producer_id, known.epoch

    def _prepare(self, known: FakeTransaction, *, commits: bool) -> None:
        known.epoch += 1
        known.state = "PrepareCommit" if commits else "PrepareAbort"
        if not self.holds_markers:
            self._complete(known)

    def complete(self) -> None:
        """Writes all markers that were held."""
        for known in self.by_id.values():
            if known.state.startswith("Prepare"):
                self._complete(known)

    def _complete(self, known: FakeTransaction) -> None:
        commits = known.state == "PrepareCommit"
        marker = TransactionMarker(
            ProducerId(known.producer_id), ProducerEpoch(known.epoch), LeaderEpoch(0), commits=commits
        )
        for partition in known.partitions.values():
            partition.append_marker(marker)
        if commits:
            self.cluster.groups.store(known.offsets)
        known.partitions, known.offsets = {}, {}
        known.state = known.state.replace("Prepare", "Complete")


class FakeTransactionCalls:
    """The transaction calls of the fake broker, as a mixin."""

    cluster: FakeCluster
    broker_id: int
    running: asyncio.Event

    async def _transaction_refusal(self, call: str) -> tuple[ErrorCode, bool]:
        """The error to answer with, and whether to carry out the call despite it."""
        await self.running.wait()
        transactions = self.cluster.transactions
        if transactions.coordinator_id != self.broker_id:
            return ErrorCode.NOT_COORDINATOR, False
        fault = transactions.fault(call)
        if fault is None:
            return ErrorCode.NONE, True
        await asyncio.sleep(fault.hold_s)
        return fault.error, fault.carried_out or fault.error is ErrorCode.NONE

    async def InitProducerId(self, request: pb.InitProducerIdRequest, context: Any) -> pb.InitProducerIdResponse:
        if not request.transactional_id:
            await self.running.wait()
            self.cluster.next_producer_id += 1
            return pb.InitProducerIdResponse(producer_id=self.cluster.next_producer_id, producer_epoch=0)
        error, go_on = await self._transaction_refusal("InitProducerId")
        response = self.cluster.transactions.init(request) if go_on else pb.InitProducerIdResponse()
        return pb.InitProducerIdResponse(error_code=error) if error else response

    async def EndTransaction(self, request: pb.EndTransactionRequest, context: Any) -> pb.EndTransactionResponse:
        error, go_on = await self._transaction_refusal("EndTransaction")
        response = self.cluster.transactions.end(request) if go_on else pb.EndTransactionResponse()
        return pb.EndTransactionResponse(error_code=error) if error else response

    async def HoldProducerSession(
        self, heartbeats: AsyncIterator[pb.ProducerHeartbeat], context: Any
    ) -> pb.ProducerSessionResponse:
        first = await anext(heartbeats, None)
        if first is None:
            return pb.ProducerSessionResponse()
        error, _ = await self._transaction_refusal("HoldProducerSession")
        if error is not ErrorCode.NONE:
            return pb.ProducerSessionResponse(error_code=error)
        over = asyncio.get_running_loop().create_future()
        session = FakeSession(self.broker_id, first.transactional_id, first.producer_epoch, over)
        self.cluster.transactions.sessions.append(session)
        try:
            return pb.ProducerSessionResponse(error_code=await over)
        finally:
            self.cluster.transactions.sessions.remove(session)

    async def CommitTransactionOffsets(
        self, request: pb.CommitTransactionOffsetsRequest, context: Any
    ) -> pb.OffsetCommitResponse:
        error, go_on = await self._refusal("CommitTransactionOffsets")
        if go_on:
            refused, offsets = offset_errors(self.cluster.groups, request.offsets)
            error = error or refused or self.cluster.transactions.add_offsets(request, offsets)
        return pb.OffsetCommitResponse(
            partitions=[
                pb.CommittedPartition(
                    topic=entry.topic, partition=entry.partition, error_code=error or self._unknown(entry)
                )
                for entry in request.offsets.offsets
            ]
        )

    async def _refusal(self, call: str) -> tuple[ErrorCode, bool]:
        raise NotImplementedError

    def _unknown(self, entry: pb.OffsetToCommit) -> ErrorCode:
        raise NotImplementedError

    # --- operators --------------------------------------------------------------------------------------------------

    async def ListTransactions(self, request: pb.ListTransactionsRequest, context: Any) -> pb.ListTransactionsResponse:
        await self.running.wait()
        transactions = self.cluster.transactions
        mine = transactions.by_id if transactions.coordinator_id == self.broker_id else {}
        return pb.ListTransactionsResponse(
            transactions=[
                pb.ListedTransaction(transactional_id=name, producer_id=known.producer_id, state=known.state)
                for name, known in mine.items()
                if not request.states or known.state in request.states
                if not request.producer_ids or known.producer_id in request.producer_ids
            ]
        )

    async def DescribeTransactions(
        self, request: pb.DescribeTransactionsRequest, context: Any
    ) -> pb.DescribeTransactionsResponse:
        error, _ = await self._transaction_refusal("DescribeTransactions")
        response = pb.DescribeTransactionsResponse()
        for name in request.transactional_ids:
            known = self.cluster.transactions.by_id.get(name)
            if error or known is None:
                code = error or ErrorCode.TRANSACTIONAL_ID_NOT_FOUND
                response.transactions.append(pb.DescribedTransaction(transactional_id=name, error_code=code))
                continue
            response.transactions.append(
                pb.DescribedTransaction(
                    transactional_id=name,
                    state=known.state,
                    timeout_ms=known.timeout_ms,
                    start_time_ms=1_700_000_000_000 if known.state == "Ongoing" else -1,
                    producer_id=known.producer_id,
                    producer_epoch=known.epoch,
                    partitions=[
                        cmd.TopicPartitionReference(topic=topic, partition=number) for topic, number in known.partitions
                    ],
                    client_id="billing",
                    client_host="/127.0.0.1",
                )
            )
        return response

    async def DescribeProducers(
        self, request: pb.DescribeProducersRequest, context: Any
    ) -> pb.DescribeProducersResponse:
        await self.running.wait()
        wanted = {(entry.topic, entry.partition) for entry in request.partitions}
        response = pb.DescribeProducersResponse()
        for name, (_, partitions) in self.cluster.topics.items():
            for partition in partitions:
                if partition.leader != self.broker_id or (wanted and (name, partition.partition) not in wanted):
                    continue
                if wanted or partition.open_transactions:
                    response.partitions.append(_described_producers(partition, open_only=not wanted))
        return response

    async def AbortTransaction(self, request: pb.AbortTransactionRequest, context: Any) -> pb.AbortTransactionResponse:
        await self.running.wait()
        partition = self.cluster.partition(request.partition.topic, request.partition.partition)
        if partition.leader != self.broker_id:
            return pb.AbortTransactionResponse(error_code=ErrorCode.NOT_LEADER_OR_FOLLOWER)
        marker = TransactionMarker(
            ProducerId(request.producer_id), ProducerEpoch(request.producer_epoch), LeaderEpoch(0), commits=False
        )
        partition.append_marker(marker)
        return pb.AbortTransactionResponse()


def _described_producers(partition: FakePartition, *, open_only: bool) -> pb.PartitionProducers:
    return pb.PartitionProducers(
        topic=partition.topic,
        partition=partition.partition,
        last_stable_offset=partition.last_stable_offset,
        high_watermark=partition.end_offset,
        producers=[
            pb.ActiveProducer(
                producer_id=producer_id,
                producer_epoch=entry.epoch,
                last_timestamp_ms=1_700_000_000_000,
                transaction_start_offset=partition.open_transactions.get(producer_id, -1),
            )
            for producer_id, entry in partition.producers.items()
            if not open_only or producer_id in partition.open_transactions
        ],
    )
