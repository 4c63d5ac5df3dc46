"""Implements `klamm configs ...`: the cluster-wide defaults for settings of topics."""

from __future__ import annotations

from typing import Final

from ...client.structs import ConfigResource, ConfigResourceType
from ..terminal.output import connected_admin, parse_pairs, print_json, print_table, say

_CLUSTER: Final = ""
"""The name of the resource that stands for all brokers."""


def describe(bootstrap_servers: str | None, everything: bool, as_json: bool) -> None:
    """Prints the defaults that somebody has set, or with `everything` all."""
    resource = ConfigResource(ConfigResourceType.BROKER, _CLUSTER)
    with connected_admin(bootstrap_servers) as admin:
        entries = [
            entry for entry in admin.describe_configs([resource])[resource] if everything or entry.source == "CLUSTER"
        ]
    if as_json:
        print_json({entry.name: entry.value for entry in entries})
    elif entries:
        print_table(("broker setting", "cluster-wide default"), [(entry.name, entry.value) for entry in entries])
    else:
        say("No cluster-wide default has been changed. To change one: klamm configs alter SETTING=VALUE")


def alter(bootstrap_servers: str | None, settings: list[str], deleted: list[str]) -> None:
    """Changes some defaults, and leaves all others as they are."""
    changes: dict[str, str | None] = {**dict(parse_pairs(settings, "SETTING=VALUE")), **dict.fromkeys(deleted)}
    with connected_admin(bootstrap_servers) as admin:
        admin.alter_configs([ConfigResource(ConfigResourceType.BROKER, _CLUSTER, changes)])
    say("Changed the cluster-wide defaults.")
