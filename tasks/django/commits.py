"""Puts off an action until the caller's database transactions have committed, also in tests."""

from collections.abc import Callable, Iterable
from functools import partial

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


def open_transactions() -> set[str]:
    """Returns the aliases of the databases that are inside of `atomic()`. A test's own transaction does not count.

    It does not connect to any database.
    """
    return {database.alias for database in connections.all(initialized_only=True) if is_in_transaction(database)}


def after_commit(databases: Iterable[str], action: Callable[[], object]) -> None:
    """Calls `action` when the open transactions of all these databases have committed, and never after a rollback."""
    awaited = open_transactions().intersection(databases)
    if not awaited:
        action()
        return

    def note_commit(alias: str) -> None:
        awaited.remove(alias)
        if not awaited:
            action()

    for alias in sorted(awaited):
        transaction.on_commit(_Once(partial(note_commit, alias)), using=alias)


def run_committed_in_test() -> None:
    """Calls the actions of the `atomic()` blocks that have ended inside a test's transaction, which never commits."""
    for database in connections.all(initialized_only=True):
        if not is_in_transaction(database):
            for callback in commit_callbacks(database):
                if isinstance(callback, _Once):
                    callback()
