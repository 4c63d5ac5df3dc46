"""`kafka-configs`: the settings of topics, brokers and groups. Those of users and clients are in `client_configs`."""

import argparse
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from kio.schema.describe_configs.v4.request import DescribeConfigsRequest, DescribeConfigsResource
from kio.schema.describe_configs.v4.response import DescribeConfigsResponse, DescribeConfigsResult
from kio.schema.incremental_alter_configs.v1 import request as change
from kio.schema.incremental_alter_configs.v1.response import IncrementalAlterConfigsResponse
from kio.schema.list_config_resources.v1.request import ListConfigResourcesRequest
from kio.schema.list_config_resources.v1.response import ListConfigResourcesResponse
from kio.static.primitive import i8

from ....base.text_files import read_text
from ....kafka_client.connection import Connection, check, connect
from ....node.settings.node_config import parse_properties
from ....proto.errors import KafkaConfigurationError
from .options import add_connection_options, pairs, settings_from

type Entity = dict[str, str | None]
"""The name for each type. An empty name stands for the defaults, and None for all of the type."""

_RESOURCES: Final = {"topic": 2, "broker": 4, "broker-logger": 8, "client-metrics": 16, "group": 32}
_CLIENTS: Final = ("user", "client", "ip")
_TYPES: Final = {f"{kind.removesuffix('s')}s": kind for kind in (*_RESOURCES, *_CLIENTS)}
_SOURCES: Final = (
    *("UNKNOWN", "DYNAMIC_TOPIC_CONFIG", "DYNAMIC_BROKER_CONFIG", "DYNAMIC_DEFAULT_BROKER_CONFIG"),
    *("STATIC_BROKER_CONFIG", "DEFAULT_CONFIG", "DYNAMIC_BROKER_LOGGER_CONFIG", "DYNAMIC_CLIENT_METRICS_CONFIG"),
    "DYNAMIC_GROUP_CONFIG",
)
_SET = i8(0)
_DELETE = i8(1)
_OUTSIDE_OF_BRACKETS: Final = re.compile(r"(?:\[[^\]]*\]|[^,])+")


def main(parser: argparse.ArgumentParser, arguments: Sequence[str]) -> None:
    """Show and change settings, passwords and quotas."""
    _add_options(parser)
    given = parser.parse_args(arguments)
    entity = _entity(parser, given)
    changes = _changes(given)
    if given.alter and (None in entity.values() or not changes):
        parser.error("--alter needs --entity-name or --entity-default, and --add-config or --delete-config")
    if given.alter and given.zookeeper and not given.bootstrap_server and entity.keys() == {"user"}:
        from .storage import note_passwords

        if note_passwords(entity["user"] or "", changes):
            return
    with connect(settings_from(given)) as connection:
        if entity.keys() <= set(_CLIENTS):
            from . import client_configs

            if given.alter:
                client_configs.alter(connection, entity, changes)
            else:
                client_configs.describe(connection, entity)
            return
        ((kind, name),) = entity.items()
        for entity_name in _all_names(connection, kind) if name is None else [name]:
            if given.alter:
                _alter(connection, kind, entity_name, changes)
            else:
                _describe(connection, kind, entity_name, everything=given.all)


def changed_settings(connection: Connection, topics: Sequence[str]) -> dict[str, str]:
    """Returns each topic's settings that differ from their defaults, as `a=1,b=2`."""
    return {
        result.resource_name: ",".join(
            f"{entry.name}={entry.value}"
            for entry in result.configs
            if _SOURCES[entry.config_source] != "DEFAULT_CONFIG"
        )
        for result in _read(connection, "topic", topics)
    }


def _add_options(parser: argparse.ArgumentParser) -> None:
    add_connection_options(parser)
    actions = parser.add_mutually_exclusive_group(required=True)
    actions.add_argument("--alter", action="store_true")
    actions.add_argument("--describe", action="store_true")
    parser.add_argument("--all", action="store_true", help="also the settings that nobody has changed")
    parser.add_argument("--entity-type", action="append", default=[], choices=_TYPES)
    parser.add_argument("--entity-name", action="append", default=[], dest="names")
    parser.add_argument("--entity-default", action="append_const", const="", dest="names")
    for kind in _TYPES.values():
        parser.add_argument(f"--{kind}", dest=kind, metavar="NAME")
    for kind in ("broker", *_CLIENTS):
        parser.add_argument(f"--{kind}-defaults", action="store_const", const="", dest=kind)
    parser.add_argument("--add-config", action="append", default=[], metavar="KEY=VALUE,KEY=[A,B]")
    parser.add_argument("--add-config-file", type=Path, metavar="FILE")
    parser.add_argument("--delete-config", action="append", default=[], metavar="KEY,...")


def _entity(parser: argparse.ArgumentParser, given: argparse.Namespace) -> Entity:
    names = iter(given.names)
    entity: Entity = {_TYPES[kind]: next(names, None) for kind in given.entity_type}
    entity |= {kind: getattr(given, kind) for kind in _TYPES.values() if getattr(given, kind) is not None}
    if list(names) or not (len(entity) == 1 or entity.keys() == {"user", "client"}):
        parser.error("name one --entity-type, or users and clients, and at most one name for each")
    return entity


def _changes(given: argparse.Namespace) -> dict[str, str | None]:
    """Returns the new value of each key; None removes it."""
    added = pairs(part for text in given.add_config for part in _OUTSIDE_OF_BRACKETS.findall(text))
    return {
        **(
            parse_properties(read_text(given.add_config_file, KafkaConfigurationError)) if given.add_config_file else {}
        ),
        **{key: value.strip().removeprefix("[").removesuffix("]") for key, value in added.items()},
        **{key.strip(): None for text in given.delete_config for key in text.split(",")},
    }


def _all_names(connection: Connection, kind: str) -> list[str]:
    if kind == "topic":  # this needs fewer permissions
        return sorted(str(topic.name) for topic in connection.metadata(every_topic=True).topics)
    request = ListConfigResourcesRequest(resource_types=(i8(_RESOURCES[kind]),))
    response = connection.call(request, ListConfigResourcesResponse)
    check(response)
    return sorted(resource.resource_name for resource in response.config_resources) + ([""] if kind == "broker" else [])


@contextmanager
def _connection_for(connection: Connection, kind: str, name: str) -> Iterator[Connection]:
    """Yields a connection to a broker that knows this resource. Each broker knows only its own settings."""
    if kind.startswith("broker") and name.isdecimal():
        with connection.to_broker(int(name)) as own:
            yield own
    else:
        yield connection


def _alter(connection: Connection, kind: str, name: str, changes: Mapping[str, str | None]) -> None:
    configs = tuple(
        change.AlterableConfig(name=key, config_operation=_DELETE if value is None else _SET, value=value)
        for key, value in changes.items()
    )
    resource = change.AlterConfigsResource(resource_type=i8(_RESOURCES[kind]), resource_name=name, configs=configs)
    request = change.IncrementalAlterConfigsRequest(resources=(resource,), validate_only=False)
    with _connection_for(connection, kind, name) as asked:
        check(asked.call(request, IncrementalAlterConfigsResponse).responses[0], name)
    what = f"config for {kind} {name}" if name else f"default config for {kind}s in the cluster"
    print(f"Completed updating {what}.")


def _describe(connection: Connection, kind: str, name: str, *, everything: bool) -> None:
    with _connection_for(connection, kind, name) as asked:
        (result,) = _read(asked, kind, [name])
    which = "All" if everything else "Dynamic"
    print(f"{which} configs for {kind} {name} are:" if name else f"Default configs for {kind}s in the cluster are:")
    own_source = f"DYNAMIC_{'' if name else 'DEFAULT_'}{kind.upper().replace('-', '_')}_CONFIG"
    for entry in sorted(result.configs, key=lambda entry: entry.name):
        if everything or _SOURCES[entry.config_source] == own_source:
            synonyms = ", ".join(
                f"{_SOURCES[synonym.source]}:{synonym.name}={synonym.value}" for synonym in entry.synonyms
            )
            value = "null" if entry.value is None else entry.value
            sensitive = str(entry.is_sensitive).lower()
            print(f"  {entry.name}={value} sensitive={sensitive} synonyms={{{synonyms}}}")


def _read(connection: Connection, kind: str, names: Sequence[str]) -> Sequence[DescribeConfigsResult]:
    resources = tuple(
        DescribeConfigsResource(resource_type=i8(_RESOURCES[kind]), resource_name=name, configuration_keys=None)
        for name in names
    )
    request = DescribeConfigsRequest(resources=resources, include_synonyms=True)
    results = connection.call(request, DescribeConfigsResponse).results
    for result in results:
        check(result, result.resource_name)
    return results
