"""Keeps a worker's own queries from occupying Django's connection pools, which the tasks need."""

from django.db import connections


def release_pooled_connections() -> None:
    """Gives this thread's pooled connections back. Others stay open, because connecting again would be expensive."""
    for database in connections.all(initialized_only=True):
        if database.settings_dict["OPTIONS"].get("pool") and not database.in_atomic_block:
            database.close()
