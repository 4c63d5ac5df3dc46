"""The settings about access that brokers and controllers have in common, under Kafka's names."""

from __future__ import annotations

from typing import Final

from ...proto.errors import KafkaConfigurationError
from ..security.acls import USER_PREFIX
from ..security.authorization import Authorization
from .node_config import ConfigValues, NodeConfigKey, parse_bool

STANDARD_AUTHORIZER: Final = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
"""Kafka's class name, so that its configuration files work unchanged."""


def _parse_authorizer(text: str) -> str:
    if text not in ("", STANDARD_AUTHORIZER):
        raise ValueError(f"must be {STANDARD_AUTHORIZER}, or empty for none")
    return text


def _parse_super_users(text: str) -> tuple[str, ...]:
    users = tuple(user.strip() for user in text.split(";") if user.strip())
    for user in users:
        name = user.removeprefix(USER_PREFIX)
        if name in ("", user) or f",{USER_PREFIX}" in name:
            raise ValueError(f"{user!r} must have the form User:<name>; separate users by semicolons")
    return users


AUTHORIZER = NodeConfigKey(
    "authorizer.class.name",
    _parse_authorizer,
    "",
    f"Set it to {STANDARD_AUTHORIZER} to check access control lists (ACLs). Without it, every client may do "
    "everything. All brokers and controllers must have the same value.",
)
SUPER_USERS = NodeConfigKey(
    "super.users",
    _parse_super_users,
    tuple[str, ...](),
    "Users that may do everything, whatever the ACLs say. Separate them by semicolons: User:admin;User:operator.",
)
ALLOW_EVERYONE = NodeConfigKey(
    "allow.everyone.if.no.acl.found",
    parse_bool,
    False,
    "Whether everybody may use a resource that has no ACL. Once it has one, only the ACLs decide.",
)
AUTHORIZATION_KEYS: Final = (AUTHORIZER, SUPER_USERS, ALLOW_EVERYONE)


def authorization(values: ConfigValues) -> Authorization:
    """The settings of one node.

    :raises KafkaConfigurationError: there are super users, but everybody else may do everything, too
    """
    if values[SUPER_USERS] and not values[AUTHORIZER]:
        raise KafkaConfigurationError(
            f"{SUPER_USERS.name} has no effect without {AUTHORIZER.name}: every client may do everything. Set "
            f"{AUTHORIZER.name}={STANDARD_AUTHORIZER}, or remove {SUPER_USERS.name}"
        )
    return Authorization(bool(values[AUTHORIZER]), frozenset(values[SUPER_USERS]), values[ALLOW_EVERYONE])
