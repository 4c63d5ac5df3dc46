"""A backend for `django.tasks`, and the app with its worker command (docs/use/django.md)."""

from .backend import KlammBackend
from .worker import Postpone, Reject, run_due_tasks

__all__ = ["KlammBackend", "Postpone", "Reject", "run_due_tasks"]
