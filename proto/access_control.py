"""Access control entries (ACLs) and filters for them, with Kafka's words and numbers (KIP-11, KIP-290, KIP-373).

An entry says: this principal may, or may not, do this with these resources from this host.
"""

import re
from dataclasses import dataclass
from enum import IntEnum
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from typing import Final, override

from . import security_pb2

ANYTHING: Final = "*"
"""As a name: every resource of the type. As a host: every host."""
CLUSTER_NAME: Final = "kafka-cluster"
"""The only resource of type CLUSTER."""
USER_PREFIX: Final = "User:"
EVERYBODY: Final = "User:*"
ANONYMOUS: Final = "User:ANONYMOUS"
"""The principal of a client that has not logged in."""
_IN_TOPIC: Final = re.compile(r"[a-zA-Z0-9._-]+")
_BEFORE_NAME: Final = re.compile(r"^(\s*user:)*\s*", re.IGNORECASE)
_NEXT_PRINCIPAL: Final = re.compile(rf"[,;\s]{USER_PREFIX}")


def user_name_mistake(name: str, prefix: str = "") -> str | None:
    """Returns why this is not the name of the user that its author means, if so.

    Brokers take such names all the same, as Apache Kafka does.

    :param prefix: what stands before the name where it was written
    """
    meant = _BEFORE_NAME.sub("", name).rstrip()
    if not meant:
        return "the name of the user is missing"
    if _NEXT_PRINCIPAL.search(meant):
        return "this names several users; name one at a time"
    if meant.endswith(ANYTHING) and prefix + meant != EVERYBODY:
        return f"there are no patterns for users; an ACL is for one user, or for {EVERYBODY}"
    if meant != name:
        return f"a user's name has no {USER_PREFIX} in it and no spaces around it; write {prefix + meant!r}"
    return None


class ResourceType(IntEnum):
    """The type of resource that an entry protects."""

    ANY = 1  # only in filters
    TOPIC = 2
    GROUP = 3
    CLUSTER = 4
    TRANSACTIONAL_ID = 5
    DELEGATION_TOKEN = 6
    USER = 7


class PatternType(IntEnum):
    """How an entry's name is matched against resource names."""

    ANY = 1  # only in filters
    MATCH = 2  # only in filters: all entries that apply to a name
    LITERAL = 3
    PREFIXED = 4


class Operation(IntEnum):
    """The operation that a client wants to perform."""

    ANY = 1  # only in filters
    ALL = 2
    READ = 3
    WRITE = 4
    CREATE = 5
    DELETE = 6
    ALTER = 7
    DESCRIBE = 8
    CLUSTER_ACTION = 9
    DESCRIBE_CONFIGS = 10
    ALTER_CONFIGS = 11
    IDEMPOTENT_WRITE = 12
    CREATE_TOKENS = 13
    DESCRIBE_TOKENS = 14
    TWO_PHASE_COMMIT = 15

    @property
    def label(self) -> str:
        """The name as Kafka's tools write it, such as DescribeConfigs."""
        return "".join(word.capitalize() for word in self.name.split("_"))


SUPPORTED_OPERATIONS: Final = {
    ResourceType.TOPIC: (
        Operation.READ,
        Operation.WRITE,
        Operation.CREATE,
        Operation.DELETE,
        Operation.ALTER,
        Operation.DESCRIBE,
        Operation.DESCRIBE_CONFIGS,
        Operation.ALTER_CONFIGS,
    ),
    ResourceType.GROUP: (
        Operation.READ,
        Operation.DELETE,
        Operation.DESCRIBE,
        Operation.DESCRIBE_CONFIGS,
        Operation.ALTER_CONFIGS,
    ),
    ResourceType.CLUSTER: (
        Operation.CREATE,
        Operation.ALTER,
        Operation.DESCRIBE,
        Operation.CLUSTER_ACTION,
        Operation.DESCRIBE_CONFIGS,
        Operation.ALTER_CONFIGS,
        Operation.IDEMPOTENT_WRITE,
    ),
    ResourceType.TRANSACTIONAL_ID: (Operation.WRITE, Operation.DESCRIBE, Operation.TWO_PHASE_COMMIT),
    ResourceType.DELEGATION_TOKEN: (Operation.DESCRIBE,),
    ResourceType.USER: (Operation.CREATE_TOKENS, Operation.DESCRIBE_TOKENS),
}
"""The operations that apply to each type of resource. Entries for anything else have no effect."""


class Permission(IntEnum):
    """Whether an entry allows or forbids."""

    ANY = 1  # only in filters
    DENY = 2
    ALLOW = 3


def is_address(host: str) -> bool:
    """Returns whether this is one IP address, and no name or network."""
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def means_network(host: str) -> bool:
    """Returns True if the host has the form of a network, valid or not.

    Java writes a slash in front of single addresses.
    """
    return "/" in host[1:]


def network_of(host: str) -> IPv4Network | IPv6Network | None:
    """Returns the network that a host in CIDR form stands for (KIP-1276); None if it is anything else or invalid."""
    if not host.partition("/")[2].isdecimal():
        return None
    try:
        network = ip_network(host, strict=False)
    except ValueError:
        return None
    # Clients with such addresses are seen by their IPv4 address.
    mapped = network.network_address.ipv4_mapped if isinstance(network, IPv6Network) else None
    return network if mapped is None else IPv4Network((mapped, network.prefixlen - 96))


@dataclass(frozen=True, slots=True)
class AccessControlEntry:
    """An ACL: one rule that allows or denies an operation on a resource."""

    resource_type: ResourceType
    """The kind of resource, such as TOPIC or GROUP."""
    pattern_type: PatternType
    """LITERAL for the resource with this name, or PREFIXED for all whose names begin with it."""
    name: str
    """The name of the resource, or "*" with LITERAL for all. That of the cluster is "kafka-cluster"."""
    principal: str
    """The user, such as "User:shop", or "User:*" for all."""
    host: str
    """The client's IP address, a network such as "10.0.0.0/8", or "*" for all."""
    operation: Operation
    """What the user may or may not do, such as READ. ALL stands for every operation."""
    permission: Permission
    """ALLOW or DENY."""

    @override
    def __str__(self) -> str:
        verb = "may" if self.permission is Permission.ALLOW else "may not"
        pattern = "*" if self.pattern_type is PatternType.PREFIXED else ""
        return (
            f"{self.principal} {verb} {self.operation.name} {self.resource_type.name} {self.name}{pattern} "
            f"from {self.host}"
        )

    def mistake(self) -> str | None:
        """Returns why this entry never applies to what its author means, if so.

        A denial like that would protect nothing.

        Brokers take such entries all the same, as Apache Kafka does.
        """
        if not self.principal.startswith(USER_PREFIX):
            return f"principal {self.principal!r}: principals have the form User:NAME, with a capital U"
        if mistake := user_name_mistake(self.principal.removeprefix(USER_PREFIX), USER_PREFIX):
            return f"principal {self.principal!r}: {mistake}"
        if self.host != ANYTHING and not is_address(self.host) and network_of(self.host) is None:
            return f"host {self.host!r}: an ACL is for an IP address, a network such as 10.0.0.0/8, or for all hosts"
        resource = f"{self.resource_type.name.lower().replace('_', ' ')} {self.name!r}"
        if self.name == ANYTHING:
            if self.pattern_type is PatternType.PREFIXED:
                return f"{resource}: this means names that begin with '*'; for all names, use the pattern type literal"
        elif self.name.endswith(ANYTHING):
            return (
                f"{resource}: a '*' stands for all names only if it is alone; for all that begin alike, leave it out "
                "and use the pattern type prefixed"
            )
        elif self.resource_type is ResourceType.TOPIC and not _IN_TOPIC.fullmatch(self.name):
            return f"{resource}: no topic can have this name"
        return None

    @classmethod
    def from_message(cls, message: security_pb2.AccessControlEntry) -> AccessControlEntry:
        """Converts a message to an entry.

        :raises ValueError: a number that this version does not know
        """
        return cls(
            ResourceType(message.resource_type),
            PatternType(message.pattern_type),
            message.resource_name,
            message.principal,
            message.host,
            Operation(message.operation),
            Permission(message.permission),
        )

    def to_message(self) -> security_pb2.AccessControlEntry:
        return security_pb2.AccessControlEntry(
            resource_type=self.resource_type,
            pattern_type=self.pattern_type,
            resource_name=self.name,
            principal=self.principal,
            host=self.host,
            operation=self.operation,
            permission=self.permission,
        )


@dataclass(frozen=True, slots=True)
class AccessControlFilter:
    """Selects ACLs by the fields of `AccessControlEntry`. None and ANY match everything.

    With the pattern type MATCH, it selects all ACLs that apply to `name`, including those for a prefix or for "*".
    """

    resource_type: ResourceType = ResourceType.ANY
    pattern_type: PatternType = PatternType.ANY
    name: str | None = None
    principal: str | None = None
    host: str | None = None
    operation: Operation = Operation.ANY
    permission: Permission = Permission.ANY

    @classmethod
    def exactly(cls, entry: AccessControlEntry) -> AccessControlFilter:
        """Returns the filter that matches only this entry.

        :param entry: the ACL to match, for example one that you want to delete
        """
        resource = entry.resource_type, entry.pattern_type, entry.name
        return cls(*resource, entry.principal, entry.host, entry.operation, entry.permission)

    def matches(self, entry: AccessControlEntry) -> bool:
        """Returns True if the entry matches this filter.

        :param entry: the ACL to test
        """
        return (
            self.resource_type in (ResourceType.ANY, entry.resource_type)
            and self._matches_name(entry)
            and self.principal in (None, entry.principal)
            and self.host in (None, entry.host)
            and self.operation in (Operation.ANY, entry.operation)
            and self.permission in (Permission.ANY, entry.permission)
        )

    def _matches_name(self, entry: AccessControlEntry) -> bool:
        if self.pattern_type not in (PatternType.ANY, PatternType.MATCH, entry.pattern_type):
            return False
        if self.name is None or self.name == entry.name:
            return True
        if self.pattern_type is not PatternType.MATCH:
            return False
        if entry.pattern_type is PatternType.PREFIXED:
            return self.name.startswith(entry.name)
        return entry.name == ANYTHING

    @classmethod
    def from_message(cls, message: security_pb2.AccessControlFilter) -> AccessControlFilter:
        """Converts a message to a filter.

        :raises ValueError: a number that this version does not know
        """
        return cls(
            ResourceType(message.resource_type),
            PatternType(message.pattern_type),
            message.resource_name if message.HasField("resource_name") else None,
            message.principal if message.HasField("principal") else None,
            message.host if message.HasField("host") else None,
            Operation(message.operation),
            Permission(message.permission),
        )

    def to_message(self) -> security_pb2.AccessControlFilter:
        return security_pb2.AccessControlFilter(
            resource_type=self.resource_type,
            pattern_type=self.pattern_type,
            resource_name=self.name,
            principal=self.principal,
            host=self.host,
            operation=self.operation,
            permission=self.permission,
        )
