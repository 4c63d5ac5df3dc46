"""Starts and stops one broker process. `components.py` creates its components, and `grpc_ports.py` its gRPC servers.

Start: make sure that the log folder, the ports and the cluster are this broker's (nothing in the folder changes before
that), recover the logs, register with the controllers, replay the metadata up to this registration (rule 20), serve
clients, ask to be unfenced.

Stop: hand over every leadership while still serving (rule 26), stop serving, close the logs, and write the
clean-shutdown marker last.

Workers, if there are any, start and stop at the same time (`workers/processes.py`).

The code for workers, logins, TLS and the bucket is imported only if the settings ask for them, and then before the
broker serves.
"""

from __future__ import annotations

import asyncio
import logging
import os
import uuid
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from ..cluster.confirmed_clock import ConfirmedClock
from ..cluster.image import Endpoint
from ..cluster.process.file_system import FileSystem, RealFileSystem
from ..cluster.process.monitoring.metrics import Family
from ..cluster.process.open_files import raise_open_files_limit
from ..cluster.process.system_clock import SystemClock
from ..cluster.settings.node_config import Address
from ..proto.errors import InconsistentClusterIdError, KafkaError
from ..proto.identifiers import GRPC_LISTENER, NODES_LISTENER
from ..transport.cancellation import end_tasks
from ..transport.node_network import AWAITED_BROKERS_VARIABLE
from ..transport.shielding import shielded
from ..transport.tls.certificates import Certificates
from .components import BrokerComponents
from .config import BrokerConfig
from .grpc_ports import GrpcPorts
from .kafka.listener import KafkaListener
from .kafka.route import plain_routes
from .log.disks.claims import FolderClaims
from .log.disks.opening import open_log_dirs
from .log.errors import LogDirectoryError
from .log.folder.claim import RESTORING
from .log.folder.config import LogManagerConfig
from .log.folder.manager import OnProgress
from .membership.client import CONTROLLERS_BEHIND, ControllerClient
from .membership.cut_off import CUT_OFF
from .membership.file_settings import FileSettings
from .membership.lifecycle import REGISTRATION_TIMEOUT_MS, BrokerState
from .membership.metadata_store import read_position
from .membership.registration import Registration
from .rpc.records import RecordsService
from .rpc.service import BrokerService
from .workers.no_workers import NoWorkers
from .workers.readiness import why_workers_are_missing

if TYPE_CHECKING:
    from .faults.injection import FaultInjection
    from .workers.processes import Workers

logger = logging.getLogger(__name__)

METADATA_TIMEOUT_MS: Final = 60_000
_LOOK_AGAIN_MS: Final = 100
STOP_GRACE_SECONDS: Final = 1.0
CATCH_UP_MS_MAX: Final = 600_000
"""After this time, replicas that lag behind no longer keep the broker from being ready."""
SLOW_STEP_SECONDS: Final = 5.0
"""A shutdown step that takes longer is logged, because a supervisor may kill the process before it ends."""


class ServingAt(NamedTuple):
    """The addresses at which a broker listens."""

    grpc: Address
    kafka: Mapping[str, Address]  # by the listeners' names
    disk_full: bool = False

    def __str__(self) -> str:
        kafka = "".join(f" {name.lower()}={address}" for name, address in self.kafka.items())
        return f"grpc={self.grpc}{kafka}{' disk=full' if self.disk_full else ''}"


class BrokerServer:
    """Lives on one event loop. Call `start`, then `wait_for_stop`, then `stop`."""

    components: BrokerComponents
    """Exists once `start` has opened the logs."""

    def __init__(
        self,
        config: BrokerConfig,
        *,
        file_system: FileSystem | None = None,
        on_replicas: Callable[[int], None] | None = None,
        on_progress: OnProgress | None = None,
        on_waiting: Callable[[str], None] = lambda _: None,
        log_dir_lost: bool = False,
        may_register: Callable[[], Awaitable[object]] | None = None,
        testing: Path | None = None,
    ) -> None:
        """Prepares a broker; `start` starts it.

        :param file_system: replaces the disk in simulations.
        :param on_replicas: called with the number of this broker's replicas each time it has applied new metadata.
        :param on_progress: called from another thread, every few seconds while logs are loaded at the start.
        :param on_waiting: called with the reason if the start has to wait for the operator.
        :param log_dir_lost: the log folder that this broker had before is gone for good.
        :param may_register: for a worker: awaited when its logs are loaded, before it registers.
        :param testing: the socket of the control server, for a broker of a test cluster.
        """
        if testing is not None:
            config = replace(config, groups=replace(config.groups, is_strict=True))
        self._config = config
        self._file_system = file_system or RealFileSystem()
        self._on_replicas = on_replicas
        self._on_progress = on_progress
        self._on_waiting = on_waiting
        self._log_dir_lost = log_dir_lost
        self._may_register = may_register
        self._workers = self._prepare_workers(testing)
        self._faults = self._prepare_faults(testing)
        self._grpc = GrpcPorts(config)
        self._left_logs_open = False
        self._clock = ConfirmedClock(SystemClock(), settle_ms=config.retention_check_interval_ms)
        self._stop = asyncio.Event()
        self._failure: Exception | None = None
        self._claim: FolderClaims | None = None
        self._has_controller = False
        self._has_log = False
        self._has_components = False
        self._has_registered = False
        self._serving = False
        self._serving_since_ms = 0
        self._has_caught_up = False  # with all its leaders, since the start
        self._watching: list[asyncio.Task[None]] = []
        self._kafka: KafkaListener | None = None
        self._kafka_ports: dict[str, int] = {}  # by the listeners' names

    def _prepare_workers(self, testing: Path | None) -> Workers | NoWorkers:
        config = self._config
        if not config.worker_ids:
            return NoWorkers()
        from .workers.processes import Workers

        return Workers(
            config.worker_ids, config.properties, self.request_stop, log_dir_lost=self._log_dir_lost, testing=testing
        )

    def _prepare_faults(self, control_socket: Path | None) -> FaultInjection | None:
        if control_socket is None:
            return None
        from .faults.injection import FaultInjection  # only a broker of a test cluster may import this

        return FaultInjection(self._config, control_socket)

    async def start(self) -> ServingAt:
        """Starts the broker, and returns the addresses that it listens on.

        :raises KafkaError, LogDirectoryError: the port, the registration or the log folder was refused; the message
            says what to do.
        """
        config = self._config
        raise_open_files_limit()  # before it is divided between connections and logs
        certificates = {
            listener.name: listener.security.tls.open()
            for listener in config.grpc_listeners
            if listener.security.tls is not None
        }
        claim = self.claim_folder()
        self._grpc.hold()
        if config.kafka is not None:
            self._kafka = KafkaListener(config.kafka, plain_routes if self._faults is None else self._faults.routes)
            self._kafka_ports = self._kafka.bind()
        self._controller = ControllerClient(config.controllers, self._clock, config.network, config.node_id)
        self._controller.on_behind = lambda: None if self._serving else self._on_waiting(CONTROLLERS_BEHIND)
        self._has_controller = True
        positions = await self._confirm_cluster(claim)
        if config.worker_ids:
            claim.take()  # their folders are in it
            self._workers.start()
        await self._open_logs(claim, positions)
        if self._may_register is not None:
            await self._may_register()
        self._build_components(certificates)
        self._grpc.bind(self.components, certificates)
        await self._join_cluster()
        self._workers.let_register()
        await self._serve()
        await self._workers.wait_until_serving()
        await self._await_brokers(int(os.environ.get(AWAITED_BROKERS_VARIABLE, 0)))
        kafka = (
            {} if config.kafka is None else {listener.name: listener.listen.host for listener in config.kafka.listeners}
        )
        return ServingAt(
            Address(config.listen.host, self._grpc.ports[GRPC_LISTENER]),
            {name: Address(host, self._kafka_ports[name]) for name, host in kafka.items()},
            any(gauge.is_full for gauge in self._log_dirs.gauges),
        )

    def _build_components(self, certificates: Mapping[str, Certificates]) -> None:
        faults = self._faults
        self.components = BrokerComponents(
            self._config,
            clock=self._clock,
            file_system=self._file_system,
            controller=self._controller,
            log_dirs=self._log_dirs,
            kafka=self._kafka,
            certificates=certificates,
            workers=self._workers,
            on_fatal=self._fail,
            on_replicas=self._on_replicas,
            make_service=BrokerService if faults is None else faults.make_service,
            make_records=RecordsService if faults is None else faults.make_records,
        )
        self.components.replica_manager.partitions.absent.are_lost = self._log_dir_lost
        self._has_components = True

    async def _serve(self) -> None:
        """Opens the listeners, and then asks the controllers to unfence the broker."""
        components = self.components
        if self._faults is not None:
            await self._faults.start(components, self._clock)
        await self._grpc.start()
        if self._kafka is not None:
            self._kafka.limits.is_cut_off = components.cut_off.refuses_clients
            self._kafka.limits.long_requests = components.service.memory.long_requests
            self._kafka.limits.long_requests.places.append(self._kafka.limits.places)
            await self._kafka.serve(components.kafka_context)
        self._watching += (
            asyncio.create_task(components.cut_off.run(self._cut_off_changed), name="cut-off-watch"),
            asyncio.create_task(components.peer_watch.run(), name="peer-watch"),
            asyncio.create_task(components.metrics.queues.watch(), name="queue-watch"),
            asyncio.create_task(components.metrics.copies.watch(), name="copy-watch"),
            asyncio.create_task(components.metrics.compaction.watch(), name="compaction-watch"),
            asyncio.create_task(self._watch_connections(), name="connection-watch"),
            asyncio.create_task(
                components.service.parts.callers.forget_closed(components.connections.open_peers), name="callers"
            ),
        )
        self._serving = True
        self._serving_since_ms = self._clock.monotonic_ms()
        self._grpc.health.set_serving(True)
        components.stall_watch.start()
        if components.tiering is not None:
            await components.tiering.start()
        components.lifecycle.ready_to_unfence()

    async def _watch_connections(self) -> None:
        listeners = {
            (listener.listen.host, self._grpc.ports[listener.name]): listener
            for listener in self._config.grpc_listeners
        }
        without_logins = [address for address, listener in listeners.items() if listener.security.sasl is None]
        await self.components.connections.run(list(listeners), without_logins)

    def _cut_off_changed(self) -> None:
        """Updates the health status, and disconnects the clients if the broker refuses them.

        Closing the connections also ends what waits on them, such as fetches, joins and streams of jobs.
        """
        self._grpc.health.set_serving(not self.components.cut_off.is_cut_off())
        if self.components.cut_off.refuses_clients():
            self.components.connections.expel_all(CUT_OFF)
            for connection in () if self._kafka is None else tuple(self._kafka.limits.connections):
                connection.abort(CUT_OFF)

    async def _await_brokers(self, count: int) -> None:
        """Waits until this many brokers are active, so that the starter of a local cluster need not poll them."""
        components = self.components
        while sum(broker.active for broker in components.metadata.image.brokers.values()) < count:
            await components.metadata.wait_for(components.metadata.image.end_offset + 1, METADATA_TIMEOUT_MS)

    def metrics(self) -> Iterator[Family]:
        """Yields all metrics of the broker. There are none before it has registered."""
        if not self._has_registered:
            return
        yield from self.components.metrics.families()

    def not_ready(self) -> str | None:
        """Returns what keeps this broker from serving clients, or None.

        After a start, that includes replicas that have not caught up with their leaders or are being repaired, for up
        to ten minutes. So a rolling restart only has to wait until each broker is ready. Damage that is
        found later changes nothing: the broker serves all its other records.
        """
        if not self._serving:
            if self._has_controller and self._controller.are_controllers_behind:
                return CONTROLLERS_BEHIND
            return "the broker is starting: it loads its logs or waits for the controllers"
        components = self.components
        if components.lifecycle.state is not BrokerState.RUNNING:
            return f"the broker's state is: {components.lifecycle.state.value}"
        image = components.metadata.image
        broker_id = self._config.node_id
        if not image.is_active(broker_id):
            return "the controllers have fenced the broker"
        if components.cut_off.is_cut_off():
            return f"the broker is cut off: it has heard no active controller for {components.lifecycle.silent_s:.0f} s"
        if not self._workers.are_serving:
            return "workers are starting: they load their logs or wait for the controllers"
        if (missing := why_workers_are_missing(image, broker_id, self._config.worker_ids)) is not None:
            return missing
        if not self._has_caught_up:
            own = {broker_id, *self._config.worker_ids}
            behind = sum(
                len(own.intersection(partition.replicas).difference(partition.isr))
                for _, partition in image.partitions()
            )
            if self._clock.monotonic_ms() - self._serving_since_ms < CATCH_UP_MS_MAX:
                if behind:
                    return f"{behind} replicas have yet to catch up with their leaders"
                if damaged := components.replica_manager.partitions.problems.count_under_repair(image):
                    return f"{damaged} damaged replicas are being repaired from other brokers"
                if workers := self._workers.behind:
                    return f"the worker {min(workers)} has yet to catch up or to repair damage; see `klamm status`"
            self._has_caught_up = True
        return None

    def claim_folder(self) -> FolderClaims:
        """Makes sure that the log folders are this broker's, and changes nothing in them. `start` does this first.

        :raises LogDirectoryError: one is in use, or has other data.
        """
        if self._claim is None:
            self._claim = FolderClaims(self._file_system, list(map(str, self._config.log_dirs)), self._config.node_id)
            self._claim.check_purpose(is_for_tests=self._faults is not None)
            for folder in self._claim.claims:
                if self._file_system.status(f"{folder}/{RESTORING}") is not None:
                    raise LogDirectoryError(f"`klamm restore` has not finished in {folder}; run it again")
        return self._claim

    async def _confirm_cluster(self, claim: FolderClaims) -> dict[str, int]:
        """Returns how far each folder has seen the metadata.

        :raises LogDirectoryError: one has data of another cluster than that of the controllers.
        """
        expected = claim.cluster_id
        if expected is not None:
            claim.check_cluster(
                await self._controller.cluster_id(timeout_ms=REGISTRATION_TIMEOUT_MS, expected=expected)
            )
            self._controller.cluster_id_expected = expected
        positions = {folder: read_position(self._file_system, folder) for folder in claim.claims}
        own = {folder: seen for folder, seen in positions.items() if seen and expected in (None, seen.cluster_id)}
        if own:
            self._controller.seen = max(own.values(), key=lambda seen: seen.end_offset)
        return {folder: seen.end_offset for folder, seen in own.items()}

    async def _open_logs(self, claim: FolderClaims, positions: Mapping[str, int]) -> None:
        """Opens the logs in a thread: recovery may take long, and a controller may run on the same event loop."""
        config = self._config
        opening = asyncio.ensure_future(
            asyncio.to_thread(
                open_log_dirs,
                claim,
                self._file_system,
                node_id=config.node_id,
                clock=self._clock,
                positions=positions,
                config=LogManagerConfig(
                    producer_id_expiration_ms=config.producer_id_expiration_ms,
                    producer_id_expiration_check_interval_ms=config.producer_id_check_interval_ms,
                    retention_check_interval_ms=config.retention_check_interval_ms,
                    scrub_bytes_per_second=config.scrub_bytes_per_second,
                    scrub_interval_ms=config.scrub_interval_ms,
                    cleaner=config.log_cleaner,
                    reserved_bytes=config.reserved_bytes,
                    set_aside_bytes_max=config.set_aside_bytes_max,
                ),
                on_progress=self._on_progress,
            )
        )
        try:
            self._log_dirs = await shielded(opening)
        except asyncio.CancelledError:
            # A cancelled start still waits for the logs, so that `stop` can close them. Otherwise the clean-shutdown
            # marker of the last stop would be lost.
            self._log_dirs = await opening
            self._has_log = True
            raise
        self._has_log = True

    async def start_or_stop(self) -> ServingAt | None:
        """Starts the broker like `start`, but returns None if a stop was requested before it served clients.

        :raises Exception: see `start` and `wait_for_stop`. Also if the start failed while it was being cancelled.
        """
        if self._stop.is_set():
            await self.wait_for_stop()
            return None
        start = asyncio.create_task(self.start())
        stop = asyncio.create_task(self._stop.wait())
        await asyncio.wait({start, stop}, return_when=asyncio.FIRST_COMPLETED)
        if not start.done():
            start.cancel()
            await asyncio.wait({start})
        await end_tasks(stop)
        if start.cancelled():
            await self.wait_for_stop()
            return None
        return start.result()

    async def _join_cluster(self) -> None:
        """Registers, then waits until this broker has applied the metadata with its own registration (rule 20)."""
        config = self._config
        components = self.components
        endpoints = {
            listener.name: _endpoint(listener.advertised or listener.listen, self._grpc.ports[listener.name])
            for listener in config.grpc_listeners
        }
        if config.listen_for_nodes is not None:
            endpoints[NODES_LISTENER] = _endpoint(
                config.advertised_for_nodes or config.listen_for_nodes, self._grpc.nodes_port
            )
        for listener in () if config.kafka is None else config.kafka.listeners:
            endpoints[listener.name] = _endpoint(
                listener.advertised or listener.listen, self._kafka_ports[listener.name]
            )
        registration = Registration(
            broker_id=config.node_id,
            incarnation_id=uuid.uuid4().bytes,
            cluster_id=self._log_dirs.cluster_id,
            endpoints=endpoints,
            rack=config.rack,
            log_dir_id=self._log_dirs.log_dir_id.bytes,
            log_dir_lost=self._log_dir_lost,
            worker_of=config.worker_of,
        )
        try:
            cluster_id = await components.lifecycle.start(
                registration,
                self._log_dirs.previous_broker_epoch,
                killed_broker_epoch=self._log_dirs.killed_broker_epoch,
                on_registered=self._log_dirs.note_registered,
            )
        except InconsistentClusterIdError as error:
            raise InconsistentClusterIdError(
                f"{config.log_dirs[0]} has data of another cluster: {error}; set log.dirs to another directory, or "
                f"controller.quorum.bootstrap.servers to the right controllers"
            ) from error
        self._has_registered = True
        self._controller.cluster_id_expected = cluster_id
        self._log_dirs.set_cluster_id(cluster_id)
        if config.bucket.url is not None:
            components.build_tiering(cluster_id)
        await components.replica_manager.start()
        await components.groups.start()
        await components.transactions.coordinator.start()
        registered = components.lifecycle.broker_epoch + 1
        await components.metadata.start(registered)
        while not await components.metadata.wait_for(registered, METADATA_TIMEOUT_MS):
            if not self._controller.are_controllers_behind:
                raise KafkaError(
                    "the controllers registered this broker but did not send the cluster metadata; see their logs"
                )
        components.replica_manager.partitions.set_aside_strays(components.metadata.image)
        # The operator may stop the broker as soon as it is ready, and start it again without --log-dir-lost.
        while components.replica_manager.partitions.absent.are_being_reported_lost():
            await components.metadata.wait_for(components.metadata.image.end_offset + 1, _LOOK_AGAIN_MS)
        await self._publish_file_settings()

    async def _publish_file_settings(self) -> None:
        config = self._config
        components = self.components
        own = FileSettings(
            config.node_id,
            config.cluster_wide,
            lambda: components.lifecycle.broker_epoch,
            self._controller,
            components.metadata,
        )
        await own.publish()
        if own.settings:
            self._watching.append(asyncio.create_task(own.keep_published(), name="file-settings"))

    def _fail(self, error: Exception) -> None:
        """Stops the broker because it cannot continue. The process then ends with exit code 1."""
        if self._failure is None:
            self._failure = error
        self._stop.set()

    @property
    def failure(self) -> Exception | None:
        """The error that made the broker stop, or that happened during the shutdown."""
        return self._failure or self._workers.failure

    def request_stop(self) -> None:
        self._workers.request_stop()  # at once: systemd signals all processes, and their ends are expected then
        self._stop.set()

    async def wait_for_stop(self) -> None:
        """Returns when a stop is requested.

        :raises Exception: the error that made the broker stop.
        """
        await self._stop.wait()
        if (failure := self.failure) is not None:
            raise failure

    async def stop(self) -> None:
        """Shuts down in an orderly way. After a failure, leaves out the hand-over and the clean-shutdown marker.

        This also works after a start that failed half-way. If the broker did not register, the log folder is in the
        same state as after the last stop, so that stop's marker and epoch are kept.
        """
        self._workers.request_stop()
        await self._stop_this_process()
        with _logged_if_slow("workers"):
            await self._workers.wait_until_ended()

    async def _stop_this_process(self) -> None:
        if not self._has_components:
            await self._grpc.stop(0)
            if self._kafka is not None:
                await self._kafka.stop(0)
            if self._has_log:
                await self._log_dirs.shutdown_unused()
            elif self._claim is not None:
                self._claim.release()
            if self._has_controller:
                await self._controller.close()
            return
        components = self.components
        for task in self._watching:
            await end_tasks(task)
        if self._faults is not None:
            await self._faults.stop_time_travel()
        clean = self._failure is None and self._serving
        await components.movers.stop(finishes_steps=clean)
        if clean and components.tiering is not None:
            await components.tiering.back_up_before_stop()
        if clean:
            await components.lifecycle.controlled_shutdown(self._config.controlled_shutdown_timeout_ms)
        if self._serving:
            self._grpc.health.set_serving(False)
            components.jobs.shutdown()
        if components.tiering is not None:
            await components.tiering.stop()
        # This comes first, because new metadata would make this broker write to logs that are being closed.
        with _logged_if_slow("metadata"):
            await components.metadata.stop()
            await components.metadata_store.close()
            await components.metrics.close()
        with _logged_if_slow("transactions"):
            await components.transactions.shutdown()
        with _logged_if_slow("groups"):
            await components.share_manager.shutdown()
            await components.groups.shutdown()
        with _logged_if_slow("replicas"):
            await components.replica_manager.shutdown()
        if self._kafka is not None:
            with _logged_if_slow("kafka_listener"):
                await self._kafka.stop(STOP_GRACE_SECONDS)
        with _logged_if_slow("grpc_server"):
            await components.service.shutdown()
            await components.forwarder.close()
            await self._grpc.stop(STOP_GRACE_SECONDS)
            await components.transactions.close()
        if self._faults is not None:
            await self._faults.stop()
        with _logged_if_slow("heartbeats"):
            components.stall_watch.stop()
            await components.lifecycle.stop()
        with _logged_if_slow("logs"):
            await self._close_logs(clean)
        await self._controller.close()

    @property
    def left_logs_open(self) -> bool:
        """True if an orderly shutdown could not close every log. The next start recovers those logs."""
        return self._left_logs_open

    async def _close_logs(self, clean: bool) -> None:
        if self._failure is None and not self._has_registered:
            await self._log_dirs.shutdown_unused()
        else:
            clean = clean and self._failure is None  # a disk may have failed since
            epoch = self.components.lifecycle.broker_epoch if clean else None
            self._left_logs_open = not await self._log_dirs.shutdown(clean=clean, broker_epoch=epoch) and clean


@contextmanager
def _logged_if_slow(step: str) -> Iterator[None]:
    """Logs the step that the shutdown is waiting for, if it is slow."""
    warning = asyncio.get_running_loop().call_later(
        SLOW_STEP_SECONDS, logger.warning, "broker_stop_waits step=%s waited_s=%g", step, SLOW_STEP_SECONDS
    )
    try:
        yield
    finally:
        warning.cancel()


def _endpoint(address: Address, port: int) -> Endpoint:
    """Returns the address to register for a listener that was bound to `port`."""
    return Endpoint(address.host, address.port or port)
