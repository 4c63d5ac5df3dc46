"""Most controllers lose their folders, or get old copies of them, and the operator runs `klamm recover` (rule 43)."""

from collections.abc import Mapping
from random import Random
from typing import Final

from klamm.broker.membership.metadata_store import COPY_FILE
from klamm.controller.config import ControllerConfig
from klamm.controller.recovery.folders import survey_controller, write_recovered
from klamm.controller.recovery.plan import plan_recovery
from klamm.deploy.node.survey import controller_folder, survey_brokers
from klamm.proto.recovery_pb2 import Survey
from simulator.damage.injector import CONTROLLER_FOLDER, Files, folder_of
from simulator.oracles.sight import acts_on
from simulator.worlds.cluster import WALL_BEGIN_MS, BrokerNode, ClusterWorld, ControllerNode

_COPY_PATH: Final = f"/simulated/broker/{COPY_FILE}"
_UNCOMMITTED_MAX: Final = 10
"""A copy may hold this many records that were not committed yet when it was taken."""


def lose_quorum(world: ClusterWorld, random: Random) -> None:
    """All folders are old copies; or all are lost, or all but one."""
    damage, nodes = world.damage, list(world.controllers.values())
    are_old = random.random() < 0.5 and all(node.name in damage.old_copies for node in nodes)
    known_offset = min(map(acts_on, world.brokers.values()))
    damage.is_quorum_behind = are_old and known_offset > damage.copied_at_offset + _UNCOMMITTED_MAX
    damage.is_quorum_lost, damage.controller = True, None
    for node in nodes:
        node.kill()
    for node in nodes if are_old else random.sample(nodes, random.choice((len(nodes) - 1, len(nodes)))):
        (damage.restore if are_old else damage.lose)(node, CONTROLLER_FOLDER)


def start_old_controllers(world: ClusterWorld, _: Random) -> None:
    """Does what the manual once said. Every broker must refuse them."""
    for node in world.controllers.values():
        if world.damage.is_quorum_lost and world.damage.is_quorum_behind and not node.running:
            node.start()


def recover(world: ClusterWorld, random: Random) -> None:
    """Runs `klamm recover` with the folders of all nodes. The brokers may be running."""
    if not world.damage.is_quorum_lost:
        return
    world.transcript.note("recover")
    survey, folders = Survey(), []
    for node in world.controllers.values():
        node.kill()
        folders.append(controller_folder(ControllerConfig.parse(world.controller_properties(node.node_id)), node.disk))
    survey.controllers.extend(map(survey_controller, folders))
    for broker in world.brokers.values():
        survey.brokers.extend(survey_brokers(world.broker_config(broker.broker_id), broker.disk))
    plan = plan_recovery(survey, now_ms=WALL_BEGIN_MS + int(world.loop.now_s * 1000))
    write_recovered(plan, folders, random.randbytes(8).hex())
    world.damage.is_quorum_lost = False
    world.damage.journals.clear()
    world.damage.old_copies = {name: files for name, files in world.damage.old_copies.items() if "broker" in name}
    world.damage.on_recovered(plan.state.image)


def recover_from_brokers(world: ClusterWorld, random: Random) -> None:
    """Wipes the disks of all controllers, and starts them again with what the brokers' folders know."""
    world.damage.is_quorum_lost = True
    for controller in world.controllers.values():
        controller.kill()
        controller.disk.wipe()
    recover(world, random)
    for controller in world.controllers.values():
        controller.start()


def metadata_copies(world: ClusterWorld) -> dict[BrokerNode, bytes]:
    """Returns the copy of the metadata that each broker has on its disk now."""
    return {broker: broker.disk.contents()[_COPY_PATH] for broker in world.brokers.values()}


def folder_copies(world: ClusterWorld) -> dict[BrokerNode | ControllerNode, Files]:
    """Returns a snapshot of the folders of all nodes."""
    return {node: node.disk.contents() for node in (*world.controllers.values(), *world.brokers.values())}


def start_from_copies(copies: Mapping[BrokerNode | ControllerNode, Files]) -> None:
    """Kills all nodes, puts the snapshot of their folders back, and starts them."""
    for node in copies:
        node.kill()
    for node, files in copies.items():
        node.disk.lose_folder(folder_of(node))
        for path, content in files.items():
            node.disk.overwrite(path, content)
        node.start()


def recover_from_copies(world: ClusterWorld, copies: Mapping[BrokerNode, bytes]) -> None:
    """Runs a recovery that forgets all changes of the metadata since `copies` were taken."""
    for broker, copy in copies.items():
        broker.disk.overwrite(_COPY_PATH, copy)
    recover_from_brokers(world, Random(0))
