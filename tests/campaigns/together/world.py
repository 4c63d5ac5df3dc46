"""All that one run has: the model of its topics, the clusters, and the clients that outlast a step."""

import itertools
import time
from collections import defaultdict
from functools import cached_property
from typing import NamedTuple

from harness.waiting import WAIT_S
from klamm.client import NewTopic, ShareConsumer
from klamm.deploy.machine.polling import poll
from klamm.proto.errors import OffsetOutOfRangeError

from .model import Topic, expect
from .site import HOUR_MS, RefusedError, Site, id_of, row_of

GROUP = "readers"
TINY_SEGMENT_BYTES = 500
_POLL_MS = 20
_TOPIC_SETTINGS = {
    "max.compaction.lag.ms": str(HOUR_MS),
    "delete.retention.ms": str(HOUR_MS),
    "segment.ms": str(10_000 * 24 * HOUR_MS),
}


class OpenTransaction(NamedTuple):
    topic: Topic
    producer: object
    records: list
    will_commit: bool


def wait_until(condition, kind, describe):
    """Waits for a condition. If it never holds, `describe` returns the text of the disagreement."""
    if not poll(condition, deadline=time.monotonic() + WAIT_S):
        expect(False, kind, describe())


class World:
    def __init__(self, folder):
        self.folder = folder
        self.node_count = 1
        self.now = 0
        self.topics = {}
        self.dead_letters = defaultdict(list)  # by queue; they outlast the queue and its topic
        self.standby = None
        self.transaction = None
        self.running = {}  # by reader and topic: the clients that keep running between the checks
        self.tables = {}  # the folders of the sink, by topic and by whether it is an upsert
        self.has_deleted_unread = False  # then the status rightly says that a group or a queue has lost records
        self.numbers = itertools.count(1)
        self.backup_folder = self.new_folder()

    @cached_property
    def site(self):
        """The cluster that the users work with. It starts with the first step that needs it."""
        return Site(self.node_count)

    def sites(self):
        return [site for site in (vars(self).get("site"), self.standby) if site is not None]

    def close(self):
        try:
            self.end_transaction(is_lost=True)
            self.stop_running_readers()
        finally:
            for site in self.sites():
                site.close()

    def new_folder(self):
        return self.folder / str(next(self.numbers))

    # --- topics --------------------------------------------------------------------------------------------------

    def topic(self, name):
        return self.topics.get(name) or self.create_topic(name)

    def create_topic(self, name, partition_count=1, policy="delete", segment_bytes=TINY_SEGMENT_BYTES):
        settings = _TOPIC_SETTINGS | {"cleanup.policy": policy, "segment.bytes": str(segment_bytes)}
        self.site.admin.create_topics([NewTopic(name, partition_count, self.site.node_count, topic_configs=settings)])
        self.topics[name] = Topic(name, partition_count, policy, segment_bytes, next(self.numbers))
        self.site.settle()
        return self.topics[name]

    def observe(self, topic):
        """Compares what `read` returns with the model, which learns from it what the brokers were free to choose."""
        rows = []
        starts = {}

        def is_complete():
            starts.update(self.site.starts(topic))
            try:
                records = self.site.read(topic.name)
            except OffsetOutOfRangeError:
                if starts == self.site.starts(topic):
                    raise
                return False  # the retention has just run
            rows[:] = map(row_of, records)
            topic.place_arrivals([(id_of(record), row_of(record)) for record in records])
            return all(record.is_optional for record in topic.arriving) and starts == self.site.starts(topic)

        wait_until(is_complete, "never arrives", lambda: f"{topic.name} has {rows}, and lacks {topic.arriving}")
        topic.allow_deletions(self.now)
        topic.verify(rows, starts, "read")
        topic.note_contents(rows, starts)
        self.has_deleted_unread |= any(starts.values()) and bool(topic.group.offsets or topic.queues)

    def end_transaction(self, *, is_lost=False):
        """Ends the open transaction as planned. If it is lost, its producer only goes away."""
        if self.transaction is None:
            return
        topic, producer, records, will_commit = self.transaction
        self.transaction = None
        if is_lost:
            producer.purge()
            return
        if will_commit:
            producer.commit_transaction(WAIT_S)
            topic.store(records)
            topic.allow_deletions(self.now)
        else:
            producer.abort_transaction(WAIT_S)
        self.site.settle()

    # --- running readers -----------------------------------------------------------------------------------------

    def keep_running(self, reader, topic, start):
        """Returns the client that this reader has for the topic, after calling `start` if it has none."""
        if (reader, topic.name) not in self.running:
            self.running[reader, topic.name] = start()
        return self.running[reader, topic.name]

    def stop_running_readers(self):
        while self.running:
            self.running.popitem()[1].close()

    # --- queues --------------------------------------------------------------------------------------------------

    def worker(self, topic, queue):
        return ShareConsumer(topic.name, group_id=queue.name, concurrency=1000, max_prefetch=0, **self.site.servers)

    def take_jobs(self, topic, queue, worker):
        """Takes all jobs, and compares them with the model. Returns pairs of the worker's job and the model's."""
        taken = []

        def lag():
            progress = self.site.admin.list_share_group_offsets(queue.name)
            counts = [counts for name, counts in progress.items() if name.topic == topic.name]
            return sum(count.waiting + count.in_work + count.paused for count in counts)

        def has_all():
            while job := worker.poll(timeout_ms=_POLL_MS):
                taken.append(job)
            return lag() <= len(taken)

        wait_until(has_all, "lag of a queue", lambda: f"{queue.name} counts {lag()} jobs, and delivers {len(taken)}")
        self.observe(topic)
        taken.sort(key=lambda job: (id_of(job.record), job.record.offset))
        matched = topic.verify_jobs(queue, [(id_of(job.record), row_of(job.record)) for job in taken])
        return list(zip(taken, matched, strict=True))

    # --- other clusters ------------------------------------------------------------------------------------------

    def copy_to_standby(self):
        """Lets the copier catch up. If it cannot continue a copy, it must name the option that makes a new one."""
        self.standby = self.standby or Site(1)
        command = ("migrate", "copy", "--from", self.site.kafka_servers, "--once")
        try:
            self.standby.klamm(*command)
        except RefusedError as error:
            names = [name for name, topic in self.topics.items() if f"--again {name}" in str(error)]
            if not names or not all(self.topics[name].may_outgrow_its_copy() for name in names):
                raise
            self.standby.klamm(*command, "--yes", *(f"--again={name}" for name in names))

    def drop_standby(self):
        if self.standby is not None:
            self.standby.close()
            self.standby = None

    def continue_on(self, site):
        """Moves the users to a restored or promoted cluster, which needs new backups and a new standby."""
        if site is not self.site:
            self.stop_running_readers()
            self.site.close()
            self.site = site
        if site is self.standby:
            self.standby = None
        self.drop_standby()
        self.backup_folder = self.new_folder()
        for topic in self.topics.values():
            self.note_copy(topic)

    def note_copy(self, topic):
        """After a copy, an upsert that may have missed a tombstone stops because of the length of its pause. Moved time
        does not lengthen that, so it gets its new table here.
        """
        topic.note_copy(self.now)
        if topic.may_lack_tombstones():
            self.tables.pop((topic, True), None)
