"""The faults that the world of share groups has besides those of the world of transactions."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from klamm.broker.groups.share.offset_requests import PartitionReset
from klamm.broker.replication.record_deletion import RecordDeletion
from klamm.broker.shares.stored_state import Snapshot
from klamm.cluster.topic_names import OFFSETS_TOPIC
from klamm.proto.identifiers import Offset, TopicPartition
from klamm.proto.records.batch import batches
from simulator.worlds import transaction_faults
from simulator.worlds.share_clients import DEAD_LETTERS, GROUP, JOBS, produce

if TYPE_CHECKING:
    from simulator.worlds.shares import ShareWorld


async def crash_member(world: ShareWorld) -> None:
    """A member dies with its records, and another starts."""
    if world.members:
        world.stop_member(world.random.choice(list(world.members)))
        world.start_member()


async def outrun(world: ShareWorld) -> None:
    """A leader is replaced without hearing of it, while one member is about to fetch there and others move on."""
    leader = world.partition(JOBS, 0).leader
    if leader is None or not world.brokers[leader].serves or world.is_resetting:
        return
    for task in list(world.members):
        world.stop_member(task)
    await world.new_member().straggle(world.brokers[leader], partial(_replace_unnoticed, world, leader))
    world.reconnect_all()


async def _replace_unnoticed(world: ShareWorld, leader: int) -> None:
    await produce(world, world.random)
    world.break_link(0, leader, break_streams=False)
    world.elect(JOBS, 0)
    for _ in range(0 if world.stopping or world.is_resetting else 2):
        world.start_member()
    await asyncio.sleep(0.3)


async def strand(world: ShareWorld) -> None:
    """A leader reaches no other broker for longer than it waits for the coordinator, and is then killed."""
    if world.partition(JOBS, 0).leader == world.partition(OFFSETS_TOPIC, 0).leader:
        world.elect(OFFSETS_TOPIC, 0)
        await asyncio.sleep(0.3)
    leader = world.partition(JOBS, 0).leader
    if leader is None:
        return
    broker = world.brokers[leader]
    await produce(world, world.random)  # so that its members have something to acknowledge
    for _ in range(58):  # other faults reconnect all links when they end
        for other in set(world.brokers) - {leader}:
            world.break_link(leader, other, break_streams=True)
        await asyncio.sleep(0.1)
    if broker.serves:
        await broker.kill()
    world.reconnect_all()
    if not broker.running:
        await broker.start()


async def reset(world: ShareWorld) -> None:
    """All members stop, an operator sets the start offset of a partition, and new members start."""
    if world.is_resetting or world.has_lost_records:
        return
    world.is_resetting, count = True, len(world.members)
    number = world.random.choice(world.outputs).partition
    for task in list(world.members):
        world.stop_member(task)
    wanted = PartitionReset(JOBS, number, Snapshot(world.random.randint(0, world.committed_end(JOBS, number))))
    world.stored.resets(number, wanted.snapshot)
    world.oracle.resets(number)
    await world.until_true(lambda: _alter(world, wanted))
    world.stored.was_reset(number, wanted.snapshot)
    world.oracle.was_reset(number)
    world.required_from[number] = wanted.snapshot.start_offset
    world.note(f"partition {number} was reset to {wanted.snapshot.start_offset}")
    world.is_resetting = False
    for _ in range(0 if world.stopping else count):
        world.start_member()


async def _alter(world: ShareWorld, wanted: PartitionReset) -> bool:
    await asyncio.gather(*(member.heartbeat(leaves=True) for member in world.stopped_members))
    coordinator = world.partition(OFFSETS_TOPIC, 0).leader
    if coordinator is None or not world.brokers[coordinator].serves:
        return False
    changed = await world.brokers[coordinator].groups.share_offsets.alter(GROUP, [wanted])
    return not changed.error and not changed.outcomes[0].error


async def delete_records(world: ShareWorld) -> None:
    """The start of a log moves, whatever the group has done with its records."""
    number = world.random.choice(world.outputs).partition
    leader = world.partition(JOBS, number).leader
    offset = Offset(world.random.randint(0, world.committed_end(JOBS, number)))
    if leader is not None and (manager := world.brokers[leader].manager) is not None and not world.clients:
        (outcome,) = await manager.delete_records([RecordDeletion(TopicPartition(JOBS, number), offset)], 100)
        if outcome.low_watermark is not None:  # the leader has deleted them
            world.deleted_below[number] = max(offset, world.deleted_below.get(number, 0))


async def refuse_dead_letters(world: ShareWorld) -> None:
    """For some time the dead-letter topic refuses writes."""
    key, value, usual = world.random.choice(
        (("errors.deadletterqueue.group.enable", "false", "true"), ("max.message.bytes", "100", None))
    )
    world.configure(DEAD_LETTERS, {key: value})
    await asyncio.sleep(world.random.choice((0.3, 1.5)))
    world.configure(DEAD_LETTERS, {key: usual})


async def damage(world: ShareWorld) -> None:
    """A bit flips in a committed batch of jobs or of stored state, while another replica has it intact."""
    random = world.random
    topic = random.choice((JOBS, OFFSETS_TOPIC))
    partition = world.partition(topic, 0)
    if world.is_damaged or world.clients or len(partition.isr) < 2 or partition.leader is None:
        return
    broker, end_offset = world.brokers[partition.leader], world.committed_end(topic, 0)
    places = [
        (path, position + random.randrange(header.size_bytes))
        for path, data in sorted(broker.disk.contents().items())
        if f"/{topic}-0/" in path and path.endswith(".log")
        for position, header in batches(data)
        if header.next_offset <= end_offset
    ]
    if places:
        world.is_damaged = True
        path, position = random.choice(places)
        broker.disk.flip_bit(path, 8 * position + random.randrange(8))
        world.note(f"byte {position} of {path} was damaged")
        if random.random() < 0.5:
            await transaction_faults.kill_all(world)


async def unclean(world: ShareWorld) -> None:
    """A leader goes on alone for a while, and then a replica that lacks its last records is elected."""
    partition, history = world.partition(JOBS, 0), world.stored.histories[0]
    if world.is_damaged or world.clients or world.is_resetting or partition.leader is None or not history.confirmed:
        return
    if world.image.topic_config(JOBS).compacted:
        return  # the old leader may have compacted a record away that the new one still has
    world.is_damaged = world.has_lost_records = history.may_go_back = True
    broker = world.brokers[partition.leader]
    for other in set(partition.replicas) - {partition.leader}:
        world.break_link(partition.leader, other, break_streams=True)
    world.drops_calls = False
    await asyncio.sleep(1.5)
    if broker.serves:
        await broker.kill()
        await asyncio.sleep(0.6)
        world.note(f"unclean election: {world.controller.elect(JOBS, 0, unclean=True).name}")
        world.note_revived_records()
    world.drops_calls = True
    world.reconnect_all()
    if not broker.running:
        await broker.start()


STRIKES: Final[dict[str, Callable[[Any], Awaitable[None]]]] = transaction_faults.STRIKES | {
    fault.__name__: fault
    for fault in (crash_member, outrun, strand, reset, delete_records, refuse_dead_letters, damage, unclean)
}
