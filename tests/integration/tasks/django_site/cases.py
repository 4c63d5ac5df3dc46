"""The backend inside a Django site. test_django.py runs this file with Django 6 and pytest-django."""

import asyncio
import json
import sys
from datetime import timedelta

import pytest
from checks.tasks import add, hand_on, misbehave
from django.core import mail
from django.core.management import CommandError, call_command
from django.tasks import default_task_backend, signals, task_backends
from django.tasks.exceptions import InvalidTask, InvalidTaskBackend, TaskResultDoesNotExist
from django.utils import timezone
from klamm.client import Admin
from klamm.tasks.django import KlammBackend, run_due_tasks
from klamm.tasks.django.message import Message
from klamm.tasks.django.results.models import StoredResult
from outcomes import charge

pytestmark = pytest.mark.django_db


def reasons(queue):
    queue.wait_drained()
    return [dead_letter.reason for dead_letter in queue.dead_letters()]


def test_attempts_signals_and_results(klamm, queue, has_results):
    seen = []

    def note(signal, task_result, **_):
        seen.append((task_result.status, task_result.attempts))
        if signal is signals.task_finished:
            raise RuntimeError("a broken receiver repeats nothing")

    for signal in (signals.task_enqueued, signals.task_started, signals.task_finished):
        signal.connect(note)
    try:
        result = add.enqueue(1, other=2, failures=1)
        assert run_due_tasks()[-1].return_value == 3
    finally:
        for signal in (signals.task_enqueued, signals.task_started, signals.task_finished):
            signal.disconnect(note)
    assert seen == [("READY", 0), ("RUNNING", 1), ("READY", 1), ("RUNNING", 2), ("SUCCESSFUL", 2)]
    if has_results:
        result.refresh()
        assert (result.return_value, result.attempts, result.errors[0].exception_class) == (3, 2, ValueError)
        assert result.enqueued_at < result.started_at < result.last_attempted_at < result.finished_at
        klamm.topic("default").seed([Message.of(result).encode()])
        assert run_due_tasks() == []
    else:
        with pytest.raises(NotImplementedError):
            result.refresh()
        assert not StoredResult.objects.exists()


@pytest.mark.parametrize(
    ("task", "args", "statuses", "reason"),
    [
        (add, (1, 2, 9), ["READY", "READY", "FAILED"], "ValueError: attempt 3"),
        (misbehave, ("exit",), ["READY", "READY", "FAILED"], "SystemExit(3)"),
        (misbehave, ("return",), ["FAILED"], "not JSON"),
        (charge, ("card expired",), ["FAILED"], "the card has expired"),
    ],
)
def test_a_task_that_fails_becomes_a_dead_letter(queue, task, args, statuses, reason):
    result = task.enqueue(*args)
    assert [each.status for each in run_due_tasks()] == statuses
    [found] = reasons(queue)
    assert reason in found and len(task.get_result(result.id).errors) == len(statuses)


def test_postponing_costs_no_attempt(klamm, queue):
    charge.enqueue("rate limited")
    for _ in range(4):
        assert [(each.status, each.attempts, each.errors) for each in run_due_tasks()] == [("READY", 1, [])]
        klamm.time.advance(seconds=60)


def test_a_retry_after_a_pause_knows_that_it_is_the_last(klamm):
    klamm.queue("default", attempts=2, backoff_s=600)
    add.enqueue(1, 2, failures=9)
    assert [each.status for each in run_due_tasks()] == ["READY"]
    klamm.time.advance(minutes=10)
    assert [(each.status, each.attempts) for each in run_due_tasks()] == [("FAILED", 2)]


def test_records_can_only_run_tasks(klamm, queue):
    good = {"id": "1", "task": "checks.tasks.add", "args": [1, 2], "kwargs": {}}
    names = ["this.s", "os.getpid", "checks.tasks.add.func", "checks.tasks.gone", "django.conf.settings", ""]
    changes = [{"id": "1" * 65}, {"args": {}}, {"task": None}, {"run_after": 5}, {"run_after": "2030-01-01"}]
    malformed = [b"", b"\xff", b"[]", *(json.dumps(good | each).encode() for each in changes)]
    klamm.topic("default").seed([*malformed, *(good | {"task": name} for name in names), good])
    assert [each.return_value for each in run_due_tasks()] == [3] and "this" not in sys.modules
    queue.wait_drained()
    found = sorted((each.delivery_count, each.reason.partition(":")[0]) for each in queue.dead_letters())
    assert found == [(1, "not a task of Django")] * len(malformed) + [(3, "LookupError")] * len(names)


@pytest.mark.parametrize("use_tz", [True, False])
def test_run_after_and_pruning(klamm, queue, settings, use_tz):
    settings.USE_TZ = use_tz
    past, future = (add.using(run_after=timezone.now() + timedelta(days=days)).enqueue(days, 0) for days in (-1, 30))
    assert [each.id for each in run_due_tasks()] == [past.id]
    assert (StoredResult.prune(days=1), StoredResult.prune(days=0)) == (0, 1)
    with pytest.raises(TaskResultDoesNotExist):
        past.refresh()
    klamm.time.advance(days=29)
    assert run_due_tasks() == []
    klamm.time.advance(days=1)
    assert [(each.id, each.task.run_after) for each in run_due_tasks()] == [(future.id, future.task.run_after)]


def test_tasks_of_tasks_are_run_in_any_queue(klamm):
    hand_on.using(queue_name="urgent").enqueue()
    assert run_due_tasks("default") == []
    assert [each.task.name for each in run_due_tasks()] == ["hand_on", "add"]


def test_async_requests_share_the_connection(queue, monkeypatch):
    monkeypatch.setattr(KlammBackend, "supports_get_result", False)
    asyncio.run(add.aenqueue(1, 2))
    assert [each.return_value for each in run_due_tasks()] == [3]
    assert task_backends.create_connection("default").connection is default_task_backend.connection


def test_on_commit(queue, has_results, django_capture_on_commit_callbacks):
    with django_capture_on_commit_callbacks(execute=True), open("on_commit.py", encoding="utf-8") as sample:
        exec(sample.read(), {})
        assert queue.progress()["default", 0].lag == 0
    run_due_tasks()
    assert [each.to for each in mail.outbox] == [["ann@example.org"]]


def test_a_test_does_not_take_the_tasks_of_a_real_cluster(queue, monkeypatch):
    add.enqueue(1, 2)
    describe = Admin.describe_cluster
    with monkeypatch.context() as patch:
        patch.setattr(Admin, "describe_cluster", lambda admin: describe(admin)._replace(is_test_cluster=False))
        with pytest.raises(InvalidTaskBackend, match="test cluster"):
            run_due_tasks()
    assert [(each.return_value, each.attempts) for each in run_due_tasks()] == [(3, 1)]


def test_mistakes_are_refused(klamm, settings):
    call_command("makemigrations", "--check", "--dry-run")
    with pytest.raises(InvalidTask, match="priority"):
        add.using(priority=1)
    for arguments in (["missing"], ["--backend=missing"], ["--threads=0"], ["--threads=2", "--time-limit=5"]):
        with pytest.raises(CommandError):
            call_command("klamm_worker", *arguments)
    backend = {"BACKEND": "klamm.tasks.django.KlammBackend"}
    for mistake, name in (({"OPTIONS": {"servers": 1}}, "servers"), ({"QUEUES": ["a b"]}, "a b")):
        settings.TASKS = {"default": backend | mistake}
        with pytest.raises(CommandError, match=name):
            call_command("klamm_worker")


def test_strict_queues_reject_a_task_of_another_queue(klamm, settings):
    backend = {"BACKEND": "klamm.tasks.django.KlammBackend", "QUEUES": ["default", "urgent"]}
    settings.TASKS = {"default": {**backend, "OPTIONS": {"strict_queues": True}}}
    urgent = klamm.queue("urgent")
    add.using(queue_name="urgent").enqueue(1, 1)
    add.enqueue(2, 2)
    assert [result.return_value for result in run_due_tasks()] == [4]
    [reason] = reasons(urgent)
    assert "strict_queues" in reason
