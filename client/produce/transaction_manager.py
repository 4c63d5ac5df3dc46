"""The transactions of one producer: which one is open, what may be sent, and how it ends (KIP-98, KIP-890).

    from        to          when
    NEW         READY       the coordinator has assigned a producer id and epoch, and ended what an earlier process left
    READY       OPEN        begin
    OPEN        COMMITTING  commit: nothing more is accepted, and the rest is sent
    OPEN        ABORTING    abort: what was not sent is dropped
    COMMITTING  ABORTING    abort, after a commit that has failed or has no answer
    COMMITTING  READY       the coordinator has answered, and assigned the next epoch
    ABORTING    READY       the same
    any         FENCED      another producer has taken over the transactional id

If a record cannot be written, the transaction can only be aborted. With the protocol of KIP-890, each transaction has
its own producer epoch. A batch or a request of an earlier transaction that arrives late is therefore refused, and an
abort does not have to wait for anything. The first InitProducerId has no epoch yet, and several commits of offsets can
have the same one, so these requests are numbered.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from enum import Enum, auto
from typing import Any, Final

from ...proto import broker_pb2 as pb
from ...proto.errors import (
    ErrorCode,
    IllegalStateError,
    InvalidProducerEpochError,
    InvalidProducerIdMappingError,
    InvalidTxnStateError,
    KafkaError,
    KafkaTimeoutError,
    ProducerFencedError,
    TransactionAbortableError,
    TransactionAbortedError,
    UnknownTopicOrPartitionError,
    error_for,
)
from ...proto.identifiers import NONE_ID, TopicPartition
from ..network.cluster_client import ClusterClient
from ..network.coordinator import CoordinatorClient
from ..network.deleted_topics import DeletedTopics
from ..results.ledger import Ledger
from ..results.watch import Pending, ResultWatch, WatchedTransaction
from .config import ProducerConfig
from .producer_session import ProducerSession

logger = logging.getLogger(__name__)

_GRACE_MS: Final = 500
"""A request may time out before the whole call does, because its error tells the reason."""
_NOT_OPEN: Final = "no transaction is open; use `with producer.transaction():`, or call begin_transaction() first"
_FENCED: Final = (ProducerFencedError, InvalidProducerEpochError)
"""Answers of the coordinator: another producer uses the transactional id."""
_ENDED: Final = (
    InvalidProducerEpochError,
    ProducerFencedError,
    InvalidTxnStateError,
    InvalidProducerIdMappingError,
    TransactionAbortableError,
)
"""Errors for records and offsets that can mean a timeout or another producer. The response to an abort tells which."""


class State(Enum):
    """See the table at the top of this file."""

    NEW = auto()
    READY = auto()
    OPEN = auto()
    COMMITTING = auto()
    ABORTING = auto()
    FENCED = auto()


class TransactionManager:
    """Runs on the producer's event loop. `refusal` can be called from any thread."""

    def __init__(
        self,
        config: ProducerConfig,
        cluster: ClusterClient,
        ledger: Ledger,
        *,
        accept: Callable[[bool], None],
        flush: Callable[[], Awaitable[None]],
        drop: Callable[[KafkaError], None],
        is_supervised: Callable[[], bool],
    ) -> None:
        """Creates a manager that has no producer id yet.

        `accept` says whether the producer accepts records, `flush` waits until all of them are written or have failed,
        and `drop` makes the unfinished ones fail. For `is_supervised`, see `ProducerCore`.
        """
        assert config.transactional_id is not None
        self.transactional_id = config.transactional_id
        self.producer_id = NONE_ID
        self.producer_epoch = NONE_ID
        self.state = State.NEW
        self.maybe_committed = False  # the coordinator may have been asked to commit, and has not answered
        self._config = config
        self._ledger = ledger
        self._accept = accept
        self._flush = flush
        self._drop = drop
        self._is_supervised = is_supervised
        self.watched: WatchedTransaction | None = None  # the open transaction, if automatic commits wait for it
        self._coordinator = CoordinatorClient(cluster, config.transactional_id, is_transactional=True)
        self._session = ProducerSession(self._coordinator, self._heartbeat, cluster.random)
        self._groups: dict[str, CoordinatorClient] = {}
        self._cluster = cluster
        self._error: KafkaError | None = None  # why the open transaction can only be aborted
        self._reached_brokers = False  # something of the transaction may have been written
        self._turn = asyncio.Lock()  # one operation at a time
        self._deadline_ms = 0  # of the current one
        self._waiting: set[asyncio.Timeout] = set()
        self._closed = False
        self._sender_id = cluster.random.getrandbits(64)
        self._attempts = 0

    # --- for the producer -----------------------------------------------------------------------------------------

    def refusal(self) -> KafkaError:
        """Returns why no record is accepted."""
        if self.state is State.FENCED:
            return self._fenced_error()
        if self._error is not None:
            return self._abortable_error()
        if self.state is State.COMMITTING:
            return IllegalStateError(
                "commit_transaction() has not ended the transaction yet; call it again, or abort_transaction()"
            )
        return IllegalStateError(_NOT_OPEN)

    def refusal_behind(self, failure: BaseException) -> KafkaError | None:
        """Returns why the open transaction cannot be committed, if `failure` is only a consequence of that, or None."""
        return self._abortable_error() if self._error is not None and isinstance(failure, _ENDED) else None

    @property
    def has_open(self) -> bool:
        """True if there is a transaction to end. It may have ended already, if `maybe_committed` is true."""
        return self.state in (State.OPEN, State.COMMITTING, State.ABORTING)

    @property
    def has_failed(self) -> bool:
        """True if the open transaction can only be aborted, so that sending the rest is useless."""
        return self._error is not None

    @property
    def failure(self) -> KafkaError | None:
        """The reason why the open transaction can only be aborted, if there is one."""
        return self._error

    def pending_results(self, watch: ResultWatch) -> Pending | None:
        """Returns the test for the end of the open transaction. It can be called from any thread."""
        watched = self.watched
        return None if watched is None or watch not in watched.watches else lambda: self.watched is watched

    def discard_results(self, reason: str) -> None:
        """Stops automatic commits, because the open transaction is about to be aborted without an exception."""
        if self.watched is not None:
            self.watched.discarded(reason)

    def _end_watch_after_failure(self) -> None:
        if self.watched is not None:
            self.watched.failed()
        self.watched = None

    def sends(self) -> tuple[int, int]:
        """Notes that a batch is about to be sent. Returns its producer id and epoch."""
        self._reached_brokers = True
        return self.producer_id, self.producer_epoch

    def failed(self, error: KafkaError) -> None:
        """Notes that a record of the transaction was not written, or may not have been."""
        if self._error is None and self.state in (State.OPEN, State.COMMITTING):
            if isinstance(error, _ENDED):
                error = self._ended_error()
            logger.warning("transaction_failed transactional_id=%s error=%s", self.transactional_id, error)
            self._error = error
            # The caller holds the lock of the accumulator.
            asyncio.get_running_loop().call_soon(self._drop_the_rest, self.producer_epoch, error)

    def give_up(self, error: KafkaError) -> KafkaError:
        """Prevents the commit of the open transaction. Returns the error to raise, whose cause says why."""
        self.failed(error)
        return self.refusal()

    def abandon(self) -> None:
        """Abandons a transaction whose caller was interrupted and will not end it.

        The next one aborts it first, unless it was committed.
        """
        if self.has_open:
            self.state = State.ABORTING
            self._end_watch_after_failure()
            self._accept(False)
            self._drop(TransactionAbortedError("the transaction was aborted"))
            if not self._closed:
                self._ledger.dismiss()  # the program does not want these records any more

    def _drop_the_rest(self, producer_epoch: int, error: KafkaError) -> None:
        if self._error is not None and self.producer_epoch == producer_epoch:
            self._accept(False)
            self._drop(TransactionAbortedError(f"another record of the transaction failed: {error}"))

    # --- operations -----------------------------------------------------------------------------------------------

    async def initialize(self) -> None:
        """Gets a producer id and epoch. Transactions that an earlier process with this transactional id has left are
        ended first. After the first success, this does nothing.
        """
        async with self._operation("init_transactions"):
            if self.state is State.NEW:
                await self._initialize()

    async def begin(self, *, has_consumer: bool = False) -> None:
        """Begins a transaction. If the last one has no known end, it is aborted first, unless it was committed.

        `has_consumer`: it commits the offsets of its input itself, so other consumers need not watch it.
        """
        async with self._operation("begin_transaction"):
            if self.state is State.OPEN:
                raise IllegalStateError(
                    "a transaction is open; commit or abort it before you begin the next one (threads that write "
                    "transactions at the same time need a producer each)"
                )
            if self.state is State.NEW:
                await self._initialize()
            elif self.state is not State.READY:
                await self._abort()
            self.state = State.OPEN
            self.watched = None if has_consumer or self._is_supervised() else WatchedTransaction(self._ledger)
            self._accept(True)

    async def commit(self) -> None:
        """Commits, once all records are written.

        :raises TransactionAbortableError: a record was not written, or the coordinator has aborted the transaction
        :raises KafkaTimeoutError: `maybe_committed` tells whether the outcome is unknown; the call can be repeated
        """
        async with self._operation("commit_transaction"):
            self._check_open()
            self.state = State.COMMITTING
            self._accept(False)
            if not self.maybe_committed:
                await self._flush()
                if self._error is not None:
                    raise self._abortable_error()
            if self._reached_brokers:
                await self._commit()
            self._ready()

    async def abort(self) -> bool:
        """Aborts. Returns False if an earlier call had committed the transaction, which only shows now."""
        async with self._operation("abort_transaction"):
            if self.state in (State.NEW, State.READY):
                raise IllegalStateError(_NOT_OPEN)
            return await self._abort()

    async def send_offsets(self, request: pb.OffsetCommitRequest) -> None:
        """Commits offsets of a consumer group as a part of the transaction.

        :raises TransactionAbortableError: they were refused, for example because the group has rebalanced, or a
            topic was deleted
        """
        async with self._operation("send_offsets_to_transaction"):
            self._check_open()
            if self.state is not State.OPEN:
                raise self.refusal()
            group_id = request.group_id
            if group_id not in self._groups:
                self._groups[group_id] = CoordinatorClient(self._cluster, group_id)
            self._reached_brokers = True
            coordinator = self._groups[group_id]
            deleted = DeletedTopics(self._cluster, request, is_reader=False)
            try:
                lost = await coordinator.retrying(
                    "commit", lambda: self._try_send_offsets(coordinator, request, deleted), self._remaining_ms()
                )
                if lost:
                    # The rest cannot be committed without these offsets. The coordinator may not have checked the
                    # membership, so another member may have committed results for the same records.
                    raise UnknownTopicOrPartitionError(f"the topic of {min(lost)} was deleted, or created again")
            except KafkaTimeoutError:
                raise
            except KafkaError as error:
                refusal = self.give_up(error)
                raise refusal from refusal.__cause__

    async def close(self, timeout_ms: float) -> None:
        """Ends all calls, and aborts an open transaction if that is possible in time. Otherwise the coordinator aborts
        it some seconds later.
        """
        self._closed = True
        if self.state is State.OPEN and self._error is None:
            self.discard_results("a producer was closed with an open transaction")
        self._end_watch_after_failure()
        now_s = asyncio.get_running_loop().time()
        for scope in self._waiting:
            if not scope.expired():
                scope.reschedule(now_s)
        if self.has_open and not self.maybe_committed:
            if self.state is State.OPEN:
                logger.warning("transaction_aborted_by_close transactional_id=%s", self.transactional_id)
            try:
                async with asyncio.timeout(timeout_ms / 1000), self._turn:
                    self._deadline_ms = self._cluster.clock.monotonic_ms() + int(timeout_ms) + _GRACE_MS
                    await self._abort()
            except (KafkaError, TimeoutError) as error:
                logger.warning("transaction_left_open transactional_id=%s error=%r", self.transactional_id, error)
        await self._session.close()
        await asyncio.gather(self._coordinator.close(), *(group.close() for group in self._groups.values()))

    # --- steps ----------------------------------------------------------------------------------------------------

    @asynccontextmanager
    async def _operation(self, name: str) -> AsyncIterator[None]:
        """Limits an operation to `max_block_ms`, and lets operations take turns."""
        if self._closed:
            raise IllegalStateError("the producer is closed; create a new one")
        limit_ms = self._config.max_block_ms
        deadline_ms = self._cluster.clock.monotonic_ms() + limit_ms
        scope = asyncio.timeout((limit_ms + _GRACE_MS) / 1000)
        self._waiting.add(scope)
        try:
            async with scope, self._turn:
                if self.state is State.FENCED:
                    raise self._fenced_error()
                self._deadline_ms = deadline_ms
                yield
        except (TimeoutError, KafkaTimeoutError) as error:
            if self._closed:
                raise IllegalStateError(f"{name}: the producer was closed before the call had ended") from None
            reason = f" ({error})" if str(error) else ""
            outcome = "the transaction may or may not have been committed; " if self.maybe_committed else ""
            raise KafkaTimeoutError(
                f"{name}: not done within max_block_ms={limit_ms}{reason}; {outcome}the call can be repeated"
            ) from None
        finally:
            self._waiting.discard(scope)

    def _remaining_ms(self) -> int:
        return max(0, self._deadline_ms - self._cluster.clock.monotonic_ms())

    def _check_open(self) -> None:
        if self._error is not None:
            raise self._abortable_error()
        if self.state is State.ABORTING:
            raise IllegalStateError("the transaction is being aborted; call abort_transaction() again")
        if self.state not in (State.OPEN, State.COMMITTING):
            raise IllegalStateError(_NOT_OPEN)

    async def _initialize(self) -> None:
        await self._ask("initialization", "InitProducerId", self._init_request)
        self._session.begin()
        self._ready()

    def _init_request(self) -> pb.InitProducerIdRequest:
        return pb.InitProducerIdRequest(
            producer_id=self.producer_id,
            producer_epoch=self.producer_epoch,
            transactional_id=self.transactional_id,
            transaction_timeout_ms=self._config.transaction_timeout_ms,
            attempt=self._next_attempt(),
        )

    def _next_attempt(self) -> pb.Attempt:
        self._attempts += 1
        return pb.Attempt(sender_id=self._sender_id, number=self._attempts)

    def _heartbeat(self) -> pb.ProducerHeartbeat:
        return pb.ProducerHeartbeat(
            transactional_id=self.transactional_id, producer_id=self.producer_id, producer_epoch=self.producer_epoch
        )

    async def _commit(self) -> None:
        self.maybe_committed = True
        try:
            await self._end(commits=True)
        except ProducerFencedError:
            raise
        except _ENDED:
            self.maybe_committed = False
            self._error = self._ended_error()
            raise self._abortable_error() from self._error

    async def _abort(self) -> bool:
        self.abandon()
        is_committed = False
        if self._reached_brokers:
            try:
                await self._end(commits=False)
            except InvalidTxnStateError:
                if self.maybe_committed:
                    await self._end(commits=True)  # it was, and the repeated request gets the same answer
                    is_committed = True
                else:
                    await self._initialize()
            except InvalidProducerIdMappingError:
                await self._initialize()  # the coordinator has forgotten the id, or another producer has taken it over
        self._ready()
        return not is_committed

    async def _end(self, *, commits: bool) -> None:
        request = pb.EndTransactionRequest(
            transactional_id=self.transactional_id,
            producer_id=self.producer_id,
            producer_epoch=self.producer_epoch,
            commits=commits,
        )
        await self._ask("commit" if commits else "abort", "EndTransaction", lambda: request)

    async def _ask(self, what: str, name: str, make_request: Callable[[], Any]) -> None:
        """Sends a request until it is answered, and takes over the producer id and epoch in the response."""

        async def attempt() -> Any:
            response = await self._coordinator.call(name, make_request())
            if response.error_code:
                code = ErrorCode.of(response.error_code)
                raise error_for(code, response.error_message or code.message)
            return response

        try:
            response = await self._coordinator.retrying(what, attempt, self._remaining_ms())
        except _FENCED:
            self.state = State.FENCED
            self._end_watch_after_failure()
            self._ledger.dismiss()  # this error tells the program
            self._accept(False)
            raise self._fenced_error() from None
        self.producer_id, self.producer_epoch = response.producer_id, response.producer_epoch

    async def _try_send_offsets(
        self, coordinator: CoordinatorClient, request: pb.OffsetCommitRequest, deleted: DeletedTopics
    ) -> set[TopicPartition]:
        """Returns the partitions whose offsets can never be committed, because their topic is gone."""
        response: pb.OffsetCommitResponse = await coordinator.call(
            "CommitTransactionOffsets",
            pb.CommitTransactionOffsetsRequest(
                transactional_id=self.transactional_id,
                producer_id=self.producer_id,
                producer_epoch=self.producer_epoch,
                offsets=request,
                attempt=self._next_attempt(),
            ),
        )
        if lost := await deleted.partitions_in(response):
            return lost
        retriable: KafkaError | None = None
        for entry in response.partitions:
            code = ErrorCode.of(entry.error_code)
            if code is not ErrorCode.NONE:
                what = f"the offset of {entry.topic}-{entry.partition} for group {request.group_id!r}"
                error = error_for(code, f"{what} was refused: {entry.error_message or code.message}")
                if not code.retriable:
                    raise error
                retriable = error
        if retriable is not None:
            raise retriable
        return set()

    def _ready(self) -> None:
        self.state = State.READY
        self.watched = None
        self.maybe_committed = self._reached_brokers = False
        self._error = None

    def _abortable_error(self) -> TransactionAbortableError:
        self._ledger.dismiss()  # this error tells the program
        error = TransactionAbortableError(
            f"the transaction cannot be committed: {self._error}; abort it, then send its records again"
        )
        error.__cause__ = self._error
        return error

    def _ended_error(self) -> KafkaError:
        return TransactionAbortableError(
            "its coordinator has ended it, because it was open for longer than "
            f"transaction_timeout_ms={self._config.transaction_timeout_ms}, because the connection to this client was "
            "broken for some seconds, or because another producer has taken over"
        )

    def _fenced_error(self) -> ProducerFencedError:
        return ProducerFencedError(
            f"another producer with transactional_id={self.transactional_id!r} has taken over, or the cluster was "
            "restored from its bucket; close this producer"
        )
