"""The faults of a run: each does one thing to a world, and none exceeds what the cluster promises to survive.

In a run without syncs, acked records may be lost if all replicas of a partition lose power, as with Kafka. So there,
power failures spare the last broker that holds the data. A fault that lacks its target, such as a stopped broker to
start, does nothing and says so.
"""

import asyncio
import errno
import itertools
from collections.abc import Awaitable, Callable, Iterable
from random import Random
from typing import Any, Final

from klamm.broker.replication.record_deletion import RecordDeletion
from klamm.client import NewTopic, TopicPartition
from klamm.client.structs import ConfigResource, ConfigResourceType
from klamm.cluster.image import MetadataImage
from simulator.access_faults import forbid, permit
from simulator.administration import operate
from simulator.damage.faults import DAMAGE_FAULTS
from simulator.disk_moves import LOG_DIRS, move_to_disk
from simulator.ledger import Place
from simulator.machine.network import End, Impairment
from simulator.machine.process import Process
from simulator.throttles import throttle, unthrottle
from simulator.worlds.cluster import BrokerNode, ClusterWorld, ControllerNode, Node

type Inject = Callable[[ClusterWorld, Random], Awaitable[None] | None]
TOPICS: Final = ("t", "compacted")
CLEAN_MARKER: Final = "/simulated/broker/.kafka_cleanshutdown"

_NARROW_BYTES_PER_S: Final = (2_000, 10_000, 50_000)
_LARGEST_BYTES: Final = (150, 400, 1_400)
"""The records of a run are tiny, so the limits of its links are tiny too."""


def image_of(world: ClusterWorld) -> MetadataImage:
    """The newest metadata image of any running controller or broker."""
    images = [node.server._machine.image for node in world.controllers.values() if node.server is not None]
    images += [
        broker.server.components.metadata.image for broker in world.brokers.values() if broker.serving and broker.server
    ]
    return max(images, key=lambda image: image.end_offset, default=MetadataImage.empty())


def running(nodes: dict[int, Any]) -> list[Any]:
    return [node for node in nodes.values() if node.running]


# --- processes -----------------------------------------------------------------------------------------------


def kill_broker(world: ClusterWorld, random: Random) -> None:
    if found := running(world.brokers):
        random.choice(found).kill()


def kill_controller(world: ClusterWorld, random: Random) -> None:
    if found := running(world.controllers):
        random.choice(found).kill()


def kill_all(world: ClusterWorld, random: Random) -> None:
    for node in world.nodes:
        node.kill()


def restart(world: ClusterWorld, random: Random) -> None:
    """Starts all nodes that are down, or sometimes only one of them."""
    down = [node for node in world.nodes if not node.running]
    for node in down if random.random() < 0.6 else down[:1]:
        node.start()


def stop_broker(world: ClusterWorld, random: Random) -> None:
    """Stops a broker with SIGTERM."""
    if found := [broker for broker in running(world.brokers) if broker.serving]:
        random.choice(found).request_stop()


def _pause(
    world: ClusterWorld, node: Node, random: Random, seconds: tuple[float, ...] = (0.05, 0.25, 0.75, 2.0)
) -> None:
    node.pause()
    process = node.process

    def go_on() -> None:
        if node.process is process:
            node.resume()

    world.loop.call_later(random.choice(seconds), go_on)


def pause_broker(world: ClusterWorld, random: Random) -> None:
    if found := running(world.brokers):
        _pause(world, random.choice(found), random)


def pause_controller(world: ClusterWorld, random: Random) -> None:
    if found := running(world.controllers):
        _pause(world, random.choice(found), random)


def crash_client(world: ClusterWorld, random: Random) -> None:
    world.crash_client(random)


def resume(world: ClusterWorld, _: Random) -> None:
    for node in world.nodes:
        node.resume()


def _active(world: ClusterWorld) -> ControllerNode | None:
    """The controller that leads the quorum by its own account; the newest one if there are several."""
    cores = [
        (node.server._raft._core.term, node)
        for node in world.controllers.values()
        if node.running and node.server is not None and node.server._raft._core is not None
        if node.server._raft._core._leads()
    ]
    return max(cores, key=lambda each: each[0], default=(0, None))[1]


def kill_active(world: ClusterWorld, _: Random) -> None:
    """Kills the controller that leads the quorum."""
    if (node := _active(world)) is not None:
        node.kill()


def pause_active(world: ClusterWorld, random: Random) -> None:
    """Pauses the leading controller for longer than the others wait for it."""
    if (node := _active(world)) is not None:
        _pause(world, node, random, (0.75, 1.25, 1.25))


def hand_over(world: ClusterWorld, _: Random) -> None:
    """Has the leading controller hand over, as it does before its removal and during maintenance."""
    node = _active(world)
    if node is not None and node.server is not None and node.process is not None and not node.process.paused:
        transferee = node.process.run(node.server._raft.hand_over)
        world.transcript.note(f"hand_over {node.name} to={transferee}")


# --- clients -------------------------------------------------------------------------------------------------


def pause_client(world: ClusterWorld, random: Random) -> None:
    """Pauses a client with SIGSTOP. Its group may have moved on when it resumes."""
    if found := [client for client in world.clients() if not client.paused]:
        client = random.choice(found)
        world.transcript.note(f"pause {client}")
        client.paused = True
        world.loop.call_later(random.choice((0.3, 1.0, 2.5)), _resume_client, world, client)


def _resume_client(world: ClusterWorld, client: Process) -> None:
    if client.paused:
        world.transcript.note(f"resume {client}")
        client.paused = False
        if client.alive:
            world.loop.resume(client.held)


def add_client(world: ClusterWorld, random: Random) -> None:
    """Adds a member to one of the groups, which rebalances."""
    world.add_client(random)


# --- power ---------------------------------------------------------------------------------------------------


def _may_lose_its_disk(world: ClusterWorld, victim: BrokerNode) -> bool:
    """True if every partition has another running ISR member that has lost nothing since its registration."""
    image = image_of(world)
    safe = {
        broker.broker_id
        for broker in world.brokers.values()
        if broker is not victim and broker.serving and broker.epoch > broker.lost_data_in_epoch
    }
    is_replicated = all(safe & set(partition.isr) for _, partition in image.partitions())
    return is_replicated and not world.damage.has_last_copies(victim)


def power_broker(world: ClusterWorld, random: Random) -> None:
    """Turns off a broker's power. Without syncs, it may lose acked records that another ISR member has (rule 19)."""
    found = [each for each in running(world.brokers) if world.unsynced is None or _may_lose_its_disk(world, each)]
    if found:
        broker = random.choice(found)
        broker.fail_power()
        if random.random() < 0.5:
            broker.start()


def stop_and_power(world: ClusterWorld, random: Random) -> None:
    """Stops a broker with SIGTERM, and turns off the power after its clean exit: all its data is on disk by then."""
    found = [broker for broker in running(world.brokers) if broker.serving]
    if found:
        broker = random.choice(found)
        process = broker.process
        assert process is not None
        broker.request_stop()

        async def fail_power() -> None:
            await world.until(lambda: not process.alive, f"{broker.name} stops", 300)
            if broker.process is process and CLEAN_MARKER in broker.disk.files:
                world.transcript.note(f"power {broker.name} after its stop")
                broker.disk.power_failure(world.disk_random)

        world.tasks.append(world.loop.create_task(fail_power()))


def power_controller(world: ClusterWorld, random: Random) -> None:
    if found := running(world.controllers):
        random.choice(found).fail_power()


def power_all(world: ClusterWorld, _: Random) -> None:
    """Turns off all machines, also those whose process is down. Brokers without syncs are only killed."""
    for controller in world.controllers.values():
        controller.fail_power()
    for broker in world.brokers.values():
        if world.unsynced is None:
            broker.fail_power()
        else:
            broker.kill()


# --- the network ---------------------------------------------------------------------------------------------


def _break_both(world: ClusterWorld, one: Node, other: Node) -> None:
    world.transcript.note(f"cut {one.name} {other.name}")
    world.network.break_link(one.host, other.host)
    world.network.break_link(other.host, one.host)


def cut(world: ClusterWorld, random: Random) -> None:
    _break_both(world, *random.sample(world.nodes, 2))


def cut_one_way(world: ClusterWorld, random: Random) -> None:
    one, other = random.sample(world.nodes, 2)
    world.transcript.note(f"cut_one_way {one.name} {other.name}")
    world.network.break_link(one.host, other.host)


def isolate(world: ClusterWorld, random: Random) -> None:
    victim = random.choice(world.nodes)
    for other in world.nodes:
        if other is not victim:
            _break_both(world, victim, other)


def cut_controllers(world: ClusterWorld, random: Random) -> None:
    """Isolates a leading broker from all controllers; it still reaches its followers."""
    victim = _some_leader(world, random)
    for controller in world.controllers.values():
        _break_both(world, victim, controller)


def _left_behind(world: ClusterWorld) -> BrokerNode | None:
    """A broker that no other node can reach."""
    for broker in world.brokers.values():
        if all(world.network.is_broken(other.host, broker.host) for other in world.nodes if other is not broker):
            return broker
    return None


def leave_behind(world: ClusterWorld, random: Random) -> None:
    """Isolates a leader from all other nodes and from the clients. Another leader takes over without its knowledge."""
    victim = _some_leader(world, random)
    for other in world.nodes:
        if other is not victim:
            _break_both(world, victim, other)
    for client in world.clients():
        world.network.break_link(client.host, victim.host)
        world.network.break_link(victim.host, client.host)


def turn_back(world: ClusterWorld, _: Random) -> None:
    """Lets clients reach the broker that was isolated, and no other broker."""
    if (victim := _left_behind(world)) is None:
        return
    world.transcript.note(f"turn_back {victim.name}")
    for client in world.clients():
        world.network.reconnect(((client.host, victim.host), (victim.host, client.host)))
        for other in world.brokers.values():
            if other is not victim:
                world.network.break_link(client.host, other.host)
                world.network.break_link(other.host, client.host)


def ring(world: ClusterWorld, random: Random) -> None:
    """Each node reaches a majority, and no two reach the same one."""
    for nodes in (list(world.controllers.values()), list(world.brokers.values())):
        order: list[Node] = random.sample(nodes, len(nodes))
        half = len(order) // 2
        for place, node in enumerate(order):
            if len(order) > 2 and half:
                _break_both(world, node, order[(place + half) % len(order)])
                break  # with three nodes one break makes the ring


def cut_client(world: ClusterWorld, random: Random) -> None:
    """Isolates a client from some of the brokers, in one direction or both."""
    if found := world.clients():
        client = random.choice(found)
        for broker in random.sample(list(world.brokers.values()), random.randint(1, len(world.brokers))):
            world.transcript.note(f"cut {client} {broker.name}")
            ways = [(client.host, broker.host), (broker.host, client.host)]
            for source, target in random.choice((ways, ways, ways[:1], ways[1:])):
                world.network.break_link(source, target)


def strand(world: ClusterWorld, random: Random) -> None:
    """Delays what was sent on some connections until long after they were given up and replaced."""
    found = world.network.connections()
    _strand(world, random, random.sample(found, min(len(found), random.choice((3, 10, len(found))))))


def strand_clients(world: ClusterWorld, random: Random) -> None:
    clients = {client.host for client in world.clients()}
    _strand(world, random, [end for end in world.network.connections() if end.host in clients])


def strand_controllers(world: ClusterWorld, random: Random) -> None:
    """Strands the connections on which controllers talk to the leading one."""
    active, hosts = _active(world), {node.host for node in world.controllers.values()}
    if active is not None:
        ends = [end for end in world.network.connections() if end.host in hosts and end.peer.host == active.host]
        _strand(world, random, ends, late_s=5.0)


def cut_brokers(world: ClusterWorld, _: Random) -> None:
    """Isolates all brokers from one another, and from nobody else: nothing is replicated."""
    for one, other in itertools.combinations(world.brokers.values(), 2):
        _break_both(world, one, other)


def reset_clients(world: ClusterWorld, _: Random) -> None:
    """Breaks all connections of all clients at once."""
    clients = {client.host for client in world.clients()}
    world.transcript.note("reset clients")
    for end in world.network.connections():
        if end.host in clients:
            world.network.reset(end)


def _strand(world: ClusterWorld, random: Random, ends: Iterable[End], late_s: float | None = None) -> None:
    for end in ends:
        world.transcript.note(f"strand {end.process} {end.peer.process}")
        late = random.choice((0.5, 1.5, 3.0)) if late_s is None else late_s
        world.network.strand(end, random.choice((0.02, 0.1, 0.4)) if late_s is None else 0.5, late)


def slow(world: ClusterWorld, random: Random) -> None:
    node = random.choice(world.nodes)
    world.transcript.note(f"slow {node.name}")
    world.network.slow_hosts[node.host] = random.choice((5.0, 50.0, 300.0))


def reset(world: ClusterWorld, random: Random) -> None:
    found = world.network.connections()
    for end in random.sample(found, min(len(found), random.choice((1, 3, 10)))):
        world.transcript.note(f"reset {end.process} {end.peer.process}")
        world.network.reset(end)


def _links(one: str, others: Iterable[str], random: Random) -> list[tuple[str, str]]:
    """The links between one host and others: usually in both directions, and otherwise all in the same one."""
    directions = random.choice((slice(0, 2), slice(0, 2), slice(0, 1), slice(1, 2)))
    return [link for other in others for link in [(one, other), (other, one)][directions]]


def _impair(world: ClusterWorld, links: Iterable[tuple[str, str]], **limits: int) -> None:
    for source, target in links:
        world.transcript.note(f"impair {source} {target} {limits}")
        world.network.impair(source, target, Impairment(**limits))


def _break_links(world: ClusterWorld, links: Iterable[tuple[str, str]]) -> None:
    for source, target in links:
        world.transcript.note(f"cut_one_way {source} {target}")
        world.network.break_link(source, target)


def _some_leader(world: ClusterWorld, random: Random) -> BrokerNode:
    partitions = (partition for _, partition in image_of(world).partitions())
    leaders = [world.brokers[partition.leader] for partition in partitions if partition.leader is not None]
    return random.choice(leaders or list(world.brokers.values()))


def _other_hosts(nodes: Iterable[Node], node: Node) -> list[str]:
    return [other.host for other in nodes if other is not node]


def narrow_node(world: ClusterWorld, random: Random) -> None:
    """Narrows the links of one node to all others."""
    node = random.choice(world.nodes)
    links = _links(node.host, _other_hosts(world.nodes, node), random)
    _impair(world, links, bytes_per_s=random.choice(_NARROW_BYTES_PER_S))


def narrow_client(world: ClusterWorld, random: Random) -> None:
    """Narrows the links of one client to all brokers."""
    if clients := world.clients():
        links = _links(random.choice(clients).host, [broker.host for broker in world.brokers.values()], random)
        _impair(world, links, bytes_per_s=random.choice(_NARROW_BYTES_PER_S))


def lose_large_from_leader(world: ClusterWorld, random: Random) -> None:
    """Loses the large messages that a leader sends to the other brokers."""
    leader = _some_leader(world, random)
    links = [(leader.host, other) for other in _other_hosts(world.brokers.values(), leader)]
    _impair(world, links, largest_bytes=random.choice(_LARGEST_BYTES))


def lose_large(world: ClusterWorld, random: Random) -> None:
    """Loses the large messages between one node and some others."""
    node = random.choice(world.nodes)
    others = _other_hosts(world.nodes, node)
    links = _links(node.host, random.sample(others, random.choice((1, 2, len(others)))), random)
    _impair(world, links, largest_bytes=random.choice(_LARGEST_BYTES))


def cut_active_from_brokers(world: ClusterWorld, random: Random) -> None:
    """Isolates the active controller from some brokers. They still reach the other controllers."""
    if (active := _active(world)) is not None:
        hosts = [broker.host for broker in world.brokers.values()]
        _break_links(world, _links(active.host, random.sample(hosts, random.randint(1, len(hosts))), random))


def cut_each_controller(world: ClusterWorld, random: Random) -> None:
    """Isolates each controller from another broker, so that none of them reaches all."""
    brokers = random.sample(list(world.brokers.values()), len(world.controllers))
    for controller, broker in zip(world.controllers.values(), brokers, strict=True):
        _break_links(world, _links(controller.host, [broker.host], random))


def reconnect(world: ClusterWorld, _: Random) -> None:
    world.transcript.note("reconnect")
    world.network.slow_hosts.clear()
    world.network.reconnect()


# --- disks and clocks ----------------------------------------------------------------------------------------


def disk_write_fails(world: ClusterWorld, random: Random) -> None:
    broker = random.choice(list(world.brokers.values()))
    world.transcript.note(f"disk_write_fails {broker.name}")
    broker.disk.fail_next(
        "pwrite", random.choice((errno.EIO, errno.ENOSPC)), path_end=".log", skip=random.choice((0, 5))
    )


def disk_sync_fails(world: ClusterWorld, random: Random) -> None:
    broker = random.choice(list(world.brokers.values()))
    world.transcript.note(f"disk_sync_fails {broker.name}")
    broker.disk.fail_next("sync", errno.EIO, path_end=".log")


def disk_full(world: ClusterWorld, random: Random) -> None:
    broker = random.choice(list(world.brokers.values()))
    world.transcript.note(f"disk_full {broker.name}")
    broker.disk.capacity = broker.disk.used + random.choice((0, 100, 2_000))


def disks_full(world: ClusterWorld, random: Random) -> None:
    """Fills all disks at the same time, as replicas do that grow together."""
    world.transcript.note("disks_full")
    free_bytes = random.choice((0, 1_000, 20_000))
    for broker in world.brokers.values():
        broker.disk.capacity = broker.disk.used + free_bytes


def unequal_disks_fill(world: ClusterWorld, random: Random) -> None:
    """Leaves a different amount of free space on each disk, so the replicas stop at different offsets."""
    world.transcript.note("unequal_disks_fill")
    for broker in world.brokers.values():
        broker.disk.capacity = (broker.disk.used + random.choice((0, 300, 1_500, 6_000))) * 20 // 19


def disk_heals(world: ClusterWorld, _: Random) -> None:
    for broker in world.brokers.values():
        broker.disk.heal()


def bit_flip(world: ClusterWorld, random: Random) -> None:
    """Flips a bit in a follower's log, of a partition that two other replicas hold."""
    image = image_of(world)
    found = [
        (world.brokers[follower], partition)
        for _, partition in image.partitions()
        if len(partition.isr) >= 3
        for follower in partition.isr
        if follower != partition.leader
    ]
    if not found:
        return
    broker, partition = random.choice(found)
    topic = next((name for name, each in image.topics.items() if each.topic_id == partition.topic_id), None)
    folders = tuple(f"{each}/{topic}-{partition.partition}/" for each in LOG_DIRS)
    paths = sorted(path for path in broker.disk.files if path.startswith(folders) and path.endswith(".log"))
    sizes = [(path, len(broker.disk.files[path].data)) for path in paths]
    sizes = [(path, size) for path, size in sizes if size]
    if sizes:
        path, size = random.choice(sizes)
        if world.damage.is_expected:
            world.damage.flip_bit(broker, path, random.randrange(size * 8))
            return
        world.transcript.note(f"bit_flip {broker.name} {path}")
        broker.disk.flip_bit(path, random.randrange(size * 8))


def clock_jump(world: ClusterWorld, random: Random) -> None:
    """Moves a node's wall clock; the monotonic clock does not jump."""
    if found := [node for node in world.nodes if node.running]:
        node = random.choice(found)
        assert node.process is not None
        by_ms = random.choice((-3_600_000, -5_000, 5_000, 3_600_000, 40 * 86_400_000))
        world.transcript.note(f"clock_jump {node.name} by_ms={by_ms}")
        node.process.wall_offset_ms += by_ms
        world.damage.has_moved_clocks = True


# --- the operator --------------------------------------------------------------------------------------------


def reassign(world: ClusterWorld, random: Random) -> None:
    topic = random.choice(TOPICS)
    replicas = random.sample(sorted(world.brokers), min(len(world.brokers), random.choice((2, 3))))
    partition = TopicPartition(topic, 0)
    operate(world, f"reassign {topic}-0 {replicas}", lambda a: a.alter_partition_reassignments({partition: replicas}))


def uneven(world: ClusterWorld, _: Random) -> None:
    """Makes one broker lead both partitions of a topic, each with a different follower."""
    topic = image_of(world).topics.get("t")
    if topic is None or len(topic.partitions) < 2 or (leader := topic.partitions[0].leader) is None:
        return
    others = [broker_id for broker_id in sorted(world.brokers) if broker_id != leader]
    others.sort(
        key=lambda broker_id: broker_id != topic.partitions[1].leader
    )  # the broker that leads the second partition now moves there
    moves = {TopicPartition("t", number): [int(leader), others[number]] for number in (0, 1)}
    operate(world, f"reassign {moves}", lambda admin: admin.alter_partition_reassignments(moves))


def cut_one_follower(world: ClusterWorld, _: Random) -> None:
    """Isolates one partition's leader from its followers. Other followers still get the other partition, if there are
    any. Both partitions receive many records at the same time."""
    topic = image_of(world).topics.get("t")
    if topic is not None and (leader := topic.partitions[0].leader) is not None:
        first, last = set(topic.partitions[0].replicas), set(topic.partitions[-1].replicas)
        for follower in sorted(first - last) or sorted(first - {leader}):
            _break_both(world, world.brokers[leader], world.brokers[follower])
    world.stream()


def preferred(world: ClusterWorld, _: Random) -> None:
    operate(world, "preferred", lambda admin: admin.elect_leaders())


def _configure(world: ClusterWorld, topic: str, configs: dict[str, str | None]) -> None:
    resource = ConfigResource(ConfigResourceType.TOPIC, topic, configs)
    operate(world, f"configure {topic} {configs}", lambda admin: admin.alter_configs([resource]))


def min_isr(world: ClusterWorld, random: Random) -> None:
    _configure(world, random.choice(TOPICS), {"min.insync.replicas": random.choice(("1", "2", "3", None))})


def retention(world: ClusterWorld, random: Random) -> None:
    _configure(world, "t", {"retention.bytes": random.choice(("2000", "-1")), "segment.bytes": "500"})


def retention_tight(world: ClusterWorld, _: Random) -> None:
    """Lets retention delete almost everything that is committed."""
    _configure(world, "t", {"retention.bytes": "500", "segment.bytes": "500"})


def delete_records(world: ClusterWorld, random: Random) -> None:
    """Deletes all committed records of a partition, or some. It runs in the leader's process: the SDK
    has no such call."""
    topic = image_of(world).topics.get("t")
    leader = None if topic is None or topic.partitions[0].leader is None else world.brokers[topic.partitions[0].leader]
    if leader is None or not leader.serving or leader.server is None or leader.process is None:
        return
    before_offset = random.choice((-1, -1, random.randrange(40)))
    world.transcript.note(f"delete_records t-0 before={before_offset}")
    deletions = [RecordDeletion(TopicPartition("t", 0), before_offset)]
    work = leader.server.components.replica_manager.delete_records(deletions, 3_000)
    world.tasks.append(leader.process.run(lambda: world.loop.create_task(work)))


def compaction(world: ClusterWorld, random: Random) -> None:
    _configure(world, "compacted", {"min.cleanable.dirty.ratio": random.choice(("0.01", "0.5"))})


def min_isr_one(world: ClusterWorld, _: Random) -> None:
    for topic in TOPICS:
        _configure(world, topic, {"min.insync.replicas": "1"})


def _leader(world: ClusterWorld, random: Random) -> BrokerNode | None:
    """The leader of one partition. Faults with the same seed choose the same partition."""
    topic = random.choice(("t", "compacted", "compacted"))
    found = image_of(world).topics.get(topic)
    leader = None if found is None else found.partitions[0].leader
    return None if leader is None else world.brokers[leader]


def cut_leader_off(world: ClusterWorld, random: Random) -> None:
    """Isolates a leader from the other brokers; the controllers still reach it."""
    if (leader := _leader(world, random)) is not None:
        for other in world.brokers.values():
            if other is not leader:
                _break_both(world, leader, other)


def slow_leader(world: ClusterWorld, random: Random) -> None:
    if (leader := _leader(world, random)) is not None:
        world.transcript.note(f"slow {leader.name}")
        world.network.slow_hosts[leader.host] = 300.0


def kill_leader(world: ClusterWorld, random: Random) -> None:
    if (leader := _leader(world, random)) is not None:
        leader.kill()


def unclean(world: ClusterWorld, _: Random) -> None:
    """Asks for an unclean election of every partition without a leader, at the price of lost data."""
    ledger, now_s = world.ledger, world.loop.time()
    for topic, partition in image_of(world).partitions():
        if topic.name in TOPICS:
            ledger.unclean[Place(topic.name, partition.partition)] = now_s
    wanted = [TopicPartition(place.topic, place.partition) for place in ledger.unclean]
    operate(world, "unclean", lambda admin: admin.elect_leaders(wanted, unclean=True))


def add_partitions(world: ClusterWorld, random: Random) -> None:
    operate(world, "add_partitions t", lambda admin: admin.create_partitions({"t": random.choice((2, 3))}, force=True))


def add_broker(world: ClusterWorld, _: Random) -> None:
    if len(world.brokers) < 5:
        world.add_broker().start()


def create_topic(world: ClusterWorld, random: Random) -> None:
    name = "fleeting"
    replicas = min(3, len(world.brokers))
    operate(world, f"create {name}", lambda admin: admin.create_topics([NewTopic(name, 1, replicas)]))


def delete_topic(world: ClusterWorld, _: Random) -> None:
    operate(world, "delete fleeting", lambda admin: admin.delete_topics(["fleeting"]))


def calm(_: ClusterWorld, __: Random) -> None:
    """Does nothing for a while."""


FAULTS: Final[dict[str, Inject]] = {
    function.__name__: function
    for function in (
        *(
            kill_broker,
            kill_controller,
            kill_all,
            restart,
            stop_broker,
            pause_broker,
            pause_controller,
            resume,
            crash_client,
        ),
        *(retention_tight, min_isr_one, cut_leader_off, slow_leader, kill_leader, unclean),
        *(kill_active, pause_active, hand_over, pause_client, add_client),
        *(cut_client, strand, strand_clients, strand_controllers, cut_brokers, reset_clients),
        *(power_broker, power_controller, power_all, cut, cut_one_way, isolate, cut_controllers, ring, slow, reset),
        *(stop_and_power, leave_behind, turn_back),
        *(
            reconnect,
            disk_write_fails,
            disk_sync_fails,
            disk_full,
            disk_heals,
            bit_flip,
            clock_jump,
            reassign,
            preferred,
        ),
        *(min_isr, retention, compaction, add_partitions, add_broker, create_topic, delete_topic, calm),
        *(uneven, cut_one_follower, delete_records, disks_full, forbid, permit, throttle, unthrottle),
        *(narrow_node, narrow_client, lose_large_from_leader, lose_large, cut_active_from_brokers, cut_each_controller),
        *(move_to_disk, unequal_disks_fill),
        *DAMAGE_FAULTS,
    )
}


async def heal(world: ClusterWorld) -> None:
    """Undoes all faults, and starts every stopped node until it stays up."""
    world.transcript.note("heal")
    reconnect(world, Random(0))
    disk_heals(world, Random(0))
    resume(world, Random(0))
    for client in world.clients():
        _resume_client(world, client)
    deadline = world.loop.time() + 60
    while world.loop.time() < deadline:
        for node in world.nodes:
            if not node.running:
                node.start()
            elif isinstance(node, BrokerNode) and node.serving and _has_failed_log(node):
                node.request_stop()  # an operator who sees a failed log restarts the broker
        await asyncio.sleep(0.25)
        if all(_is_up(node) for node in world.nodes):
            return
    down = [node.name for node in world.nodes if not _is_up(node)]
    raise AssertionError(f"liveness: {down} did not come up within 60 s of healing")


def _is_up(node: Node) -> bool:
    if isinstance(node, BrokerNode):
        return node.running and node.serving and not _has_failed_log(node)
    return node.running and isinstance(node, ControllerNode) and node.server is not None


def _has_failed_log(node: BrokerNode) -> bool:
    assert node.server is not None
    if node.server._log_dirs.failures:  # one that failed at the start has no logs
        return True
    partitions = node.server.components.replica_manager.partitions.by_key.values()
    return any(partition.failure is not None or partition.log.failure is not None for partition in partitions)
