"""`klamm configs ...`: settings that change while the cluster runs, apart from those of single topics."""

from pathlib import Path
from typing import Annotated, Final, NamedTuple

import typer

from ..base.units import shown_value
from ..client.structs import ConfigEntry, ConfigResource, ConfigResourceType
from ..operations.retention import held_back
from .arguments import plain_settings
from .commands import command_group
from .retention import confirm_retention
from .terminal.output import (
    BootstrapServers,
    Json,
    Yes,
    client_errors,
    connected_admin,
    parse_pairs,
    print_json,
    print_table,
    say,
)

commands = command_group()

Broker = Annotated[int | None, typer.Option("--broker", metavar="ID", help="The settings of one broker.")]
Group = Annotated[str | None, typer.Option("--group", metavar="GROUP", help="The settings of one group.")]
Loggers = Annotated[int | None, typer.Option("--loggers", metavar="ID", help="The log levels of one broker.")]


class _Target(NamedTuple):
    resource_type: ConfigResourceType
    name: str
    source: str  # of the values that are set on it
    words: str


_CLUSTER: Final = _Target(ConfigResourceType.BROKER, "", "CLUSTER", "the cluster-wide defaults")


def _target(broker: int | None, group: str | None, loggers: int | None) -> _Target:
    named = [
        _Target(resource_type, str(name), source, words)
        for resource_type, name, source, words in (
            (ConfigResourceType.BROKER, broker, "BROKER", f"the settings of broker {broker}"),
            (ConfigResourceType.GROUP, group, "GROUP", f"the settings of the group {group}"),
            (ConfigResourceType.BROKER_LOGGER, loggers, "LOGGER", f"the log levels of broker {loggers}"),
        )
        if name is not None
    ]
    if len(named) > 1:
        raise typer.BadParameter("use only one of --broker, --group and --loggers")
    return named[0] if named else _CLUSTER


@commands.command("describe")
@client_errors()
def describe_configs(
    everything: Annotated[bool, typer.Option("--all", help="Also show settings that have not been changed.")] = False,
    broker: Broker = None,
    group: Group = None,
    loggers: Loggers = None,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Show what was changed for the cluster, a broker or a group."""
    target = _target(broker, group, loggers)
    resource = ConfigResource(target.resource_type, target.name)
    with connected_admin(bootstrap_servers) as admin:
        described = admin.describe_configs([resource])[resource]
    entries = [entry for entry in described if everything or (held_back(entry) or entry).source == target.source]
    if as_json:
        print_json({entry.name: None if entry.is_sensitive else entry.value for entry in entries})
    elif not entries and target is _CLUSTER:
        say("No cluster-wide default has been changed. To change one: klamm configs alter SETTING=VALUE")
    elif not entries:
        say(f"Nothing is set in {target.words}. To see what applies, add --all.")
    elif target is _CLUSTER:
        print_table(("broker setting", "cluster-wide default"), [(entry.name, _shown(entry)) for entry in entries])
    elif loggers is not None:
        print_table(("logger", "level"), [(entry.name, entry.value) for entry in entries])
    else:
        rows = [(entry.name, _shown(entry), (held_back(entry) or entry).source.lower()) for entry in entries]
        print_table(("setting", "value", "from"), rows)


def _shown(entry: ConfigEntry) -> str | None:
    if own := held_back(entry):
        return f"{_shown(own)}, held back by other brokers at {shown_value(entry.name, entry.value)}"
    return "(hidden)" if entry.is_sensitive else shown_value(entry.name, entry.value)


@commands.command("alter")
@client_errors()
def alter_configs(
    settings: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="SETTING=VALUE",
            help="Such as log.retention.ms=1h or log.retention.bytes=1GB; with --loggers, root=DEBUG.",
        ),
    ] = None,
    delete_config: Annotated[
        list[str] | None,
        typer.Option("--delete-config", metavar="SETTING", help="Go back to the default. Can be repeated."),
    ] = None,
    file: Annotated[
        Path | None,
        typer.Option("--from-file", metavar="FILE", help="Read settings from a properties file. Use it for passwords."),
    ] = None,
    broker: Broker = None,
    group: Group = None,
    loggers: Loggers = None,
    yes: Yes = False,
    bootstrap_servers: BootstrapServers = None,
) -> None:
    """Change settings of the cluster, a broker or a group. They apply at once.

    Cluster-wide defaults have the names of broker settings, and count for every broker and topic that has no value of
    its own. To change a single topic, use `klamm topics alter`.
    """
    target = _target(broker, group, loggers)
    pairs = [*({} if file is None else _read_settings(file)).items(), *parse_pairs(settings or [], "SETTING=VALUE")]
    changes: dict[str, str | None] = {**plain_settings(pairs, "SETTING=VALUE"), **dict.fromkeys(delete_config or [])}
    if not changes:
        raise typer.BadParameter("nothing to change; name a SETTING=VALUE, or use --delete-config")
    with connected_admin(bootstrap_servers) as admin:
        change = ConfigResource(target.resource_type, target.name, changes)
        confirm_retention(admin, change, bootstrap_servers, yes=yes)
        admin.alter_configs([change])
    say(f"Changed {target.words}.")


def _read_settings(file: Path) -> dict[str, str]:
    from ..kafka_client.client_settings import read_properties  # here, because it would slow down every command

    try:
        return read_properties(file)
    except OSError as error:
        raise typer.BadParameter(f"{file}: {error.strerror}") from None


@commands.command("list")
@client_errors()
def list_configured(bootstrap_servers: BootstrapServers = None, as_json: Json = False) -> None:
    """List the groups that have settings of their own."""
    with connected_admin(bootstrap_servers) as admin:
        resources = admin.list_config_resources([ConfigResourceType.GROUP])
    rows = [(resource.resource_type.name.lower(), resource.name) for resource in resources]
    if as_json:
        print_json([{"type": kind, "name": name} for kind, name in rows])
    elif rows:
        print_table(("type", "name"), rows)
    else:
        say("No group has settings of its own.")
