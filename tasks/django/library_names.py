"""Private and undocumented names of Django and Python that the task backend uses.

docs/contributing/dependencies.md lists the others.
Django's own backends and test tools use the same ones of Django. tests/integration/tasks/test_django.py fails if a
version of Django lacks one, and tests/packaging/test_private_names.py if a version of Python does.
"""

import atexit
import threading
import weakref
from collections.abc import Callable
from typing import Any, Final

from django.db.backends.base.base import BaseDatabaseWrapper
from django.tasks import TaskResult
from django.utils.json import normalize_json

__all__ = [
    "RETURN_VALUE",
    "commit_callbacks",
    "forget_finalizers_at_exit",
    "is_in_transaction",
    "normalize_json",
    "run_exit_handlers",
    "set_return_value",
    "thread_module",
    "update",
]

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


def thread_module(thread: threading.Thread) -> str:
    """Returns the name of the module whose function a thread runs, or "" if that is not known."""
    target = getattr(thread, "_target", None)
    return getattr(target, "__module__", None) or ""


def run_exit_handlers() -> None:
    """Waits for threads and calls the functions of `atexit`, as Python does at its end, and `os._exit` does not."""
    threading._shutdown()  # type: ignore[attr-defined]
    atexit._run_exitfuncs()


def forget_finalizers_at_exit() -> None:
    """Keeps each existing `weakref.finalize` from running when this process, or a fork of it, exits."""
    for finalizer in list(weakref.finalize._registry):  # type: ignore[attr-defined]
        finalizer.atexit = False
