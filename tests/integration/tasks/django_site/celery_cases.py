"""The recipes of docs/use/celery.md that no other test covers. test_django.py runs this file, with the page's samples.

tests/docs/test_celery_recipes.py names the test of each recipe.
"""

import runpy
import socket
from datetime import UTC, datetime, timedelta
from importlib import import_module
from itertools import pairwise
from unittest import mock

import pytest
from checks.tasks import add, say
from django.contrib.auth.models import User
from django.core.cache import cache
from django.core.management import call_command
from django.db import transaction
from django.tasks import task
from django.utils import timezone
from klamm.client import ConfigResource, KafkaTimeoutError
from klamm.tasks.django import KlammBackend, run_due_tasks
from klamm.tasks.django.schedule import Entry
from two_backends import TASKS as TWO_BACKENDS

pytestmark = pytest.mark.django_db


def use_options(settings, **options):
    settings.TASKS = {"default": {"BACKEND": "klamm.tasks.django.KlammBackend", "OPTIONS": options}}


def statuses(**arguments):
    return [result.status for result in run_due_tasks(**arguments)]


def values():
    return [result.return_value for result in run_due_tasks()]


@pytest.fixture
def retries(klamm, settings):
    """The page's tasks under the page's settings, with a bank that is down."""
    settings.TASKS = TWO_BACKENDS
    call_command("check")
    module = import_module("retries")
    module.bank = mock.Mock(**{"charge.side_effect": ConnectionError, "rates.side_effect": ConnectionError})
    return module


def test_three_retries_come_about_a_minute_apart(klamm, retries):
    add.enqueue(1, 2, failures=9)
    for expected in ("READY", "READY", "READY", "FAILED"):
        assert statuses() == [expected]
        klamm.time.advance(seconds=20)
        assert statuses() == []
        klamm.time.advance(seconds=40)
    assert statuses() == []


def test_a_second_backend_keeps_its_own_attempts(klamm, retries):
    retries.charge.enqueue(7)
    add.enqueue(1, 2, failures=1)
    assert (statuses(), statuses(backend="once")) == (["READY"], ["FAILED"])
    klamm.time.advance(hours=1)
    assert (statuses(), statuses(backend="once")) == (["SUCCESSFUL"], [])
    retries.bank.charge.assert_called_once_with(7)


def test_a_task_gives_up_by_its_attempt(klamm, retries):
    retries.fetch_rates.enqueue()
    for expected in (["READY"], ["FAILED"], []):
        assert statuses() == expected
        klamm.time.advance(minutes=1)


@task(takes_context=True)
def find_owner(context):
    return User.objects.get(last_name=context.task_result.id).username


def test_only_the_listed_errors_are_not_retried(queue, settings):
    settings.TASKS = runpy.run_path("reject_on.py", {"TASKS": settings.TASKS})["TASKS"]
    find_owner.enqueue()
    assert statuses() == ["FAILED"]
    add.enqueue(1, 2, failures=1)
    assert statuses() == ["READY", "SUCCESSFUL"]
    queue.wait_drained()
    [dead_letter] = queue.dead_letters()
    assert "DoesNotExist" in dead_letter.reason


def test_an_id_is_saved_before_its_task_runs(queue, has_results):
    with transaction.atomic():
        result = find_owner.enqueue()
        assert run_due_tasks() == []
        User.objects.create(username="ann", last_name=result.id)
    assert values() == ["ann"]


@task(takes_context=True)
def double(context, number):
    return add.call(context, number, number)


def test_a_direct_call_enqueues_nothing(queue):
    double.enqueue(2)
    assert values() == [4]


@task(takes_context=True)
def report_progress(context):
    cache.set(f"progress-{context.task_result.id}", 50)


def test_progress_is_found_by_the_id(queue, has_results):
    result = report_progress.enqueue()
    run_due_tasks()
    assert cache.get(f"progress-{result.id}") == 50


@task(takes_context=True)
def expire(context):
    return "expired" if timezone.now() - context.task_result.enqueued_at > timedelta(hours=1) else "done"


def test_a_task_can_tell_that_it_has_expired(queue, has_results):
    with mock.patch("django.utils.timezone.now", return_value=timezone.now() - timedelta(hours=2)):
        expire.enqueue()
    assert values() == ["expired"]
    expire.enqueue()
    assert values() == ["done"]


@pytest.mark.parametrize(("line", "seconds"), [("*/5 * * * *", 300), ("0 */6 * * *", 21_600), ("*/30 * * * * *", 30)])
def test_a_cron_line_gives_an_interval(line, seconds):
    entry = Entry.parse("default", "checks.tasks.hand_on", line)
    hours = [datetime(2030, 1, 1, tzinfo=UTC) + timedelta(hours=number) for number in range(31)]
    ticks = [tick for since, now in pairwise(hours) for tick in entry.ticks(since, now)]
    assert {later - earlier for earlier, later in pairwise(ticks)} == {timedelta(seconds=seconds)}


@task(queue_name="urgent")
def hurry():
    pass


def test_a_task_goes_to_its_declared_queue(klamm):
    result = hurry.enqueue()
    assert [attempt.id for attempt in run_due_tasks("urgent")] == [result.id]


def test_a_compressed_task_fits_into_a_small_batch(queue, settings):
    use_options(settings, compression_type="gzip")
    with add.get_backend().connection.admin() as admin:
        admin.alter_configs([ConfigResource("TOPIC", "default", {"max.message.bytes": "2000"})])
    add.enqueue("x" * 5_000, "")
    assert values() == ["x" * 5_000]


def test_the_options_name_the_brokers_and_limit_the_wait(klamm, settings, monkeypatch):
    monkeypatch.setattr(KlammBackend, "supports_get_result", False)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        servers = f"127.0.0.1:{silent.getsockname()[1]}"
        monkeypatch.setenv("KLAMM_TEST_SERVERS", servers)
        use_options(settings, bootstrap_servers=servers, send_timeout_ms=100)
        with pytest.raises(KafkaTimeoutError, match="send_timeout_ms=100"):
            say.enqueue("hello")


def test_the_immediate_backend_needs_no_cluster(settings):
    settings.TASKS = {"default": {"BACKEND": "django.tasks.backends.immediate.ImmediateBackend"}}
    assert add.enqueue(1, 2).return_value == 3
