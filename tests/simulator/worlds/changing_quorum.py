"""The quorum of quorum.py, whose voters change while it runs (KIP-853).

Controllers join with an empty disk, are added and removed, lose their disk and come back with another one. The oracles
are the same: one leader per term, and committed entries stay, whatever the voters are.
"""

from typing import Final

from klamm.controller.raft.contract import NotRaftLeaderError, RaftRole, VoterChangeError
from klamm.controller.raft.quorum_folder import MARKER, format_joining
from klamm.controller.raft.voters import Voter, VoterChange
from klamm.proto.identifiers import NodeId
from simulator.worlds.quorum import FOLDER, Controller, QuorumWorld, random_fault

NODES_MAX: Final = 6


class ChangingQuorum(QuorumWorld):
    """Ids from `nodes` on are those of controllers that join later."""

    def __init__(self, seed: int, *, nodes: int = 3) -> None:
        super().__init__(seed, nodes=nodes)
        self.changes: dict[str, int] = {}  # by outcome
        self._requests = 0
        self._last: VoterChange | None = None

    def known_to(self, node_id: NodeId) -> list[NodeId]:
        """Only those that were there from the start have a list of voters. Others only need to find the quorum."""
        marker = self.controllers[node_id].disk.read(FOLDER / MARKER) or b""
        return list(self.controllers) if b"directory.id=" in marker else self.voters

    def join(self, node_id: NodeId) -> None:
        """Starts a controller with an empty disk, which may have had another one before."""
        if node_id in self.controllers:
            self.kill(node_id)
            self.controllers[node_id].disk.wipe()
        else:
            self.controllers[node_id] = Controller(node_id, self.random)
        disk = self.controllers[node_id].disk
        format_joining(FOLDER, "sim", self.random.randbytes(16), file_system=disk)
        self.start(node_id)

    def add(self, node_id: NodeId) -> bool:
        """Asks the leader to add a controller; False if there is none."""
        return self._change(VoterChange(Voter(node_id), any_directory=True, request_id=self._next_request()))

    def remove(self, node_id: NodeId) -> bool:
        """Asks the leader to remove a controller; False if there is none."""
        change = VoterChange(Voter(node_id), removes=True, any_directory=True, request_id=self._next_request())
        return self._change(change)

    def repeat(self) -> bool:
        """Sends the last request again, as a client does that got no answer."""
        return self._last is not None and self._change(self._last)

    def current_voters(self) -> dict[NodeId, Voter]:
        """Those in the newest log of all that run."""
        cores = [c.core for c in self.controllers.values() if c.core is not None]
        newest = max(
            (core for core in cores if core.voters.voters),  # a new controller does not know any yet
            key=lambda core: (core._folder.journal.last_term, core.last_index),
            default=None,
        )
        return {} if newest is None else dict(newest.voters.voters)

    def is_readmitted(self, node_id: NodeId) -> bool:
        """True until the controller is admitted."""
        return b"state=learner" in (self.controllers[node_id].disk.read(FOLDER / MARKER) or b"")

    def holds_its_past(self, voter: Voter) -> bool:
        """True if the controller still has the disk with which it votes."""
        marker = self.controllers[voter.node_id].disk.read(FOLDER / MARKER) or b""
        if not marker or b"state=learner" in marker:
            return False
        own = f"directory.id={voter.directory_id.hex()}\n".encode()
        return own in marker if voter.directory_id else b"directory.id=" not in marker

    def _next_request(self) -> bytes:
        self._requests += 1
        return self._requests.to_bytes(16, "big")

    def _change(self, change: VoterChange) -> bool:
        self._last = change
        leader = self.leader()
        if leader is None or leader.core is None:
            return False

        def complete(result: bytes | Exception) -> None:
            name = "done" if isinstance(result, bytes) else type(result).__name__
            self.changes[name] = self.changes.get(name, 0) + 1

        try:
            leader.core.change_voters(change, complete)
        except (NotRaftLeaderError, VoterChangeError) as error:
            complete(error)
            return False
        self.at(0, lambda: self._step(leader))
        return True

    def survives_a_loss(self) -> bool:
        """True if one voter may lose its disk: no other one has, and no change is under way. In the middle of a change,
        the log of the lost voter may be the only one that can still be elected."""
        cores = [controller.core for controller in self.controllers.values()]
        voters = self.current_voters()
        return (
            len(voters) >= 3
            and all(map(self.holds_its_past, voters.values()))
            and all(core is not None and core.voters.voters == voters for core in cores)
        )

    def wipe(self, node_id: NodeId) -> None:
        """Does nothing if the quorum may not survive it, or if the node could not find the others again."""
        if len(self.voters) > 1 and self.survives_a_loss():
            super().wipe(node_id)

    def readmit(self, node_id: NodeId) -> None:
        if self.controllers[node_id].disk.read(FOLDER / MARKER) is None:
            super().readmit(node_id)

    def have_votes(self) -> bool:
        """Those have a vote that the log names, with the disk that they have. Readmitted ones get theirs back."""
        voters = self.current_voters()
        return all(
            controller.core is not None
            and (controller.core.role is not RaftRole.NON_VOTER)
            == (node_id in voters and (self.holds_its_past(voters[node_id]) or self.is_readmitted(node_id)))
            for node_id, controller in self.controllers.items()
        )


def play(seed: int) -> ChangingQuorum:
    """Runs a quorum under random faults and changes for some seconds, then without any."""
    network = ChangingQuorum(seed, nodes=1 if seed % 5 == 0 else 3)
    random = network.random
    for node_id in network.voters:
        network.start(node_id)
    number = 0
    for _ in range(random.randrange(30, 70)):
        if random.random() < 0.4:
            change(network)
        elif random.random() < 0.1:
            cut_off_in_the_middle(network)
        elif random.random() < 0.1:
            network.repeat()
        else:
            random_fault(network)
        for _ in range(random.randrange(5)):
            number += 1
            network.propose(f"c{number}", random.choice([None, None, random.choice(list(network.controllers))]))
            network.run(random.randrange(10))
        network.run(random.randrange(200))
    network.settle()
    network.check_hand_over()
    return network


def cut_off_in_the_middle(network: ChangingQuorum) -> None:
    """The leader is asked to remove two others, and reaches nobody any more."""
    leader, voters = network.leader(), network.current_voters()
    if leader is None or not all(map(network.holds_its_past, voters.values())):
        return
    network.heal()
    network.run(network.random.randrange(100))
    network.isolate(leader.node_id)
    for voter in network.random.sample(sorted(voters.keys() - {leader.node_id}), k=min(2, len(voters) - 1)):
        network.remove(voter)
        network.run(network.random.randrange(10))


def change(network: ChangingQuorum) -> None:
    """Adds, removes or replaces a random controller."""
    random = network.random
    voters = network.current_voters()
    node_id = NodeId(random.randrange(NODES_MAX))
    lost = [voter for voter in voters if not network.holds_its_past(voters[voter])]
    if random.random() < 0.4 and voters:
        network.remove(random.choice(lost or sorted(voters)))  # an operator does not remove another one then
    elif node_id not in network.controllers:
        network.join(node_id)
    elif node_id in voters and random.random() < 0.5 and network.survives_a_loss():
        network.join(node_id)  # its disk was exchanged
    else:
        network.add(node_id)
