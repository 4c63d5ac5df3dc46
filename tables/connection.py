"""The addresses and logins of a cluster and its schema registry, in a form that can be sent to another process."""

import os
from collections.abc import Mapping
from contextlib import AbstractContextManager
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Unpack

from ..base.install_advice import install_advice
from ..client.arguments import CommonArguments
from ..client.config import FoundServers, parse_bootstrap_servers
from ..client.environment import registry_in_variable, registry_url_in
from ..client.security import FILE_VARIABLE, SECURITY_DEFAULTS, settings_in_file
from ..proto.errors import KafkaConfigurationError
from ..schemas.registry_client import RegistryClient, RegistrySettings
from ..schemas.registry_login import addresses, with_login
from .interfaces import RecordSource
from .source import ExclusiveAssignor, Source

_LOGIN_ADVICE = "pass registry_url together with the cluster's login, or as https://USER:PASSWORD@HOST:PORT"


class ConnectionArguments(CommonArguments, total=False):
    """The arguments that `scan`, `write` and `sink` share: those of the SDK's clients, and these two.

    Example:

        from klamm.tables import scan

        servers = "127.0.0.1:9192,127.0.0.1:9193,127.0.0.1:9194"
        orders = scan("orders", bootstrap_servers=servers)
        print(orders.schema.names)
    """

    kafka: Mapping[str, Any] | None
    """The settings of confluent-kafka, to use Apache Kafka or any other broker through that library."""
    registry_url: str | RegistrySettings | None
    """The schema registry, or "" for none. None: the one in the file of KLAMM_CLIENT_CONFIG, or KLAMM_REGISTRY_URL.

    It gets the cluster's login only if both are in the same call or the same file, and never over plain HTTP to another
    machine. For another login, write https://USER:PASSWORD@HOST:PORT.
    """


class Connection:
    """Reads the environment once, so that a pickled copy reaches the same cluster. It opens no connection itself.

    :raises KafkaConfigurationError: the arguments contradict each other, or the environment names two registries
    """

    def __init__(self, **arguments: Unpack[ConnectionArguments]) -> None:
        given: dict[str, Any] = {name: value for name, value in arguments.items() if value is not None}
        self.kafka: Mapping[str, Any] | None = given.pop("kafka", None)
        self.arguments = given
        """For the SDK's clients. Empty with `kafka`."""
        url = given.pop("registry_url", None)
        self._trusted_url: str | None = None
        """The registry that was named together with the cluster's login, and may therefore get that login."""
        if self.kafka is not None:
            if given:
                raise KafkaConfigurationError(f"{min(given)} cannot be used with kafka=; put the setting in there")
            if find_spec("confluent_kafka") is None:
                raise KafkaConfigurationError(f"kafka: this needs a library: {install_advice('confluent-kafka')}")
            servers = self.kafka.get("bootstrap.servers")
        else:
            servers = ",".join(map(str, parse_bootstrap_servers(given.get("bootstrap_servers"))))
            given["bootstrap_servers"] = servers if "bootstrap_servers" in given else FoundServers(servers)
            if any(given.get(name, default) != default for name, default in SECURITY_DEFAULTS.items()):
                self._trusted_url = url if isinstance(url, str) else None
            elif path := os.environ.get(FILE_VARIABLE):
                given.update(settings_in_file())
                self._trusted_url = registry_url_in(Path(path))
        if url is None:
            variable = registry_in_variable(servers)
            if self._trusted_url and variable and not addresses(self._trusted_url) & addresses(variable):
                raise KafkaConfigurationError("the environment names two schema registries; choose with registry_url")
            url = self._trusted_url or variable
        self._registry: str | RegistrySettings | None = url

    def source(
        self, group_id: str | None = None, *, exclusive: bool = False, **tuning: Any
    ) -> AbstractContextManager[RecordSource]:
        """Returns a new source for a `with` block. `tuning` has further arguments for the SDK's consumer.

        :param exclusive: one member of the group gets all partitions of a topic
        """
        if self.kafka is None:
            if exclusive:
                tuning["partition_assignment_strategy"] = [ExclusiveAssignor()]
            return Source(**self.arguments | tuning | {"group_id": group_id})
        from .kafka_source import KafkaSource

        return KafkaSource(self.kafka, group_id, exclusive=exclusive)

    def registry(self) -> RegistryClient | None:
        """Returns a client for the schema registry, or None if no registry is known.

        :raises ValueError: its URL is not valid
        """
        if not self._registry:
            return None
        if isinstance(self._registry, RegistrySettings):
            return RegistryClient(self._registry)
        return RegistryClient(with_login(self._registry, self._trusted_url, self.arguments, _LOGIN_ADVICE))
