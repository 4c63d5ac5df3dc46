"""A small world: the controllers' Raft alone, in one thread, with a simulated network, disks and clock.

It has no event loop, only a heap of events: that is what lets hundreds of seeds run in seconds. After every step it
checks Raft's rules: one leader per term, committed entries never change, the commit index never falls, and a command
that was acknowledged to a client is never lost. When the faults have ended, the quorum must work again, and a hand-over
under load must succeed at the first try.
"""

import heapq
import json
import os
from collections.abc import Callable
from pathlib import Path
from random import Random

from harness.fake_clock import FakeClock
from harness.memory_disk import DiskDiedError, MemoryDisk
from klamm.controller.raft.contract import Entry, NotRaftLeaderError, RaftConfig, RaftRole
from klamm.controller.raft.core import RaftCore
from klamm.controller.raft.messages import LEADER
from klamm.controller.raft.node import make_core
from klamm.controller.raft.quorum_folder import MARKER, QuorumFolder, format_new, readmit
from klamm.proto.identifiers import NodeId
from klamm.proto.raft_pb2 import RaftMessage
from simulator.oracles.breach import Breach

FOLDER = Path("/data")
_LATENCY_MS_MAX = 2  # of a healthy network
_DELAY_MS_MAX = 400
FAST = RaftConfig(
    heartbeat_interval_ms=50,
    election_timeout_ms_min=160,
    election_timeout_ms_max=320,
    lost_leader_timeout_ms_max=40,
    campaign_timeout_ms_min=50,
    campaign_timeout_ms_max=150,
    leader_fallback_timeout_ms=200,
    snapshot_entries_max=15,
    snapshot_chunk_bytes=200,
)
SEEDS_A_TEST = 25


class TurningClock(FakeClock):
    """Sometimes a millisecond passes between two readings, as with a real clock."""

    def __init__(self, random: Random) -> None:
        super().__init__(now_ms=1_000)
        self._random = random

    def monotonic_ms(self) -> int:
        self.now_ms += self._random.random() < 0.05
        return self.now_ms


class LogMachine:
    """A state machine that remembers every command: its state is the history."""

    def __init__(self) -> None:
        self.applied: list[tuple[int, str]] = []

    def apply(self, command: bytes, index: int, term: int) -> bytes:
        self.applied.append((index, command.decode()))
        return b"done " + command

    def snapshot(self) -> bytes:
        return json.dumps(self.applied).encode()

    def reset(self) -> None:
        self.applied = []

    def wants_snapshot(self) -> bool:
        return False

    def restore(self, data: bytes) -> None:
        self.applied = [(index, command) for index, command in json.loads(data)]


class Controller:
    """One node: its disk lasts, its processes come and go."""

    def __init__(self, node_id: NodeId, random: Random) -> None:
        self.node_id = node_id
        self.disk = MemoryDisk(random)
        self.core: RaftCore | None = None
        self.folder: QuorumFolder | None = None
        self.machine = LogMachine()
        self.generation = 0  # number of the process
        self.sync_planned = False
        self.commit_index_seen = 0
        self.checked_to = 0

    @property
    def alive(self) -> bool:
        """True if the process runs."""
        return self.core is not None


class QuorumWorld:
    """The quorum, its network and its oracles."""

    def __init__(self, seed: int, *, nodes: int = 3, config: RaftConfig = FAST) -> None:
        self.random = Random(seed)
        self.clock = TurningClock(Random(seed))
        self.config = config
        self.voters = [NodeId(number) for number in range(nodes)]
        self.controllers = {voter: Controller(voter, self.random) for voter in self.voters}
        self.broken: set[tuple[NodeId, NodeId]] = set()  # (from, to)
        self.drop = self.duplicate = self.delay = 0.0
        self.committed: dict[int, Entry] = {}
        self.leader_of_term: dict[int, NodeId] = {}
        self.acked: dict[int, str] = {}
        self.unknown: set[str] = set()
        self.refused: set[str] = set()  # held during a hand-over, and never appended
        self.messages = 0
        self._events: list[tuple[int, int, Callable[[], None]]] = []
        self._sequence = 0
        for controller in self.controllers.values():
            format_new(FOLDER, "sim", file_system=controller.disk)

    # Events at nodes.

    def start(self, node_id: NodeId) -> None:
        """Starts a node's process; it may die at once if a crash of its disk is scheduled."""
        controller = self.controllers[node_id]
        controller.machine = LogMachine()
        controller.generation += 1
        controller.sync_planned = False
        controller.commit_index_seen = controller.checked_to = 0
        try:
            known = self.known_to(node_id)
            folder = QuorumFolder.open(FOLDER, node_id=node_id, voters=known, file_system=controller.disk)
            if folder is None:
                return
            folder.journal.preallocated_bytes = 1024
            controller.folder = folder
            controller.core = make_core(
                node_id=node_id,
                voters=known,
                folder=folder,
                state_machine=controller.machine,
                clock=self.clock,
                config=self.config,
                random=Random(self.random.getrandbits(64)),
            )
        except DiskDiedError:
            self.kill(node_id)
            return
        self._step(controller)

    def known_to(self, node_id: NodeId) -> list[NodeId]:
        """The voters in the configuration of a node."""
        del node_id
        return self.voters

    def kill(self, node_id: NodeId, *, power: bool = False) -> None:
        """kill -9, or a power failure."""
        controller = self.controllers[node_id]
        controller.core = controller.folder = None
        controller.generation += 1
        if power:
            controller.disk.lose_power()
        else:
            controller.disk.kill()

    def wipe(self, node_id: NodeId) -> None:
        """The node is killed, and its disk is replaced by an empty one."""
        self.kill(node_id)
        self.controllers[node_id].disk.wipe()

    def readmit(self, node_id: NodeId) -> None:
        """Runs the operator's command for a wiped node."""
        readmit(
            FOLDER,
            "sim",
            learner_id=self.random.getrandbits(60) + 1,
            file_system=self.controllers[node_id].disk,
        )

    def has_its_past(self, node_id: NodeId) -> bool:
        """False for a node that was wiped, until it is admitted again."""
        marker = self.controllers[node_id].disk.read(FOLDER / MARKER)
        return marker is not None and b"state=learner" not in marker

    def isolate(self, node_id: NodeId) -> None:
        """Stops all messages to and from this node."""
        for other in self.controllers:
            self.broken |= {(node_id, other), (other, node_id)}

    def heal(self) -> None:
        """Ends all faults of the network."""
        self.broken.clear()
        self.drop = self.duplicate = self.delay = 0.0

    # Clients.

    def leader(self) -> Controller | None:
        """A node that claims to lead; the one with the newest term if there are several."""
        leaders = [c for c in self.controllers.values() if c.core is not None and c.core.role is RaftRole.LEADER]
        return max(leaders, key=lambda c: c.core.term if c.core else 0, default=None)

    def propose(self, command: str, node_id: NodeId | None = None) -> bool:
        """Proposes a command to a node, by default the leader; False if it does not lead."""
        controller = self.leader() if node_id is None else self.controllers[node_id]
        if controller is None or controller.core is None:
            return False

        def complete(result: bytes | Exception) -> None:
            if isinstance(result, Exception):
                (self.refused if isinstance(result, NotRaftLeaderError) else self.unknown).add(command)
                return
            assert result == b"done " + command.encode()
            assert proposal.index is not None
            self.acked[proposal.index] = command

        try:
            proposal = controller.core.propose(command.encode(), complete)
        except NotRaftLeaderError:
            return False
        self.at(0, lambda: self._step(controller))
        return True

    def hand_over(self) -> None:
        """Lets the leader ask another node to take over."""
        controller = self.leader()
        if controller is not None and controller.core is not None and controller.core.hand_over(()) is not None:
            self._step(controller)

    # Time.

    def at(self, delay_ms: int, event: Callable[[], None]) -> None:
        """Schedules an event."""
        self._sequence += 1
        heapq.heappush(self._events, (self.clock.now_ms + delay_ms, self._sequence, event))

    def run(self, for_ms: int, until: Callable[[], bool] | None = None) -> bool:
        """Lets time pass; True if `until` came true."""
        end = self.clock.now_ms + for_ms
        while self._events and self._events[0][0] <= end:
            if until is not None and until():
                return True
            due_ms, _, event = heapq.heappop(self._events)
            self.clock.now_ms = max(due_ms, self.clock.now_ms)
            event()
        self.clock.now_ms = max(end, self.clock.now_ms)
        return until is not None and until()

    def _step(self, controller: Controller) -> None:
        core = controller.core
        if core is None:
            return
        try:
            self._send(controller, core.tick())
        except DiskDiedError:
            self.kill(controller.node_id, power=self.random.random() < 0.5)
            return
        self._check(controller)
        if not controller.sync_planned:
            controller.sync_planned = True
            generation = controller.generation
            self.at(self.random.choice((0, 0, 1, 3)), lambda: self._sync(controller, generation))
        self._plan_timer(controller, core)

    def _sync(self, controller: Controller, generation: int) -> None:
        core = controller.core
        if core is None or controller.generation != generation:
            return
        controller.sync_planned = False
        try:
            self._send(controller, core.sync())
        except DiskDiedError:
            self.kill(controller.node_id, power=self.random.random() < 0.5)

    def _plan_timer(self, controller: Controller, core: RaftCore) -> None:
        generation = controller.generation
        wait_ms = max(1, int(core.next_step_s() * 1000) + 1 - self.clock.now_ms) if core.next_step_s() > 0 else 1

        def fire() -> None:
            if controller.generation == generation and core.next_step_s() * 1000 <= self.clock.now_ms:
                self._step(controller)

        self.at(wait_ms, fire)

    def _send(self, sender: Controller, outbox: list[tuple[NodeId, RaftMessage]]) -> None:
        for node_id, message in outbox:
            self.messages += 1
            if (sender.node_id, node_id) in self.broken or self.random.random() < self.drop:
                continue
            copies = 2 if self.random.random() < self.duplicate else 1
            data = message.SerializeToString()
            for _ in range(copies):
                delay_ms = self.random.randrange(_LATENCY_MS_MAX + 1)
                if self.random.random() < self.delay:
                    delay_ms = self.random.randrange(_DELAY_MS_MAX)
                self.at(delay_ms, lambda data=data, node_id=node_id: self._deliver(sender.node_id, node_id, data))

    def _deliver(self, sender: NodeId, node_id: NodeId, data: bytes) -> None:
        controller = self.controllers[node_id]
        if controller.core is None or (sender, node_id) in self.broken:
            return
        message = RaftMessage.FromString(data)
        try:
            controller.core.receive(sender, message)
        except DiskDiedError:
            self.kill(node_id, power=self.random.random() < 0.5)
            return
        self._step(controller)

    # Oracles.

    def _check(self, controller: Controller) -> None:
        core, folder = controller.core, controller.folder
        assert core is not None and folder is not None
        if core._library.raft_state == LEADER:
            leader = self.leader_of_term.setdefault(core.term, controller.node_id)
            assert leader == controller.node_id, f"term {core.term} has two leaders: {leader} and {controller.node_id}"
            assert not folder.is_learner, f"controller {controller.node_id} leads and does not know its past"
        assert core.commit_index >= controller.commit_index_seen, f"commit index of {controller.node_id} fell"
        assert core.commit_index <= folder.journal.last_index
        controller.commit_index_seen = core.commit_index
        for index in range(max(controller.checked_to + 1, folder.journal.first_index), core.commit_index + 1):
            entry = folder.journal.entry_at(index)
            first = self.committed.setdefault(index, entry)
            assert first == entry, f"committed entry {index} is {first}; controller {controller.node_id} has {entry}"
        controller.checked_to = core.commit_index

    def settle(self, for_ms: int = 20_000) -> None:
        """Ends all faults, starts all nodes, and checks that the quorum works again and has lost nothing."""
        self.heal()
        for controller in self.controllers.values():
            controller.disk.crash_after = None
            if not controller.alive:
                self.start(controller.node_id)
        assert self.run(for_ms, lambda: self.leader() is not None), "liveness: no leader after all faults have ended"
        commits = any(self._commits(f"last-{number}") for number in range(20))
        assert commits, "liveness: the quorum takes no more commands"
        assert self.run(for_ms, self._agreed), "liveness: the controllers do not come to the same state"
        self.check_acked()

    def _commits(self, command: str) -> bool:
        return self.propose(command) and self.run(1_000, lambda: command in self.acked.values())

    def _agreed(self) -> bool:
        cores = [c.core for c in self.controllers.values()]
        last = max(core.last_applied for core in cores if core is not None)
        return all(core is not None and core.last_applied == last for core in cores) and self.have_votes()

    def have_votes(self) -> bool:
        """True if every controller that should vote does."""
        return all(c.core is not None and c.core.role is not RaftRole.NON_VOTER for c in self.controllers.values())

    def check_acked(self) -> None:
        """Every acked command is in every controller's state, once, and at the index that the client was told. No
        refused one is there."""
        histories = [controller.machine.applied for controller in self.controllers.values()]
        assert all(history == histories[0] for history in histories), "states differ"
        commands = [command for _, command in histories[0]]
        assert len(set(commands)) == len(commands), "a command was applied twice"
        if twice := self.refused.intersection(commands):
            raise Breach(31, f"{min(twice)} was refused, and applied all the same")
        applied = dict(histories[0])
        for index, command in self.acked.items():
            assert applied.get(index) == command, f"{command} was acked at {index}, where {applied.get(index)} is"

    def check_hand_over(self) -> None:
        """Rule 31, after `settle`: while a command arrives every millisecond, the transferee wins the next term before
        any election timeout, and each command is either acked or refused."""
        self.run(_DELAY_MS_MAX + self.config.election_timeout_ms_max)  # a late message could start another election
        leader = self.leader()
        assert leader is not None and leader.core is not None, "liveness: a healthy quorum has lost its leader"
        core, term = leader.core, leader.core.term
        if len(core.voters.voters) == 1:
            return
        accepted: set[str] = set()

        def load(for_ms: int) -> None:
            for _ in range(for_ms):
                if self.leader() not in (None, leader):
                    return
                if self.propose(command := f"load-{len(accepted)}", leader.node_id):
                    accepted.add(command)
                self.run(1)

        load(self.random.randrange(5))
        transferee = core.hand_over(())
        self._step(leader)
        load(self.config.election_timeout_ms_min)
        successor = self.leader_of_term.get(term + 1)
        if transferee is None or successor != transferee or self.leader() is not self.controllers[transferee]:
            raise Breach(31, f"controller {leader.node_id} handed over to {transferee}; {successor} won the next term")
        self.run(_LATENCY_MS_MAX)  # the other voters may have elected it before its request reached the old leader
        if unanswered := accepted - self.refused - set(self.acked.values()):
            raise Breach(31, f"{min(unanswered)} was neither acked nor refused during a hand-over")
        assert self.run(1_000, self._agreed), "liveness: the controllers do not come to the same state"
        self.check_acked()


def random_fault(network: QuorumWorld) -> None:
    """Begins or ends a fault."""
    random = network.random
    node_id = random.choice(network.voters)
    controller = network.controllers[node_id]
    match random.randrange(14):
        case 0:
            network.isolate(node_id)
        case 1:
            network.broken.add((node_id, random.choice(network.voters)))
        case 2 | 3:
            network.heal()
        case 4:
            network.drop, network.duplicate = random.choice((0.0, 0.1, 0.3)), random.choice((0.0, 0.3))
            network.delay = random.choice((0.0, 0.1, 0.3))
        case 5 | 6 if controller.alive:
            network.kill(node_id, power=random.random() < 0.5)
        case 7 if controller.alive:
            controller.disk.crash_after = random.randrange(12)
        case 8 | 9 | 10 | 11 if not controller.alive:
            network.start(node_id)
        case 12 if all(network.has_its_past(voter) for voter in network.voters):
            network.wipe(node_id)
            network.readmit(node_id)
            if random.random() < 0.5:
                network.start(node_id)
        case 13:
            network.hand_over()
        case _:
            pass


def seeds(block: int) -> range:
    """Returns the seeds of one test case, or only the one that `KLAMM_SEED` names."""
    wanted = os.environ.get("KLAMM_SEED")
    if wanted is not None:
        return range(int(wanted), int(wanted) + 1)
    return range(block * SEEDS_A_TEST, (block + 1) * SEEDS_A_TEST)


def play(seed: int) -> QuorumWorld:
    """Runs a quorum under random faults for some seconds, then without any."""
    network = QuorumWorld(seed, nodes=5 if seed % 7 == 0 else 3)
    random = network.random
    for node_id in network.voters:
        network.start(node_id)
    number = 0
    for _ in range(random.randrange(20, 60)):
        random_fault(network)
        for _ in range(random.randrange(6)):
            number += 1
            network.propose(f"c{number}", random.choice([None, None, random.choice(network.voters)]))
            network.run(random.randrange(10))
        network.run(random.randrange(120))
    network.settle()
    network.check_hand_over()
    return network
