"""Reads and restores what a test can change in the cluster: settings, quotas, permissions, users and maintenance."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from ..client.admin.security import ClientQuota
from ..client.structs import ConfigResource, ConfigResourceType
from ..deploy.machine.security_files import ADMIN, APP
from ..proto.access_control import AccessControlEntry, AccessControlFilter
from .kit_client import CHANGE_TIMEOUT_MS, KitClient

if TYPE_CHECKING:
    from ..deploy.local import LocalCluster

_ALL_BROKERS: Final = ""
type Entity = tuple[tuple[str, str | None], ...]


@dataclass(frozen=True, slots=True)
class Rules:
    """The rules of a running cluster."""

    settings: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """The settings by broker id. The key "" holds the defaults for all brokers."""
    quotas: Mapping[Entity, Mapping[str, float | None]] = field(default_factory=dict)
    acls: frozenset[AccessControlEntry] = frozenset()
    users: frozenset[str] = frozenset()
    in_maintenance: frozenset[int] = frozenset()
    other_settings: Mapping[ConfigResource, Mapping[str, str]] = field(default_factory=dict)
    """The settings of groups."""


def first_rules(cluster: LocalCluster) -> Rules:
    """Returns the rules of a new cluster, without asking it."""
    return Rules({_ALL_BROKERS: cluster.cluster_settings})


def read_rules(client: KitClient) -> Rules:
    """Returns the rules that the cluster has now.

    :raises KafkaError: a broker does not answer
    """
    admin = client.admin
    layout = client.cluster.layout
    names = (_ALL_BROKERS, *(str(spec.node_id) for spec in layout.brokers))
    brokers = [ConfigResource(ConfigResourceType.BROKER, name) for name in names]
    groups = admin.list_config_resources([ConfigResourceType.GROUP])
    settings = {
        resource: {entry.name: entry.value for entry in entries}
        for resource, entries in admin.describe_configs([*brokers, *groups], only_own=True).items()
    }
    has_authorizer = layout.checks_acls
    return Rules(
        {broker.name: settings[broker] for broker in brokers},
        {tuple(sorted(quota.entity.items())): quota.limits for quota in admin.describe_client_quotas()},
        frozenset(admin.describe_acls() if has_authorizer else ()),
        frozenset(credential.user for credential in admin.describe_user_scram_credentials()),
        frozenset(broker.broker_id for broker in admin.describe_cluster().brokers if broker.in_maintenance),
        {group: settings[group] for group in groups},
    )


def restore_rules(client: KitClient, wanted: Rules) -> None:
    """Changes back whatever differs. Added users are removed, but removed users are not restored.

    :raises KafkaError: a broker does not answer
    """
    admin = client.admin
    present = read_rules(client)
    settings = changes(present.settings, wanted.settings)
    quotas = changes(present.quotas, wanted.quotas)
    if settings:
        resources = (ConfigResource(ConfigResourceType.BROKER, name, values) for name, values in settings.items())
        admin.alter_configs(resources, CHANGE_TIMEOUT_MS)
    if others := changes(present.other_settings, wanted.other_settings):
        resources = (ConfigResource(owner.resource_type, owner.name, values) for owner, values in others.items())
        admin.alter_configs(resources, CHANGE_TIMEOUT_MS)
    if quotas:
        admin.alter_client_quotas(
            (ClientQuota(dict(name), values) for name, values in quotas.items()), CHANGE_TIMEOUT_MS
        )
    if added := present.acls - wanted.acls:
        admin.delete_acls(map(_filter_for, added), CHANGE_TIMEOUT_MS)
    if removed := wanted.acls - present.acls:
        admin.create_acls(removed, CHANGE_TIMEOUT_MS, force=True)
    for broker in present.in_maintenance ^ wanted.in_maintenance:
        admin.set_broker_maintenance(broker, broker in wanted.in_maintenance, CHANGE_TIMEOUT_MS)
    for user in present.users - wanted.users:
        if not client.cluster.layout.is_secure:
            admin.delete_password(user, None, CHANGE_TIMEOUT_MS)
        elif user not in (ADMIN, APP):
            client.cluster.remove_user(user)
    if settings or others or quotas or added or removed:
        client.await_metadata()


def changes[Owner, T](
    present: Mapping[Owner, Mapping[str, T]], wanted: Mapping[Owner, Mapping[str, T]]
) -> dict[Owner, dict[str, T | None]]:
    """Returns the changes that turn the present values into the wanted ones. None removes a value."""
    differences: dict[Owner, dict[str, T | None]] = {}
    for owner in {*present, *wanted}:
        old, new = present.get(owner, {}), wanted.get(owner, {})
        if changed := {name: new.get(name) for name in {*old, *new} if old.get(name) != new.get(name)}:
            differences[owner] = changed
    return differences


def _filter_for(entry: AccessControlEntry) -> AccessControlFilter:
    return AccessControlFilter(
        entry.resource_type,
        entry.pattern_type,
        entry.name,
        entry.principal,
        entry.host,
        entry.operation,
        entry.permission,
    )
