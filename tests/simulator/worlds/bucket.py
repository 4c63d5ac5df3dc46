"""A whole cluster with a bucket, whose objects, blocks and limits are tiny (rules B1 to B12, and B15).

Producers write to a tiered topic, a plain one and a compacted one. Readers walk through the history on all replicas,
while nodes and the bucket fail and an operator changes what can be changed. The nodes are repaired first, often while
the bucket is down. In the end everything must be uploaded and readable, with no orphan and no false alarm.
In half of the histories, the nodes then start from older copies of their folders, and must leave the bucket alone until
they are recovered. At last all disks are lost, and a cluster that is restored from the bucket must have the same
records.
"""

import asyncio
import itertools
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager, suppress
from random import Random
from typing import Any, Final
from unittest.mock import Mock, patch

from klamm.broker.bucket.round_objects import restore_point_names
from klamm.broker.replication.offset_lookup import epoch_end_offset
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.partition_request import Fetch, PartitionFetch, end_of
from klamm.client import AsyncAdmin, AsyncConsumer, AsyncProducer, AsyncShareConsumer, ConfigResource, NewTopic
from klamm.cluster.image import PartitionImage
from klamm.proto.errors import KafkaError
from klamm.proto.identifiers import Offset, TopicPartition
from klamm.proto.problems_pb2 import ProblemKind
from simulator.damage.lost_quorum import (
    folder_copies,
    metadata_copies,
    recover_from_brokers,
    recover_from_copies,
    start_from_copies,
)
from simulator.oracles.breach import Breach, Rule
from simulator.oracles.bucket_oracle import BucketOracle
from simulator.oracles.hooks import Hooks
from simulator.schedule import BUCKET_SETTINGS
from simulator.topic_creation import create_topics
from simulator.worlds.cluster import WALL_BEGIN_MS, BrokerNode, ClusterWorld, Node, simulate
from simulator.worlds.restore import empty_cluster, frequent_uploads, machine_of, read, restore_points_of, start

TOPICS: Final = ("tiered", "tiered", "tiered", "plain", "compacted")
_BROKER_SETTINGS: Final = {
    **BUCKET_SETTINGS,
    "remote.log.backup.interval.ms": "1500",
    "log.retention.check.interval.ms": "400",
    "log.cleaner.backoff.ms": "500",
    "replica.lag.time.max.ms": "1000",
    "broker.heartbeat.interval.ms": "400",
    "offsets.topic.num.partitions": "1",
}
_CONTROLLER_SETTINGS: Final = {"broker.session.timeout.ms": "1200", "unclean.recovery.grace.ms": "300"}
_LIMITS: Final = {
    "bucket.objects.BLOCKS_MAX": 3,
    "bucket.objects.EARLIER_MAX": 3,
    "bucket.downloads.BYTES_MAX": 1_200,
    "bucket.downloads._CHARGE_BYTES_MIN": 100,
    "bucket.downloads._TURN_MS": 200,
    "bucket.downloads.RETRY_MS": 200,
    "bucket.history.RETRY_MS": 200,
    "tiering.copying.BLOCK_BYTES": 200,
    "tiering.copying._READ_BYTES": 250,
    "tiering.rules.BLOCKS_MAX": 3,
    "tiering.rules.WAIT_MS_MAX": 1_000,
    "tiering.uploader._RETRY_MS": 100,
    "tiering.uploader._RETRY_MS_MAX": 400,
    "tiering.tiering.BEHIND_MS_MAX": 1_000,
    "tiering.tiering._SCRUB_MS": 400,
}
_OF_THE_BUCKET: Final = {
    ProblemKind.BUCKET_DAMAGED,
    ProblemKind.UPLOADS_BEHIND,
    ProblemKind.BUCKET_AHEAD,
    ProblemKind.SWEEP_FAILS,
}
_OFF: Final = {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"}
_WHOLE: Final = {"local.retention.bytes": "-2", "local.retention.ms": "-2"}


@contextmanager
def small_objects() -> Iterator[None]:
    """Lowers the limits and the pauses of the bucket's code, so that a run of a few seconds reaches them."""
    with ExitStack() as patches:
        for name, value in _LIMITS.items():
            patches.enter_context(patch(f"klamm.broker.{name}", value))
        yield


class BucketWorld:
    """One history."""

    def __init__(self, world: ClusterWorld, hooks: Hooks) -> None:
        self.world, self.bucket, self._hooks = world, world.bucket, hooks
        random = self.random = Random(f"{world.seed} bucket world")
        self.is_lossy = random.random() < 0.3  # unclean elections and no syncs, and therefore no transactions
        self.replicas = min(len(world.brokers), random.choice((1, 2, 2, 2, 3)))
        self.min_isr = 1 if self.is_lossy else min(self.replicas, random.choice((1, 2)))
        self.oracle = BucketOracle(world, hooks, may_fork=self.is_lossy)
        self.local = random.choice(({"local.retention.bytes": "300"},) * 2 + ({"local.retention.ms": "500"}, _WHOLE))
        self.flips_bits = random.random() < 0.2  # then tiering stays on: the bucket may have the last intact copy
        self.recovers = not self.is_lossy and random.random() < 0.2
        # Otherwise sweeps delete what older metadata list, before a recovery and after it.
        self.keeps_objects = self.recovers and world.seed % 4 == 0
        self.may_lose_leader = self.is_lossy and len(world.brokers) > 1 and world.seed % 4 == 3
        if self.may_lose_leader:
            self.recovers = True
            self.replicas = len(world.brokers)  # so that each partition survives
        self.fault_count = 0
        self.is_ending = False
        self.has_gone_back = False
        self.acked: list[bytes] = []
        self.tasks: list[asyncio.Task[None]] = []
        self._numbers = itertools.count(1)
        self._began_s = world.loop.now_s
        self._operator = world.client("operator", 250)
        self._admin: AsyncAdmin = self._operator.run(lambda: AsyncAdmin(**self.servers, request_timeout_ms=3_000))

    @property
    def story(self) -> list[str]:
        return self.world.transcript.lines

    @property
    def servers(self) -> Any:
        return {"bootstrap_servers": self.world.bootstrap_servers}

    async def start(self) -> None:
        """Starts the nodes, and waits until the brokers serve."""
        world = self.world
        world.broker_properties |= _BROKER_SETTINGS
        if self.is_lossy:
            world.turn_syncs_off()
        world.broker_properties["remote.log.backup.retention.ms"] = "100000" if self.keeps_objects else "500"
        world.damage.on_recovered = lambda image: setattr(self.oracle, "image", image)
        world.controller_settings |= _CONTROLLER_SETTINGS
        world.network.is_digested = False
        world.transcript.note(f"replicas={self.replicas} min_isr={self.min_isr} lossy={self.is_lossy} {self.local}")
        world.start()
        await world.until(lambda: all(each.serving for each in world.brokers.values()), "the brokers serve")

    async def play(self) -> None:
        world = self.world
        random = self.random
        await self.start()
        await self.as_client(create_topics(world.bootstrap_servers, [self.new_topic(each) for each in TOPICS[2:]]))
        self.bucket.late_s = 3
        self.bucket.misbehave()
        self.bucket.jitter_s /= 3
        self.tasks += [self.as_client(self.produce()), *(world.loop.create_task(self.walk()) for _ in range(3))]
        if not self.is_lossy and random.random() < 0.7:
            self.tasks.append(self.as_client(self.transact()))
        faults = random.sample(FAULTS, random.choice((3, 6, len(FAULTS))))
        faults += [BucketWorld.forsake] if self.is_lossy else []
        if self.recovers:
            recovery = BucketWorld.recover_without_leader if self.may_lose_leader else BucketWorld.recover
            faults = [recovery, *(each for each in faults if each is not BucketWorld.recreate)]
        for _ in range(random.randint(4, 12)):
            await asyncio.sleep(random.choice((0.02, 0.3, 0.6, 1.0)))
            self.check()
            fault = random.choice(faults)
            world.transcript.note(f"fault {fault.__name__}")
            self.fault_count += 1
            self.tasks.append(self._operator.run(world.loop.create_task, self._inject(fault)))
        await self.heal()
        await self.finish()
        if Random(f"{world.seed} older folders").random() < 0.5:
            await self.start_from_older_folders()
            await self.finish()
        await self.lose_all_disks()

    async def _inject(self, fault: Callable[[BucketWorld], Awaitable[None]]) -> None:
        with suppress(KafkaError):
            await fault(self)

    def as_client[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        number = next(self._numbers)
        task: asyncio.Task[T] = self.world.client(f"client-{number}", number % 200).run(asyncio.create_task, work)
        return task

    def new_topic(self, name: str) -> NewTopic:
        settings = {"segment.bytes": "500", "min.insync.replicas": str(self.min_isr), "retention.ms": "-1"}
        settings["unclean.leader.election.enable"] = str(self.is_lossy).lower()
        if name == "tiered":
            settings |= {"remote.storage.enable": "true", **self.local}
        elif name == "compacted":
            settings |= {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.1", "delete.retention.ms": "300"}
        return NewTopic(name, 1, self.replicas, topic_configs=settings)

    def state(self, topic: str) -> PartitionImage | None:
        found = self.oracle.image.topics.get(topic)
        return None if found is None else found.partitions[0]

    def replica(self, node: BrokerNode, topic: str) -> Partition | None:
        if node.server is None or not node.serving or node.process is None or node.process.paused:
            return None
        return node.server.components.replica_manager.partitions.get(topic, 0)

    def leader(self, topic: str) -> BrokerNode:
        """Or any broker, if it has none."""
        state, brokers = self.state(topic), self.world.brokers
        return brokers[state.leader if state and state.leader else self.random.choice(sorted(brokers))]

    def problems(self) -> dict[int, str]:
        servers = [each.server for each in self.world.brokers.values() if each.serving and each.server]
        found = [it for each in servers for it in each.components.replica_manager.partitions.problems.current()]
        return {each.kind: f"{each.topic} {each.message}" for each in found if each.kind in _OF_THE_BUCKET}

    def check(self) -> None:
        self.oracle.raise_first()
        if not self.has_gone_back and (problem := self.problems().get(ProblemKind.BUCKET_AHEAD)):
            raise Breach("B11", f"a false alarm: {problem}")
        for name, error in self.world.failures:
            raise Breach(0, f"{name} has failed: {error!r}") from error
        for task in self.tasks:
            if task.done():
                task.result()

    async def until(self, lacking: Callable[[], object], rule: Rule, what: str, timeout_s: float = 40) -> None:
        """Waits until nothing is lacking."""
        deadline_s = self.world.loop.now_s + timeout_s
        while found := lacking():
            self.check()
            if self.world.loop.now_s > deadline_s:
                raise Breach(rule, f"{what}: {found}")
            await asyncio.sleep(0.1)
        self.check()

    # --- clients ---------------------------------------------------------------------------------------------

    async def send(self, producer: AsyncProducer, topic: str) -> None:
        random, value = self.random, b"<%d>" % next(self._numbers)
        time_ms = WALL_BEGIN_MS + int(self.world.loop.now_s * 1000) - random.choice((0, 0, 700))
        is_tombstone = topic == "compacted" and random.random() < 0.3
        key, padded = b"%d" % random.randrange(4), None if is_tombstone else value + bytes(random.choice((0, 90)))
        future = await producer.send(topic, padded, key, timestamp_ms=time_ms)
        future.add_callback(lambda _: is_tombstone or self.acked.append(value))
        future.add_errback(lambda _: None)  # under faults, only acknowledged records count

    async def produce(self) -> None:
        async with AsyncProducer(
            **self.servers, partitioner="murmur2_random"
        ) as early:  # a replica that skips the history must still know it
            await self.send(early, "tiered")
        async with AsyncProducer(**self.servers, partitioner="murmur2_random", linger_ms=1) as producer:
            while not self.is_ending:
                for _ in range(self.random.choice((1, 2, 3))):
                    with suppress(KafkaError):
                        await self.send(producer, self.random.choice(TOPICS))
                await asyncio.sleep(self.random.choice((0.02, 0.1, 0.3)))

    async def transact(self) -> None:
        async with AsyncProducer(
            **self.servers, partitioner="murmur2_random", linger_ms=1, transactional_id="x"
        ) as producer:
            while not self.is_ending:
                try:
                    await producer.begin_transaction()
                    for _ in range(self.random.choice((1, 3))):
                        await self.send(producer, self.random.choice(TOPICS))
                        await asyncio.sleep(self.random.choice((0.05, 0.4)))
                    await self.random.choice((producer.commit_transaction, producer.abort_transaction))()
                except KafkaError:
                    with suppress(KafkaError):
                        await producer.abort_transaction()
                    await asyncio.sleep(0.1)

    async def walk(self) -> None:
        """Reads and looks up inside the brokers, which costs far less than a client. The oracle checks the answers."""
        random = Random(self.random.getrandbits(32))
        while not self.is_ending:
            await asyncio.sleep(0.1)
            topic = random.choice(TOPICS[:-1])
            node = self.leader(topic) if random.random() < 0.8 else random.choice(list(self.world.brokers.values()))
            if (partition := self.replica(node, topic)) is None or node.server is None or node.process is None:
                continue
            manager, process = node.server.components.replica_manager, node.process
            offset = random.randint(
                max(0, min(partition.start_offset - 1, partition.high_watermark)), partition.high_watermark
            )
            if partition.leader is not None:
                epoch = random.randint(0, partition.leader.leader_epoch)
                self.oracle.check_epoch(partition, epoch, epoch_end_offset(partition, epoch).end_offset)
                time_ms = random.choice(
                    (-3, WALL_BEGIN_MS + int(random.uniform(self._began_s, self.world.loop.now_s) * 1000))
                )
                process.run(asyncio.create_task, manager.list_offset(TopicPartition(topic, 0), time_ms, None))
            is_committed, max_bytes = random.random() < 0.7, random.choice((1, 200, 10_000))
            for _ in range(12):
                if self.replica(node, topic) is not partition:
                    break
                request = PartitionFetch(topic, None, 0, None, Offset(offset), max_bytes)
                [outcome] = process.run(manager.reader.read, Fetch([request], 0, 0, 10_000, is_committed, True))
                if not outcome.records and not outcome.is_downloading:
                    break
                offset = end_of(outcome.records) if outcome.records else offset
                await asyncio.sleep(0.03)

    # --- faults ----------------------------------------------------------------------------------------------

    def victim(self) -> Node:
        return (
            self.leader(self.random.choice(TOPICS))
            if self.random.random() < 0.7
            else self.random.choice(self.world.nodes)
        )

    async def a_while(self) -> None:
        await asyncio.sleep(self.random.choice((0.1, 0.8, 2.0)))

    async def kill(self, node: Node | None = None) -> None:
        node = node or self.victim()
        node.kill()
        await self.a_while()
        if not node.running:
            node.start()

    async def fail_power(self) -> None:
        (node := self.leader(self.random.choice(TOPICS))).fail_power()
        await self.kill(node)

    async def pause(self) -> None:
        (node := self.victim()).pause()
        await self.a_while()
        node.resume()

    async def depose(self) -> None:
        """The leader still reaches the bucket and its clients."""
        node = self.leader("tiered")
        ways = [way for each in self.world.nodes for way in ((node.host, each.host), (each.host, node.host))]
        for way in ways:
            self.world.network.break_link(*way)
        await asyncio.sleep(2)
        self.world.network.reconnect(ways)

    async def forsake(self) -> None:
        """The leader goes on alone, and is then replaced by a replica that lacks records of the bucket."""
        if self.is_lossy:
            leader = self.leader(self.random.choice(TOPICS[1:]))
            others = [each for each in self.world.brokers.values() if each is not leader]
            for node in others:
                node.kill()
            await asyncio.sleep(2.5)
            leader.kill()
            for node in (*others, leader):
                await asyncio.sleep(2 * (node is leader))
                if not node.running:
                    node.start()

    async def shift_clock(self) -> None:
        if (process := self.leader("tiered").process) is not None and len(self.world.brokers) > 1:
            process.wall_offset_ms = self.random.choice((-500, 500, -86_400_000))
            await self.a_while()
            process.wall_offset_ms = 0

    async def outage(self) -> None:
        self.bucket.is_down = True
        await self.a_while()
        self.bucket.is_down = False

    async def damage_object(self) -> None:
        listed = [key for record in self.oracle.image.remote_logs.values() for key in self.oracle.listed(record)]
        if keys := [key for key in listed if key in self.bucket.objects and key not in self.oracle.damaged]:
            key = self.random.choice(keys)
            self.world.transcript.note(f"damage {key}")
            self.oracle.damaged[key] = self.bucket.damage(key)

    async def damage_segment(self) -> None:
        """Only in a segment that the bucket has."""
        node = self.leader("tiered")
        if self.flips_bits and (partition := self.replica(node, "tiered")) is not None:
            segments = partition.log.segments
            closed = [each for each in segments if each is not segments.active and each.size]
            if uploaded := [each for each in closed if segments.end_of(each) <= partition.bucket.uploaded_below]:
                segment = self.random.choice(uploaded)
                self.world.transcript.note(f"damage {node.name} {segment.path}")
                node.disk.flip_bit(segment.path, self.random.randrange(8 * segment.size))

    # --- the operator ----------------------------------------------------------------------------------------

    async def configure(self, topic: str, settings: dict[str, str]) -> None:
        if topic in self.oracle.image.recovery.unset_topics:  # as the manual says
            lost = {"tiered": {"remote.storage.enable": "true"}, "compacted": {"cleanup.policy": "compact"}}
            settings = lost.get(topic, {}) | settings
        self.world.transcript.note(f"configure {topic} {settings}")
        await self._admin.alter_configs([ConfigResource("topic", topic, dict(settings))])

    async def trim(self) -> None:
        topic = self.random.choice(TOPICS[:-1])
        if (partition := self.replica(self.leader(topic), topic)) is not None:
            offset = self.random.randint(partition.high_watermark // 4, partition.high_watermark)
            self.oracle.trimmed_to[topic] = max(self.oracle.trimmed_to[topic], offset)
            self.world.transcript.note(f"trim {topic} {offset}")
            was_tiered, key = partition.bucket.record.is_tiered, partition.topic_id_partition
            await self._admin.delete_records({(topic, 0): offset})
            is_tiered, start_offset = self.oracle.image.remote_log(key).is_tiered, self.oracle.starts[key]
            if was_tiered and is_tiered and start_offset < offset and not self.is_lossy:
                self.oracle.report("B5", f"{topic} starts at {start_offset} after it was trimmed to {offset}")

    async def retain(self) -> None:
        if self.random.random() < 0.6:
            self.oracle.retention_bytes = 1_500
            await self.configure(self.random.choice(TOPICS[:-1]), {"retention.bytes": "1500"})
        else:
            self.oracle.retention_ms = 3_000
            await self.configure(self.random.choice(TOPICS[:-1]), {"retention.ms": "3000"})

    async def toggle_tiering(self) -> None:
        topic = "plain" if self.flips_bits else self.random.choice(TOPICS[1:-1])
        await self.configure(topic, _OFF)
        await self.a_while()
        await self.configure(topic, {"remote.storage.enable": "true", **self.local})

    async def stop_copying(self) -> None:
        topic = self.random.choice(TOPICS)
        await self.configure(topic, {"remote.log.copy.disable": "true", **_WHOLE})
        await self.a_while()
        await self.configure(topic, {"remote.log.copy.disable": "false", **self.local})

    async def reassign(self) -> None:
        topic, replicas = self.random.choice(TOPICS), self.random.sample(sorted(self.world.brokers), self.replicas)
        self.world.transcript.note(f"reassign {topic} {replicas}")
        await self._admin.alter_partition_reassignments({(topic, 0): replicas})
        await self.a_while()
        await self._admin.elect_leaders([(topic, 0)])

    async def recover(self) -> None:
        """The brokers' copies of the metadata may lack the last commits."""
        if self.random.random() < 0.5:
            recover_from_brokers(self.world, self.random)
            return
        copies = metadata_copies(self.world)
        image = self.oracle.image
        await self.a_while()
        # Only uploads are forgotten here. Scripted tests check recoveries that forget much more.
        now = self.oracle.image
        if (now.topics, now.configs, now.recovery) == (image.topics, image.configs, image.recovery):
            self.oracle.seen["stale recoveries"] += 1
            recover_from_copies(self.world, copies)

    async def recover_without_leader(self) -> None:
        """The leader goes on alone, and is then lost together with the controllers. This happens at most once."""
        if not self.may_lose_leader:
            return
        self.may_lose_leader = False
        leader = self.leader(self.random.choice(TOPICS[1:]))
        others = [each for each in self.world.brokers.values() if each is not leader]
        for node in others:
            node.kill()
        await asyncio.sleep(self.random.choice((2.5, 5)))
        leader.kill()
        leader.replace_disk()
        recover_from_brokers(self.world, self.random)
        for node in (*others, leader):
            if not node.running:
                node.start()

    async def recreate(self) -> None:
        topic = self.random.choice(TOPICS[2:])
        with suppress(KafkaError):
            await self._admin.delete_topics([topic])
        await self._admin.create_topics([self.new_topic(topic)])

    # --- the end ---------------------------------------------------------------------------------------------

    async def heal(self) -> None:
        """Repairs the nodes, which must not need the bucket."""
        clients, faults = self.tasks[: -self.fault_count], self.tasks[-self.fault_count :]
        await self.until(lambda: [each for each in faults if not each.done()], 0, "faults do not end", 100)
        self.bucket.is_down = self.random.random() < 0.4
        self.world.transcript.note(f"heal, bucket down={self.bucket.is_down}")
        if self.bucket.is_down:
            self.tasks.append(self._operator.run(asyncio.create_task, self._inject(BucketWorld.reassign)))
            await self.until(lambda: not self.tasks[-1].done(), 0, "a reassignment is not answered")
        self.tasks.append(self._operator.run(asyncio.create_task, self.reset_topics()))
        await self.until(lambda: not self.tasks[-1].done(), "B9", "the replicas are not in sync")
        count = len(self.acked)
        await self.until(lambda: len(self.acked) < count + 3, "B9", "nothing is written")
        if self.bucket.is_down:
            await self.until(lambda: ProblemKind.UPLOADS_BEHIND not in self.problems(), "B11", "the status is silent")
        self.is_ending = True
        await self.until(lambda: [each for each in clients if not each.done()], "B9", "the clients do not end", 150)

    async def reset_topics(self) -> None:
        """Ends retention and forks, and waits until all replicas are in sync."""
        settings = {"retention.ms": "-1", "retention.bytes": "-1", "remote.log.copy.disable": "false"}
        for topic in TOPICS[2:]:
            for attempt in itertools.count(1):
                image = self.oracle.image
                # A recovery takes the replicas that it finds on the disks. A producer that creates a deleted topic
                # before the operator does gets the cluster's defaults.
                may_differ = self.recovers or "segment.bytes" not in image.topic_overrides(topic)
                with suppress(KafkaError):
                    if (state := self.state(topic)) is None:
                        await self._admin.create_topics([self.new_topic(topic)])
                    elif (
                        topic in image.recovery.unset_topics or settings.items() - image.topic_overrides(topic).items()
                    ):
                        await self.configure(topic, settings)
                    elif len(state.replicas) != self.replicas and not state.removing_replicas and may_differ:
                        replicas = list(dict.fromkeys((*state.replicas, *self.world.brokers)))[: self.replicas]
                        await self._admin.alter_partition_reassignments({(topic, 0): replicas})
                    elif state.leader is not None and len(state.isr) == len(state.replicas) == self.replicas:
                        break
                    elif self.is_lossy and attempt % 30 == 0:
                        await self._admin.elect_leaders([(topic, 0)], unclean=True, leader=state.leader)
                await asyncio.sleep(0.1)

    def _not_uploaded(self) -> list[str]:
        replicas = {topic: self.replica(self.leader(topic), topic) for topic in TOPICS[2:]}
        return [
            topic
            for topic, it in replicas.items()
            if it is None
            or it.bucket.record.is_tiered != it.config.tiered
            or max(it.bucket.record.end_offset, it.start_offset) != it.log.log_end_offset
        ]

    def _not_uploaded_with_advice(self) -> list[str]:
        """A recovery may forget that "plain" was made tiered. The operator then does what the status says."""
        advice = "plain was tiered before the recovery; set remote.storage.enable=true"
        is_set = self.oracle.image.topic_overrides("plain").get("remote.storage.enable") == "true"
        if self.recovers and not is_set and advice in self.problems().get(ProblemKind.UPLOADS_BEHIND, ""):
            change = self.configure("plain", {"remote.storage.enable": "true"})
            self.tasks.append(self._operator.run(asyncio.create_task, change))
        return self._not_uploaded()

    async def finish(self) -> None:
        bucket, oracle = self.bucket, self.oracle
        if not oracle.damaged and (problem := self.problems().get(ProblemKind.BUCKET_DAMAGED)):
            raise Breach("B11", f"a false alarm: {problem}")
        self.world.transcript.note("heal the bucket")
        bucket.is_down, bucket.late = False, 0
        bucket.objects |= oracle.damaged
        await self.until(self._not_uploaded_with_advice, "B11", "these are not uploaded")
        self.tasks.append(self.as_client(self.read_all(self.random.choice(("tiered", "tiered", "plain")))))
        await self.until(lambda: not self.tasks[-1].done(), "B8", "a reader does not reach the end", 100)
        bucket.heal()
        if not self.keeps_objects:
            await self.until(lambda: bucket.on_their_way or oracle.orphans(), "B6", "objects are left over", 15)
        await self.until(self.problems, "B11", "the status has a problem that is over", 15)
        oracle.check_end()
        logs = b"".join(it.data for key in oracle.partitions for it in oracle.lineage(key))
        if not self.is_lossy and (lost := [each for each in self.acked if each not in logs]):
            raise Breach(3, f"acknowledged records are lost: {lost}")
        self.check()

    @asynccontextmanager
    async def producing(self) -> AsyncIterator[None]:
        self.is_ending = False
        producer = self.as_client(self.produce())
        self.tasks.append(producer)
        yield
        self.is_ending = True
        await self.until(lambda: not producer.done(), "B9", "the producer does not end", 150)

    async def start_from_older_folders(self) -> None:
        """All machines go back to a snapshot. Only the records that were acknowledged in between may be lost."""
        world = self.world
        bucket = self.bucket
        self.oracle.damaged.clear()  # they were put back
        async with self.producing():
            await self.a_while()
            world.transcript.note("copy all folders")
            copies = folder_copies(world)
            go_back = self.oracle.remember()
            acked_count = len(self.acked)
            copied_at_offset = self.oracle.image.end_offset
            if self.random.random() < 0.5:  # both histories then have the same leader epochs
                await self.kill(self.leader("tiered"))
            await self.a_while()

            def lacks_restore_point() -> bool:
                return all(name.number <= copied_at_offset for name in restore_point_names(bucket.objects))

            await self.until(lacks_restore_point, "B14", "no restore point is made")

        world.transcript.note("start from the older folders")
        self.has_gone_back = True
        go_back()
        del self.acked[acked_count:]
        start_from_copies(copies)
        calls = bucket.calls["put"], bucket.calls["delete"]
        bucket.is_down = self.random.random() < 0.5  # the brokers then take records, because they cannot know
        await world.until(lambda: all(broker.serving for broker in world.brokers.values()), "the brokers serve")
        async with self.producing():
            await asyncio.sleep(self.random.choice((1, 6)))
            bucket.is_down = False
            for _ in range(2):
                await self.until(lambda: ProblemKind.BUCKET_AHEAD not in self.problems(), "B11", "the status is silent")
                await self.kill()
        if (bucket.calls["put"], bucket.calls["delete"]) != calls:
            raise Breach("B6", "the bucket was changed by nodes with older folders")
        if problem := self.problems().get(ProblemKind.BUCKET_DAMAGED):
            raise Breach("B11", f"a false alarm: {problem}")

        self.recovers = True
        recover_from_brokers(world, self.random)
        self.tasks.append(self._operator.run(asyncio.create_task, self.reset_topics()))
        await self.until(lambda: not self.tasks[-1].done(), "B9", "the replicas are not in sync")
        acked_count = len(self.acked)
        async with self.producing():
            await self.until(lambda: len(self.acked) < acked_count + 3, "B9", "nothing is written after the recovery")
        await self.until(self._not_uploaded, "B11", "these are not uploaded after the recovery")

    async def lose_all_disks(self) -> None:
        """`restore.py` does this under load. Here it follows the operator's changes, forks and recoveries."""
        world, restore_points, names = (
            self.world,
            restore_points_of(self.world),
            [TopicPartition(each, 0) for each in TOPICS[2:]],
        )
        before = await self.as_client(read(world, *names))
        now_ms = WALL_BEGIN_MS + world.loop.now_s * 1000
        await self.until(lambda: (restore_points.current_ms or 0) < now_ms, "B14", "the backup is behind")
        world.transcript.note("lose all disks")
        self._hooks.close()
        self.bucket.on_call = lambda *_: None
        for node in world.nodes:
            node.kill()
        other = empty_cluster(world, 5, range(5, 6))
        await machine_of(other).restore(restore_points._bucket.prefix[:-1])
        await start(other)
        async with asyncio.timeout(60):
            after = await self.as_client(read(other, *names))
        for found in (before, after):  # compaction may have gone further in one of them
            found[names[-1]] = {key: value for key, value in dict(found[names[-1]].values()).items() if value}
        if after != before:
            offsets = {each.topic: (list(before[each]), list(after[each])) for each in names}
            raise Breach("B14", f"consumers get other records after a restore: {offsets}")
        self.check()

    async def read_all(self, topic: str) -> None:
        """A consumer or a share group must get exactly what the partition has."""
        partition, is_committed = self.replica(self.leader(topic), topic), self.random.random() < 0.7
        assert partition is not None
        batches = self.oracle.lineage(partition.topic_id_partition)
        values = {
            it.offset: it.value for each in batches if not (is_committed and each.is_aborted) for it in each.records()
        }
        found: list[tuple[int, bytes | None]] = []

        def wanted() -> list[tuple[int, bytes | None]]:
            return [each for each in values.items() if each[0] >= partition.start_offset]

        isolation_level: Any = "read_committed" if is_committed else "read_uncommitted"
        if self.random.random() < 0.2:
            settings = {"share.auto.offset.reset": "earliest", "share.isolation.level": isolation_level}
            group_id = "after-recovery" if self.has_gone_back else "g"  # the first has finished the older records
            async with AsyncAdmin(**self.servers) as admin:
                await admin.alter_configs([ConfigResource("GROUP", group_id, dict(settings))])
            async with AsyncShareConsumer(topic, group_id=group_id, **self.servers) as worker:
                while not set(wanted()) <= set(found):
                    with suppress(KafkaError):
                        if (job := await worker.poll(1_000)) is not None:
                            async with job:
                                found.append((job.record.offset, job.value))
            found.sort()
        else:
            arguments: Any = {"auto_offset_reset": "earliest", "isolation_level": isolation_level}
            async with AsyncConsumer(**self.servers, **arguments) as consumer:
                consumer.assign([TopicPartition(topic, 0)])
                while wanted()[-1:] not in ([], found[-1:]):
                    found += [(it.offset, it.value) for each in (await consumer.poll(1_000)).values() for it in each]
        if [each for each in found if each[0] >= partition.start_offset] != wanted():
            raise Breach("B8", f"a reader of {topic} has got {[each[0] for each in found]}")


FAULTS: Final[tuple[Callable[[BucketWorld], Awaitable[None]], ...]] = (
    *(BucketWorld.kill, BucketWorld.fail_power, BucketWorld.pause, BucketWorld.depose, BucketWorld.forsake),
    *(BucketWorld.shift_clock, BucketWorld.outage, BucketWorld.damage_object, BucketWorld.damage_segment),
    *(BucketWorld.trim, BucketWorld.retain, BucketWorld.toggle_tiering, BucketWorld.stop_copying),
    *(BucketWorld.reassign, BucketWorld.reassign, BucketWorld.recreate),
)


def play(seed: int) -> BucketWorld:
    """One random history. :raises Breach: it breaks a rule; the story is in a note."""
    hooks = Hooks()

    async def main(world: ClusterWorld) -> BucketWorld:
        played = BucketWorld(world, hooks)
        try:
            with patch("klamm.client.share.runtime.loop_thread", lambda: Mock(loop=world.loop, is_inherited=False)):
                await played.play()
        except Exception as error:
            error.add_note("\n".join(played.story))
            raise
        return played

    try:
        with small_objects(), frequent_uploads(seed), patch("klamm.client.share.runtime._open", set()):
            return simulate(seed, main, controllers=1, brokers=1 if seed % 5 == 4 else 3)
    finally:
        hooks.close()
