"""The tasks in Django's admin: their states and tracebacks, and actions that retry or cancel them."""

import json
from collections.abc import Callable
from datetime import datetime
from typing import Any, Final

from django.contrib import admin, messages
from django.contrib.admin.utils import display_for_value
from django.db.models import QuerySet
from django.http import HttpRequest
from django.tasks import task_backends
from django.tasks.exceptions import InvalidTaskBackend
from django.utils.html import format_html, format_html_join
from django.utils.text import Truncator

from ..backend import KlammBackend
from ..errors import summary
from ..library_names import RETURN_VALUE
from ..message import parse_time
from .models import IS_FAILING, State, StoredResult

_FAILING: Final = "FAILING"


class StateFilter(admin.SimpleListFilter):
    """Offers each state, and the tasks that are still being retried."""

    title = "state"
    parameter_name = "state__exact"

    def lookups(self, request: HttpRequest, model_admin: admin.ModelAdmin) -> list[tuple[str, str]]:
        return [*State.choices, (_FAILING, "Being retried")]

    def queryset(self, request: HttpRequest, rows: QuerySet) -> QuerySet:
        if self.value() == _FAILING:
            return rows.filter(IS_FAILING)
        return rows.filter(state=self.value()) if self.value() else rows


class QueueFilter(admin.SimpleListFilter):
    """Offers the queues in the settings. Django's own filter would read the whole table to find them."""

    title = "queue"
    parameter_name = "queue"

    def lookups(self, request: HttpRequest, model_admin: admin.ModelAdmin) -> list[tuple[str, str]]:
        backends = [backend for backend in task_backends.all() if isinstance(backend, KlammBackend)]
        queues = {queue for backend in backends for queue in backend.queues}
        if self.value():  # Django ignores a filter without choices, as with an empty QUEUES
            queues.add(self.value())
        return [(queue, queue) for queue in sorted(queues)]

    def queryset(self, request: HttpRequest, rows: QuerySet) -> QuerySet:
        return rows.filter(queue=self.value()) if self.value() else rows


@admin.register(StoredResult)
class TaskAdmin(admin.ModelAdmin):
    """Nobody can add, edit or delete a row, because workers rely on it. The change permission allows the actions."""

    list_display = ("shown_task", "shown_state", "queue", "enqueued_at", "attempts", "last_error")
    list_filter = (StateFilter, QueueFilter)
    search_fields = ("task",)
    search_help_text = "Enter a complete id, or a part of a task's path."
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

    def get_search_results(self, request: HttpRequest, rows: QuerySet, term: str) -> tuple[QuerySet, bool]:
        """Looks an id up by the primary key. Django's own search ignores case, so it would read the whole table."""
        with_id = rows.filter(id=term.strip())
        if "-" in term or with_id.exists():  # Klamm's ids have hyphens, and paths have none
            return with_id, False
        matches, may_have_duplicates = super().get_search_results(request, rows, term)
        return matches, may_have_duplicates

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
        report = f"{verb} {changed_count} of {len(selected)}"
        if changed_count == len(selected):
            self.message_user(request, f"{report}.", messages.SUCCESS)
        else:
            self.message_user(request, f"{report}, because {rule}.", messages.WARNING)

    @admin.display(description="task", ordering="task")
    def shown_task(self, row: StoredResult) -> str:
        return _wrapped(row.task)

    @admin.display(description="state", ordering="state")
    def shown_state(self, row: StoredResult) -> str:
        if row.send_at is not None:
            return "Ready, not sent yet"
        if row.state == State.READY and row.errors:
            return "Waiting for a retry"
        return str(State(row.state).label)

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
        errors = row.errors
        return _wrapped(Truncator(summary(errors[-1])).chars(200)) if errors else "-"

    @admin.display(description="errors, newest first")
    def tracebacks(self, row: StoredResult) -> str:
        tracebacks = [(_printable(error.traceback),) for error in reversed(row.errors)]
        return format_html_join("", '<pre style="white-space: pre-wrap">{}</pre>', tracebacks) or "-"


def _retry(row: StoredResult) -> bool:
    backend = task_backends[row.backend]
    if not isinstance(backend, KlammBackend):
        raise InvalidTaskBackend(f"the backend {row.backend!r} is no longer Klamm's")
    return backend.retry(row)


def _wrapped(text: str) -> str:
    """Lets a long path break, so that it does not push the last column out of the window."""
    return str(format_html('<span style="overflow-wrap: anywhere">{}</span>', _printable(text)))


def _as_json(value: Any) -> str:
    text = json.dumps(value, indent=2, ensure_ascii=False)
    return str(format_html('<pre style="white-space: pre-wrap">{}</pre>', _printable(text)))


def _as_time(time: datetime | None) -> str:
    return str(display_for_value(time, "-"))


def _printable(text: str) -> str:
    """Escapes lone surrogates, which a task's strings may have, and which no page can hold."""
    return text.encode(errors="backslashreplace").decode()
