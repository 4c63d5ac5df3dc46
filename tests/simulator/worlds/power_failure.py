"""A cluster in which all machines lose power, again and again, with everything that their disks had not written.

With the default settings, nothing that was acknowledged may be lost (rule 3, `power_clients.py`), and the partitions
get leaders while one machine is still dead (rule 37).

If the brokers do not sync, records may be lost. In both cases, nothing is given out twice (rule 47): no broker epoch,
leader epoch or producer id, and no epoch of a transactional producer. A fenced producer stays fenced. A record of a
topic with flush.messages=1, as the schema registry has, stays once anybody has seen it.
"""

import asyncio
from collections.abc import Callable, Coroutine
from random import Random
from typing import Any, Final

from klamm.broker.replication.leader_replica import LeaderReplica
from klamm.broker.transactions.coordinator import TransactionCoordinator
from klamm.broker.transactions.requests import InitProducerIdRequest, ProducerResult
from klamm.client import AsyncProducer, NewTopic
from klamm.proto.errors import KafkaError
from klamm.proto.identifiers import ProducerEpoch, ProducerId
from simulator.faults import image_of
from simulator.machine.process import Process, current_process
from simulator.oracles.breach import Findings
from simulator.oracles.hooks import Hooks
from simulator.schedule import SYNC_DELAYS_MS
from simulator.topic_creation import create_topics
from simulator.worlds.cluster import ClusterWorld, simulate
from simulator.worlds.power_clients import Writers

RULE: Final = 47
_ID: Final = "writer"
_FLUSHED: Final = "flushed"
_SETTINGS: Final = {"broker.session.timeout.ms": "1000"}
_SHORT_RECOVERY: Final = {"unclean.recovery.grace.ms": "300", "unclean.recovery.timeout.ms": "1000"}
_LEADERS_WITHIN_S: Final = 30.0
"""Replicas that may have lost records would wait 300 s for a dead one."""


class PowerFailures:
    """One history. Its clients lose power with the cluster."""

    def __init__(self, world: ClusterWorld, hooks: Hooks, *, syncs: bool) -> None:
        self._world, self._random = world, Random(world.seed)
        self._findings = Findings()
        self._writers = Writers(world, self._findings.report) if syncs else None
        self._round = 0
        self._given: dict[str, int] = {}  # by what was given out, the round in which it was
        self._producers: list[tuple[ProducerId, ProducerEpoch]] = []  # those that the current process has had
        self._fenced: list[tuple[ProducerId, ProducerEpoch]] = []
        self._leaders: dict[str, Process | None] = {}
        self._clients: list[Process] = []
        hooks.around(TransactionCoordinator, "init_producer_id", self._responded)
        hooks.around(TransactionCoordinator, "end", self._responded)
        hooks.after(LeaderReplica, "__init__", self._began_to_lead)
        hooks.around(LeaderReplica, "_high_watermark_advanced", self._advanced)

    async def play(self) -> None:
        """:raises Breach: something was lost, or given out twice."""
        world, random, writers = self._world, self._random, self._writers
        world.controller_settings |= _SETTINGS
        if writers is None:
            world.turn_syncs_off()
            world.controller_settings |= _SHORT_RECOVERY
        else:
            world.sync_delays_ms = random.choice(SYNC_DELAYS_MS)
        world.broker_properties["broker.heartbeat.interval.ms"] = "250"
        world.start()
        await world.until(lambda: all(broker.serving for broker in world.brokers.values()), "the brokers start")
        factor = len(world.brokers)
        topics = [NewTopic("t", 1, factor), NewTopic(_FLUSHED, 1, factor, topic_configs={"flush.messages": "1"})]
        topics += [] if writers is None else writers.topics
        await self._in_client(create_topics(world.bootstrap_servers, topics))
        for self._round in range(3):
            for broker in world.brokers.values():
                self._give(f"broker epoch {broker.epoch}")
            await self._in_client(self._use_flushed_topic())
            for _ in range(random.choice((1, 2))):
                await self._in_client(self._transact(random.choice((0, 2, 5))))
                if random.random() < 0.4:
                    for broker in world.brokers.values():
                        broker.disk.write_back()
            if writers is None:
                self._fail_power()
            else:
                await writers.write_until(random.randint(1, 40), self._fail_power)
                await self._start_all_but_one()
            await self._start_all()
            await self._check_fenced()
            if writers is not None:
                await self._in_client(writers.check())
            self._findings.raise_first()
        assert not world.failures, world.failures

    async def _in_client(self, work: Coroutine[Any, Any, None]) -> None:
        world = self._world
        process = world.client(f"client-{len(self._clients)}", len(self._clients) + 1)
        self._clients.append(process)
        task: asyncio.Task[None] = process.run(lambda: world.loop.create_task(work))
        await world.until(lambda: task.done() or bool(self._findings.breaches), f"{process} ends", 120)
        self._findings.raise_first()
        task.result()

    def _fail_power(self) -> None:
        world = self._world
        for broker in world.brokers.values():
            broker.fail_power()
        for controller in world.controllers.values():
            controller.fail_power()

    async def _start_all_but_one(self) -> None:
        world = self._world
        if len(world.brokers) == 1:
            return
        dead = self._random.choice(list(world.brokers.values()))
        for node in world.nodes:
            if node is not dead:
                node.start()

        def have_leaders() -> bool:
            image = image_of(world)
            survivors = [each for each in world.brokers.values() if each is not dead]
            replicated = (state for _, state in image.partitions() if len(state.replicas) > 1)
            return all(each.serving for each in survivors) and all(
                state.leader not in (None, dead.broker_id) for state in replicated
            )

        await world.until(have_leaders, f"the partitions get leaders without {dead.name}", _LEADERS_WITHIN_S)

    async def _start_all(self) -> None:
        world = self._world
        for node in world.nodes:
            if not node.running:
                node.start()

        def is_back() -> bool:
            image = image_of(world)
            if not all(each.serving for each in world.brokers.values()):
                return False
            return all(
                state.leader is not None and len(state.isr) == len(state.replicas) for _, state in image.partitions()
            )

        await world.until(is_back, "all replicas are in sync")

    # --- clients ---------------------------------------------------------------------------------------------

    async def _transact(self, count: int) -> None:
        """A new process takes the transactional id. It must get through, whatever epochs the partition has kept."""
        async with AsyncProducer(bootstrap_servers=self._world.bootstrap_servers, transactional_id=_ID) as producer:
            await producer.init_transactions()
            try:
                for _ in range(count):
                    async with producer.transaction():
                        await producer.send_and_wait("t", b"value", partition=0)
            except KafkaError as error:
                self._findings.report(RULE, f"a new producer has failed without a rival: {error!r}")

    async def _use_flushed_topic(self) -> None:
        servers, value = self._world.bootstrap_servers, b"%d" % self._round
        async with AsyncProducer(bootstrap_servers=servers) as producer:
            offset = (await producer.send_and_wait(_FLUSHED, value, partition=0)).offset
        if offset != self._round:
            self._findings.report(RULE, f"offset {offset} of a flushed topic was acknowledged twice")

    # --- what is given out -----------------------------------------------------------------------------------

    def _give(self, what: str) -> None:
        if self._given.setdefault(what, self._round) != self._round:
            self._findings.report(RULE, f"{what} was given out before a power failure, and again after it")

    def _began_to_lead(self, _: None, leader: LeaderReplica, *__: Any, **___: Any) -> None:
        what = f"leader epoch {leader.leader_epoch} of {leader.topic_id_partition}"
        if self._leaders.setdefault(what, current_process.get()) is not current_process.get():
            self._findings.report(RULE, f"{what} was given to two processes")

    def _advanced(self, advanced: Callable[..., None], leader: LeaderReplica, high_watermark: int) -> None:
        if leader._topic == _FLUSHED and high_watermark > leader._log.recovery_point:
            self._findings.report(RULE, f"offset {high_watermark - 1} of a flushed topic can be read before its flush")
        advanced(leader, high_watermark)

    async def _responded(self, respond: Callable[..., Any], coordinator: Any, request: Any) -> ProducerResult:
        result: ProducerResult = await respond(coordinator, request)
        if not result.error and request.transactional_id == _ID:
            if isinstance(request, InitProducerIdRequest) and request.producer_id is None:
                self._fenced += self._producers
                self._producers = []
            self._producers.append((result.producer_id, result.producer_epoch))
            self._give(f"epoch {result.producer_epoch} of producer {result.producer_id}")
        return result

    async def _check_fenced(self) -> None:
        """No coordinator takes a producer for the current one after another has taken over."""
        state = image_of(self._world).topics["__transaction_state"].partitions[0]
        server = self._world.brokers[state.leader or 0].server
        assert server is not None
        coordinator = server.components.transactions.coordinator
        await self._world.until(lambda: any(coordinator._active_shards()), "the coordinator loads")
        for shard in coordinator._active_shards():
            metadata = shard.entries[_ID].machine.metadata if _ID in shard.entries else None
            if metadata is not None and metadata.current in self._fenced:
                self._findings.report(
                    RULE, f"{metadata.current} was fenced before a power failure, and is not after it"
                )


def play(seed: int, *, syncs: bool = True) -> list[str]:
    """Runs the history of a seed, with one broker or three, and returns its events.

    :raises Breach: something was lost, or given out twice.
    """

    async def main(world: ClusterWorld) -> list[str]:
        with world.transcript.attached_to_errors():
            await PowerFailures(world, hooks, syncs=syncs).play()
        return world.transcript.lines

    hooks = Hooks()
    try:
        return simulate(seed, main, controllers=1, brokers=(1, 3)[seed % 2])
    finally:
        hooks.close()
