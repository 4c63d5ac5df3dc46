"""What Sentry and OpenTelemetry learn of tasks. test_django.py runs this file."""

import json
from contextlib import ExitStack
from datetime import timedelta
from pathlib import Path
from unittest import mock

import pytest
import sentry_sdk
from checks.tasks import add, say
from django.db import connection, transaction
from django.tasks import default_task_backend, task
from django.utils import timezone
from klamm.client import KafkaTimeoutError
from klamm.tasks.connection import Connection
from klamm.tasks.django import Postpone, run_due_tasks
from klamm.tasks.django.results.models import StoredResult
from klamm.tasks.django.worker import Worker
from monitoring import provider

pytestmark = pytest.mark.django_db

tracer = provider.get_tracer("site")
RUN_OF_ADD = ["send default", "process default", "run checks.tasks.add"]


def read(name):
    sentry_sdk.flush()
    provider.force_flush()
    return [json.loads(line) for line in Path(name).read_text(encoding="utf-8").splitlines()]


@pytest.fixture(autouse=True)
def empty_files():
    sentry_sdk.flush()
    provider.force_flush()
    Path("events").write_bytes(b"")
    Path("spans").write_bytes(b"")


def branches():
    """Returns the names from the root of its trace to each span that has no children."""
    spans = {span["context"]["span_id"]: span for span in read("spans")}
    parent_ids = {span["parent_id"] for span in spans.values()}

    def names(span_id):
        return [*names(spans[span_id]["parent_id"]), spans[span_id]["name"]] if span_id else []

    return [names(span_id) for span_id in spans if span_id not in parent_ids]


@task
def sign_in_and_wait():
    sentry_sdk.set_user({"id": "ann"})
    sentry_sdk.add_breadcrumb(message="signed in")
    raise Postpone(600)


class UnprintableError(Exception):
    def __str__(self):
        raise TypeError


@task
def fail_unprintably():
    raise UnprintableError


def test_sentry_gets_each_failed_attempt_and_nothing_of_an_earlier_task(queue, has_results):
    sign_in_and_wait.enqueue()
    run_due_tasks()
    result = add.enqueue(1, 2, failures=9)
    run_due_tasks()
    events = read("events")
    assert [event["exception"]["values"][-1]["value"] for event in events] == ["attempt 1", "attempt 2", "attempt 3"]
    assert len({event["contexts"]["trace"]["trace_id"] for event in events}) == 3
    for event in events:
        assert (event["transaction"], event["tags"]["task.id"]) == ("checks.tasks.add", result.id)
        assert not event.get("user") and "signed in" not in str(event["breadcrumbs"])


def test_sentry_hears_of_jobs_that_cannot_run(klamm, queue, monkeypatch, caplog):
    say.enqueue("hello")
    monkeypatch.delattr("checks.tasks.say")
    klamm.topic("default").seed([b"not JSON"])
    run_due_tasks()
    types = sorted(event["exception"]["values"][-1]["type"] for event in read("events"))
    assert types == ["LookupError"] * 3 + ["Reject"]

    # Version 2 of Sentry would send a second event for an error that is logged without its exception.
    logged = [record for record in caplog.records if record.name == "klamm.tasks.django.runner"]
    assert [bool(record.exc_info) for record in logged] == [True] * 4


def test_an_error_that_cannot_be_reported_is_still_stored(queue):
    result = fail_unprintably.enqueue()
    run_due_tasks()
    result.refresh()
    assert (result.status, len(result.errors)) == ("FAILED", 3)


def test_a_trace_outlasts_a_commit_a_delay_and_a_retry(klamm, has_results):
    klamm.queue("default", backoff_s=600)
    with transaction.atomic(), tracer.start_as_current_span("request"):
        add.using(run_after=timezone.now() + timedelta(minutes=10)).enqueue(1, 2, failures=1)
    for _ in range(3):
        run_due_tasks("default")
        klamm.time.advance(hours=1)
    assert branches() == [["request", *RUN_OF_ADD]] * 2
    runs = [span for span in read("spans") if span["name"].startswith("run")]
    assert [span["status"]["status_code"] for span in runs] == ["ERROR", "UNSET"]


def test_the_upkeep_continues_stored_traces_and_begins_one_only_for_a_tick(queue, settings):
    sampled_by_sentry = set()

    def trace_query(execute, *arguments):
        with tracer.start_as_current_span("query"), sentry_sdk.start_span(name="query") as span:
            sampled_by_sentry.add(span.sampled)
            return execute(*arguments)

    options = {"schedule": {"checks.tasks.add": {"cron": "* * * * *", "args": [1, 2]}}}
    settings.TASKS = {"default": settings.TASKS["default"] | {"OPTIONS": options}}
    [entry] = default_task_backend.schedule()
    StoredResult.ticks_owed_after(entry, [entry], timezone.now() - timedelta(minutes=1))  # a new entry would wait
    outage = mock.patch.object(Connection, "send", side_effect=KafkaTimeoutError("no broker responds"))
    with outage, tracer.start_as_current_span("request"):
        add.enqueue(1, 2)
    StoredResult.objects.update(send_at=timezone.now())
    with ExitStack() as stack, connection.execute_wrapper(trace_query):
        Worker("default", (), stack).upkeep.run_once()
    run_due_tasks()
    assert sorted(branches()) == [["request", *RUN_OF_ADD], RUN_OF_ADD]
    assert sampled_by_sentry == {False}
