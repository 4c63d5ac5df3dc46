"""The table of results, which is also the outbox of tasks that are not sent yet.

    from                 to           when
    -                    READY        a task is enqueued, in the caller's transaction
    READY, FAILED        RUNNING      a worker begins an attempt; a failed task may return from the dead letters
    RUNNING              SUCCESSFUL   the task has returned. This is final
    RUNNING              READY        an attempt has failed, was lost or was postponed, and another one follows
    READY, RUNNING       FAILED       no attempt follows
    READY                CANCELLED    somebody cancels it. Django has no such status, so its result says FAILED
    FAILED, CANCELLED    READY        somebody retries it

Every change is one UPDATE whose condition names the state that it expects. That needs no lock and no transaction, so it
works the same on every database.

A task can be sent twice, because its sender can die before it has noted the send. Each send therefore has its own id.
The first job that a worker begins claims the row with that id, and the job of any other send is dropped.
That also makes it safe to send all unfinished tasks again after a restore, without knowing whose jobs are lost.
"""

import hashlib
import json
import logging
import uuid
from collections.abc import Callable, Collection
from dataclasses import asdict
from datetime import datetime, timedelta
from typing import Any, Final, Self, override

from django.db import Error as DatabaseError
from django.db import connections, models, router, transaction
from django.tasks import TaskResult, TaskResultStatus
from django.tasks.base import TaskError
from django.utils import timezone

from ....client import KafkaError, MessageSizeTooLargeError
from ....client.structs import TopicInfo
from ....proto.delays import DELAY_MS_MAX
from ..attempt import Attempt
from ..errors import Cancelled, WorkerLost, summary, task_error
from ..library_names import RETURN_VALUE, set_return_value, update
from ..message import ID_LENGTH_MAX, Message, parse_time
from ..schedule import TICK_AGE_MAX, TICK_PREFIX, Entry, entry_digest, id_range, tick_of
from ..traces import TraceContext
from .notes import KeptResult, KnownEntry, KnownQueue

logger = logging.getLogger(__name__)

SEND_TIME: Final = timedelta(seconds=5)
"""How long a row is left to the process that is sending it."""
SILENCE_MAX: Final = timedelta(minutes=1)
"""An attempt is lost if its worker has not confirmed it for this long."""

IS_FAILING: Final = models.Q(state__in=("READY", "RUNNING")) & ~models.Q(data__contains='"errors": []')
"""Selects the tasks that have an error but have not ended. Arguments cannot match, because their quotes are escaped."""

_AFTER_ERROR: Final = "again-"
"""Begins the id of each send of a task that has failed or was cancelled before. An earlier job may still exist."""
_PRUNE_BATCH_ROWS: Final = 500
"""Django loads the rows that it deletes if the site has a receiver of `post_delete` for all models."""
_TIMES: Final = ("started_at", "last_attempted_at", "finished_at")

type Send = Callable[[str, Message, TraceContext], None]
"""Sends a message to a queue, or raises a `KafkaError`."""


class State(models.TextChoices):
    """The status of a result, or that it was cancelled."""

    READY = "READY"
    RUNNING = "RUNNING"
    SUCCESSFUL = "SUCCESSFUL"
    FAILED = "FAILED"
    CANCELLED = "CANCELLED"


class StoredResult(models.Model):
    """The latest state of a task. Its JSON is text, because JSON columns refuse some values, such as NaN."""

    id = models.CharField(primary_key=True, max_length=ID_LENGTH_MAX)
    used_at = models.DateTimeField(db_index=True)  # its last change, or its `run_after` if that is later
    data = models.TextField()
    state = models.CharField(max_length=10, choices=State, db_index=True)
    task = models.CharField(max_length=255)
    backend = models.CharField(max_length=255)
    queue = models.CharField(max_length=255)
    send_id = models.CharField(max_length=ID_LENGTH_MAX, default="")  # of the job that has claimed it
    send_at = models.DateTimeField(null=True, db_index=True)  # when a worker sends it; None once it is sent
    lost_at = models.DateTimeField(null=True, db_index=True)  # when its running attempt counts as lost

    class Meta:
        db_table = "klamm_results_task"
        verbose_name = "task"
        default_permissions = ("change", "view")

    @override
    def __str__(self) -> str:
        return f"{self.task} {self.id}"

    @property
    def details(self) -> dict[str, Any]:
        """The fields of the result, as JSON."""
        return dict(json.loads(self.data))

    @property
    def message(self) -> Message:
        """The task with its arguments."""
        return Message.decode(self.details["message"])

    @property
    def errors(self) -> list[TaskError]:
        """The errors of its attempts, oldest first."""
        return [TaskError(**fields) for fields in self.details["errors"]]

    @classmethod
    def database(cls) -> str:
        """Returns the alias of the database with this table."""
        return str(router.db_for_write(cls))

    @classmethod
    def rows(cls) -> models.QuerySet:
        """Returns all rows, and never from a replica, which may be behind."""
        return cls.objects.using(cls.database())

    def copy_to(self, result: TaskResult) -> None:
        """Gives a new result of this task the stored state."""
        details = self.details
        update(
            result,
            status=TaskResultStatus(details["status"]),
            errors=self.errors,
            worker_ids=details["worker_ids"],
            **{name: parse_time(details[name]) for name in _TIMES},
        )
        set_return_value(result, details[RETURN_VALUE])

    @classmethod
    def prune(cls, days: float) -> int:
        """Deletes the results that have not changed for this long since they were due, and returns their number.

        It deletes only tasks that have succeeded, and were neither retried by hand nor sent again after a restore. Any
        other one may still have a job or a dead letter, and only its result keeps that from running a task that has
        succeeded or was cancelled. The last hour's runs of recurring tasks stay too, because they would be made again.
        """
        now = timezone.now()
        old = cls.rows().filter(used_at__lt=now - timedelta(days=days), state=State.SUCCESSFUL)
        old = old.exclude(send_id__startswith=_AFTER_ERROR)
        old = old.exclude(models.Exists(KeptResult.objects.filter(id=models.OuterRef("id"))))
        old = old.exclude(id__startswith=TICK_PREFIX, used_at__gt=now - TICK_AGE_MAX)
        deleted_count = 0
        while ids := list(old.order_by("used_at").values_list("id", flat=True)[:_PRUNE_BATCH_ROWS]):
            count, _ = old.filter(id__in=ids).delete()
            deleted_count += count
        return deleted_count

    # --- sending -----------------------------------------------------------------------------------------------------

    @classmethod
    def add(cls, result: TaskResult, trace_context: TraceContext) -> Self:
        """Stores a new task, which the caller should send after the commit."""
        columns = _columns(result, trace_context=trace_context)
        row: Self = cls.rows().create(id=result.id, send_at=timezone.now() + SEND_TIME, **columns)
        return row

    @classmethod
    def add_tick(cls, result: TaskResult, scheduled_ids: Collection[str]) -> Self | None:
        """Stores a recurring task like `add`, or returns None if its tick has this task already.

        That task may have the id of a name which the entry had earlier, or has in a newer worker.

        :param scheduled_ids: the ids for this tick of all entries in the schedule. Two equal entries both run
        """
        if cls.rows().filter(id=result.id).exists():
            return None
        lock_id, last_id = id_range(result.id)
        call = _call_of(Message.decode(Message.of(result).encode()))
        with transaction.atomic(using=cls.database()):
            # Not all databases have locks by name, but all make the second insert of a key wait for the first one.
            cls.rows().create(id=lock_id, used_at=timezone.now()).delete()
            same_tick = cls.rows().filter(id__range=(lock_id, last_id), backend=result.backend)
            for row in same_tick:
                if row.id == result.id or (row.id not in scheduled_ids and _call_of(row.message) == call):
                    return None
            return cls.add(result, {})

    @classmethod
    def ticks_owed_after(cls, entry: Entry, schedule: Collection[Entry], now: datetime) -> datetime:
        """Returns the time after which a missed tick of this entry must be made up."""
        last_id = None
        if not KnownEntry.objects.using(cls.database()).filter(id=entry.digest).exists():  # this search is slow
            ticks = cls.rows().filter(id__startswith=TICK_PREFIX, id__endswith=entry.digest)
            last_id = ticks.order_by("-id").values_list("id", flat=True).first()
        return KnownEntry.register(cls.database(), entry, schedule, tick_of(last_id) if last_id else None, now)

    @classmethod
    def note_tick(cls, entry: Entry, tick: datetime) -> None:
        """Notes that this tick has its task, so that it is not made up after its result is pruned."""
        KnownEntry.advance(cls.database(), entry, tick)

    @classmethod
    def resend_if_restored(cls, backend_alias: str, queue: str, topic: TopicInfo) -> int:
        """Makes the unfinished tasks of a queue overdue if its topic was restored or replaced. Returns their number.

        A topic that is younger than the backup is not restored, but created again.
        """
        key = hashlib.sha256(f"{backend_alias} {queue}".encode()).hexdigest()
        unrestored = f"{topic.topic_id}"
        history = f"{unrestored} {topic.restores[-1].time_ms}" if topic.restores else unrestored
        queues = KnownQueue.objects.using(cls.database())
        known, _ = queues.get_or_create(id=key, defaults={"history": unrestored})
        if known.history == history:
            return 0
        with transaction.atomic(using=cls.database()):
            if not queues.filter(id=key, history=known.history).update(history=history):  # another worker has done it
                return 0
            unfinished = cls.rows().filter(backend=backend_alias, queue=queue, state__in=(State.READY, State.RUNNING))
            count: int = unfinished.update(send_at=timezone.now())
            kept = KeptResult.objects.using(cls.database())
            ids = unfinished.exclude(id__in=kept.values("id")).values_list("id", flat=True)
            kept.bulk_create([KeptResult(id=result_id) for result_id in ids], batch_size=_PRUNE_BATCH_ROWS)
            return count

    def try_to_send(self, send: Send) -> None:
        """Sends this task. It is committed, so a failure only leaves it to a worker, and must not fail the request."""
        database = connections[self.database()]
        if not database.in_atomic_block and not database.get_autocommit():
            return  # the caller manages its transaction by hand, and may still roll it back
        try:
            self._send(send)
        except (KafkaError, DatabaseError) as error:
            logger.warning("task_not_sent id=%s path=%s: a worker will send it. %s", self.id, self.task, error)

    @classmethod
    def send_overdue(cls, backend_alias: str, queue: str, send: Send, count_max: int) -> None:
        """Sends the tasks of a queue that their senders have left behind, or whose jobs may be lost.

        A running task waits until its attempt has failed. A sent task is no longer claimed by its earlier job.

        :raises KafkaError: one could not be sent
        """
        overdue = cls.rows().filter(backend=backend_alias, queue=queue, state=State.READY, send_at__lte=timezone.now())
        for row in overdue.order_by("send_at")[:count_max]:
            send_at = timezone.now() + SEND_TIME
            unchanged = overdue.filter(id=row.id, send_at=row.send_at)  # or another worker has it
            if unchanged.update(send_at=send_at, send_id=""):
                row.send_at = send_at
                row._send(send)

    def _send(self, send: Send) -> None:
        prefix = _AFTER_ERROR if self.details["errors"] else ""
        message = self.message._replace(send_id=f"{prefix}{uuid.uuid4()}")
        try:
            send(self.queue, message, self.details.get("trace_context", {}))
        except MessageSizeTooLargeError as error:  # for the topic, whose limit `enqueue` does not know
            if self.fail(error):
                logger.error("task_not_sent id=%s path=%s: it has failed. %s", self.id, self.task, error)
        else:
            self.rows().filter(id=self.id, send_at=self.send_at).update(send_at=None)

    # --- running -----------------------------------------------------------------------------------------------------

    @classmethod
    def begin(cls, result: TaskResult, send_id: str, *, is_last_attempt: bool) -> bool:
        """Stores a running result. Returns False if the task has succeeded, is cancelled, or belongs to another job."""
        columns = _columns(result, is_last_attempt=is_last_attempt)
        columns |= {"send_id": send_id, "send_at": None, "lost_at": timezone.now() + SILENCE_MAX}
        if cls._runnable(result.id, result.task.queue_name, send_id).update(**columns):
            return True
        if result.id.startswith(TICK_PREFIX):  # a row for a forged id would keep the real tick from running
            return not cls.rows().filter(id=result.id).exists()
        _, is_new = cls.rows().get_or_create(id=result.id, defaults=columns)  # it was pruned, or never stored
        return bool(is_new)

    @classmethod
    def finish(cls, result: TaskResult, send_id: str) -> None:
        """Stores the result of an attempt."""
        columns = _columns(result) | {"lost_at": None}
        if result.is_finished:
            columns["send_at"] = None  # a restore may have set it during the attempt
        cls._runnable(result.id, result.task.queue_name, send_id).update(**columns)

    @classmethod
    def fail_without_run(cls, attempt: Attempt, message: Message, error: Exception, *, is_final: bool) -> None:
        """Stores an attempt that could not call its task, for example because the task is unknown."""
        status = TaskResultStatus.FAILED if is_final else TaskResultStatus.READY
        for row in cls._runnable(message.id, attempt.queue, message.send_id):
            details = {
                "status": status,
                "errors": row._errors_with(error),
                "worker_ids": attempt.worker_ids(row.details["worker_ids"]),
                "last_attempted_at": attempt.began_at,
                "finished_at": timezone.now() if is_final else None,
            }
            row._replace(details, state=status, send_id=message.send_id, send_at=None, lost_at=None)

    @classmethod
    def is_superseded(cls, queue: str, message: Message) -> bool:
        """Returns True if this is a tick that waits for a retry, and its entry has a newer tick."""
        if not message.id.startswith(TICK_PREFIX):
            return False
        waiting = cls._runnable(message.id, queue, message.send_id).filter(IS_FAILING, state=State.READY)
        newer = cls.rows().filter(id__gt=message.id, id__startswith=TICK_PREFIX, id__endswith=entry_digest(message.id))
        return bool(waiting.exists() and newer.exists())

    @classmethod
    def _runnable(cls, result_id: str, queue: str, send_id: str) -> models.QuerySet:
        rows = cls.rows().filter(id=result_id, queue=queue, send_id__in=("", send_id))
        return rows.exclude(state__in=(State.SUCCESSFUL, State.CANCELLED))

    @classmethod
    def confirm_attempts(cls, result_ids: Collection[str]) -> None:
        """Notes that the worker of these running tasks is alive."""
        cls.rows().filter(id__in=result_ids, lost_at__isnull=False).update(lost_at=timezone.now() + SILENCE_MAX)

    def end_lost_attempt(self) -> None:
        """Ends an attempt whose whole worker has died. After the last one, no worker would get this job again."""
        error = WorkerLost("its worker has stopped responding")
        if not self.details["is_last_attempt"]:
            details = {"status": TaskResultStatus.READY, "errors": self._errors_with(error)}
            self._replace(details, state=State.READY, lost_at=None)
        elif self.fail(error):
            logger.error("task_lost id=%s path=%s: its worker has died in the last attempt", self.id, self.task)

    # --- changes by others -------------------------------------------------------------------------------------------

    def fail(self, error: Exception, state: str = State.FAILED) -> bool:
        """Ends this task with an error, even if its code is gone. Returns False if the row has changed meanwhile."""
        details = {"status": TaskResultStatus.FAILED, "finished_at": timezone.now(), "errors": self._errors_with(error)}
        return self._replace(details, state=state, send_at=None, lost_at=None)

    def cancel(self, reason: str = "the task was cancelled") -> bool:
        """Cancels this task if it is waiting for an attempt. Returns False if it is running or has ended."""
        return self.state == State.READY and self.fail(Cancelled(reason), State.CANCELLED)

    def reset(self) -> bool:
        """Makes this task ready to be sent again. Returns False unless it has failed or was cancelled."""
        if self.state not in (State.FAILED, State.CANCELLED):
            return False
        details = {"status": TaskResultStatus.READY, "finished_at": None}
        return self._replace(details, state=State.READY, send_id="", send_at=timezone.now() + SEND_TIME)

    def _errors_with(self, error: Exception) -> list[dict[str, str]]:
        return _stored_errors([*self.errors, task_error(error)])

    def _replace(self, details: dict[str, Any], **columns: Any) -> bool:
        """Changes this row, unless somebody else has done so since it was read."""
        columns["data"] = json.dumps(self.details | details, default=str)
        columns["used_at"] = _used_at(self.message.run_after)
        if not self.rows().filter(id=self.id, data=self.data, lost_at=self.lost_at).update(**columns):
            return False
        for name, value in columns.items():
            setattr(self, name, value)
        return True


def _call_of(message: Message) -> tuple[str, Any, Any]:
    return message.task, message.args, message.kwargs


def _columns(
    result: TaskResult, *, is_last_attempt: bool = False, trace_context: TraceContext | None = None
) -> dict[str, Any]:
    task = result.task
    details = {name: getattr(result, name) for name in (*_TIMES, "status", "worker_ids", RETURN_VALUE)}
    details["errors"] = _stored_errors(result.errors)
    details["is_last_attempt"] = is_last_attempt
    details["message"] = Message.of(result).encode()
    if trace_context:  # only until the first attempt, because the job carries it from then on
        details["trace_context"] = trace_context
    return {
        "data": json.dumps(details, default=str),
        "used_at": _used_at(task.run_after),
        "state": result.status,
        "task": task.module_path[:255],
        "backend": result.backend,
        "queue": task.queue_name,
    }


def _stored_errors(errors: list[TaskError]) -> list[dict[str, str]]:
    """Keeps the tracebacks of the first error and the last two, because twenty of them can take over 100 KB."""
    stored = [asdict(error) for error in errors]
    for index in range(1, len(errors) - 2):
        stored[index]["traceback"] = summary(errors[index])
    return stored


def _used_at(run_after: datetime | None) -> datetime:
    now: datetime = timezone.now()
    wait_s = 0 if run_after is None else run_after.timestamp() - now.timestamp()  # only one of them may have a zone
    return now + timedelta(seconds=min(max(0, wait_s), DELAY_MS_MAX / 1000))
