"""The private and undocumented names of Django that Klamm uses. Django's own backends and test tools use the same.

tests/integration/tasks/test_django.py fails if a version of Django lacks one.
"""

from collections.abc import Callable
from typing import Any, Final

from django.db.backends.base.base import BaseDatabaseWrapper
from django.tasks import TaskResult
from django.utils.json import normalize_json

__all__ = ["RETURN_VALUE", "commit_callbacks", "is_in_transaction", "normalize_json", "set_return_value", "update"]

RETURN_VALUE: Final = "_return_value"
"""The field of `TaskResult` behind `return_value`, which cannot be set, and can be read only after a success."""


def update(result: TaskResult, **changes: Any) -> None:
    """Changes a frozen result."""
    for name, value in changes.items():
        object.__setattr__(result, name, value)


def set_return_value(result: TaskResult, value: Any) -> None:
    """Puts the value that a task has returned into its frozen result."""
    update(result, **{RETURN_VALUE: value})


def is_in_transaction(database: BaseDatabaseWrapper) -> bool:
    """Returns True inside of `atomic()`, apart from the blocks that Django's `TestCase` puts around a test."""
    return any(not block._from_testcase for block in database.atomic_blocks)


def commit_callbacks(database: BaseDatabaseWrapper) -> list[Callable[[], object]]:
    """Returns the functions that `on_commit` has registered, without those of savepoints that were rolled back."""
    return [callback for _savepoints, callback, _is_robust in database.run_on_commit]
