"""Ages consumer groups: the sessions of silent members, the rebalances that wait for them, and committed offsets."""

from collections.abc import Container, Iterator
from typing import Any

from ....cluster.deleting_settings import UNLIMITED_MINUTES
from ....faults.seen_request import KIT_CLIENT_PREFIX
from ....node.clocks.confirmed_clock import confirmed_wall_ms
from ...coordination.shard import ShardState
from ...groups.classic.group import ClassicGroup
from ...groups.classic_lookup import group_with_members
from ...groups.coordinator import GroupCoordinator
from ...groups.group import MemberTimeouts
from ...groups.group_request import GroupState, LeaveRequest, LeavingMember
from ...groups.offset_removal import OffsetRemoval
from ...groups.shard import GroupEntry, GroupShard
from .advances import Advances, MemberKey
from .clients import Clients


class GroupTimeTravel:
    """Each method may be called at any time, and returns what it has yet to wait for."""

    def __init__(self, groups: GroupCoordinator, advances: Advances, clients: Clients) -> None:
        self._groups = groups
        self._advances = advances
        self._clients = clients
        groups.age_groups(advances.for_stored)

    def _entries(self, *, with_dormant: bool = False) -> Iterator[tuple[GroupShard, GroupEntry]]:
        for shard in self._groups.shards():
            for entry in tuple(shard.entries.values() if with_dormant else shard.recent_entries()):
                if shard.state is ShardState.ACTIVE and shard.holds(entry):
                    yield shard, entry

    def members(self) -> list[list[Any]]:
        """Returns each member's group id, member id, how long it has been quiet, and whether it is connected, if the
        group knows.
        """
        return [
            [entry.key, member.member_id, member.quiet_ms, _is_connected(member)]
            for shard, entry in self._entries()
            for member in _timeouts(shard, entry)
        ]

    def sessions(self) -> list[tuple[str, str, int]]:
        """Returns each member's group id, its member id, and the milliseconds until its session expires."""
        return [
            (entry.key, member.member_id, member.session_left_ms)
            for shard, entry in self._entries()
            for member in _timeouts(shard, entry)
        ]

    def is_rebalancing(self) -> bool:
        """Returns True if the members of any group are still getting their partitions."""
        settled = (GroupState.STABLE, GroupState.EMPTY, GroupState.DEAD)
        return any(entry.machine.state not in settled for _, entry in self._entries())

    async def end_sessions(self, dead: Container[MemberKey]) -> list[str]:
        """Removes the members whose time is over, and those in `dead` whatever their time."""
        waiting = []
        for shard, entry in self._entries():
            overdue = []
            passed_over = []
            for member in _timeouts(shard, entry):
                key = (entry.key, member.member_id)
                is_late = self._is_late(shard, key, member)
                if key in dead or self._has_expired(shard, key, member) or (is_late and not member.keeps_place):
                    overdue.append(LeavingMember(member.member_id, None, "a test has moved time past its time-out"))
                elif is_late:
                    passed_over.append(member.member_id)
            if overdue and (error := (await self._groups.leave(LeaveRequest(entry.key, tuple(overdue)))).error):
                waiting.append(f"members of group {entry.key} cannot be removed: {error.name}")
            if passed_over and isinstance(group := entry.machine, ClassicGroup) and shard.holds(entry):
                shard.carry_out(entry, group, group.go_on_without(passed_over, shard.clock.monotonic_ms()))
        return waiting

    def _has_expired(self, shard: GroupShard, key: MemberKey, member: MemberTimeouts) -> bool:
        added_ms = self._advances.for_member(key, self._heard_ms(shard, key))
        return added_ms > 0 and added_ms >= member.session_left_ms

    def _is_late(self, shard: GroupShard, key: MemberKey, member: MemberTimeouts) -> bool:
        """Returns True if the rebalance has waited long enough for the member."""
        if member.rebalance_left_ms is None:
            return False
        since_ms = max(self._heard_ms(shard, key), shard.clock.wall_ms() - member.rebalance_waited_ms)
        added_ms = self._advances.for_member(key, since_ms)
        return added_ms > 0 and added_ms >= member.rebalance_left_ms

    def _heard_ms(self, shard: GroupShard, key: MemberKey) -> int:
        return shard.clock.wall_ms() - shard.clock.monotonic_ms() + int(self._clients.heard_s(key) * 1000)

    async def expire_offsets(self, *, is_advancing: bool) -> list[str]:
        """Removes the offsets that are too old. Between advances, it visits dormant groups only with a retention."""
        retentions_ms = (shard.context.offsets_retention_ms() for shard in self._groups.shards())
        has_retention = any(retention_ms < UNLIMITED_MINUTES * 60_000 for retention_ms in retentions_ms)
        waiting = []
        for shard, entry in self._entries(with_dormant=is_advancing or has_retention):
            if not self._has_old_offsets(shard, entry):
                continue
            if confirmed_wall_ms(shard.clock) is None:
                return ["no offset expires while the clock is in doubt"]
            OffsetRemoval(shard, self._advances.for_stored).expire_group(entry)
            if error := await shard.committed_through(shard.log.log_end_offset()):
                waiting.append(f"the expiry of the offsets of group {entry.key} is not replicated: {error.name}")
        return waiting

    def _has_old_offsets(self, shard: GroupShard, entry: GroupEntry) -> bool:
        """Returns True if moved time may have expired offsets of the group.

        Other groups are left alone: the expiry would also remove one that is only empty.
        """
        added_ms = self._advances.for_stored
        wall_ms = shard.clock.wall_ms()
        offsets = shard.offsets.latest(entry.key).values()
        if any(
            committed.expire_timestamp_ms is not None and added_ms(committed.commit_timestamp_ms)
            for committed in offsets
        ):
            return True
        since_ms = min(
            (committed.commit_timestamp_ms for committed in offsets), default=entry.machine.offsets_expire_since_ms
        )
        if since_ms is None or not added_ms(since_ms):
            return False
        return wall_ms - since_ms + added_ms(since_ms) >= shard.context.offsets_retention_ms()


def _is_connected(member: MemberTimeouts) -> bool | None:
    """Returns whether a member is connected, for use when no broker has seen a request from it."""
    if member.client_id is None:
        return False  # no harm is done if it does live: it is given another member id
    return member.client_id.startswith(KIT_CLIENT_PREFIX) or member.is_connected


def _timeouts(shard: GroupShard, entry: GroupEntry) -> list[MemberTimeouts]:
    group = group_with_members(shard, entry.key)
    return [] if group is None else group[1].member_timeouts(shard.clock.monotonic_ms())
