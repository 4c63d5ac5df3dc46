"""The clients of the world of transactions: programs that copy numbers, each exactly once.

A `Copier` reads from its group which number is next, writes some numbers into the partitions of a topic, commits the
offset behind them, and ends the transaction: all that read-process-write needs, without the reading. So what is
committed must be 0, 1, 2 ... up to the group's offset, each number once, whatever happened.

They speak both protocols. With version 1 a producer keeps its epoch from one transaction to the next, and names each
partition before it writes there. With version 2 (KIP-890) it gets a new epoch at the end of each transaction.
"""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from random import Random
from typing import TYPE_CHECKING, Any, Final

from harness.record_batches import record_batch
from klamm.broker.groups.group_request import (
    NO_GENERATION,
    OffsetCommitRequest,
    OffsetFetchRequest,
    OffsetToCommit,
    TransactionOffsetCommitRequest,
)
from klamm.broker.replication.partition_request import ACKS_ALL, PartitionProduce
from klamm.broker.replication.transactions.verification import ProducerTransaction
from klamm.broker.transactions.requests import (
    AddPartitionsRequest,
    EndTransactionRequest,
    InitProducerIdRequest,
    TransactionPartition,
)
from klamm.cluster.topic_names import OFFSETS_TOPIC
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import Offset, ProducerEpoch, ProducerId
from simulator.ledger import Place, Transaction

if TYPE_CHECKING:
    from simulator.worlds.transaction_broker import TransactionBroker
    from simulator.worlds.transactions import TransactionWorld


STATE_TOPIC: Final = "__transaction_state"
SOURCE: Final = "in"
"""The topic whose offsets are committed. Nobody reads it."""
_ABORTABLE: Final = (
    ErrorCode.TRANSACTION_ABORTABLE,
    ErrorCode.INVALID_PRODUCER_EPOCH,
    ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,  # the topic was deleted and created again
)
_WAIT_MS: Final = 300


class Abandoned(Exception):
    """The transaction must be aborted, and the next one may succeed."""


class Deposed(Exception):
    """This producer cannot go on with its epoch: a fatal error."""


class Copier:
    """One process. Several may have the same transactional id; the last one that began to is the one that counts."""

    def __init__(self, world: TransactionWorld, transactional_id: str, version: int, random: Random) -> None:
        self.world = world
        self.transactional_id = transactional_id
        self.group = f"group-{transactional_id}"
        self.version = version
        self.random = random
        self.timeout_ms = random.choice((500, 1_500, 1_500))
        self.connection = world.new_connection()
        self.sleeps_s = 0.0  # a fault: it stops for this long before its next request
        self._producer_id: ProducerId | None = None
        self._epoch: ProducerEpoch | None = None
        self._sequences: dict[Place, int] = {}
        self._joined: set[Place | str] = set()  # with version 1: what the transaction was told to contain
        self._transaction: Transaction | None = None
        self._generation = 0
        self._is_alone = True

    def __str__(self) -> str:
        return f"{self.transactional_id} ({self._producer_id}, {self._epoch})"

    async def run(self) -> None:
        """Copies until the world stops, or another process takes over."""
        while not self.world.stopping:
            try:
                await self._begin()
                while not self.world.stopping:
                    await self._copy()
                    await self._pause(self.random.choice((0.0, 0.05)))
            except Deposed as error:
                if self.world.holder(self.transactional_id) != self._generation:
                    return
                self._check_deposed(str(error))
                self._producer_id = self._epoch = None

    # --- the life of a producer ------------------------------------------------------------------------------

    async def _begin(self) -> None:
        """Takes over the transactional id, or raises the epoch of this producer (KIP-360)."""
        if self._producer_id is None:
            self._generation, self._is_alone = self.world.takes_over(self.transactional_id)
        request = InitProducerIdRequest(self.transactional_id, self.timeout_ms, self._producer_id, self._epoch)
        response = await self._coordinator(
            lambda it: it.transactions.init_producer_id(replace(request, connection=it.asked_over))
        )
        if response.error is not ErrorCode.NONE:
            raise Deposed(f"InitProducerId: {response.error.name}")
        self._producer_id, self._epoch = response.producer_id, response.producer_epoch
        self._tell(begins=True)
        self._joined.clear()
        self._sequences.clear()

    def _tell(self, *, begins: bool) -> None:
        self.world.gave_producer_id(self.transactional_id, *self._known, self._generation, begins=begins)

    async def _copy(self) -> None:
        """One transaction."""
        position = await self._position()
        transaction = self._transaction = self.world.ledger.begins(self.transactional_id)
        self.world.note(f"{self} begins {transaction.name} at {position}")
        commits, raises_epoch = self.random.random() < 0.85, False
        try:
            for number in range(position, position + self.random.choice((1, 1, 2, 3))):
                await self._write(transaction, number)
                position = number + 1
            if self.random.random() < 0.9:
                await self._commit_offset(transaction, position)
            else:
                commits = False
        except Abandoned:
            commits, raises_epoch = False, True
        await self._end(transaction, commits=commits)
        if raises_epoch and self.version == 1:
            await self._begin()  # nobody knows what became of the last batches and their sequences

    async def _write(self, transaction: Transaction, number: int) -> None:
        place = self.random.choice(self.world.outputs)
        if self.version == 1:
            partitions = [TransactionPartition(*place)]
            request = AddPartitionsRequest(self.transactional_id, *self._known, partitions)
            await self._add(
                place, lambda it: it.transactions.add_partitions(replace(request, connection=it.asked_over))
            )
        value = f"{transaction.name}={number}".encode()
        send = self.world.ledger.sent_in(transaction, str(self), place, value, value)
        sequence = self._sequences.get(place, 0)
        batch = bytes(
            record_batch(
                [value], key=value, producer_id=self._known[0], producer_epoch=self._known[1], base_sequence=sequence,
                timestamps=self.world.wall_ms, transactional=True,
            )
        )  # fmt: skip
        produced = PartitionProduce(place.topic, None, place.partition, None, batch)

        async def produce(broker: TransactionBroker) -> Any:
            assert broker.manager is not None
            [outcome] = await broker.manager.appender.produce(
                [produced], ACKS_ALL, _WAIT_MS, self._producer_transaction
            )
            return outcome

        outcome = await self._write_at(place, produce, attempts=self.random.choice((2, 50)))
        self.world.ledger.acked(send, place.partition, int(outcome.base_offset))
        self._sequences[place] = sequence + 1

    async def _commit_offset(self, transaction: Transaction, position: int) -> None:
        if self.version == 1:
            known = self._known  # a late request has what was current when it was sent
            await self._add(
                self.group,
                lambda it: it.transactions.add_group(self.transactional_id, *known, self.group, it.asked_over),
            )
        offset = OffsetToCommit(SOURCE, 0, Offset(position), None, transaction.name)
        request = TransactionOffsetCommitRequest(
            self._producer_transaction,
            *self._known,
            OffsetCommitRequest(self.group, NO_GENERATION, "", None, (offset,)),
        )
        await self._write_at(
            Place(OFFSETS_TOPIC, 0),
            lambda it: it.groups.commit_transaction_offsets(replace(request, connection=it.asked_over)),
            attempts=50,
        )
        transaction.offsets[Place(SOURCE, 0)] = position

    async def _end(self, transaction: Transaction, *, commits: bool) -> None:
        """Repeats the request until its answer is known."""
        if self.version == 1 and not self._joined:
            return  # nobody knows of the transaction, so there is nothing to end
        self.world.ledger.asks(transaction, commits=commits)
        self.world.note(f"{self} ends {transaction.name}: {'commit' if commits else 'abort'}")
        request = EndTransactionRequest(self.transactional_id, *self._known, commits, self.version)
        response = await self._coordinator(lambda it: it.transactions.end(replace(request, connection=it.asked_over)))
        if response.error is not ErrorCode.NONE:
            raise Deposed(f"EndTxn: {response.error.name}")
        transaction.confirmed = commits
        self._joined.clear()
        if self.version == 2:
            if response.producer_epoch != self._epoch or response.producer_id != self._producer_id:
                self._sequences.clear()
            self._producer_id, self._epoch = response.producer_id, response.producer_epoch
            self._tell(begins=False)

    # --- requests --------------------------------------------------------------------------------------------

    @property
    def _known(self) -> tuple[ProducerId, ProducerEpoch]:
        assert self._producer_id is not None and self._epoch is not None
        return self._producer_id, self._epoch

    @property
    def _producer_transaction(self) -> ProducerTransaction:
        return ProducerTransaction(self.transactional_id, adds_partitions=self.version == 2)

    async def _position(self) -> int:
        """The number that the group has committed; it waits for transactions that will decide it (KIP-447)."""
        request = OffsetFetchRequest(self.group, ((SOURCE, 0),), require_stable=True)

        async def fetch(broker: TransactionBroker) -> Any:
            response = await broker.groups.fetch_offsets(request)
            return response.error or response.offsets[0].error or response

        response = await self._until_decided(Place(OFFSETS_TOPIC, 0), fetch)
        offset = response.offsets[0].offset
        return 0 if offset is None else int(offset)

    async def _add(self, what: Place | str, work: Callable[[TransactionBroker], Awaitable[Any]]) -> None:
        """With version 1, says what the transaction will write to."""
        if what in self._joined:
            return
        error = error_of(await self._coordinator(work))
        if error in _ABORTABLE:
            raise Abandoned(error.name)
        if error is not ErrorCode.NONE:
            raise Deposed(f"adding {what}: {error.name}")
        self._joined.add(what)

    async def _coordinator[A](self, work: Callable[[TransactionBroker], Awaitable[A]]) -> A:
        """Asks the transaction coordinator until its answer is final."""
        place = self.world.state_of(self.transactional_id)
        response: A = await self._until_decided(place, work)
        return response

    async def _write_at[A](self, place: Place, work: Callable[[Any], Awaitable[A]], *, attempts: int) -> A:
        """Asks the leader of a partition to write something in the transaction."""
        response: A = await self._until_decided(place, work, attempts)
        error = error_of(response)
        if error in _ABORTABLE:
            raise Abandoned(error.name)
        if error is not ErrorCode.NONE:
            raise Deposed(f"writing to {place}: {error.name}")
        return response

    async def _until_decided(
        self,
        place: Place,
        work: Callable[[Any], Awaitable[Any]],
        attempts: int | None = None,
    ) -> Any:
        """Repeats a request while a later attempt may succeed. :raises Abandoned: `attempts` were in vain."""
        while True:
            await self._pause(0.002)
            leader = self.world.leader_of(place)
            response = None
            if leader is not None:
                response = await self.world.call(self.connection, leader, work, self.world.patience_s)
            self.world.note(f"{self} at {leader} {place.topic}-{place.partition}: {response}")
            if response is None:
                self.connection = self.world.new_connection()
            elif not error_of(response).retriable:
                return response
            attempts = None if attempts is None else attempts - 1
            if attempts == 0:
                raise Abandoned("no answer" if response is None else error_of(response).name)
            await asyncio.sleep(0.02)

    async def _pause(self, most_s: float) -> None:
        sleeps_s, self.sleeps_s = self.sleeps_s, 0.0
        await asyncio.sleep(sleeps_s + self.random.uniform(0, most_s))

    # --- rules -----------------------------------------------------------------------------------------------

    def _check_deposed(self, why: str) -> None:
        """T24: nobody else has the transactional id, so only a time-out can be the reason."""
        if self._is_alone and not self._is_overdue() and not self.world.clocks_jumped:
            self.world.report("T24", f"{self} was alone and in time, and got {why}")

    def _is_overdue(self) -> bool:
        """True if the coordinator may have ended the transaction because of its time-out."""
        transaction = self._transaction
        return transaction is not None and self.world.loop.time() - transaction.began_s > 0.9 * self.timeout_ms / 1000


def error_of(response: Any) -> ErrorCode:
    """The first error in an answer of any kind."""
    if isinstance(response, ErrorCode):
        return response
    if (error := getattr(response, "error", ErrorCode.NONE)) is not ErrorCode.NONE:
        return ErrorCode(error)
    errors = response if isinstance(response, (list, tuple)) and not hasattr(response, "_fields") else ()
    errors = getattr(response, "errors", errors)
    return next((ErrorCode(each) for each in errors if each is not ErrorCode.NONE), ErrorCode.NONE)
