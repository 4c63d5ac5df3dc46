"""The voter set in the quorum's log, and the rules for changing it (KIP-853). Pure.

A quorum begins with the voters in the configuration of its controllers. The first change puts all voters into an entry
of the log; from there on, the newest such entry counts, whether it is committed or not (Raft thesis, 4.1). A snapshot
has the voters at its end.

A voter is a controller with a certain disk: its id together with the id of its directory. An empty or exchanged disk
has another directory id, so it cannot vote in the name of the lost one. The controllers that a quorum began with have
none: if their data is lost, they can only come back as learners (learners.py), or be replaced.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Final

from ...proto import raft_pb2
from ...proto.errors import ErrorCode
from ...proto.identifiers import NodeId
from .contract import VoterChangeError

DIRECTORY_ID_BYTES: Final = 16
VOTERS_MAX: Final = 9
"""Each commit waits for a majority of them, and nobody needs to survive the loss of more than four."""


@dataclass(frozen=True, slots=True)
class Voter:
    """A controller that votes, or wants to."""

    node_id: NodeId
    directory_id: bytes = b""  # b"": the quorum began with it
    host: str = ""
    port: int = 0

    @classmethod
    def from_message(cls, message: raft_pb2.Voter) -> Voter:
        return cls(NodeId(message.controller_id), message.directory_id, message.host, message.port)

    def to_message(self) -> raft_pb2.Voter:
        return raft_pb2.Voter(
            controller_id=self.node_id, directory_id=self.directory_id, host=self.host, port=self.port
        )


@dataclass(frozen=True, slots=True)
class VoterSet:
    """All voters from one entry on."""

    voters: Mapping[NodeId, Voter]
    request_id: bytes = b""  # of the request that led to it
    recovered_index: int = 0  # `klamm recover` began the log there; shorter logs are of the quorum that it replaced

    @classmethod
    def of(cls, voters: Iterable[Voter], request_id: bytes = b"") -> VoterSet:
        return cls({voter.node_id: voter for voter in sorted(voters, key=lambda voter: voter.node_id)}, request_id)

    @classmethod
    def decode(cls, data: bytes) -> VoterSet:
        """Decodes a voter set.

        :raises ValueError: no controller has written this
        """
        try:
            message = raft_pb2.VoterSet.FromString(data)
        except Exception as error:  # noqa: BLE001 - protobuf has a class of its own in each implementation
            raise ValueError(f"voters that cannot be read: {error}") from None
        voters = cls.of(map(Voter.from_message, message.voters), message.request_id)
        if not voters.voters or len(voters.voters) != len(message.voters):
            raise ValueError(f"{len(message.voters)} voters with {len(voters.voters)} ids")
        return replace(voters, recovered_index=message.recovered_index)

    def encode(self) -> bytes:
        voters = [voter.to_message() for voter in self.voters.values()]
        message = raft_pb2.VoterSet(voters=voters, request_id=self.request_id, recovered_index=self.recovered_index)
        return message.SerializeToString(deterministic=True)

    def has(self, node_id: NodeId, directory_id: bytes) -> bool:
        """Returns True if this controller votes, with this disk."""
        voter = self.voters.get(node_id)
        return voter is not None and voter.directory_id == directory_id

    def at(self, addresses: Mapping[NodeId, tuple[str, int]]) -> VoterSet:
        """Returns the same voters, at the addresses where they are now."""
        moved = {
            node_id: replace(voter, host=addresses[node_id][0], port=addresses[node_id][1])
            if node_id in addresses
            else voter
            for node_id, voter in self.voters.items()
        }
        return replace(self, voters=moved)


def places(voters: Iterable[Voter], *, joined: bool) -> dict[NodeId, tuple[str, int]]:
    """Returns the addresses of those that joined the quorum later, or of those that it began with.

    The first ones may call themselves otherwise than others call them, so their own word does not count for much.
    """
    return {
        voter.node_id: (voter.host, voter.port) for voter in voters if voter.host and bool(voter.directory_id) is joined
    }


class VoterHistory:
    """The voter sets in a log, by the index of their entries."""

    def __init__(self) -> None:
        self._sets: list[tuple[int, bytes]] = []

    @property
    def newest(self) -> tuple[int, bytes] | None:
        """Index and content of the newest set. It counts even if it is not committed."""
        return self._sets[-1] if self._sets else None

    def at(self, index: int) -> bytes:
        """Returns the set that counts after this entry; b"" if the log has none up to there."""
        return next((data for at, data in reversed(self._sets) if at <= index), b"")

    def add(self, index: int, data: bytes) -> None:
        """Notes that an entry with a voter set was appended."""
        self._sets.append((index, data))

    def truncate_from(self, index: int) -> None:
        """Forgets the sets of this entry and all later ones, because the log was truncated."""
        while self._sets and self._sets[-1][0] >= index:
            self._sets.pop()

    def begin_with(self, index: int, data: bytes) -> None:
        """Replaces the sets up to this entry with that of a snapshot, which may have none."""
        later = [(at, voter_set) for at, voter_set in self._sets if at > index]
        self._sets = [(index, data), *later] if data else later


@dataclass(frozen=True, slots=True)
class VoterChange:
    """One voter more, or one less: any majority before the change and any after it have a common member."""

    voter: Voter
    removes: bool = False
    any_directory: bool = False  # the request names none
    request_id: bytes = b""

    def is_done(self, voters: VoterSet) -> bool:
        """Returns True if this very request has led to these voters."""
        return bool(self.request_id) and self.request_id == voters.request_id

    def check(self, voters: VoterSet) -> None:
        """Checks that the change can be applied.

        :raises VoterChangeError: the change makes no sense with these voters
        """
        node_id = self.voter.node_id
        held = voters.voters.get(self.voter.node_id)
        if not self.removes:
            if held is not None:
                hint = (
                    ""
                    if held.directory_id == self.voter.directory_id or self.any_directory
                    else (" with another disk; remove it first")
                )
                raise VoterChangeError(ErrorCode.DUPLICATE_VOTER, f"controller {node_id} already has a vote{hint}")
            if len(voters.voters) >= VOTERS_MAX:
                raise VoterChangeError(ErrorCode.POLICY_VIOLATION, f"a quorum has at most {VOTERS_MAX} controllers")
        elif held is None:
            raise VoterChangeError(ErrorCode.VOTER_NOT_FOUND, f"controller {node_id} has no vote")
        elif not self.any_directory and held.directory_id != self.voter.directory_id:
            raise VoterChangeError(
                ErrorCode.VOTER_NOT_FOUND, f"controller {node_id} has a vote, but with another directory id"
            )
        elif len(voters.voters) == 1:
            raise VoterChangeError(
                ErrorCode.POLICY_VIOLATION, f"controller {node_id} is the only one; add another first"
            )

    def apply(self, voters: VoterSet) -> VoterSet:
        """Returns the voters after the change."""
        others = [voter for voter in voters.voters.values() if voter.node_id != self.voter.node_id]
        changed = VoterSet.of(others if self.removes else (*others, self.voter), self.request_id)
        return replace(changed, recovered_index=voters.recovered_index)


def is_majority(some: Collection[NodeId], voters: Collection[NodeId]) -> bool:
    """Returns True if more than half of the voters are among these."""
    return sum(voter in some for voter in voters) > len(voters) // 2
