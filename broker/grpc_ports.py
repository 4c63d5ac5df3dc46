"""The gRPC servers of a broker: one per listener for clients, and one for other brokers if they have their own."""

import errno
import socket
import ssl
from collections.abc import Mapping
from typing import Final

import grpc.aio

from ..base.operating_system import can_share_held_port
from ..node.process.held_port import hold_port, release_port
from ..node.process.memory_scale import MEMORY_SCALE
from ..node.process.open_files import grpc_connections_max, node_connections_max
from ..node.process.standard_services import add_standard_services
from ..node.settings.node_config import Address
from ..proto import broker_pb2_grpc, forwarding_pb2_grpc, links_pb2_grpc, records_pb2_grpc
from ..proto.errors import KafkaError
from ..proto.identifiers import GRPC_LISTENER
from ..transport.channels import broker_server, node_server, open_node_port, open_port, window_for
from ..transport.node_network import SocketDirectoryError
from ..transport.tls.certificates import Certificates
from .components import BrokerComponents, GrpcServices
from .listeners import ListenerConfig
from .replication.streams.service import ReplicationServicer
from .rpc.isolation_guard import IsolationGuard
from .rpc.memory_guard import MemoryGuard
from .settings.config import BrokerConfig

CLIENT_SERVICES: Final = ("klamm.v1.Broker", "klamm.records.v1.Records")
NODE_SERVICES: Final = ("klamm.v1.Forwarding", "klamm.v1.Links", "klamm.v1.Replication")
"""The services that only other brokers call."""

_WINDOW_BYTES_MIN: Final = 64 * 1024
"""HTTP/2 lets a client send this much before it has learned the server's window."""
_WINDOW_BYTES_MAX: Final = 16 * 1024 * 1024
"""A producer that must wait fills its window, and a user whose windows exceed `grpc_arriving` is disconnected."""


class GrpcPorts:
    """Call `hold` before the logs are loaded, then `bind` and `start`. `stop` can be called at any time."""

    def __init__(self, config: BrokerConfig) -> None:
        self._config = config
        self._held_port: list[socket.socket] = []
        self._servers: list[grpc.aio.Server] = []  # those for clients are first
        self.ports: dict[str, int] = {}  # for clients, by the listeners' names
        self.nodes_port = 0

    def hold(self) -> None:
        """Keeps the ports for gRPC free until the logs are loaded. If gRPC bound them now, it would accept connections
        and not answer them.

        :raises KafkaError: the port cannot be used.
        """
        for_clients = [listener.listen for listener in self._config.grpc_listeners]
        for listen in filter(None, (*for_clients, self._config.listen_for_nodes)):
            try:
                self._held_port += hold_port(listen.host, listen.port) if listen.port else []
            except OSError as error:
                if error.errno in (errno.EADDRINUSE, errno.EACCES):
                    raise _port_refused(listen) from error
                # Anything else is for gRPC to decide, which needs only one of the host's addresses.
        if not can_share_held_port():
            release_port(self._held_port)

    def bind(self, components: BrokerComponents, certificates: Mapping[str, Certificates]) -> None:
        """Binds the ports and adds the services.

        :raises KafkaError: a port or socket cannot be used.
        """
        for_clients, *for_external_clients = [
            self._bind_for_clients(listener, components, certificates.get(listener.name))
            for listener in self._config.grpc_listeners
        ]
        for_nodes = self._bind_for_nodes()
        if for_nodes is not None and self._config.network.socket_dir is not None:
            # The user who runs the nodes needs no login on their machine: `klamm up` and `klamm status` connect here.
            broker_pb2_grpc.add_BrokerServicer_to_server(components.service, for_nodes)
        replicas = components.replica_manager
        replication = ReplicationServicer(replicas.streams, replicas.partitions.get)
        replication.add_to(for_nodes or for_clients)
        forwarding_pb2_grpc.add_ForwardingServicer_to_server(components.forwarder.service, for_nodes or for_clients)
        links_pb2_grpc.add_LinksServicer_to_server(components.link_watch, for_nodes or for_clients)
        names = CLIENT_SERVICES if for_nodes is not None else (*CLIENT_SERVICES, *NODE_SERVICES)
        self.health = add_standard_services(for_clients, names)
        for server in for_external_clients:
            add_standard_services(server, CLIENT_SERVICES, self.health)

    def _guards(self, components: BrokerComponents, services: GrpcServices) -> list[grpc.aio.ServerInterceptor]:
        memory = components.service.memory
        # IsolationGuard must come first: it checks every call, while the others cache the handlers behind them.
        guards: list[grpc.aio.ServerInterceptor] = [
            IsolationGuard(components.isolation.refuses_clients),
            MemoryGuard(memory),
        ]
        if services.logins.asks:
            from .rpc.login_guard import LoginGuard

            guards.append(LoginGuard(services.logins, memory.expel, memory.identify))
        if self._config.authorization.enabled:
            from .rpc.entry_guard import EntryGuard
            from .rpc.refusals import RefusalExplainer

            guards.append(EntryGuard(services.broker.entries_max))
            guards.append(RefusalExplainer())
        return guards

    def _bind_for_clients(
        self, listener: ListenerConfig, components: BrokerComponents, certificates: Certificates | None
    ) -> grpc.aio.Server:
        services = components.grpc_services[listener.name]
        services.logins.certificates = certificates
        connections_max = grpc_connections_max()
        if connections_max is not None:
            connections_max //= len(components.grpc_services)
        listen = listener.listen
        tls = listener.security.tls
        require_client = tls is not None and tls.client_auth is not ssl.CERT_NONE
        window_bytes = min(window_for(self._config.receive_buffer_bytes), _WINDOW_BYTES_MAX)
        if components.service.memory.limits_arrivals:
            # Hundreds of producers may wait here with a full window each. The requests that are being read need room
            # in `grpc_arriving` beside those.
            window_bytes = window_bytes * 3 // 4
        server = broker_server(
            *self._guards(components, services),
            connections_max=connections_max,
            setup_timeout_ms=self._config.network.setup_timeout_ms,
            window_bytes=MEMORY_SCALE.of(window_bytes, at_least=_WINDOW_BYTES_MIN),
        )
        try:
            self.ports[listener.name] = open_port(server, str(listen), certificates, require_client=require_client)
        except RuntimeError as error:
            raise _port_refused(listen) from error
        finally:
            release_port(self._held_port)
        broker_pb2_grpc.add_BrokerServicer_to_server(services.broker, server)
        records_pb2_grpc.add_RecordsServicer_to_server(services.records, server)
        self._servers.append(server)
        return server

    def _bind_for_nodes(self) -> grpc.aio.Server | None:
        """Returns None if other brokers use the port for clients."""
        config = self._config
        listen = config.listen_for_nodes
        if listen is None:
            if config.network.socket_dir is None:
                return None
            listen = Address(config.listen.host, self.ports[GRPC_LISTENER])  # sockets are named after this port
        server = node_server(config.network, connections_max=node_connections_max())
        try:
            self.nodes_port = open_node_port(server, str(listen), config.network)
        except SocketDirectoryError as error:
            raise KafkaError(f"cannot listen for other nodes: {error}") from error
        except RuntimeError as error:
            raise _port_refused(listen) from error
        self._servers.append(server)
        return server

    async def start(self) -> None:
        """Starts to serve other brokers, and then clients."""
        for server in reversed(self._servers):
            await server.start()

    async def stop(self, grace_seconds: float) -> None:
        """Frees the ports. Calls in progress get this long to finish.

        Between `bind` and `start`, gRPC cannot free a port, so it stays open until the process ends. Starting the
        server only to stop it would let calls in before the broker has its metadata (rule 20).
        """
        release_port(self._held_port)
        for server in self._servers:
            await server.stop(grace_seconds)


def _port_refused(listen: Address) -> KafkaError:
    return KafkaError(
        f"cannot listen on {listen}: the port is in use or not allowed, or the address does not belong to this "
        "machine; free the port, or choose another address in `listeners`"
    )
