"""A small world: the replicas of some brokers, with real replica managers and logs, and a simulated network and clock.

One state machine stands for the quorum of controllers, and brokers can be isolated from it.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import Any
from uuid import UUID

from harness.fake_file_system import FakeFileSystem
from harness.metadata_cluster import MetadataCluster
from harness.virtual_loop import VirtualClock, VirtualLoop
from klamm.broker.log.disks.log_dirs import LogDirs
from klamm.broker.log.folder.config import LogManagerConfig
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.log.upkeep.compaction.cleaner_config import LogCleanerConfig
from klamm.broker.replication.config import ReplicaConfig
from klamm.broker.replication.replica_manager import ReplicaManager
from klamm.broker.replication.streams.leader_session import HIGH_WATERMARK_DELAY_MS
from klamm.cluster.features import METADATA_VERSION
from klamm.cluster.image import MetadataImage, PartitionImage
from klamm.controller.decisions.state import Applied
from klamm.controller.elections.unclean_recovery import UncleanRecovery
from klamm.node.problems import Problems
from klamm.proto.command_pb2 import (
    ELECTION_UNCLEAN,
    Command,
    CommandResponse,
    ElectLeadersCommand,
    RegisterBrokerCommand,
)
from klamm.proto.controller_pb2 import BrokerHeartbeat
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerEpoch, BrokerId
from klamm.proto.metadata_pb2 import Endpoint as EndpointRecord
from simulator.worlds.replica_streams import SimulatedStream, SimulatedTransport

SESSION_TIMEOUT_MS = 400
LAG_MS = 600
RECOVERY_GRACE_MS = 500
RECOVERY_TIMEOUT_MS = 5_000


class SimulatedBroker:
    """One broker's disk, and its process while it runs."""

    cleaner_backoff_ms = 50

    def __init__(self, cluster: ReplicaWorld, broker_id: BrokerId) -> None:
        self.broker_id = broker_id
        self.cluster = cluster
        self.disk = FakeFileSystem()
        self.lost_data_in_epoch = BrokerEpoch(-1)  # the last broker epoch that ended with a power failure
        self.running = False
        self.log_manager: LogManager | None = None
        self.manager: ReplicaManager | None = None
        self.image = MetadataImage.empty()
        self.epoch = BrokerEpoch(-1)
        self.clock = VirtualClock(cluster.loop)
        self.last_seen_ms = 0
        self.in_touch = True  # the broker's own view; if false, the controllers may have fenced it
        self.tasks: list[asyncio.Task[None]] = []

    async def start(self) -> None:
        """Starts a new process on the same disk."""
        assert not self.running
        self.running = True
        self.log_manager = LogManager.open(
            f"/broker-{self.broker_id}",
            node_id=self.broker_id,
            clock=self.clock,
            config=LogManagerConfig(
                checkpoint_interval_ms=5_000,
                recovery_threads=1,
                cleaner=LogCleanerConfig(backoff_ms=self.cleaner_backoff_ms),
            ),
            file_system=self.disk,
        )
        self.image = MetadataImage.empty()
        self.tasks = [asyncio.create_task(self._run(self.log_manager), name=f"broker-{self.broker_id}")]

    async def _run(self, log_manager: LogManager) -> None:
        previous = log_manager.previous_broker_epoch
        incarnation = self.cluster.random.randbytes(16)
        while True:
            response = await self._submit(
                Command(
                    request_id=self.cluster.random.randbytes(16),
                    register_broker=RegisterBrokerCommand(
                        broker_id=self.broker_id,
                        incarnation_id=incarnation,
                        endpoints=[EndpointRecord(name="GRPC", host="sim", port=self.broker_id)],
                        previous_broker_epoch=-1 if previous is None else previous,
                        killed_broker_epoch=log_manager.killed_broker_epoch,
                        log_dir_id=log_manager.log_dir_id.bytes,
                        metadata_version=METADATA_VERSION,
                        worker_of=self.cluster.workers.get(self.broker_id),
                    ),
                )
            )
            if response.error_code == 0:
                break
            await asyncio.sleep(0.05)
        await log_manager.note_registered(BrokerEpoch(response.register_broker.broker_epoch))
        self.epoch = BrokerEpoch(response.register_broker.broker_epoch)
        self.manager = self.new_manager(log_manager)
        await self.manager.start()
        await self.began(self.manager)
        strays_done = False
        while True:
            await self.cluster.metadata_after(self)
            old, self.image = self.image, self.cluster.image
            await self.apply(self.manager, old, self.image)
            if not strays_done and self.image.end_offset > self.epoch:
                self.manager.logs.set_aside_strays(self.image)
                strays_done = True

    def new_manager(self, log_manager: LogManager, **more: Any) -> ReplicaManager:
        """Worlds with more than replicas add what their replica managers need."""
        return ReplicaManager(
            broker_id=self.broker_id,
            log_dirs=LogDirs([log_manager]),
            clock=self.clock,
            broker_epoch=lambda: self.epoch,
            submit=self._submit,
            config=ReplicaConfig(
                replica_lag_time_max_ms=LAG_MS, tick_ms=100, high_watermark_delay_ms=HIGH_WATERMARK_DELAY_MS
            ),
            transport=SimulatedTransport(self.cluster, self.broker_id),
            random=self.cluster.random,
            on_fatal=self.cluster.fatal,
            in_touch=lambda: self.in_touch,
            full_brokers=self.cluster.full_brokers,
            **more,
        )

    async def began(self, manager: ReplicaManager) -> None:
        """The process has its replica manager, and no metadata yet."""

    async def apply(self, manager: ReplicaManager, old: MetadataImage, new: MetadataImage) -> None:
        """Acts on new metadata."""
        await manager.assignment.on_metadata(old, new)

    async def _submit(self, command: Command) -> CommandResponse:
        """Like the controller client, retries for a while, and then reports an unknown outcome."""
        deadline = self.cluster.loop.time() + 0.5
        random = self.cluster.random
        while self.cluster.loop.time() < deadline:
            await asyncio.sleep(random.choice(self.cluster.controller_delays_ms) / 1000)
            if self.cluster.controller_reachable(self.broker_id):
                response = self.cluster.submit(command)
                await asyncio.sleep(random.choice(self.cluster.controller_delays_ms) / 1000)
                # The answer may be lost although the command was applied.
                if self.cluster.controller_reachable(self.broker_id) and random.random() > self.cluster.loss:
                    return response
            await asyncio.sleep(0.05)
        return CommandResponse(error_code=ErrorCode.REQUEST_TIMED_OUT)

    async def kill(self) -> None:
        """Like kill -9: written data stays in the page cache, and nothing else is saved."""
        self.running = False
        self.cluster.break_streams(self.broker_id)
        tasks, self.tasks = self.tasks, []
        if self.manager is not None:
            # Its tasks end with the process. Their clean-up on cancellation does not touch the disk.
            fetchers = self.manager._host.following.fetchers._fetchers.values()
            tasks += self.manager._tasks
            tasks += [fetcher._task for fetcher in fetchers if fetcher._task is not None]
            tasks += self.manager.appender._slow_appends._tasks  # they would write to the disk of the next process
        self.manager = None
        assert self.log_manager is not None
        log_manager, self.log_manager = self.log_manager, None
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        await log_manager.shutdown(clean=False)
        self.disk.crash()

    async def fail_power(self, *, has_synced: bool = False) -> None:
        """Like `kill`, but data that was not synced to the disk may be lost. If the broker `has_synced` all that it
        acknowledged, the oracles do not excuse any loss."""
        if not has_synced:
            self.lost_data_in_epoch = self.epoch
        await self.kill()
        self.disk.power_failure(self.cluster.random)

    def segment(self, topic: str, number: int) -> str:
        """The path of a partition's first segment on this broker."""
        return f"/broker-{self.broker_id}/{topic}-{number}/00000000000000000000.log"

    async def stop(self) -> None:
        """An orderly stop, except that the leaderships are not moved first."""
        self.running = False
        manager, log_manager = self.manager, self.log_manager
        self.manager = self.log_manager = None
        for task in self.tasks:
            task.cancel()
        await asyncio.gather(*self.tasks, return_exceptions=True)
        self.tasks = []
        if manager is not None:
            await manager.shutdown()
        self.cluster.break_streams(self.broker_id)
        assert log_manager is not None
        await log_manager.shutdown(clean=manager is not None, broker_epoch=self.epoch)


class OneController(MetadataCluster):
    """One state machine in place of the quorum. The world gives its commands simulated time and seeded randomness."""

    def __init__(self, apply: Callable[[Command], Applied]) -> None:
        super().__init__()
        self._apply = apply

    def run(self, **command: Any) -> Applied:
        return self._apply(Command(**command))


class ReplicaWorld:
    """`brokers` brokers with ids 1, 2, ..."""

    def __init__(self, loop: VirtualLoop, random: Random, brokers: int = 3) -> None:
        self.loop = loop
        self.random = random
        self.controller = OneController(self._apply)
        self.loss = 0.0
        self.delays_ms: tuple[float, ...] = (0.2, 0.2, 0.5, 1.0, 5.0)
        self.controller_delays_ms: tuple[float, ...] = (0.5, 1.0, 5.0)
        self.metadata_delays_ms: tuple[float, ...] = (0.5, 1.0, 3.0, 50.0)
        self.errors: list[Exception] = []
        self.workers: dict[int, int] = {}  # brokers that register as the worker of another one
        self.brokers = {BrokerId(number): self.new_broker(BrokerId(number)) for number in range(1, brokers + 1)}
        self._broken: set[frozenset[int]] = set()  # pairs; 0 is the controller
        self._streams: list[SimulatedStream] = []
        self._changed = asyncio.Event()
        self._tasks: list[asyncio.Task[None]] = []
        self.on_commit: list[Callable[[], None]] = []
        self.problems = Problems(VirtualClock(loop), controller_id=1)
        self.recovery = UncleanRecovery(self.problems, grace_ms=RECOVERY_GRACE_MS, timeout_ms=RECOVERY_TIMEOUT_MS)
        self._heard: set[BrokerId] = set()  # by the current controller
        self.controller.controller_epoch = 0
        self.new_controller()

    def new_broker(self, broker_id: BrokerId) -> SimulatedBroker:
        return SimulatedBroker(self, broker_id)

    @property
    def now_ms(self) -> int:
        return int(self.loop.now_s * 1000)

    @property
    def image(self) -> MetadataImage:
        return self.controller.image

    def full_brokers(self) -> frozenset[BrokerId]:
        """The brokers without space, as the heartbeats tell all of them."""
        return frozenset(
            broker.broker_id
            for broker in self.brokers.values()
            if broker.log_manager is not None and broker.log_manager.disk.gauge.is_crowded
        )

    # --- the controller --------------------------------------------------------------------------------------

    def new_controller(self) -> None:
        """Another controller becomes active: every broker gets a full session time-out."""
        self.recovery.resigned()
        self._heard.clear()
        self.controller.become_controller(self.controller.controller_epoch + 1, controller_id=1)
        for broker in self.brokers.values():
            broker.last_seen_ms = self.now_ms

    def submit(self, command: Command) -> CommandResponse:
        return self._apply(command).response

    def _apply(self, command: Command) -> Applied:
        stamped = Command()
        stamped.CopyFrom(command)
        stamped.time_ms = self.now_ms
        stamped.controller_epoch = self.controller.controller_epoch
        stamped.seed = self.random.getrandbits(64)
        stamped.decision_version = METADATA_VERSION
        if stamped.WhichOneof("command") == "create_topics":
            for topic in stamped.create_topics.topics:
                topic.topic_id = UUID(int=self.random.getrandbits(128), version=4).bytes
        if stamped.elect_leaders.election_type == ELECTION_UNCLEAN:
            stamped.elect_leaders.best_logs.CopyFrom(self.recovery.best_logs(stamped.elect_leaders))
        applied = self.controller.send(stamped)
        if applied.records:
            self.recovery.image_changed(self.image)
            changed, self._changed = self._changed, asyncio.Event()
            changed.set()
            for check in self.on_commit:
                check()
        return applied

    def create_topic(self, name: str, assignments: Sequence[Sequence[int]], **configs: str) -> None:
        """Keys of `configs` are written with underscores."""
        created = self.controller.create_topic(name, assignments=assignments, **configs)
        assert created.error_code == 0, created

    def delete_topic(self, name: str) -> None:
        self.controller.delete_topic(name)

    def reassign(self, name: str, number: int, replicas: Sequence[int]) -> None:
        """Moves a partition (KIP-455)."""
        self.controller.reassign(name, number, replicas)

    def configure(self, name: str, configs: Mapping[str, str | None]) -> None:
        """Sets a topic's keys; None resets a key to its default."""
        self.controller.configure(name, **configs)

    def elect_preferred(self) -> None:
        self.submit(Command(elect_leaders=ElectLeadersCommand(all_partitions=True)))

    def fence(self, broker_id: BrokerId) -> None:
        self.controller.fence(broker_id)

    async def _watch_sessions(self) -> None:
        while True:
            await asyncio.sleep(0.05)
            for broker in self.brokers.values():
                registered = self.image.brokers.get(broker.broker_id)
                if registered is None:
                    continue
                alive = (
                    broker.running
                    and broker.manager is not None
                    and broker.epoch == registered.broker_epoch
                    and self.controller_reachable(broker.broker_id)
                )
                if alive:
                    broker.last_seen_ms = self.now_ms
                    self._take_logs(broker)
                    if registered.fenced and broker.image.end_offset > registered.broker_epoch:
                        self.controller.unfence(broker.broker_id)
                elif not registered.fenced and (
                    not broker.running or self.now_ms - broker.last_seen_ms > SESSION_TIMEOUT_MS
                ):
                    self.fence(broker.broker_id)
            if (election := self.recovery.next_command(self.now_ms, self._has_session)) is not None:
                self.submit(election)
                self.recovery.command_ended(self.now_ms)

    def _has_session(self, broker_id: BrokerId) -> bool:
        broker = self.brokers.get(broker_id)
        return broker is not None and broker.running and self.now_ms - broker.last_seen_ms <= SESSION_TIMEOUT_MS

    def _take_logs(self, broker: SimulatedBroker) -> None:
        assert broker.manager is not None
        heartbeat = BrokerHeartbeat(broker_id=broker.broker_id, broker_epoch=broker.epoch)
        broker.manager.partitions.leaderless.fill(heartbeat, broker.broker_id not in self._heard)
        self._heard.add(broker.broker_id)
        self.recovery.heartbeat(heartbeat)

    async def metadata_after(self, broker: SimulatedBroker) -> None:
        """Returns when there is newer metadata, after the time that it takes to arrive."""
        while True:
            changed = self._changed
            if self.image.end_offset > broker.image.end_offset and self.controller_reachable(broker.broker_id):
                await asyncio.sleep(self.random.choice(self.metadata_delays_ms) / 1000)
                if self.controller_reachable(broker.broker_id):
                    return
            elif self.image.end_offset > broker.image.end_offset:
                await asyncio.sleep(0.05)
            else:
                await changed.wait()

    # --- the network -----------------------------------------------------------------------------------------

    def linked(self, one: int, other: int) -> bool:
        return frozenset((one, other)) not in self._broken

    def controller_reachable(self, broker_id: BrokerId) -> bool:
        return self.linked(broker_id, 0)

    def break_link(self, one: int, other: int, *, break_streams: bool) -> None:
        """Breaks a link (0: the controller). Streams over it hang, or break at once."""
        self._broken.add(frozenset((one, other)))
        if break_streams:
            for stream in list(self._streams):
                if {stream.follower, stream.leader} == {one, other}:
                    stream.break_off()

    def reconnect_all(self) -> None:
        self._broken.clear()
        for stream in self._streams:
            stream.reconnected()

    def opened(self, stream: SimulatedStream) -> None:
        leader = self.brokers[stream.leader]
        if not self.linked(stream.follower, stream.leader) or not leader.running or leader.manager is None:
            stream.break_off()
            return
        self._streams = [each for each in self._streams if not each.broken]
        self._streams.append(stream)
        leader.tasks.append(asyncio.create_task(self._serve(leader.manager, stream), name="serve"))

    async def _serve(self, manager: ReplicaManager, stream: SimulatedStream) -> None:
        try:
            await manager.streams.serve(stream.server)
        finally:
            stream.break_off()

    def break_streams(self, broker_id: BrokerId) -> None:
        for stream in self._streams:
            if broker_id in (stream.follower, stream.leader):
                stream.break_off()

    # --- the whole world -------------------------------------------------------------------------------------

    def fatal(self, error: Exception) -> None:
        self.errors.append(error)

    async def start(self) -> None:
        self._tasks.append(asyncio.create_task(self._watch_sessions(), name="sessions"))
        for broker in self.brokers.values():
            await broker.start()
        await self.until(lambda: len(self.image.brokers) == len(self.brokers) and self._all_active())

    def _all_active(self) -> bool:
        return all(broker.active for broker in self.image.brokers.values())

    async def until(self, condition: Callable[[], object], timeout_s: float = 60) -> None:
        """Lets virtual time pass until the condition holds."""
        deadline = self.loop.time() + timeout_s
        while not condition():
            assert self.loop.time() < deadline, f"waited {timeout_s} s in vain\n{self.describe()}"
            await asyncio.sleep(0.01)

    async def stop(self) -> None:
        for task in self._tasks:
            task.cancel()
        for broker in self.brokers.values():
            if broker.running:
                await broker.stop()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def partition(self, topic: str, number: int) -> PartitionImage:
        return self.image.topics[topic].partitions[number]

    def describe(self) -> str:
        """The state of every broker, for messages of failed tests."""
        lines = [str(each) for _, each in self.image.partitions()]
        for broker in self.brokers.values():
            registered = self.image.brokers.get(broker.broker_id)
            lines.append(
                f"broker {broker.broker_id} running={broker.running} epoch={broker.epoch} "
                f"metadata={broker.image.end_offset}/{self.image.end_offset} "
                f"registered={registered and (registered.broker_epoch, registered.fenced)}"
            )
            if broker.manager is None:
                continue
            for partition in broker.manager.partitions.by_key.values():
                log = partition.log
                lines.append(
                    f"  {partition} epoch={partition.leader_epoch} leader={partition.leader_id} "
                    f"log={log.log_start_offset}..{log.log_end_offset} hw={partition.high_watermark} "
                    f"epochs={[tuple(entry) for entry in log.derived.epoch_cache.entries]}"
                )
                if partition.leader is not None:
                    state = partition.leader.state
                    lines.append(
                        f"    isr={sorted(state.isr.committed)} pending={state.isr.pending} "
                        f"followers={list(state.followers.values())}"
                    )
        return "\n".join(lines)
