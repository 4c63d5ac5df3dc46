"""Runs the schema registry of a container, either alone or in a separate process beside the node.

`python -m klamm.deploy.image.registry ADVERTISED` is that process. ADVERTISED is the node's gRPC address for clients.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import threading
from collections.abc import Mapping
from typing import Final

from ...cluster.process.node_main import NEEDS_A_HUMAN, STOPPED, run_process
from ...cluster.settings.config_errors import ConfigErrors
from ...cluster.settings.node_config import Address, parse_address
from ...proto.errors import KafkaConfigurationError
from ...registry.__main__ import run
from ...registry.settings import RegistrySettings
from ...transport.tls.certificates import Certificates
from . import run_folder
from .health import REGISTRY_LISTENER, REGISTRY_LISTENER_BESIDE_NODE
from .registry_brokers import GRPC, find_brokers, relay_if_needed
from .registry_variables import PREFIX, SERVERS, RegistryVariables, registry_variables
from .tools.client_settings import ClientSettings

_RESTART_SECONDS: Final = 2.0
_STOP_SECONDS: Final = 3.0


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
    """:raises KafkaConfigurationError: names all that is wrong"""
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
    found: dict[str, str] = {}
    if "sasl.jaas.config" in java.properties and (login := java.login()):
        found |= {"sasl.plain.username": login.user, "sasl.plain.password": login.password}
    if java.protocol.endswith("SSL"):
        stores = Certificates(java.tls_files()).current
        if trusted := stores.trust_store:
            found["ssl.cafile"] = str(run_folder.write("registry-ca.pem", trusted.certificates.decode()))
        if own := stores.key_store:
            text = (own.private_key + own.certificate_chain).decode()
            found["ssl.certfile"] = str(run_folder.write("registry-client.pem", text))
    return {f"kafkastore.{key}": value for key, value in found.items()}


def _is_open_by_accident(settings: RegistrySettings) -> bool:
    """True if the registry would bypass the node's protection. A node trusts its own container, and a registry without
    a login would pass that trust on to the network.
    """
    is_private = all(each.address.is_loopback for each in settings.listeners)
    return settings.client["security_protocol"] == "PLAINTEXT" and not settings.is_open and not is_private


class RegistryBesideNode:
    """Keeps the registry's process running. It holds no state, so it may end at any time."""

    def __init__(self, environment: Mapping[str, str], *, is_node_protected: bool) -> None:
        """:raises KafkaConfigurationError: the registry's variables are not valid, or leave it open unlike its node"""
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


if __name__ == "__main__":
    relay_if_needed(parse_address(sys.argv[1]), parse_address(os.environ[SERVERS].removeprefix(GRPC)))
    sys.exit(run_registry(os.environ))
