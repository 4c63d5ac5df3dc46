"""The options of `klamm acls ...`, which are those of `kafka-acls`. `acls.py` implements the commands."""

from __future__ import annotations

from typing import Annotated

import typer

from ..terminal.output import BootstrapServers, Json, client_errors
from .commands import Commands

acls_app = typer.Typer(help="Manage ACLs, which say who may do what.", no_args_is_help=True, cls=Commands)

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
        help="literal: the names are whole names. prefixed: they are the beginnings of names. To list and remove also "
        "any (literal or prefixed) and match (all that apply to a resource with this name).",
    ),
]
AllowPrincipals = Annotated[
    Names, typer.Option("--allow-principal", metavar="User:NAME", help="Who may do it; User:* is everybody.")
]
DenyPrincipals = Annotated[
    Names,
    typer.Option("--deny-principal", metavar="User:NAME", help="Who may not do it, even if another ACL allows it."),
]
AllowHosts = Annotated[Names, typer.Option("--allow-host", help="An address from which it is allowed. Default: all.")]
DenyHosts = Annotated[Names, typer.Option("--deny-host", help="An address from which it is denied. Default: all.")]
Operations = Annotated[
    Names, typer.Option("--operation", help="Read, Write, Create, Describe, ... Can be repeated. Default: All.")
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


@acls_app.command("list")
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
    from . import acls as cli_acls

    resources = cli_acls.resources(topic, group, cluster, transactional_id)
    pattern_type = cli_acls.parse_pattern_type(pattern)
    with client_errors():
        cli_acls.list_all(bootstrap_servers, resources, pattern_type, principal or [], as_json)


@acls_app.command("add")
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

    For example: klamm acls add --allow-principal User:shop --producer --topic orders
    """
    from . import acls as cli_acls

    resources = cli_acls.resources(topic, group, cluster or idempotent, transactional_id)
    entries = cli_acls.entries(
        resources,
        cli_acls.parse_pattern_type(pattern),
        cli_acls.Grant(allow_principal or [], allow_host or [], deny_principal or [], deny_host or []),
        cli_acls.parse_role(resources, operation or [], producer, consumer, idempotent),
    )
    if not entries:
        raise typer.BadParameter("say who: use --allow-principal or --deny-principal")
    with client_errors():
        cli_acls.add(bootstrap_servers, entries, as_json)


@acls_app.command("remove")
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
    force: Annotated[bool, typer.Option("--force", help="Do not ask for confirmation.")] = False,
    bootstrap_servers: BootstrapServers = None,
    as_json: Json = False,
) -> None:
    """Remove ACLs. Without a principal: all ACLs of the resources."""
    from . import acls as cli_acls

    pattern_type = cli_acls.parse_pattern_type(pattern)
    resources = cli_acls.resources(topic, group, cluster or idempotent, transactional_id)
    entries = cli_acls.entries(
        resources,
        pattern_type,
        cli_acls.Grant(allow_principal or [], allow_host or [], deny_principal or [], deny_host or []),
        cli_acls.parse_role(resources, operation or [], producer, consumer, idempotent),
    )
    if not entries and (operation or producer or consumer or allow_host or deny_host):
        raise typer.BadParameter("say whose ACLs: use --allow-principal or --deny-principal")
    with client_errors():
        cli_acls.remove(bootstrap_servers, cli_acls.filters(resources, pattern_type, entries), force, as_json)
