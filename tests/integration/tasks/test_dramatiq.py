"""The broker for Dramatiq, with Dramatiq's own workers and with gunicorn."""

import os
import re
import runpy
import signal
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import dramatiq
import httpx
import pytest
from dramatiq.results import Results
from dramatiq.results.backends import StubBackend
from harness.free_ports import free_range
from harness.sample_project import write_files
from harness.samples import run_python, sample
from harness.waiting import PROMPT_MS, WAIT_MS, WAIT_S, wait_for
from klamm.client import KafkaConfigurationError, MessageSizeTooLargeError, ShareConsumer
from klamm.client.environment import choose_for_tests
from klamm.proto.errors import KafkaTimeoutError, NodeNotReadyError
from klamm.tasks.connection import Connection
from klamm.tasks.dramatiq import KlammBroker
from klamm.tasks.running_tests import ClusterNotChosenError
from klamm.testing import Kit

APP = """# app.py
import os, pathlib, time, dramatiq
from klamm.tasks.dramatiq import KlammBroker

dramatiq.set_broker(KlammBroker())

@dramatiq.actor
def work(name):
    os.write(1, f"began {name} in {os.getpid()}\\n".encode())
    while not pathlib.Path("go").exists():
        time.sleep(0.01)
    os.write(1, f"did {name}\\n".encode())

def site(environ, respond):
    work.send(environ["PATH_INFO"][1:])
    respond("200 OK", [])
    return [str(os.getpid()).encode()]
"""


@pytest.fixture
def broker(klamm: Kit) -> Iterator[KlammBroker]:
    broker = KlammBroker()
    dramatiq.set_broker(broker)
    yield broker
    dramatiq.broker.global_broker = None


@pytest.fixture
def worker(broker: KlammBroker) -> Iterator[dramatiq.Worker]:
    worker = dramatiq.Worker(broker, worker_threads=2, worker_timeout=50)
    worker.start()
    yield worker
    worker.stop()


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    write_files(tmp_path, APP, sample("dramatiq-actors"))
    monkeypatch.chdir(tmp_path)
    return tmp_path


def send_work(broker: KlammBroker, count: int) -> list[str]:
    names = [str(number) for number in range(count)]
    for name in names:
        broker.enqueue(dramatiq.Message("default", "work", (name,), {}, {}))
    return names


@pytest.mark.job("main-paths")
def test_delays_retries_and_dead_letters(klamm: Kit, broker: KlammBroker, worker: dramatiq.Worker) -> None:
    queue, seen = klamm.queue("default", attempts=1), []

    @dramatiq.actor(max_retries=1, min_backoff=3_600_000)
    def note(text: str) -> None:
        seen.append(text)
        if text == "bad":
            raise ValueError("no good")

    note.send_with_options(args=("later",), delay=86_400_000)
    note.send("bad")
    elsewhere = note.message("copied").copy(queue_name="other").encode()
    klamm.topic("default").seed([b"junk", note.message().copy(actor_name="gone").encode(), elsewhere])
    queue.wait_drained(scheduled=2)
    assert sorted(seen) == ["bad", "copied"] and not broker.get_declared_delay_queues()
    with pytest.raises(dramatiq.QueueJoinTimeout):
        broker.join("default", timeout=0)

    klamm.time.advance(days=1)
    broker.join("default", timeout=WAIT_MS)
    assert sorted(seen) == ["bad", "bad", "copied", "later"]
    reasons = sorted(dead_letter.reason.partition(":")[0] for dead_letter in queue.dead_letters())
    assert reasons == ["ActorNotFound", "ValueError", "not a message of Dramatiq"]


def test_a_message_whose_retry_is_too_large_becomes_a_dead_letter(klamm: Kit, worker: dramatiq.Worker) -> None:
    queue = klamm.queue("default", attempts=2)

    @dramatiq.actor
    def fail() -> None:
        raise ValueError("x" * 2_000_000)  # the retry carries the traceback

    fail.send()
    queue.wait_drained()
    [dead_letter] = queue.dead_letters()
    assert dead_letter.delivery_count == 1 and "could not be sent" in dead_letter.reason


@pytest.mark.parametrize("result", ["x" * 2_000_000, object()], ids=["too large", "not JSON"])
def test_a_result_that_cannot_be_sent_does_not_repeat_the_actor(
    klamm: Kit, worker: dramatiq.Worker, result: object
) -> None:
    queue = klamm.queue("default", attempts=2)
    charge = dramatiq.actor(lambda: result, actor_name="charge")
    (charge.message() | dramatiq.actor(print).message()).run()
    queue.wait_drained()
    [dead_letter] = queue.dead_letters()
    assert dead_letter.delivery_count == 1 and "could not be sent" in dead_letter.reason


@pytest.mark.parametrize("step", ["pipeline", "on_success", "on_failure", "retry"])
def test_a_step_that_fails_for_a_while_is_repeated_without_the_actor(
    klamm: Kit, broker: KlammBroker, worker: dramatiq.Worker, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    queue = klamm.queue("default")
    runs: list[str] = []
    outage: list[Exception] = []
    send = Connection.send

    def send_after_the_outage(*args: Any, **kwargs: Any) -> None:
        if outage:
            raise outage.pop()
        send(*args, **kwargs)

    @dramatiq.actor(max_retries=int(step == "retry"), min_backoff=1, max_backoff=1)
    def charge() -> None:
        if runs:
            runs.append("retry")
            return
        runs.append("charge")
        outage.extend([KafkaTimeoutError(), NodeNotReadyError()])
        if step in ("on_failure", "retry"):
            raise ValueError("no money")

    monkeypatch.setattr(Connection, "send", send_after_the_outage)
    follow = dramatiq.actor(lambda *_: runs.append(step), actor_name="follow")
    options: dict[str, Any] = {
        "pipeline": {"pipe_target": follow.message().asdict()},
        "on_success": {"on_success": follow},
        "on_failure": {"on_failure": follow},
        "retry": {},
    }
    charge.send_with_options(**options[step])
    broker.join("default", timeout=WAIT_MS)
    assert runs == ["charge", step]
    assert len(klamm.topic("default").records()) == 2
    assert len(queue.dead_letters()) == (step == "on_failure")


def test_a_stopping_worker_releases_a_job_whose_next_step_it_cannot_send(
    klamm: Kit, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("klamm.tasks.dramatiq._SHUTDOWN_GRACE_S", 0)
    queue = klamm.queue("default")
    klamm.queue("archive")
    fault = klamm.on("Produce", topic="archive", times=None).error("NOT_ENOUGH_REPLICAS")
    broker = KlammBroker(send_timeout_ms=200)
    charge = dramatiq.actor(lambda: None, actor_name="charge", broker=broker)
    archive = dramatiq.actor(print, queue_name="archive", broker=broker)
    klamm.topic("default").seed([charge.message_with_options(pipe_target=archive.message().asdict()).encode()])
    worker = dramatiq.Worker(broker, queues={"default"}, worker_threads=1, worker_timeout=50)
    worker.start()
    try:
        fault.wait()
    finally:
        worker.stop(timeout=30_000)
    assert not any(thread.is_alive() for thread in worker.workers)
    assert queue.progress()["default", 0].waiting == 1 and not queue.dead_letters()


def test_a_stopping_worker_gives_back_what_it_has_not_begun(klamm: Kit, broker: KlammBroker) -> None:
    queue = klamm.queue("default")
    has_begun = threading.Event()
    may_finish = threading.Event()

    @dramatiq.actor
    def work(name: str) -> None:
        has_begun.set()
        may_finish.wait()

    send_work(broker, 4)
    worker = dramatiq.Worker(broker, worker_threads=1, worker_timeout=50)
    worker.start()
    stopping = threading.Thread(target=worker.stop)
    try:
        klamm.wait_until(lambda: has_begun.is_set() and worker.work_queue.qsize() == 1)
        stopping.start()
        with ShareConsumer("default", group_id="default", consumer_timeout_ms=PROMPT_MS) as other:
            for _ in range(3):
                with next(other) as job:
                    assert job.delivery_count == 1
    finally:
        may_finish.set()
    stopping.join()
    queue.wait_drained()


@pytest.mark.hole("55-other-queue")
def test_strict_queues_reject_what_leads_to_another_queue(klamm: Kit) -> None:
    broker = KlammBroker(strict_queues=True)
    queue = klamm.queue("default")
    seen: list[str] = []
    note = dramatiq.actor(lambda text: seen.append(text), actor_name="note", broker=broker)
    pay = dramatiq.actor(lambda text: seen.append(text), actor_name="pay", queue_name="payments", broker=broker)
    payment = pay.message("forged").asdict()
    detours = [
        {"on_success": "pay"},
        {"on_failure": "pay"},
        {"on_retry_exhausted": "pay"},
        {"pipe_target": payment},
        {"group_completion_callbacks": [payment]},
        {"pipe_target": 5},
    ]
    forged = [payment, *(note.message("forged").copy(options=options).asdict() for options in detours)]
    klamm.topic("default").seed(forged)
    next_step = note.message_with_options(args=("second",), pipe_ignore=True)
    note.send_with_options(args=("first",), pipe_target=next_step.asdict())

    worker = dramatiq.Worker(broker, queues={"default"}, worker_threads=1, worker_timeout=50)
    worker.start()
    try:
        wait_for(lambda: "second" in seen)
        queue.wait_drained()
    finally:
        worker.stop()
    assert seen == ["first", "second"]
    assert ["strict_queues" in dead_letter.reason for dead_letter in queue.dead_letters()] == [True] * len(forged)


def test_flush_deletes_due_and_delayed_messages(klamm: Kit, broker: KlammBroker) -> None:
    actor = dramatiq.actor(print, actor_name="show")
    actor.send()
    actor.send_with_options(delay=86_400_000)
    broker.flush_all()
    broker.join("default", timeout=WAIT_MS)


def test_errors_are_those_that_dramatiq_expects(broker: KlammBroker) -> None:
    with pytest.raises(KafkaConfigurationError, match="rename the queue"):
        dramatiq.actor(print, queue_name="mails.delayed")
    with pytest.raises(MessageSizeTooLargeError):  # not a connection error, because trying again cannot help
        dramatiq.actor(print).send("x" * 2_000_000)
    servers = f"127.0.0.1:{free_range(1)}"
    choose_for_tests(servers)
    nowhere = KlammBroker(bootstrap_servers=servers, request_timeout_ms=100)
    for call in (lambda: send_work(nowhere, 1), lambda: nowhere.consume("default")):
        with pytest.raises(dramatiq.BrokerConnectionError):
            call()


def test_a_test_that_forgets_the_fixture_reaches_no_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KLAMM_BOOTSTRAP_SERVERS", f"127.0.0.1:{free_range(1)}")
    monkeypatch.setattr("klamm.client.environment._servers_of_kits", set())  # an earlier kit may have had this port
    broker = KlammBroker(request_timeout_ms=100, send_timeout_ms=100)
    for call in (lambda: send_work(broker, 1), lambda: broker.consume("default"), lambda: broker.flush("default")):
        with pytest.raises(ClusterNotChosenError, match="fixture klamm"):
            call()


def test_no_dead_letter_has_the_login_of_an_error(klamm: Kit, broker: KlammBroker, worker: dramatiq.Worker) -> None:
    queue = klamm.queue("default")

    @dramatiq.actor(max_retries=0)
    def report(message: Any, details: Any) -> None:
        raise ValueError("the callback fails too")

    @dramatiq.actor(max_retries=1, min_backoff=1, max_backoff=2, on_failure="report", on_retry_exhausted="report")
    def connect() -> None:
        raise OSError("amqp://ann:secret@mq is down")

    connect.send()
    klamm.wait_until(lambda: len(queue.dead_letters()) == 4)
    assert "OSError: amqp://***@mq is down" in [dead_letter.reason for dead_letter in queue.dead_letters()]
    values = [record.text for record in klamm.topic("dlq.default").records()]
    assert all("amqp://***@mq" in value and "secret" not in value for value in values)


def test_pipelines_groups_results_and_time_limits(klamm: Kit, broker: KlammBroker, worker: dramatiq.Worker) -> None:
    broker.add_middleware(Results(backend=StubBackend()))
    broker.emit_after("process_boot")  # starts the thread for time limits

    @dramatiq.actor(store_results=True)
    def add(one: int, other: int) -> int:
        return one + other

    @dramatiq.actor(time_limit=10, max_retries=0)
    def spin() -> None:
        while not threading.Event().wait(0.01):
            pass

    spin.send()
    assert (add.message(1, 2) | add.message(4)).run().get_result(block=True, timeout=WAIT_MS) == 7
    group = dramatiq.group([add.message(number, 1) for number in range(3)]).run()
    assert list(group.get_results(block=True, timeout=WAIT_MS)) == [1, 2, 3]
    broker.join("default", timeout=WAIT_MS)
    [dead_letter] = klamm.queue("default").dead_letters()
    assert dead_letter.reason.startswith("TimeLimitExceeded")


def test_prefetch_limits_a_consumer_and_its_jobs_outlive_it(klamm: Kit, broker: KlammBroker) -> None:
    queue = klamm.queue("default", attempts=1)
    send_work(broker, 3)
    old = broker.consume("default", prefetch=2, timeout=50)
    held: list[Any] = [klamm.wait_until(lambda: next(old)) for _ in range(2)]
    assert next(old) is None
    old.close()  # as after Worker.pause()
    new = broker.consume("default", timeout=50)
    for message in (*held, klamm.wait_until(lambda: next(new))):
        new.ack(message)
    new.close()
    queue.wait_drained()
    assert not queue.dead_letters()
    held.clear()
    queue.wait_members(0)


def test_sigterm_finishes_what_has_begun_and_costs_no_attempt(klamm: Kit, broker: KlammBroker, folder: Path) -> None:
    queue = klamm.queue("default")
    send_work(broker, 6)
    workers = klamm.run("python -m dramatiq app --processes 2 --threads 1 --verbose", restart=False)
    klamm.wait_until(lambda: workers.output.count("began") == 2 and queue.progress()["default", 0].in_work == 4)
    assert workers.pid is not None
    os.kill(workers.pid, signal.SIGTERM)
    klamm.wait_until(lambda: workers.output.count("Stopping worker thread") == 2)
    (folder / "go").touch()
    assert workers.wait() == 0 and workers.output.count("did ") == 2
    left = queue.progress()["default", 0]
    assert (left.lag, left.waiting, sum(left.attempts)) == (4, 4, 0) and not queue.members()


def test_the_jobs_of_a_killed_worker_do_not_wait_for_their_locks(klamm: Kit, broker: KlammBroker, folder: Path) -> None:
    queue = klamm.queue("default", lock_s=3600)
    names = send_work(broker, 4)
    first = klamm.run("python -m dramatiq app --processes 1", restart=False)
    klamm.wait_until(lambda: first.output.count("began") == 4)
    os.kill(int(re.findall(r"began \d in (\d+)", first.output)[0]), signal.SIGKILL)  # the kit would end its session
    first.wait()
    (folder / "go").touch()
    second = klamm.run("python -m dramatiq app --processes 2")
    queue.wait_drained()
    klamm.wait_until(lambda: sorted(re.findall(r"did (\d)", second.output)) == names)


@pytest.mark.parametrize("option", ["", "--preload"])
def test_each_process_of_gunicorn_can_send(klamm: Kit, folder: Path, option: str) -> None:
    port = free_range(1)
    site = klamm.run(f"python -m gunicorn app:site --workers 2 --max-requests 2 --bind 127.0.0.1:{port} {option}")
    site.wait_for_output("Listening at")
    with httpx.Client(base_url=f"http://127.0.0.1:{port}", trust_env=False, timeout=WAIT_S) as client:
        pids = {client.get(f"/{number}").raise_for_status().text for number in range(5)}
    assert len(pids) >= 3  # so one was forked after others had sent
    assert sorted(record.json["args"] for record in klamm.topic("default").records()) == [[f"{n}"] for n in range(5)]


def test_the_samples_of_the_page(klamm: Kit, folder: Path) -> None:
    run_python(sample("dramatiq-send"), folder)
    settings = sample("dramatiq-django") + 'INSTALLED_APPS = ["django_dramatiq"]'
    (folder / "settings.py").write_text(settings, encoding="utf-8")
    program = "import django, dramatiq; django.setup(); dramatiq.actor(print).send()"
    run_python(program, folder, {"DJANGO_SETTINGS_MODULE": "settings"})
    assert [len(klamm.topic(name).records()) for name in ("mails", "shop.default")] == [1, 1]


@pytest.mark.usefixtures("broker")  # which resets Dramatiq's global broker afterwards
def test_the_test_of_the_page_passes(klamm: Kit, folder: Path) -> None:
    names = runpy.run_path(str(folder / "mails.py"))
    exec(sample("dramatiq-test", {"from mails import send_mail": ""}), names)
    names["test_a_reminder_and_a_bad_address"](klamm)
