"""The commands behind `group.evict()` and `group.rebalance()`.

The kit asks all brokers. Each returns None unless it coordinates the group, and else the client ids of the members.
"""

from typing import Any

from ...proto.errors import ErrorCode
from ..groups.classic_lookup import group_with_members
from ..groups.coordinator import GroupCoordinator
from ..groups.group import Rebalances
from ..groups.group_request import LeaveRequest, LeavingMember
from ..groups.shard import GroupShard


class GroupCommands:
    """Lives on the broker's event loop."""

    def __init__(self, groups: GroupCoordinator) -> None:
        self._groups = groups

    async def evict(self, arguments: dict[str, Any]) -> list[str] | None:
        """Removes the members of `group` whose client id is `client`; all if that is None."""
        group_id = arguments["group"]
        shard = self._groups.shard_of(group_id)
        if isinstance(shard, ErrorCode):
            return None
        clients = _clients(shard, group_id)
        chosen = [member_id for member_id, client in clients.items() if arguments["client"] in (None, client)]
        leaving = tuple(LeavingMember(member_id, None, "a test has evicted it") for member_id in chosen)
        if leaving and (await self._groups.leave(LeaveRequest(group_id, leaving))).error:
            return None
        return list(clients.values())

    async def rebalance(self, arguments: dict[str, Any]) -> list[str] | None:
        """Makes the members of `group` give up their partitions and get them again."""
        group_id = arguments["group"]
        shard = self._groups.shard_of(group_id)
        if isinstance(shard, ErrorCode):
            return None
        clients = _clients(shard, group_id)
        if clients and isinstance(group := (entry := shard.entries[group_id]).machine, Rebalances):
            shard.carry_out(entry, group, group.force_rebalance(shard.clock.monotonic_ms()))
            if await shard.committed_through(entry.last_end_offset):
                return None
        return list(clients.values())


def _clients(shard: GroupShard, group_id: str) -> dict[str, str]:
    """Returns the client id of each member, by member id."""
    group = group_with_members(shard, group_id)
    members = [] if group is None else group[1].member_timeouts(shard.clock.monotonic_ms())
    return {member.member_id: member.client_id for member in members if member.client_id is not None}
