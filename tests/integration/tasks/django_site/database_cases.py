"""Commits, the outbox, recurring tasks and the admin. test_django.py runs this file on SQLite and on PostgreSQL."""

import asyncio
import logging
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from datetime import UTC, datetime, timedelta
from types import ModuleType
from unittest import mock

import pytest
from checks.tasks import add, change_arguments, leave_autocommit_off, say
from django.contrib.auth.models import Permission, User
from django.core.checks import run_checks
from django.core.management import call_command
from django.core.management.base import CommandError, SystemCheckError
from django.db import DatabaseError, DataError, OperationalError, connection, connections, transaction
from django.db.migrations.recorder import MigrationRecorder
from django.db.models.signals import post_delete, post_init
from django.tasks import default_task_backend
from django.test.utils import CaptureQueriesContext
from django.utils import timezone
from klamm.client import ConfigResource, KafkaError, KafkaTimeoutError, MessageSizeTooLargeError
from klamm.operations.archive.backup import back_up
from klamm.operations.archive.restore import restore
from klamm.tasks.connection import Connection
from klamm.tasks.django import Cancelled, KlammBackend, WorkerLost, run_due_tasks, upkeep
from klamm.tasks.django.errors import summary, task_error
from klamm.tasks.django.library_names import update
from klamm.tasks.django.results.models import StoredResult
from klamm.tasks.django.schedule import Entry
from klamm.tasks.django.worker import Worker

pytestmark = pytest.mark.django_db
with_commits = pytest.mark.django_db(transaction=True)
with_two_databases = pytest.mark.django_db(transaction=True, databases=["default", "other"])

BACKEND = {"BACKEND": "klamm.tasks.django.KlammBackend"}
MORNING = {"task": "checks.tasks.add", "cron": "0 7 * * *", "args": [1, 2]}
LIST = "/admin/klamm_results/storedresult/"


def sent(klamm):
    return [record.json["args"] for record in klamm.topic("default").records()]


def values(results):
    return sorted(result.return_value for result in results)


@contextmanager
def outage():
    with mock.patch.object(Connection, "send", side_effect=KafkaTimeoutError("no broker responds")):
        yield


@contextmanager
def later(**duration):
    with mock.patch("django.utils.timezone.now", return_value=timezone.now() + timedelta(**duration)):
        yield


def do_upkeep():
    with ExitStack() as stack:
        Worker("default", (), stack).upkeep.run_once()


# --- commits ---------------------------------------------------------------------------------------------------------


@with_commits
def test_a_task_is_sent_after_the_commit_and_never_after_a_rollback(klamm, queue, has_results):
    with transaction.atomic():
        add.enqueue(1, 1)
        with transaction.atomic():
            add.enqueue(2, 2)
            transaction.set_rollback(True)
        assert sent(klamm) == []
    with transaction.atomic():
        add.enqueue(3, 3)
        transaction.set_rollback(True)
    assert sent(klamm) == [[1, 1]]
    assert StoredResult.objects.filter(send_at=None).count() == StoredResult.objects.count() == int(has_results)


def test_the_transaction_of_a_test_does_not_count(klamm, queue, has_results):
    add.enqueue(1, 1)
    assert sent(klamm) == [[1, 1]]
    with transaction.atomic():
        add.enqueue(2, 2)
    with transaction.atomic():
        add.enqueue(3, 3)
        transaction.set_rollback(True)
    assert values(run_due_tasks()) == [2, 4]
    assert run_due_tasks() == []


@with_two_databases
def test_a_task_waits_for_the_commit_of_another_database(klamm, queue, has_results):
    with transaction.atomic(using="other"):
        add.enqueue(1, 1)
        transaction.set_rollback(True, using="other")
    with transaction.atomic(using="other"):
        add.enqueue(2, 2)
        assert sent(klamm) == []
    assert sent(klamm) == [[2, 2]]
    assert StoredResult.objects.count() == int(has_results)


@with_two_databases
@pytest.mark.parametrize("aliases", [("default", "other"), ("other", "default")])
def test_a_task_commits_with_the_results_or_else_waits_for_all_databases(klamm, queue, has_results, aliases):
    outer, inner = aliases
    for undone in ("default", "other", "none"):
        with transaction.atomic(using=outer):
            with transaction.atomic(using=inner):
                say.enqueue(undone)
                transaction.set_rollback(undone == inner, using=inner)
            transaction.set_rollback(undone == outer, using=outer)
    assert sent(klamm) == ([["other"], ["none"]] if has_results else [["none"]])


@with_commits
def test_no_database_means_at_once(klamm, queue, settings, monkeypatch):
    monkeypatch.setattr(KlammBackend, "supports_get_result", False)
    settings.TASKS = {"default": BACKEND | {"OPTIONS": {"database": None}}}
    with transaction.atomic():
        add.enqueue(1, 1)
        assert sent(klamm) == [[1, 1]]


@with_commits
def test_a_task_that_cannot_be_sent_fails_before_the_commit(queue, has_results):
    with transaction.atomic():
        with pytest.raises(MessageSizeTooLargeError):
            say.enqueue("x" * 2_000_000)
        with pytest.raises(KafkaError, match="366"):
            say.using(run_after=timezone.now() + timedelta(days=400)).enqueue("late")
    assert not StoredResult.objects.exists()


@with_commits
def test_without_results_the_commit_raises_a_failed_send(queue, monkeypatch):
    monkeypatch.setattr(KlammBackend, "supports_get_result", False)
    with outage(), pytest.raises(KafkaTimeoutError), transaction.atomic():
        add.enqueue(1, 1)


# --- the outbox ------------------------------------------------------------------------------------------------------


@with_commits
def test_a_worker_sends_what_a_request_could_not(klamm, queue):
    with outage(), transaction.atomic():
        result = add.enqueue(1, 2)
    assert StoredResult.prune(days=0) == 0
    with later(seconds=10):
        do_upkeep()
        do_upkeep()
    assert sent(klamm) == [[1, 2]]
    assert values(run_due_tasks()) == [3]
    assert add.get_result(result.id).return_value == 3


@with_commits
def test_a_transaction_by_hand_leaves_the_send_to_a_worker(klamm, queue):
    transaction.set_autocommit(False)
    try:
        add.enqueue(1, 1)
        transaction.rollback()
        add.enqueue(2, 2)
        transaction.commit()
    finally:
        transaction.set_autocommit(True)
    with later(seconds=10):
        do_upkeep()
    assert sent(klamm) == [[2, 2]]


def test_a_task_that_was_sent_twice_runs_once_even_if_it_fails(klamm, queue):
    result = add.enqueue(1, 2, failures=9)
    StoredResult.objects.get(id=result.id).try_to_send(default_task_backend.send)
    assert len(sent(klamm)) == 2
    assert [attempt.status for attempt in run_due_tasks()] == ["READY", "READY", "FAILED"]
    queue.wait_drained()
    assert len(queue.dead_letters()) == 1


def test_a_task_that_its_topic_refuses_fails_and_blocks_no_other(klamm, queue):
    with default_task_backend.connection.admin() as admin:
        admin.alter_configs([ConfigResource("TOPIC", "default", {"max.message.bytes": "2000"})])
    large = say.enqueue("x" * 5_000)
    add.enqueue(1, 2)
    assert values(run_due_tasks()) == [3]
    large.refresh()
    assert (large.status, large.errors[0].exception_class) == ("FAILED", MessageSizeTooLargeError)


# --- results always end ----------------------------------------------------------------------------------------------


def test_a_result_that_cannot_be_stored_does_not_repeat_its_task(queue, monkeypatch):
    finish = StoredResult.finish

    def refuse_values(result, send_id):
        if result.status == "SUCCESSFUL":
            raise DataError("too large")
        finish(result, send_id)

    monkeypatch.setattr(StoredResult, "finish", refuse_values)
    result = add.enqueue(1, 2)
    assert [attempt.status for attempt in run_due_tasks()] == ["FAILED"]
    assert add.get_result(result.id).status == "FAILED"
    queue.wait_drained()
    assert "has run" in queue.dead_letters()[0].reason


def test_an_unavailable_database_costs_no_attempt(queue, monkeypatch):
    begin = StoredResult.begin
    errors = [OperationalError("it is down")] * 5

    def begin_later(*args, **kwargs):
        if errors:
            raise errors.pop()
        return begin(*args, **kwargs)

    monkeypatch.setattr(StoredResult, "begin", begin_later)
    add.enqueue(1, 2)
    assert [(attempt.status, attempt.attempts) for attempt in run_due_tasks()] == [("SUCCESSFUL", 1)]


def test_the_result_of_a_task_that_is_gone_fails(queue, monkeypatch):
    result = add.enqueue(1, 2)
    with monkeypatch.context() as patch:
        patch.delattr("checks.tasks.add")
        assert run_due_tasks() == []
    result.refresh()
    assert (result.status, result.errors[0].exception_class) == ("FAILED", LookupError)


@with_commits
def test_an_attempt_is_lost_only_if_nobody_confirms_it(queue, monkeypatch):
    monkeypatch.setattr(upkeep, "_WATCH_SECONDS", 0)
    with outage():
        results = alive, last, early = [add.enqueue(number, 0) for number in range(3)]
    for result in results:
        update(result, status="RUNNING")
        StoredResult.begin(result, "", is_last_attempt=result is not early)

    def statuses():
        return [add.get_result(result.id).status for result in results]

    with ExitStack() as stack, later(hours=1):  # as after an outage of the database, or a change of the clocks
        worker = Worker("default", (), stack)
        worker.upkeep.run_once()
        assert statuses() == ["RUNNING"] * 3
        StoredResult.confirm_attempts([alive.id])
        worker.upkeep.run_once()
    assert statuses() == ["RUNNING", "FAILED", "READY"]
    assert add.get_result(last.id).errors[0].exception_class is WorkerLost
    assert StoredResult.prune(days=-1) == 0


def test_a_dead_letter_has_no_login(queue):
    with mock.patch("checks.tasks.note", side_effect=OSError("postgres://ann:secret@db/shop is down")):
        say.enqueue("hello")
        run_due_tasks()
    queue.wait_drained()
    assert queue.dead_letters()[0].reason == "OSError: postgres://***@db/shop is down"


def test_only_three_tracebacks_are_stored(klamm):
    klamm.queue("default", attempts=6)
    result = add.enqueue(1, 2, failures=9)
    run_due_tasks("default")
    result.refresh()
    assert ["Traceback" in error.traceback for error in result.errors] == [True, False, False, False, True, True]
    assert [summary(error) for error in result.errors] == [f"ValueError: attempt {number}" for number in range(1, 7)]


@with_commits
def test_pruning_keeps_the_tasks_that_may_still_have_a_job_or_a_dead_letter(klamm, queue, monkeypatch):
    failed, cancelled = (add.enqueue(1, 2, failures=9) for _ in range(2))
    retried = say.enqueue("hello")
    add.enqueue(1, 2, failures=1)  # an automatic retry leaves no dead letter
    with monkeypatch.context() as patch:
        patch.delattr("checks.tasks.say")
        run_due_tasks()
    for result in (cancelled, retried):
        assert default_task_backend.retry(StoredResult.objects.get(id=result.id))
    assert StoredResult.objects.get(id=cancelled.id).cancel()
    assert [(result.id, result.status) for result in run_due_tasks()] == [(retried.id, "SUCCESSFUL")]
    waiting = add.enqueue(2, 2)

    assert StoredResult.prune(days=-1) == 1
    assert {row.id for row in StoredResult.objects.all()} == {failed.id, cancelled.id, retried.id, waiting.id}


def test_pruning_does_not_load_all_rows_at_once():
    rows = (StoredResult(id=str(number), used_at=timezone.now(), state="SUCCESSFUL") for number in range(1200))
    StoredResult.objects.bulk_create(rows)
    sent_signals = []

    def note(signal, **_):
        sent_signals.append(signal)

    post_init.connect(note)
    post_delete.connect(note)
    try:
        assert StoredResult.prune(days=0) == 1200
    finally:
        post_init.disconnect(note)
        post_delete.disconnect(note)
    assert 0 < sent_signals.index(post_delete) <= 500 and not StoredResult.objects.exists()


def test_a_task_that_changes_its_arguments_does_not_change_its_result(queue):
    result = change_arguments.enqueue([1, 2, 3], {})
    run_due_tasks()
    stored = change_arguments.get_result(result.id)
    assert (stored.status, stored.args) == ("SUCCESSFUL", [[1, 2, 3], {}])


@with_commits
def test_a_task_that_leaves_autocommit_off_has_its_result(queue):
    result = leave_autocommit_off.enqueue()
    run_due_tasks()
    connection.rollback()
    transaction.set_autocommit(True)
    assert leave_autocommit_off.get_result(result.id).status == "SUCCESSFUL"


@pytest.mark.parametrize("field", ["run_after", "enqueued_at"])
def test_a_time_that_no_database_can_return_is_not_stored(klamm, queue, field):
    record = {"id": "0", "task": "checks.tasks.add", "args": [1, 2], "kwargs": {}, field: "9999-12-31T23:59:59-12:00"}
    klamm.topic("default").seed([record])
    assert run_due_tasks() == []
    assert not StoredResult.objects.exists()


def test_a_time_with_a_zone_works_without_use_tz(queue, settings):
    settings.USE_TZ = False
    add.using(run_after=datetime.now(UTC)).enqueue(1, 2)
    assert values(run_due_tasks()) == [3]


def test_each_failure_is_logged_once(queue, caplog):
    add.enqueue(1, 2, failures=9)
    with caplog.at_level(logging.INFO):
        run_due_tasks()
    assert [str(record.exc_info[1]) for record in caplog.records if record.exc_info] == [
        "attempt 1",
        "attempt 2",
        "attempt 3",
    ]
    assert sum(record.levelno >= logging.WARNING for record in caplog.records) == 3


def execute(statement):
    with connection.cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchall() if cursor.description else None


@with_commits
def test_a_table_of_an_unknown_migration_is_refused_until_it_is_dropped(queue):
    with outage():
        add.enqueue(1, 2)
    applied = MigrationRecorder(connection).migration_qs.filter(app="klamm_results")
    applied.exclude(name__startswith="0001").delete()
    applied.update(name="0001_initial")
    execute(f"alter table {StoredResult._meta.db_table} rename to klamm_results_storedresult")
    rows = execute("select * from klamm_results_storedresult")

    with pytest.raises(DatabaseError):
        add.enqueue(5, 6)
    for command in (["migrate"], ["migrate", "--fake-initial"], ["klamm_worker", "--burst", "--threads=1"]):
        with pytest.raises(CommandError, match="another version"):
            call_command(*command, verbosity=0)
    assert execute("select * from klamm_results_storedresult") == rows != []
    assert [migration.name for migration in applied] == ["0001_initial"]

    execute("drop table klamm_results_storedresult")
    call_command("migrate", verbosity=0)
    add.enqueue(3, 4)
    assert values(run_due_tasks()) == [7]


@with_commits
def test_a_task_whose_job_a_restore_has_lost_is_sent_again(klamm, tmp_path):
    klamm.queue("default", attempts=9, backoff_s=600)
    do_upkeep()
    add.enqueue(1, 1)
    asyncio.run(back_up(tmp_path, bootstrap_servers=klamm.grpc_bootstrap_servers))
    add.enqueue(2, 2)
    running = StoredResult.objects.filter(id=add.enqueue(3, 3).id)
    running.update(state="RUNNING", send_id="lost")
    klamm.reset()
    asyncio.run(restore(tmp_path, bootstrap_servers=klamm.grpc_bootstrap_servers))

    do_upkeep()
    do_upkeep()
    assert sorted(sent(klamm)) == [[1, 1], [1, 1], [2, 2]]
    assert values(run_due_tasks()) == [2, 4]
    running.update(state="READY")  # its attempt has failed
    do_upkeep()
    assert values(run_due_tasks()) == [6]
    assert StoredResult.prune(days=0) == 0  # each may have a second job


@with_commits
def test_the_migration_keeps_tasks_that_may_have_been_retried_by_hand(queue):
    with outage():
        retried = StoredResult.objects.get(id=add.enqueue(1, 2).id)
    assert retried.cancel()
    with mock.patch("klamm.tasks.django.results.models._AFTER_ERROR", ""):
        assert default_task_backend.retry(retried)
    add.enqueue(3, 4)
    call_command("migrate", "klamm_results", "0001", verbosity=0)
    call_command("migrate", verbosity=0)
    assert values(run_due_tasks()) == [3, 7]
    assert StoredResult.prune(days=0) == 1
    assert StoredResult.objects.get().id == retried.id


# --- recurring tasks -------------------------------------------------------------------------------------------------


def test_each_tick_makes_one_task(queue, settings):
    entry = {"task": "checks.tasks.add", "cron": "0 7 * * *", "args": [1], "kwargs": {"other": 2}}
    settings.TASKS = {"default": BACKEND | {"OPTIONS": {"schedule": {"morning": entry}}}}
    assert run_due_tasks() == []
    assert run_due_tasks(now=datetime(2030, 1, 1, 6, 59, 59)) == []
    assert values(run_due_tasks(now=datetime(2030, 1, 1, 7, 0))) == [3]
    assert StoredResult.prune(days=0) == 0
    assert run_due_tasks(now=datetime(2030, 1, 1, 7, 30)) == []
    assert values(run_due_tasks(now=datetime(2030, 1, 2, 7, 59))) == [3]


def schedule(settings, **entries):
    settings.TASKS = {"default": BACKEND | {"OPTIONS": {"schedule": entries}}}


def test_a_new_entry_waits_and_a_known_one_makes_up_its_last_tick(queue, settings):
    schedule(settings, morning=MORNING)
    assert run_due_tasks(now=datetime(2030, 1, 1, 7, 1)) == []
    [result] = run_due_tasks(now=datetime(2030, 1, 9, 23, 0))
    assert result.id.startswith("tick-20300109")
    with later(days=1):
        assert StoredResult.prune(days=0) == 1
    assert run_due_tasks(now=datetime(2030, 1, 10, 6, 0)) == []

    schedule(settings, renamed=MORNING)
    assert values(run_due_tasks(now=datetime(2030, 1, 10, 12, 0))) == [3]
    schedule(settings, renamed=MORNING | {"cron": "0 9 * * *"})
    assert run_due_tasks(now=datetime(2030, 1, 10, 13, 0)) == []


def test_an_entry_that_is_known_only_by_its_results_makes_up_its_last_tick(queue, settings):
    schedule(settings, morning=MORNING)
    [entry] = default_task_backend.schedule()
    default_task_backend.enqueue_tick(entry, timezone.make_aware(datetime(2030, 1, 1, 7)).astimezone(UTC))
    assert values(run_due_tasks(now=datetime(2030, 1, 2, 12, 0))) == [3, 3]


def test_a_suspended_worker_makes_up_the_last_tick():
    entry = Entry.parse("default", "morning", MORNING)
    now = datetime(2030, 1, 9, 23, tzinfo=UTC)
    assert [tick.day for tick in entry.ticks(now - timedelta(days=3), now)] == [9]


def test_a_renamed_entry_repeats_no_tick(queue, settings):
    def run_with(now, **arguments):
        schedule = {name: MORNING | {"args": args} for name, args in arguments.items()}
        settings.TASKS = {"default": BACKEND | {"OPTIONS": {"schedule": schedule}}}
        return values(run_due_tasks(now=now))

    now = datetime(2030, 1, 1, 7, 0)
    assert run_with(now, morning=[1, 2], equal=[1, 2]) == [3, 3]
    assert run_with(now, renamed=[1, 2], equal=[1, 2]) == []
    assert run_with(now, morning=[2, 2]) == []
    assert run_with(now, renamed=[1, 2], new=[2, 3]) == [5]
    assert run_with(now + timedelta(days=1), renamed=[1, 2]) == [3]


def test_the_id_of_a_tick_is_the_same_in_all_versions():
    """Otherwise the old and the new workers of an upgrade could both run a tick."""
    result_id = Entry.parse("default", "morning", MORNING).result_id(datetime(2030, 1, 1, 7, tzinfo=UTC))
    assert result_id == "tick-20300101T070000Z-af17f4a081a01853310c54c3a4fc4712"


@with_commits
def test_workers_with_two_names_for_an_entry_make_one_task_at_the_same_moment(queue):
    if connection.vendor == "sqlite":
        pytest.skip("the threads of a database in memory do not wait for each other")
    ticks = [datetime(2030, 1, day, 7, tzinfo=UTC) for day in range(1, 21)]
    barrier = threading.Barrier(2, timeout=30)

    def work(name):
        backend = KlammBackend("default", {"OPTIONS": {"schedule": {name: MORNING}}})
        for tick in ticks:
            barrier.wait()
            backend.enqueue_tick(backend.schedule()[0], tick)
        connections.close_all()

    with ThreadPoolExecutor(2) as workers:
        list(workers.map(work, ["old", "new"]))
    assert StoredResult.objects.count() == len(ticks)


def test_a_failed_tick_is_retried_until_its_entry_has_a_newer_one(klamm, settings):
    queue = klamm.queue("default", attempts=9, backoff_s=600)
    schedule = {
        "checks.tasks.add": {"cron": "0 7 * * *", "args": [1, 2, 9]},
        "checks.tasks.say": {"cron": "0 9 * * *", "args": ["another entry"]},
    }
    settings.TASKS = {"default": BACKEND | {"OPTIONS": {"schedule": schedule}}}

    def retries():
        klamm.time.advance(hours=2)
        return {result.id: (result.status, result.attempts) for result in run_due_tasks()}

    [first] = run_due_tasks(now=datetime(2030, 1, 1, 7, 0))
    run_due_tasks(now=datetime(2030, 1, 1, 9, 0))
    assert retries() == {first.id: ("READY", 2)}

    [second] = run_due_tasks(now=datetime(2030, 1, 2, 7, 0))
    assert retries() == {first.id: ("FAILED", 2), second.id: ("READY", 2)}
    klamm.wait_until(queue.dead_letters)
    assert "ValueError: attempt 2" in queue.dead_letters()[0].reason

    assert default_task_backend.retry(StoredResult.objects.get(id=first.id))
    assert [(result.id, len(result.errors)) for result in run_due_tasks()] == [(first.id, 3)]


def test_a_record_cannot_take_the_id_of_a_tick(klamm, queue, settings):
    entry = {"cron": "0 7 * * *", "args": [1, 2]}
    settings.TASKS = {"default": BACKEND | {"OPTIONS": {"schedule": {"checks.tasks.add": entry}}}}
    tick = timezone.make_aware(datetime(2030, 1, 1, 7, 0)).astimezone(UTC)
    result_id = Entry.parse("default", "checks.tasks.add", entry).result_id(tick)
    klamm.topic("default").seed([{"id": result_id, "task": "checks.tasks.add", "args": [0, 0], "kwargs": {}}])
    run_due_tasks()
    assert values(run_due_tasks(now=tick)) == [3]


@pytest.mark.parametrize(
    ("line", "start", "expected"),
    [
        ("30 2 * * *", datetime(2027, 3, 27, 23, tzinfo=UTC), ["01:00"]),  # 02:30 does not exist
        ("30 2 * * *", datetime(2027, 10, 30, 23, tzinfo=UTC), ["00:30"]),  # it exists twice
        ("30 * * * *", datetime(2027, 10, 30, 23, tzinfo=UTC), ["23:30", "00:30", "01:30", "02:30"]),
    ],
)
@pytest.mark.parametrize("step", [timedelta(minutes=1), timedelta(minutes=48)])
def test_ticks_when_summer_time_begins_and_ends(settings, line, start, expected, step):
    settings.TIME_ZONE = "Europe/Berlin"
    entry = Entry.parse("default", "checks.tasks.hand_on", line)
    times = [start + number * step for number in range(timedelta(hours=4) // step)]
    ticks = [tick for since in times for tick in entry.ticks(since, since + step)]
    assert [f"{tick:%H:%M}" for tick in ticks] == expected


def test_a_new_worker_makes_up_only_for_the_latest_tick():
    entry = Entry.parse("default", "checks.tasks.hand_on", "* * * * *")
    now = datetime(2030, 1, 1, 7, 0, 30, tzinfo=UTC)
    assert entry.ticks(None, now) == [now.replace(second=0)]
    assert len(entry.ticks(now - timedelta(minutes=3), now)) == 3


@pytest.mark.parametrize(
    ("options", "hint"),
    [
        ({"schedule": {"checks.tasks.hand_on": "61 * * * *"}}, "minute"),
        ({"schedule": {"checks.tasks.hand_on": "@daily"}}, "@daily"),
        ({"schedule": {"checks.tasks.hand_on": "0 0 30 2 *"}}, "day"),
        ({"schedule": {"checks.tasks.hand_on": 60}}, "cron line"),
        ({"schedule": {"checks.tasks.gone": "* * * * *"}}, "gone"),
        ({"schedule": {"checks.tasks.note": "* * * * *"}}, "@task"),
        ({"schedule": {"checks.tasks.add": "* * * * *"}}, "one"),
        ({"schedule": {"checks.tasks.hand_on": {"schedule": "* * * * *"}}}, "'schedule'"),
        ({"schedule": {"checks.tasks.say": {"cron": "* * * * *", "args": [object()]}}}, "object"),
        ({"schedule": ["checks.tasks.hand_on"]}, "dictionary"),
        ({"reject_on": "builtins.KeyError"}, "reject_on"),
        ({"reject_on": ["builtins.Missing"]}, "Missing"),
        ({"reject_on": ["builtins.print"]}, "print"),
        ({"database": "missing"}, "missing"),
        ({"servers": "here"}, "servers"),
        ({"queue_options": {"attempt": 3}}, "attempts"),
    ],
)
def test_a_mistake_fails_the_system_checks(settings, options, hint):
    settings.TASKS = {"default": BACKEND | {"OPTIONS": options}}
    with pytest.raises(SystemCheckError, match=hint):
        call_command("check")


@pytest.mark.parametrize(
    ("second", "is_refused"),
    [
        ({}, True),
        ({"QUEUES": []}, True),
        ({"QUEUES": ["fault"], "OPTIONS": {"prefix": "de"}}, True),
        ({"OPTIONS": {"bootstrap_servers": "here:9192"}}, True),
        ({"OPTIONS": {"bootstrap_servers": "there:9192"}}, False),
        ({"OPTIONS": {"prefix": "once."}}, False),
        ({"QUEUES": ["once"]}, False),
        ({"BACKEND": "django.tasks.backends.dummy.DummyBackend"}, False),
    ],
)
def test_two_backends_cannot_share_a_queue(settings, second, is_refused):
    settings.TASKS = {"default": BACKEND | {"OPTIONS": {"bootstrap_servers": "here:9192"}}, "once": BACKEND | second}
    assert [error.id for error in run_checks() if error.is_serious()] == (["klamm.E004"] if is_refused else [])


@pytest.mark.parametrize(("mode", "can_fail"), [(None, True), ("deferred", True), ("IMMEDIATE", False)])
def test_the_check_warns_if_a_worker_can_make_transactions_of_sqlite_fail(mode, can_fail):
    with mock.patch.dict(connection.settings_dict["OPTIONS"], transaction_mode=mode):
        found = [message.id for message in default_task_backend.check()]
    assert found == (["klamm.W001"] if can_fail and connection.vendor == "sqlite" else [])


def test_the_annotations_of_a_recurring_task_are_not_evaluated(settings, monkeypatch):
    module = ModuleType("typed_tasks")
    monkeypatch.setitem(sys.modules, module.__name__, module)
    source = "from django.tasks import task\n@task\ndef report(day: OnlyForTypeCheckers = None): ..."
    exec(compile(source, "typed_tasks.py", "exec", dont_inherit=True), vars(module))
    settings.TASKS = {"default": BACKEND | {"OPTIONS": {"schedule": {"typed_tasks.report": "* * * * *"}}}}
    assert [message for message in default_task_backend.check() if message.is_serious()] == []


def test_a_schedule_needs_the_results(settings, monkeypatch):
    settings.TASKS = {"default": BACKEND | {"OPTIONS": {"schedule": {"checks.tasks.hand_on": "* * * * *"}}}}
    call_command("check")
    monkeypatch.setattr(KlammBackend, "supports_get_result", False)
    with pytest.raises(SystemCheckError, match="INSTALLED_APPS"):
        call_command("check")


# --- the admin -------------------------------------------------------------------------------------------------------


def act(client, action, *results):
    return client.post(LIST, {"action": action, "_selected_action": [result.id for result in results]}, follow=True)


def test_the_admin_shows_a_failed_task_and_retries_it(queue, admin_client):
    failed = add.enqueue("<b>\ud800", 1)
    done = add.enqueue(1, 2)
    run_due_tasks()
    listed = admin_client.get(LIST, {"state__exact": "FAILED"}).text
    assert failed.id in listed and done.id not in listed and "TypeError" in listed
    page = admin_client.get(f"{LIST}{failed.id}/change/").text
    assert page.count("Traceback (most recent call last)") == 3 and "&lt;b&gt;" in page

    assert "Retried 1 of 2" in act(admin_client, "retry", failed, done).text
    assert [(attempt.id, attempt.attempts) for attempt in run_due_tasks()] == [(failed.id, n) for n in (1, 2, 3)]


def listed_ids(client, **parameters):
    return {row.id for row in client.get(LIST, parameters).context["cl"].result_list}


def test_the_admin_finds_the_tasks_that_are_being_retried(klamm, admin_client, monkeypatch):
    klamm.queue("default", backoff_s=600)
    failing = add.enqueue('"errors": []', {"errors": []})
    renamed = say.enqueue("hello")
    add.enqueue(1, 2)
    with monkeypatch.context() as patch:
        patch.delattr("checks.tasks.say")
        run_due_tasks("default")
        add.enqueue(3, 4)
        assert listed_ids(admin_client, state__exact="FAILING") == {failing.id, renamed.id}
    renamed.refresh()
    assert (renamed.status, renamed.attempts, renamed.errors[0].exception_class) == ("READY", 1, LookupError)

    klamm.time.advance(hours=1)
    run_due_tasks("default")
    renamed.refresh()
    assert (renamed.status, renamed.attempts) == ("SUCCESSFUL", 2)
    assert listed_ids(admin_client, state__exact="FAILING") == {failing.id}


@pytest.mark.parametrize(
    ("error", "line"),
    [
        (DataError("duplicate key\nDETAIL: it exists"), "django.db.utils.DataError: duplicate key"),
        (KeyError(), "KeyError"),
        (ExceptionGroup("both", [KeyError(), OSError()]), "ExceptionGroup: both (2 sub-exceptions)"),
    ],
)
def test_the_last_error_names_the_exception(error, line):
    with pytest.raises(type(error)):
        raise error from DataError("its cause")
    assert summary(task_error(error)) == line


def test_the_admin_finds_ids_and_queues_without_reading_every_row(klamm, admin_client):
    with outage():
        ordinary = add.enqueue(1, 2)
        urgent = say.using(queue_name="urgent").enqueue("now")
    for term, expected in ((ordinary.id, {ordinary.id}), ("a-pruned-id", set())):
        with CaptureQueriesContext(connection) as queries:
            assert listed_ids(admin_client, q=term) == expected
        statements = [query["sql"] for query in queries if "klamm_results_task" in query["sql"]]
        assert statements and all('"id" = ' in statement for statement in statements)
    assert listed_ids(admin_client, q="tasks.say") == listed_ids(admin_client, queue="urgent") == {urgent.id}


def test_the_admin_cancels_only_a_waiting_task(klamm, queue, admin_client):
    done = add.enqueue(1, 2)
    run_due_tasks()
    waiting = add.using(run_after=timezone.now() + timedelta(hours=1)).enqueue(2, 2)
    assert "Cancelled 1 of 2" in act(admin_client, "cancel", waiting, done).text
    klamm.time.advance(hours=2)
    assert run_due_tasks() == []
    waiting.refresh()
    assert (waiting.status, waiting.errors[0].exception_class) == ("FAILED", Cancelled)
    queue.wait_drained()
    assert not queue.dead_letters()


def test_a_task_that_has_begun_since_it_was_read_is_not_cancelled(queue):
    row = StoredResult.objects.get(id=add.enqueue(1, 2).id)
    run_due_tasks()
    assert not row.cancel()
    assert add.get_result(row.id).return_value == 3


@pytest.mark.parametrize(("permission", "state"), [("view", "READY"), ("change", "CANCELLED")])
def test_the_actions_need_the_permission_to_change(queue, client, permission, state):
    user = User.objects.create(username="ann", is_staff=True)
    user.user_permissions.add(Permission.objects.get(codename=f"{permission}_storedresult"))
    client.force_login(user)
    assert act(client, "cancel", add.enqueue(1, 2)).status_code == 200
    assert StoredResult.objects.get().state == state
