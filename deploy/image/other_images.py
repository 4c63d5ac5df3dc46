"""Translates the variables of Bitnami's, Debezium's and older images into those of Apache Kafka's image."""

import re
from collections.abc import Callable, Mapping
from typing import Final

from ...node.settings.kafka_names import PROTOCOL_MAP
from ...proto.errors import KafkaConfigurationError

CONFIG_FOLDERS: Final = ("/bitnami/kafka/config", "/opt/bitnami/kafka/config", "/opt/kafka/config", "/kafka/config")
"""Where these images have their server.properties."""
_BITNAMI_DATA: Final = "/bitnami/kafka/data"
_DEBEZIUM_DATA: Final = "/kafka/data"
_APACHES_DATA: Final = tuple(f"/tmp/{name}-logs" for name in ("kafka", "kraft-combined"))
"""Kafka's default, and that of the server.properties in Apache's image."""
_BITNAMIS_SCRIPTS: Final = "/docker-entrypoint-initdb.d"
_CFG: Final = "KAFKA_CFG_"
_VOTERS: Final = "controller.quorum.voters"
_OLD_NAMES: Final = ("advertised.host.name", "host.name", "port", "zookeeper.connect")
_COMMANDS: Final = {
    "BROKER_ID_COMMAND": "KAFKA_BROKER_ID",
    "HOSTNAME_COMMAND": "KAFKA_ADVERTISED_LISTENERS",
    "KAFKA_BROKER_ID_COMMAND": "KAFKA_BROKER_ID",
    "KAFKA_CONTROLLER_QUORUM_VOTERS_COMMAND": "KAFKA_CONTROLLER_QUORUM_VOTERS",
    "KAFKA_NODE_ID_COMMAND": "KAFKA_NODE_ID",
    "PORT_COMMAND": "KAFKA_ADVERTISED_LISTENERS",
    "RACK_COMMAND": "KAFKA_BROKER_RACK",
}
"""Other images run these variables as shell commands to compute the value of another variable."""
_WITHOUT_PREFIX: Final = {
    "NODE_ID": "node.id",
    "BROKER_ID": "node.id",
    "ZOOKEEPER_CONNECT": "zookeeper.connect",
    "ADVERTISED_HOST_NAME": "advertised.host.name",
    "ADVERTISED_HOST": "advertised.host.name",
    "ADVERTISED_PORT": "advertised.port",
}
"""Debezium's variables."""
_REPLACED_BY: Final = {"node.id": ("broker.id",), "zookeeper.connect": ("process.roles", _VOTERS)}
_NODE_ROLES: Final = {"combined": "broker,controller", "broker": "broker", "controller": "controller"}
_OF_UNKNOWN_IMAGES: Final = re.compile(r"(?!KAFKA_)((SASL_)?SSL_PORT|SASL_(PLAINTEXT_)?PORT|ENABLE_SSL|\w*VOTERS)")
_OF_NODES: Final = re.compile(r"KAFKA_(CFG_)?((ADVERTISED_)?LISTENERS|PROCESS_ROLES|(NODE|BROKER)_ID|ZOOKEEPER_\w+)")
_OF_REGISTRIES: Final = re.compile(r"SCHEMA_REGISTRY_KAFKASTORE_(BOOTSTRAP_SERVERS|CONNECTION_URL)")
_FOR_THE_HOST: Final = "PLAINTEXT_HOST"
"""A listener that Confluent's image confluent-local has in its protocol map."""


def with_apaches_names(environment: Mapping[str, str]) -> dict[str, str]:
    """Takes `CFG_` out of Bitnami's names. As in that image, a variable without it takes precedence."""
    if is_for_apaches_image(environment):
        return dict(environment)
    renamed = {_apaches_name(name): value for name, value in environment.items() if _is_bitnamis(name)}
    others = {name: value for name, value in environment.items() if not _is_bitnamis(name)}
    return others | renamed | {name: value for name, value in others.items() if value.strip()}


def is_for_apaches_image(environment: Mapping[str, str]) -> bool:
    """Returns True if the variables were written for Apache's image.

    Any of Bitnami's variables are then leftovers, which have no effect there and could weaken the cluster here.
    """
    of_bitnami = (f"{_CFG}PROCESS_ROLES", f"{_CFG}LISTENERS")
    return "KAFKA_PROCESS_ROLES" in environment and environment.keys().isdisjoint(of_bitnami)


def is_for_registry_alone(environment: Mapping[str, str]) -> bool:
    """Returns True for the variables of Confluent's registry.

    If services share a file of variables, those of a node decide.
    """
    given = [name for name, value in environment.items() if value.strip()]
    return any(map(_OF_REGISTRIES.fullmatch, given)) and not any(map(_OF_NODES.fullmatch, given))


def _is_bitnamis(variable: str) -> bool:
    return variable.startswith(_CFG) or variable == "KAFKA_KRAFT_CLUSTER_ID"


def _apaches_name(variable: str) -> str:
    name = re.sub(r"^KAFKA_(CFG|KRAFT)_", "KAFKA_", variable)
    return re.sub(r"(?<=_SASL)_(?=(SSL|PLAINTEXT)_)", "__", name)  # in the names of these two listeners


def command_refusals(environment: Mapping[str, str], exists: Callable[[str], bool]) -> list[str]:
    """Returns a refusal for each variable with a shell command, and one for Bitnami's first-run scripts.

    Without their results, all nodes would have the same id or address, or lack settings that protect them.
    """
    refusals = [
        f"{name}: Klamm runs no commands from variables; remove it, and set {plain}"
        for name, plain in _COMMANDS.items()
        if environment.get(name, "").strip()
    ]
    if any(map(_is_bitnamis, environment)) and not is_for_apaches_image(environment) and exists(_BITNAMIS_SCRIPTS):
        refusals.append(
            f"{_BITNAMIS_SCRIPTS}: Klamm does not run these scripts; remove the mount, and run them in the container's "
            "command, before /opt/bitnami/scripts/kafka/run.sh"
        )
    return refusals


def unknown_image_refusals(settings: Mapping[str, str], environment: Mapping[str, str]) -> list[str]:
    """Returns a refusal if another image's scripts would have set up the listeners. Without them, the node would start
    unprotected or alone.
    """
    names = sorted(name for name, value in environment.items() if value and _OF_UNKNOWN_IMAGES.fullmatch(name))
    if not names or not settings.keys().isdisjoint(("listeners", "advertised.listeners")):
        return []
    return [
        f"{', '.join(names)}: these are for an image that Klamm does not know. Set KAFKA_LISTENERS and "
        "KAFKA_ADVERTISED_LISTENERS, for several nodes also KAFKA_CONTROLLER_QUORUM_VOTERS, and for TLS and SASL the "
        "stores and users (docs/operations/containers.md)"
    ]


def folder_on_volume(is_mounted: Callable[[str], bool], environment: Mapping[str, str]) -> str | None:
    """Returns another image's data folder if the data must be stored there to outlive the container."""
    if any(map(is_mounted, ("/bitnami", "/bitnami/kafka", _BITNAMI_DATA))):
        return _BITNAMI_DATA
    is_wurstmeisters = "KAFKA_ZOOKEEPER_CONNECT" in environment and is_mounted("/kafka")
    return _DEBEZIUM_DATA if is_wurstmeisters else next(filter(is_mounted, (_DEBEZIUM_DATA, *_APACHES_DATA)), None)


def _translate_without_prefix(settings: dict[str, str], environment: Mapping[str, str]) -> None:
    """Translates variables without a prefix. Other programs may use these names too, so a setting under Kafka's name
    takes precedence.
    """
    if roles := _NODE_ROLES.get(environment.get("NODE_ROLE", "")):
        settings.setdefault("process.roles", roles)
    for variable, name in _WITHOUT_PREFIX.items():
        is_spare = name.startswith("advertised.") and "advertised.listeners" in settings
        if environment.get(variable) and not is_spare and settings.keys().isdisjoint(_REPLACED_BY.get(name, ())):
            settings.setdefault(name, environment[variable].strip())


def _translate_first_controllers(settings: dict[str, str], read: Callable[[str], str]) -> None:
    """Translates the list of first controllers. Each has the form id@host:port:directory-id (KIP-853)."""
    if path := settings.pop("initial.controllers.file", ""):
        if not (text := read(path).strip()) and "controller" in settings.get("process.roles", "controller"):
            raise KafkaConfigurationError(f"KAFKA_INITIAL_CONTROLLERS_FILE={path}: the file is missing or empty")
        settings |= {"initial.controllers": text} if text else {}
    if _VOTERS not in settings and "initial.controllers" in settings:
        settings[_VOTERS] = re.sub(r"(:[0-9]+):[\w-]{22}", r"\1", settings.pop("initial.controllers"))


def translate_old_settings(
    settings: dict[str, str], environment: Mapping[str, str], read: Callable[[str], str]
) -> None:
    """Completes the voters and the listeners as those images do. Newer settings come first.

    :raises KafkaConfigurationError: a file that a variable names is missing
    """
    _translate_without_prefix(settings, environment)
    _translate_first_controllers(settings, read)
    if f"{_FOR_THE_HOST}://" in settings.get("listeners", "") + settings.get("advertised.listeners", ""):
        settings.setdefault(PROTOCOL_MAP, f"{_FOR_THE_HOST}:PLAINTEXT")
    if _VOTERS in settings and "," not in settings[_VOTERS]:  # for Java, these hosts are its own machine
        settings[_VOTERS] = re.sub(r"@(0\.0\.0\.0)?:", "@127.0.0.1:", settings[_VOTERS])
    has_other_names = any(_is_bitnamis(name) or name in _WITHOUT_PREFIX for name in environment)
    is_for_other_image = has_other_names or not settings.keys().isdisjoint(_OLD_NAMES)
    if "advertised.listeners" in settings or not is_for_other_image:
        return
    port = settings.get("port", "9092")
    if "listeners" not in settings:  # its clients expect the container's name at this port, not localhost
        settings["listeners"] = f"PLAINTEXT://{settings.pop('host.name', '')}:{settings.pop('port', port)}"
    if "advertised.host.name" in settings:
        host = settings.pop("advertised.host.name")
        settings["advertised.listeners"] = f"PLAINTEXT://{host}:{settings.pop('advertised.port', port)}"
