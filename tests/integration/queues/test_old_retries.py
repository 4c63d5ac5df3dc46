"""A retry is only for its queue, and a queue whose start was set runs each job once."""

import asyncio
import re

import grpc
import pytest
from harness.waiting import WAIT_MS, WAIT_S, wait_for
from klamm.client import Admin, ConfigResource, Consumer, NewTopic, Producer, ShareConsumer, TopicPartition, read
from klamm.client.arguments import WITH_RETRIES
from klamm.deploy.local import LocalCluster
from klamm.operations.archive.backup import back_up
from klamm.operations.archive.restore import restore
from klamm.proto.records_pb2 import ReadRequest
from klamm.proto.records_pb2_grpc import RecordsStub
from klamm.testing import Kit

DAY_S = 86_400
COMPACTED = {"cleanup.policy": "compact", "max.compaction.lag.ms": "3600000"}


@pytest.fixture(scope="module")
def cluster():
    settings = {"offsets.topic.num.partitions": 1}
    with LocalCluster(1, 1, combined=True, spare=False, testing=True, settings=settings) as cluster:
        yield cluster


class Queue:
    """A queue on the last of three partitions, which is not the one that the keys belong to."""

    def __init__(self, cluster, admin):
        self.servers = {"bootstrap_servers": cluster.bootstrap_servers}
        self.kit = Kit(cluster)
        self.admin = admin
        self.partition = TopicPartition("jobs", 2)
        admin.create_topics([NewTopic("jobs", 3, 1)])
        self.set_up()

    def set_up(self):
        self.admin.ensure_queue("workers", topics=["jobs"])

    def worker(self):
        return ShareConsumer("jobs", group_id="workers", consumer_timeout_ms=WAIT_MS, **self.servers)

    def add(self, value, state, key=b"a"):
        """Sends a job, and leaves its second retry `finished`, `due` or `waiting`. Returns its offset."""
        with Producer(**self.servers) as producer, self.worker() as worker:
            offset = producer.send("jobs", value, key=key, partition=2).get(WAIT_S).offset
            next(worker).release(delay=60).get(WAIT_S)
            self.kit.time.advance(seconds=61)
            next(worker).release(delay=DAY_S if state == "waiting" else 60).get(WAIT_S)
            if state == "finished":
                self.kit.time.advance(seconds=61)
                next(worker).accept().get(WAIT_S)
        self.kit.time.advance(seconds=61)
        return offset

    def add_one_of_each(self):
        return [self.add(state.encode(), state) for state in ("finished", "waiting", "due")]

    def reset(self, offset):
        self.admin.alter_share_group_offsets("workers", {self.partition: offset})

    def run_all(self):
        self.kit.time.advance(seconds=DAY_S)
        wait_for(lambda: self.admin.count_scheduled(["jobs"]) == 0)
        values = []

        def is_empty():
            if job := worker.poll(200):
                job.accept().get(WAIT_S)
                values.append(job.value)
            return not any(progress.lag for progress in self.admin.list_share_group_offsets("workers").values())

        with self.worker() as worker:
            wait_for(is_empty)
        return sorted(values)

    def stored(self):
        """The values in the partition, with those of retries."""
        arguments = {"group_id": "stored", "enable_auto_commit": False, "until_end": True, **WITH_RETRIES}
        with Consumer("jobs", **arguments, **self.servers) as consumer:
            return [record.value for record in consumer]


@pytest.fixture
def queue(cluster):
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        yield Queue(cluster, admin)
    Kit(cluster).reset()


@pytest.mark.rules("D6")
@pytest.mark.parametrize("how", ["reset", "reset twice", "reset and restart", "set up again"])
def test_each_job_runs_once_from_the_start(cluster, queue, how):
    queue.add_one_of_each()
    if how == "set up again":
        queue.admin.delete_share_groups(["workers"])
        queue.set_up()
    else:
        queue.reset(0)
    if how == "reset twice":
        queue.reset(0)
    if how == "reset and restart":
        cluster.restart(1, timeout_s=WAIT_S)
    assert queue.run_all() == [b"due", b"finished", b"waiting"]


@pytest.mark.rules("D6")
@pytest.mark.parametrize("is_trimmed", [False, True])
def test_a_reset_keeps_the_unfinished_retries_of_earlier_jobs(queue, is_trimmed):
    *_, last = queue.add_one_of_each()
    if is_trimmed:
        queue.admin.delete_records({queue.partition: last + 1})
    queue.reset(0 if is_trimmed else last + 1)
    assert queue.run_all() == [b"due", b"waiting"]


@pytest.mark.rules("D6")
def test_a_job_that_fails_again_after_a_reset_is_retried(queue):
    queue.add(b"job", "waiting")
    queue.reset(0)
    with queue.worker() as worker:
        next(worker).release(delay=60).get(WAIT_S)
    assert queue.run_all() == [b"job"]


@pytest.mark.rules("53")
def test_read_and_the_kit_skip_retries_and_a_dead_letter_copies_one(cluster, queue):
    queue.add(b"job", "due")
    with grpc.insecure_channel(cluster.bootstrap_servers) as channel:
        response = RecordsStub(channel).Read(ReadRequest(topic="jobs", partition=2, offset=0), timeout=WAIT_S)
    assert [record.value for record in response.records] == [b"job"]
    assert [record.value for record in queue.kit.topic("jobs").records()] == [b"job"]
    with queue.worker() as worker:
        next(worker).reject("no").get(WAIT_S)
    assert [record.value for record in queue.kit.topic("dlq.workers").wait_for(1)] == [b"job"]


@pytest.mark.rules("53")
@pytest.mark.parametrize("end", ["finished", "deleted"])
def test_compaction_keeps_the_key_of_a_retry_and_the_retry_while_its_queue_needs_it(queue, end):
    def compact_with(value):
        with Producer(**queue.servers) as producer:
            producer.send("jobs", value, key=b"other", partition=2).get(WAIT_S)
        queue.kit.time.advance(seconds=2 * DAY_S)

    queue.add(b"keyless", "waiting", key=None)
    queue.add(b"job", "due")
    queue.admin.alter_configs([ConfigResource("topic", "jobs", COMPACTED)])
    compact_with(b"first")
    wait_for(lambda: queue.admin.count_scheduled(["jobs"]) == 0)
    compact_with(b"second")
    assert [record.value for record in read("jobs", **queue.servers)] == [b"job", b"second"]
    assert sorted(queue.stored()) == [b"job", b"job", b"keyless", b"second"]
    if end == "finished":
        assert queue.run_all() == [b"job", b"keyless", b"second"]
    else:
        queue.admin.delete_share_groups(["workers"])
    compact_with(b"third")
    assert queue.stored() == [b"job", b"third"]


@pytest.mark.rules("D6")
def test_a_reset_beyond_the_end_that_is_corrected_hides_no_later_retry(queue):
    queue.reset(1000)
    queue.reset(0)
    queue.add(b"job", "due")
    assert queue.run_all() == [b"job"]


@pytest.mark.rules("D6")
def test_a_retry_that_a_reset_has_only_skipped_runs_when_the_reset_is_undone(queue):
    retry_offset = queue.add(b"job", "due") + 2
    queue.reset(retry_offset + 1)
    queue.reset(retry_offset)
    assert queue.run_all() == [b"job"]


@pytest.mark.rules("D6")
def test_a_saved_state_keeps_its_retries_although_the_queue_was_set_up_again_before(queue):
    queue.add(b"job", "due")
    saved = queue.admin.list_share_group_snapshots("workers")
    queue.admin.delete_share_groups(["workers"])
    queue.set_up()
    queue.admin.alter_share_group_offsets("workers", saved)
    assert queue.run_all() == [b"job"]


@pytest.mark.rules("D6")
@pytest.mark.parametrize("key", [None, b"a"], ids=["the original is gone", "the original stays"])
def test_a_job_runs_once_after_a_compaction_and_a_reset(queue, key):
    queue.add(b"job", "due", key=key)
    queue.admin.alter_configs([ConfigResource("topic", "jobs", COMPACTED)])
    queue.kit.time.advance(hours=2)
    assert len(queue.stored()) == (1 if key is None else 2)
    queue.reset(0)
    assert queue.run_all() == [b"job"]


@pytest.mark.rules("53", "D6")
@pytest.mark.parametrize("meanwhile", ["compaction", "setup"])
def test_a_retry_survives_the_time_in_which_its_topic_is_restored_but_its_queue_is_not(queue, meanwhile, tmp_path):
    def on_progress(line):
        if re.fullmatch(r"jobs: \d+ records", line):
            queue.set_up() if meanwhile == "setup" else queue.kit.time.advance(hours=2)

    queue.add(b"job", "due")
    queue.admin.alter_configs([ConfigResource("topic", "jobs", COMPACTED)])
    assert not asyncio.run(back_up(tmp_path, **queue.servers)).skipped
    queue.kit.reset()
    asyncio.run(restore(tmp_path, on_progress=on_progress, **queue.servers))
    assert queue.run_all() == [b"job"]
