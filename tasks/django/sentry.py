"""Reports failed attempts to Sentry. Nothing here has an effect unless the site has imported `sentry_sdk`."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from types import ModuleType
from typing import Final

from .message import Message

_UNSAMPLED_TRACE: Final = {"sentry-trace": f"{1:032}-{1:016}-0"}


@contextmanager
def attempt_scope(queue: str, message: Message, attempt_number: int) -> Iterator[None]:
    """Names the task in each event of this block, and keeps its user, tags and breadcrumbs from later tasks."""
    if (sdk := _sdk_with_scopes()) is None:
        yield
        return
    with sdk.isolation_scope() as scope:
        scope.clear_breadcrumbs()
        sdk.continue_trace({})  # this begins a new trace; otherwise all tasks of a process would share one
        scope.set_tag("task.id", message.id)
        scope.set_tag("task.queue", queue)
        scope.set_tag("task.attempt", attempt_number)
        # Without a root span, each query would be one, and version 3 would name the events after the last query.
        start_root_span = sdk.start_transaction if sdk.VERSION.startswith("2.") else sdk.start_span
        with start_root_span(name=message.task):
            sdk.Scope.get_current_scope().set_transaction_name(message.task, source="task")
            yield


def report(error: Exception) -> None:
    """Sends an event in the background."""
    if (sdk := sys.modules.get("sentry_sdk")) is not None:
        sdk.capture_exception(error)


@contextmanager
def suppressed() -> Iterator[None]:
    """Keeps the queries of this block from becoming traces. Since version 3, Sentry sends spans without a parent."""
    if (sdk := _sdk_with_scopes()) is None:
        yield
        return
    with sdk.isolation_scope():
        sdk.continue_trace(_UNSAMPLED_TRACE)
        yield


def _sdk_with_scopes() -> ModuleType | None:
    sdk = sys.modules.get("sentry_sdk")
    return sdk if hasattr(sdk, "isolation_scope") else None  # which is new in version 2
