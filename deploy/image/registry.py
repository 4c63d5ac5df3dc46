"""Runs the schema registry of a container, either alone or in a separate process beside the node.

`python -m klamm.deploy.image.registry ADVERTISED` is that process. ADVERTISED is the node's gRPC address for clients.
"""

import argparse
import os
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from ...client.network.kafka_port import grpc_addresses
from ...client.structs import BrokerAddress
from ...kafka_client.client_settings import ClientSettings
from ...node.process.node_main import NEEDS_A_HUMAN, STOPPED, run_process
from ...node.security.jaas import modules_text, parse_sections
from ...node.settings.config_errors import ConfigErrors
from ...node.settings.config_file import read_config
from ...node.settings.jaas_keys import JAAS_CONFIG, JAAS_FILE
from ...node.settings.node_config import Address, parse_address
from ...proto.errors import KafkaConfigurationError
from ...registry.__main__ import run
from ...registry.settings import RegistrySettings
from ...transport.tls.certificates import Certificates
from . import run_folder
from .health import REGISTRY_LISTENER, REGISTRY_LISTENER_BESIDE_NODE
from .registry_variables import PREFIX, SERVERS, RegistryVariables, registry_variables

_RESTART_SECONDS: Final = 2.0
_STOP_SECONDS: Final = 3.0
GRPC: Final = "GRPC://"
_ADVICE: Final = f"give the brokers a listener {GRPC}0.0.0.0:9192, and set {SERVERS}={GRPC}HOST:9192"
_POLL_SECONDS: Final = 0.5
_CONNECT_SECONDS: Final = 5.0
_CHUNK_BYTES: Final = 1 << 16


def run_registry(environment: Mapping[str, str]) -> int:
    """Runs the registry in this process; returns the exit code."""
    try:
        variables = registry_variables(environment)
        settings = registry_settings(variables, "localhost:9192")  # mistakes are reported before it waits
        settings = registry_settings(variables, find_brokers(variables.servers, variables.properties))
        listener = settings.listeners[0]
        host = "localhost" if listener.address.host in ("0.0.0.0", "::") else listener.address.host
        run_folder.write(run_folder.REGISTRY_URL, str(listener._replace(address=listener.address._replace(host=host))))
    except (KafkaConfigurationError, OSError) as error:
        print(f"The settings of this container's registry are not valid: {error}", file=sys.stderr)
        return NEEDS_A_HUMAN
    given = argparse.Namespace(config="variables", log_level=variables.log_level)
    return run_process("registry", given, lambda _: settings, run)


def registry_settings(variables: RegistryVariables, grpc_servers: str) -> RegistrySettings:
    """Translates the variables into the settings of the registry.

    :raises KafkaConfigurationError: names all that is wrong
    """
    errors = ConfigErrors()
    for remark in variables.remarks:
        errors.remark(remark)
    properties = _from_java(variables) | variables.properties | {"bootstrap.servers": grpc_servers}
    return RegistrySettings.from_properties(properties, errors)


def _from_java(variables: RegistryVariables) -> dict[str, str]:
    """Translates the settings of Java's client. The SDK takes a user and a password, and files in PEM format."""
    protocol = variables.properties.get("kafkastore.security.protocol", "PLAINTEXT")
    mechanism = variables.properties.get("kafkastore.sasl.mechanism", "GSSAPI")
    java = ClientSettings((), variables.of_javas_client | {"security.protocol": protocol, "sasl.mechanism": mechanism})
    translated: dict[str, str] = {}
    if java.protocol.startswith("SASL") and JAAS_FILE in variables.properties:
        java = replace(java, properties=_client_section(variables.properties[JAAS_FILE]) | dict(java.properties))
    if "sasl.jaas.config" in java.properties and (login := java.login()):
        translated |= {"sasl.plain.username": login.user, "sasl.plain.password": login.password}
    if java.protocol.endswith("SSL"):
        stores = Certificates(java.tls_files()).current
        if trusted := stores.trust_store:
            translated["ssl.cafile"] = str(run_folder.write("registry-ca.pem", trusted.certificates.decode()))
        if own := stores.key_store:
            text = (own.private_key + own.certificate_chain).decode()
            translated["ssl.certfile"] = str(run_folder.write("registry-client.pem", text))
    return {f"kafkastore.{key}": value for key, value in translated.items()}


def _client_section(path: str) -> dict[str, str]:
    """Returns the login for the brokers in a JAAS file, as a setting of Java's client. Empty if there is none."""
    with suppress(KafkaConfigurationError, KeyError, ValueError):  # the client says what it lacks
        return {JAAS_CONFIG: modules_text(parse_sections(read_config(Path(path)))["KafkaClient"])}
    return {}


def _is_open_by_accident(settings: RegistrySettings) -> bool:
    """Returns True if the registry would bypass the node's protection.

    A node trusts its own container, and a registry without a login would pass that trust on to the network.
    """
    is_private = all(listener.address.is_loopback for listener in settings.listeners)
    return (
        settings.client["security_protocol"] == "PLAINTEXT" and settings.authentication == "CLUSTER" and not is_private
    )


class RegistryBesideNode:
    """Keeps the registry's process running. It holds no state, so it may end at any time."""

    def __init__(self, environment: Mapping[str, str], *, is_node_protected: bool) -> None:
        """Checks the registry's variables, without starting it.

        :raises KafkaConfigurationError: the registry's variables are not valid, or leave it open unlike its node
        """
        listener = environment.get(REGISTRY_LISTENER) or REGISTRY_LISTENER_BESIDE_NODE
        self._environment = {**environment, REGISTRY_LISTENER: listener, SERVERS: GRPC}
        settings = registry_settings(registry_variables(self._environment), "localhost:9192")
        if is_node_protected and _is_open_by_accident(settings):
            raise KafkaConfigurationError(
                "the node has TLS or logins, but everybody could change the schemas of its registry. Give the node a "
                "listener GRPC and the registry a login (docs/operations/containers.md), or set "
                f"{PREFIX}AUTHENTICATION_METHOD=NONE"
            )
        self._lock = threading.Lock()
        self._stopped = threading.Event()
        self._process: subprocess.Popen[bytes] | None = None

    def start(self, node: Address, advertised: Address) -> None:
        """Starts the registry. It takes two gRPC addresses: the one at which this container reaches its node, and the
        one that the node advertises.
        """
        self._environment[SERVERS] = f"{GRPC}{node}"
        threading.Thread(target=self._keep_running, args=(advertised,), daemon=True).start()

    def stop(self) -> None:
        """Returns when the process has ended."""
        with self._lock:
            self._stopped.set()
        if self._process is not None:
            self._process.terminate()
            try:
                self._process.wait(_STOP_SECONDS)
            except subprocess.TimeoutExpired:
                self._process.kill()
                self._process.wait()

    def _keep_running(self, advertised: Address) -> None:
        command = [sys.executable, "-P", "-m", __name__, str(advertised)]
        while True:
            with self._lock:
                if self._stopped.is_set():
                    return
                self._process = subprocess.Popen(command, env=self._environment)
            if (code := self._process.wait()) == NEEDS_A_HUMAN or self._stopped.wait(_RESTART_SECONDS):
                return
            if code != STOPPED:
                print(f"The registry ended with exit code {code}, and is started again", file=sys.stderr)


def find_brokers(servers: str, properties: Mapping[str, str]) -> str:
    """Returns the gRPC addresses of the brokers, and waits until one of them answers.

    Variables for Confluent's registry name the brokers' ports for Kafka clients. Klamm's registry speaks gRPC, so it
    asks each broker for that port.

    :raises KafkaConfigurationError: none can be asked
    """
    named = ClientSettings.at(servers).servers
    if servers.upper().startswith(GRPC):
        return ",".join(map(str, named))
    protocol = properties.get("kafkastore.security.protocol", "PLAINTEXT")
    if protocol.upper() != "PLAINTEXT" or "SSL://" in servers or "SASL_" in servers:
        raise KafkaConfigurationError(f"with TLS or logins, the registry needs the brokers' gRPC port: {_ADVICE}")
    if not (brokers := _ask(named)):
        print(f"Waiting for a broker at {servers} to tell its gRPC port. If none does, {_ADVICE}", file=sys.stderr)
    while not brokers:
        time.sleep(_POLL_SECONDS)
        brokers = _ask(named)
    return ",".join(map(str, brokers))


def _ask(named: tuple[BrokerAddress, ...]) -> list[BrokerAddress]:
    brokers = []
    for kafka in named:
        if addresses := grpc_addresses(kafka):
            advertised = addresses[0]
            listening = addresses[-1]
            if Address(*listening).is_loopback and not Address(*kafka).is_loopback:
                raise KafkaConfigurationError(f"{kafka} serves gRPC only to its own container: {_ADVICE}")
            relay_if_needed(Address(*advertised), Address(kafka.host, listening.port))
            brokers.append(advertised)
    return brokers


def relay_if_needed(advertised: Address, real: Address) -> None:
    """Forwards connections from an advertised loopback address to the real one, for as long as the process runs.

    A single node often advertises its gRPC port at localhost, for programs outside of containers. The relay makes that
    address work in this container, too.
    """
    if not advertised.is_loopback or (real.is_loopback and real.port == advertised.port):
        return
    host = "127.0.0.1" if advertised.host == "localhost" else advertised.host
    try:
        server = socket.create_server(
            (host, advertised.port), family=socket.AF_INET6 if ":" in host else socket.AF_INET
        )
    except OSError:  # the node itself has the port, or another relay
        return
    threading.Thread(target=_accept, args=(server, real), daemon=True).start()


def _accept(server: socket.socket, real: Address) -> None:
    while True:
        with suppress(ConnectionError):
            threading.Thread(target=_relay, args=(server.accept()[0], real), daemon=True).start()


def _relay(client: socket.socket, real: Address) -> None:
    with client, suppress(OSError), socket.create_connection(real, _CONNECT_SECONDS) as node:
        node.settimeout(None)
        back = threading.Thread(target=_copy, args=(node, client), daemon=True)
        back.start()
        _copy(client, node)
        back.join()


def _copy(source: socket.socket, target: socket.socket) -> None:
    with suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while chunk := source.recv(_CHUNK_BYTES):
            target.sendall(chunk)
    with suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


if __name__ == "__main__":
    relay_if_needed(parse_address(sys.argv[1]), parse_address(os.environ[SERVERS].removeprefix(GRPC)))
    sys.exit(run_registry(os.environ))
