"""The settings of the registry, from a properties file. They have Confluent's names where Confluent has the setting.

A program that starts a registry for a cluster on this machine writes:

    listeners=http://127.0.0.1:0            the READY line has url=http://127.0.0.1:PORT
    http.listener=none                      or 127.0.0.1:0 for metrics; the READY line then has http=HOST:PORT
    bootstrap.servers=127.0.0.1:9192        gRPC

For a secure cluster, it adds the registry's own login and a certificate (that of the brokers will do). The registry
then asks its clients for the passwords of the cluster's users (Basic), and applies their permissions:

    listeners=https://127.0.0.1:0
    ssl.keystore.location=<folder>/security/brokers.pem
    security.protocol=SASL_SSL
    ssl.cafile=<folder>/security/ca.pem
    sasl.plain.username=admin
    sasl.plain.password=...
    authentication.cache.ms=0               for tests: a change of a password or an ACL counts at once
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from ipaddress import ip_network
from pathlib import Path
from typing import Any, Final, NamedTuple, override

from ..client.config import admin_config
from ..client.environment import argument_name
from ..client.security import MECHANISMS, OAUTHBEARER, SECURITY_DEFAULTS
from ..client.structs import SCHEMAS_TOPIC
from ..cluster.config_key import parse_bool, parse_int
from ..node.monitoring.config import MonitoringConfig
from ..node.settings.config_errors import ConfigErrors
from ..node.settings.config_file import read_properties
from ..node.settings.jaas_keys import JAAS_FILE
from ..node.settings.node_config import (
    Address,
    ConfigDefinition,
    ConfigValues,
    NodeConfigKey,
    parse_address,
    parse_text,
)
from ..node.settings.setting import build, key_of, keys_of, setting
from ..node.settings.tls_keys import TlsConfig, tls_config
from ..proto.errors import KafkaConfigurationError
from ..schemas.schema import LEVELS
from ..transport.node_network import NodeNetwork
from .sizes import STORED_BYTES_MAX
from .state import DEFAULT_LEVEL

CLIENT_ID: Final = "klamm-registry"
_CLIENT_PREFIX: Final = "kafkastore."
_CLIENT_ARGUMENTS: Final = ("bootstrap_servers", *SECURITY_DEFAULTS)
_METRICS_ADDRESS: Final = Address("127.0.0.1", 9405)  # a node on the same machine has 9404


class Listener(NamedTuple):
    """Where the registry serves its API."""

    scheme: str
    address: Address

    @override
    def __str__(self) -> str:
        return f"{self.scheme}://{self.address}"


def _parse_listeners(text: str) -> tuple[Listener, ...]:
    listeners = []
    for part in text.split(","):
        scheme, _, address = part.strip().partition("://")
        if scheme.lower() not in ("http", "https"):
            raise ValueError("must be http://host:port or https://host:port, or several of them with commas")
        listeners.append(Listener(scheme.lower(), parse_address(address.removesuffix("/"))))
    return tuple(listeners)


def _one_of(*allowed: str) -> Any:
    def parse(text: str) -> str:
        if text.upper() not in allowed:
            raise ValueError(f"must be one of {', '.join(allowed)}")
        return text.upper()

    return parse


def _parse_list(text: str) -> tuple[str, ...]:
    return tuple(name.strip() for name in text.split(",") if name.strip())


def _parse_names(text: str) -> tuple[str, ...]:
    return _parse_list(text.lower())


def _parse_networks(text: str) -> tuple[str, ...]:
    try:
        return tuple(str(ip_network(name)) for name in _parse_names(text))
    except ValueError:
        raise ValueError("must be IP addresses, or networks such as 10.0.0.0/24, with commas") from None


@dataclass(frozen=True, slots=True)
class RegistrySettings:
    """The settings of a registry. docs/reference/configuration.md lists the keys."""

    listeners: tuple[Listener, ...] = setting(
        "listeners", (Listener("http", Address("127.0.0.1", 8081)),), _parse_listeners, "Where the API is served."
    )
    topic: str = setting("kafkastore.topic", SCHEMAS_TOPIC, parse_text, "The topic that stores the schemas.")
    replication_factor: int | None = setting(
        "kafkastore.topic.replication.factor", None, parse_int(minimum=1, maximum=32_767), "For a new topic."
    )
    compatibility: str = setting(
        "schema.compatibility.level", DEFAULT_LEVEL, _one_of(*LEVELS), "The level until the API sets one."
    )
    refuses_wrong_values: bool = setting(
        "schema.refuse.wrong.values",
        True,
        parse_bool,
        "Whether a change that gives a field the wrong value is refused. Confluent's registry accepts it.",
    )
    authentication: str = setting(
        "authentication.method",
        "CLUSTER",
        _one_of("CLUSTER", "BASIC", "NONE"),
        "CLUSTER: clients need logins and permissions if the cluster's clients do. BASIC: they log in as users of a "
        "password file. NONE: everybody may do everything.",
    )
    jaas_file: str | None = setting(
        JAAS_FILE, None, parse_text, "For BASIC: the JAAS file that names the password file."
    )
    realm: str = setting("authentication.realm", "", str, "For BASIC: the section of that file.")
    roles: tuple[str, ...] = setting("authentication.roles", ("*",), _parse_list, "For BASIC: users need one of them.")
    origins: tuple[str, ...] = setting(
        "access.control.allow.origin", tuple[str, ...](), _parse_names, "The web pages that may use the API (CORS)."
    )
    page_methods: tuple[str, ...] = setting(
        "access.control.allow.methods", ("GET", "POST", "HEAD"), lambda text: _parse_list(text.upper()), "For them."
    )
    page_headers: tuple[str, ...] = setting(
        "access.control.allow.headers", ("X-Requested-With",), _parse_list, "Besides Accept and Content-Type."
    )
    password_mechanism: str | None = setting(
        "authentication.sasl.mechanism",
        None,
        _one_of(*(mechanism for mechanism in MECHANISMS if mechanism != OAUTHBEARER)),
        "How clients' passwords are checked. By default, as the registry's own.",
    )
    cache_ms: int = setting(
        "authentication.cache.ms",
        10_000,
        parse_int(minimum=0, maximum=3_600_000),
        "How long a login or a permission is remembered.",
    )
    host_names: tuple[str, ...] = setting(
        "host.name", tuple[str, ...](), _parse_names, "Names by which clients without a login may ask."
    )
    proxies: tuple[str, ...] = setting(
        "trusted.proxies", tuple[str, ...](), _parse_networks, "Proxies whose X-Forwarded-For is trusted."
    )
    connections_max: int = setting("max.connections", 1_000, parse_int(minimum=1), "Of all listeners together.")
    stored_bytes_max: int = setting(
        "max.stored.bytes",
        STORED_BYTES_MAX,
        parse_int(minimum=1, maximum=2**63 - 1),
        "The most memory that versions, settings and contexts may take, by an estimate.",
    )
    user_bytes_max: int | None = setting(
        "max.stored.bytes.per.user",
        None,
        parse_int(minimum=1, maximum=2**63 - 1),
        "How much of that one user may store. By default, a quarter.",
    )
    client: Mapping[str, Any] = field(default_factory=dict, repr=False)  # the arguments of the SDK's clients
    tls: TlsConfig | None = None
    monitoring: MonitoringConfig = field(default_factory=MonitoringConfig)
    remarks: tuple[str, ...] = ()
    # The code that runs a node's process asks for these two. Instances need no ids, and do not talk to each other.
    node_id: int = 1
    network: NodeNetwork = field(default_factory=NodeNetwork)

    @property
    def listen_addresses(self) -> tuple[Address, ...]:
        """Where it listens for clients."""
        return tuple(listener.address for listener in self.listeners)

    @property
    def is_open(self) -> bool:
        """True if everybody may do everything, even on a secure cluster."""
        return self.authentication == "NONE"

    @classmethod
    def load(cls, path: Path | None, overrides: Mapping[str, str] | None = None) -> RegistrySettings:
        """Reads a file, if there is one.

        :raises KafkaConfigurationError: names all that is wrong
        """
        errors = ConfigErrors()
        properties = {} if path is None else read_properties(path, errors)
        return cls.from_properties({**properties, **(overrides or {})}, errors)

    @classmethod
    def from_properties(cls, properties: Mapping[str, str], errors: ConfigErrors | None = None) -> RegistrySettings:
        """Parses and checks the settings.

        :raises KafkaConfigurationError: names all that is wrong
        """
        errors = errors or ConfigErrors()
        own = {key: value for key, value in properties.items() if client_argument(key) is None}
        values = _DEFINITION.resolve(own, errors)
        client = errors.result(lambda: _client({key: value for key, value in properties.items() if key not in own}))
        tls = errors.result(lambda: _tls(values))
        errors.check()
        is_given = values.is_given(_HTTP_LISTENER)
        monitoring = MonitoringConfig(values[_HTTP_LISTENER] if is_given else _METRICS_ADDRESS, must_listen=is_given)
        remarks = (*errors.take_remarks(), *(tls.remarks if tls else ()))
        return build(cls, values, client=client, tls=tls, monitoring=monitoring, remarks=remarks)


_HTTP_LISTENER: Final = key_of(MonitoringConfig, "listen")
_OWN_KEYS: Final = {key.name: key for key in (*keys_of(RegistrySettings), *keys_of(TlsConfig), _HTTP_LISTENER)}
_DEFINITION: Final = ConfigDefinition(
    # Those of the client are read elsewhere, but are proposed for a misspelt key.
    (*_OWN_KEYS.values(), *(NodeConfigKey(name.replace("_", "."), str, "", "") for name in _CLIENT_ARGUMENTS)),
    role="registry",
)


def client_argument(key: str) -> str | None:
    """Returns the argument of the SDK's clients that a key sets, if any. The key may begin with `kafkastore.`."""
    name = argument_name(key.removeprefix(_CLIENT_PREFIX))
    return name if key not in _OWN_KEYS and name in _CLIENT_ARGUMENTS else None


def keys_in_file(path: Path) -> set[str]:
    """Returns the keys of a file; those of the client as its arguments.

    :raises KafkaConfigurationError: it cannot be read
    """
    return {client_argument(key) or key for key in read_properties(path)}


def _client(properties: Mapping[str, str]) -> dict[str, Any]:
    """Returns the arguments of the registry's clients.

    Without security keys, those in KLAMM_CLIENT_CONFIG count, as for all clients.
    """
    keys: dict[str, str] = {}
    for key in properties:
        if (other := keys.setdefault(client_argument(key) or "", key)) != key:
            raise KafkaConfigurationError(f"{other} and {key} are the same setting; remove one of them")
    arguments = {name: properties[key] for name, key in keys.items()}
    if "://" in arguments.get("bootstrap_servers", ""):
        raise KafkaConfigurationError(
            f"{keys['bootstrap_servers']}: name the brokers' gRPC ports, without a protocol, such as 10.0.0.1:9192"
        )
    config = admin_config(arguments)
    config.certificates()  # reports a file that cannot be used
    servers = ",".join(map(str, config.bootstrap_servers))
    security = {name: getattr(config, name) for name in SECURITY_DEFAULTS}
    return {"bootstrap_servers": servers, "client_id": CLIENT_ID, **security}


def _tls(values: ConfigValues) -> TlsConfig | None:
    if any(listener.scheme == "https" for listener in values[key_of(RegistrySettings, "listeners")]):
        return tls_config(values)
    if unused := [key.name for key in keys_of(TlsConfig) if values.is_given(key)]:
        raise KafkaConfigurationError(
            f"{', '.join(unused)}: only for an https:// listener; for the connection to the brokers, set ssl.cafile, "
            "ssl.certfile and ssl.keyfile"
        )
    return None
