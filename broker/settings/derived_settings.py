"""Describes the settings of Apache Kafka that a broker honours without declaring them. Pure.

Some are translated when the file is read (node/settings/kafka_properties.py), and others belong to the controllers.
Each is described with the value in force, in Kafka's terms. All are read-only, and none has a dynamic source, so tools
that copy dynamic settings leave them alone.
"""

from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from ...cluster.image import MetadataImage
from ...node.settings.cluster_wide import LEADER_BALANCE_KEYS
from ...node.settings.kafka_names import SECURITY_PROTOCOLS, TIMES
from ...proto.identifiers import NODES_LISTENER
from .described_config import ConfigSource, ConfigSynonym, DescribedConfig, described_by

_INT_MAX: Final = 2**31 - 1
_PLAINTEXT: Final = "PLAINTEXT"


class _AsWritten(NamedTuple):
    """A setting whose value in force is the one in the file."""

    type: str
    default: str | None
    documentation: str


_AS_WRITTEN: Final = {
    "config.providers": _AsWritten("list", "", "The providers that fill in the placeholders in the file."),
    "controller.listener.names": _AsWritten("list", "CONTROLLER", "The file's name for the controllers' listener."),
    "controller.quorum.voters": _AsWritten("list", "", "The controllers that the file names, as id@host:port."),
    "inter.broker.listener.name": _AsWritten(
        "string", None, "The listener in the file whose host and protection also apply to calls between brokers."
    ),
    "metadata.log.dir": _AsWritten(
        "string", None, "The directory of the metadata log, if the node is also a controller."
    ),
    "process.roles": _AsWritten("list", "broker", "The roles of the node."),
    "sasl.mechanism.controller.protocol": _AsWritten(
        "string", "PLAIN", "The mechanism whose JAAS entry has the password for calls to controllers."
    ),
    "sasl.mechanism.inter.broker.protocol": _AsWritten(
        "string", "PLAIN", "The mechanism whose JAAS entry has the password for calls to brokers."
    ),
    "security.inter.broker.protocol": _AsWritten("string", _PLAINTEXT, "How calls between brokers are protected."),
    "ssl.endpoint.identification.algorithm": _AsWritten(
        "string", "https", "If it is empty, nodes do not look for host names in each other's certificates."
    ),
}


def derived_configs(declared: Mapping[str, str | None], written: Mapping[str, str]) -> Iterator[DescribedConfig]:
    """Describes the settings that follow from a broker's file.

    :param declared: the values in force of the settings that the broker declares
    :param written: the lines that translation has used up, under Kafka's names
    """

    def described(name: str, value: str | None, type_name: str, documentation: str) -> DescribedConfig:
        return _read_only(name, value, type_name, documentation, is_given=name in written)

    for name, setting in _AS_WRITTEN.items():
        yield described(name, written.get(name, setting.default), setting.type, setting.documentation)
    yield described("broker.id", declared["node.id"], "int", "The older name of node.id.")
    yield described("log.dir", declared["log.dirs"], "list", "Another name for log.dirs.")
    for precise_name, others in TIMES:
        for name, unit_ms in others:
            if unit_ms == 1:
                yield described(name, declared[precise_name], "long", f"Another name for {precise_name}.")
            else:
                value = _in_units(declared[precise_name], unit_ms)
                yield described(name, value, "int", f"{precise_name} in a larger unit, rounded down.")


def controller_configs(
    image: MetadataImage, session_timeout_ms: int, written: Mapping[str, str]
) -> Iterator[DescribedConfig]:
    """Describes the settings of the active controller that Kafka's brokers describe.

    :param session_timeout_ms: as the controller has told this broker; 0 if it has not answered yet
    """
    published = image.file_settings()
    for key in LEADER_BALANCE_KEYS:
        value = published.get(key.name, str(key.default).lower())
        type_name = "boolean" if isinstance(key.default, bool) else "long"
        yield _read_only(key.name, value, type_name, key.documentation, is_given=key.name in published)
    name = "broker.session.timeout.ms"
    documentation = "The active controller fences a broker that sends no heartbeat for this long."
    timeout = str(session_timeout_ms) if session_timeout_ms else None
    yield _read_only(name, timeout, "int", documentation, is_given=timeout == written.get(name, ""))


def protocol_map(listeners: str, *maps: str) -> str:
    """Returns the pairs NAME:PROTOCOL of these maps, with a pair added for each listener that goes by its default."""
    pairs = (pair.upper().partition(":") for text in maps for pair in text.split(",") if pair.strip())
    protocols = {name.strip(): protocol.strip() for name, _, protocol in pairs}
    for listener in listeners.split(","):
        name = listener.partition("://")[0].strip().upper()
        if name != NODES_LISTENER:  # its protection has other settings
            protocols.setdefault(name, name if name in SECURITY_PROTOCOLS else _PLAINTEXT)
    return ",".join(f"{name}:{protocol}" for name, protocol in protocols.items())


def _read_only(name: str, value: str | None, type_name: str, documentation: str, *, is_given: bool) -> DescribedConfig:
    source = ConfigSource.STATIC if is_given else ConfigSource.DEFAULT
    return described_by(name, [ConfigSynonym(name, value, source)], type_name, documentation, read_only=True)


def _in_units(milliseconds: str | None, unit_ms: int) -> str | None:
    """Rounds down, so that the result never promises a longer retention. -1, which means no limit, stays -1."""
    return None if milliseconds is None else str(min(int(milliseconds) // unit_ms, _INT_MAX))
