"""A backend for `django.tasks`, and the app with its worker command (docs/use/django.md)."""

from .backend import KlammBackend
from .errors import Cancelled, Postpone, Reject, TimeLimitExceeded, WorkerLost
from .worker import run_due_tasks

__all__ = ["Cancelled", "KlammBackend", "Postpone", "Reject", "TimeLimitExceeded", "WorkerLost", "run_due_tasks"]
