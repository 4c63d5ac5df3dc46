"""The simulated operator does what error messages and the status say, and nothing else."""

import asyncio
from itertools import count
from pathlib import Path
from random import Random
from typing import Final

from klamm.client import TopicPartition
from klamm.controller.raft.contract import DataFolderError
from klamm.controller.raft.quorum_folder import readmit
from klamm.proto.problems_pb2 import ProblemKind
from simulator.administration import operate
from simulator.damage.faults import reset_clocks
from simulator.damage.injector import CONTROLLER_FOLDER, NAME_FILE, is_told_to_delete_name, is_told_to_pass_log_dir_lost
from simulator.damage.lost_quorum import recover
from simulator.ledger import Place
from simulator.oracles.sight import problems_of
from simulator.worlds.cluster import BrokerNode, ClusterWorld, ControllerNode

_LOOK_S: Final = 0.2
_PATIENCE_S: Final = 4.0
"""How long a partition must wait after the healing before the operator decides."""
_WAITING: Final = (ProblemKind.CONFLICT, ProblemKind.ELECTION_WAITS)


class Operator:
    """One per run."""

    def __init__(self, world: ClusterWorld) -> None:
        self._world = world
        self._learner_ids = count(1)
        self._is_healed = False
        self._waiting_since_s: dict[Place, float] = {}

    def heal(self) -> None:
        """Sets the clocks right, and restarts a damaged controller: that is when it reads its files."""
        self._is_healed = True
        reset_clocks(self._world, Random(0))
        recover(self._world, Random(0))
        if self._world.damage.controller is not None:
            self._world.damage.controller.kill()

    async def keep_watching(self) -> None:
        """Runs until it is cancelled."""
        while True:
            await asyncio.sleep(_LOOK_S)
            if self._world.damage.controller is not None:
                self._look_after(self._world.damage.controller)
            for broker in self._world.brokers.values():
                if not broker.running:
                    self._follow_refusal(broker)
            if self._is_healed:
                self._decide_conflicts()

    def _follow_refusal(self, broker: BrokerNode) -> None:
        damage = self._world.damage
        if is_told_to_delete_name(broker.exit_error):
            self._world.transcript.note(f"delete_name {broker.name}")
            damage.lose(broker, NAME_FILE)
            damage.deleted_names.add(broker.name)
        elif is_told_to_pass_log_dir_lost(broker.exit_error) and broker.name in damage.deleted_names:
            self._world.transcript.note(f"log_dir_lost {broker.name}")
            broker.is_log_dir_lost = True
        else:
            return
        broker.exit_error = None
        broker.start()

    def _look_after(self, node: ControllerNode) -> None:
        damage = self._world.damage
        if isinstance(node.exit_error, DataFolderError) or (node.running and not damage.files(node)):
            node.kill()
            self._world.transcript.note(f"readmit {node.name}")
            folder, learner_id = Path(CONTROLLER_FOLDER), next(self._learner_ids)
            readmit(folder, "simulated", learner_id=learner_id, set_aside=True, file_system=node.disk)
            node.start()
        elif not node.running:
            if self._is_healed:
                node.start()
        elif node.process is not damage.controller_process and self._has_caught_up(node):
            self._world.transcript.note(f"intact {node.name}")
            damage.controller = None

    def _has_caught_up(self, node: ControllerNode) -> bool:
        core = None if node.server is None else node.server._raft._core
        if node.server is None or core is None or core._folder.is_learner:
            return False
        return node.server._machine.image.end_offset >= self._world.damage.image.end_offset

    def _decide_conflicts(self) -> None:
        """Asks for an unclean election where the status has said for a while that only this helps, and rightly so."""
        world, now_s = self._world, self._world.loop.time()
        problems = [problem for node in world.nodes for problem in problems_of(node)]
        places = dict.fromkeys(Place(each.topic, each.partition) for each in problems if each.kind in _WAITING)
        self._waiting_since_s = {place: self._waiting_since_s.get(place, now_s) for place in places}
        for place, since_s in self._waiting_since_s.items():
            topic = world.damage.image.topics.get(place.topic)
            if now_s < since_s + _PATIENCE_S or topic is None:
                continue
            self._waiting_since_s[place] = now_s
            if world.damage.waits_rightly(state := topic.partitions[place.partition]):
                self._elect(place, Random(world.seed).choice(state.replicas))

    def _elect(self, place: Place, leader: int) -> None:
        self._world.ledger.unclean[place] = self._world.loop.time()
        self._world.ledger.chosen[place] = leader
        wanted = [TopicPartition(*place)]
        what = f"unclean {wanted[0]} leader={leader}"
        operate(self._world, what, lambda admin: admin.elect_leaders(wanted, unclean=True, leader=leader))
