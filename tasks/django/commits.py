"""Puts off an action until the caller's database transaction has committed, also in tests."""

from collections.abc import Callable

from django.db import connections, transaction

from .library_names import commit_callbacks, is_in_transaction


class _Once:
    """A callback that runs at most once, because both a test and `run_due_tasks` may call it."""

    def __init__(self, action: Callable[[], object]) -> None:
        self._action: Callable[[], object] | None = action

    def __call__(self) -> None:
        action = self._action
        self._action = None
        if action is not None:
            action()


def after_commit(database: str | None, action: Callable[[], object]) -> None:
    """Calls `action` after the commit, never after a rollback, and at once if there is no transaction.

    Unlike `on_commit`, it does not connect to the database, and does not wait for a test's own transaction.
    """
    if database is not None and is_in_transaction(connections[database]):
        transaction.on_commit(_Once(action), using=database)
    else:
        action()


def run_committed_in_test() -> None:
    """Calls the actions of the `atomic()` blocks that have ended inside a test's transaction, which never commits."""
    for database in connections.all(initialized_only=True):
        if not is_in_transaction(database):
            for callback in commit_callbacks(database):
                if isinstance(callback, _Once):
                    callback()
