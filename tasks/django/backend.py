"""The backend: it checks a task, stores it if results are kept, and sends it after the commit."""

import uuid
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Final

from django.apps import apps
from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.db import connections
from django.tasks import Task, TaskResult, TaskResultStatus, signals, task_backends
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.exceptions import TaskResultDoesNotExist
from django.utils import timezone
from django.utils.module_loading import import_string

from ...client import KafkaConfigurationError
from ..connection import Connection
from . import traces
from .commits import after_commit, open_transactions
from .message import Message, find_task
from .schedule import Entry
from .traces import TraceContext, TracedConnection

if TYPE_CHECKING:
    from .results.models import StoredResult

RESULTS_APP: Final = "klamm.tasks.django.results"

# Django creates a backend for each thread and each async request. Those with the same options share a connection.
_connections: Final[dict[str, Connection]] = {}


class KlammBackend(BaseTaskBackend):
    """Keeps each queue of Django in a queue of Klamm.

    Its `OPTIONS` are the arguments of `Connection`, and these:

    * `database`: the alias of the only database whose commit a task waits for, or None for none. Default: all
    * `reject_on`: the paths of the exceptions after which a task is not retried
    * `schedule`: the recurring tasks
    * `strict_queues`: see `may_run`
    """

    supports_defer = True
    supports_async_task = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        arguments = dict(self.options)
        self._waits_for_all = "database" not in arguments
        self._database = arguments.pop("database", None)
        self._reject_on = arguments.pop("reject_on", [])
        self._schedule = arguments.pop("schedule", {})
        self._strict_queues = arguments.pop("strict_queues", False)
        self._connection_arguments = arguments

    @cached_property
    def connection(self) -> Connection:
        """The queues. It raises `KafkaConfigurationError` for an unknown option, which `check` reports first."""
        arguments = self._connection_arguments
        return _connections.setdefault(repr(arguments), TracedConnection(**arguments))

    @property
    def supports_get_result(self) -> bool:
        """True if the app for results is installed."""
        return bool(apps.is_installed(RESULTS_APP))

    @property
    def results(self) -> type[StoredResult] | None:
        """The model of the results, which can be imported only if their app is installed."""
        return apps.get_model("klamm_results.StoredResult") if self.supports_get_result else None

    def enqueue(self, task: Task, args: Any, kwargs: Any) -> TaskResult:
        """Sends a task, and waits until the brokers have stored it. In a transaction, it is sent after the commit.

        With the app for results, the task is stored first, and a worker sends it if this fails. If a transaction is
        open in that app's database, the task commits with it. Otherwise it waits for all open transactions.

        :raises KafkaError: the task is too large or too far in the future. Without that app, also if it may not be
            stored; in a transaction, the commit raises that error
        :raises ClusterNotChosenError: a test calls this, and has not chosen the backend's cluster
        """
        self.validate_task(task)
        result = self._new_result(task, Message(task.module_path, args, kwargs, _new_id(), timezone.now(), None))
        message = Message.of(result)._replace(send_id=_new_id())
        value = message.encode().encode()
        trace_context = traces.current_context()  # the caller's span may have ended before the task is sent
        headers = [(name, text.encode()) for name, text in trace_context.items()]
        Message.decode(value)  # like the next line, it raises now what would otherwise fail after the commit
        self.connection.check(task.queue_name, value, at=_due_at(message), headers=headers)

        awaited = {alias for alias in open_transactions() if self._waits_for_all or alias == self._database}
        results = self.results
        if results is None:
            after_commit(awaited, partial(self._send_and_announce, result, message, trace_context))
        elif results.database() in awaited:
            self._store_and_send(results, result, trace_context)
        else:
            after_commit(awaited, partial(self._store_and_send, results, result, trace_context))
        return result

    def enqueue_tick(self, entry: Entry, tick: datetime) -> None:
        """Enqueues a recurring task, unless some worker has done so for this tick, perhaps under another name."""
        assert self.results is not None, "a schedule needs them"
        message = Message(entry.task.module_path, entry.args, entry.kwargs, entry.result_id(tick), timezone.now(), None)
        result = self._new_result(entry.task, message)
        scheduled_ids = [scheduled.result_id(tick) for scheduled in self._entries]
        if (row := self.results.add_tick(result, scheduled_ids)) is not None:
            self._send_row_and_announce(row, result)

    def send(self, queue: str, message: Message, trace_context: TraceContext) -> None:
        """Sends a message, and waits until the brokers have stored it.

        :raises KafkaError: it may or may not be stored
        """
        with traces.continuing(trace_context):
            self.connection.send(queue, message.encode().encode(), at=_due_at(message))

    def get_result(self, result_id: str) -> TaskResult:
        """Returns the stored result of a task.

        :raises TaskResultDoesNotExist: there is no such result, or it was pruned
        """
        if self.results is None:
            raise NotImplementedError(f'To store results, add "{RESULTS_APP}" to INSTALLED_APPS.')
        row = self.results.rows().filter(id=result_id).first()
        if row is None:
            raise TaskResultDoesNotExist(result_id)
        result = self.result_of(row.queue, row.message)
        row.copy_to(result)
        return result

    def retry(self, row: StoredResult) -> bool:
        """Enqueues a stored task again, with all its attempts. Returns False unless it has failed or was cancelled."""
        if not row.reset():
            return False
        after_commit([row.database()], partial(row.try_to_send, self.send))
        return True

    def result_of(self, queue: str, message: Message) -> TaskResult:
        """Returns a new result for the task of a message.

        :raises LookupError: the task is unknown
        :raises InvalidTask: this backend cannot run it
        """
        task = find_task(message.task)
        return self._new_result(
            task.using(backend=self.alias, queue_name=queue, run_after=message.run_after, priority=0), message
        )

    def may_run(self, task: Task) -> bool:
        """Returns False if queues are strict, and a decoded task is declared for another queue or backend."""
        if not self._strict_queues:
            return True
        declared = find_task(task.module_path)
        return bool(declared.queue_name == task.queue_name and declared.backend == self.alias)

    def schedule(self) -> list[Entry]:
        """Returns the recurring tasks, and imports their modules.

        :raises ImproperlyConfigured: names the first mistake
        """
        name = f"the schedule of TASKS[{self.alias!r}]"
        if not isinstance(self._schedule, Mapping):
            raise ImproperlyConfigured(f'{name} must be a dictionary, such as {{"mails.tasks.digest": "0 7 * * *"}}')
        if self._schedule and self.results is None:
            raise ImproperlyConfigured(f'{name} needs "{RESULTS_APP}" in INSTALLED_APPS, which notes each run')
        return [Entry.parse(self.alias, name, value) for name, value in self._schedule.items()]

    @cached_property
    def _entries(self) -> list[Entry]:
        return self.schedule()

    def final_errors(self) -> tuple[type[Exception], ...]:
        """Returns the exceptions of the option `reject_on`, and imports their modules.

        :raises ImproperlyConfigured: names the first mistake
        """
        rule = f'reject_on of TASKS[{self.alias!r}] must list the paths of exceptions, as in ["builtins.KeyError"]'
        if not isinstance(self._reject_on, list | tuple):
            raise ImproperlyConfigured(rule)
        error_classes = []
        for path in self._reject_on:
            try:
                imported = import_string(path) if isinstance(path, str) else None
            except ImportError as error:
                raise ImproperlyConfigured(f"{rule}: {error}") from None
            if not isinstance(imported, type) or not issubclass(imported, Exception):
                raise ImproperlyConfigured(f"{rule}, but it has {path!r}")
            error_classes.append(imported)
        return tuple(error_classes)

    def check(self, **kwargs: Any) -> Iterator[checks.CheckMessage]:
        """Yields the mistakes in the settings, for Django's system checks."""
        if self._database is not None and self._database not in list(connections):
            message = f"the database of TASKS[{self.alias!r}] is {self._database!r}, which is not in DATABASES"
            yield checks.Error(message, hint="Name one of its aliases, or None.", id="klamm.E001")
        if self.results is not None and not connections[self.results.database()].settings_dict["AUTOCOMMIT"]:
            yield checks.Error(f"the database of {RESULTS_APP} must have AUTOCOMMIT", id="klamm.E001")
        if self.results is not None and _is_sqlite_with_deferred_locks(self.results.database()):
            message = 'a transaction can fail with "database is locked" while a worker stores a result in SQLite'
            hint = f'Add "transaction_mode": "IMMEDIATE" to the OPTIONS of DATABASES[{self.results.database()!r}].'
            yield checks.Warning(message, hint=hint, id="klamm.W001")
        try:
            self.schedule()
            self.final_errors()
        except ImproperlyConfigured as error:
            yield checks.Error(str(error), id="klamm.E002")
        try:
            connection = self.connection
            for queue in sorted(self.queues):
                connection.topic(queue)
        except KafkaConfigurationError as error:
            yield checks.Error(f"TASKS[{self.alias!r}]: {error}", id="klamm.E003")
        for other in task_backends.all():
            if isinstance(other, KlammBackend) and other.alias < self.alias and self._shares_a_queue_with(other):
                message = (
                    f"TASKS[{other.alias!r}] and TASKS[{self.alias!r}] use the same queue, so each would run the "
                    "other's tasks and change their retries"
                )
                hint = 'Give one of them its own "prefix" in OPTIONS, or other QUEUES.'
                yield checks.Error(message, hint=hint, id="klamm.E004")

    def _shares_a_queue_with(self, other: KlammBackend) -> bool:
        servers = self.options.get("bootstrap_servers")
        other_servers = other.options.get("bootstrap_servers")
        if servers and other_servers and servers != other_servers:  # the environment could name either cluster
            return False
        prefix: str = self.options.get("prefix", "")
        other_prefix: str = other.options.get("prefix", "")
        if not self.queues or not other.queues:  # an empty QUEUES allows every name
            return prefix == other_prefix
        topics = {prefix + queue for queue in self.queues}
        return any(other_prefix + queue in topics for queue in other.queues)

    def _store_and_send(self, results: type[StoredResult], result: TaskResult, trace_context: TraceContext) -> None:
        row = results.add(result, trace_context)
        after_commit([results.database()], partial(self._send_row_and_announce, row, result))

    def _send_row_and_announce(self, row: StoredResult, result: TaskResult) -> None:
        row.try_to_send(self.send)
        signals.task_enqueued.send(type(self), task_result=result)

    def _send_and_announce(self, result: TaskResult, message: Message, trace_context: TraceContext) -> None:
        self.send(result.task.queue_name, message, trace_context)
        signals.task_enqueued.send(type(self), task_result=result)

    def _new_result(self, task: Task, message: Message) -> TaskResult:
        return TaskResult(
            task=task,
            id=message.id,
            args=message.args,
            kwargs=message.kwargs,
            backend=self.alias,
            status=TaskResultStatus.READY,
            errors=[],
            worker_ids=[],
            enqueued_at=message.enqueued_at,
            started_at=None,
            last_attempted_at=None,
            finished_at=None,
        )


def _is_sqlite_with_deferred_locks(alias: str) -> bool:
    """Returns True if a transaction that has read fails at its first write, instead of waiting for another writer."""
    database = connections[alias]
    mode = database.settings_dict["OPTIONS"].get("transaction_mode") or "DEFERRED"
    return bool(database.vendor == "sqlite" and mode.upper() == "DEFERRED")


def _new_id() -> str:
    return str(uuid.uuid4())


def _due_at(message: Message) -> datetime | None:
    """Returns when a task is due, or None if it is due now."""
    if message.run_after is None or message.run_after.timestamp() <= timezone.now().timestamp():
        return None
    return message.run_after.astimezone(UTC)
