"""Transactions as programs use them: records that a producer sends, and offsets of the consumers that it reads from.

`produce/transaction_manager.py` has the states of a producer's transaction. This module adds the consumers. After an
aborted transaction they read again what was not committed, and after a committed one they continue.
"""

from __future__ import annotations  # noqa: TID251 - `inspect.signature` would miss the types that are imported late

import asyncio
import logging
from contextlib import nullcontext
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Final
from weakref import ReferenceType, WeakSet

from ..proto.errors import (
    ArgumentTypeError,
    CommitFailedError,
    ErrorCode,
    GroupAuthorizationFailedError,
    IllegalArgumentError,
    IllegalStateError,
    InvalidTxnStateError,
    KafkaError,
    KafkaTimeoutError,
    ProducerFencedError,
    TopicAuthorizationFailedError,
    TransactionAbortableError,
    TransactionAbortedError,
    TransactionalIdAuthorizationFailedError,
)
from .consume.group.offset_messages import Offsets, commit_request, offsets_given
from .consume.group.transactional_reads import MemberMetadata, TransactionalReads
from .network.closing import outside_cancel_scopes
from .network.loop_thread import LoopThread
from .produce.transaction_manager import State, TransactionManager
from .structs import ConsumerGroupMetadata, GivenOffsets

if TYPE_CHECKING:
    from .consume.consumer_base import ConsumerBase

logger = logging.getLogger(__name__)

_NOT_A_MEMBER: Final = frozenset(
    {
        ErrorCode.ILLEGAL_GENERATION,
        ErrorCode.UNKNOWN_MEMBER_ID,
        ErrorCode.REBALANCE_IN_PROGRESS,
        ErrorCode.FENCED_INSTANCE_ID,
        ErrorCode.STALE_MEMBER_EPOCH,
        ErrorCode.FENCED_MEMBER_EPOCH,
        ErrorCode.INCONSISTENT_CLUSTER_ID,  # the consumer had its partitions in a cluster that was replaced
    }
)
_MISSING_PERMISSION: Final = (
    GroupAuthorizationFailedError,
    TopicAuthorizationFailedError,
    TransactionalIdAuthorizationFailedError,
)


class Transactions:
    """The transactions of one producer, on its event loop."""

    def __init__(self, manager: TransactionManager | None) -> None:
        self._manager = manager
        self._reads: TransactionalReads | None = None  # the consumer whose offsets the open transaction commits itself
        self._sent: list[tuple[TransactionalReads, Offsets]] = []  # the offsets in the open transaction, by consumer
        # Consumers whose offsets were ever in a transaction. An abort takes all of them back, because a transaction can
        # fail before it has their offsets.
        self._known: WeakSet[TransactionalReads] = WeakSet()
        self._was_committed = False  # the last transaction
        self._block: ReferenceType[object] | None = None  # the `with` block that the last transaction belongs to

    @property
    def manager(self) -> TransactionManager:
        """Returns the manager of the producer's transactions.

        :raises IllegalStateError: the producer has no transactions
        """
        if self._manager is None:
            raise IllegalStateError("the producer needs a transactional_id to use transactions")
        return self._manager

    async def initialize(self) -> None:
        """Gets a producer id, which `begin` does, too."""
        await self.manager.initialize()

    async def try_to_initialize(self) -> None:
        """Gets a producer id if the producer has transactions. A failure is only logged, since `begin` tries again."""
        if self._manager is None:
            return
        try:
            await self._manager.initialize()
        except KafkaError as error:
            logger.warning(
                "init_transactions_failed transactional_id=%s error=%s", self._manager.transactional_id, error
            )

    async def begin(self, reads: TransactionalReads | None = None, block: object = None) -> None:
        """Begins a transaction, which will also commit the offsets of this consumer. `block` is the `with` block that
        will end it.
        """
        if reads is not None:
            await self._take_over(reads)
        await self.manager.begin(has_consumer=reads is not None)
        if reads is not None:
            reads.begin()
        self._reads = reads
        if block is None:
            self._block = None
        else:
            self._block = ReferenceType(block, partial(self._block_is_gone, asyncio.get_running_loop()))
        self._sent = []
        self._was_committed = False

    async def _take_over(self, reads: TransactionalReads) -> None:
        await reads.take_over_commits()
        self._known.add(reads)

    def _block_is_gone(self, loop: asyncio.AbstractEventLoop, block: ReferenceType[object]) -> None:
        """Abandons the transaction of a `with` block that was freed before it called `end`.

        Ctrl-C can strike just before the first line of `__exit__`, where no code can catch it. Called in any thread.
        """
        if self._block is block and self.manager.state is State.OPEN:
            loop.call_soon_threadsafe(self._abandon, block)

    def interrupted(self, block: object) -> None:
        """Abandons the block's transaction, which must not stay open after Ctrl-C has interrupted its start or end."""
        if self._block is not None and self._block() is block:
            self._abandon(self._block)

    def _abandon(self, block: ReferenceType[object]) -> None:
        manager = self.manager
        if self._block is block and manager.has_open:
            manager.abandon()
            if manager.maybe_committed:
                self._await_committed()
            else:
                self._undo()

    async def send_offsets(self, offsets: GivenOffsets, group_metadata: ConsumerGroupMetadata | str) -> None:
        """Adds these offsets to the open transaction."""
        manager = self.manager
        given = offsets_given(offsets)
        member = ConsumerGroupMetadata(group_metadata) if isinstance(group_metadata, str) else group_metadata
        if not isinstance(member, ConsumerGroupMetadata) or not member.group_id:
            raise IllegalArgumentError(
                "send_offsets_to_transaction: group_metadata must be consumer.group_metadata() of a consumer with a "
                f"group_id, not {group_metadata!r}"
            )
        reads = member.reads if isinstance(member, MemberMetadata) else None
        if reads is not None:
            await self._take_over(reads)
            given = reads.with_origins(given)
        if given or not manager.has_open:
            await self._send_offsets(given, member, reads)

    async def commit(self) -> None:
        """Commits the open transaction. See `TransactionManager.commit` for the errors."""
        manager = self.manager
        try:
            if self._reads is not None and manager.state is State.OPEN and not manager.has_failed:
                await self._send_reads(self._reads)
            await manager.commit()
        except BaseException:
            if manager.maybe_committed or (self._sent and not manager.has_failed):
                # The call may be repeated, or the next transaction begins instead. Until then, nobody knows whether the
                # records were processed.
                self._await_committed()
            elif manager.has_failed:
                self._undo()  # already now, because the next transaction can begin without an abort
            raise
        self._note_committed()

    async def abort(self) -> None:
        """Aborts the open transaction.

        :raises InvalidTxnStateError: it had been committed, by a call of `commit` that timed out
        """
        self.manager.discard_results("the program has called abort_transaction()")
        if not await self._abort():
            raise InvalidTxnStateError("the transaction had been committed, and was not aborted; begin the next one")

    async def end(self, failure: BaseException | None) -> bool:
        """Ends the transaction of a `with` block. `failure` is the exception that the block ends with. Returns True if
        the transaction was committed.

        :raises TransactionAbortedError: it was aborted, and the block can be repeated
        :raises ProducerFencedError: another producer has taken over
        :raises KafkaTimeoutError: the brokers do not answer
        """
        manager = self.manager
        block = None if self._block is None else self._block()
        # From now on without a callback. Python ignores exceptions in one, and would ignore Ctrl-C there.
        self._block = None if block is None else ReferenceType(block)
        if not manager.has_open:
            return self._was_committed  # the block has ended it itself
        if failure is None:
            try:
                await self.commit()
                return True
            except ProducerFencedError:
                raise
            except KafkaError as error:
                failure = error
                if await self._is_committed_after_all(error):
                    return True
            except BaseException:  # Ctrl-C, or the task was cancelled, so the commit will not be repeated
                manager.abandon()
                if not manager.maybe_committed:
                    self._undo()
                raise
            if self._reads is not None and is_rebalance(failure):
                # The records belong to other members now, or the next poll returns them again.
                logger.warning("transaction_repeated transactional_id=%s why=%s", manager.transactional_id, failure)
                return False
            raise _aborted(failure)
        refusal = manager.refusal_behind(failure)
        try:
            await self._abort()
        except KafkaError as error:
            logger.warning("abort_failed transactional_id=%s error=%s", manager.transactional_id, error)
            if refusal is not None:
                raise
        if refusal is not None:  # the block has noticed it before its end, and must say the same as a commit would
            raise _aborted(refusal)
        return False

    # --- steps ----------------------------------------------------------------------------------------------------

    async def _is_committed_after_all(self, error: KafkaError) -> bool:
        """Aborts after a failed commit. Returns True if that shows that the commit had succeeded."""
        try:
            return not await self._abort()
        except ProducerFencedError:
            raise
        except KafkaError:
            raise error from None

    async def _abort(self) -> bool:
        manager = self.manager
        if not manager.has_open:
            return await manager.abort()  # raises the right error
        try:
            is_aborted = await manager.abort()
        except BaseException:
            # If nobody has asked for a commit, the transaction is lost in any case.
            if manager.maybe_committed:
                self._await_committed()
            else:
                self._undo()
            raise
        if is_aborted:
            self._undo()
        else:
            self._note_committed()
        return is_aborted

    async def _send_reads(self, reads: TransactionalReads) -> None:
        try:
            offsets = reads.uncommitted()
            member = reads.group_metadata() if offsets else None
        except CommitFailedError as error:
            refusal = self.manager.give_up(error)
            raise refusal from refusal.__cause__
        if member is not None:
            await self._send_offsets(offsets, member, reads)

    async def _send_offsets(
        self, offsets: Offsets, member: ConsumerGroupMetadata, reads: TransactionalReads | None
    ) -> None:
        try:
            await self.manager.send_offsets(commit_request(member, offsets))
        except TransactionAbortableError as error:
            if reads is not None and is_rebalance(error) and isinstance(error.__cause__, KafkaError):
                reads.refused(member, error.__cause__.error_code)
            raise
        if reads is not None:
            self._sent.append((reads, offsets))

    def _note_committed(self) -> None:
        if self._reads is not None:
            self._reads.committed({})
        for reads, offsets in self._sent:
            reads.committed(offsets)
        self._sent = []
        self._was_committed = True

    def _undo(self) -> None:
        self._sent = []
        for reads in self._open_reads():
            reads.undo()

    def _await_committed(self) -> None:
        for reads in self._open_reads():
            sent: Offsets = {}
            for sender, offsets in self._sent:
                if sender is reads:
                    sent = {**sent, **offsets}
            reads.await_committed(sent)

    def _open_reads(self) -> list[TransactionalReads]:
        return [reads for reads in self._known if not reads.closed]


def _aborted(failure: BaseException) -> BaseException:
    """Returns the error for a block whose transaction has failed for this reason, and is aborted now."""
    cause = failure.__cause__ or failure
    if isinstance(cause, _MISSING_PERMISSION):  # to repeat the block would not help
        return cause
    # The message of a time-out says that the outcome is unknown. The abort has settled it.
    why = "the brokers did not answer in time" if isinstance(failure, KafkaTimeoutError) else cause
    error = TransactionAbortedError(f"the transaction was aborted: {why}; send its records again")
    error.__cause__ = cause
    return error


def is_rebalance(error: BaseException) -> bool:
    """Returns True if a transaction has failed because its consumer no longer owns the partitions."""
    cause = error.__cause__
    return isinstance(cause, CommitFailedError) or (isinstance(cause, KafkaError) and cause.error_code in _NOT_A_MEMBER)


class TransactionBlock:
    """The transaction of a `with` block. `committed` is known when the block has ended."""

    def __init__(self, transactions: Transactions, consumer: ConsumerBase | None) -> None:
        self.committed = False
        self._transactions = transactions
        self._reads = None if consumer is None else _reads_of(consumer)


class BlockingTransactionBlock(TransactionBlock):
    """For `with`."""

    def __init__(self, transactions: Transactions, consumer: ConsumerBase | None, thread: LoopThread) -> None:
        super().__init__(transactions, consumer)
        self._thread = thread

    def __enter__(self) -> TransactionBlock:
        try:
            self._thread.run(self._transactions.begin(self._reads, self))
        except BaseException as error:
            self._interrupted(error)
            raise
        return self

    def __exit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        try:
            self.committed = self._thread.run(self._transactions.end(exc))
        except BaseException as error:
            self._interrupted(error)
            raise

    def _interrupted(self, error: BaseException) -> None:
        if not isinstance(error, KafkaError):  # Ctrl-C, perhaps before the call had an effect
            self._thread.loop.call_soon_threadsafe(self._transactions.interrupted, self)


class AsyncTransactionBlock(TransactionBlock):
    """For `async with`."""

    async def __aenter__(self) -> TransactionBlock:
        await self._transactions.begin(self._reads)
        return self

    async def __aexit__(
        self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None
    ) -> None:
        with nullcontext() if exc is None else outside_cancel_scopes():  # a timeout of anyio may end a commit
            self.committed = await self._transactions.end(exc)


def _reads_of(consumer: ConsumerBase) -> TransactionalReads:
    if not hasattr(consumer, "transactional_reads"):
        raise ArgumentTypeError(f"transaction: {consumer!r} is not a consumer of this client")
    return consumer.transactional_reads()


def _one_group(group_metadata: ConsumerGroupMetadata | str | None, group_id: str | None) -> ConsumerGroupMetadata | str:
    if group_id is None and group_metadata is not None:
        return group_metadata
    if group_metadata is None and group_id is not None:
        return group_id
    raise IllegalArgumentError("send_offsets_to_transaction: pass either consumer.group_metadata() or a group_id")


class TransactionMethods:
    """The methods of `Producer` for transactions. Those with kafka-python's names do the same as there.

    Each waits for up to `max_block_ms`. The errors say what to do:

    * KafkaTimeoutError: call the method again.
    * TransactionAbortableError: call `abort_transaction`, and send the records again in the next transaction.
    * ProducerFencedError: stop. Another producer with this `transactional_id` has taken over.
    """

    _thread: LoopThread
    _transactions: Transactions

    def transaction(self, consumer: ConsumerBase | None = None) -> BlockingTransactionBlock:
        """Sends everything in a `with` block in one transaction. It is committed at the end of the block, or aborted if
        the block raises an exception.

            while True:
                with producer.transaction(consumer):
                    for records in consumer.poll(1000).values():
                        for record in records:
                            producer.send("invoices", invoice_for(record.value))

        With a consumer, the transaction also commits how far it has read, and the consumer no longer commits anything
        itself. If the transaction is aborted, the consumer goes back and reads the same records again. If the reason is
        a rebalance of the consumer's group, the block ends without an error, because the loop has to do nothing else.

        Example:

            from klamm.client import Producer

            with Producer(transactional_id="shop-1") as producer:
                producer.init_transactions()
                with producer.transaction():
                    producer.send("orders", b"tea")
                    producer.send("orders", b"milk")

        :param consumer: the consumer whose records the block processes, if any. It needs a `group_id`.
        :return: a context manager. After the block, its `committed` says whether the transaction was committed.
        :raises TransactionAbortedError: the transaction was aborted, and the block can be repeated
        :raises ProducerFencedError: another producer with this `transactional_id` has taken over; stop
        :raises KafkaTimeoutError: the brokers do not answer
        :raises IllegalStateError: the producer has no `transactional_id`, a transaction is open already, or the
            consumer has no `group_id`
        """
        return BlockingTransactionBlock(self._transactions, consumer, self._thread)

    def init_transactions(self) -> None:
        """Ends transactions that an earlier process with this `transactional_id` has left. The first
        `begin_transaction` does this, too.

        :raises IllegalStateError: the producer has no `transactional_id`, or is closed
        :raises KafkaTimeoutError: it was not done within `max_block_ms`; call it again
        :raises ProducerFencedError: another producer with this `transactional_id` has taken over; stop
        """
        self._thread.run(self._transactions.initialize())

    def begin_transaction(self) -> None:
        """Begins a transaction. Without one, `send` raises an IllegalStateError.

        :raises IllegalStateError: the producer has no `transactional_id`, or a transaction is open already
        :raises KafkaTimeoutError: it was not done within `max_block_ms`; call it again
        :raises ProducerFencedError: another producer with this `transactional_id` has taken over; stop
        """
        self._thread.run(self._transactions.begin())

    def send_offsets_to_transaction(
        self,
        offsets: GivenOffsets,
        group_metadata: ConsumerGroupMetadata | str | None = None,
        *,
        group_id: str | None = None,
    ) -> None:
        """Adds a consumer's offsets to the open transaction, so that they are committed together with its records.

        :param offsets: for each partition, the offset of the next record to read, as a number or an `OffsetAndMetadata`
        :param group_metadata: the result of `consumer.group_metadata()`. If the transaction is aborted, that consumer
            goes back to its last commit.
        :param group_id: the name of the group, in place of `group_metadata`, as in aiokafka. The brokers then cannot
            refuse the offsets of a consumer that has lost its partitions, and you must move the consumer back yourself
            after an abort.
        :raises TransactionAbortableError: the transaction has failed, for example after a rebalance; abort it
        :raises IllegalStateError: no transaction is open
        :raises IllegalArgumentError: an offset is not valid, or both `group_metadata` and `group_id` are given, or
            neither
        :raises KafkaTimeoutError: it was not done within `max_block_ms`; call it again
        :raises ProducerFencedError: another producer with this `transactional_id` has taken over; stop
        """
        self._thread.run(self._transactions.send_offsets(offsets, _one_group(group_metadata, group_id)))

    def commit_transaction(self) -> None:
        """Waits until all records of the transaction are written, and commits it.

        :raises KafkaTimeoutError: it may or may not be committed after `max_block_ms`; call this again to find out
        :raises TransactionAbortableError: it has failed; call `abort_transaction`, and send its records again
        :raises ProducerFencedError: another producer with this `transactional_id` has taken over; stop
        :raises IllegalStateError: no transaction is open
        """
        self._thread.run(self._transactions.commit())

    def abort_transaction(self) -> None:
        """Aborts the transaction. Readers with `isolation_level="read_committed"` will never see its records.

        :raises InvalidTxnStateError: a `commit_transaction` that timed out had committed the transaction after all
        :raises IllegalStateError: no transaction is open
        :raises KafkaTimeoutError: it was not done within `max_block_ms`; call it again
        :raises ProducerFencedError: another producer with this `transactional_id` has taken over; stop
        """
        self._thread.run(self._transactions.abort())


class AsyncTransactionMethods:
    """The methods of `AsyncProducer` for transactions. They are those of `Producer`."""

    def _started_transactions(self) -> Transactions:
        raise NotImplementedError

    def transaction(self, consumer: ConsumerBase | None = None) -> AsyncTransactionBlock:
        """Sends everything in an `async with` block in one transaction, as `Producer.transaction` does."""
        return AsyncTransactionBlock(self._started_transactions(), consumer)

    async def init_transactions(self) -> None:
        """Ends transactions that an earlier process has left, like `Producer.init_transactions`."""
        await self._started_transactions().initialize()

    async def begin_transaction(self) -> None:
        """Begins a transaction, like `Producer.begin_transaction`."""
        await self._started_transactions().begin()

    async def send_offsets_to_transaction(
        self,
        offsets: GivenOffsets,
        group_metadata: ConsumerGroupMetadata | str | None = None,
        *,
        group_id: str | None = None,
    ) -> None:
        """Commits a consumer's offsets with the transaction, like `Producer.send_offsets_to_transaction`."""
        await self._started_transactions().send_offsets(offsets, _one_group(group_metadata, group_id))

    async def commit_transaction(self) -> None:
        """Commits the transaction when all its records are written, like `Producer.commit_transaction`."""
        await self._started_transactions().commit()

    async def abort_transaction(self) -> None:
        """Aborts the transaction, like `Producer.abort_transaction`."""
        await self._started_transactions().abort()
