"""The members of one classic group, its leader, and the protocols that all members support. Pure.

    pending     a client that was given a member id (KIP-394) and has not joined with it yet; not counted as a member
    member      a client that has joined; `joined` is true while it takes part in the current rebalance
    static      a member with a group.instance.id (KIP-345), which keeps its place when its member id changes

`rebalance.py` decides what the group does about them, and when.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Final

from ....base.invariant import invariant
from ....proto.errors import ErrorCode
from ...coordination.effects import Ticket
from ..group_request import UNKNOWN_MEMBER_ID, JoinedMember, JoinRequest
from ..records import MemberMetadata

type Protocols = tuple[tuple[str, bytes], ...]
"""Name and metadata of each protocol that a member supports, in its order of preference."""
_PROTOCOL_OVERHEAD: Final = 200
"""The memory that a protocol takes besides its name and metadata, about."""
_MEMBER_OVERHEAD: Final = 500


def size_of(protocols: Protocols) -> int:
    """Estimates the memory that the protocols take, in bytes."""
    return sum(_PROTOCOL_OVERHEAD + len(name) + len(metadata) for name, metadata in protocols)


def size_without_protocols(member: Member | JoinRequest) -> int:
    """Estimates the memory that a member and its names take, in bytes."""
    return _MEMBER_OVERHEAD + len(member.member_id) + len(member.client_id) + len(member.group_instance_id or "")


@dataclass(slots=True)
class Member:
    """One member. Times are the clock's monotonic time in ms."""

    member_id: str
    group_instance_id: str | None
    client_id: str
    client_host: str
    rebalance_timeout_ms: int
    session_timeout_ms: int
    protocols: Protocols
    assignment: bytes = b""
    session_deadline_ms: int = 0  # each sign of life extends it
    join_ticket: Ticket | None = None  # None while `joined`: the client has disconnected
    sync_ticket: Ticket | None = None  # the same while `syncing`
    joined: bool = False  # waits for the current rebalance to complete
    syncing: bool = False  # waits for its assignment
    is_new: bool = False  # was not answered yet since it first joined
    is_silent_since_load: bool = False  # loaded from the log, and has sent nothing since
    anonymous: bool = False  # its client learns its id with the first answer: if that is lost, it cannot join again
    # Until it is told of the next generation: its epoch in the KIP-848 group that this group was before.
    member_epoch: int | None = None

    @property
    def is_static(self) -> bool:
        return self.group_instance_id is not None

    @property
    def waits(self) -> bool:
        """A member that waits for an answer counts as alive. A new member does not: its client may have given up."""
        return not self.is_new and (self.joined or self.syncing)

    def supports(self, protocol_name: str | None) -> bool:
        return any(name == protocol_name for name, _ in self.protocols)

    def metadata(self, protocol_name: str) -> bytes:
        """Returns the metadata of this protocol, which the member must support."""
        for name, metadata in self.protocols:
            if name == protocol_name:
                return metadata
        invariant(False, f"member {self.member_id} does not speak {protocol_name}")
        return b""

    def vote(self, candidates: set[str]) -> str:
        """Returns the candidate that the member prefers. It must support one of them."""
        for name, _ in self.protocols:
            if name in candidates:
                return name
        invariant(False, f"member {self.member_id} speaks none of {sorted(candidates)}")
        return ""

    def joined_member(self, protocol_name: str) -> JoinedMember:
        """Returns the member as the leader is told of it."""
        return JoinedMember(self.member_id, self.group_instance_id, self.metadata(protocol_name))

    def record(self, protocol_name: str, assignment: bytes) -> MemberMetadata:
        """Returns the member as it is written to the log."""
        return MemberMetadata(
            member_id=self.member_id,
            group_instance_id=self.group_instance_id,
            client_id=self.client_id,
            client_host=self.client_host,
            rebalance_timeout_ms=self.rebalance_timeout_ms,
            session_timeout_ms=self.session_timeout_ms,
            subscription=self.metadata(protocol_name),
            assignment=assignment,
        )


def member_of_request(request: JoinRequest, member_id: str) -> Member:
    """Returns a member that joins for the first time."""
    return Member(
        member_id=member_id,
        group_instance_id=request.group_instance_id,
        client_id=request.client_id,
        client_host=request.client_host,
        rebalance_timeout_ms=request.rebalance_timeout_ms,
        session_timeout_ms=request.session_timeout_ms,
        protocols=request.protocols,
        is_new=True,
        anonymous=request.member_id == UNKNOWN_MEMBER_ID and request.group_instance_id is None,
    )


def member_of_record(record: MemberMetadata, protocol_name: str) -> Member:
    """Returns a member that an earlier coordinator has written. The log has only the chosen protocol."""
    return Member(
        member_id=record.member_id,
        group_instance_id=record.group_instance_id,
        client_id=record.client_id,
        client_host=record.client_host,
        rebalance_timeout_ms=record.rebalance_timeout_ms,
        session_timeout_ms=record.session_timeout_ms,
        protocols=((protocol_name, record.subscription),),
        assignment=record.assignment,
        is_silent_since_load=True,
    )


class Members:
    """All members, in the order in which they joined. The first one leads until it leaves."""

    def __init__(self) -> None:
        self.leader_id: str | None = None  # None only while there are no members
        self.pending: dict[str, int] = {}  # member ids given to clients (KIP-394), and when they expire
        self.pending_sync: set[str] = set()  # members that have not asked for their assignment in this generation
        self._members: dict[str, Member] = {}
        self._static: dict[str, str] = {}  # instance id to member id
        self._joined = 0  # the number of `joined` members
        self._speakers: dict[str, int] = {}  # protocol name to the number of members that support it
        self.metadata_bytes = 0  # of all members, with their protocols

    def __len__(self) -> int:
        return len(self._members)

    def __iter__(self) -> Iterator[Member]:
        return iter(self._members.values())

    def __contains__(self, member_id: str) -> bool:
        return member_id in self._members

    def __getitem__(self, member_id: str) -> Member:
        return self._members[member_id]

    @property
    def pending_bytes(self) -> int:
        """The approximate memory of the pending ids. Each contains a client id, so it can be long."""
        return _MEMBER_OVERHEAD * len(self.pending) + sum(map(len, self.pending))

    @property
    def joined_count(self) -> int:
        return self._joined

    @property
    def all_joined(self) -> bool:
        """True if the rebalance need not wait for any member, nor for a client that was just given a member id."""
        return self._joined == len(self._members) and not self.pending

    @property
    def leader(self) -> Member | None:
        return None if self.leader_id is None else self._members[self.leader_id]

    def is_leader(self, member_id: str) -> bool:
        return self.leader_id == member_id

    @property
    def rebalance_timeout_ms(self) -> int:
        """The longest that any member asked for."""
        return max((member.rebalance_timeout_ms for member in self), default=0)

    def static_member_id(self, group_instance_id: str) -> str | None:
        return self._static.get(group_instance_id)

    def check(self, member_id: str, group_instance_id: str | None) -> ErrorCode:
        """Returns UNKNOWN_MEMBER_ID, or FENCED_INSTANCE_ID if another member has taken over the instance id (KIP-345).

        With NONE, the member is no longer silent since the load.
        """
        if group_instance_id is not None:
            current = self._static.get(group_instance_id)
            if current is None:
                return ErrorCode.UNKNOWN_MEMBER_ID
            if current != member_id:
                # Consumers give up when they are fenced. But the log may have an older member id of this instance: one
                # given in a rebalance is written only at its end, which the last coordinator may not have reached.
                is_silent_since_load = self._members[current].is_silent_since_load
                return ErrorCode.UNKNOWN_MEMBER_ID if is_silent_since_load else ErrorCode.FENCED_INSTANCE_ID
        member = self._members.get(member_id)
        if member is None:
            return ErrorCode.UNKNOWN_MEMBER_ID
        member.is_silent_since_load = False
        return ErrorCode.NONE

    # --- changes ---

    def add(self, member: Member) -> None:
        """Adds a member. Its protocols must have been checked, and its ids must be free."""
        invariant(member.member_id not in self._members, f"member {member.member_id} is there already")
        if member.group_instance_id is not None:
            invariant(member.group_instance_id not in self._static, f"{member.group_instance_id} is there already")
            self._static[member.group_instance_id] = member.member_id
        self._members[member.member_id] = member
        self._count(member, 1)
        self.pending.pop(member.member_id, None)
        if self.leader_id is None:
            self.leader_id = member.member_id

    def remove(self, member_id: str) -> None:
        """Removes a member or a pending id, if it is there. If it was the leader, the next member takes over."""
        member = self._members.pop(member_id, None)
        if member is not None:
            self._count(member, -1)
            if member.group_instance_id is not None:
                del self._static[member.group_instance_id]
        self.pending.pop(member_id, None)
        self.pending_sync.discard(member_id)
        if self.leader_id == member_id:
            self.leader_id = next(iter(self._members), None)

    def rename_static(self, member: Member, new_member_id: str) -> Member:
        """Gives a static member a new member id. It keeps its place and leadership; nobody waits for answers to it."""
        instance_id = member.group_instance_id
        invariant(instance_id is not None, f"member {member.member_id} is not static")
        renamed = replace(member, member_id=new_member_id, join_ticket=None, sync_ticket=None)
        renamed.joined = renamed.syncing = renamed.is_new = renamed.is_silent_since_load = False
        self._count(member, -1)
        self._members = {
            renamed.member_id if member_id == member.member_id else member_id: renamed if kept is member else kept
            for member_id, kept in self._members.items()
        }
        self._count(renamed, 1)
        if instance_id is not None:
            self._static[instance_id] = new_member_id
        if self.leader_id == member.member_id:
            self.leader_id = new_member_id
        if member.member_id in self.pending_sync:
            self.pending_sync.discard(member.member_id)
            self.pending_sync.add(new_member_id)
        return renamed

    def update(self, member: Member, protocols: Protocols, rebalance_timeout_ms: int, session_timeout_ms: int) -> None:
        """Takes up what a member says when it joins again."""
        self._count(member, -1)
        member.protocols = protocols
        member.rebalance_timeout_ms = rebalance_timeout_ms
        member.session_timeout_ms = session_timeout_ms
        self._count(member, 1)

    def set_joined(self, member: Member, joined: bool, ticket: Ticket | None = None) -> None:
        """Sets whether it takes part in the current rebalance, and which ticket is answered at its end."""
        self._joined += joined - member.joined
        member.joined = joined
        member.join_ticket = ticket

    def _count(self, member: Member, by: int) -> None:
        self._joined += by if member.joined else 0
        self.metadata_bytes += by * (size_without_protocols(member) + size_of(member.protocols))
        for name in {name for name, _ in member.protocols}:
            speakers = self._speakers.get(name, 0) + by
            if speakers:
                self._speakers[name] = speakers
            else:
                del self._speakers[name]

    # --- choices ---

    def elect_joined_leader(self) -> bool:
        """Makes sure that the leader has joined and is still connected; if not, elects the first such member.

        False if nobody has joined.
        """
        leader = self.leader
        if leader is not None and leader.joined and leader.join_ticket is not None:
            return True
        joined = [member for member in self if member.joined]
        if not joined:
            return False
        reachable = next((member for member in joined if member.join_ticket is not None), None)
        if reachable is not None:
            self.leader_id = reachable.member_id
        elif leader is None or not leader.joined:
            self.leader_id = joined[0].member_id
        return True

    def all_speak_one_of(self, names: set[str]) -> bool:
        """Returns True if every member supports at least one and the same of these protocols."""
        return any(self._speakers.get(name, 0) == len(self._members) for name in names)

    def select_protocol(self) -> str:
        """Chooses the group's protocol.

        Each member votes for its favourite among the protocols that all support. In a draw the first vote counts.
        """
        invariant(len(self) > 0, "no protocol without a member")
        candidates = {name for name, speakers in self._speakers.items() if speakers == len(self._members)}
        votes: dict[str, int] = {}
        for member in self:
            name = member.vote(candidates)
            votes[name] = votes.get(name, 0) + 1
        return max(votes, key=votes.__getitem__)
