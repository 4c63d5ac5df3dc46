"""The membership of a consumer, on the event loop. It carries out what `member_state.py` decides.

It finds the coordinator, joins, syncs and sends heartbeats on its own. Steps that affect the user's records must run in
the user's thread: `needs_user` is then True, and poll() runs the steps in `rebalance.py`.
"""

import asyncio
import logging
import re
from collections.abc import Callable, Coroutine, Iterable
from typing import Any, Final

from ....base.suggested_command import klamm_command
from ....proto import broker_pb2 as pb
from ....proto.consumer_protocol import CONSUMER_PROTOCOL_TYPE, ConsumerProtocolAssignment, ConsumerProtocolSubscription
from ....proto.errors import CommitFailedError, ErrorCode, KafkaError
from ....proto.identifiers import TopicPartition
from ....transport.cancellation import end_tasks
from ...network.backoff import client_backoff
from ...network.cluster_client import ClusterClient
from ...network.coordinator import CoordinatorClient
from ...strategies.assignors import Assignor
from ...structs import ConsumerGroupMetadata
from ..config import ConsumerConfig
from .member_state import (
    ComputeAssignment,
    Instructions,
    JoinResult,
    MemberState,
    MemberStateMachine,
    SendHeartbeat,
    SendJoin,
    SendLeave,
    SendSync,
    WakeUser,
)
from .offsets import CommitDuringRebalanceError
from .topics import GroupTopics

logger = logging.getLogger(__name__)

_JOIN_MARGIN_MS: Final = 5000
"""Added to the rebalance timeout that the coordinator gets, so that its response arrives before the client gives up (as
in Kafka).
"""
_SLOW_JOIN_S: Final = 10.0
"""A join that takes longer gets a warning. A usual one waits 3 s for more members, or for the others' heartbeats."""
_LEAVE_TIMEOUT_MS: Final = 2000
_LEAVE_TIMEOUT_MS_MIN: Final = 100
"""The minimum, however little time close() has left. Otherwise the partitions would stay unassigned until the session
times out.
"""
_MEMBER_STATES: Final = (MemberState.PREPARING, MemberState.COMPLETING, MemberState.STABLE)


class GroupMember:
    """Runs on the consumer's event loop. Some fields, which are marked, are also used by the user's thread."""

    def __init__(
        self,
        config: ConsumerConfig,
        cluster: ClusterClient,
        coordinator: CoordinatorClient,
        owned: Callable[[], Iterable[TopicPartition]],
        on_wake: Callable[[], None],
    ) -> None:
        assert config.group_id is not None
        self.group_id = config.group_id
        self.is_cooperative = all(assignor.supports_cooperative for assignor in config.partition_assignment_strategy)
        self._config = config
        self._cluster = cluster
        self._clock = cluster.clock
        self._coordinator = coordinator
        self._owned = owned
        self._on_wake = on_wake
        self._loop = asyncio.get_running_loop()
        self._backoff = client_backoff(cluster.random)
        self._machine = MemberStateMachine(
            heartbeat_interval_ms=config.heartbeat_interval_ms,
            max_poll_interval_ms=config.max_poll_interval_ms,
            is_static=config.group_instance_id is not None,
            backoff_ms=self._backoff.next_ms,
            backoff_reset=self._backoff.reset,
        )
        self._topics = GroupTopics(config, cluster, config.group_id)
        self.polling = False  # set by the user's thread while it is inside poll()
        self.last_poll_ms = self._clock.monotonic_ms()  # set by the user's thread
        self._timer: asyncio.TimerHandle | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._refresh_task: asyncio.Task[None] | None = None
        self._closed = False
        cluster.on_change.append(self._on_metadata)

    # --- for the user's thread ------------------------------------------------------------------------------------

    @property
    def needs_user(self) -> bool:
        """True if poll() has something to do for the group."""
        state = self._machine.state
        if state is MemberState.STABLE:  # a service asks this before each record
            return False
        if state is MemberState.UNJOINED:
            return self.topics is not None
        return state in (MemberState.PREPARING, MemberState.COMPLETING, MemberState.FENCED)

    @property
    def topics(self) -> frozenset[str] | None:
        """The subscribed topics, or None without a subscription."""
        return self._topics.names

    @property
    def state(self) -> MemberState:
        return self._machine.state

    @property
    def lost(self) -> bool:
        """True if other members may already own the partitions of this one."""
        return self._machine.lost

    @property
    def is_poll_overdue(self) -> bool:
        """True if the program has not read for `max_poll_interval_ms`."""
        return not self.polling and self._clock.monotonic_ms() - self.last_poll_ms >= self._config.max_poll_interval_ms

    @property
    def metadata(self) -> ConsumerGroupMetadata:
        """The current membership."""
        machine = self._machine
        instance_id = self._config.group_instance_id
        return ConsumerGroupMetadata(self.group_id, machine.generation_id, machine.member_id, instance_id)

    def metadata_for_commit(self) -> ConsumerGroupMetadata:
        """Returns the membership for a commit.

        :raises CommitFailedError: there is none, or the group is rebalancing
        """
        if self.topics is None:
            # Partitions from assign(): committed outside of the group protocol.
            return ConsumerGroupMetadata(self.group_id)
        machine = self._machine
        if machine.generation_id is not None and machine.state in _MEMBER_STATES:
            return self.metadata
        if machine.state in (MemberState.JOINING, MemberState.SYNCING):
            raise CommitDuringRebalanceError(
                f"commit: group {self.group_id!r} is rebalancing; call poll() to join, then commit again"
            )
        raise CommitFailedError(f"commit: the consumer is not a member of group {self.group_id!r}; call poll() to join")

    # --- for poll(), on the loop ----------------------------------------------------------------------------------

    def subscribe(self, topics: frozenset[str], pattern: re.Pattern[str] | None, rejoin: bool = False) -> None:
        """Subscribes to these topics, or to those that match the pattern.

        :param rejoin: rebalance even if the topics are the same
        """
        if self._topics.subscribe(topics, pattern) or rejoin:
            self._act(self._machine.rejoin("the subscription has changed"))
        self._act(self._machine.join(self._clock.monotonic_ms()))

    async def join(self) -> KafkaError | None:
        """Tries to join again after an error. Returns the error if it has not been raised yet, or is permanent."""
        error = self._machine.error
        if self._machine.state is MemberState.UNJOINED and self.topics is not None:
            if error is not None:
                self._machine.error = None
            else:
                self._act(self._machine.join(self._clock.monotonic_ms()))
        return error

    async def prepared(self, *, lost: bool) -> None:
        """Continues the rebalance after the user's thread has revoked its partitions.

        This counts even if the caller is cancelled here.
        """
        await asyncio.wait([self._start(self._prepared(lost))])

    async def _prepared(self, lost: bool) -> None:
        if lost or self._topics.pattern is not None:
            # All members notice a new topic sooner or later. Updating the metadata now makes this cost only one
            # rebalance. A member that was lost may be in a restored cluster, to which its next offsets belong.
            await self._topics.refresh()
        self._act(self._machine.prepared(lost=lost))

    def assignment(self) -> ConsumerProtocolAssignment:
        """Returns the assignment of the last SyncGroup, while it waits for the user's thread."""
        data = self._machine.assignment
        return ConsumerProtocolAssignment.decode(data) if data else ConsumerProtocolAssignment(())

    def fits(self, topic: str) -> bool:
        """Returns True if the consumer has subscribed to the topic."""
        return self._topics.fits(topic)

    def notify_assignor(self, partitions: list[TopicPartition]) -> None:
        """Passes the new assignment to the assignor that the group uses."""
        generation_id = self._machine.generation_id
        if generation_id is not None:
            self._topics.assignor(self._machine.protocol_name).on_assignment(partitions, generation_id)

    async def rejoin(self, reason: str) -> None:
        """Starts another rebalance when the user's thread has taken over the assignment."""
        self._act(self._machine.rejoin(reason))

    async def completed(self) -> None:
        """Ends the rebalance after the user's thread has taken over the assignment."""
        self._act(self._machine.completed(self._clock.monotonic_ms()))
        self._on_metadata()  # changes during the sync were not handled

    async def leave(self, reason: str, timeout_ms: float | None = None) -> None:
        """Leaves the group. A static member keeps its place."""
        limit_ms = _LEAVE_TIMEOUT_MS if timeout_ms is None else max(_LEAVE_TIMEOUT_MS_MIN, timeout_ms)
        self._topics.unsubscribe()
        instructions = self._machine.leave(reason)
        await self._cancel_tasks()
        for instruction in instructions:
            if isinstance(instruction, SendLeave):
                await self._leave(instruction, min(limit_ms, _LEAVE_TIMEOUT_MS))

    def leave_until_poll(self, reason: str) -> None:
        """Leaves the group, but keeps the subscription, so that the next poll() joins again."""
        self._act(self._machine.leave_until_poll(reason))

    async def close(self) -> None:
        """Cancels all running operations."""
        self._closed = True
        if self._timer is not None:
            self._timer.cancel()
        await self._cancel_tasks()

    async def _cancel_tasks(self) -> None:
        tasks = [*self._tasks, *([self._refresh_task] if self._refresh_task is not None else [])]
        await end_tasks(*tasks)

    def commit_refused(self, member: ConsumerGroupMetadata, error: ErrorCode) -> None:
        """Handles a response to a commit which shows that the membership has changed."""
        if member.generation_id is not None:
            self._act(self._machine.commit_refused(member.generation_id, error))

    # --- instructions ---------------------------------------------------------------------------------------------

    def _act(self, instructions: Instructions) -> None:
        for instruction in instructions:
            match instruction:
                case SendJoin():
                    self._start(self._join(instruction))
                case ComputeAssignment():
                    self._start(self._compute_assignment(instruction))
                case SendSync():
                    self._start(self._sync(instruction))
                case SendHeartbeat():
                    self._start(self._heartbeat(instruction))
                case SendLeave():
                    self._start(self._leave(instruction))
                case WakeUser():
                    self._on_wake()
        self._arm()

    def _start(self, coroutine: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = self._loop.create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._task_done)
        return task

    def _task_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (failure := task.exception()) is not None:
            logger.error("group_task_failed group=%s error=%r", self.group_id, failure, exc_info=failure)
            error = KafkaError(f"the membership in group {self.group_id!r} has met an unexpected error: {failure!r}")
            error.__cause__ = failure
            self._act(self._machine.instruction_failed(error))

    def _arm(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._closed or self.topics is None:
            return
        due_ms = self._machine.next_deadline_ms()
        # When the refresh ends, it sets the timer again; until then, the age of the metadata needs no timer.
        if not self._refreshes:
            old_ms = self._cluster.refreshed_at_ms + self._config.metadata_max_age_ms
            due_ms = old_ms if due_ms is None else min(due_ms, old_ms)
        if due_ms is not None:
            wait_ms = max(1, due_ms - self._clock.monotonic_ms())
            self._timer = self._loop.call_later(wait_ms / 1000, self._on_timer)

    @property
    def _refreshes(self) -> bool:
        return self._refresh_task is not None and not self._refresh_task.done()

    def _on_timer(self) -> None:
        self._timer = None
        now_ms = self._clock.monotonic_ms()
        self._machine.polled(now_ms if self.polling else self.last_poll_ms)
        age_ms = now_ms - self._cluster.refreshed_at_ms
        if age_ms >= self._config.metadata_max_age_ms and not self._refreshes:
            self._refresh_task = self._loop.create_task(self._refresh_and_rest())
        was_member = bool(self._machine.member_id)
        self._act(self._machine.tick(now_ms))
        if was_member and not self._machine.member_id:
            logger.warning(
                "max_poll_interval_exceeded group=%s: the program has not asked for records for %d ms, so this "
                "consumer leaves its group; raise max_poll_interval_ms, or poll fewer records at a time",
                self.group_id,
                self._config.max_poll_interval_ms,
            )

    def _warn_of_slow_join(self) -> None:
        if self._coordinator.address is None:
            return  # the join has not reached the group
        logger.warning(
            "group_join_slow group=%s: the group is waiting for another member. That is normal while the member "
            "finishes a slow call or batch. If it lasts, look for a consumer that no longer reads, such as one that "
            "was not closed, a failed notebook cell or a killed program; `%s` lists the members",
            self.group_id,
            klamm_command("groups describe", self.group_id),
        )

    async def _join(self, instruction: SendJoin) -> None:
        config = self._config
        logger.info("group_joining group=%s member=%s why=%s", self.group_id, instruction.member_id, instruction.reason)
        request = pb.JoinGroupRequest(
            group_id=self.group_id,
            member_id=instruction.member_id,
            group_instance_id=config.group_instance_id or "",
            client_id=config.client_id,
            protocol_type=CONSUMER_PROTOCOL_TYPE,
            session_timeout_ms=config.session_timeout_ms,
            rebalance_timeout_ms=config.max_poll_interval_ms,
            reason=instruction.reason,
        )
        warning = self._loop.call_later(_SLOW_JOIN_S, self._warn_of_slow_join)
        try:
            for assignor in config.partition_assignment_strategy:
                try:
                    metadata = self._subscription(assignor).encode()
                except Exception as error:  # as in `_compute_assignment`, poll() raises it
                    raise KafkaError(f"the assignor {assignor.name!r} failed: {error!r}") from error
                request.protocols.append(pb.GroupProtocol(name=assignor.name, metadata=metadata))
            timeout_ms = config.max_poll_interval_ms + _JOIN_MARGIN_MS
            response: pb.JoinGroupResponse = await self._coordinator.call_patiently("JoinGroup", request, timeout_ms)
            result = _join_result(response)
        except KafkaError as error:
            logger.info("group_join_failed group=%s error=%s", self.group_id, error)
            result = JoinResult(_code_of(error), str(error))
        finally:
            warning.cancel()
        self._coordinator.note(result.error)
        self._note_wait(result.error, result.message)
        self._act(self._machine.join_answered(instruction.attempt, result, self._clock.monotonic_ms()))

    def _subscription(self, assignor: Assignor) -> ConsumerProtocolSubscription:
        topics = tuple(sorted(self.topics or ()))
        return ConsumerProtocolSubscription(
            topics=topics,
            user_data=assignor.user_data(topics),
            owned_partitions=tuple(sorted(self._owned())),
            generation_id=self._machine.owned_generation_id,
        )

    async def _sync(self, instruction: SendSync) -> None:
        if not self._machine.is_leader:
            self._topics.follow()
        request = pb.SyncGroupRequest(
            group_id=self.group_id,
            generation_id=instruction.generation_id,
            member_id=instruction.member_id,
            group_instance_id=self._config.group_instance_id or "",
            protocol_type=CONSUMER_PROTOCOL_TYPE,
            protocol_name=instruction.protocol_name,
            assignments=[
                pb.MemberAssignment(member_id=member_id, assignment=assignment)
                for member_id, assignment in instruction.assignments.items()
            ],
        )
        code = ErrorCode.NONE
        message = ""
        assignment = b""
        try:
            timeout_ms = self._config.max_poll_interval_ms + _JOIN_MARGIN_MS
            response: pb.SyncGroupResponse = await self._coordinator.call_patiently("SyncGroup", request, timeout_ms)
            code = ErrorCode.of(response.error_code)
            message = response.error_message
            assignment = response.assignment
            if code is ErrorCode.NONE:
                if assignment:  # a group leader may leave out a member
                    ConsumerProtocolAssignment.decode(assignment)
                logger.info("group_synced group=%s generation=%d", self.group_id, instruction.generation_id)
        except KafkaError as error:
            code = _code_of(error)
            message = str(error)
        if code is not ErrorCode.NONE:
            logger.info("group_sync_failed group=%s error=%s %s", self.group_id, code.name, message)
            self._coordinator.note(code)
        # This wait has its own name, because each join succeeds while the coordinator cannot store the assignment.
        self._note_wait(code, message, "the assignment")
        now_ms = self._clock.monotonic_ms()
        self._act(self._machine.sync_answered(instruction.attempt, code, message, assignment, now_ms))

    async def _heartbeat(self, instruction: SendHeartbeat) -> None:
        request = pb.HeartbeatRequest(
            group_id=self.group_id,
            generation_id=instruction.generation_id,
            member_id=instruction.member_id,
            group_instance_id=self._config.group_instance_id or "",
        )
        try:
            response: pb.HeartbeatResponse = await self._coordinator.call("Heartbeat", request)
            code = ErrorCode.of(response.error_code)
            message = response.error_message
        except KafkaError as error:
            code = _code_of(error)
            message = str(error)
        if code is not ErrorCode.NONE:
            logger.info("group_heartbeat_refused group=%s error=%s", self.group_id, code.name)
            self._coordinator.note(code)
        self._note_wait(code, message)
        now_ms = self._clock.monotonic_ms()
        self._act(self._machine.heartbeat_answered(instruction.generation_id, code, now_ms, message))

    def _note_wait(self, code: ErrorCode, message: str, awaited: str = "the coordinator") -> None:
        goal = f"for {awaited} of group {self.group_id!r}"
        if code.retriable:
            self._cluster.waits.failed(goal, message or code.message)
        else:
            self._cluster.waits.ended(goal)

    async def _leave(self, instruction: SendLeave, timeout_ms: float = _LEAVE_TIMEOUT_MS) -> None:
        """Tries to leave the group. If this fails, the coordinator removes the member after its session timeout."""
        logger.info("group_leaving group=%s member=%s why=%s", self.group_id, instruction.member_id, instruction.reason)
        member = pb.LeavingMember(member_id=instruction.member_id, reason=instruction.reason)
        request = pb.LeaveGroupRequest(group_id=self.group_id, members=[member])
        try:
            async with asyncio.timeout(timeout_ms / 1000):  # includes the time to find the coordinator
                await self._coordinator.call("LeaveGroup", request, timeout_ms)
        except (KafkaError, TimeoutError) as error:
            logger.info("group_leave_failed group=%s error=%s", self.group_id, error)

    # --- the leader's part ----------------------------------------------------------------------------------------

    async def _compute_assignment(self, instruction: ComputeAssignment) -> None:
        try:
            assignor = self._topics.assignor(instruction.protocol_name)
            assignments = await self._topics.compute_assignment(instruction.members, assignor, skip=instruction.skip)
        except KafkaError as error:
            self._act(self._machine.assignment_failed(instruction.attempt, error))
        except Exception as error:  # noqa: BLE001  # a user's assignor can raise anything; poll() raises it again
            failure = KafkaError(f"the assignor {instruction.protocol_name!r} failed: {error!r}")
            failure.__cause__ = error
            self._act(self._machine.assignment_failed(instruction.attempt, failure))
        else:
            self._act(self._machine.assignment_computed(instruction.attempt, assignments))

    # --- topics ---------------------------------------------------------------------------------------------------

    def _on_metadata(self) -> None:
        if self.topics is None or self._closed:
            return
        if self._topics.follow_pattern():
            self._act(self._machine.rejoin("the subscription has changed"))
        if self._machine.is_leader and self._machine.state in _MEMBER_STATES and self._topics.have_changed():
            self._act(self._machine.rejoin("topics or partitions have come or gone"))
        self._arm()

    async def _refresh_and_rest(self) -> None:
        try:
            await self._topics.refresh()
        except Exception:  # the outermost frame of the task, which must try again later in any case
            logger.exception("group_refresh_failed group=%s", self.group_id)
        await asyncio.sleep(self._cluster.pause_ms(self._backoff.next_ms()) / 1000)
        self._refresh_task = None
        self._arm()


def _code_of(error: KafkaError) -> ErrorCode:
    """Returns the error code for the state machine. A connection error counts as an unavailable coordinator."""
    if error.retriable and not error.error_code.retriable:
        return ErrorCode.COORDINATOR_NOT_AVAILABLE
    return error.error_code


def _join_result(response: pb.JoinGroupResponse) -> JoinResult:
    return JoinResult(
        error=ErrorCode.of(response.error_code),
        message=response.error_message,
        member_id=response.member_id,
        generation_id=response.generation_id,
        protocol_name=response.protocol_name,
        leader=response.leader,
        skip_assignment=response.skip_assignment,
        members=tuple(response.members),
    )
