"""`klamm quotas ...`: limits for users, client ids and addresses."""

import shlex
from collections.abc import Sequence
from enum import StrEnum
from typing import TYPE_CHECKING, Annotated

import typer

from ..base.spelling import did_you_mean
from ..operations.quotas import Entity, entity_text, matching_quotas, parse_limit, quota_rows
from .commands import command_group
from .terminal.output import (
    BootstrapServers,
    Json,
    Yes,
    client_errors,
    cluster_at,
    confirm,
    connected_admin,
    fail,
    parse_pairs,
    print_json,
    print_table,
    say,
)

if TYPE_CHECKING:
    from ..client.admin.security import ClientQuota

commands = command_group()


class EntityType(StrEnum):
    """What a quota can be for, with Kafka's names."""

    USER = "user"
    CLIENT_ID = "client-id"
    IP = "ip"


# These are lists so that a repeated option is refused. Otherwise the last value would silently win.
Users = Annotated[list[str] | None, typer.Option("--user", metavar="NAME", help="A user, without User: before it.")]
ClientIds = Annotated[list[str] | None, typer.Option("--client-id", metavar="ID", help="The client.id of clients.")]
Addresses = Annotated[list[str] | None, typer.Option("--ip", metavar="ADDRESS", help="An IP address.")]
Defaults = Annotated[
    list[EntityType] | None,
    typer.Option("--default", help="Each one of this type that has no such limit of its own. Can be repeated."),
]


@commands.command("list")
@client_errors()
def list_quotas(
    user: Users = None,
    client_id: ClientIds = None,
    ip: Addresses = None,
    default: Defaults = None,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Show quotas, by default all."""
    parts = _entity(user, client_id, ip, default)
    with connected_admin(bootstrap_servers) as admin:
        quotas = matching_quotas(admin.describe_client_quotas(), parts)
    if quotas or as_json:
        _print(quotas, as_json)
    elif parts:
        say(f"There are no quotas for {entity_text(parts)}. A default may apply: klamm quotas list")
    else:
        say("There are no quotas. To set one: klamm quotas set --user NAME producer_byte_rate=10MB")


@commands.command("set")
@client_errors()
def set_quotas(
    limits: Annotated[list[str], typer.Argument(metavar="QUOTA=VALUE...", help="Such as producer_byte_rate=10MB.")],
    user: Users = None,
    client_id: ClientIds = None,
    ip: Addresses = None,
    default: Defaults = None,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Set quotas, and keep the others.

    A user, a client id, or both together can have producer_byte_rate, consumer_byte_rate, request_percentage and
    controller_mutation_rate. An address can have connection_creation_rate.
    """
    from ..client.admin.security import ClientQuota

    entity = _required(_entity(user, client_id, ip, default))
    if (name := entity.get(EntityType.USER) or "").startswith("User:"):  # as in ACLs; here it would match nobody
        option = shlex.join(["--user", name.removeprefix("User:")])
        raise typer.BadParameter(f"quotas name users without User:, so write {option}")
    pairs = parse_pairs(limits, "QUOTA=VALUE")
    quota = ClientQuota(entity, {key: parse_limit(key, text) for key, text in pairs})
    if len(quota.limits) < len(pairs):
        raise typer.BadParameter("name each quota once")
    with connected_admin(bootstrap_servers) as admin:
        admin.alter_client_quotas([quota])
    if not as_json:
        say(f"Set on {cluster_at(bootstrap_servers)}:")
    _print([quota], as_json)


@commands.command("delete")
@client_errors()
def delete_quotas(
    keys: Annotated[
        list[str] | None, typer.Argument(metavar="[QUOTA]...", help="Such as producer_byte_rate. Default: all.")
    ] = None,
    user: Users = None,
    client_id: ClientIds = None,
    ip: Addresses = None,
    default: Defaults = None,
    yes: Yes = False,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Delete quotas.

    --user alone does not delete the quotas that this user has together with a client id.
    """
    entity = _required(_entity(user, client_id, ip, default))
    with connected_admin(bootstrap_servers) as admin:
        quota = _meant(admin.describe_client_quotas(), entity, keys)
        confirm(f"Delete {', '.join(sorted(quota.limits))} of {entity_text(entity)}", bootstrap_servers, yes=yes)
        admin.alter_client_quotas([quota._replace(limits=dict.fromkeys(quota.limits))])
    if not as_json:
        say(f"Deleted on {cluster_at(bootstrap_servers)}:")
    _print([quota], as_json)


def _entity(
    users: list[str] | None,
    client_ids: list[str] | None,
    addresses: list[str] | None,
    defaults: list[EntityType] | None,
) -> Entity:
    entity: dict[str, str | None] = {}
    for kind, given in zip(EntityType, (users, client_ids, addresses), strict=True):
        names: list[str | None] = [*(given or ()), *([None] if kind in (defaults or ()) else ())]
        if len(names) > 1:
            raise typer.BadParameter(f"use either one --{kind} or --default {kind}")
        if names:
            entity[kind.value] = names[0]
    return entity


def _required(entity: Entity) -> Entity:
    if not entity:
        raise typer.BadParameter("name whom the quotas are for: use --user, --client-id, --ip or --default")
    return entity


def _meant(quotas: Sequence[ClientQuota], entity: Entity, keys: list[str] | None) -> ClientQuota:
    """Returns the limits to delete. Ends the command if one of them is not set."""
    matching = [quota for quota in quotas if quota.entity == entity]
    if not matching:
        fail(f"{entity_text(entity)} has no quotas. To see all: klamm quotas list")
    limits = matching[0].limits
    for key in keys or ():
        if key not in limits:
            fail(f"{entity_text(entity)} has no quota {key!r}{did_you_mean(key, limits)}")
    return matching[0]._replace(limits={key: limits[key] for key in keys or limits})


def _print(quotas: Sequence[ClientQuota], as_json: bool) -> None:
    if as_json:
        print_json([quota._asdict() for quota in quotas])
    else:
        print_table(("for", "quota", "limit"), quota_rows(quotas))
