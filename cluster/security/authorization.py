"""The settings that decide about access together with the ACLs, under Kafka's names."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from ..settings.node_config import parse_bool
from ..settings.setting import setting
from .access_rules import AccessRules
from .acls import USER_PREFIX, Operation, ResourceType

STANDARD_AUTHORIZER: Final = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
"""Kafka's class name, so that its configuration files work unchanged."""
_OF_ZOOKEEPER: Final = ("kafka.security.authorizer.AclAuthorizer", "kafka.security.auth.SimpleAclAuthorizer")
"""They decided by the same rules."""


def _parse_authorizer(text: str) -> str:
    if text not in ("", STANDARD_AUTHORIZER, *_OF_ZOOKEEPER):
        raise ValueError(f"must be {STANDARD_AUTHORIZER}, or empty for none")
    return text


def _parse_super_users(text: str) -> tuple[str, ...]:
    users = tuple(user.strip() for user in text.split(";") if user.strip())
    for user in users:
        name = user.removeprefix(USER_PREFIX)
        if name in ("", user) or f",{USER_PREFIX}" in name:
            raise ValueError(f"{user!r} must have the form User:<name>; separate users by semicolons")
    return users


@dataclass(frozen=True, slots=True)
class Authorization:
    """One node's settings for access control. All brokers and controllers of a cluster should have the same."""

    enabled: bool = setting(
        "authorizer.class.name",
        "",
        _parse_authorizer,
        f"Set it to {STANDARD_AUTHORIZER} to check access control lists (ACLs). Without it, every client may do "
        "everything. All brokers and controllers must have the same value.",
        convert=bool,
    )
    super_users: frozenset[str] = setting(
        "super.users",
        tuple[str, ...](),
        _parse_super_users,
        "Users that may do everything, whatever the ACLs say. Separate them by semicolons: User:admin;User:operator.",
        convert=frozenset,
    )
    allows_without_entries: bool = setting(
        "allow.everyone.if.no.acl.found",
        False,
        parse_bool,
        "Whether everybody may use a resource that has no ACL. Once it has one, only the ACLs decide.",
    )

    @property
    def remarks(self) -> tuple[str, ...]:
        """The lines to log about these settings."""
        if self.enabled or not self.super_users:
            return ()
        return (
            "super.users has no effect without authorizer.class.name: every client may do everything. Set "
            f"authorizer.class.name={STANDARD_AUTHORIZER}, or remove super.users",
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
        """Whether `principal`, who connects from `host` (see `normal_host`), may do this."""
        if not self.enabled or principal in self.super_users:
            return True
        return rules.allows(
            principal, host, operation, resource_type, name, without_entries=self.allows_without_entries
        )

    def allows_any(
        self, rules: AccessRules, principal: str, host: str, operation: Operation, resource_type: ResourceType
    ) -> bool:
        """Whether there can be a resource of this type with which `principal` may do this (KIP-679)."""
        if not self.enabled or principal in self.super_users:
            return True
        return rules.allows_any(principal, host, operation, resource_type, without_entries=self.allows_without_entries)
