"""Decides the heartbeats of one streams group, and keeps what they need besides the records. Pure.

That is the offsets that members report, and the times at which the group changed. A new coordinator has neither.
"""

from typing import Final

from ....cluster.group_settings import GroupSettings
from ....proto.errors import ErrorCode
from ..modern.heartbeat_pace import SHORTEST_MS, HeartbeatPace
from ..modern.topics_view import NewestTopics
from .change import GroupChange
from .layout import Layout, lay_out
from .reports import EndpointMap, endpoint_map, statuses
from .request import StatusCode, StreamsHeartbeatRequest, StreamsHeartbeatResult, TaskOffsets
from .state import StreamsGroupState
from .topology import TaskId, Topology

_NO_HURRY: Final = (StatusCode.MISSING_SOURCE_TOPICS, StatusCode.INCORRECTLY_PARTITIONED_TOPICS)
"""Kafka Streams gives up after it has waited two heartbeat intervals for its source topics."""
_OFFSET_BYTES: Final = 200
"""An estimate of the memory that the reported offset of one task takes."""


class Heartbeats:
    """Times are the clock's monotonic time in ms."""

    def __init__(self, topics: NewestTopics, pace: HeartbeatPace) -> None:
        self._topics = topics
        self._pace = pace
        self._layout: Layout | None = None
        self._endpoints: tuple[StreamsGroupState, EndpointMap] | None = None  # with the state that they are of
        self.offsets: dict[str, TaskOffsets] = {}  # by member id
        self.end_offsets: dict[str, TaskOffsets] = {}
        self.must_revoke_all: set[str] = set()  # members, with their next heartbeat; only in test clusters
        self._delayed_until_ms = 0  # the end of the initial delay
        self._assigned_ms: int | None = None  # of the last target assignment
        self._changed_ms: int | None = None  # None: before this coordinator loaded the group

    @property
    def offset_bytes(self) -> int:
        """The approximate memory of the offsets that members have reported."""
        return _OFFSET_BYTES * (sum(map(len, self.offsets.values())) + sum(map(len, self.end_offsets.values())))

    def offset_growth(self, request: StreamsHeartbeatRequest) -> int:
        """Returns the most that a request can add to `offset_bytes`."""
        count = 0
        for kept, reported in ((self.offsets, request.task_offsets), (self.end_offsets, request.task_end_offsets)):
            if reported is not None:
                count += len(reported) - len(kept.get(request.member_id, ()))
        return _OFFSET_BYTES * count

    def topics_changed(self) -> None:
        """Makes the next heartbeat look at the topics again."""
        self._layout = None
        self._endpoints = None

    def layout_of(self, state: StreamsGroupState) -> Layout:
        if self._layout is None or self._layout.topology is not state.topology:
            self._layout = lay_out(state.topology, self._topics())
        return self._layout

    def appended(self, before: StreamsGroupState, after: StreamsGroupState, now_ms: int) -> None:
        """Takes up a change that is in the log."""
        if after.assignment_epoch != before.assignment_epoch:
            is_first = not after.members or self.layout_of(after).problem is not None
            self._assigned_ms = None if is_first else now_ms
        if (after.metadata.epoch, after.assignment_epoch) != (before.metadata.epoch, before.assignment_epoch):
            self._changed_ms = now_ms
        self.forget_all_but(after)

    def forget_all_but(self, state: StreamsGroupState) -> None:
        """Drops the offsets of former members."""
        for reported in (self.offsets, self.end_offsets):
            for member_id in reported.keys() - state.members.keys():
                del reported[member_id]

    def decide(
        self,
        request: StreamsHeartbeatRequest,
        before: StreamsGroupState,
        change: GroupChange,
        settings: GroupSettings,
        now_ms: int,
    ) -> StreamsHeartbeatResult:
        """Completes the change of a member that was admitted and stays, and returns the response."""
        member_id = request.member_id
        for kept, reported in ((self.offsets, request.task_offsets), (self.end_offsets, request.task_end_offsets)):
            if reported is not None:
                kept[member_id] = _within(change.state.topology, reported)
        if not before.members:
            self._delayed_until_ms = now_ms + settings.streams_initial_rebalance_delay_ms
        layout = self.layout_of(change.state)
        change.follow(layout, settings)
        if change.must_retarget or self._may_assign(settings, len(before.members), now_ms):
            change.retarget(layout, settings, self.offsets)
        self._step(request, change)
        if change.state.metadata.epoch != before.metadata.epoch or (
            self._changed_ms is None and not change.state.current(member_id).is_reconciled_to(before.metadata.epoch)
        ):
            self._changed_ms = now_ms
        return self._result(request, before, change.state, settings, now_ms)

    def _step(self, request: StreamsHeartbeatRequest, change: GroupChange) -> None:
        member_id = request.member_id
        epoch = request.member_epoch
        owned = request.owned
        if member_id in self.must_revoke_all and (owned is None or owned.active):
            change.revoke_all(member_id, epoch)
        else:
            change.reconcile(member_id, epoch, owned)
        self.must_revoke_all.discard(member_id)

    def _may_assign(self, settings: GroupSettings, member_count: int, now_ms: int) -> bool:
        """Returns False in the initial delay, and within streams.assignment.interval.ms of the last one (KIP-1263)."""
        interval_ms = settings.assignment_intervals["streams"].ms_for(member_count)
        is_due = self._assigned_ms is None or now_ms - self._assigned_ms >= interval_ms
        return is_due and now_ms >= self._delayed_until_ms

    def _result(
        self,
        request: StreamsHeartbeatRequest,
        before: StreamsGroupState,
        after: StreamsGroupState,
        settings: GroupSettings,
        now_ms: int,
    ) -> StreamsHeartbeatResult:
        member_id = request.member_id
        layout = self.layout_of(after)
        held = after.current(member_id)
        endpoints = self._endpoints_of(after)
        # A member reports its tasks when it joins and after every error, so also after a response that was lost.
        has_changed = after is not before and held.assigned != before.current(member_id).assigned
        return StreamsHeartbeatResult(
            ErrorCode.NONE,
            member_id=member_id,
            member_epoch=held.member_epoch,
            heartbeat_interval_ms=self._interval_ms(layout, settings.streams_heartbeat_interval_ms, now_ms),
            acceptable_recovery_lag=settings.streams_acceptable_recovery_lag,
            task_offset_interval_ms=settings.streams_task_offset_interval_ms,
            statuses=tuple(statuses(after, member_id, layout, settings, is_delayed=now_ms < self._delayed_until_ms)),
            tasks=held.assigned if has_changed or request.owned is not None else None,
            endpoints_epoch=endpoints.epoch,
            endpoints=None if request.endpoints_epoch == endpoints.epoch else endpoints.endpoints,
            topic_names=after.topology.topic_names,
            topics_to_create=layout.missing,
            configured_interval_ms=settings.streams_heartbeat_interval_ms,
            uneven_merge=layout.uneven_merge,
        )

    def _endpoints_of(self, state: StreamsGroupState) -> EndpointMap:
        if self._endpoints is None or self._endpoints[0] is not state:
            self._endpoints = state, endpoint_map(state, self.layout_of(state))
        return self._endpoints[1]

    def _interval_ms(self, layout: Layout, configured_ms: int, now_ms: int) -> int:
        """Returns the heartbeat interval, which is short while the group changes.

        It grows by doubling, because Kafka Streams logs each new value.
        """
        if layout.problem is not None and layout.problem.code in _NO_HURRY:
            return configured_ms
        steps = -(-self._pace.interval_ms(self._changed_ms, configured_ms, now_ms) // SHORTEST_MS)
        return min(SHORTEST_MS << (steps - 1).bit_length(), configured_ms)


def _within(topology: Topology, offsets: TaskOffsets) -> TaskOffsets:
    """Returns the offsets that belong to the topology's subtopologies.

    They share its strings, so long ids take no more memory.
    """
    ids = {subtopology_id: subtopology_id for subtopology_id in topology.input_topics}
    return {
        TaskId(ids[subtopology_id], partition): offset
        for (subtopology_id, partition), offset in offsets.items()
        if subtopology_id in ids
    }
