"""The settings that decide about access together with the ACLs, under Kafka's names."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import filterfalse
from typing import Final

from ...cluster.config_key import parse_bool
from ...cluster.security.access_rules import AccessRules
from ...cluster.security.acls import USER_PREFIX, Operation, ResourceType
from ...proto.errors import KafkaConfigurationError
from ..settings.node_config import ConfigValues
from ..settings.setting import build, key_of, setting

AUTHORIZER: Final = "authorizer.class.name"
NO_AUTHORIZER: Final = "none"
"""Turns ACLs off on purpose. An empty value does not, because it may come from an unset variable."""
STANDARD_AUTHORIZER: Final = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
"""Kafka's class name, so that its configuration files work unchanged."""
_OF_ZOOKEEPER: Final = ("kafka.security.authorizer.AclAuthorizer", "kafka.security.auth.SimpleAclAuthorizer")
"""They decided by the same rules."""


def _parse_authorizer(text: str) -> str:
    if names_authorizer(text) and text not in (STANDARD_AUTHORIZER, *_OF_ZOOKEEPER):
        raise ValueError(f"must be {STANDARD_AUTHORIZER}, or {NO_AUTHORIZER}")
    return text


def names_authorizer(text: str) -> bool:
    """Returns True if this value of `authorizer.class.name` turns ACLs on."""
    return text not in ("", NO_AUTHORIZER)


def listed_users(text: str) -> tuple[str, ...]:
    """Returns the entries of `super.users`."""
    return tuple(user.strip() for user in text.split(";") if user.strip())


def _is_user(entry: str) -> bool:
    name = entry.removeprefix(USER_PREFIX)
    return name not in ("", entry) and not re.search(rf",\s*{USER_PREFIX}", name)


@dataclass(frozen=True, slots=True)
class Authorization:
    """One node's settings for access control. All brokers and controllers of a cluster should have the same."""

    enabled: bool = setting(
        AUTHORIZER,
        "",
        _parse_authorizer,
        f"Set it to {STANDARD_AUTHORIZER} to check access control lists (ACLs). Without it, every client may do "
        "everything. While the cluster has ACLs, a node does not start if the value is missing or empty; `none` turns "
        "them off. All brokers and controllers must have the same value.",
        convert=names_authorizer,
    )
    super_users: frozenset[str] = setting(
        "super.users",
        tuple[str, ...](),
        listed_users,
        "Users that may do everything, whatever the ACLs say. Separate them by semicolons: User:admin;User:operator.",
        convert=lambda entries: frozenset(filter(_is_user, entries)),
    )
    allows_without_entries: bool = setting(
        "allow.everyone.if.no.acl.found",
        "false",
        str.lower,
        "Whether everybody may use a resource that has no ACL. Once it has one, only the ACLs decide.",
        convert=lambda text: text == "true",  # as in Kafka, anything else is false
    )
    allows_unauthenticated_nodes: bool = setting(
        "allow.unauthenticated.nodes",
        False,
        parse_bool,
        "Whether a node that checks ACLs accepts nodes from other machines without certificates, SSL or SASL. Anyone "
        "who reaches its ports can then pose as a node, and get around the ACLs. It grants clients nothing. See "
        "[security/index.md](../security/index.md#nodes-without-certificates).",
    )
    lacks_line: bool = False
    """True if `authorizer.class.name` is missing or empty."""

    @classmethod
    def from_values(cls, values: ConfigValues) -> Authorization:
        """Returns the settings of a node's file."""
        return build(cls, values, lacks_line=not values[key_of(cls, "enabled")])

    def check_start(self, rules: AccessRules) -> None:
        """Refuses the start of a node that would ignore the cluster's ACLs although its file does not ask for that.

        :raises KafkaConfigurationError: the message says what to write
        """
        if self.lacks_line and rules.entries:
            raise KafkaConfigurationError(
                f"the cluster has ACLs, but this node's {AUTHORIZER} is missing or empty, so it would let every "
                f"client do everything. To check the ACLs, write {AUTHORIZER}={STANDARD_AUTHORIZER}. To "
                f"turn them off on purpose, write {AUTHORIZER}={NO_AUTHORIZER}"
            )

    def allows(
        self,
        rules: AccessRules,
        principal: str,
        host: str,
        operation: Operation,
        resource_type: ResourceType,
        name: str,
    ) -> bool:
        """Returns whether `principal`, who connects from `host` (see `normal_host`), may do this."""
        if not self.enabled or principal in self.super_users:
            return True
        return rules.allows(
            principal, host, operation, resource_type, name, without_entries=self.allows_without_entries
        )

    def allows_any(
        self, rules: AccessRules, principal: str, host: str, operation: Operation, resource_type: ResourceType
    ) -> bool:
        """Returns whether there can be a resource of this type with which `principal` may do this (KIP-679)."""
        if not self.enabled or principal in self.super_users:
            return True
        return rules.allows_any(principal, host, operation, resource_type, without_entries=self.allows_without_entries)


UNAUTHENTICATED_NODES: Final = key_of(Authorization, "allows_unauthenticated_nodes")


def authorization_remarks(values: ConfigValues) -> Iterator[str]:
    """Yields the lines to log about these settings."""
    entries = values[key_of(Authorization, "super_users")]
    everyone = key_of(Authorization, "allows_without_entries")
    for entry in filterfalse(_is_user, entries):
        yield f"super.users: {entry!r} grants nothing; write User:<name>, and separate users by semicolons"
    if values[everyone] not in ("true", "false"):
        yield f"{everyone.name}={values[everyone]} counts as false; write true or false"
    authorization = Authorization.from_values(values)
    if entries and not authorization.enabled:
        result = (
            "this node does not start if the cluster has ACLs, and otherwise restricts no client"
            if authorization.lacks_line
            else "every client may do everything"
        )
        yield (
            f"super.users has no effect without authorizer.class.name: {result}. Set "
            f"authorizer.class.name={STANDARD_AUTHORIZER}, or remove super.users"
        )
