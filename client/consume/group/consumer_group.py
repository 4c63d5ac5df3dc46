"""The parts of a consumer that only exist with a `group_id`: membership, committed offsets and auto-commit."""

import asyncio
from collections.abc import Callable, Collection
from contextlib import suppress

from ....base.background import start_task
from ....proto.identifiers import TopicPartition
from ....transport.cancellation import end_tasks
from ...network.cluster_client import ClusterClient
from ...network.coordinator import CoordinatorClient
from ...structs import OffsetAndMetadata
from ..assignment import Assignment
from ..callers import Callers
from ..config import ConsumerConfig
from ..start_offsets import StartOffsets
from ..subscription import Subscription
from .member import GroupMember
from .member_state import MemberState
from .offsets import CommitCallback, GroupOffsets
from .rebalance import Rebalance, Steps

_interrupted: set[ConsumerGroup] = set()
"""The open consumers of this process whose last read was interrupted."""


class ConsumerGroup:
    """Must be created on the event loop. Methods that are not coroutines can be called from the user's thread."""

    def __init__(
        self,
        config: ConsumerConfig,
        cluster: ClusterClient,
        assignment: Assignment,
        callers: Callers,
        start_offsets: StartOffsets,
        on_data: Callable[[], None],
    ) -> None:
        assert config.group_id is not None
        self._config = config
        self._assignment = assignment
        self._callers = callers
        self._cluster = cluster
        self._clock = cluster.clock
        self._loop = asyncio.get_running_loop()
        self.coordinator = CoordinatorClient(cluster, config.group_id)
        self.member = GroupMember(config, cluster, self.coordinator, lambda: list(assignment.positions), on_data)
        self.offsets = GroupOffsets(
            config,
            cluster,
            self.coordinator,
            assignment,
            callers=callers,
            start_offsets=start_offsets,
            group_metadata=self.member.metadata_for_commit,
            on_refused=self.member.commit_refused,
            on_found=on_data,
        )
        self.rebalance = Rebalance(config, self._clock, self.member, self.offsets, assignment, self.look)
        self._next_auto_commit_ms = self._clock.monotonic_ms() + config.auto_commit_interval_ms
        self._making_way: asyncio.Task[None] | None = None

    # --- membership -----------------------------------------------------------------------------------------------

    def subscribe(self, subscription: Subscription) -> None:
        """Joins the group. If it has already joined and the subscription is new, the group rebalances."""
        self._replace_interrupted()
        has_new_listener = self.rebalance.set_listener(subscription.listener)
        self.member.last_poll_ms = self._clock.monotonic_ms()
        self._loop.call_soon_threadsafe(
            self.member.subscribe, subscription.topics, subscription.pattern, has_new_listener
        )

    async def refresh_topics(self) -> None:
        """Brings the consumer's metadata up to date. If a topic is gone, the group's leader starts a rebalance.

        :raises KafkaError: no broker responds
        """
        await self._cluster.refresh()

    def look(self) -> None:
        """Looks up the committed offsets of new partitions."""
        self._loop.call_soon_threadsafe(self.offsets.look)

    def poll_begins(self) -> None:
        """Notes that the user has called poll(), so the program is alive even if this call waits for a long time."""
        self.member.polling = True
        _interrupted.discard(self)

    def poll_ends(self) -> None:
        """Notes that poll() returns. The user now has `max_poll_interval_ms` to process the records."""
        self.member.last_poll_ms = self._clock.monotonic_ms()
        self.member.polling = self._callers.are_polling

    @property
    def is_stable(self) -> bool:
        """True if the consumer has its partitions, and knows of no rebalance."""
        return self.member.state is MemberState.STABLE

    @property
    def has_work(self) -> bool:
        """True if `poll_steps` has something to do."""
        return self.member.needs_user or bool(self.offsets.completed)

    def poll_steps(self) -> Steps:
        """Returns the steps of poll() before it returns records."""
        yield from self.rebalance.completed_commits()
        if self.member.needs_user:
            yield from self.rebalance.poll()

    def close_steps(
        self,
        reason: str,
        *,
        autocommit: bool,
        timeout_ms: float | None = None,
        owned: set[TopicPartition] | None = None,
    ) -> Steps:
        """Returns the steps of close() and unsubscribe() before the consumer stops reading.

        :param owned: the partitions to revoke, by default those that are assigned when the steps begin
        """
        owned = set(self._assignment.positions) if owned is None else owned
        try:
            yield from self.rebalance.leave(owned, reason, autocommit=autocommit, timeout_ms=timeout_ms)
        except Exception:  # not `finally`, where no step may be yielded if the caller was cancelled
            yield from self.rebalance.completed_commits()
            raise
        yield from self.rebalance.completed_commits()

    async def close(self) -> None:
        """Cancels all running operations."""
        _interrupted.discard(self)
        await end_tasks(self._making_way)
        await self.member.close()
        await self.offsets.close()
        await self.coordinator.close()

    # --- interrupted reads ----------------------------------------------------------------------------------------

    def poll_interrupted(self) -> None:
        """Lets the next consumer of this group in this process replace this one, unless this one reads again first.

        A notebook keeps the traceback of an interrupted cell, and with it the consumer, so the cell's next run would
        wait for `max_poll_interval_ms`. Leaving at once would break programs that catch the interrupt and commit.
        """
        _interrupted.add(self)

    def _replace_interrupted(self) -> None:
        _interrupted.discard(self)
        for other in list(_interrupted):
            is_same_cluster = other._config.bootstrap_servers == self._config.bootstrap_servers
            if is_same_cluster and other._config.group_id == self._config.group_id:
                with suppress(RuntimeError):  # its event loop is closed, so its session will time out
                    other._loop.call_soon_threadsafe(other._begin_to_make_way)

    def _begin_to_make_way(self) -> None:
        if self in _interrupted and (self._making_way is None or self._making_way.done()):
            self._making_way = start_task(self._make_way(), name="make-way")

    async def _make_way(self) -> None:
        if not self.member.lost and (offsets := self.offsets.finished()):
            await self.offsets.commit_or_warn(offsets, self._config.request_timeout_ms)
        if self in _interrupted and not self.member.polling:
            _interrupted.discard(self)
            self.member.leave_until_poll("a new consumer replaces this interrupted one")

    # --- commits --------------------------------------------------------------------------------------------------

    def commit_finished(self, partitions: Collection[TopicPartition]) -> None:
        """Starts an automatic commit for partitions that the program gives up."""
        if offsets := self.offsets.finished(partitions):
            self.offsets.has_dropped_partitions = True
            self._loop.call_soon_threadsafe(self.offsets.begin_automatic, offsets)

    def due_auto_commit(self) -> dict[TopicPartition, OffsetAndMetadata]:
        """Returns the offsets to commit now, if `auto_commit_interval_ms` is over. They cover what earlier polls
        returned.
        """
        if not self.offsets.auto_commits:
            return {}
        now_ms = self._clock.monotonic_ms()
        if now_ms < self._next_auto_commit_ms:
            return {}
        self._next_auto_commit_ms = now_ms + self._config.auto_commit_interval_ms
        return self.offsets.finished()

    def auto_commit_soon(self) -> None:
        """Makes the next read commit, without waiting for `auto_commit_interval_ms`."""
        self._next_auto_commit_ms = self._clock.monotonic_ms()

    def auto_commit_due_in_s(self) -> float | None:
        """Returns how long poll() may sleep until the next auto-commit."""
        if not self.offsets.auto_commits:
            return None
        return max(0.0, (self._next_auto_commit_ms - self._clock.monotonic_ms()) / 1000)

    def commit_callback(self, callback: CommitCallback | None) -> CommitCallback | None:
        """Returns the given callback, or the configured one."""
        return callback or self._config.default_offset_commit_callback

    async def committed(self, partition: TopicPartition, timeout_ms: float | None) -> OffsetAndMetadata | None:
        """Returns the committed offset of a partition. With `timeout_ms` None, the configured timeout applies.

        :raises KafkaError: no coordinator responded in time
        """
        timeout_ms = self._config.default_api_timeout_ms if timeout_ms is None else timeout_ms
        return (await self.offsets.fetch([partition], timeout_ms)).get(partition)
