"""One controller put together: the Raft node, the state machine and the services, on one event loop and one port."""

import asyncio
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from ..base.background import keep_running, start_task
from ..base.clock import Clock
from ..cluster.features import METADATA_VERSION
from ..cluster.image import MetadataImage
from ..cluster.security.scram_credential import ScramCredential
from ..node.links.crash_probe import refuses_connections
from ..node.links.link import Target
from ..node.links.link_watch import LinkWatch, new_link_table
from ..node.monitoring.metrics import Family
from ..node.problems import Problems
from ..node.process.open_files import node_connections_max, raise_open_files_limit
from ..node.process.standard_services import add_standard_services
from ..node.settings.node_config import Address
from ..node.settings.node_network_keys import open_to_nodes
from ..proto import controller_pb2, links_pb2, raft_pb2
from ..proto.controller_pb2 import QuorumNode
from ..proto.controller_pb2_grpc import add_ControllerServicer_to_server
from ..proto.errors import KafkaConfigurationError
from ..proto.identifiers import NodeId
from ..proto.links import Node
from ..proto.links_pb2_grpc import add_LinksServicer_to_server
from ..proto.problems_pb2 import ProblemKind
from ..proto.raft_pb2_grpc import add_RaftServicer_to_server
from ..transport.channels import address_of, controller_server, open_node_port
from ..transport.node_identity import NodeRole
from ..transport.node_network import NodeNetwork, SocketDirectoryError
from .active_controller import ActiveController
from .checks import ControllerChecks
from .config import ControllerConfig
from .contacts import Contacts
from .elections.unclean_recovery import UncleanRecovery
from .first_start import ask, check_is_new
from .first_users import encode_users, read_users
from .hand_over import leave_during_maintenance, yield_to_better_standby
from .leader_balance import keep_balanced
from .metadata_log import MetadataLog
from .monitoring import ControllerMetrics
from .node_clocks import NodeClocks
from .problems import damaged_replicas
from .raft.contract import RaftConfig, RaftRole
from .raft.durable_files import DiskFiles, DurableFiles, SpareSpace
from .raft.node import RaftNode
from .raft.quorum_folder import MARKER, check_unformatted, format_new, joins_later
from .raft.transport import GrpcRaftTransport
from .service import ControllerService
from .session_driver import SessionDriver
from .size_allowance import SizeAllowance, no_allowance
from .state_machine import MetadataStateMachine

STOP_GRACE_S: Final = 0.3
FIRST_ELECTION_TURN_MS: Final = 50
"""This applies to controllers on one machine. They start together, and a test waits for their first election."""
SPARE_SPACE_S: Final = 30
"""How often released spare space is reserved again."""
FIRST_SPARE_SPACE_S: Final = 1
"""The start does not wait for it, and the cluster of a short test never writes it."""
FILE_CHECK_S: Final = 60
"""How often the files of the data folder are compared with what is in memory."""

_SERVICES: Final = (
    controller_pb2.DESCRIPTOR.services_by_name["Controller"].full_name,
    links_pb2.DESCRIPTOR.services_by_name["Links"].full_name,
    raft_pb2.DESCRIPTOR.services_by_name["Raft"].full_name,
)
_FIND_QUORUM_PAUSE_S: Final = 1.0


class PortError(OSError):
    """The controller cannot listen on the configured address."""


class ControllerServer:
    """Start it once; it runs until it is stopped."""

    def __init__(
        self,
        config: ControllerConfig,
        clock: Clock,
        on_failure: Callable[[Exception], None],
        *,
        new_quorum: bool = False,
        first_users: Sequence[ScramCredential] = (),
        file_system: DurableFiles | None = None,
        with_broker: bool = False,
    ) -> None:
        """Creates the server.

        `on_failure` is called when the controller's state can no longer be trusted; then the process must end.

        `new_quorum` formats the data folder if it is empty, unless this controller has lost its data (first_start.py).
        `first_users` can then log in to the new cluster.
        `file_system` stands in for the disk in simulations.
        `with_broker` means that the broker with the same id shares the process: its maintenance is this controller's.
        """
        self._config = config
        self._new_quorum = new_quorum
        self._first_users = first_users
        self._file_system = file_system
        self._clock = clock
        self._on_failure = on_failure
        self._with_broker = with_broker
        self._is_refused_for_acls = False
        self._tasks: list[asyncio.Task[None]] = []
        self._problems = Problems(clock, controller_id=config.node_id)
        if (opening := open_to_nodes(config.network, NodeRole.CONTROLLER, config.listen)) is not None:
            self._problems.report(ProblemKind.OPEN_TO_NODES, opening)
        self._spare = None if file_system is not None else SpareSpace(config.metadata_log_dir)
        self._spare_filler: asyncio.TimerHandle | None = None
        self._address = config.listen
        if file_system is None:
            raise_open_files_limit()
        self._server = controller_server(config.network, connections_max=node_connections_max())
        self._health = add_standard_services(self._server, _SERVICES)
        self._machine = MetadataStateMachine(MetadataLog(records_max=config.metadata_tail_records_max))
        clocks = NodeClocks(
            config.node_id,
            clock,
            skew_max_ms=config.clock_skew_max_ms,
            image=lambda: self._machine.image,
            voters=lambda: self.voters,
        )
        self._contacts = self._track_contacts()
        allowance = SizeAllowance(clock, lambda: self._machine.image.partition_count)
        self._transport = GrpcRaftTransport(network=config.network, clocks=clocks, contacts=self._contacts)
        voters, self._own, self._bootstrap = _way_to_quorum(config, file_system)
        self._raft = RaftNode(
            node_id=config.node_id,
            voters={node_id: (address.host, address.port) for node_id, address in voters.items()},
            data_folder=config.metadata_log_dir,
            state_machine=self._machine,
            transport=self._transport,
            clock=clock,
            config=_raft_config(config),
            on_role_change=self._role_changed,
            on_failure=on_failure,
            file_system=file_system or DiskFiles(self._spare),
            decision_version=METADATA_VERSION,
            on_file_repaired=self._file_repaired,
            allowance_ms=allowance.current_ms,
        )
        if not with_broker:  # a broker checks the file that they share, and needs this controller to learn of the ACLs
            self._raft.on_caught_up = self._check_authorizer
        self._recovery = UncleanRecovery(
            self._problems, grace_ms=config.recovery_grace_ms, timeout_ms=config.recovery_timeout_ms
        )
        links = new_link_table(Node(is_controller=True, node_id=config.node_id), config.network)
        self._sessions = SessionDriver(
            recovery=self._recovery,
            clock=clock,
            machine=self._machine,
            session_timeout_ms=config.session_timeout_ms,
            crash_grace_ms=config.crash_grace_ms,
            clocks=clocks,
            contacts=self._contacts,
            links=links,
            is_port_closed=partial(refuses_connections, config.network),
            controllers=self._changed_controllers,
            allowance_ms=allowance.current_ms if config.has_default_session_timeout else no_allowance,
        )
        self._machine.on_change = self._image_changed
        self._controller = ActiveController(
            node_id=config.node_id,
            raft=self._raft,
            machine=self._machine,
            clock=clock,
            file_settings=config.published_settings,
            authorization=config.authorization,
            first_users=lambda: self._first_users,
            is_broker_alive=self._sessions.is_alive,
            best_logs=self._recovery.best_logs,
            damaged_replicas=lambda: damaged_replicas(self._sessions.problems()),
            on_active=self._became_active,
            on_resigned=self._resigned,
            on_fatal=on_failure,
            problems=self._problems,
        )
        self._metrics = ControllerMetrics(
            controller=self._controller, raft=self._raft, transport=self._transport, machine=self._machine
        )
        self._machine.on_unclean_elections = self._metrics.elected_uncleanly
        self._link_watch = LinkWatch(
            links,
            self._link_targets,
            cluster_id=lambda: self._machine.image.cluster_id,
            clock=clock,
            network=config.network,
            problems=self._problems,
        )
        self._checks = ControllerChecks(
            self._problems,
            config,
            machine=self._machine,
            raft=self._raft,
            controller=self._controller,
            link_watch=self._link_watch,
            clocks=clocks,
            spare=self._spare,
            with_broker=with_broker,
        )
        self._service = ControllerService(
            node_id=config.node_id,
            raft=self._raft,
            machine=self._machine,
            controller=self._controller,
            sessions=self._sessions,
            contacts=self._contacts,
            link_reports=self._link_watch.reports,
            update_problems=self._checks.state_changed,
            uses_unix_sockets=config.network.socket_dir is not None,
        )

    @property
    def address(self) -> Address:
        """The address it listens on, with the actual port."""
        return self._address

    @property
    def image(self) -> MetadataImage:
        """The cluster's metadata, as far as this controller has them."""
        return self._machine.image

    @property
    def voters(self) -> Collection[NodeId]:
        """The controllers that vote, as far as this one knows."""
        return self._raft.voters.keys()

    @property
    def reaches_majority(self) -> bool:
        """True if this controller and those it is connected to are a majority of the voters."""
        voters = self.voters
        return sum(self._raft.is_reachable(voter) for voter in voters) > len(voters) // 2

    def metrics(self) -> Iterator[Family]:
        return self._metrics.families()

    @property
    def problems(self) -> Problems:
        """The list of this controller's own problems."""
        return self._problems

    def not_ready(self) -> str | None:
        """Returns what is missing before this controller takes part in a quorum with a leader, or None.

        An observer takes part by following: the broker in its process can serve, and it can be added.
        """
        if not self._raft.is_voter and not self._raft.is_observer:
            return "the controller has no vote yet: it starts, or its data folder is not formatted"
        if self._controller.history.is_behind:
            return "the controllers are behind the brokers: run `klamm recover`"
        return "the quorum has no leader" if self._controller.active_id is None else None

    async def start(self) -> None:
        """Listens, reads its data folder and joins the quorum. Nothing in the folder changes before the port is bound.

        :raises PortError: it cannot listen
        :raises DataFolderError: the data folder cannot be used
        """
        config = self._config
        is_new = self._new_quorum and not (config.metadata_log_dir / MARKER).exists()
        if is_new:  # asked before it listens itself: controllers that start at the same time would wait for each other
            check_unformatted(config.metadata_log_dir, file_system=self._file_system)
            await check_is_new(config.node_id, config.voters, config.quorum_id, config.network)
        self._listen()
        if is_new:
            format_new(
                config.metadata_log_dir,
                config.quorum_id,
                first_users=encode_users(self._first_users),
                file_system=self._file_system,
            )
        self._first_users = read_users(config.metadata_log_dir, self._file_system)
        add_ControllerServicer_to_server(self._service, self._server)
        add_RaftServicer_to_server(self._transport, self._server)
        add_LinksServicer_to_server(self._link_watch, self._server)
        self._raft.listens_at(self._own_address())
        # The data folder is read before the first call is served, so nobody sees an outdated state.
        await self._raft.start()
        self._fill_spare_space_after(FIRST_SPARE_SPACE_S)
        await self._server.start()
        self._tasks.append(start_task(self._check_files(), name="file-check", on_fatal=self._on_failure))
        self._tasks.append(keep_running(self._link_watch.run, name="link-watch"))
        self._tasks += self._checks.start()
        if self._config.auto_leader_rebalance:
            balance = partial(
                keep_balanced,
                self._controller,
                self._config.leader_imbalance_check_s,
                lambda: self._sessions.full_brokers | self._recovery.unreachable_brokers,
                lambda: damaged_replicas(self._sessions.problems()),
            )
            self._tasks.append(keep_running(balance, name="leader-balance"))
        if self._with_broker:
            leave = partial(leave_during_maintenance, self._config.node_id, self._raft, self._machine)
            self._tasks.append(keep_running(leave, name="leave-during-maintenance"))
        if self._contacts is not None:
            give_way = partial(yield_to_better_standby, self._raft, self._contacts)
            self._tasks.append(keep_running(give_way, name="yield-to-better-standby"))
        if self._bootstrap:
            find = partial(_find_quorum, self._raft, self._bootstrap, config.network)
            self._tasks.append(keep_running(find, name="find-quorum"))
        self._health.set_serving(True)

    async def stop(self) -> None:
        """Stops in order: takes no more commands, ends the streams, leaves the quorum."""
        self._health.set_serving(False)
        for task in self._tasks:
            task.cancel()
        if self._spare_filler is not None:
            self._spare_filler.cancel()
        await self._controller.stop()
        await self._sessions.stop()
        self._service.close()
        await self._server.stop(STOP_GRACE_S)
        self._raft.repair_files()  # the last moment at which their content is in memory
        await self._raft.stop()

    def _track_contacts(self) -> Contacts | None:
        """Returns None if the nodes share a machine. No link can break there, so brokers leave the standbys alone."""
        config = self._config
        if config.network.socket_dir is not None:
            return None
        return Contacts(
            config.node_id,
            self._clock,
            window_ms=max(config.session_timeout_ms, config.raft.election_timeout_ms_max),
            image=lambda: self._machine.image,
            reached_controllers=lambda: filter(self._raft.is_reachable, self.voters),
        )

    def _check_authorizer(self) -> None:
        """Ends the start if the file has lost its authorizer. Only the quorum can tell whether there are ACLs."""
        try:
            self._config.authorization.check_start(self._machine.image.access_rules)
        except KafkaConfigurationError as error:
            self._is_refused_for_acls = True
            self._on_failure(error)

    def _role_changed(self, role: RaftRole, term: int) -> None:
        if not self._is_refused_for_acls:
            self._controller.role_changed(role, term)

    def _became_active(self) -> None:
        # Where the roles run in processes of their own, a broker and a controller may have the same id by chance.
        nodes = self.voters if self._with_broker else ()
        self._sessions.became_active(self._controller, {node for node in nodes if not self._raft.is_reachable(node)})
        self._checks.state_changed()

    def _resigned(self) -> None:
        self._sessions.resigned()
        self._checks.state_changed()

    def _image_changed(self) -> None:
        self._sessions.image_changed()
        self._checks.state_changed()

    async def _check_files(self) -> None:
        while True:
            await asyncio.sleep(FILE_CHECK_S)
            self._raft.repair_files()

    def _file_repaired(self, name: str) -> None:
        message = f"The file {name} of this controller was damaged, and is written again. Check its disk."
        self._problems.report(ProblemKind.FILE_REBUILT, message)

    def _fill_spare_space(self) -> None:
        if self._spare is not None and self._raft.is_formatted:
            self._spare.fill()
            self._fill_spare_space_after(SPARE_SPACE_S)

    def _fill_spare_space_after(self, seconds: float) -> None:
        if self._spare is not None:
            self._spare_filler = asyncio.get_running_loop().call_later(seconds, self._fill_spare_space)

    def _listen(self) -> None:
        wanted = self._config.listen
        try:
            port = open_node_port(self._server, str(wanted), self._config.network, NodeRole.CONTROLLER)
        except SocketDirectoryError as error:
            raise PortError(str(error)) from error
        except RuntimeError as error:
            raise PortError(
                f"cannot listen on {wanted}: the port is in use, or the address does not belong to this machine"
            ) from error
        self._address = Address(wanted.host, port)

    def _own_address(self) -> tuple[str, int]:
        """Returns where others reach this controller.

        A single voter may have port 0, and then has the port that the kernel chose.
        """
        return self._own.host, self._own.port or self._address.port

    def _link_targets(self) -> dict[Node, Target]:
        is_regular = self._config.network.socket_dir is None  # on one machine, no link breaks by itself
        return {
            Node(is_controller=True, node_id=voter.node_id): Target((address_of(voter.host, voter.port),), is_regular)
            for voter in self._raft.voters.values()
        }

    def _changed_controllers(self) -> Sequence[QuorumNode]:
        """Returns all voters, once they can be others than those in the configuration of the brokers."""
        if not self._raft.are_voters_in_log:
            return ()
        return [
            QuorumNode(controller_id=voter.node_id, host=voter.host, port=voter.port)
            for voter in self._raft.voters.values()
        ]


def _raft_config(config: ControllerConfig) -> RaftConfig:
    if config.network.socket_dir is None:
        return config.raft
    return replace(config.raft, first_election_turn_ms=FIRST_ELECTION_TURN_MS)


def _way_to_quorum(
    config: ControllerConfig, file_system: DurableFiles | None
) -> tuple[Mapping[NodeId, Address], Address, tuple[Address, ...]]:
    """Returns the voters in the configuration, this controller's own address, and where to ask for a running quorum.

    Kafka's files have one address both for a controller that is alone and for one that joins another. The folder tells
    which of them this is.
    """
    own = config.voters.get(config.node_id, config.listen)
    if len(config.voters) != 1 or own == config.listen:
        return config.voters, own, config.bootstrap
    if not joins_later(config.metadata_log_dir, file_system=file_system):
        return config.voters, own, config.bootstrap
    return {}, config.listen, (own,)


async def _find_quorum(raft: RaftNode, addresses: Collection[Address], network: NodeNetwork) -> None:
    """Asks the bootstrap servers for the quorum whenever this controller knows no leader (KIP-853). Runs forever."""
    while True:
        if raft.leader_id is None:
            responses = await asyncio.gather(*(ask(address, network) for address in addresses))
            for response in responses:
                if response is not None and response.quorum_id == raft.quorum_id:
                    raft.introduce({NodeId(node.controller_id): (node.host, node.port) for node in response.nodes})
        await asyncio.sleep(_FIND_QUORUM_PAUSE_S)
