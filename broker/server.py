"""One broker process: builds its components, and starts and stops them in the right order.

Start: make sure that the log folder, the ports and the cluster are this broker's (nothing in the folder changes before
that), recover the logs, register with the controllers, replay the metadata up to this registration (rule 20), serve
clients, ask to be unfenced.

Stop: hand over every leadership while still serving (rule 26), stop serving, close the logs, and write the
clean-shutdown marker last.

Workers, if there are any, start and stop at the same time (`workers/processes.py`).

The code for workers, logins and TLS is imported only if the settings ask for them, and then before the broker serves.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import os
import socket
import ssl
import uuid
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

import grpc.aio

from ..cluster.confirmed_clock import ConfirmedClock
from ..cluster.image import Endpoint, MetadataImage
from ..cluster.process.file_system import FileSystem, RealFileSystem
from ..cluster.process.held_port import hold_port, release_port
from ..cluster.process.log_levels import log_levels
from ..cluster.process.monitoring.metrics import Family
from ..cluster.process.open_files import grpc_connections_max, node_connections_max, raise_open_files_limit
from ..cluster.process.standard_services import add_standard_services
from ..cluster.process.system_clock import SystemClock
from ..cluster.settings.node_config import Address
from ..proto import broker_pb2_grpc, forwarding_pb2_grpc, records_pb2_grpc
from ..proto.command_pb2 import Command, CommandResponse
from ..proto.controller_pb2 import BrokerHeartbeat
from ..proto.errors import InconsistentClusterIdError, KafkaError
from ..proto.identifiers import GRPC_LISTENER, NODES_LISTENER, NONE_ID, BrokerId
from ..proto.operating_system import can_share_held_port
from ..transport.cancellation import end_tasks
from ..transport.channels import broker_server, node_server, open_node_port, open_port
from ..transport.node_network import AWAITED_BROKERS_VARIABLE, SocketDirectoryError
from ..transport.shielding import shielded
from ..transport.tls.certificates import Certificates
from .access.client_warnings import ClientWarnings
from .config import BROKER_DEFINITION, BrokerConfig
from .coordination.replica_log import ReplicaStateLogs
from .dynamic_config import DynamicConfig
from .gateway.job_streams import JobStreams
from .groups.coordinator import GroupCoordinator
from .groups.share.state_service import StateService
from .kafka.context import BrokerContext, fetch_sessions
from .kafka.listener import KafkaListener
from .kafka.new_topics import NewTopics
from .kafka.route import Routes, plain_routes
from .log.disks.claims import FolderClaims
from .log.disks.opening import open_log_dirs
from .log.folder.config import LogManagerConfig
from .log.folder.manager import OnProgress
from .membership.client import CONTROLLERS_BEHIND, ControllerClient
from .membership.config_changes import ConfigChanges
from .membership.config_description import ConfigDescriber
from .membership.cut_off import CutOffWatch, probe_broker
from .membership.file_settings import FileSettings
from .membership.lifecycle import REGISTRATION_TIMEOUT_MS, BrokerLifecycle, BrokerState
from .membership.metadata_follower import MetadataFollower
from .membership.metadata_store import MetadataStore, read_position, read_replicas
from .membership.peer_watch import PeerWatch
from .membership.producer_ids import ProducerIds
from .membership.registration import Registration
from .membership.stall_watch import StallWatch
from .monitoring.broker_metrics import BrokerMetrics
from .monitoring.remote_offsets import RemoteOffsets
from .monitoring.security_metrics import security_families
from .peers.forwarder import Forwarder
from .peers.service import ForwardingService
from .reconfiguration import ReconfigurableParts
from .replication.replica_manager import ReplicaConfig, ReplicaManager
from .replication.streams.high_watermarks import ask_leaders
from .replication.streams.leader_session import HIGH_WATERMARK_DELAY_MS, PROMPT_DELAY_MS
from .replication.streams.service import ReplicationServicer
from .replication.streams.transport import GrpcReplicaTransport
from .rpc.admin import AdminCommands
from .rpc.connection_watch import ConnectionWatch
from .rpc.connections import Listeners
from .rpc.logins import GrpcLogins
from .rpc.records import RecordsService
from .rpc.service import BrokerService
from .security.authorizer import Authorizer
from .security.client_quotas import ClientQuotas
from .shares.coordinator_store import CoordinatorStore
from .shares.leader_answers import LeaderAnswers
from .shares.partition_manager import SharePartitionManager
from .shares.state_requests import AskBroker, ask_over
from .transactions.subsystem import TransactionSubsystem
from .workers.no_workers import NoWorkers
from .workers.readiness import why_workers_are_missing

if TYPE_CHECKING:
    from ..faults.agent.agent import Agent
    from .faults.time_travel.commands import TimeCommands
    from .workers.processes import Workers

logger = logging.getLogger(__name__)

METADATA_TIMEOUT_MS: Final = 60_000
COMMAND_TIMEOUT_MS: Final = 10_000
_LOOK_AGAIN_MS: Final = 100
STOP_GRACE_SECONDS: Final = 1.0
CATCH_UP_MS_MAX: Final = 600_000
"""After this time, replicas that lag behind no longer keep the broker from being ready."""
SLOW_STEP_SECONDS: Final = 5.0
"""A shutdown step that takes longer is logged, because a supervisor may kill the process before it ends."""
CLIENT_SERVICES: Final = ("klamm.v1.Broker", "klamm.records.v1.Records")
NODE_SERVICES: Final = ("klamm.v1.Forwarding", "klamm.v1.Replication")
"""What only other brokers ask for."""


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
        self._config = config
        self._file_system = file_system or RealFileSystem()
        self._on_replicas = on_replicas
        self._on_progress = on_progress
        self._on_waiting = on_waiting
        self._log_dir_lost = log_dir_lost
        self._may_register = may_register
        self._workers = self._prepare_workers(testing)
        self._agent: Agent | None = None
        self._moved_time: TimeCommands | None = None
        self._routes: Callable[[int, int], Routes] = plain_routes
        self._make_service: Callable[..., BrokerService] = BrokerService
        self._make_records: Callable[..., RecordsService] = RecordsService
        if testing is not None:
            self._prepare_testing(testing)
        self._left_logs_open = False
        self._clock = ConfirmedClock(SystemClock(), settle_ms=config.retention_check_interval_ms)
        self._stop = asyncio.Event()
        self._failure: Exception | None = None
        self._claim: FolderClaims | None = None
        self._held_port: list[socket.socket] = []
        self._has_controller = False
        self._has_log = False
        self._has_services = False
        self._has_registered = False
        self._serving = False
        self._serving_since_ms = 0
        self._has_caught_up = False  # with all its leaders, since the start
        self._watching: list[asyncio.Task[None]] = []
        self._kafka: KafkaListener | None = None
        self._kafka_ports: dict[str, int] = {}  # by the listeners' names
        self._for_nodes: grpc.aio.Server | None = None  # None: other brokers connect to the port for clients
        self._nodes_port = 0

    def _prepare_workers(self, testing: Path | None) -> Workers | NoWorkers:
        config = self._config
        if not config.worker_ids:
            return NoWorkers()
        from .workers.processes import Workers

        return Workers(
            config.worker_ids, config.properties, self.request_stop, log_dir_lost=self._log_dir_lost, testing=testing
        )

    def _prepare_testing(self, control_socket: Path) -> None:
        """No other broker imports these modules."""
        from ..faults.agent.agent import Agent
        from .faults.grpc_service import ServiceWithFaults
        from .faults.kafka_routes import RoutesWithFaults
        from .faults.plain_service import RecordsWithFaults

        self._agent = Agent(self._config.node_id, control_socket, self._end_waits)
        self._routes = partial(RoutesWithFaults, self._agent)
        self._make_service = partial(ServiceWithFaults, self._agent)
        self._make_records = partial(RecordsWithFaults, self._agent)

    def _end_waits(self) -> None:
        self._replica_manager.reader.end_waits()
        self._share_manager.end_waits()

    async def _start_testing(self, agent: Agent) -> None:
        from .faults.group_commands import GroupCommands
        from .faults.time_travel.commands import TimeCommands

        groups = GroupCommands(self._groups)
        agent.commands.update(group_evict=groups.evict, group_rebalance=groups.rebalance)
        self._moved_time = TimeCommands(
            agent,
            config=self._config,
            clock=self._clock,
            image=lambda: self._metadata.image,
            replicas=self._replica_manager,
            groups=self._groups,
            transactions=self._transactions.coordinator,
            share_manager=self._share_manager,
            is_connected=self._is_connected,
        )
        self._moved_time.start()
        await agent.start()

    async def start(self) -> ServingAt:
        """Starts the broker, and returns the addresses that it listens on.

        :raises KafkaError, LogDirectoryError: the port, the registration or the log folder was refused; the message
            says what to do.
        """
        config = self._config
        raise_open_files_limit()  # before it is divided between connections and logs
        tls = config.grpc_security.tls
        certificates = None if tls is None else tls.open()
        claim = self.claim_folder()
        self._hold_grpc_ports()
        if config.kafka is not None:
            self._kafka = KafkaListener(config.kafka, self._routes)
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
        connections = ConnectionWatch(config.grpc_limits, has_logins=config.grpc_security.sasl is not None)
        self._logins = GrpcLogins(
            config.grpc_security,
            lambda: self._metadata.image,
            self._clock,
            lambda command, timeout_ms: self._admin_commands().submit(command, timeout_ms),
            connections.logged_in,
        )
        self._grpc = broker_server(*self._guards(connections), connections_max=grpc_connections_max())
        port = self._bind(certificates)
        self._bind_for_nodes(port)
        self._build_services(port, connections)
        self._prepare_dynamic_config(certificates, connections)
        self._has_services = True
        await self._join_cluster(port)
        self._workers.let_register(self._metadata.image)
        if self._agent is not None:
            await self._start_testing(self._agent)
        if self._for_nodes is not None:
            await self._for_nodes.start()
        await self._grpc.start()
        if self._kafka is not None:
            await self._kafka.serve(self._kafka_context)
        self._cut_off = CutOffWatch(
            config.node_id, lambda: self._lifecycle.silent_s, lambda: self._metadata.image, config.network
        )
        self._watching.append(asyncio.create_task(self._cut_off.run(), name="cut-off-watch"))
        self._watching.append(asyncio.create_task(self._peers.run(), name="peer-watch"))
        self._watching.append(asyncio.create_task(connections.run(config.listen.host, port), name="connection-watch"))
        self._serving = True
        self._serving_since_ms = self._clock.monotonic_ms()
        self._health.set_serving(True)
        self._stall_watch.start()
        self._lifecycle.ready_to_unfence()
        await self._workers.wait_until_serving()
        await self._await_brokers(int(os.environ.get(AWAITED_BROKERS_VARIABLE, 0)))
        kafka = {} if config.kafka is None else {each.name: each.listen.host for each in config.kafka.listeners}
        return ServingAt(
            Address(config.listen.host, port),
            {name: Address(host, self._kafka_ports[name]) for name, host in kafka.items()},
            any(gauge.is_full for gauge in self._log_dirs.gauges),
        )

    def _guards(self, connections: ConnectionWatch) -> list[grpc.aio.ServerInterceptor]:
        guards: list[grpc.aio.ServerInterceptor] = []
        if self._logins.asks:
            from .rpc.login_guard import LoginGuard

            guards.append(LoginGuard(self._logins, connections.expel))
        if self._config.authorization.enabled:
            from .rpc.entry_guard import EntryGuard

            guards.append(EntryGuard(lambda context: self._service.entries_max(context)))
        return guards

    async def _await_brokers(self, count: int) -> None:
        """Whoever starts a new local cluster then need not ask the brokers whether it is ready."""
        while not all(self._metadata.image.is_active(BrokerId(number + 1)) for number in range(count)):
            await self._metadata.wait_for(self._metadata.image.end_offset + 1, METADATA_TIMEOUT_MS)

    def metrics(self) -> Iterator[Family]:
        """All metrics of the broker. There are none before it has registered."""
        if not self._has_registered:
            return
        yield from self._metrics.families()

    def not_ready(self) -> str | None:
        """What keeps this broker from serving clients, or None.

        After a start, that includes replicas that have not caught up with their leaders or are being repaired, for up
        to ten minutes. So whoever restarts brokers one after another need only wait until each is ready. Damage that is
        found later changes nothing: the broker serves all its other records.
        """
        if not self._serving:
            if self._has_controller and self._controller.are_controllers_behind:
                return CONTROLLERS_BEHIND
            return "the broker is starting: it loads its logs or waits for the controllers"
        if self._lifecycle.state is not BrokerState.RUNNING:
            return f"the broker's state is: {self._lifecycle.state.value}"
        image, broker_id = self._metadata.image, self._config.node_id
        if not image.is_active(broker_id):
            return "the controllers have fenced the broker"
        if self._cut_off.is_cut_off:
            return f"the broker is cut off: it has heard no active controller for {self._lifecycle.silent_s:.0f} s"
        if not self._workers.are_serving:
            return "workers are starting: they load their logs or wait for the controllers"
        if (missing := why_workers_are_missing(image, broker_id, self._config.worker_ids)) is not None:
            return missing
        if not self._has_caught_up:
            own = {broker_id, *self._config.worker_ids}
            behind = sum(len(own.intersection(each.replicas).difference(each.isr)) for _, each in image.partitions())
            if self._clock.monotonic_ms() - self._serving_since_ms < CATCH_UP_MS_MAX:
                if behind:
                    return f"{behind} replicas have yet to catch up with their leaders"
                if damaged := self._replica_manager.partitions.problems.count_under_repair(image):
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
            self._claim.check_purpose(is_for_tests=self._agent is not None)
        return self._claim

    def _hold_grpc_ports(self) -> None:
        """Keeps the ports for gRPC free until the logs are loaded. If gRPC bound them now, it would accept connections
        and not answer them.

        :raises KafkaError: the port cannot be used.
        """
        for listen in filter(None, (self._config.listen, self._config.listen_for_nodes)):
            try:
                self._held_port += hold_port(listen.host, listen.port) if listen.port else []
            except OSError as error:
                if error.errno in (errno.EADDRINUSE, errno.EACCES):
                    raise _port_refused(listen) from error
                # Anything else is for gRPC to decide, which needs only one of the host's addresses.
        if not can_share_held_port():
            release_port(self._held_port)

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
        found = {folder: read_position(self._file_system, folder) for folder in claim.claims}
        own = {folder: seen for folder, seen in found.items() if seen and expected in (None, seen.cluster_id)}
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
        """Like `start`, but returns None if a stop was requested before the broker served clients.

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

    def _bind(self, certificates: Certificates | None) -> int:
        tls = self._config.grpc_security.tls
        require_client = tls is not None and tls.client_auth is not ssl.CERT_NONE
        try:
            return open_port(self._grpc, str(self._config.listen), certificates, require_client=require_client)
        except RuntimeError as error:
            raise _port_refused(self._config.listen) from error
        finally:
            release_port(self._held_port)

    def _bind_for_nodes(self, grpc_port: int) -> None:
        """Keeps what brokers say to each other away from the port for clients, if they have a way of their own.

        :raises KafkaError: the way cannot be used
        """
        config = self._config
        listen = config.listen_for_nodes
        if listen is None:
            if config.network.socket_dir is None:
                return
            listen = Address(config.listen.host, grpc_port)  # sockets are named after this port
        self._for_nodes = node_server(config.network, connections_max=node_connections_max())
        try:
            self._nodes_port = open_node_port(self._for_nodes, str(listen), config.network)
        except SocketDirectoryError as error:
            raise KafkaError(f"cannot listen for other nodes: {error}") from error
        except RuntimeError as error:
            raise _port_refused(listen) from error

    def _build_services(self, port: int, connections: ConnectionWatch) -> None:
        config = self._config
        self._lifecycle = BrokerLifecycle(
            self._controller,
            self._clock,
            heartbeat_interval_ms=config.heartbeat_interval_ms,
            on_fatal=self._fail,
            disk=lambda: self._log_dirs.disk_report(config.node_id),
            problems=lambda: self._replica_manager.partitions.problems.summary(),
            fill_heartbeat=self._fill_heartbeat,
        )
        self._stall_watch = StallWatch(
            config.node_id,
            lambda: self._lifecycle.last_heartbeat,
            self._controller.addresses,
            self._clock,
            config.network,
            grace_ms=config.stall_grace_ms,
        )
        for manager in self._log_dirs.managers:
            manager.disk.on_change = self._lifecycle.send_heartbeat
        forwarding = ForwardingService()
        self._transactions = TransactionSubsystem(
            config.node_id, lambda: self._metadata.image, forwarding, self._clock, config.network
        )
        self._replica_manager = ReplicaManager(
            broker_id=config.node_id,
            log_dirs=self._log_dirs,
            clock=self._clock,
            broker_epoch=lambda: self._lifecycle.broker_epoch,
            submit=self._submit,
            config=ReplicaConfig(
                replica_lag_time_max_ms=config.replica_lag_time_max_ms,
                topic_defaults=config.topic_defaults,
                validates_records=config.validates_records,
                high_watermark_delay_ms=PROMPT_DELAY_MS if config.rack_aware_fetch else HIGH_WATERMARK_DELAY_MS,
            ),
            on_fatal=self._fail,
            in_touch=lambda: self._lifecycle.is_in_touch,
            full_brokers=lambda: self._lifecycle.full_brokers,
            verifier=self._transactions.verifier,
            transport=GrpcReplicaTransport(config.network),
        )
        for kind, note in config.openings.items() if config.worker_of is None else ():
            self._replica_manager.partitions.problems.report("", NONE_ID, kind, note)
        self._prepare_elections()
        self._prepare_log_dirs()
        self._metadata = MetadataFollower(
            self._controller,
            self._on_metadata,
            broker_id=config.node_id,
            on_fatal=self._fail,
            cluster_id=self._log_dirs.cluster_id,
            before_image=self._metadata_store.note,
            are_logs_ahead=self._replica_manager.partitions.are_logs_ahead,
        )
        self._metadata.add_listener(self._lifecycle.metadata_applied)
        commands = self._admin_commands()
        producer_ids = ProducerIds(config.node_id, lambda: self._lifecycle.broker_epoch, self._controller)
        self._forwarder = Forwarder(
            config.node_id,
            lambda: self._metadata.image,
            forwarding,
            self._replica_manager,
            producer_ids.next_id,
            config.network,
        )
        ask_broker = partial(ask_over, self._forwarder.links)
        self._groups = GroupCoordinator(
            broker_id=config.node_id,
            config=config.groups,
            logs=ReplicaStateLogs(self._replica_manager, self._clock),
            submit=commands.submit,
            clock=self._clock,
            on_fatal=self._fail,
            is_connected=self._is_connected,
            ask_broker=ask_broker,
        )
        self._build_share_manager(ask_broker, commands)
        self._transactions.build(
            config=config.transactions,
            appender=self._replica_manager.appender,
            end_group_transaction=self._groups.end_transaction,
            logs=ReplicaStateLogs(self._replica_manager, self._clock),
            submit=commands.submit,
            producer_ids=producer_ids,
            on_fatal=self._fail,
        )
        self._register_services(commands, producer_ids, connections)

    def _build_share_manager(self, ask_broker: AskBroker, commands: AdminCommands) -> None:
        self._share_manager = SharePartitionManager(
            replicas=self._replica_manager,
            store=CoordinatorStore(
                self._groups.coordinator_of, ask_broker, self._groups.write_share_state, self._clock
            ),
            forwarder=self._forwarder,
            submit=commands.submit,
            settings=self._groups.settings.of,
            image=lambda: self._metadata.image,
            clock=self._clock,
            sessions_max=self._config.groups.share.max_share_sessions,
            on_fatal=self._fail,
        )
        self._metadata.add_listener(self._share_manager.metadata_applied)
        answers = LeaderAnswers(self._replica_manager, self._share_manager, lambda: self._metadata.image)
        self._forwarder.service.handlers["share_state"] = StateService(self._groups, answers).handle

    def _prepare_dynamic_config(self, certificates: Certificates | None, connections: ConnectionWatch) -> None:
        parts = ReconfigurableParts(self._kafka, certificates, connections, self._log_dirs, self._groups)
        self._dynamic = DynamicConfig(self._config, parts.prepare, self._replica_manager.partitions.problems)

    def _prepare_log_dirs(self) -> None:
        log_dirs = self._log_dirs
        folders = [manager.folder for manager in log_dirs.working]
        self._metadata_store = MetadataStore(self._file_system, *folders)
        log_dirs.on_failure += (self._metadata_store.leave_out, lambda _: self._lifecycle.send_heartbeat())
        if log_dirs.failures:
            log_dirs.former_replicas = read_replicas(self._file_system, folders, self._config.node_id)
        self._replica_manager.partitions.absent.are_lost = self._log_dir_lost

    def _prepare_elections(self) -> None:
        partitions = self._replica_manager.partitions
        partitions.leaderless.on_unsent = self._lifecycle.send_heartbeat
        probe = partial(probe_broker, network=self._config.network)
        self._peers = PeerWatch(
            self._config.node_id, lambda: self._metadata.image, partitions.unconnected_leaders, probe
        )

    def _fill_heartbeat(self, heartbeat: BrokerHeartbeat, is_first: bool) -> None:
        self._replica_manager.partitions.leaderless.fill(heartbeat, is_first)
        self._peers.fill(heartbeat)

    def _is_connected(self, connection_id: int) -> bool:
        return self._kafka is not None and self._kafka.is_connected(connection_id)

    async def _on_metadata(self, old: MetadataImage, new: MetadataImage) -> None:
        """Applies new metadata.

        What other brokers now coordinate is given up first, so that clients need not wait for replicas.
        """
        self._groups.resign(new)
        self._transactions.coordinator.resign(new)
        await self._replica_manager.partitions.on_metadata(old, new)
        await self._groups.on_metadata(old, new)
        await self._transactions.on_metadata(old, new)
        await self._dynamic.on_metadata(new)
        if self._on_replicas is not None:
            self._on_replicas(len(self._log_dirs.logs))

    async def _submit(self, command: Command) -> CommandResponse:
        return await self._controller.submit(command, timeout_ms=COMMAND_TIMEOUT_MS)

    def _admin_commands(self) -> AdminCommands:
        config = self._config
        describer = ConfigDescriber(
            config.node_id, BROKER_DEFINITION, config.properties, log_levels, lambda: self._dynamic.rejected
        )
        return AdminCommands(
            broker_id=config.node_id,
            controller=self._controller,
            image=lambda: self._metadata.image,
            wait_for_metadata=self._metadata.wait_for,
            configs=describer,
            config_changes=ConfigChanges(
                describer, lambda settings: self._dynamic.check(settings), self._workers.set_log_levels
            ),
            auto_create_topics=config.auto_create_topics,
        )

    def _register_services(
        self, commands: AdminCommands, producer_ids: ProducerIds, connections: ConnectionWatch
    ) -> None:
        config = self._config
        authorizer = Authorizer(config.authorization, lambda: self._metadata.image, self._clock)
        self._metadata.add_listener(authorizer.metadata_applied)
        quotas = ClientQuotas(lambda: self._metadata.image, self._clock)
        warnings = ClientWarnings(self._clock)
        self._service = self._make_service(
            commands,
            self._replica_manager,
            producer_ids,
            self._groups,
            self._transactions.coordinator,
            self._transactions.writer,
            authorizer,
            quotas,
            self._logins,
            warnings,
            connections.expel,
            Listeners(connections.open_peers, list if self._kafka is None else self._kafka.open_connections),
        )
        broker_pb2_grpc.add_BrokerServicer_to_server(self._service, self._grpc)
        if self._for_nodes is not None and config.network.socket_dir is not None:
            # The user of the nodes needs no login on their machine: `klamm up` and `klamm status` ask here.
            broker_pb2_grpc.add_BrokerServicer_to_server(self._service, self._for_nodes)
        new_topics = NewTopics(config.node_id, self._clock, partial(ask_leaders, network=config.network))
        self._metadata.add_listener(new_topics.metadata_applied)
        self._kafka_context = BrokerContext(
            broker_id=config.node_id,
            config=config,
            clock=self._clock,
            admin=commands,
            replica_manager=self._replica_manager,
            lost_leaders=self._replica_manager.partitions.lost_leaders,
            new_topics=new_topics,
            log_dirs=self._log_dirs,
            producer_ids=producer_ids,
            groups=self._groups,
            share_manager=self._share_manager,
            transactions=self._transactions.coordinator,
            marker_writer=self._transactions.writer,
            verifier=self._transactions.verifier,
            authorizer=authorizer,
            quotas=quotas,
            client_warnings=warnings,
            fetch_sessions=fetch_sessions(config.fetch_sessions_max),
            login_counts=self._logins.counts,
        )
        if self._agent is not None:
            from .faults.client_evidence import ClientEvidence

            ClientEvidence(self._agent, self._kafka_context, self._is_connected)
        self._metrics = BrokerMetrics(
            lifecycle=self._lifecycle,
            partitions=self._replica_manager.partitions,
            log_dirs=self._log_dirs,
            groups=self._groups,
            share_manager=self._share_manager,
            request_times=self._kafka_context.request_times,
            fetch_sessions=self._kafka_context.fetch_sessions,
            connections=dict if self._kafka is None else self._kafka.connection_counts,
            remote_offsets=RemoteOffsets(lambda: self._metadata.image, config.network),
            client_warnings=warnings,
            per_partition=config.monitoring.per_partition,
            security=partial(security_families, config.listeners_with_logins, self._logins.counts, authorizer),
        )
        self._register_records()
        for_nodes = self._for_nodes or self._grpc
        partitions = self._replica_manager.partitions
        ReplicationServicer(partitions.streams, partitions.get, lambda: not self._lifecycle.silent_s).add_to(for_nodes)
        forwarding_pb2_grpc.add_ForwardingServicer_to_server(self._forwarder.service, for_nodes)
        self._health = add_standard_services(
            self._grpc, CLIENT_SERVICES if self._for_nodes is not None else (*CLIENT_SERVICES, *NODE_SERVICES)
        )

    def _register_records(self) -> None:
        self._jobs = JobStreams(self._forwarder, self._groups, self._share_manager)
        self._metadata.add_listener(self._jobs.metadata_applied)
        times = self._kafka_context.request_times
        self._records = self._make_records(self._service, self._forwarder, self._jobs, self._clock, times)
        records_pb2_grpc.add_RecordsServicer_to_server(self._records, self._grpc)

    async def _join_cluster(self, port: int) -> None:
        """Registers, then waits until this broker has applied the metadata with its own registration (rule 20)."""
        config = self._config
        endpoints = {GRPC_LISTENER: _endpoint(config.advertised or config.listen, port)}
        if config.listen_for_nodes is not None:
            endpoints[NODES_LISTENER] = _endpoint(
                config.advertised_for_nodes or config.listen_for_nodes, self._nodes_port
            )
        for each in () if config.kafka is None else config.kafka.listeners:
            endpoints[each.name] = _endpoint(each.advertised or each.listen, self._kafka_ports[each.name])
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
            cluster_id = await self._lifecycle.start(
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
        await self._replica_manager.start()
        await self._groups.start()
        await self._transactions.coordinator.start()
        registered = self._lifecycle.broker_epoch + 1
        await self._metadata.start(registered)
        while not await self._metadata.wait_for(registered, METADATA_TIMEOUT_MS):
            if not self._controller.are_controllers_behind:
                raise KafkaError(
                    "the controllers registered this broker but did not send the cluster metadata; see their logs"
                )
        self._replica_manager.partitions.set_aside_strays(self._metadata.image)
        # The operator may stop the broker as soon as it is ready, and start it again without --log-dir-lost.
        while self._replica_manager.partitions.absent.are_being_given_up(self._metadata.image):
            await self._metadata.wait_for(self._metadata.image.end_offset + 1, _LOOK_AGAIN_MS)
        await self._publish_file_settings()

    async def _publish_file_settings(self) -> None:
        config = self._config
        own = FileSettings(
            config.node_id, config.cluster_wide, lambda: self._lifecycle.broker_epoch, self._controller, self._metadata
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
        """Returns when a stop is requested. :raises Exception: the error that made the broker stop."""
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
        if not self._has_services:
            release_port(self._held_port)
            if self._kafka is not None:
                await self._kafka.stop(0)
            if self._has_log:
                await self._log_dirs.shutdown_unused()
            elif self._claim is not None:
                self._claim.release()
            if self._has_controller:
                await self._controller.close()
            return
        for task in self._watching:
            await end_tasks(task)
        if self._moved_time is not None:
            await self._moved_time.stop()
        clean = self._failure is None and self._serving
        if clean:
            await self._lifecycle.controlled_shutdown(self._config.controlled_shutdown_timeout_ms)
        if self._serving:
            self._health.set_serving(False)
            self._jobs.shutdown()
        # This comes first, because new metadata would make this broker write to logs that are being closed.
        with _logged_if_slow("metadata"):
            await self._metadata.stop()
            await self._metadata_store.close()
            await self._metrics.close()
        with _logged_if_slow("transactions"):
            await self._transactions.shutdown()
        with _logged_if_slow("groups"):
            await self._share_manager.shutdown()
            await self._groups.shutdown()
        with _logged_if_slow("replicas"):
            await self._replica_manager.shutdown()
        if self._kafka is not None:
            with _logged_if_slow("kafka_listener"):
                await self._kafka.stop(STOP_GRACE_SECONDS)
        with _logged_if_slow("grpc_server"):
            await self._service.shutdown()
            await self._forwarder.close()
            await self._grpc.stop(STOP_GRACE_SECONDS)
            if self._for_nodes is not None:
                await self._for_nodes.stop(STOP_GRACE_SECONDS)
            await self._transactions.close()
        if self._agent is not None:
            await self._agent.stop()
        with _logged_if_slow("heartbeats"):
            self._stall_watch.stop()
            await self._lifecycle.stop()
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
            epoch = self._lifecycle.broker_epoch if clean else None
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


def _port_refused(listen: Address) -> KafkaError:
    return KafkaError(
        f"cannot listen on {listen}: the port is in use or not allowed, or the address does not belong to this "
        "machine; free the port, or choose another address in `listeners`"
    )


def _endpoint(address: Address, port: int) -> Endpoint:
    """The address to register for a listener that was bound to `port`."""
    return Endpoint(address.host, address.port or port)
