"""The steps of poll(), close() and unsubscribe() that run in the user's thread: revoking partitions and taking over
new ones.

Each operation is written once for both consumers, as a generator of steps. A step is either work for the event loop to
wait for, or a call of the user's listener. These rules apply:

* Before partitions are revoked with auto-commit, the offsets of all finished records are committed, and no others. The
  next owner skips nothing.
* `on_partitions_revoked` is called before the partitions go, so that the user can still commit. No record of them is
  returned afterwards.
* With an eager assignor, all partitions are revoked at each rebalance. With a cooperative one (KIP-429), only those
  that move are revoked, and the others are read without interruption.
* Offsets of partitions that already belong to others are not committed. `on_partitions_lost` is called for them.
"""

import logging
from collections.abc import Callable, Collection, Coroutine, Generator
from dataclasses import dataclass
from typing import Any, Final

from ....proto.errors import CommitFailedError, KafkaError, UnknownTopicOrPartitionError
from ....proto.identifiers import TopicPartition
from ...network.system_clock import SystemClock
from ...structs import ConsumerRebalanceListener
from ..assignment import Assignment
from ..config import ConsumerConfig
from ..positions import PartitionPosition
from .member import GroupMember
from .member_state import MemberState
from .offsets import GroupOffsets

logger = logging.getLogger(__name__)

_COMMIT_TIMEOUT_MS: Final = 10_000
"""For the commit before partitions are revoked, because the other members are waiting."""


@dataclass(frozen=True, slots=True)
class OnLoop:
    """A coroutine that runs on the event loop while the caller waits."""

    call: Callable[[], Coroutine[Any, Any, Any]]


@dataclass(slots=True)  # a service makes one for each record, and a frozen one takes twice as long
class InUserCode:
    """A function that is called in the user's thread. An AsyncConsumer awaits its result if possible."""

    function: Callable[..., Any]
    arguments: tuple[Any, ...]


type Steps = Generator[OnLoop | InUserCode, Any]


class Rebalance:
    """The part of a group membership that runs in the user's thread."""

    def __init__(
        self,
        config: ConsumerConfig,
        clock: SystemClock,
        member: GroupMember,
        offsets: GroupOffsets,
        assignment: Assignment,
        on_assigned: Callable[[], None],
    ) -> None:
        self._config = config
        self._clock = clock
        self._member = member
        self._offsets = offsets
        self._assignment = assignment
        self._on_assigned = on_assigned
        self.listener: ConsumerRebalanceListener | None = None
        self.is_announcing = False  # True while the listener is told of a new assignment
        self._last_commit_error: BaseException | None = None
        self._failure: BaseException | None = None  # an exception from the user's listener
        # Assigned partitions that the listener has not been told about completely, as the poll of an AsyncConsumer can
        # be cancelled.
        self._unannounced: set[TopicPartition] = set()

    def set_listener(self, listener: ConsumerRebalanceListener | None) -> bool:
        """Sets the listener. Returns True if it needs a rebalance to learn of the partitions that are assigned."""
        is_new = listener is not None and listener is not self.listener
        self.listener = listener
        if is_new:
            self._unannounced = set(self._assignment.positions)
        return is_new and bool(self._unannounced)

    def poll(self) -> Steps:
        """Does what the group currently needs.

        The error of a listener is raised after the step is complete, so the assignment is correct in any case.

        :raises KafkaError: the membership has ended, or a listener failed
        """
        error = yield OnLoop(self._member.join)
        if error is not None:
            raise error
        while True:
            if self._member.state is MemberState.PREPARING:
                yield from self._revoke()
            elif self._member.state is MemberState.COMPLETING:
                yield from self._take_over()
            else:
                break
        self._raise_failure()

    def leave(self, owned: set[TopicPartition], reason: str, *, autocommit: bool, timeout_ms: float | None) -> Steps:
        """Revokes the owned partitions and leaves the group.

        :raises KafkaError: a listener failed; the group was left
        """
        deadline_ms = None if timeout_ms is None else self._clock.monotonic_ms() + timeout_ms

        def remaining_ms() -> float | None:
            return None if deadline_ms is None else max(0.0, deadline_ms - self._clock.monotonic_ms())

        lost = self._member.lost
        if autocommit and not lost:
            self._last_commit_error = yield from self._commit(owned, timeout_ms)
        if owned and self._member.topics is not None:
            yield from self._call_listener("on_partitions_lost" if lost else "on_partitions_revoked", owned)
        self._drop(list(self._assignment.positions))
        # This includes commits that nobody awaits. After leaving the group, no earlier generation may commit.
        yield OnLoop(lambda: self._offsets.settle(self._limit_ms(remaining_ms())))
        yield OnLoop(lambda: self._member.leave(reason, remaining_ms()))
        self._raise_failure()

    def raise_unless_committed(self) -> None:
        """Raises the error if `leave` could not commit finished records that were still this member's."""
        error = self._last_commit_error
        self._last_commit_error = None
        if error is not None and not isinstance(error, (CommitFailedError, UnknownTopicOrPartitionError)):
            error.add_note("The consumer is closed. The records since its last commit will be read again.")
            raise error

    def completed_commits(self) -> Steps:
        """Calls the callbacks of finished asynchronous commits."""
        while self._offsets.completed:
            callback, offsets, error = self._offsets.completed.popleft()
            yield InUserCode(callback, (offsets, error))

    def _revoke(self) -> Steps:
        member = self._member
        lost = member.lost
        owned = set(self._assignment.positions)
        if lost:
            if owned:
                logger.warning(
                    "partitions_lost group=%s: this consumer was no longer a member and joins again; the records since "
                    "its last commit are read again",
                    member.group_id,
                )
                yield from self._call_listener("on_partitions_lost", owned)
            self._drop(owned)
        else:
            cooperative = member.is_cooperative
            revoked = {partition for partition in owned if not cooperative or not member.fits(partition.topic)}
            yield from self._commit(owned)
            if revoked or not cooperative:
                yield from self._call_listener("on_partitions_revoked", revoked)
            self._drop(revoked)
        yield OnLoop(lambda: member.prepared(lost=lost))

    def _take_over(self) -> Steps:
        member = self._member
        assigned = set(member.assignment().partitions)
        if not all(member.fits(partition.topic) for partition in assigned):
            # The subscription has changed since the consumer joined, and this assignment is for the old one.
            yield OnLoop(lambda: member.rejoin("the assignment does not match the subscription"))
            yield OnLoop(member.completed)
            return
        owned = set(self._assignment.positions)
        revoked = owned - assigned
        added = (assigned - owned) | (self._unannounced & assigned)
        if revoked:
            yield from self._commit(revoked)
            yield from self._call_listener("on_partitions_revoked", revoked)
            # Partitions that were revoked need another rebalance to get to their new owner (KIP-429). This must be
            # requested here: if the step is interrupted, the next poll would not know about it.
            yield OnLoop(lambda: member.rejoin("partitions were revoked"))
            self._drop(revoked)
        self._unannounced = added
        if self._owns_assignment:
            self._assignment.add(sorted(added), PartitionPosition.await_committed)
        member.notify_assignor(sorted(assigned))
        logger.info("group_assigned group=%s added=%s revoked=%s", member.group_id, sorted(added), sorted(revoked))
        self._on_assigned()  # before the listener is called, because it may ask for positions
        try:
            self.is_announcing = True
            yield from self._call_listener("on_partitions_assigned", added)
        finally:
            self.is_announcing = False
        self._unannounced = set()
        yield OnLoop(member.completed)

    @property
    def _owns_assignment(self) -> bool:
        """False after `assign`. An asyncio program can call that while the consumer is still leaving its group."""
        return not self._assignment.subscription.is_manual

    def _drop(self, partitions: Collection[TopicPartition]) -> None:
        if self._owns_assignment:
            self._assignment.drop(partitions)

    def _commit(
        self, partitions: Collection[TopicPartition], timeout_ms: float | None = None
    ) -> Generator[OnLoop, Any, BaseException | None]:
        """Commits the offsets of all finished records. A failure is returned, and does not stop the rebalance; some
        records are then read again.
        """
        offsets = self._offsets.finished(partitions)
        if not offsets:
            return None
        limit_ms = self._limit_ms(timeout_ms)
        error: BaseException | None = yield OnLoop(lambda: self._offsets.commit_or_warn(offsets, limit_ms))
        return error

    def _limit_ms(self, timeout_ms: float | None) -> float:
        return min(_COMMIT_TIMEOUT_MS, self._config.max_poll_interval_ms / 2) if timeout_ms is None else timeout_ms

    def _call_listener(self, method: str, partitions: set[TopicPartition]) -> Steps:
        if self.listener is None:
            return
        try:
            # kafka-python's listeners have no on_partitions_lost. By default, Kafka's treat it like
            # on_partitions_revoked.
            call = getattr(self.listener, method, self.listener.on_partitions_revoked)
            yield InUserCode(call, (partitions,))
        except Exception as error:  # noqa: BLE001  # a user's listener can raise anything; poll() raises it again
            logger.warning("rebalance_listener_failed method=%s error=%r", method, error)
            self._failure = self._failure or error

    def _raise_failure(self) -> None:
        failure, self._failure = self._failure, None
        if failure is not None:
            raise KafkaError(f"the rebalance listener failed: {failure!r}") from failure
