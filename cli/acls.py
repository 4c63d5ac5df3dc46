"""`klamm acls ...`, whose options are those of `kafka-acls`."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Annotated

import typer

from ..operations.acl_options import (
    AclOptionError,
    Grant,
    check_new,
    entries,
    filters,
    parse_pattern_type,
    parse_role,
    resources,
)
from ..proto.access_control import (
    AccessControlEntry,
    AccessControlFilter,
)
from .commands import command_group
from .terminal.output import (
    BootstrapServers,
    Json,
    client_errors,
    cluster_at,
    confirm,
    connected_admin,
    fail,
    is_interactive,
    print_json,
    print_table,
    say,
)

commands = command_group()

Names = list[str] | None
Topics = Annotated[Names, typer.Option("--topic", help="A topic, or '*' for all. Can be repeated.")]
Groups = Annotated[Names, typer.Option("--group", help="A consumer group, or '*' for all. Can be repeated.")]
Cluster = Annotated[bool, typer.Option("--cluster", help="The cluster itself: its settings, brokers and ACLs.")]
TransactionalIds = Annotated[
    Names, typer.Option("--transactional-id", help="A transactional id, or '*' for all. Can be repeated.")
]
PatternName = Annotated[
    str,
    typer.Option(
        "--resource-pattern-type",
        help="literal: the names match exactly. prefixed: they are prefixes. List and remove also accept any "
        "(literal or prefixed) and match (all that apply to a resource with this name).",
    ),
]
AllowPrincipals = Annotated[
    Names, typer.Option("--allow-principal", metavar="User:NAME", help="Who may do it; User:* is everybody.")
]
DenyPrincipals = Annotated[
    Names,
    typer.Option("--deny-principal", metavar="User:NAME", help="Who may not do it, even if another ACL allows it."),
]
AllowHosts = Annotated[
    Names, typer.Option("--allow-host", help="An address or network from which it is allowed. Default: all.")
]
DenyHosts = Annotated[
    Names, typer.Option("--deny-host", help="An address or network from which it is denied. Default: all.")
]
Operations = Annotated[
    Names, typer.Option("--operation", help="Read, Write, Create, Describe, ... or All. Can be repeated.")
]
IsProducer = Annotated[
    bool,
    typer.Option("--producer", help="What a producer needs: Write, Describe and Create on --topic."),
]
IsConsumer = Annotated[
    bool, typer.Option("--consumer", help="What a consumer needs: Read and Describe on --topic, and Read on --group.")
]
IsIdempotent = Annotated[
    bool, typer.Option("--idempotent", help="With --producer: also IdempotentWrite on the cluster.")
]


@contextmanager
def _usage_errors() -> Iterator[None]:
    try:
        yield
    except AclOptionError as error:
        raise typer.BadParameter(str(error)) from None


@commands.command("list")
@client_errors()
@_usage_errors()
def list_acls(
    topic: Topics = None,
    group: Groups = None,
    cluster: Cluster = False,
    transactional_id: TransactionalIds = None,
    pattern: PatternName = "literal",
    principal: Annotated[
        Names, typer.Option("--principal", metavar="User:NAME", help="Only ACLs for this principal. Can be repeated.")
    ] = None,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Show ACLs, by default all."""
    chosen = resources(topic, group, cluster, transactional_id)
    pattern_type = parse_pattern_type(pattern)
    acls: dict[AccessControlEntry, None] = {}
    with connected_admin(bootstrap_servers) as admin:
        for wanted in filters(chosen, pattern_type, ()) or [AccessControlFilter()]:
            acls |= dict.fromkeys(admin.describe_acls(wanted))
    _print([entry for entry in acls if not principal or entry.principal in principal], as_json)


@commands.command("add")
@client_errors()
@_usage_errors()
def add_acls(
    topic: Topics = None,
    group: Groups = None,
    cluster: Cluster = False,
    transactional_id: TransactionalIds = None,
    pattern: PatternName = "literal",
    allow_principal: AllowPrincipals = None,
    deny_principal: DenyPrincipals = None,
    allow_host: AllowHosts = None,
    deny_host: DenyHosts = None,
    operation: Operations = None,
    producer: IsProducer = False,
    consumer: IsConsumer = False,
    idempotent: IsIdempotent = False,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Allow or deny something.

    An allow needs --operation, --producer or --consumer. Without them, a deny is for all operations.
    """
    chosen = resources(topic, group, cluster or idempotent, transactional_id)
    new = entries(
        chosen,
        parse_pattern_type(pattern),
        Grant(allow_principal or [], allow_host or [], deny_principal or [], deny_host or []),
        parse_role(chosen, operation or [], producer, consumer, idempotent),
    )
    if not new:
        raise typer.BadParameter("no principal was given; use --allow-principal or --deny-principal")
    check_new(new)
    if allow_principal and not (operation or producer or consumer):
        raise typer.BadParameter(
            "say what to allow: use --producer, --consumer or --operation; `--operation All` allows everything"
        )
    with connected_admin(bootstrap_servers) as admin:
        admin.create_acls(new)
    _print(new, as_json)


@commands.command("remove")
@client_errors()
@_usage_errors()
def remove_acls(
    topic: Topics = None,
    group: Groups = None,
    cluster: Cluster = False,
    transactional_id: TransactionalIds = None,
    pattern: PatternName = "literal",
    allow_principal: AllowPrincipals = None,
    deny_principal: DenyPrincipals = None,
    allow_host: AllowHosts = None,
    deny_host: DenyHosts = None,
    operation: Operations = None,
    producer: IsProducer = False,
    consumer: IsConsumer = False,
    idempotent: IsIdempotent = False,
    force: Annotated[bool, typer.Option("--yes", "-y", "--force", help="Do not ask for confirmation.")] = False,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Remove ACLs. Without a principal: all ACLs of the resources."""
    pattern_type = parse_pattern_type(pattern)
    chosen = resources(topic, group, cluster or idempotent, transactional_id)
    named = entries(
        chosen,
        pattern_type,
        Grant(allow_principal or [], allow_host or [], deny_principal or [], deny_host or []),
        parse_role(chosen, operation or [], producer, consumer, idempotent),
    )
    if not named and (operation or producer or consumer or allow_host or deny_host):
        raise typer.BadParameter("no principal was given; use --allow-principal or --deny-principal")
    wanted = filters(chosen, pattern_type, named)
    with connected_admin(bootstrap_servers) as admin:
        meant = list(dict.fromkeys(entry for acl_filter in wanted for entry in admin.describe_acls(acl_filter)))
        if meant and not force and not is_interactive():
            fail(f"this removes {len(meant)} ACLs on {cluster_at(bootstrap_servers)}; confirm with --yes or --force")
        if meant:
            confirm(f"Remove these {len(meant)} ACLs", bootstrap_servers, yes=force, details=meant)
        removed = admin.delete_acls(wanted) if meant else []
    if removed and not as_json:
        say(f"Removed on {cluster_at(bootstrap_servers)}:")
    _print(removed, as_json)


def _print(acls: Sequence[AccessControlEntry], as_json: bool) -> None:
    rows = sorted(
        (
            entry.resource_type.name.lower().replace("_", " "),
            entry.name,
            entry.pattern_type.name.lower(),
            entry.principal,
            entry.permission.name.lower(),
            entry.operation.label,
            entry.host,
        )
        for entry in acls
    )
    columns = ("resource", "name", "pattern", "principal", "permission", "operation", "host")
    if as_json:
        print_json([dict(zip(columns, row, strict=True)) for row in rows])
    elif rows:
        print_table(columns, rows)
    else:
        print("There are no such ACLs.")
