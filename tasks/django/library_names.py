"""The private and undocumented names of Django that Klamm uses. Django's own backends for tasks use the same.

tests/integration/tasks/test_django.py fails if a version of Django lacks one.
"""

from typing import Any, Final

from django.tasks import TaskResult
from django.utils.json import normalize_json

__all__ = ["RETURN_VALUE", "normalize_json", "set_return_value"]

RETURN_VALUE: Final = "_return_value"
"""The field of `TaskResult` behind `return_value`, which cannot be set, and can be read only after a success."""


def set_return_value(result: TaskResult, value: Any) -> None:
    """Puts the value that a task has returned into its frozen result."""
    object.__setattr__(result, RETURN_VALUE, value)
