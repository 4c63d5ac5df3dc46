"""The tasks in Django's admin: their states and tracebacks, and actions that retry or cancel them."""

import json
from collections.abc import Callable
from datetime import datetime
from typing import Any

from django.contrib import admin, messages
from django.contrib.admin.utils import display_for_value
from django.db.models import QuerySet
from django.http import HttpRequest
from django.tasks import task_backends
from django.tasks.exceptions import InvalidTaskBackend
from django.utils.html import format_html, format_html_join
from django.utils.text import Truncator

from ..backend import KlammBackend
from ..library_names import RETURN_VALUE
from ..message import parse_time
from .models import State, StoredResult


@admin.register(StoredResult)
class TaskAdmin(admin.ModelAdmin):
    """Nobody can add, edit or delete a row here, because workers rely on it. The right to change allows the actions."""

    list_display = ("task", "shown_state", "queue", "enqueued_at", "attempts", "last_error")
    list_filter = ("state", "queue")
    search_fields = ("=id", "task")
    ordering = ("-used_at",)
    show_full_result_count = False  # the table may have millions of rows
    actions = ("retry", "cancel")
    fields = (
        "id",
        "task",
        "shown_state",
        "queue",
        "arguments",
        "enqueued_at",
        "run_after",
        "last_attempted_at",
        "finished_at",
        "attempts",
        "return_value",
        "tracebacks",
    )

    def has_add_permission(self, request: HttpRequest) -> bool:
        return False

    def has_change_permission(self, request: HttpRequest, obj: StoredResult | None = None) -> bool:
        return False

    def has_delete_permission(self, request: HttpRequest, obj: StoredResult | None = None) -> bool:
        return False

    def has_manage_permission(self, request: HttpRequest) -> bool:
        return bool(super().has_change_permission(request))

    @admin.action(description="Retry selected tasks", permissions=["manage"])
    def retry(self, request: HttpRequest, rows: QuerySet) -> None:
        self._apply(request, rows, _retry, "Retried", "only failed and cancelled tasks can be retried")

    @admin.action(description="Cancel selected tasks", permissions=["manage"])
    def cancel(self, request: HttpRequest, rows: QuerySet) -> None:
        def cancel(row: StoredResult) -> bool:
            return row.cancel(f"{request.user} has cancelled the task")

        self._apply(request, rows, cancel, "Cancelled", "only tasks that are waiting can be cancelled")

    def _apply(
        self, request: HttpRequest, rows: QuerySet, change: Callable[[StoredResult], bool], verb: str, rule: str
    ) -> None:
        selected = list(rows.using(StoredResult.database()))
        changed_count = 0
        for row in selected:
            try:
                if change(row):
                    changed_count += 1
                    self.log_change(request, row, f"{verb}.")
            except InvalidTaskBackend as error:
                rule = str(error)
        summary = f"{verb} {changed_count} of {len(selected)}"
        if changed_count == len(selected):
            self.message_user(request, f"{summary}.", messages.SUCCESS)
        else:
            self.message_user(request, f"{summary}, because {rule}.", messages.WARNING)

    @admin.display(description="state", ordering="state")
    def shown_state(self, row: StoredResult) -> str:
        return str(State(row.state).label) if row.send_at is None else "Ready, not sent yet"

    def arguments(self, row: StoredResult) -> str:
        return _as_json({"args": row.message.args, "kwargs": row.message.kwargs})

    def enqueued_at(self, row: StoredResult) -> str:
        return _as_time(row.message.enqueued_at)

    def run_after(self, row: StoredResult) -> str:
        return _as_time(row.message.run_after)

    def last_attempted_at(self, row: StoredResult) -> str:
        return _as_time(parse_time(row.details["last_attempted_at"]))

    def finished_at(self, row: StoredResult) -> str:
        return _as_time(parse_time(row.details["finished_at"]))

    def attempts(self, row: StoredResult) -> int:
        return len(row.details["worker_ids"])

    def return_value(self, row: StoredResult) -> str:
        return _as_json(row.details[RETURN_VALUE]) if row.state == State.SUCCESSFUL else "-"

    def last_error(self, row: StoredResult) -> str:
        errors = row.details["errors"]
        last_line = errors[-1]["traceback"].strip().rpartition("\n")[2] if errors else "-"
        return _printable(Truncator(last_line).chars(100))

    @admin.display(description="errors, newest first")
    def tracebacks(self, row: StoredResult) -> str:
        tracebacks = [(_printable(error["traceback"]),) for error in reversed(row.details["errors"])]
        return format_html_join("", '<pre style="white-space: pre-wrap">{}</pre>', tracebacks) or "-"


def _retry(row: StoredResult) -> bool:
    backend = task_backends[row.backend]
    if not isinstance(backend, KlammBackend):
        raise InvalidTaskBackend(f"the backend {row.backend!r} is no longer Klamm's")
    return backend.retry(row)


def _as_json(value: Any) -> str:
    text = json.dumps(value, indent=2, ensure_ascii=False)
    return str(format_html('<pre style="white-space: pre-wrap">{}</pre>', _printable(text)))


def _as_time(time: datetime | None) -> str:
    return str(display_for_value(time, "-"))


def _printable(text: str) -> str:
    """Escapes lone surrogates, which a task's strings may have, and which no page can hold."""
    return text.encode(errors="backslashreplace").decode()
