"""Turns the options of `klamm acls` and of the image's `kafka-acls` into ACLs. Mistakes raise `AclOptionError`."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from ..proto.access_control import (
    ANYTHING,
    CLUSTER_NAME,
    SUPPORTED_OPERATIONS,
    AccessControlEntry,
    AccessControlFilter,
    Operation,
    PatternType,
    Permission,
    ResourceType,
)

type Resource = tuple[ResourceType, str]
type Role = dict[ResourceType, tuple[Operation, ...]]
"""What is allowed or denied, for each type of resource."""

_PRODUCER: Final[Role] = {
    ResourceType.TOPIC: (Operation.WRITE, Operation.DESCRIBE, Operation.CREATE),
    ResourceType.TRANSACTIONAL_ID: (Operation.WRITE, Operation.DESCRIBE),
}
_CONSUMER: Final[Role] = {
    ResourceType.TOPIC: (Operation.READ, Operation.DESCRIBE),
    ResourceType.GROUP: (Operation.READ,),
}
_IDEMPOTENT: Final[Role] = {ResourceType.CLUSTER: (Operation.IDEMPOTENT_WRITE,)}


class AclOptionError(ValueError):
    """The options contradict each other, or name something that does not exist."""


class Grant(NamedTuple):
    """The principals and hosts that are allowed, and those that are denied."""

    allowed: Sequence[str]
    allowed_hosts: Sequence[str]
    denied: Sequence[str]
    denied_hosts: Sequence[str]


def resources(
    topics: Sequence[str] | None, groups: Sequence[str] | None, cluster: bool, transactional_ids: Sequence[str] | None
) -> list[Resource]:
    """Returns the resources of a command, in the order of its options."""
    chosen = [(ResourceType.TOPIC, name) for name in topics or ()]
    chosen += [(ResourceType.GROUP, name) for name in groups or ()]
    chosen += [(ResourceType.CLUSTER, CLUSTER_NAME)] if cluster else []
    return chosen + [(ResourceType.TRANSACTIONAL_ID, name) for name in transactional_ids or ()]


def parse_pattern_type(text: str) -> PatternType:
    """Returns the pattern type with this name, ignoring case.

    :raises AclOptionError: there is no such type
    """
    try:
        return PatternType[text.upper()]
    except KeyError:
        names = ", ".join(kind.name.lower() for kind in PatternType)
        raise AclOptionError(f"--resource-pattern-type: {text!r} must be one of {names}") from None


def parse_role(
    chosen: Sequence[Resource], operations: Sequence[str], producer: bool, consumer: bool, idempotent: bool
) -> Role | None:
    """Returns what --producer and --consumer stand for, or the operations; None if none is named.

    :raises AclOptionError: they do not go together, or there is no such operation
    """
    if idempotent and not producer:
        raise AclOptionError("--idempotent is for --producer")
    if operations and (producer or consumer):
        raise AclOptionError("--producer and --consumer stand for operations; leave out --operation")
    types = {kind for kind, _ in chosen}
    if producer and ResourceType.TOPIC not in types:
        raise AclOptionError("--producer needs a --topic")
    if consumer and not types.issuperset({ResourceType.TOPIC, ResourceType.GROUP}):
        raise AclOptionError("--consumer needs a --topic and a --group")
    if producer or consumer:
        role: Role = {}
        for part in (_PRODUCER if producer else {}, _CONSUMER if consumer else {}, _IDEMPOTENT if idempotent else {}):
            for kind, wanted in part.items():
                role[kind] = tuple(dict.fromkeys((*role.get(kind, ()), *wanted)))
        return role
    if not operations:
        return None
    return dict.fromkeys(SUPPORTED_OPERATIONS, tuple(map(_operation, operations)))


def _operation(text: str) -> Operation:
    """Accepts Kafka's spellings: DescribeConfigs, describe_configs."""
    wanted = text.replace("_", "").lower()
    for operation in Operation:
        if operation is not Operation.ANY and operation.name.replace("_", "").lower() == wanted:
            return operation
    names = ", ".join(operation.label for operation in Operation if operation is not Operation.ANY)
    raise AclOptionError(f"--operation: {text!r} must be one of {names}")


def entries(
    chosen: Sequence[Resource], pattern_type: PatternType, grant: Grant, role: Role | None
) -> list[AccessControlEntry]:
    """Returns the ACLs that a command names; none if it names nobody.

    :raises AclOptionError: no resource is named, or an operation that it does not have
    """
    if not chosen:
        raise AclOptionError("name a resource: use --topic, --group, --transactional-id or --cluster")
    for principal in (*grant.allowed, *grant.denied):
        kind, colon, name = principal.partition(":")
        if not (kind and colon and name):
            raise AclOptionError(f"principal {principal!r} must have the form User:NAME")
    return list(dict.fromkeys(_entries(chosen, pattern_type, grant, role)))


def _entries(
    chosen: Iterable[Resource], pattern_type: PatternType, grant: Grant, role: Role | None
) -> Iterator[AccessControlEntry]:
    sides = (
        (Permission.ALLOW, grant.allowed, grant.allowed_hosts),
        (Permission.DENY, grant.denied, grant.denied_hosts),
    )
    for resource_type, name in chosen:
        pattern = PatternType.LITERAL if resource_type is ResourceType.CLUSTER else pattern_type
        for operation in (Operation.ALL,) if role is None else role.get(resource_type, ()):
            if operation not in (Operation.ALL, *SUPPORTED_OPERATIONS[resource_type]):
                known = ", ".join(
                    supported.label for supported in (*SUPPORTED_OPERATIONS[resource_type], Operation.ALL)
                )
                raise AclOptionError(
                    f"{resource_type.name.lower()} {name!r} has no operation {operation.label}; it has {known}"
                )
            for permission, principals, hosts in sides:
                for principal in principals:
                    for host in hosts or (ANYTHING,):
                        yield AccessControlEntry(resource_type, pattern, name, principal, host, operation, permission)


def filters(
    chosen: Iterable[Resource], pattern_type: PatternType, wanted: Sequence[AccessControlEntry]
) -> list[AccessControlFilter]:
    """Matches these ACLs, or all of the resources if there are none."""
    if not wanted:
        return [
            AccessControlFilter(kind, PatternType.ANY if kind is ResourceType.CLUSTER else pattern_type, name)
            for kind, name in chosen
        ]
    return [AccessControlFilter.exactly(entry) for entry in wanted]


def check_new(new: Sequence[AccessControlEntry]) -> None:
    """Checks ACLs before they are created.

    :raises AclOptionError: one could never match as intended
    """
    if any(entry.pattern_type not in (PatternType.LITERAL, PatternType.PREFIXED) for entry in new):
        raise AclOptionError("--resource-pattern-type: new ACLs are literal or prefixed")
    mistake = next(filter(None, (entry.mistake() for entry in new)), None)
    if mistake is not None:
        raise AclOptionError(mistake)
