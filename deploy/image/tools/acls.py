"""`kafka-acls`. What its options mean is shared with `klamm acls`."""

import argparse
import sys
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from kio.schema.create_acls.v2.request import AclCreation, CreateAclsRequest
from kio.schema.create_acls.v2.response import CreateAclsResponse
from kio.schema.delete_acls.v2.request import DeleteAclsFilter, DeleteAclsRequest
from kio.schema.delete_acls.v2.response import DeleteAclsResponse
from kio.schema.describe_acls.v2.request import DescribeAclsRequest
from kio.schema.describe_acls.v2.response import DescribeAclsResponse
from kio.static.primitive import i8

from ....base.escaping import printable
from ....kafka_client.connection import Connection, check, connect
from ....operations.acl_options import (
    AclOptionError,
    Grant,
    Resource,
    check_new,
    entries,
    filters,
    parse_pattern_type,
    parse_role,
)
from ....operations.acl_options import resources as named_resources
from ....proto.access_control import (
    AccessControlEntry,
    AccessControlFilter,
    Operation,
    PatternType,
    Permission,
    ResourceType,
)
from ....proto.errors import KafkaError
from .options import add_connection_options, settings_from

_LISTS = (
    *("topic", "group", "transactional-id", "operation", "principal"),
    *("allow-principal", "deny-principal", "allow-host", "deny-host"),
)


def main(parser: argparse.ArgumentParser, arguments: Sequence[str]) -> None:
    """Add, list and remove ACLs."""
    add_connection_options(parser)
    actions = parser.add_mutually_exclusive_group(required=True)
    for action in (_add, _list, _remove):
        actions.add_argument(action.__name__.replace("_", "--"), action="store_const", const=action, dest="action")
    for name in _LISTS:
        parser.add_argument(f"--{name}", action="append", default=[], help="can be repeated")
    for flag in ("producer", "consumer", "idempotent", "force"):
        parser.add_argument(f"--{flag}", action="store_true")
    parser.add_argument("--cluster", nargs="?", const=True, default=False, metavar="kafka-cluster")
    parser.add_argument("--resource-pattern-type", default="literal")
    given = parser.parse_args(arguments)
    chosen = named_resources(given.topic, given.group, bool(given.cluster or given.idempotent), given.transactional_id)
    try:
        given.action(given, chosen, parse_pattern_type(given.resource_pattern_type))
    except AclOptionError as error:
        parser.error(str(error))


def _add(given: argparse.Namespace, chosen: Sequence[Resource], pattern_type: PatternType) -> None:
    new = _named(given, chosen, pattern_type)
    if not new:
        raise AclOptionError("no principal was given; use --allow-principal or --deny-principal")
    # Existing scripts have such lines, and Kafka accepts them. A permission that never applies weakens nothing.
    idle = [entry for entry in new if entry.permission is Permission.ALLOW and entry.mistake()]
    for mistake in dict.fromkeys(entry.mistake() for entry in idle):
        print(f"This allows nothing: {mistake}", file=sys.stderr)
    check_new([entry for entry in new if entry not in idle])
    with connect(settings_from(given)) as connection:
        request = CreateAclsRequest(creations=tuple(map(_creation, new)))
        for result in connection.call(request, CreateAclsResponse).results:
            check(result)
    _print("Adding", new)


def _list(given: argparse.Namespace, chosen: Sequence[Resource], pattern_type: PatternType) -> None:
    with connect(settings_from(given)) as connection:
        acls = _matching(connection, filters(chosen, pattern_type, ()) or [AccessControlFilter()])
        _print("Current", [entry for entry in acls if not given.principal or entry.principal in given.principal])


def _remove(given: argparse.Namespace, chosen: Sequence[Resource], pattern_type: PatternType) -> None:
    named = _named(given, chosen, pattern_type)
    if not named and (given.operation or given.producer or given.consumer or given.allow_host or given.deny_host):
        raise AclOptionError("no principal was given; use --allow-principal or --deny-principal")
    wanted = filters(chosen, pattern_type, named)
    with connect(settings_from(given)) as connection:
        _print("Removing", _matching(connection, wanted))
        if not given.force:
            print("Are you sure? (y/n)", flush=True)
            if sys.stdin.readline().strip().lower() != "y":
                raise KafkaError("nothing was removed; confirm with y, or with --force")
        request = DeleteAclsRequest(filters=tuple(DeleteAclsFilter(**_fields(acl_filter)) for acl_filter in wanted))
        for result in connection.call(request, DeleteAclsResponse).filter_results:
            check(result)


def _named(
    given: argparse.Namespace, chosen: Sequence[Resource], pattern_type: PatternType
) -> list[AccessControlEntry]:
    grant = Grant(given.allow_principal, given.allow_host, given.deny_principal, given.deny_host)
    role = parse_role(chosen, given.operation, given.producer, given.consumer, given.idempotent)
    return entries(chosen, pattern_type, grant, role)


def _creation(entry: AccessControlEntry) -> AclCreation:
    return AclCreation(
        resource_type=i8(entry.resource_type),
        resource_name=entry.name,
        resource_pattern_type=i8(entry.pattern_type),
        principal=entry.principal,
        host=entry.host,
        operation=i8(entry.operation),
        permission_type=i8(entry.permission),
    )


def _fields(wanted: AccessControlFilter) -> dict[str, Any]:
    """Returns the fields of a filter, which are the same in DescribeAcls and DeleteAcls."""
    return {
        "resource_type_filter": i8(wanted.resource_type),
        "resource_name_filter": wanted.name,
        "pattern_type_filter": i8(wanted.pattern_type),
        "principal_filter": wanted.principal,
        "host_filter": wanted.host,
        "operation": i8(wanted.operation),
        "permission_type": i8(wanted.permission),
    }


def _matching(connection: Connection, wanted: Iterable[AccessControlFilter]) -> Iterator[AccessControlEntry]:
    for acl_filter in wanted:
        response = connection.call(DescribeAclsRequest(**_fields(acl_filter)), DescribeAclsResponse)
        check(response)
        for resource in response.resources:
            what = ResourceType(resource.resource_type), PatternType(resource.pattern_type), resource.resource_name
            for acl in resource.acls:
                how = Operation(acl.operation), Permission(acl.permission_type)
                yield AccessControlEntry(*what, acl.principal, acl.host, *how)


def _print(title: str, acls: Iterable[AccessControlEntry]) -> None:
    lines: dict[str, list[str]] = {}
    for entry in dict.fromkeys(acls):
        pattern = f"resourceType={entry.resource_type.name}, name={entry.name}, patternType={entry.pattern_type.name}"
        lines.setdefault(pattern, []).append(
            f"\t(principal={printable(entry.principal)}, host={printable(entry.host)}, "
            f"operation={entry.operation.name}, permissionType={entry.permission.name})"
        )
    for pattern, own in lines.items():
        print(f"{title} ACLs for resource `ResourcePattern({printable(pattern)})`:", *own, "", sep="\n")
