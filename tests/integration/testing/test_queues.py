"""Queues as tests and operators see them: the kit, `klamm queues`, the console, metrics and backups.

Their pages are docs/testing/queues.md and docs/use/queues.md.
"""

import asyncio
import json
import re
import shlex
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any
from uuid import uuid4

import confluent_kafka
import grpc
import pytest
from harness.kit_monitoring import console_pages, metric
from harness.klamm_command import run_klamm
from harness.sample_project import write_files
from harness.samples import sample
from harness.waiting import PROMPT_MS, WAIT_MS
from klamm.client import Admin, ConfigResourceType, Job, KafkaError, Producer, ShareConsumer
from klamm.operations.archive import reader
from klamm.operations.archive.backup import back_up
from klamm.operations.archive.restore import restore
from klamm.operations.dead_letters import DeadLetters
from klamm.proto import records_pb2, records_pb2_grpc
from klamm.testing import Kit, SeenRequest, WaitTimeoutError
from klamm.testing.job_queue import Queue

PAGE_TESTS = {
    "first": sample("testing-queues-first"),
    "delay": sample("testing-queues-delay"),
    "time": sample("testing-queues-time"),
    "fault": sample("testing-queues-fault"),
}


def command(klamm: Kit, line: str, exit_code: int = 0) -> str:
    words = [*shlex.split(line, comments=True)[1:], "--bootstrap-servers", klamm.grpc_bootstrap_servers]
    done = run_klamm(*words, is_known=True)
    assert done.returncode == exit_code, done.stdout + done.stderr
    return done.stdout + done.stderr


def commands(klamm: Kit, lines: str) -> list[str]:
    return [command(klamm, line) for line in lines.splitlines()]


def worker() -> ShareConsumer:
    return ShareConsumer("mails", group_id="mailers", client_id="mailer", concurrency=4, consumer_timeout_ms=PROMPT_MS)


def take(consumer: ShareConsumer, count: int) -> list[Job]:
    return [next(consumer) for _ in range(count)]


@contextmanager
def kafka_worker(klamm: Kit) -> Iterator[Any]:
    settings = {"bootstrap.servers": klamm.bootstrap_servers, "group.id": "mailers", "client.id": "mailer"}
    consumer = confluent_kafka.ShareConsumer({**settings, "share.acknowledgement.mode": "explicit"})
    with closing(consumer):
        consumer.subscribe(["mails"])
        yield consumer


@pytest.mark.parametrize("code", PAGE_TESTS.values(), ids=PAGE_TESTS)
def test_a_test_of_the_page_passes(klamm: Kit, code: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write_files(tmp_path, sample("testing-queues-worker"))
    monkeypatch.chdir(tmp_path)
    names: dict[str, Any] = {}
    exec(code, names)
    [test] = [each for name, each in names.items() if name.startswith("test_")]
    test(klamm)


def test_an_operator_sets_up_a_queue_and_sends_its_dead_letters_back(klamm: Kit) -> None:
    *_, settings = commands(klamm, sample("queues-setup"))
    assert re.search(r"topic.name +dlq.mailers", settings)
    klamm.topic("mails").seed([{"to": "ann"}, {"to": "secret", "n": 7}, {"to": "eva"}], headers={"trace": "t"})
    lag = 'klamm_share_group_lag{group="mailers",topic="mails",partition="0"} 3'
    klamm.wait_until(lambda: metric(klamm, "klamm_share_group_lag") == [lag])  # no worker has ever run
    queue = klamm.queue("mailers")
    with pytest.raises(WaitTimeoutError, match="mails-0: 3 waiting for a worker, from offset 0 on; it has no members"):
        queue.wait_drained(timeout_s=0)

    with worker() as consumer:
        done, bad, held = take(consumer, 3)
        done.accept()
        bad.reject("no \x1b[2J<b>mailbox")
        klamm.wait_until(lambda: queue.progress()["mails", 0].lag == 1)
        listed, described = commands(klamm, sample("queues-describe"))
        assert re.search(r"mailers +1 +1 +0 +1 +0 +0", listed) and re.search(
            r"mails +0 +2 +1 +0 +1 .* 1 at 1", described
        )
        [document] = json.loads(command(klamm, "klamm queues describe --json"))
        assert (document["members"][0]["client_id"], document["partitions"][0]["in_work"]) == ("mailer", 1)
        assert "run: klamm queues describe" in command(klamm, "klamm groups describe mailers")
        assert "stop them first" in command(klamm, "klamm queues reset mailers --all-topics --to-earliest", 1)
        pages = asyncio.run(console_pages(klamm, "/queues", "/groups/mailers", "/topics/dlq.mailers/messages"))
        assert "/queues/mailers" in pages[0] and "<dt>In work</dt><dd>1</dd>" in pages[1] and "mails-0 at 1" in pages[1]
        assert all("&#34;n&#34;: 7" in page and "secret" not in page for page in pages[1:])
        held.accept()

        assert "1 dead letter\n" in command(klamm, "klamm queues describe") and 'bad">1</span></td></tr>' in pages[0]
        dead_letters, counted, sent = commands(klamm, sample("queues-send-back"))
        assert json.loads(command(klamm, "klamm queues list --json"))[0]["dead_letters"] == 0
        assert r"no \x1b[2J<b>mailbox" in dead_letters and "Nothing was changed" in counted and "1 job to mails" in sent
        assert "nothing to send back" in command(klamm, "klamm queues send-back mailers --execute")
        [dead_letter] = json.loads(command(klamm, "klamm queues dead-letters mailers --all --json"))
        assert (dead_letter["offset"], dead_letter["is_sent_back"]) == (1, True)
        command(klamm, "klamm queues send-back mailers --execute --again --trust-copies")
        for job in take(consumer, 2):
            assert (job.value, job.headers, job.delivery_count) == (bad.value, [("trace", b"t")], 1)
            job.accept()
    queue.wait_drained()

    assert "use `klamm queues`" in command(klamm, "klamm groups reset-offsets mailers --all-topics --to-latest", 1)
    assert "must begin with 'dlq.'" in command(klamm, "klamm queues setup mailers --dead-letter-topic failed", 1)
    assert "failed" not in command(klamm, "klamm topics list")
    reset, deleted = commands(klamm, sample("queues-reset"))
    assert re.search(r"mails +0 +\d+ +0\b", reset) and "Deleted queue mailers" in deleted
    assert metric(klamm, "klamm_share_group_lag") == []
    assert "'nope' does not exist" in command(klamm, "klamm queues send-back nope", 1)


def test_only_the_dead_letters_that_were_selected_are_sent_back_or_discarded(klamm: Kit) -> None:
    def reject(group: str, value: str) -> None:
        klamm.topic(group).seed([value])
        with ShareConsumer(group, group_id=group, consumer_timeout_ms=WAIT_MS) as consumer:
            while (job := next(consumer)).value != value.encode():
                job.accept()
            job.reject()
        klamm.queue(group).wait_drained()

    settings = {"bootstrap_servers": klamm.grpc_bootstrap_servers}
    with Admin(**settings) as admin:
        for name in ("mails", "bills"):
            admin.ensure_queue(name, partitions=1, delays=False, dead_letter_topic="dlq.shared")
        dead_letters = DeadLetters(admin, settings, "mails")
        reject("mails", "first")
        seen = dead_letters.send_back(execute=False).dead_letters
        reject("mails", "second")
        assert [dead_letters.send_back(execute=True, only=seen).jobs for _ in range(2)] == [1, 0]

        reject("bills", "of another queue")
        seen = dead_letters.plan_discard()
        assert [each.value for each in seen.examples] == [b"second"]
        reject("mails", "third")
        with pytest.raises(KafkaError, match="would delete them too"):
            dead_letters.plan_discard()
        assert dead_letters.plan_discard(limit=1) == seen
        with pytest.raises(KafkaError, match="was replaced"):
            dead_letters.discard(replace(seen, topic_id=uuid4()))
        dead_letters.discard(seen)
    assert [each.text for each in klamm.topic("dlq.shared").records()] == ["of another queue", "third"]


def test_a_dead_letter_waits_for_its_topic_and_the_status_says_why(klamm: Kit) -> None:
    commands(klamm, sample("queues-setup"))
    klamm.topic("mails").seed([{"to": "ann"}])
    queue = klamm.queue("mailers")
    command(klamm, "klamm topics delete dlq.mailers --yes")
    klamm.wait_until(lambda: "dlq.mailers" not in command(klamm, "klamm topics list"))
    with worker() as consumer:
        next(consumer).reject("no mailbox")
    klamm.wait_until(lambda: "does not exist" in queue.progress()["mails", 0].problem)

    def status_has(text: str, *, expected: bool) -> None:
        assert (text in command(klamm, "klamm status")) == expected

    klamm.eventually(lambda: status_has("dead letters of the share group 'mailers' wait", expected=True))
    command(klamm, "klamm configs alter errors.deadletterqueue.auto.create.topics.enable=true")
    try:
        queue.wait_drained()
    finally:
        command(klamm, "klamm configs alter --delete-config errors.deadletterqueue.auto.create.topics.enable")
    assert [dead_letter.offset for dead_letter in queue.dead_letters()] == [0]
    klamm.eventually(lambda: status_has("dead letters", expected=False))


def test_jobs_that_are_deleted_before_they_are_done_are_counted_and_reported(klamm: Kit) -> None:
    queue = klamm.queue("mails")
    klamm.topic("mails", settings={"klamm.keeps.jobs": False})
    with Admin() as admin, Producer() as producer:
        for age_days in (4, 4, 4, 4, 3):  # the kit's retention is a week
            producer.send("mails", b"job", timestamp_ms=int((time.time() - age_days * 86_400) * 1000)).get()
        admin.delete_records({("mails", 0): 2})  # no worker has ever run
        lost = 'klamm_share_group_deleted_jobs_total{group="mails",topic="mails",partition="0"} 2'
        klamm.wait_until(lambda: metric(klamm, "klamm_share_group_deleted_jobs_total") == [lost])
        klamm.wait_until(lambda: "2 so far" in command(klamm, "klamm status"))
        klamm.wait_until(lambda: "reached half" in command(klamm, "klamm status"))  # it may come a check later
        texts = commands(klamm, "klamm status\nklamm queues describe") + asyncio.run(
            console_pages(klamm, "/queues/mails")
        )
        assert [text for text in texts if "2 so far" not in text or "reached half" not in text] == []

        with ShareConsumer("mails", group_id="mails", consumer_timeout_ms=WAIT_MS) as consumer:
            next(consumer).accept().get()
        klamm.topic("mails").move_leader()
        queue.move_coordinator()
        admin.delete_records({("mails", 0): 4})
        klamm.wait_until(lambda: queue.progress()["mails", 0].deleted == 3)
        assert not queue.progress()["mails", 0].is_expiring
        admin.delete_share_groups(["mails"])
    klamm.wait_until(
        lambda: not metric(klamm, "klamm_share_group_lag") and "lost jobs" not in command(klamm, "klamm status")
    )


def test_a_worker_fetches_nothing_ahead_if_jobs_have_one_attempt(klamm: Kit) -> None:
    queue = klamm.queue("mailers", "mails", attempts=1)
    klamm.topic("mails").seed(["job"] * 50)
    with ShareConsumer("mails", group_id="mailers", consumer_timeout_ms=WAIT_MS) as consumer:
        for _ in range(10):
            next(consumer).accept().get()
        assert queue.progress()["mails", 0].waiting == 40


def test_a_restore_knows_which_jobs_are_done(klamm: Kit, tmp_path: Path) -> None:
    servers = klamm.grpc_bootstrap_servers
    with Admin() as admin:
        admin.ensure_queue("mailers", topics=["mails"], delays=False, backoff_ms=300_000)
    queue = Queue(klamm.core.client, "mailers")  # without a ladder, so that the failed job stays where it is
    klamm.topic("mails").seed(["aborted"], aborted=True)  # it and its marker leave a gap
    klamm.topic("mails").seed(["failed", "done", "bad"])
    with worker() as consumer:
        jobs = {job.value: job for job in take(consumer, 3)}
        jobs[b"done"].accept()
        jobs[b"bad"].reject()
        jobs[b"failed"].release()
    klamm.wait_until(lambda: queue.progress()["mails", 0].lag == 1)
    asyncio.run(back_up(tmp_path, bootstrap_servers=servers))
    klamm.reset()
    with Admin(bootstrap_servers=servers) as admin:
        assert admin.list_share_groups() == []

    assert asyncio.run(restore(tmp_path, bootstrap_servers=servers)).groups == 1

    assert [(each.offset, each.record.text) for each in queue.dead_letters()] == [(4, "bad")]
    with worker() as consumer, next(consumer) as job:
        assert (job.value, job.record.offset, job.delivery_count) == (b"failed", 2, 2)
    queue.wait_drained()

    with Admin(bootstrap_servers=servers) as admin, Producer(bootstrap_servers=servers) as producer:
        admin.ensure_delays("mails")
        producer.send("mails", b"after the restore", partition=0).get()
        producer.send("mails", b"delayed", delay=0.1).get()
    with worker() as consumer:
        for value in (b"after the restore", b"delayed"):
            with next(consumer) as job:
                assert job.value == value
    queue.wait_drained()


def test_a_queue_that_is_restored_with_its_topic_keeps_its_dead_letters(klamm: Kit, tmp_path: Path) -> None:
    servers = klamm.grpc_bootstrap_servers
    with Admin() as admin:
        admin.ensure_queue("mailers", topics=["mails"], delays=False)
        admin.ensure_queue("unrelated", delays=False)
    klamm.topic("mails").seed(["bad"])
    asyncio.run(back_up(tmp_path, bootstrap_servers=servers))
    klamm.reset()

    asyncio.run(restore(tmp_path, ["mails"], bootstrap_servers=servers))

    with Admin() as admin:
        assert [group.name for group in admin.list_config_resources([ConfigResourceType.GROUP])] == ["mailers"]
    with worker() as consumer:
        next(consumer).reject()
    queue = Queue(klamm.core.client, "mailers")
    queue.wait_drained()
    assert [dead_letter.record.text for dead_letter in queue.dead_letters()] == ["bad"]


def test_scheduled_jobs_are_shown_apart_from_the_lag_and_deleted_with_their_topic(klamm: Kit) -> None:
    queue = klamm.queue("mailers", "mails")
    for delay in (3600, 86_400):
        queue.send("job", delay=delay)
    klamm.time.advance(seconds=1)  # returns when they have left the inbox
    assert queue.scheduled() == 2
    for wait in (queue.wait_drained, klamm.topic("mails").wait_for):
        with pytest.raises(WaitTimeoutError, match=r"2 scheduled.*klamm\.time\.advance"):
            wait(timeout_s=0)
    [listed] = json.loads(command(klamm, "klamm queues list --json"))
    assert (listed["lag"], listed["scheduled"]) == (0, 2) and "2 scheduled" in command(klamm, "klamm queues describe")
    assert sum(int(line.split()[-1]) for line in metric(klamm, "klamm_scheduled_records")) == 2
    listing, page, topics = asyncio.run(console_pages(klamm, "/queues", "/queues/mailers", "/topics"))
    assert re.search(r'>2</td>\s*<td class="number">0</td></tr>', listing) and "mails.ladder" not in topics
    assert "<dt>Scheduled</dt><dd>2</dd>" in page
    deleted = command(klamm, "klamm queues delete mailers")
    assert "still arrive" in deleted
    assert "klamm queues setup" in deleted
    assert deleted.index("klamm topics delete") < deleted.index("Deleted"), "the advice must come in time"
    assert "2 scheduled" in command(klamm, "klamm topics delete mails")
    klamm.wait_until(lambda: "mails" not in command(klamm, "klamm topics list"))


def test_a_declared_queue_begins_each_test_without_scheduled_jobs(klamm: Kit, monkeypatch: pytest.MonkeyPatch) -> None:
    klamm.queue("mails").send("due")
    klamm.queue("mails").send("old", delay=60)
    with monkeypatch.context() as patch, Producer() as producer:
        patch.setattr(klamm.core.baseline, "empty_topics", {})
        klamm.core.declare_topics()
        klamm.reset()
        producer.send("mails", b"new", delay=60).get()
        klamm.time.advance(minutes=1)
        assert [each.text for each in klamm.topic("mails").records()] == ["new"]


def test_a_backup_misses_no_job_that_moves(klamm: Kit, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    servers, queue, read = klamm.grpc_bootstrap_servers, klamm.queue("mails"), reader.read_range
    for hours in (1, 3, 20, 50, 900):
        queue.send(str(hours), delay=hours * 3600)
    asyncio.run(back_up(tmp_path, ["mails"], bootstrap_servers=servers))
    klamm.time.advance(hours=2)
    moves = [2, 20]

    def read_after_a_move(*arguments: Any) -> Any:
        if moves and arguments[2].name == "mails.ladder":
            klamm.time.advance(hours=moves.pop())
        return read(*arguments)

    monkeypatch.setattr(reader, "read_range", read_after_a_move)
    copied = asyncio.run(back_up(tmp_path, bootstrap_servers=servers))
    assert (moves, copied.missed, copied.skipped, copied.renamed) == ([], 0, [], {})
    assert asyncio.run(restore(tmp_path, bootstrap_servers=servers)).records == 0  # the cluster has them all
    with Admin() as admin:
        admin.delete_topics(["mails"])
    with pytest.raises(KafkaError, match=r"delete mails\.delayed"):
        asyncio.run(restore(tmp_path, bootstrap_servers=servers))
    klamm.reset()

    restored = asyncio.run(restore(tmp_path, bootstrap_servers=servers))

    assert (restored.left_out, restored.lack_files, restored.incomplete) == ([], [], [])
    for hours, expected in ((25, [1, 3, 20]), (1, [1, 3, 20, 50]), (850, [1, 3, 20, 50, 900])):  # beyond the retention
        klamm.time.advance(hours=hours)
        assert sorted(int(each.text) for each in klamm.topic("mails").records()) == expected


def test_faults_and_time_hit_a_client_of_kafka(klamm: Kit) -> None:
    queue = klamm.queue("mailers", "mails")
    klamm.topic("mails").seed(["ann"])
    klamm.on("ShareGroupHeartbeat", group="mailers").error("NOT_COORDINATOR")
    klamm.on("ShareFetch", topic="mails").error("NOT_LEADER_OR_FOLLOWER")
    klamm.on("ShareAcknowledge", topic="mails").error("INVALID_RECORD_STATE")
    with kafka_worker(klamm) as consumer:
        for attempt in (1, 2):
            [record] = klamm.wait_until(lambda: list(consumer.poll(0.1)))
            assert record.delivery_count() == attempt
            consumer.acknowledge(record)
            consumer.commit_sync()
            klamm.time.advance(seconds=30)
        queue.wait_drained()
        queue.evict(client="mailer")
        klamm.wait_until(lambda: "UNKNOWN_MEMBER_ID" in klamm.timeline())
        queue.wait_members(1)
    seen = [(each.partitions[0].acknowledged, each.error) for each in klamm.requests("ShareAcknowledge", topic="mails")]
    assert seen == [(((0, 0, "accept"),), "INVALID_RECORD_STATE"), (((0, 0, "accept"),), None)]
    assert "ShareAcknowledge group=mailers mails-0 accept 1" in klamm.timeline()
    assert klamm.warnings() == []


def test_the_heartbeats_of_librdkafka_are_routine_once_it_has_its_partitions(klamm: Kit) -> None:
    """Its first response has aliases of the topic ids, and each later one repeats the assignment."""
    klamm.queue("mailers", "mails")
    with kafka_worker(klamm) as consumer:

        def answered() -> list[SeenRequest]:
            consumer.poll(0.02)
            found = [each for each in klamm.requests("ShareGroupHeartbeat") if each.answered and not each.error]
            return found if len(found) >= 4 else []

        joined, assigned, *later = klamm.wait_until(answered)
    assert [each for each in later if not each.is_routine] == []
    assert (joined.membership, assigned.membership) == ("join", "assignment")
    assert [(each.topic, each.partition) for each in joined.partitions + assigned.partitions] == [("mails", 0)] * 2
    assert {each.topic for request in klamm.requests("Metadata") for each in request.partitions} == {"mails"}


def test_faults_hit_the_stream_of_jobs(klamm: Kit) -> None:
    queue = klamm.queue("mailers", "mails")
    klamm.topic("mails").seed(["ann"])
    klamm.on("ShareGroupHeartbeat", client="mailer").error("COORDINATOR_NOT_AVAILABLE")
    klamm.on("ShareFetch", topic="mails").lose_request()
    with worker() as consumer, klamm.on("ShareAcknowledge", group="mailers").hold() as held:
        with next(consumer) as job:
            assert job.delivery_count == 1
        assert held.wait().partitions[0].acknowledged == ((0, 0, "accept"),)
        with pytest.raises(WaitTimeoutError, match=r"1 held by a worker.*mailer reads mails"):
            queue.wait_drained(timeout_s=0)
        held.release()
        queue.wait_drained()
    assert [each.outcome for each in klamm.requests("ShareFetch")] == ["request_lost", "answered"]


def test_faults_hit_plain_records(klamm: Kit) -> None:
    klamm.topic("mails")
    klamm.on("Produce", topic="mails").lose_response()
    klamm.on("Fetch", topic="mails").error("OFFSET_OUT_OF_RANGE")
    publish = records_pb2.PublishRequest(topic="mails", records=[records_pb2.NewRecord(value=b"ann")])
    with grpc.insecure_channel(klamm.grpc_bootstrap_servers.split(",")[0]) as channel:
        stub = records_pb2_grpc.RecordsStub(channel)
        with pytest.raises(grpc.RpcError, match="a test has closed the connection"):
            stub.Publish(publish)
        with pytest.raises(grpc.RpcError, match="OUT_OF_RANGE"):
            stub.Read(records_pb2.ReadRequest(topic="mails"))
        assert [each.value for each in stub.Read(records_pb2.ReadRequest(topic="mails")).records] == [b"ann"]
    seen = [(each.api, each.partitions[0].records) for each in klamm.requests()]
    assert seen == [("Produce", 1), ("Fetch", 0), ("Fetch", 1)]
