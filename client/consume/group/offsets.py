"""The committed offsets of a group: sends commits in order, and sets positions from committed offsets.

The commits of a consumer are sent one after the other, and a retry comes before later commits, so that an older offset
never overwrites a newer one. Each commit belongs to the generation in which it was requested. If the group has
rebalanced since then, the commit fails (rule 21), no matter how often it was tried. An automatic commit first waits for
the results of its records, and leaves out the partitions that a later commit has in the meantime.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

from ....proto import broker_pb2 as pb
from ....proto import command_pb2 as cmd
from ....proto.errors import (
    CommitFailedError,
    ErrorCode,
    KafkaError,
    KafkaTimeoutError,
    RebalanceInProgressError,
    UnknownTopicOrPartitionError,
    error_for,
)
from ....proto.identifiers import TopicPartition
from ....transport.cancellation import end_tasks
from ...network.backoff import client_backoff
from ...network.cluster_client import ClusterClient
from ...network.coordinator import CoordinatorClient
from ...network.deleted_topics import DeletedTopics
from ...results.owners import Task
from ...results.watch import ResultWatch
from ...structs import ConsumerGroupMetadata, OffsetAndMetadata
from ..assignment import Assignment
from ..callers import Callers
from ..config import ConsumerConfig
from ..positions import Checkpoint, PartitionPosition
from ..start_offsets import StartOffsets
from .offset_messages import ConsumedOffset, Offsets, commit_request, fetched_offsets

logger = logging.getLogger(__name__)

type CommitCallback = Callable[[dict[TopicPartition, OffsetAndMetadata], KafkaError | None], Any]

type _Offsets = dict[TopicPartition, OffsetAndMetadata]
type _Wait = Callable[[float], Awaitable[None]]

_GRACE_S: Final = 0.05
"""Lets a commit end at its own timeout, because its error has the reason."""
_NOT_OF_THE_GENERATION: Final = frozenset({ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.ILLEGAL_GENERATION})


class CommitDuringRebalanceError(CommitFailedError, RebalanceInProgressError):
    """The offsets were not committed, because the group is rebalancing. Call `poll` to join, and then commit again."""

    error_code = ErrorCode.REBALANCE_IN_PROGRESS


class CompletedCommit(NamedTuple):
    """A finished asynchronous commit whose callback must still be called in the user's thread."""

    callback: CommitCallback
    offsets: dict[TopicPartition, OffsetAndMetadata]
    error: KafkaError | None


class GroupOffsets:
    """Runs on the consumer's event loop. The lock guards the positions."""

    def __init__(
        self,
        config: ConsumerConfig,
        cluster: ClusterClient,
        coordinator: CoordinatorClient,
        assignment: Assignment,
        *,
        callers: Callers,
        start_offsets: StartOffsets,
        group_metadata: Callable[[], ConsumerGroupMetadata],
        on_refused: Callable[[ConsumerGroupMetadata, ErrorCode], None],
        on_found: Callable[[], None],
    ) -> None:
        self._config = config
        self._cluster = cluster
        self._coordinator = coordinator
        self._assignment = assignment
        self._callers = callers
        self._start_offsets = start_offsets
        self._positions = assignment.positions
        self._lock = assignment.lock
        self._group_metadata = group_metadata
        self._on_refused = on_refused
        self._on_found = on_found
        self._loop = asyncio.get_running_loop()
        self._turn = asyncio.Lock()
        self._tasks: set[asyncio.Task[None]] = set()
        self._looking: asyncio.Task[None] | None = None
        self._auto_commit: asyncio.Task[None] | None = None
        # The most recent commit, if it was started by `commit_or_warn`, with its request to recognize it.
        self._resumable: tuple[pb.OffsetCommitRequest | None, asyncio.Task[None]] | None = None
        self.completed: deque[CompletedCommit] = deque()
        self.auto_commits = config.enable_auto_commit  # False once transactions commit the offsets
        self.has_dropped_partitions = False  # True once the program has given up partitions that it had read
        self._unsent: list[_Offsets] = []  # of the automatic commits that wait for the results of their records
        self._periodic: _Offsets = {}  # those of the last periodic one
        self.results = ResultWatch(self, config.max_poll_interval_ms / 1000)

    async def close(self) -> None:
        """Cancels all running operations."""
        self.results.close()
        tasks = [*self._tasks, *([self._looking] if self._looking is not None else [])]
        await end_tasks(*tasks)

    # --- commits --------------------------------------------------------------------------------------------------

    def consumed(self, partitions: Collection[TopicPartition] | None = None) -> dict[TopicPartition, OffsetAndMetadata]:
        """Returns the offsets to commit: the position after the last returned record of each assigned partition, or of
        some.
        """
        with self._lock:
            return {
                topic_partition: ConsumedOffset.at(position, *position.past_markers())
                for topic_partition, position in self._positions.items()
                if position.position is not None and (partitions is None or topic_partition in partitions)
            }

    def finished(self, partitions: Collection[TopicPartition] | None = None) -> dict[TopicPartition, OffsetAndMetadata]:
        """Returns the offsets for an automatic commit, which end before the records that the program still works on.

        The result is empty if auto-commit is off.
        """
        if not self.auto_commits:
            return {}
        offsets = self.consumed(partitions)
        for position, in_progress in self._callers.in_progress().items():
            consumed = offsets.get(position.topic_partition)
            offset = max(in_progress, position.committed_offset)  # a commit by the program itself is not undone
            if consumed is not None and not position.is_dropped and offset < consumed.offset:
                offsets[position.topic_partition] = ConsumedOffset.at(position, offset, None)
        return offsets

    def check_results(self) -> None:
        """Checks that automatic commits can go on.

        :raises IllegalStateError: a result of a record that is not committed yet may be lost
        """
        if self.auto_commits:
            self.results.check_read()

    async def results_stored(self) -> None:
        """Waits for what the handlers of a service have sent through other producers. See `ResultWatch.wait`."""
        await self.results.wait(self._config.default_api_timeout_ms, is_urgent=True)

    def has_uncommitted(self) -> bool:
        """Implements `Reading`."""
        if not self.auto_commits:
            return self.results.has_service
        positions = list(self._positions.values())
        has_moved = any(position.is_uncommitted or position.has_left_uncommitted for position in positions)
        return has_moved or self.has_dropped_partitions or bool(self._unsent)

    def progress(self) -> dict[TopicPartition, int]:
        """Implements `Reading`. It takes no lock."""
        if not self.auto_commits:
            return {}
        in_progress = self._callers.in_progress()
        ends = {}
        for position in list(self._positions.values()):
            end = in_progress.get(position, position.position)
            checkpoint = position.checkpoint
            if (
                end is not None
                and checkpoint is not None
                and (end > checkpoint.offset or position.has_left_uncommitted)
            ):
                ends[position.topic_partition] = end
        return ends

    def read_at_s(self, task: Task | None) -> float:
        """Implements `Reading`."""
        return self._callers.read_at_s(task)

    def wake_reader(self) -> None:
        """Implements `Reading`."""
        self._callers.timer.expire()
        with suppress(RuntimeError):  # the loop is closed, so nobody reads
            self._loop.call_soon_threadsafe(self._on_found)

    def committed(self, offsets: Offsets) -> None:
        """Notes that these positions of the consumer were committed, so an aborted transaction goes back to them."""
        with self._lock:
            for topic_partition, entry in offsets.items():
                position = self._positions.get(topic_partition)
                if position is not None:
                    position.checkpoint = Checkpoint(entry.offset, entry.leader_epoch)
                    position.began_at = None
                    position.has_left_uncommitted = False
                    if entry.offset <= (position.position or 0):  # or the program has gone back since
                        position.committed_offset = entry.offset

    def begin(
        self,
        offsets: Offsets,
        timeout_ms: float | None = None,
        callback: CommitCallback | None = None,
    ) -> asyncio.Task[None]:
        """Starts a commit with the current membership, after all earlier commits. With `timeout_ms` None, the
        configured timeout applies.

        The returned task need not be awaited. Its callback runs in the user's thread. The task fails with:

        :raises CommitFailedError: the consumer is not a member of the current generation, or the cluster was replaced
        :raises KafkaTimeoutError: no coordinator responded in time; the offsets may or may not have been committed
        :raises UnknownTopicOrPartitionError: a topic was deleted or created again; the offsets of all others were
            committed
        :raises KafkaError: the coordinator refused the commit
        """
        self.results.go_on()
        return self._begin_commit(dict(offsets), timeout_ms, callback, None)

    def begin_automatic(self, offsets: Offsets, timeout_ms: float | None = None) -> asyncio.Task[None]:
        """Like `begin`, but the commit is sent once the results of its records are stored (`results/watch.py`)."""
        asked = dict(offsets)
        return self._begin_commit(asked, timeout_ms, None, partial(self._wait_for_results, asked, is_urgent=True))

    def _begin_commit(
        self, asked: _Offsets, timeout_ms: float | None, callback: CommitCallback | None, wait: _Wait | None
    ) -> asyncio.Task[None]:
        # Must happen here and not in the task, because the order of the tasks is the order of the commits.
        timeout_ms = self._config.default_api_timeout_ms if timeout_ms is None else timeout_ms
        deadline_ms = self._cluster.clock.monotonic_ms() + timeout_ms
        group_metadata = self._group_metadata_now()
        self._resumable = None
        for unsent in self._unsent:  # this commit may overtake them
            for topic_partition in asked:
                unsent.pop(topic_partition, None)
        if wait is not None:
            self._unsent.append(asked)
        task = self._loop.create_task(self._commit(asked, group_metadata, deadline_ms, wait))
        self._tasks.add(task)
        task.add_done_callback(partial(self._commit_done, asked, callback))
        return task

    def _group_metadata_now(self) -> ConsumerGroupMetadata | CommitFailedError:
        try:
            return self._group_metadata()
        except CommitFailedError as error:
            return error

    def _commit_done(
        self,
        offsets: dict[TopicPartition, OffsetAndMetadata],
        callback: CommitCallback | None,
        task: asyncio.Task[None],
    ) -> None:
        self._tasks.discard(task)
        self._forget_unsent(offsets)
        error: KafkaError | None = None
        if task.cancelled():
            error = KafkaError("commit: it was cancelled; the offsets may or may not have been committed")
        elif (failure := task.exception()) is not None:
            error = failure if isinstance(failure, KafkaError) else KafkaError(f"commit: {failure!r}")
        if error is None:
            self.committed(offsets)
        else:
            logger.warning("commit_failed group=%s error=%s", self._coordinator.name, error)
        if callback is not None:
            self.completed.append(CompletedCommit(callback, offsets, error))
            self._on_found()

    async def commit_or_warn(self, offsets: Offsets, timeout_ms: float) -> BaseException | None:
        """Makes an automatic commit. A failure is logged, and returned if finished records remain uncommitted.

        If the caller is cancelled, the commit continues. Asking for the same commit again, without another one in
        between, waits for the running one. Otherwise, a program that often cancels its polls would never finish a
        commit.
        """
        group_metadata = self._group_metadata_now()
        request = None if isinstance(group_metadata, CommitFailedError) else commit_request(group_metadata, offsets)
        if self._resumable is None or self._resumable[0] != request:
            task = self.begin_automatic(offsets, timeout_ms)
            self._resumable = request, task
        task = self._resumable[1]
        await asyncio.wait([task], timeout=timeout_ms / 1000 + _GRACE_S)
        if task.cancelled() or not self.progress():
            return None
        return task.exception() if task.done() else KafkaTimeoutError(f"commit: no response within {timeout_ms:g} ms")

    async def answered(self) -> None:
        """Returns when all commits that were started have ended, which they do at their timeouts."""
        self._drop_periodic()
        if self._tasks:
            await asyncio.wait(tuple(self._tasks))

    async def settle(self, timeout_ms: float) -> None:
        """Waits for all commits that were started, but not longer than `timeout_ms`. After that none is resumed,
        because the consumer leaves the group.
        """
        self._resumable = None
        self._drop_periodic()
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_ms / 1000):
                while self._tasks:  # a later commit can take the offsets of one that is being waited for
                    await asyncio.wait(tuple(self._tasks))

    def auto_commit(self, offsets: Offsets) -> None:
        """Starts a commit, unless the last automatic one is still running. The next one will include these offsets."""
        if self._auto_commit is None or self._auto_commit.done():
            self._periodic = dict(offsets)
            wait = partial(self._wait_for_results, self._periodic, is_urgent=False)
            self._auto_commit = self._begin_commit(self._periodic, None, None, wait)

    def _drop_periodic(self) -> None:
        """Gives up the periodic commit unless it was sent, because it may wait for the caller's own transaction."""
        if any(unsent is self._periodic for unsent in self._unsent):
            self._periodic.clear()

    def _forget_unsent(self, offsets: _Offsets) -> None:
        self._unsent = [unsent for unsent in self._unsent if unsent is not offsets]

    async def _wait_for_results(self, offsets: _Offsets, timeout_ms: float, *, is_urgent: bool) -> None:
        await self.results.wait(timeout_ms, is_urgent=is_urgent, is_wanted=lambda: bool(offsets))
        self._forget_unsent(offsets)

    async def _commit(
        self,
        offsets: Offsets,
        group_metadata: ConsumerGroupMetadata | CommitFailedError,
        deadline_ms: float,
        wait_for_results: _Wait | None,
    ) -> None:
        if wait_for_results is not None:
            await wait_for_results(self._remaining_ms(deadline_ms))
        if not offsets:
            return
        if isinstance(group_metadata, CommitFailedError):
            raise group_metadata
        member = group_metadata
        request = commit_request(member, offsets)
        try:
            async with asyncio.timeout(self._remaining_ms(deadline_ms) / 1000):
                await self._turn.acquire()
        except TimeoutError:
            raise KafkaTimeoutError("commit: timed out while waiting for the previous commit") from None
        try:
            deleted = DeletedTopics(self._cluster, request, is_reader=True)
            gone = await self._coordinator.retrying(
                "commit", lambda: self._try_commit(member, request, deleted), self._remaining_ms(deadline_ms)
            )
        finally:
            self._turn.release()
        if gone is not None:
            raise gone

    def _remaining_ms(self, deadline_ms: float) -> float:
        return max(0.0, deadline_ms - self._cluster.clock.monotonic_ms())

    async def _try_commit(
        self, member: ConsumerGroupMetadata, request: pb.OffsetCommitRequest, deleted: DeletedTopics
    ) -> KafkaError | None:
        """Returns an error that a retry would not fix, if nothing else failed."""
        now = self._group_metadata()
        if (now.generation_id, now.member_id) != (member.generation_id, member.member_id):
            raise CommitFailedError(
                f"commit: group {member.group_id!r} has rebalanced since generation {member.generation_id}"
            )
        response: pb.OffsetCommitResponse = await self._coordinator.call("OffsetCommit", request)
        retriable: KafkaError | None = None
        gone: KafkaError | None = None
        lost = await deleted.partitions_in(response)
        for partition in response.partitions:
            code = ErrorCode.of(partition.error_code)
            if code is ErrorCode.NONE:
                continue
            where = f"commit: {partition.topic}-{partition.partition}: {partition.error_message or code.message}"
            if code is ErrorCode.REBALANCE_IN_PROGRESS:
                self._on_refused(member, code)
                raise CommitDuringRebalanceError(where)
            if code in _NOT_OF_THE_GENERATION:
                self._on_refused(member, code)
                raise CommitFailedError(where)
            if code is ErrorCode.INCONSISTENT_CLUSTER_ID:
                raise CommitFailedError(where)
            if code is ErrorCode.FENCED_INSTANCE_ID:
                self._on_refused(member, code)
            if (partition.topic, partition.partition) in lost:
                name = f"{partition.topic}-{partition.partition}"
                gone = UnknownTopicOrPartitionError(f"commit: the topic of {name} was deleted, or created again")
                continue
            if not code.retriable:
                raise error_for(code, where)
            retriable = error_for(code, where)
        if retriable is not None:
            raise retriable
        return gone

    # --- committed offsets ----------------------------------------------------------------------------------------

    async def fetch(
        self, partitions: Collection[TopicPartition], timeout_ms: float
    ) -> dict[TopicPartition, OffsetAndMetadata]:
        """Returns the committed offsets. Partitions without one are left out.

        :raises KafkaError: see `retrying`
        """
        request = pb.OffsetFetchRequest(
            group_id=self._coordinator.name,
            partitions=[cmd.TopicPartitionReference(topic=topic, partition=number) for topic, number in partitions],
            require_stable=True,
        )
        return await self._coordinator.retrying("offsets", lambda: self._try_fetch(request), timeout_ms)

    async def _try_fetch(self, request: pb.OffsetFetchRequest) -> dict[TopicPartition, OffsetAndMetadata]:
        return fetched_offsets(await self._coordinator.call("OffsetFetch", request))

    def look(self) -> None:
        """Looks up the committed offset of each partition that waits for it. Must be called on the event loop."""
        if self._looking is None or self._looking.done():
            waiting = self._waiting()
            if waiting:
                self._looking = asyncio.get_running_loop().create_task(self._look(waiting))
                self._looking.add_done_callback(self._look_done)

    def _look_done(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled():
            if (failure := task.exception()) is not None:
                logger.error("committed_offsets_task_failed error=%r", failure, exc_info=failure)
            else:
                self.look()

    def _waiting(self) -> dict[TopicPartition, PartitionPosition]:
        with self._lock:
            return {
                name: position
                for name, position in self._positions.items()
                if position.awaits_committed and position.error is None
            }

    async def _look(self, waiting: dict[TopicPartition, PartitionPosition]) -> None:
        backoff = client_backoff(self._cluster.random)
        committed: dict[TopicPartition, OffsetAndMetadata] = {}
        failure: KafkaError | None = None
        if self._assignment.subscription.is_manual:
            await self.answered()  # the consumer may have dropped and committed these partitions a moment ago
        while waiting:
            try:
                committed = await self.fetch(waiting, self._config.request_timeout_ms)
                break
            except KafkaError as error:
                logger.info("committed_offsets_unknown group=%s error=%s", self._coordinator.name, error)
                if not error.retriable:
                    failure = error
                    break
            await asyncio.sleep(backoff.next_ms() / 1000)
            waiting = self._waiting()
        with self._lock:
            for topic_partition, position in waiting.items():
                if position.awaits_committed:  # False if the user has called seek() in the meantime
                    self._begin(position, committed.get(topic_partition), failure)
                    self._assignment.offer(position)
        self._on_found()

    def _begin(
        self, position: PartitionPosition, committed: OffsetAndMetadata | None, failure: KafkaError | None
    ) -> None:
        has_checkpoint = position.checkpoint is not None
        if committed is not None and not (has_checkpoint and position.sent_offset not in (None, committed.offset)):
            position.start_at(committed.offset, committed.leader_epoch)
        elif failure is not None:
            position.error = failure  # after poll() has raised it, the coordinator is asked again
        elif position.checkpoint is not None:  # a transaction was not committed
            position.start_at(*position.checkpoint)
        else:
            self._start_offsets.start(position)
