"""Completes the names of topics, groups and transactional ids on the command line with those of the cluster that a
command would use.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import TYPE_CHECKING

import typer

if TYPE_CHECKING:
    from ..client.admin import Admin


def complete_topic(context: typer.Context, incomplete: str) -> list[str]:
    """Returns the topics whose names start like this."""
    return _names(context, incomplete, lambda admin: admin.list_topics())


def complete_group(context: typer.Context, incomplete: str) -> list[str]:
    """Returns the groups whose names start like this."""
    return _names(context, incomplete, lambda admin: (group.group_id for group in admin.list_consumer_groups()))


def complete_queue(context: typer.Context, incomplete: str) -> list[str]:
    """Returns the share groups whose names start like this."""
    return _names(context, incomplete, lambda admin: (group.group_id for group in admin.list_share_groups()))


def complete_transactional_id(context: typer.Context, incomplete: str) -> list[str]:
    """Returns the transactional ids that start like this."""
    return _names(context, incomplete, lambda admin: (entry.transactional_id for entry in admin.list_transactions()))


def _names(context: typer.Context, incomplete: str, names: Callable[[Admin], Iterable[str]]) -> list[str]:
    from .terminal.output import connected_admin, servers_of

    known_names: list[str] = []
    with suppress(Exception):  # shell completion must not print errors
        servers = servers_of(context, context.params.get("bootstrap_servers"))
        with connected_admin(servers) as admin:
            known_names = sorted(name for name in names(admin) if name.startswith(incomplete))
    return known_names
