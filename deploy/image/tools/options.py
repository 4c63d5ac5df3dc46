"""The command-line options that several tools share."""

import argparse
from collections.abc import Iterable, Mapping
from pathlib import Path

from ....kafka_client.client_settings import ClientSettings, read_properties
from ....node.settings.node_config import parse_properties
from ....proto.errors import KafkaConfigurationError


def add_connection_options(parser: argparse.ArgumentParser, *file_options: str) -> None:
    """Adds the options that `settings_from` reads. `file_options` are older names for --command-config."""
    parser.add_argument("--bootstrap-server", "--broker-list", metavar="HOST:PORT,...", help="for Kafka clients")
    parser.add_argument("--command-config", *file_options, type=Path, metavar="FILE", help="properties of the client")
    parser.add_argument("--zookeeper", help=argparse.SUPPRESS)


def settings_from(options: argparse.Namespace, overrides: Mapping[str, str] | None = None) -> ClientSettings:
    """Reads the client's settings from a tool's options. `overrides` take precedence over the properties file.

    :raises KafkaConfigurationError, OSError: the options cannot be used
    """
    properties = read_properties(options.command_config)
    properties |= overrides or {}
    servers = options.bootstrap_server or properties.get("bootstrap.servers")
    if not servers and options.zookeeper:
        servers = _own_node()
    if not servers:
        reason = ", because Klamm has no ZooKeeper" if options.zookeeper else ""
        raise KafkaConfigurationError(f"name a broker with --bootstrap-server HOST:PORT{reason}")
    return ClientSettings.at(servers, properties)


def pairs(texts: Iterable[str]) -> dict[str, str]:
    """Reads KEY=VALUE texts.

    :raises KafkaConfigurationError: one has another form
    """
    values = {}
    for text in texts:
        key, equals, value = text.partition("=")
        if not equals:  # the text may be a part of a password
            raise KafkaConfigurationError("each property or setting must have the form KEY=VALUE")
        values[key.strip()] = value
    return values


def _own_node() -> str | None:
    """Returns the address of this container's broker, which gets the commands that a script sends to ZooKeeper."""
    from .. import run_folder  # these take long, and few scripts need them
    from ..environment import open_listener

    return open_listener(parse_properties(run_folder.read(run_folder.NODE_FILE)))
