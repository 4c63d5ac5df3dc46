"""The SDK's share consumers, `klamm consume --share` and docs/use/queues.md, with real brokers."""

import asyncio
import json
import pickle
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Collection
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import confluent_kafka
import pytest
from harness.klamm_command import run_klamm
from harness.samples import KAFKA_SERVERS, sample
from harness.waiting import PROMPT_MS, PROMPT_S, WAIT_MS, WAIT_S, wait_for
from klamm.client import (
    Admin,
    AsyncShareConsumer,
    BadRecordError,
    ConfigResource,
    GroupAuthorizationFailedError,
    IllegalStateError,
    Job,
    KafkaError,
    LostJob,
    NewTopic,
    Producer,
    SchemaRegistryUnavailableError,
    ShareConsumer,
)
from klamm.client.config import admin_config
from klamm.client.network.transport import Channels
from klamm.client.share.job_stream import JobStream
from klamm.deploy.local import LocalCluster
from klamm.proto.records_pb2 import Subscription, TakeJobsRequest, TakeJobsResponse
from klamm.testing import Kit


def worker(**arguments: Any) -> ShareConsumer:
    """The fixture `klamm` has put the cluster's addresses into the environment."""
    return ShareConsumer("mails", group_id="mailers", **arguments)


def keep_kafkas_defaults() -> None:
    """The group then starts at the end, retries five times without a pause, and has no dead letters."""
    settings = {
        "share.auto.offset.reset": "latest",
        "share.delivery.count.limit": "5",
        "share.retry.backoff.ms": "0",
        "errors.deadletterqueue.topic.name": "",
    }
    with Admin() as admin:
        admin.alter_configs([ConfigResource("group", "mailers", settings)])


def next_job(queue: ShareConsumer) -> Job:
    job = queue.poll(PROMPT_MS)
    assert job is not None
    return job


@pytest.mark.job("main-paths")
def test_each_way_to_end_a_job(klamm: Kit, caplog: pytest.LogCaptureFixture) -> None:
    mails = klamm.topic("mails")
    mails.seed(["before the group"])
    keep_kafkas_defaults()
    with worker(suppress=KeyError) as queue:
        mails.seed(["first"], key="k")
        with pytest.raises(OSError, match="goes on"), next_job(queue) as job:
            assert (job.key, job.value, job.record.offset, job.delivery_count) == (b"k", b"first", 1, 1)
            raise OSError("goes on")
        with next_job(queue) as job:
            raise KeyError("is logged")
        assert "KeyError: 'is logged'" in caplog.text
        assert "attempt=2 error=KeyError: it will be tried again" in caplog.text
        job = next_job(queue)
        with pytest.raises(IllegalStateError, match="mails-0@1 has no outcome yet"):
            queue.poll()
        with pytest.raises(TypeError, match=r"pass job\.value"):
            pickle.dumps(job)
        del job
        wait_for(lambda: "job_without_outcome job=mails-0@1" in caplog.text)
        with next_job(queue) as job:
            job.give_back().get()
        with next_job(queue) as job:
            assert (job.value, job.delivery_count) == (b"first", 4)
        with pytest.raises(IllegalStateError, match="was accepted already"):
            job.reject()
        queue.flush()
        mails.seed(["second", "third", "fourth"])
        next_job(queue).reject("no").get()
        with next_job(queue):
            pass
    with worker() as queue, next_job(queue) as job:
        assert (job.value, job.delivery_count) == (b"fourth", 1)  # it was fetched ahead, and returned


def test_a_worker_warns_of_a_missing_topic_and_waits_for_it(klamm: Kit, caplog: pytest.LogCaptureFixture) -> None:
    klamm.topic("mails")
    with ShareConsumer("mails", "letters", group_id="mailers") as queue:
        [warning] = [each for each in caplog.messages if "subscribed_topic_missing" in each]
        assert "topic=letters" in warning
        klamm.topic("letters").seed(["first"])
        with next_job(queue) as job:
            assert job.value == b"first"


def test_a_record_that_cannot_be_deserialized_is_released_and_the_loop_can_go_on(klamm: Kit) -> None:
    mails = klamm.topic("mails")
    keep_kafkas_defaults()
    with worker(value_deserializer=json.loads) as queue:
        mails.seed(["{"])
        for attempt in range(1, 6):
            with pytest.raises(BadRecordError) as raised:
                next(queue)
            assert f"mails-0@0, attempt {attempt}" in raised.value.__notes__[0]
        mails.seed([{"to": "ada"}])
        with next(queue) as job:
            assert job.value == {"to": "ada"}


def test_threads_of_two_consumers_share_the_jobs_and_each_is_done_once(klamm: Kit) -> None:
    mails, done, all_at_work = klamm.topic("mails", 3), list[int](), threading.Barrier(4, timeout=WAIT_S)

    def work(queue: ShareConsumer) -> None:
        for count, job in enumerate(queue):
            with job:
                if count == 0:
                    all_at_work.wait()
                done.append(job.value)

    one, other = worker(value_deserializer=int), worker(value_deserializer=int)
    with Admin() as admin, ThreadPoolExecutor(4) as pool, one, other:
        threads = [pool.submit(work, queue) for queue in (one, one, other, other)]
        mails.seed(map(str, range(1000)), key=str)
        wait_for(lambda: len(done) >= 1000)
        for queue in (one, other):
            queue.stop_taking()
        for thread in threads:
            thread.result()
        # They leave the group before they are closed.
        wait_for(lambda: not admin.describe_share_groups(["mailers"])["mailers"].members, timeout_s=PROMPT_S)
        assert sorted(done) == list(range(1000))
        assert [each.lag for each in admin.list_share_group_offsets("mailers").values()] == [0, 0, 0]


def test_a_stopping_worker_keeps_only_the_job_that_it_has_begun(klamm: Kit) -> None:
    mails = klamm.topic("mails")
    with worker(concurrency=4) as stopping, worker() as other:
        mails.seed(map(str, range(4)))
        with next_job(stopping):  # it has asked for one job for each of its free slots
            stopping.stop_taking()
            for _ in range(3):
                with next_job(other) as job:
                    assert job.delivery_count == 1


def test_no_partition_is_reserved_for_a_worker_of_the_sdk(klamm: Kit) -> None:
    klamm.topic("mails", 2)
    settings = {"bootstrap.servers": klamm.bootstrap_servers, "group.id": "mailers", "client.id": "kafka"}
    with Admin() as admin, worker(), confluent_kafka.ShareConsumer(settings) as kafka_worker:
        kafka_worker.subscribe(["mails"])

        def assignment() -> Collection[object]:
            kafka_worker.poll(0.05)
            members = admin.describe_share_groups(["mailers"])["mailers"].members
            return next((member.assignment for member in members if member.client_id == "kafka"), ())

        assert len(wait_for(assignment)) == 2


@pytest.mark.rules("S10")
def test_a_worker_keeps_its_job_when_its_broker_stops_and_goes_on_at_another(klamm: Kit) -> None:
    mails, lost = klamm.topic("mails"), list[LostJob]()
    with worker(on_lost=lost.append, concurrency=2) as queue:
        mails.seed(["done", "in work"])
        next_job(queue).accept().get()
        job = next_job(queue)
        klamm.cluster.stop_node(wait_for(lambda: klamm.cluster.leader_of("mails")))
        mails.seed(["later"])
        with next_job(queue) as later:
            assert later.value == b"later"
        job.accept().get()
        assert not job.is_lost and lost == []


def test_a_worker_reports_a_job_whose_lock_the_broker_cannot_renew(klamm: Kit) -> None:
    mails, lost = klamm.topic("mails"), list[LostJob]()
    settings = {"share.record.lock.duration.ms": "1000", "share.renew.acknowledge.enable": "false"}
    with Admin() as admin:
        admin.alter_configs([ConfigResource("group", "mailers", settings)])
    with worker(on_lost=lost.append, concurrency=2) as queue:
        mails.seed(["in work"])
        job = next_job(queue)
        wait_for(lambda: lost, timeout_s=PROMPT_S)
        assert job.is_lost and lost[0][:3] == ("mails", 0, 0)
        again = next_job(queue)
        assert (again.value, again.delivery_count) == (b"in work", 2)
        job.accept()
        with pytest.raises(KafkaError):
            queue.flush()


def test_the_job_of_a_killed_worker_comes_back_on_a_quiet_queue_without_a_pause(klamm: Kit) -> None:
    with Admin() as admin:
        admin.ensure_queue("mails")
        admin.alter_configs([ConfigResource("group", "mails", {"share.retry.backoff.ms": "600000"})])
    klamm.topic("mails").seed(["first"])
    text = (
        "from klamm.client import *; job = next(ShareConsumer('mails', group_id='mails')); print(flush=True); input()"
    )
    with subprocess.Popen([sys.executable, "-c", text], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as program:
        assert program.stdout is not None and program.stdout.readline()
        with ShareConsumer("mails", group_id="mails") as queue:
            program.kill()
            with next_job(queue) as job:
                assert job.delivery_count == 2


def test_a_cancelled_worker_releases_its_job_and_its_accepts_are_stored(klamm: Kit) -> None:
    mails = klamm.topic("mails")
    keep_kafkas_defaults()

    async def work() -> None:
        async with AsyncShareConsumer("mails", group_id="mailers") as queue:
            await asyncio.to_thread(mails.seed, map(str, range(20)))
            async for job in queue:
                async with job:
                    if job.value == b"10":
                        asyncio.current_task().cancel()  # type: ignore[union-attr]
                        await asyncio.Event().wait()

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(work())
    seen = {}
    with worker() as queue:
        for _ in range(10):
            with next_job(queue) as job:
                seen[int(job.value)] = job.delivery_count
    assert seen == {10: 2} | dict.fromkeys(range(11, 20), 1)


async def test_a_job_that_blocks_the_event_loop_outlasts_its_lock_and_its_login() -> None:
    settings = {"group.share.min.record.lock.duration.ms": 1000, "connections.max.reauth.ms": 2000}
    with LocalCluster(1, 1, combined=True, secure=True, testing=True, settings=settings, spare=False) as cluster:
        as_admin, as_app = (cluster.client_settings("klamm", user) for user in ("admin", "app"))
        with Admin(**as_admin) as admin:
            admin.create_topics([NewTopic("mails", 1, 1)])
            admin.alter_configs([ConfigResource("group", "mailers", {"share.record.lock.duration.ms": "1000"})])
        cluster.allow("app", "read", topic="mails")
        with pytest.raises(GroupAuthorizationFailedError):
            worker(**as_app)
        cluster.allow("app", "read", group="mailers")

        with Producer(**as_admin) as producer, Admin(**as_admin) as admin:

            def members() -> list[str]:
                return [each.member_id for each in admin.describe_share_groups(["mailers"])["mailers"].members]

            async with AsyncShareConsumer("mails", group_id="mailers", **as_app) as queue:
                first = members()
                for value in (b"slow", b"the last before it stops"):
                    producer.send("mails", value).get()
                    job = await anext(queue)
                    assert members() == first, "it is still the first stream"
                    if value != b"slow":
                        queue.stop_taking()
                    time.sleep(2.1)  # noqa: ASYNC251  # as careless work does
                    await job.accept()
                    assert (job.value, job.delivery_count, job.is_lost) == (value, 1, False)
        await _extend_with_the_login_of_another_user(as_app, as_admin)


async def _extend_with_the_login_of_another_user(*users: dict[str, Any]) -> None:
    own, other = (Channels("test", admin_config(arguments)) for arguments in users)
    [address] = admin_config(users[0]).bootstrap_servers
    stream = await JobStream.join(own, address, Subscription(group="mailers", topics=["mails"]), WAIT_MS)
    stream.send(TakeJobsRequest(login_token=await other.new_token(address, 30_000), stop=True))
    responses: list[TakeJobsResponse] = []
    assert "the login has ended" in str(await stream.run(responses.append)) and responses == []
    for channels in (own, other):
        await channels.close()


def test_the_workers_and_commands_of_the_page(klamm: Kit) -> None:
    mails = klamm.topic("mails")
    for command in sample("queue-settings").replace("\\\n", "").splitlines():
        done = run_klamm(*command.split()[1:], is_known=True)
        assert done.returncode == 0, done.stderr
    programs = [
        (sample("queue-worker"), signal.SIGINT, -signal.SIGINT),
        (sample("queue-asyncio"), signal.SIGTERM, 0),
        (sample("queue-confluent", {KAFKA_SERVERS: klamm.bootstrap_servers}), signal.SIGINT, -signal.SIGINT),
    ]
    with Admin() as admin:
        for number, (text, end, exit_code) in enumerate(programs):
            mails.seed([f"user {number}"])
            with subprocess.Popen([sys.executable, "-c", text], stdout=subprocess.PIPE, text=True) as program:
                try:
                    assert program.stdout is not None and program.stdout.readline() == f"sending to user {number}\n"
                    wait_for(lambda: not any(each.lag for each in admin.list_share_group_offsets("mailers").values()))
                finally:
                    program.send_signal(end)
            assert program.returncode == exit_code
    mails.seed(["ada", "grace"])
    command = sample("queue-command").split()[1:]
    assert run_klamm(*command, is_known=True).stdout == "ada\n"
    printed = json.loads(run_klamm(*command, "--json", is_known=True).stdout)
    assert (printed["value"], printed["timestamp_type"]) == ("grace", "CreateTime")
    assert "--share cannot be used with" in run_klamm(*command, "--from-beginning", is_known=True).stderr


def test_an_outage_costs_a_job_no_attempt_and_suppress_may_name_the_cause_of_a_bad_one(klamm: Kit) -> None:
    outages = [SchemaRegistryUnavailableError("down")] * 6

    def parse(content: bytes) -> int:
        if outages:
            raise outages.pop()
        return int(content)

    mails = klamm.topic("mails")
    with worker(value_deserializer=parse, suppress=ValueError) as queue:
        mails.seed(["1", "tea", "2"])
        while outages:
            with pytest.raises(SchemaRegistryUnavailableError):
                next(queue)
        attempts = {}
        for _ in range(2):
            with next(queue) as job:
                attempts[job.value] = job.delivery_count
    assert attempts == {1: 1, 2: 1}


def test_the_log_does_not_quote_a_bad_job(klamm: Kit, caplog: pytest.LogCaptureFixture) -> None:
    mails = klamm.topic("mails", partitions=1)
    with worker(value_deserializer=int, suppress=ValueError) as queue:
        mails.seed(["SECRET", "1"])
        with next(queue) as job:
            assert job.value == 1
    assert "job_failed" in caplog.text
    assert "SECRET" not in caplog.text
