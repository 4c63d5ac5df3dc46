"""Asks coordinators whether partitions belong to transactions (KIP-890).

A produce request often begins a transaction in many partitions at once. They share one question, because a coordinator
writes to its log for each question that adds partitions.
"""

import asyncio
import logging
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from ....base.background import start_task
from ....base.timeouts import TIMEOUT_MS_MAX
from ....proto.errors import ErrorCode
from ....proto.identifiers import TopicId, TopicPartition
from ....transport.cancellation import end_tasks
from .guards import TransactionGuard, TransactionGuards
from .verification import TransactionVerifier, TransactionWriter, VerificationRequest

logger = logging.getLogger(__name__)

RESPONSE_TIMEOUT_SECONDS: Final = TIMEOUT_MS_MAX / 1000 + 1
"""The checker has its own, shorter time-outs. This one keeps a batch from waiting forever."""


class Join(NamedTuple):
    """A question that is on its way. `answer` is one of the errors of `TransactionVerifier`, or NONE."""

    topic_partition: TopicPartition
    topic_id: TopicId | None
    guard: TransactionGuard
    response: asyncio.Future[ErrorCode]


class TransactionJoins:
    """One instance per broker."""

    def __init__(self, checker: TransactionVerifier) -> None:
        self._checker = checker
        self._next: dict[TransactionWriter, list[Join]] = {}  # joins that the next question of each producer contains
        self._tasks: set[asyncio.Task[None]] = set()

    def join(
        self,
        guards: TransactionGuards,
        topic_partition: TopicPartition,
        topic_id: TopicId | None,
        writer: TransactionWriter,
        first_sequence: int,
    ) -> Join:
        """Asks whether the partition, whose leader has these guards, belongs to the transaction.

        Whoever asked need not wait for the answer: the guard gets it anyway.

        :raises InvalidProducerEpochError: a newer epoch of the producer has asked.
        """
        guard = guards.ask(writer, first_sequence)
        join = Join(topic_partition, topic_id, guard, asyncio.get_running_loop().create_future())
        if guard.is_verified:
            join.response.set_result(ErrorCode.NONE)
            return join
        joins = self._next.get(writer)
        if joins is None:
            joins = self._next[writer] = []
            task = start_task(self._ask(writer), name="join-transaction", subject=writer.transaction.transactional_id)
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)
        joins.append(join)
        return join

    async def _ask(self, writer: TransactionWriter) -> None:
        joins = self._next.pop(writer)
        topic_ids = {join.topic_partition: join.topic_id for join in joins}
        partitions = tuple(topic_ids)
        question = VerificationRequest(
            writer.transaction.transactional_id,
            writer.producer_id,
            writer.producer_epoch,
            partitions,
            writer.transaction.adds_partitions,
            tuple(topic_ids.values()),
            max(join.guard.guards.coordinator_epoch(writer.producer_id) for join in joins),
        )
        responses: Sequence[ErrorCode] = ()
        try:
            async with asyncio.timeout(RESPONSE_TIMEOUT_SECONDS):
                responses = await self._checker.check(question)
        except TimeoutError:
            logger.warning("transaction_coordinator_silent question=%s", question)
        finally:
            _respond(joins, dict(zip(partitions, responses, strict=False)))

    async def shutdown(self) -> None:
        """Stops asking. Those who wait get NOT_ENOUGH_REPLICAS."""
        tasks = tuple(self._tasks)
        await end_tasks(*tasks)
        for joins in self._next.values():  # their tasks had not begun
            _respond(joins, {})
        self._next.clear()


def _respond(joins: Iterable[Join], responses: Mapping[TopicPartition, ErrorCode]) -> None:
    for join in joins:
        error = responses.get(join.topic_partition, ErrorCode.NOT_ENOUGH_REPLICAS)
        join.guard.guards.answered(join.guard, is_verified=error is ErrorCode.NONE)
        if not join.response.done():
            join.response.set_result(error)
