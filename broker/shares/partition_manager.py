"""The share partitions that one broker leads, and the members that read them. It opens no socket, and checks no rights.

A member is a `ShareMember`, and a partition as one group reads it is a `LedPartition`. Their modules are imported
when they are first needed, because most clusters have no share group.
"""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Callable, Collection, Coroutine
from typing import TYPE_CHECKING, Any, Final

from ...cluster.features import has_share_groups
from ...cluster.process.bounded_log import BoundedLog
from ...cluster.process.eager_start import start_eagerly
from ...proto.errors import ErrorCode
from ...proto.identifiers import USUAL_BATCH_BYTES_MAX, TopicIdPartition
from ...transport.cancellation import end_tasks
from ..coordination.metadata_refresh import MetadataRefresh
from .cut_batches import CutBatches
from .state_writer import StateWriter

if TYPE_CHECKING:
    from ...cluster.clock import Clock
    from ...cluster.group_settings import GroupSettings
    from ...cluster.image import MetadataImage
    from ..coordination.state_topic import Submit
    from ..peers.forwarder import Forwarder
    from ..replication.leader_replica import LeaderReplica
    from ..replication.partition import Partition
    from ..replication.replica_manager import ReplicaManager
    from .delivery import AcknowledgeType, Progress
    from .led_partition import LedPartition
    from .share_member import ShareMember
    from .stored_state import Snapshot, StateStore

logger = logging.getLogger(__name__)

PARTITIONS_MAX: Final = 100_000
"""Share partitions in memory. Clients can make up any number of groups."""
_NOT_LOADED: Final = "The partition's leader writes them when a member of the group next reads it"
_HAND_OVER_SECONDS: Final = 0.1
"""A large response counts against the memory for this long. Then its listener has it, and counts it."""


class SharePartitionManager:
    """One per broker. Call `metadata_applied` for each new image, and `shutdown` at the end."""

    def __init__(
        self,
        *,
        replicas: ReplicaManager,
        store: StateStore,
        forwarder: Forwarder,
        submit: Submit,
        settings: Callable[[str], GroupSettings],
        image: Callable[[], MetadataImage],
        clock: Clock,
        sessions_max: int,
        on_fatal: Callable[[Exception], None],
    ) -> None:
        """`settings` returns the same object for a group until they change. `on_fatal` is called after a bug.
        `forwarder` writes dead letters, and `submit` creates their topics."""
        self._image = image
        self._sessions_max = sessions_max
        self._on_fatal = on_fatal
        self._members: dict[tuple[str, str], ShareMember] = {}
        self._led: dict[tuple[str, TopicIdPartition], LedPartition] = {}
        self._tasks: dict[asyncio.Task[None], None] = {}
        self._is_stopped = False
        self._has_warned = False
        self.replicas = replicas
        self.store = store
        self.forwarder = forwarder
        self.submit = submit
        self.metadata_refresh = MetadataRefresh(image, submit)
        self.settings = settings
        self.clock = clock
        self.writer = StateWriter(store, self._start)
        self.cut_batches = CutBatches()
        self.acknowledged: Counter[AcknowledgeType] = Counter()  # records, since the start
        self.expired_locks = 0  # records, since the start
        self.dropped = 0  # the same
        self._log = BoundedLog(logger)

    def report_dropped(self, group_id: str, partition: str, count: int) -> None:
        """Reports records that were archived without a dead letter. Only this report distinguishes them from accepted
        ones.
        """
        self.dropped += count
        message = "jobs_dropped group=%r partition=%s count=%d: the group has no dead-letter topic"
        self._log.warning(message, group_id, partition, count)

    @property
    def is_enabled(self) -> bool:
        """False until the cluster has switched share groups on."""
        return has_share_groups(self._image().metadata_version)

    @property
    def members(self) -> Collection[ShareMember]:
        return self._members.values()

    @property
    def partitions(self) -> Collection[LedPartition]:
        return self._led.values()

    def has_member(self, group_id: str, member_id: str) -> bool:
        return (group_id, member_id) in self._members

    def open(self, group_id: str, member_id: str) -> ShareMember | ErrorCode:
        """Closes the member's earlier session first. Returns SHARE_SESSION_LIMIT_REACHED if there are too many."""
        from .share_member import ShareMember

        if (earlier := self._members.get((group_id, member_id))) is not None:
            earlier.close()
        if len(self._members) >= self._sessions_max:
            return ErrorCode.SHARE_SESSION_LIMIT_REACHED
        member = self._members[group_id, member_id] = ShareMember(self, group_id, member_id)
        return member

    def progress(self, group_id: str, partition: TopicIdPartition, stored: Snapshot) -> Progress | ErrorCode:
        """Computes the progress from the state in memory, or from `stored` if no member reads the partition now."""
        from .leased_state import end_of_known_records
        from .led_partition import rules_of
        from .share_partition import SharePartition

        found = self.leading(partition)
        if isinstance(found, ErrorCode):
            return found
        settings, replica = self.settings(group_id), found[0]
        led = self._led.get((group_id, partition))
        core = led.state.core if led is not None and led.refresh() else None
        if core is None:
            core = SharePartition(stored, rules_of(settings))
            if stored.leader_epoch >= 0 or 0 <= stored.log_epoch < found[1].leader_epoch:
                core.truncate(end_of_known_records(replica, stored))
        core.advance_log_start(replica.log.log_start_offset)
        if led is not None:
            led.changed()
        is_stable = settings.share_isolation_level == "read_committed"
        end_offset = replica.last_stable_offset if is_stable else replica.high_watermark
        progress = core.progress(end_offset, self.clock.monotonic_ms())
        if led is None or led.state.core is None:
            return progress._replace(problem=_NOT_LOADED if progress.archiving else "")
        return progress._replace(problem=led.dead_letter_problem)

    def fence(self, group_id: str, partition: TopicIdPartition, state_epoch: int) -> None:
        """Forgets the state in memory if it has this epoch, which a reset or a deletion has ended."""
        led = self._led.get((group_id, partition))
        if led is not None and led.state.state_epoch == state_epoch:
            led.state.drop(ErrorCode.INVALID_RECORD_STATE)
            led.changed()

    def metadata_applied(self, _: MetadataImage) -> None:
        """Leaders and settings may have changed."""
        for led in tuple(self._led.values()):
            led.refresh()
        for member in tuple(self._members.values()):
            member.retry()

    def end_waits(self) -> None:
        """Answers all waiting members."""
        for member in self._members.values():
            member.end_wait()

    async def shutdown(self) -> None:
        """Forgets all locks. Their deliveries do not count, as after any change of the leader."""
        self._is_stopped = True
        for led in tuple(self._led.values()):
            led.close()
        for member in tuple(self._members.values()):
            member.close()
        await end_tasks(*self._tasks)

    # --- for members and partitions ------------------------------------------------------------------------

    def leading(self, name: TopicIdPartition) -> tuple[Partition, LeaderReplica] | ErrorCode:
        """See `Partitions.leading`."""
        topic = self._image().topic_names.get(name.topic_id)
        if topic is None:
            return ErrorCode.UNKNOWN_TOPIC_ID
        if self._is_stopped:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        return self.replicas.partitions.leading(topic, name.topic_id, name.partition, None)

    def led_partition(self, group_id: str, name: TopicIdPartition) -> LedPartition | ErrorCode:
        from .led_partition import LedPartition

        led = self._led.get((group_id, name))
        if led is not None and led.refresh():
            return led
        found = self.leading(name)
        if isinstance(found, ErrorCode):
            return found
        if len(self._led) >= PARTITIONS_MAX:
            if not self._has_warned:
                logger.warning("share_partitions_refused limit=%d group=%r", PARTITIONS_MAX, group_id)
            self._has_warned = True
            return ErrorCode.UNKNOWN_SERVER_ERROR
        led = self._led[group_id, name] = LedPartition(self, group_id, *found)
        return led

    def forget(self, group_id: str, name: TopicIdPartition) -> None:
        del self._led[group_id, name]

    def closed(self, member: ShareMember) -> None:
        del self._members[member.group_id, member.member_id]

    def count_response(self, size_bytes: int) -> None:
        """Members that are served in the same moment must not each read a large batch."""
        if size_bytes > USUAL_BATCH_BYTES_MAX:
            key, responses = object(), self.replicas.large_responses
            responses.hold(key, size_bytes, lambda: None)
            asyncio.get_running_loop().call_later(_HAND_OVER_SECONDS, responses.release, key)

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Runs this until it ends, or until the shutdown."""
        task = asyncio.create_task(work, name="share-partitions")
        self._tasks[task] = None
        task.add_done_callback(self._task_ended)
        return task

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        try:
            rest = start_eagerly(work)
        except Exception as error:  # noqa: BLE001  # outermost, as if it had been a task
            self._fail(error)
        else:
            if rest is not None:
                self.spawn(rest)

    def _task_ended(self, task: asyncio.Task[None]) -> None:
        del self._tasks[task]
        if not task.cancelled() and isinstance(error := task.exception(), Exception):
            self._fail(error)

    def _fail(self, error: Exception) -> None:
        logger.error("share_task_failed", exc_info=error)
        self._on_fatal(error)
