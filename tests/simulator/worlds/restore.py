"""A whole cluster under transactional load, every restore point of which is restored (rules B13, B14 and 51).

Brokers are killed, paused and isolated, and the bucket misbehaves. Sometimes a restore is rehearsed beside the
cluster. In the end all disks are lost, and other and fewer brokers take over. `make simulate WORLD=restore` runs many
seeds.
"""

import asyncio
import copy
import itertools
import time
from collections.abc import Coroutine
from contextlib import AbstractContextManager, ExitStack, nullcontext, suppress
from random import Random
from typing import Any, Final
from unittest.mock import patch

from klamm.base.bucket_url import REPLACED
from klamm.broker.bucket.object_list import ObjectList
from klamm.broker.bucket.round_objects import OWNS, RESTORED_FROM, restore_point_names
from klamm.broker.tiering.restore_points import RestorePoints
from klamm.client import AsyncAdmin, AsyncConsumer, AsyncProducer, NewTopic
from klamm.controller.config import ControllerConfig
from klamm.deploy.node.lineage import take_over
from klamm.deploy.node.restoring import Machine, Restored
from klamm.proto.errors import KafkaError
from klamm.proto.identifiers import TopicPartition
from simulator.machine.process import Process
from simulator.oracles.breach import Breach
from simulator.oracles.restore_oracle import LATEST, PLAIN, WRITTEN, RestoreOracle
from simulator.topic_creation import create_topics
from simulator.worlds.cluster import BrokerNode, ClusterWorld, ControllerNode, simulate

INTERVAL_MS: Final = 400
SETTINGS: Final = {
    "remote.log.storage.url": "file:///bucket",
    "remote.log.manager.task.interval.ms": "200",
    "remote.log.backup.interval.ms": str(INTERVAL_MS),
    "log.retention.check.interval.ms": "400",
    "log.cleaner.backoff.ms": "500",
    "replica.lag.time.max.ms": "1000",
    "broker.heartbeat.interval.ms": "400",
    "transaction.state.log.num.partitions": "2",
}
_LIMITS: Final = {
    "cuts.OBJECT_BYTES": 20_000,
    "cuts._READ_BYTES": 1_000,
    "restore_points.FULL_EVERY_MS": 2_500,
    "restore_points._RETRY_MS_MAX": 500,
    "rules.WAIT_MS_MAX": 2_000,
}
_SMALL: Final = {"segment.bytes": "2000", "retention.ms": "-1"}
_TOPICS: Final = {
    "plain": _SMALL,
    "tiered": {**_SMALL, "remote.storage.enable": "true", "local.retention.bytes": "1000"},
    "latest": {**_SMALL, "cleanup.policy": "compact", "delete.retention.ms": "300", "min.cleanable.dirty.ratio": "0.1"},
    "jobs": {},
}
_PRODUCERS: Final = ("a", "b")


def frequent_uploads(seed: int) -> AbstractContextManager[object]:
    """Lets every third seed upload its records at once, so that it has many small objects to merge (rule B15)."""
    return patch("klamm.broker.tiering.rules.WAIT_MS_MAX", 0) if seed % 3 == 2 else nullcontext()


def as_client[T](world: ClusterWorld, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    task: asyncio.Task[T] = world.client("client", 1).run(world.loop.create_task, work)
    return task


def empty_cluster(world: ClusterWorld, controller_id: int, broker_ids: range) -> ClusterWorld:
    """Further machines on the same network, with the same bucket."""
    other = copy.copy(world)
    other.broker_properties = dict(world.broker_properties)
    other.controllers = {controller_id: ControllerNode(other, controller_id)}
    other.controllers[controller_id].disk.wipe()
    other.brokers = {each: BrokerNode(other, each) for each in broker_ids}
    return other


def machine_of(world: ClusterWorld) -> Machine:
    brokers = [(world.broker_config(each), node.disk) for each, node in world.brokers.items()]
    nodes = world.controllers.items()
    return Machine(
        world.bucket,
        brokers,
        [(ControllerConfig.parse(world.controller_properties(each)), it.disk) for each, it in nodes],
    )


async def start(world: ClusterWorld) -> None:
    world.start()
    await world.until(lambda: all(each.serving for each in world.brokers.values()), "the brokers serve")


def restore_points_of(world: ClusterWorld) -> RestorePoints:
    """Those of the first broker, which makes them while it is active."""
    server = world.brokers[min(world.brokers)].server
    assert server is not None and server.components.tiering is not None
    return server.components.tiering.restore_points


async def read(world: ClusterWorld, *partitions: TopicPartition) -> dict[TopicPartition, dict[int, Any]]:
    """Returns the keys and values of all committed records, by offset."""
    found: dict[TopicPartition, dict[int, Any]] = {each: {} for each in partitions}
    arguments: Any = {"isolation_level": "read_committed", "auto_offset_reset": "earliest"}
    async with AsyncConsumer(bootstrap_servers=world.bootstrap_servers, **arguments) as consumer:
        consumer.assign(partitions)
        ends = await consumer.end_offsets(partitions)
        while [each for each in partitions if await consumer.position(each) < ends[each]]:
            for partition, records in (await consumer.getmany(timeout_ms=200)).items():
                found[partition] |= {each.offset: (each.key, each.value) for each in records}
    return found


class RestoreWorld:
    """One history."""

    def __init__(self, world: ClusterWorld) -> None:
        self.world, self.bucket = world, world.bucket
        self.random = Random(f"{world.seed} restore world")
        self.oracle = RestoreOracle(world)
        self.cluster_id = ""
        self.clients: list[Process] = []
        self._fragile = self.random.choice((None, *_TOPICS))  # the topic with only one replica
        self._numbers = itertools.count(1)

    @property
    def story(self) -> list[str]:
        return self.world.transcript.lines

    async def play(self) -> None:
        world, random = self.world, self.random
        retention_ms = random.choice((0, 3_000, 3_000, 86_400_000))
        world.broker_properties |= {**SETTINGS, "remote.log.backup.retention.ms": str(retention_ms)}
        world.controller_settings |= {"broker.session.timeout.ms": "1200", "unclean.recovery.grace.ms": "300"}
        world.network.is_digested = False
        await start(world)
        await as_client(world, self._create_topics())
        self.cluster_id = restore_points_of(world)._bucket.prefix[:-1]
        self.oracle.prefixes |= {each.host: (f"{self.cluster_id}/",) for each in world.brokers.values()}
        world.network.delays_ms = random.choice(((1, 2), (0.5, 1, 2, 15)))
        world.network.slow_hosts = {random.choice(list(world.brokers.values())).host: random.choice((0, 4, 8))}
        self.bucket.late_s = 2
        self.bucket.misbehave()
        self.bucket.jitter_s /= 4
        for number, work in enumerate((*map(self._transact, _PRODUCERS), self._commit(), self._delay()), 2):
            self.clients.append(world.client(f"client-{number}", number))
            self.clients[-1].run(world.loop.create_task, work)
        for _ in range(random.randint(2, 4)):
            await self._watch(random.choice((0.5, 1.5)))
            world.tasks.append(world.loop.create_task(self._inject()))
        while not all(each.done() for each in world.tasks):
            await self._watch(0.2)
        self.bucket.heal()
        await self._await_restore_points(5, "after the last fault")
        if self._fragile is not None:
            await self._lose_leader(self._fragile)
        if random.random() < 0.3:
            rehearsal = world.loop.create_task(self._rehearse())
            while not rehearsal.done():
                await self._watch(0.1)
            rehearsal.result()
        await self._lose_all_disks()

    async def _await_restore_points(self, more: int, when: str) -> None:
        count = len(self.oracle.complete) + more
        for _ in range(300):
            if len(self.oracle.complete) >= count:
                return
            await self._watch(0.1)
        raise Breach("B14", f"{when}, no restore point is made: {restore_points_of(self.world)._error}")

    async def _lose_leader(self, topic: str) -> None:
        """Restore points must go on, and stay consistent, while a partition has no leader and after it is back."""
        image = restore_points_of(self.world)._metadata.image
        node = self.world.brokers[image.topics[topic].partitions[0].replicas[0]]
        self.world.transcript.note(f"fault kill {node.name}, which has the only replica of {topic}")
        node.kill()
        await self._await_restore_points(3, f"while {topic} has no leader")
        node.start()
        await self._await_restore_points(3, f"after {topic} has a leader again")

    async def _watch(self, duration_s: float) -> None:
        ends_s = self.world.loop.now_s + duration_s
        while self.world.loop.now_s < ends_s:
            await asyncio.sleep(0.02)
            await self.oracle.check_new_restore_points(self.cluster_id)
            self._check()

    def _check(self) -> None:
        self.oracle.findings.raise_first()
        for name, error in self.world.failures:
            raise Breach(0, f"{name} has failed: {error!r}") from error

    # --- the load --------------------------------------------------------------------------------------------

    async def _create_topics(self) -> None:
        replicas = self.random.choice((2, 3))
        topics = [
            NewTopic(name, 1 + (name == "plain"), 1 if name == self._fragile else replicas, {}, settings)
            for name, settings in _TOPICS.items()
        ]
        await create_topics(self.world.bootstrap_servers, topics)
        async with AsyncAdmin(bootstrap_servers=self.world.bootstrap_servers) as admin:
            await admin.ensure_delays("jobs")

    async def _producer(self, **arguments: Any) -> AsyncProducer:
        """It is not closed by `async with`, because its process is killed in the end."""
        producer = AsyncProducer(bootstrap_servers=self.world.bootstrap_servers, **arguments)
        while True:
            with suppress(KafkaError):
                await producer.start()
                return producer
            await asyncio.sleep(0.1)

    async def _transact(self, name: str) -> None:
        while True:
            producer = await self._producer(transactional_id=name)
            with suppress(KafkaError):
                while True:
                    await self._one_transaction(producer, name, commits=self.random.random() < 0.8)
                    await asyncio.sleep(self.random.choice((0, 0.05, 0.3)))

    async def _one_transaction(self, producer: AsyncProducer, name: str, *, commits: bool) -> None:
        value = f"{name}-{next(self._numbers)}".encode()
        self.oracle.aborted |= set() if commits else {value}
        await producer.begin_transaction()
        sent = [
            await producer.send(it.topic, value, name.encode(), partition=it.partition) for it in (*WRITTEN, LATEST)
        ]
        offsets = [(await each).offset for each in sent]
        self.oracle.placed |= dict.fromkeys(zip(WRITTEN, offsets, strict=False), value)
        await producer.send_offsets_to_transaction({PLAIN: offsets[0] + 1}, name)
        await (producer.commit_transaction() if commits else producer.abort_transaction())
        self.oracle.committed_ms |= {value: time.time_ns() // 1_000_000} if commits else {}

    async def _commit(self) -> None:
        """A group that is always at the end of its partition."""
        producer, admin = await self._producer(), AsyncAdmin(bootstrap_servers=self.world.bootstrap_servers)
        while True:
            with suppress(KafkaError):
                offset = (await producer.send_and_wait(PLAIN.topic, b"read", partition=0)).offset
                await admin.alter_consumer_group_offsets("reader", {PLAIN: offset + 1})
            await asyncio.sleep(self.random.choice((0, 0.1)))

    async def _delay(self) -> None:
        producer = await self._producer()
        while True:
            value = b"%d" % next(self._numbers)
            with suppress(KafkaError):
                await producer.send_and_wait("jobs", value, delay=self.random.choice((0.1, 1.2, 60)))
                self.oracle.delayed_ms[value] = time.time_ns() // 1_000_000
            await asyncio.sleep(0.2)

    # --- the faults ------------------------------------------------------------------------------------------

    async def _inject(self) -> None:
        world, random = self.world, self.random
        kind = random.choice(("kill", "stop", "pause", "pause", "cut", "outage"))
        node = world.brokers[random.choice((1, *world.brokers))]  # the first one makes the restore points
        ways = [way for it in world.nodes for way in ((node.host, it.host), (it.host, node.host)) if it is not node]
        world.transcript.note(f"fault {kind} {node.name}")
        process = node.process
        self.bucket.is_down |= kind == "outage"
        {"kill": node.kill, "stop": node.request_stop, "pause": node.pause}.get(kind, lambda: None)()
        for way in ways if kind == "cut" else ():
            world.network.break_link(*way)
        await asyncio.sleep(random.choice((0.3, 2.0)))
        self.bucket.is_down = False
        node.resume()
        world.network.reconnect(ways)
        if kind == "stop" and process is not None:
            await world.until(lambda: not process.alive, "it stops")
        if not node.running:
            node.start()

    # --- the restores ----------------------------------------------------------------------------------------

    async def _restore(self, other: ClusterWorld, *, takes_over: bool) -> Restored:
        restored = await machine_of(other).restore(self.cluster_id)
        self.world.transcript.note(f"restored number {restored.plan.round.number} as {restored.plan.cluster_id}")
        if restored.plan.cluster_id == self.cluster_id:
            raise Breach("B13", "the restored cluster has the prefix of the old one")
        owned = (restored.plan.cluster_id, self.cluster_id)[: 1 + takes_over]
        self.oracle.prefixes |= {each.host: tuple(f"{it}/" for it in owned) for each in other.brokers.values()}
        if takes_over:
            await take_over(self.bucket, restored.plan.cluster_id)
        other.broker_properties["remote.log.backup.retention.ms"] = "0"
        await start(other)
        return restored

    async def _rehearse(self) -> None:
        """The copy deletes all that it can, while the cluster goes on."""

        async def delete() -> None:
            async with AsyncAdmin(bootstrap_servers=other.bootstrap_servers) as admin:
                await admin.delete_topics(["tiered", "plain"])

        other = empty_cluster(self.world, 8, range(8, 9))
        await self._restore(other, takes_over=False)
        await as_client(other, delete())
        await asyncio.sleep(1.5)
        for node in other.nodes:
            node.kill()

    async def _lose_all_disks(self) -> None:
        world = self.world
        await self._watch(self.random.uniform(0, INTERVAL_MS / 1000))
        for process in self.clients:
            process.alive = False
            world.network.died(process)
        for node in world.nodes:
            node.kill()
        await world.until(lambda: not self.bucket.on_their_way, "the last calls arrive")
        objects = dict(self.bucket.objects)
        other = empty_cluster(world, 5, range(5, self.random.choice((6, 7))))
        restored = await self._restore(other, takes_over=True)
        (name,) = (
            each for each in restore_point_names(objects) if each[:2] == (self.cluster_id, restored.plan.round.number)
        )
        if name.number < self.oracle.complete[-1].number:
            raise Breach("B14", f"the restore has taken {name.key}, which is not the newest restore point")
        state = await self.oracle.state_of(name, objects)
        self.oracle.check(state, name)
        async with asyncio.timeout(60):
            if await as_client(other, read(other, *WRITTEN)) != {each: state.records[each] for each in WRITTEN}:
                raise Breach("B14", "consumers of the restored cluster do not get what its logs and objects have")
            await as_client(other, self._go_on(other, restored, state.committed_offsets(as_in_restore_point=True)))
        await self._await_no_orphans(other, restored.plan.cluster_id)
        await asyncio.sleep(1)  # epochs follow the seconds of the clock
        second = await self.oracle.state_of(name, objects)
        if second.leader_epoch <= state.leader_epoch:
            raise Breach(51, f"a second restore of {name.key} hands out the leader epochs of the first")
        await self._restore_the_restored(other)

    async def _restore_the_restored(self, other: ClusterWorld) -> None:
        """The restored cluster's own backup must have both the restored and the new records."""
        records = await as_client(other, read(other, *WRITTEN))
        now_ms = time.time_ns() // 1_000_000
        restore_points = restore_points_of(other)
        await as_client(other, self._change_something(other))
        await other.until(
            lambda: restore_points.last is not None and restore_points.last.name.time_ms > now_ms,
            "a restore point is made",
        )
        assert restore_points.last is not None
        name = restore_points.last.name
        state = await self.oracle.state_of(name, dict(self.bucket.objects))
        if records != {partition: state.records[partition] for partition in WRITTEN}:
            raise Breach(51, f"a restore of {name.key} lacks records of a cluster that was restored itself")
        self.oracle.check_ends(state, name)

    async def _change_something(self, other: ClusterWorld) -> None:
        """An idle cluster makes only one restore point a day."""
        async with AsyncProducer(bootstrap_servers=other.bootstrap_servers) as producer:
            await producer.send_and_wait("jobs", b"after the restore")

    async def _go_on(self, other: ClusterWorld, restored: Restored, offsets: dict[bytes, int]) -> None:
        async with AsyncAdmin(bootstrap_servers=other.bootstrap_servers) as admin:
            end = restored.image.restores(PLAIN.topic)[-1].end_of(PLAIN.partition)
            for group, offset_in_restore_point in offsets.items():
                offset = min(offset_in_restore_point, end)
                if (found := await admin.list_consumer_group_offsets(group.decode()))[PLAIN].offset != offset:
                    raise Breach("B14", f"the group {group!r} has {found}, and not the offset {offset}")
            old = await admin.describe_transactions(each.transactional_id for each in await admin.list_transactions())
            if usable := [each for each in old.values() if each.producer_epoch < 2**15 - 1]:
                raise Breach("B14", f"producers of the lost cluster are not fenced: {usable}")
            async with AsyncProducer(bootstrap_servers=other.bootstrap_servers, transactional_id="a") as producer:
                await self._one_transaction(producer, "a", commits=True)
            if (await admin.describe_transactions(["a"]))["a"].producer_id < restored.image.next_producer_id:
                raise Breach("B14", "a producer has got an id that the lost cluster may have given out")

    async def _await_no_orphans(self, other: ClusterWorld, cluster_id: str) -> None:
        restore_points, orphans = restore_points_of(other), set[str]()
        for _ in range(40):
            await asyncio.sleep(0.5)
            self._check()
            if (last := restore_points.last) is not None:
                needed = {f"{self.cluster_id}/{REPLACED}", last.name.key, *(each.key for each in last.state.tails)}
                for record in last.image.remote_logs.values():
                    needed |= {each.key for each in (await ObjectList.load(self.bucket, record)).objects}
                ours = {key for key in self.bucket.objects if key.startswith((cluster_id, self.cluster_id))}
                notes = (f"{cluster_id}/{RESTORED_FROM}", f"{cluster_id}/{OWNS}", f"{cluster_id}/markers/")
                orphans = {key for key in ours - needed if not key.startswith(notes)}
                if not orphans and needed <= ours:
                    return
        raise Breach(
            "B6", f"the restored cluster has left orphans, or made no complete restore point: {sorted(orphans)}"
        )


def play(seed: int) -> RestoreWorld:
    """One random history. :raises Breach: it breaks a rule; the story is in a note."""

    async def main(world: ClusterWorld) -> RestoreWorld:
        played = RestoreWorld(world)
        try:
            await played.play()
        except Exception as error:
            error.add_note("\n".join(played.story))
            raise
        return played

    with ExitStack() as patches:
        for name, value in _LIMITS.items():
            patches.enter_context(patch(f"klamm.broker.tiering.{name}", value))
        patches.enter_context(frequent_uploads(seed))
        return simulate(seed, main, controllers=1, brokers=3)
