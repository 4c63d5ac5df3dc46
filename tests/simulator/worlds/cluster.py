"""The large world: a whole cluster in one thread, of real controllers, real brokers and real clients.

Only their surroundings are simulated: clocks, network, disks, the kernel that kills and stops processes, and every
source of randomness. One seed decides them all.
"""

import asyncio
import contextlib
import gc
import logging
import os
import random as global_random
import sys
import time
import warnings
from collections import defaultdict
from collections.abc import Callable, Coroutine, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path
from random import Random
from typing import Any, Final
from unittest.mock import MagicMock, patch

import grpc.aio
from aiokafka.errors import TopicAuthorizationFailedError
from aiokafka.record.default_records import DefaultRecordBatchBuilder
from harness.fake_file_system import FakeFileSystem
from harness.memory_disk import MemoryDisk
from harness.threads_in_line import threads_in_line
from klamm.base.background import watch_failures
from klamm.broker.rpc.connection_watch import ConnectionWatch
from klamm.broker.server import BrokerServer
from klamm.broker.settings.config import BrokerConfig
from klamm.client.produce import lifetime
from klamm.controller.config import ControllerConfig
from klamm.controller.raft.quorum_folder import format_new
from klamm.controller.server import ControllerServer
from klamm.node.process.system_clock import SystemClock
from klamm.node.settings.node_config import parse_properties
from simulator.damage.injector import Injector
from simulator.ledger import Ledger
from simulator.machine.bucket import SimulatedBucket
from simulator.machine.grpc_channel import SimulatedChannel
from simulator.machine.grpc_server import SimulatedServer
from simulator.machine.loop import SimulatedLoop
from simulator.machine.network import Network
from simulator.machine.ordered_set import aiokafka_in_order
from simulator.machine.process import Process, current_process
from simulator.machine.sockets import SocketModule
from simulator.transcript import Transcript

WALL_BEGIN_MS: Final = 1_700_000_000_000
_CLOSE_ATTEMPTS: Final = 4  # a coroutine survives one attempt for each `async with` that waits at its end
_PID: Final = 28_475
GRPC_PORT: Final = 9092
KAFKA_PORT: Final = 9192
CONTROLLER_PORT: Final = 9093
_RANDOM_MODULES: Final = (
    "klamm.broker.replication.replica_manager",
    "klamm.controller.raft.node",
    "klamm.client.network.cluster_client",
)
_NO_HANDLE: Final = MagicMock()
NO_SYNCS: Final = "9223372036854775807"
"""Kafka's default of flush.messages."""
ALL_TOPICS: Final = "*"


class Node:
    """A machine with its disk, and the process that runs on it, if any."""

    def __init__(self, world: ClusterWorld, name: str, host: str) -> None:
        self.world = world
        self.name = name
        self.host = host
        self.process: Process | None = None
        self.exit_error: BaseException | None = None
        self.wall_offset_ms = 0  # of the machine's clock, with which each of its processes starts
        self._stop: asyncio.Event | None = None

    @property
    def running(self) -> bool:
        return self.process is not None and self.process.alive

    def start(self) -> None:
        """Starts a new process."""
        assert not self.running, self.name
        self.world.transcript.note(f"start {self.name}")
        process = self.process = Process(self.name, self.host)
        process.wall_offset_ms, self.exit_error = self.wall_offset_ms, None
        process.run(lambda: self.world.loop.create_task(self._main(process), name=self.name))

    async def _main(self, process: Process) -> None:
        self._stop = asyncio.Event()
        try:
            await self._run(self._stop)
            self.world.transcript.note(f"exit {self.name}")
        except Exception as error:
            self.world.transcript.note(f"exit {self.name} error={error!r}")
            self.exit_error = error
            logging.getLogger(__name__).info("exit %s", self.name, exc_info=error)
            self.world.failures.append((self.name, error))
        finally:
            self._ended(process)

    async def _run(self, stop: asyncio.Event) -> None:
        raise NotImplementedError

    def request_stop(self) -> None:
        """Sends SIGTERM."""
        self.world.transcript.note(f"stop {self.name}")
        if self._stop is not None and self.process is not None:
            self.process.run(self._stop.set)

    def kill(self) -> None:
        """Like kill -9: written data stays in the page cache, and nothing else is saved."""
        if self.process is not None and self.process.alive:
            self.world.transcript.note(f"kill {self.name}")
            self._ended(self.process)

    def _ended(self, process: Process) -> None:
        process.alive = False
        process.paused = False
        process.held.clear()
        self.world.network.died(process)
        self.disk_closes()

    def disk_closes(self) -> None:
        """The kernel closes the files of the ended process."""

    def pause(self) -> None:
        """Sends SIGSTOP."""
        if self.process is not None and self.process.alive and not self.process.paused:
            self.world.transcript.note(f"pause {self.name}")
            self.process.paused = True

    def resume(self) -> None:
        """Sends SIGCONT."""
        if self.process is not None and self.process.paused:
            self.world.transcript.note(f"resume {self.name}")
            self.process.paused = False
            self.world.loop.resume(self.process.held)


class ControllerNode(Node):
    """One controller of the quorum."""

    def __init__(self, world: ClusterWorld, node_id: int) -> None:
        super().__init__(world, f"controller-{node_id}", f"10.0.0.{node_id}")
        self.node_id = node_id
        self.disk = MemoryDisk(Random(world.random.getrandbits(64)))
        self.server: ControllerServer | None = None
        format_new(Path("/simulated/controller"), "simulated", file_system=self.disk)

    async def _run(self, stop: asyncio.Event) -> None:
        failures: list[Exception] = []

        def fail(error: Exception) -> None:
            failures.append(error)
            stop.set()

        config = ControllerConfig.parse(self.world.controller_properties(self.node_id))
        self.server = ControllerServer(config, SystemClock(), fail, file_system=self.disk)
        await self.server.start()
        await stop.wait()
        await self.server.stop()
        if failures:
            raise failures[0]

    def disk_closes(self) -> None:
        self.disk.kill()
        self.server = None

    def fail_power(self) -> None:
        """Like `kill`, but data that was not synced may be lost."""
        self.kill()
        self.world.transcript.note(f"power {self.name}")
        self.disk.lose_power()


class _BrokerDisk(FakeFileSystem):
    """Stamps files by the clock of whoever writes them. Retention goes by that if a record's time is in the future."""

    def __init__(self, world: ClusterWorld) -> None:
        super().__init__()
        self._world = world

    def thread_pool(self, name: str, size: int) -> Callable[[Callable[[], object]], object]:
        """A sync that a client waits for takes time, so that the power can fail between an append and its sync."""
        world, start_now = self._world, super().thread_pool(name, size)

        def start(work: Callable[[], object]) -> object:
            delay_ms = world.sync_random.choice(world.sync_delays_ms)
            return world.loop.call_later(delay_ms / 1000, work) if delay_ms else start_now(work)

        return start

    @property
    def now_ms(self) -> int:
        return time.time_ns() // 1_000_000

    @now_ms.setter
    def now_ms(self, _: int) -> None:
        pass


class BrokerNode(Node):
    """One broker."""

    def __init__(self, world: ClusterWorld, broker_id: int) -> None:
        super().__init__(world, f"broker-{broker_id}", f"10.0.1.{broker_id}")
        self.broker_id = broker_id
        self.disk = _BrokerDisk(world)
        self.server: BrokerServer | None = None
        self.serving = False
        self.is_log_dir_lost = False  # it is started with --log-dir-lost, until a start succeeds
        self.lost_data_in_epoch = -1  # the last broker epoch that ended with a power failure

    async def _run(self, stop: asyncio.Event) -> None:
        flags = {"log_dir_lost": True} if self.is_log_dir_lost else {}
        server = self.server = BrokerServer(self.world.broker_config(self.broker_id), file_system=self.disk, **flags)
        start = asyncio.create_task(server.start())
        stopping = asyncio.create_task(stop.wait())
        failed = asyncio.create_task(server.wait_for_stop())
        await asyncio.wait({start, stopping, failed}, return_when=asyncio.FIRST_COMPLETED)
        if start.done() and start.exception() is None:
            self.serving, self.is_log_dir_lost = True, False
            await asyncio.wait({stopping, failed}, return_when=asyncio.FIRST_COMPLETED)
        elif not start.done():
            start.cancel()
            await asyncio.wait({start})
        self.serving = False
        stopping.cancel()
        if not failed.done():
            failed.cancel()
        await server.stop()
        if start.done() and not start.cancelled() and (error := start.exception()) is not None:
            raise error
        if server.failure is not None:
            raise server.failure

    def disk_closes(self) -> None:
        self.disk.crash()
        self.server = None
        self.serving = False

    def replace_disk(self) -> None:
        """Gives the stopped broker an empty disk."""
        self.disk = _BrokerDisk(self.world)
        self.is_log_dir_lost = True

    @property
    def epoch(self) -> int:
        """The epoch of the running process; -1 before it is registered."""
        server = self.server
        epoch = None if server is None or server._components is None else server.components.lifecycle._broker_epoch
        return -1 if epoch is None else epoch

    def fail_power(self) -> None:
        """Like `kill`, but data that was not synced may be lost."""
        # Epochs are offsets of metadata. This counts a registration even if the broker has not heard of it yet.
        known = [node.server._machine.image.end_offset for node in self.world.controllers.values() if node.server]
        self.lost_data_in_epoch = max(self.epoch, self.lost_data_in_epoch, *known)
        self.kill()
        self.world.transcript.note(f"power {self.name}")
        self.disk.power_failure(self.world.disk_random)


class ClusterWorld:
    """Create it with `simulate`. The ids of controllers and of brokers both start at 1."""

    def __init__(self, loop: SimulatedLoop, seed: int, *, controllers: int = 3, brokers: int = 3) -> None:
        self.loop = loop
        self.seed = seed
        self.random = Random(seed)
        self.disk_random = Random(self.random.getrandbits(64))
        self.network = loop.network = Network(loop, Random(self.random.getrandbits(64)))
        self.sync_random = Random(f"{seed} syncs")
        self.sync_delays_ms: tuple[float, ...] = (0.0,)
        self.unsynced: str | None = None  # see `turn_syncs_off`
        self.transcript = Transcript(loop)
        self.ledger = Ledger(loop)
        self.failures: list[tuple[str, BaseException]] = []
        self.failed_tasks: list[tuple[str, BaseException]] = []  # no fault excuses these; the oracles take them out
        self.buried = False
        self.crash_client: Callable[[Random], None] = lambda _: None
        self.add_client: Callable[[Random], None] = lambda _: None
        self.stream: Callable[[], None] = lambda: None
        self.churn: Callable[[], None] = lambda: None
        self.damage = Injector(self)
        self.clients: Callable[[], list[Process]] = list
        self.tasks: list[asyncio.Task[Any]] = []
        self.broker_properties = {"offsets.topic.num.partitions": "2", "transaction.state.log.num.partitions": "1"}
        if brokers < min(3, controllers):  # or a new cluster would wait for as many brokers as it has voters
            self.broker_properties["default.replication.factor"] = str(brokers)
        self.bucket = SimulatedBucket(seed)
        self.controller_settings: dict[str, str] = {}
        self.controllers = {number: ControllerNode(self, number) for number in range(1, controllers + 1)}
        self.brokers = {number: BrokerNode(self, number) for number in range(1, brokers + 1)}

    @property
    def nodes(self) -> list[Node]:
        return [*self.controllers.values(), *self.brokers.values()]

    def start(self) -> None:
        """Starts all nodes."""
        for node in self.nodes:
            node.start()

    def add_broker(self) -> BrokerNode:
        """Adds a broker with the next id, without starting it."""
        node = BrokerNode(self, max(self.brokers) + 1)
        self.brokers[node.broker_id] = node
        return node

    # --- configuration ---------------------------------------------------------------------------------------

    def turn_syncs_off(self, topic: str = ALL_TOPICS) -> None:
        """Lets the brokers acknowledge without a sync. Call it before they start. Whoever creates a single such topic
        must give it the `sync_configs`."""
        self.unsynced = topic
        if topic == ALL_TOPICS:
            self.broker_properties["log.flush.interval.messages"] = NO_SYNCS

    def syncs(self, topic: str) -> bool:
        """True if a record of this topic must be on the disk before it is acknowledged."""
        return self.unsynced not in (ALL_TOPICS, topic)

    def sync_configs(self, topic: str) -> dict[str, str]:
        return {"flush.messages": NO_SYNCS} if topic == self.unsynced else {}

    def controller_properties(self, node_id: int) -> str:
        voters = ",".join(f"{number}@10.0.0.{number}:{CONTROLLER_PORT}" for number in self.controllers)
        return "\n".join(
            (
                f"node.id={node_id}",
                "controller.quorum.id=simulated",
                f"controller.quorum.voters={voters}",
                f"listeners=CONTROLLER://10.0.0.{node_id}:{CONTROLLER_PORT}",
                "metadata.log.dir=/simulated/controller",
                "allow.unauthenticated.nodes=true",  # the simulated network has no TLS
                *(f"{key}={value}" for key, value in self.controller_settings.items()),
            )
        )

    def broker_config(self, broker_id: int) -> BrokerConfig:
        host = f"10.0.1.{broker_id}"
        bootstrap = ",".join(f"10.0.0.{number}:{CONTROLLER_PORT}" for number in self.controllers)
        properties = {
            "node.id": str(broker_id),
            "listeners": f"GRPC://{host}:{GRPC_PORT},KAFKA://{host}:{KAFKA_PORT}",
            "controller.quorum.bootstrap.servers": bootstrap,
            "log.dirs": "/simulated/broker",
            "allow.unauthenticated.nodes": "true",
            "broker.stall.grace.ms": "0",  # it takes a real thread
            "log.retention.hours": "168",  # so that a wrong clock has something to delete
            **self.broker_properties,
        }
        text = "\n".join(f"{key}={value}" for key, value in properties.items())
        properties = dict(parse_properties(text))
        return BrokerConfig.from_properties(properties)

    @property
    def bootstrap_servers(self) -> str:
        return ",".join(f"{broker.host}:{GRPC_PORT}" for broker in self.brokers.values())

    @property
    def kafka_bootstrap_servers(self) -> str:
        return ",".join(f"{broker.host}:{KAFKA_PORT}" for broker in self.brokers.values())

    # --- for tests and workloads -----------------------------------------------------------------------------

    def client(self, name: str, number: int) -> Process:
        """A client's process, on its own machine."""
        return Process(name, f"10.0.2.{number}")

    async def until(self, condition: Callable[[], bool], what: str, timeout_s: float = 60.0) -> None:
        """Waits for a condition, in simulated time."""
        deadline = self.loop.time() + timeout_s
        while not condition():
            assert self.loop.time() < deadline, f"waited {timeout_s} s in vain: {what}"
            await asyncio.sleep(0.01)

    def note_error(self, where: str, error: BaseException) -> None:
        """Notes an unexpected error of a handler."""
        if self.buried:
            return
        process = current_process.get()
        self.transcript.note(f"error {process} {where} {error!r}")
        self.failures.append((f"{process} {where}", error))

    def note_failed_task(self, name: str, error: BaseException) -> None:
        """Notes the error of a background task."""
        if not self.buried:
            where = f"{current_process.get()} task {name}"
            self.transcript.note(f"error {where} {error!r}")
            self.failed_tasks.append((where, error))

    def check_tasks(self) -> None:
        """Fails if the error of a task was not handled, and no oracle has reported that."""
        running = [node.process for node in self.nodes if node.running]
        for task in self.loop.tasks:
            # asyncio would report an error that nobody has retrieved only when it collects the task.
            if task._log_traceback and task.process in running and (unseen := task.exception()) is not None:
                self.failed_tasks.append((f"{task.process} task {task.get_name()}", unseen))
        for where, error in self.failed_tasks:
            raise AssertionError(f"{where} has failed with {error!r}") from error

    def note_problem(self, context: dict[str, Any]) -> None:
        """Notes an error of a callback or an unwatched task."""
        if "MessageAccumulator._pop_batch" in str(context.get("message")):
            return  # aiokafka forgets a batch twice if its transaction fails while it waits to be sent again
        error = context.get("exception")
        if isinstance(error, TopicAuthorizationFailedError) and "never retrieved" in str(context.get("message")):
            return  # aiokafka keeps the failure of a transaction for whoever waits for its end, and nobody does
        self.note_error(str(context.get("message")), error if error is not None else RuntimeError(str(context)))


def simulate[T](seed: int, main: Callable[[ClusterWorld], Coroutine[Any, Any, T]], **shape: int) -> T:
    """Runs `main` in a world that nothing outside can influence.

    :raises AssertionError: a background task has failed
    """
    loop = SimulatedLoop()
    asyncio.set_event_loop(loop)
    was_collecting = gc.isenabled()
    gc.disable()  # a collection would end objects at another point in each run
    try:
        with _chance_and_time(loop, seed), aiokafka_in_order(), threads_in_line(), _no_set_of_tasks(), _small_logs():
            world = ClusterWorld(loop, seed, **shape)
            loop.set_exception_handler(lambda _, context: world.note_problem(context))
            with _grpc(world), _codec_lock_per_process(), _no_version(), watch_failures(loop, world.note_failed_task):
                try:
                    result = loop.run_until_complete(main(world))
                    world.check_tasks()
                    return result
                finally:
                    _bury(world)
    finally:
        asyncio.set_event_loop(None)
        loop.close()
        if was_collecting:
            gc.enable()


def _no_version() -> AbstractContextManager[object]:
    """The length of the version would change the timing on narrow links, and so the run of a seed in each checkout."""
    return patch("klamm.node.links.link_watch.__version__", "")


def _bury(world: ClusterWorld) -> None:
    """Ends all processes and closes their tasks. What the tasks would log or report is dropped."""
    world.buried = True
    world.network.closed = True
    loop = world.loop
    disabled = logging.root.manager.disable
    hook, sys.unraisablehook = sys.unraisablehook, lambda _: None
    logging.disable(logging.CRITICAL)
    filters = warnings.filters[:]
    warnings.simplefilter("ignore", RuntimeWarning)  # coroutines that nobody awaits any more
    asyncio._set_running_loop(loop)
    loop.call_soon = _do_nothing  # type: ignore[method-assign]
    loop.call_at = _do_nothing  # type: ignore[method-assign]
    try:
        closed: set[asyncio.Task[Any]] = set()
        while tasks := [each for each in loop.tasks if not each.done() and each not in closed]:
            closed.update(tasks)  # closing one may start another
            for task in tasks:
                for _ in range(_CLOSE_ATTEMPTS):
                    with contextlib.suppress(BaseException):
                        task.get_coro().close()
        for core in list(lifetime._open):
            if core.loop is loop:  # a killed producer, which the SDK would report during the next run
                lifetime._forget(core)
        gc.collect()
    finally:
        asyncio._set_running_loop(None)
        loop._due.clear()
        loop._timers.clear()
        warnings.filters[:] = filters  # type: ignore[index]
        logging.disable(disabled)
        sys.unraisablehook = hook


def _do_nothing(*_: Any, **__: Any) -> MagicMock:
    """Replaces the methods of a loop whose world has ended."""
    return _NO_HANDLE


@contextmanager
def _no_set_of_tasks() -> Iterator[None]:
    """Turns off asyncio's own set of tasks, whose weak references are not needed: the loop keeps a list."""
    with patch.object(asyncio.tasks._scheduled_tasks, "add", lambda _: None):
        yield


@contextmanager
def _small_logs() -> Iterator[None]:
    """Lowers the limits for large logs, so that a few kilobytes, or a few logs, count as large."""
    snapshots = "klamm.broker.log.producers.producer_snapshots"
    with (
        patch(f"{snapshots}._DISTANCE_BYTES", 400),
        patch(f"{snapshots}._WEIGHT", 1),
        patch("klamm.broker.log.segments.segment._LARGE_BYTES", 1_000),
        patch("klamm.controller.session_driver.SHUTDOWN_STEP_PARTITIONS", 2),
    ):
        yield


@contextmanager
def _codec_lock_per_process() -> Iterator[None]:
    """Separates the lock that a process with a memory limit has once. A killed broker would otherwise keep it."""
    locks: defaultdict[Process | None, asyncio.Lock] = defaultdict(asyncio.Lock)

    class OwnLock:
        async def __aenter__(self) -> None:
            await locks[current_process.get()].acquire()

        async def __aexit__(self, *_: object) -> None:
            locks[current_process.get()].release()

    with patch("klamm.broker.replication.batches.batch_preparation._SHARED_CODEC_LOCK", OwnLock()):
        yield


@contextmanager
def _grpc(world: ClusterWorld) -> Iterator[None]:
    def process() -> Process:
        found = current_process.get()
        assert found is not None, "gRPC outside of any process"
        return found

    def channel(target: str, *_: Any, **__: Any) -> SimulatedChannel:
        return SimulatedChannel(world.network, process(), target)

    def server(*_: Any, **__: Any) -> SimulatedServer:
        return SimulatedServer(world.network, process(), world.note_error)

    with (
        patch.object(grpc.aio, "insecure_channel", channel),
        patch.object(grpc.aio, "server", server),
        patch("klamm.transport.channels.can_move", lambda _: False),  # simulated hosts are not looked up
        patch("klamm.broker.bucket.bucket.open_store", lambda *_: world.bucket),
        patch("klamm.node.process.held_port.socket", SocketModule(world.network)),
        patch.object(ConnectionWatch, "run", lambda *_: asyncio.Event().wait()),  # it looks at the real process
    ):
        yield


@contextmanager
def _chance_and_time(loop: SimulatedLoop, seed: int) -> Iterator[None]:
    """Replaces the clocks and random numbers that modules use directly."""
    chance = Random(seed ^ 0x5EED)

    def wall_ns() -> int:
        process = current_process.get()
        offset_ms = 0 if process is None else process.wall_offset_ms
        return int((WALL_BEGIN_MS + offset_ms) * 1_000_000 + loop.now_s * 1e9)

    def seeded(*arguments: Any) -> Random:
        return Random(*arguments) if arguments else Random(chance.getrandbits(64))

    class Builder(DefaultRecordBatchBuilder):  # type: ignore[misc]  # it has no types
        """The original would ask the system for the time of a record without a timestamp."""

        def append(self, offset: int, timestamp: int | None, *rest: Any) -> Any:
            return super().append(offset, wall_ns() // 1_000_000 if timestamp is None else timestamp, *rest)

    with ExitStack() as patches:
        for name, stand_in in (
            ("monotonic", lambda: loop.now_s),
            ("monotonic_ns", lambda: int(loop.now_s * 1e9)),
            ("clock_gettime_ns", lambda _: int(loop.now_s * 1e9)),  # the SDK's monotonic clock
            ("perf_counter", lambda: loop.now_s),
            ("time", lambda: wall_ns() / 1e9),
            ("time_ns", wall_ns),
            ("sleep", lambda _: None),  # for threads, whose work runs in line here
        ):
            patches.enter_context(patch.object(time, name, stand_in))
        for module in ("login", "transport"):  # the simulated gRPC has the simulated clock, so its deadlines work
            patches.enter_context(patch(f"klamm.client.network.{module}.is_wall_time_faked", lambda: False))
        patches.enter_context(patch("klamm.proto.records.codec.DefaultRecordBatchBuilder", Builder))
        patches.enter_context(patch.object(os, "urandom", chance.randbytes))
        patches.enter_context(patch.object(os, "getpid", lambda: _PID))  # keeps the length of a file the same
        patches.enter_context(patch("klamm.client.network.fork._refusal", None))  # of real channels
        patches.enter_context(patch("klamm.client.network.fork._grpc_may_run", False))
        patches.enter_context(patch("klamm.client.network.fork._connected", set()))
        for caller in ("transport", "login"):  # simulated calls have deadlines on the simulated clock
            patches.enter_context(patch(f"klamm.client.network.{caller}.is_wall_time_faked", lambda: False))
        patches.enter_context(patch.object(global_random, "_urandom", chance.randbytes))
        for module in _RANDOM_MODULES:
            patches.enter_context(patch(f"{module}.Random", seeded))
        state = global_random.getstate()
        global_random.seed(seed)
        try:
            yield
        finally:
            global_random.setstate(state)
