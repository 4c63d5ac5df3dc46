"""The listeners that a broker adds to a file of Apache Kafka. None of them is weaker than those that the file has.

GRPC    for Klamm's own clients, and in an open cluster for other brokers. Beside a protected listener it is open to
        this machine alone, and if all listeners need a login, it needs one, too
NODES   for other brokers, if GRPC is not. It is protected like Kafka's listener for them (`node_listeners.py`)
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from ...proto.errors import KafkaConfigurationError
from ...proto.identifiers import GRPC_LISTENER, KAFKA_LISTENER, NODES_LISTENER
from ...transport.node_identity import NodeRole
from .node_config import PORT_MAX
from .node_listeners import is_protected
from .node_network_keys import KEY_STORE, SOCKET_DIR
from .tls_keys import CLIENT_AUTH

LOOPBACK_HOST: Final = "127.0.0.1"
_PLAINTEXT: Final = "PLAINTEXT"
_PORTS_ABOVE: Final = {GRPC_LISTENER: 100, NODES_LISTENER: 300}
"""How much higher their ports are than the one for Kafka clients, as in the defaults."""
_WITH_TLS: Final = {"ssl.cipher.suites": "", "ssl.enabled.protocols": "TLSv1.2,TLSv1.3"}  # gRPC has no choice
_WITHOUT_TLS: Final = {"sasl.plain.without.tls.enable": "true"}


@dataclass(frozen=True, slots=True)
class AddedListeners:
    """Changes the parts of a file that it is given. Listeners have their host and port, by name."""

    settings: dict[str, str]
    listeners: dict[str, tuple[str, str]]
    advertised: dict[str, tuple[str, str]]
    protocols: dict[str, str]
    remarks: list[str]

    def add(self, clients: Sequence[str], inner: str, *, is_sole_voter: bool) -> None:
        """Adds what is missing. `clients` are the listeners for Kafka clients; Kafka's brokers would use `inner`.

        :raises KafkaConfigurationError: there is no port for one
        """
        model = inner if inner in clients else clients[0]
        lacks_grpc = GRPC_LISTENER not in self.listeners
        hides_grpc = lacks_grpc and any(self._protocol(name) != _PLAINTEXT for name in clients)
        if lacks_grpc:
            port = self._add_beside(model, GRPC_LISTENER, is_local=hides_grpc)
            who = "Klamm's own clients" if hides_grpc else "other brokers and Klamm's own clients"
            where = f"port {port} of this machine" if hides_grpc else f"port {port}"
            self.remarks.append(f"{who} connect to {where}; to change it, add {GRPC_LISTENER}://host:port to listeners")
        has_protection = is_protected(self.settings, NodeRole.BROKER)
        has_sockets = SOCKET_DIR.name in self.settings
        needs_nodes = (hides_grpc or has_protection) and not has_sockets
        if needs_nodes and inner in clients and NODES_LISTENER not in self.listeners:
            port = self._add_beside(inner, NODES_LISTENER, is_local=False)
            self.remarks.append(f"other brokers connect to port {port}; to change it, add {NODES_LISTENER}://host:port")
        if hides_grpc and (NODES_LISTENER in self.listeners or is_sole_voter):  # no broker elsewhere needs it
            self.advertised.setdefault(GRPC_LISTENER, self.listeners[GRPC_LISTENER])
        is_for_clients_only = has_protection or has_sockets or KEY_STORE.name in self.settings
        if hides_grpc and is_for_clients_only and all(map(self._needs_login, clients)):
            self._require_login(model)

    def _add_beside(self, kafka: str, name: str, *, is_local: bool) -> str:
        """Adds a listener at the hosts of another, or on loopback. Returns its port, which no other listener has."""
        host, port = self.listeners[kafka]
        taken = {taken_port for _, taken_port in self.listeners.values()}
        higher = range(int(port) + _PORTS_ABOVE[name], PORT_MAX + 1) if port.isdecimal() else ()
        own_port = (
            port if port == "0" else next((candidate for candidate in map(str, higher) if candidate not in taken), "")
        )
        if not own_port:
            raise KafkaConfigurationError(f"listeners: add {name}://host:port; brokers use it for replication")
        self.listeners[name] = (LOOPBACK_HOST if is_local else host, own_port)
        advertised_host, _ = self.advertised.get(kafka, ("", ""))
        if advertised_host and not is_local:
            self.advertised.setdefault(name, (advertised_host, own_port))
        return own_port

    def _require_login(self, model: str) -> None:
        """Gives the added gRPC listener the login of the listener `model`.

        Other accounts and containers may share this machine. GRPC has TLS only to ask them for certificates.
        """
        if GRPC_LISTENER in self.protocols:
            return
        has_tls = self._needs_certificate(model)
        protocol = self.protocols[GRPC_LISTENER] = self._protocol(model) if has_tls else "SASL_PLAINTEXT"
        source = _prefix(model)
        skipped = ("max.", *(() if has_tls else ("ssl.",)))
        own = {key.removeprefix(source): value for key, value in self.settings.items() if key.startswith(source)}
        own = {key: value for key, value in own.items() if not key.startswith(skipped)}
        for key, value in (own | (_WITH_TLS if has_tls else _WITHOUT_TLS)).items():
            self.settings.setdefault(_prefix(GRPC_LISTENER) + key, value)
        self.remarks.append(f"Klamm's own clients log in as at {model}, with the protocol {protocol}")

    def _protocol(self, name: str) -> str:
        return self.protocols.get(name, _PLAINTEXT if name == KAFKA_LISTENER else name)

    def _needs_login(self, name: str) -> bool:
        return self._protocol(name).startswith("SASL") or self._needs_certificate(name)

    def _needs_certificate(self, name: str) -> bool:
        general = self.settings.get(CLIENT_AUTH.name, "") if self._protocol(name) == "SSL" else ""
        client_auth = self.settings.get(_prefix(name) + CLIENT_AUTH.name, general)
        return self._protocol(name).endswith("SSL") and client_auth.lower() == "required"


def _prefix(name: str) -> str:
    return f"listener.name.{name.lower()}."
