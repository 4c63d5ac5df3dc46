"""Translates the variables of Confluent's image cp-schema-registry into the settings of Klamm's registry.

Each setting is `SCHEMA_REGISTRY_` and its name in capitals. One that Klamm does not have is logged, unless the
registry would be less protected without it: then it does not start.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from ...node.settings.jaas_keys import JAAS_FILE
from ...node.settings.setting import keys_of
from ...node.settings.tls_keys import TlsConfig
from ...proto.errors import KafkaConfigurationError
from ...registry.settings import RegistrySettings, client_argument
from .environment import HTTP_PORT, log_level_of, setting_name, unescaped
from .security_variables import jaas_file_in

PREFIX: Final = "SCHEMA_REGISTRY_"
SERVERS: Final = f"{PREFIX}KAFKASTORE_BOOTSTRAP_SERVERS"
_LOG_LEVEL: Final = f"{PREFIX}LOG4J_ROOT_LOGLEVEL"
_OPTIONS: Final = (f"{PREFIX}OPTS", f"{PREFIX}JMX_OPTS", f"{PREFIX}JVM_PERFORMANCE_OPTS", "JAVA_TOOL_OPTIONS")
_STORE: Final = "kafkastore."
_TLS_KEYS: Final = frozenset(key.name for key in keys_of(TlsConfig))
_KEYS: Final = _TLS_KEYS | {"http.listener", *(key.name for key in keys_of(RegistrySettings))}
_OTHER_NAMES: Final = {
    "avro.compatibility.level": "schema.compatibility.level",
    "ssl.client.authentication": "ssl.client.auth",
}
_CLIENT_AUTH: Final = {"true": "required", "false": "none"}
_OF_JAVAS_CLIENT: Final = re.compile(
    r"kafkastore\.(sasl\.jaas\.config|ssl\.(key\.password|(key|trust)store\.(location|password|key|certificate.*)))"
)
_PROTECTS: Final = re.compile(r"resource\.extension\.class|rest\.servlet\.init.*|confluent\.schema\.registry\.auth.*")


@dataclass(frozen=True, slots=True)
class RegistryVariables:
    """The registry's settings as the variables give them."""

    servers: str
    """The servers as they were given. Usually these are the brokers' ports for Kafka clients."""
    properties: dict[str, str] = field(repr=False)
    of_javas_client: dict[str, str] = field(repr=False)
    """The login and the stores for the brokers, by their names in Java."""
    remarks: tuple[str, ...]
    log_level: str


def registry_variables(environment: Mapping[str, str]) -> RegistryVariables:
    """Reads the variables of Confluent's registry from the environment.

    :raises KafkaConfigurationError: no broker is named, or a protection would be lost
    """
    given = {name: value for name, value in environment.items() if name.startswith(PREFIX) and value.strip()}
    if not (servers := given.pop(SERVERS, "").strip()):
        raise KafkaConfigurationError(f"name the brokers in {SERVERS}; Klamm has no ZooKeeper")
    remarks: list[str] = []
    log_level = log_level_of(_LOG_LEVEL, given.pop(_LOG_LEVEL, ""), remarks)
    has_tls = "https://" in given.get(f"{PREFIX}LISTENERS", "").lower()
    properties = {"listeners": "http://0.0.0.0:8081", "http.listener": f"0.0.0.0:{HTTP_PORT}"}
    if path := jaas_file_in(environment, _OPTIONS):
        properties[JAAS_FILE] = path
        given.pop(_OPTIONS[0], None)
    of_java = {}
    for variable, text in sorted(given.items()):
        key = setting_name(variable.removeprefix(PREFIX)).removeprefix("schema.registry.")
        key = _OTHER_NAMES.get(key, key)
        value = text.strip() if key.endswith("sasl.plain.password") else unescaped(variable, text)
        if _PROTECTS.fullmatch(key) or (key == "authentication.method" and value.upper() == "BEARER"):
            raise KafkaConfigurationError(
                f"{variable}: remove it. Klamm's registry has the users and ACLs of its cluster, or a password file, "
                "and is open to all without these (docs/operations/registry.md)"
            )
        if _OF_JAVAS_CLIENT.fullmatch(key):
            of_java[key.removeprefix(_STORE)] = value
        elif client_argument(key) or (key in _KEYS and (has_tls or key not in _TLS_KEYS)):
            properties[key] = _CLIENT_AUTH.get(value.lower(), value.lower()) if key == "ssl.client.auth" else value
        else:
            remarks.append(f"{variable} has no effect in Klamm")
    properties["listeners"] = properties["listeners"].replace("://:", "://0.0.0.0:")
    return RegistryVariables(servers, properties, of_java, tuple(remarks), log_level)
