"""The two ways in which a service commits: after its results are stored, or in one transaction with them."""

import asyncio

from ...proto.errors import CommitFailedError, KafkaError, TransactionAbortableError, UnknownTopicOrPartitionError
from ..consume.group.consumer_group import ConsumerGroup
from ..consume.group.offset_messages import Offsets, commit_request
from ..consume.group.transactional_reads import TransactionalReads
from ..produce.producer_core import ProducerCore
from ..results.owners import owner_of_context
from ..transactions import is_rebalance


class PlainCommits:
    """Commits offsets when all sends have succeeded, so each record has its results at least once."""

    def __init__(self, group: ConsumerGroup, reads: TransactionalReads, producer: ProducerCore | None) -> None:
        self._group = group
        self._reads = reads
        self._producer = producer
        self._failure_count = 0  # the producer's, when the last flush ended

    async def take_over(self) -> None:
        """Turns off the consumer's automatic commits.

        :raises KafkaError: a send has failed before the service began, and the program has not asked its future
        """
        await self._reads.take_over_commits()
        if self._producer is not None:
            await self._producer.flushed()
            self._failure_count = self._producer.failures.count
            self._producer.ledger.raise_unreported(owner_of_context())

    async def prepare(self) -> None:
        """Does what must happen before records are read."""

    async def begin(self) -> None:
        """Lets the handler send."""
        self._reads.begin()

    async def flush(self) -> KafkaError | None:
        """Waits for all sends, and returns the error if one of them has failed."""
        if self._producer is None:
            return None
        await self._producer.flushed()
        failures = self._producer.failures
        if failures.count == self._failure_count:
            return None
        self._failure_count = failures.count
        self._producer.ledger.dismiss()
        return failures.last_error

    async def commit(self, offsets: Offsets) -> None:
        """Commits the offsets. `flush` must have succeeded."""
        await self._group.offsets.results_stored()
        commit = self._group.offsets.begin(offsets)
        await asyncio.wait([commit])
        if commit.cancelled():
            raise CommitFailedError("the consumer was closed during the commit")
        commit.result()

    async def abort(self) -> None:
        """Withdraws what was sent since `begin`, which only a transaction can do."""

    async def settle(self) -> Offsets:
        """Ends a failed commit, and returns those of its offsets that were committed after all.

        Plain offsets can simply be committed again, so this returns none.
        """
        return {}

    def rewind(self) -> None:
        """Moves the consumer back to its last commit."""
        self._reads.undo()


class TransactionalCommits:
    """Has the methods of `PlainCommits`, and gives each record its results exactly once.

    `Producer.transaction` would not do, because it commits everything that was polled, and fetches it all again after
    an abort. A service commits a poll in parts.
    """

    def __init__(self, group: ConsumerGroup, reads: TransactionalReads, producer: ProducerCore) -> None:
        assert producer.transactions is not None
        self._group = group
        self._reads = reads
        self._producer = producer
        self._manager = producer.transactions
        self._sent_offsets: Offsets = {}
        self._is_in_doubt = False  # `settle` has begun to find out whether they were committed

    @property
    def failure(self) -> KafkaError | None:
        """The reason why the open transaction can only be aborted, if there is one."""
        return self._manager.failure

    async def take_over(self) -> None:
        await self._reads.take_over_commits()

    async def prepare(self) -> None:
        # The group's offsets cannot be read while they are in an open transaction, of this process or an earlier one.
        await self._manager.initialize()
        await self.abort()

    async def begin(self) -> None:
        await self._manager.begin()
        self._reads.begin()

    async def flush(self) -> KafkaError | None:
        await self._producer.flushed()
        return self._manager.failure

    async def commit(self, offsets: Offsets) -> None:
        await self._group.offsets.results_stored()
        member = self._group.member.metadata_for_commit()
        self._sent_offsets = offsets
        try:
            if offsets:
                await self._manager.send_offsets(commit_request(member, offsets))
            await self._manager.commit()
        except TransactionAbortableError as error:
            cause = self._manager.failure or error
            if is_rebalance(error):
                self._reads.refused(member, cause.error_code)
                raise CommitFailedError(str(cause)) from cause
            if isinstance(cause, UnknownTopicOrPartitionError):
                # Only the producer knows this so far. A consumer with a full buffer sends no fetch that would fail.
                await self._group.refresh_topics()
            raise cause from None
        self._reads.committed(offsets)

    async def abort(self) -> None:
        if self._manager.has_open:
            await self._manager.abort()

    async def settle(self) -> Offsets:
        self._is_in_doubt |= self._manager.maybe_committed
        await self.prepare()
        if not self._is_in_doubt:
            return {}
        # The coordinator of the transaction may have forgotten it, but that of the group knows its effect.
        sent = self._sent_offsets
        stored = await self._group.offsets.fetch(sent, self._producer.config.max_block_ms)
        committed = {
            partition: entry
            for partition, entry in sent.items()
            if partition in stored and stored[partition].offset == entry.offset
        }
        self._reads.committed(committed)
        self._is_in_doubt = False
        return committed

    def rewind(self) -> None:
        if self._manager.maybe_committed or self._is_in_doubt:
            self._reads.await_committed(self._sent_offsets)
        else:
            self._reads.undo()
