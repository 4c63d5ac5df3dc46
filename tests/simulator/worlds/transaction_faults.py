"""The faults of the world of transactions. Each strikes once, between two writes of the brokers."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Final

from simulator.oracles.transactions.listening import STATE_TOPIC

if TYPE_CHECKING:
    from simulator.worlds.transactions import TransactionWorld

_LATE_MS: Final = (0.5, 100.0, 400.0)


async def move(world: TransactionWorld) -> None:
    """Another replica of one partition becomes its leader."""
    topic = world.random.choice(world.moved_topics)
    world.elect(topic, world.random.randrange(len(world.image.topics[topic].partitions)))


async def kill(world: TransactionWorld) -> None:
    """One broker is killed, and comes back."""
    running = [broker for broker in world.brokers.values() if broker.serves]
    if len(running) == len(world.brokers):
        victim = world.random.choice(running)
        await victim.kill()
        await asyncio.sleep(world.random.choice((0.0, 0.2, 1.0)))
        if not victim.running:
            await victim.start()


async def kill_all(world: TransactionWorld) -> None:
    """For some time, partitions have no leader."""
    running = []
    for broker in world.brokers.values():
        if broker.serves:  # another fault may be killing them at the same time
            running.append(broker)
            await broker.kill()
    world.random.shuffle(running)
    for broker in running:
        if not broker.running:
            await broker.start()
        await asyncio.sleep(world.random.choice((0.0, 0.3)))


async def usurp(world: TransactionWorld) -> None:
    """A leader writes what no other replica gets, and is replaced."""
    topic = world.random.choice(world.moved_topics)
    number = world.random.randrange(len(world.image.topics[topic].partitions))
    leader = world.partition(topic, number).leader
    for other in world.brokers:
        if leader not in (None, other):
            world.break_link(int(leader or 0), other, break_streams=False)
    world.drops_calls = False
    await asyncio.sleep(world.random.choice((0.01, 0.05)))
    world.elect(topic, number)
    await asyncio.sleep(0.2)
    world.drops_calls = True
    world.reconnect_all()


async def depose(world: TransactionWorld) -> None:
    """A leader is replaced and does not hear of it for some time, while clients still reach it."""
    topic = world.random.choice(world.moved_topics)
    number = world.random.randrange(len(world.image.topics[topic].partitions))
    leader = world.partition(topic, number).leader
    if leader is not None:
        world.unaware = leader
        world.break_link(0, leader, break_streams=False)
        world.elect(topic, number)
        await asyncio.sleep(world.random.choice((0.5, 1.5)))
        world.unaware = None
        world.reconnect_all()


async def cut(world: TransactionWorld) -> None:
    """Two brokers cannot reach one another."""
    world.break_link(*world.random.sample(sorted(world.brokers), 2), break_streams=world.random.random() < 0.5)
    await asyncio.sleep(world.random.choice((0.1, 0.5, 1.0)))
    world.reconnect_all()


async def cut_controller(world: TransactionWorld) -> None:
    """A broker gets no metadata for some time, and may be replaced without knowing it."""
    world.break_link(0, world.random.choice(sorted(world.brokers)), break_streams=True)
    await asyncio.sleep(world.random.choice((0.1, 0.5, 1.0)))
    world.reconnect_all()


async def clean(world: TransactionWorld) -> None:
    """Logs are flushed, so that compaction may clean them."""
    for broker in world.brokers.values():
        for replica in () if broker.manager is None else tuple(broker.manager.partitions.by_key.values()):
            if replica.log.config.compacted and replica.log.segment_count > 1:
                await replica.log.flush()
    await asyncio.sleep(0.5)


async def lag(world: TransactionWorld) -> None:
    """Metadata arrive late at some brokers."""
    world.metadata_delays_ms = _LATE_MS


async def calm(world: TransactionWorld) -> None:
    """Metadata arrive soon again."""
    world.metadata_delays_ms = (0.5, 1.0, 3.0)


async def rival(world: TransactionWorld) -> None:
    """A second process begins with a transactional id, and the first one goes on."""
    world.begin(world.random.choice(sorted(world.ids or {"a"})))


async def kill_client(world: TransactionWorld) -> None:
    """If its successor has another transactional id, only the time-out can end its transaction."""
    task = world.random.choice(list(world.clients))
    task.cancel()
    victim = world.clients.pop(task)
    world.begin(victim.transactional_id if world.random.random() < 0.5 else f"after-{victim.transactional_id}")


async def sleep(world: TransactionWorld) -> None:
    """A client stops for longer than its transaction may take."""
    world.random.choice(list(world.clients.values())).sleeps_s = 2.0


async def new_topic(world: TransactionWorld) -> None:
    """Clients write to a topic that not every broker knows yet."""
    if "new" in world.image.topics:
        await recreate_topic(world)
    else:
        world.create("new", 1)


async def recreate_topic(world: TransactionWorld) -> None:
    """A topic takes the place and the name of another. The coordinator hears of that much later than the leader."""
    if "new" not in world.image.topics:
        world.create("new", 1)
        await asyncio.sleep(world.random.choice((0.0, 0.3)))
        if world.stopping or "new" not in world.image.topics:
            return
    if not any(map(world.image.is_active, world.brokers)):
        return  # it could not be created again, and a client would wait for it forever
    world.delete_topic("new")
    world.ledger.incarnations["new"] = world.ledger.incarnations.get("new", 0) + 1
    world.outputs = [place for place in world.outputs if place.topic != "new"]
    coordinator = world.partition(STATE_TOPIC, 0).leader
    if coordinator is None or world.random.random() < 0.3:
        world.metadata_delays_ms = _LATE_MS
        world.create("new", 1)
        return
    world.break_link(0, coordinator, break_streams=False)
    world.create("new", 1)
    await asyncio.sleep(0.35)
    world.reconnect_all()


async def clock(world: TransactionWorld) -> None:
    """A broker's wall clock jumps."""
    world.clocks_jumped = True
    broker = world.random.choice(list(world.brokers.values()))
    broker.clock.wall_offset_ms += world.random.choice((-3_600_000, 3_600_000))


STRIKES: Final[dict[str, Callable[[TransactionWorld], Awaitable[None]]]] = {
    fault.__name__: fault
    for fault in (
        *(move, usurp, depose, kill, kill_all, cut, cut_controller, clean, lag, calm),
        *(rival, kill_client, sleep, new_topic, recreate_topic, clock),
    )
}
