"""All brokers lose power at once, and one of them stays dead for longer than the controllers wait for it (rule 37)."""

from random import Random
from typing import Final

from simulator.damage.copies import is_segment, partition_named_by
from simulator.worlds.cluster import ClusterWorld, Node

CONTROLLER_SETTINGS: Final = {"unclean.recovery.grace.ms": "300", "unclean.recovery.timeout.ms": "1000"}


def blackout(world: ClusterWorld, random: Random) -> None:
    """The others start again by themselves. With syncs, every disk may lose all that was not synced.

    Without syncs, only the newest records of "t" may be lost, if the dead one has them. The coordinators' topics lose
    nothing then, so that the oracles of groups and transactions still apply. worlds/power_failure.py spares nothing.
    """
    dead = random.choice(list(world.brokers.values()))
    partitions = list(world.damage.image.partitions())
    world.transcript.note(f"blackout dead={dead.name}")
    world.damage.in_sync_at_blackout = {
        state.topic_id_partition: tuple(each for each in state.isr if each != dead.broker_id) for _, state in partitions
    }
    exposed = {
        f"t-{state.partition}" for topic, state in partitions if topic.name == "t" and dead.broker_id in state.isr
    }
    if random.random() < 0.3:
        exposed.clear()
    survivors: list[Node] = []
    for broker in world.brokers.values():
        if world.unsynced is not None:
            losable = () if broker is dead else broker.disk.files
            broker.disk.write_back(
                [path for path in losable if is_segment(path) and partition_named_by(path) in exposed]
            )
        broker.fail_power()
        if broker is not dead:
            survivors.append(broker)
    if random.random() < 0.7:  # the controllers are on the same machines
        for controller in world.controllers.values():
            controller.fail_power()
            if controller.node_id != dead.broker_id:
                survivors.append(controller)
    for node in survivors:
        world.loop.call_later(random.choice((0.1, 0.1, 0.5, 2.0)), _start, node)


def _start(node: Node) -> None:
    if not node.running:
        node.start()
