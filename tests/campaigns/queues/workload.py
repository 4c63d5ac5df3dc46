"""A producer of jobs, and one worker each of the SDK, confluent-kafka and Java, which all belong to one share group."""

import math
import sys
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from itertools import count
from pathlib import Path
from random import Random
from typing import Final

import confluent_kafka
from contract.kafka_tools import JAVA, KafkaTools, NoKafkaToolsError, compiled
from klamm.client import Admin, ConfigResource, KafkaError, NewTopic, Producer

from campaigns.child_process import ChildProcess
from campaigns.cluster.cluster import Cluster
from campaigns.queues.journal import FLAKY, HOPELESS, LATER, PLAIN, POISON, POSTPONED, SLOW
from campaigns.queues.worker import LOCK_MS
from campaigns.workload import Options, Report, Workload, say

GROUP: Final = "workers"
TOPIC: Final = "jobs"
DEAD_LETTERS: Final = "dlq.jobs"
_PARTITIONS: Final = 3
_GROUP_SETTINGS: Final = {
    "share.auto.offset.reset": "earliest",  # jobs are written before the first worker has started
    "share.queue.topics": TOPIC,
    "share.record.lock.duration.ms": str(LOCK_MS),
    "share.retry.backoff.ms": "300",  # so the first pauses are in place, and the last ones in the ladder
    "share.retry.backoff.max.ms": "3000",
    "errors.deadletterqueue.topic.name": DEAD_LETTERS,
    "errors.deadletterqueue.copy.record.enable": "true",
}
_JOB_WEIGHTS: Final = {PLAIN: 750, LATER: 110, POSTPONED: 40, FLAKY: 60, POISON: 20, HOPELESS: 15, SLOW: 5}
_DELAY_S_MAX: Final = 20
_CLOCK_NOISE_NS: Final = 10**6
_BURST: Final = 5
_WAIT_SECONDS_MAX: Final = 120


class QueueWorkload(Workload):
    """Each start of a worker writes a journal, which `journal.py` describes."""

    target_topics = (TOPIC, f"{TOPIC}.delayed", f"{TOPIC}.ladder")
    burst_every_s = 0.025

    def __init__(self, cluster: Cluster, options: Options, report: Report) -> None:
        super().__init__(cluster, options, report)
        self.jobs: list[str] = []
        """The jobs whose writes were acknowledged."""
        self.workers: dict[str, ChildProcess] = {}
        """The running worker of each library."""
        self.journals: list[Path] = []
        self.clock_steps: dict[int, int] = {}
        """By how many nanoseconds the machine's wall clock was set forward, by the monotonic time."""
        self._clock_offset_ns = _clock_offset_ns()
        self._commands = _worker_commands(cluster)
        self.admin = Admin(**cluster.connection("klamm"))
        self._pool = ThreadPoolExecutor(1)
        self._writer: Future[None] | None = None
        self._stopping = threading.Event()

    def start(self) -> None:
        for_dead_letters = {"errors.deadletterqueue.group.enable": "true"}
        self.admin.create_topics(
            [NewTopic(TOPIC, _PARTITIONS, 3), NewTopic(DEAD_LETTERS, 1, 3, topic_configs=for_dead_letters)]
        )
        self.admin.ensure_delays(TOPIC)
        self.admin.alter_configs([ConfigResource("group", GROUP, _GROUP_SETTINGS)])
        for library in self._commands:
            self.start_worker(library)
        self._writer = self._pool.submit(self._write)
        self.cluster.wait_until(
            lambda: all(journal.stat().st_size for journal in self.journals),
            timeout_s=_WAIT_SECONDS_MAX,
            what="a job for each library",
        )

    def finish(self) -> None:
        assert self._writer is not None
        self._stopping.set()
        self._writer.result()
        self.cluster.wait_until(self._is_drained, timeout_s=_WAIT_SECONDS_MAX, what="the end of the queue")
        for worker in self.workers.values():
            worker.close_input()
            self.report.problems += worker.await_exit(time.monotonic() + _WAIT_SECONDS_MAX)

    def close(self) -> None:
        self._stopping.set()
        for worker in self.workers.values():
            worker.kill()
        self._pool.shutdown()
        self.admin.close()

    def start_worker(self, library: str) -> None:
        journal = self.options.folder / f"{library}-{len(self.journals) + 1}.journal"
        command, environment = self._commands[library], self.cluster.client_environment
        with journal.open("wb") as output:
            worker = ChildProcess(
                f"worker {journal.stem}", command, journal.with_suffix(".log"), environment, stdout=output
            )
        self.workers[library] = worker
        self.journals.append(journal)

    def _write(self) -> None:
        random, numbers = Random(self.options.seed), count()
        confluent = confluent_kafka.Producer(
            {**self.cluster.connection("confluent-kafka"), "enable.idempotence": True, "log_level": 0}
        )

        def note(job: str, error: object, _: object) -> None:
            if error is None:
                self.jobs.append(job)

        with Producer(**self.cluster.connection("klamm")) as producer:
            while not self._stopping.wait(self.burst_every_s):
                self._watch_clock()
                for kind in random.choices(list(_JOB_WEIGHTS), list(_JOB_WEIGHTS.values()), k=_BURST):
                    delay_s = random.uniform(0, _DELAY_S_MAX)
                    job = f"{kind}-{time.monotonic_ns() + int(delay_s * 1e9) if kind == LATER else next(numbers)}"
                    if kind != LATER:
                        sent = producer.send(TOPIC, job.encode(), partition=random.randrange(_PARTITIONS))
                    elif random.random() < 0.5:
                        sent = producer.send(TOPIC, job.encode(), delay=delay_s)
                    else:
                        due = {"deliverAfter": str(math.ceil((time.time() + delay_s) * 1000))}
                        confluent.produce(f"{TOPIC}.delayed", job, headers={**due}, on_delivery=partial(note, job))
                        continue
                    sent.add_callback(lambda name, _: self.jobs.append(name), job)
                    sent.add_errback(lambda _: None)  # under faults, only acknowledged jobs count
                confluent.poll(0)
        confluent.flush(_WAIT_SECONDS_MAX)

    def _watch_clock(self) -> None:
        before_ns, self._clock_offset_ns = self._clock_offset_ns, _clock_offset_ns()
        if (step_ns := self._clock_offset_ns - before_ns) > _CLOCK_NOISE_NS:
            self.clock_steps[time.monotonic_ns()] = step_ns
            say(f"the machine's clock was set forward by {step_ns / 1e9:.3f} s")

    def _is_drained(self) -> bool:
        self._watch_clock()
        try:
            offsets = self.admin.list_share_group_offsets(GROUP)
            # The second look finds a job that has become due since the first one.
            if self.admin.count_scheduled([TOPIC]) != 0 or self.admin.list_share_group_offsets(GROUP) != offsets:
                return False
        except KafkaError as error:
            if not error.retriable:
                raise
            return False
        return [each.lag for each in offsets.values()] == [0] * _PARTITIONS


def _clock_offset_ns() -> int:
    """The thread may lose the processor between the two readings, so it takes the best of three."""
    return max(time.time_ns() - time.monotonic_ns() for _ in range(3))


def _worker_commands(cluster: Cluster) -> dict[str, list[str]]:
    def arguments(library: str) -> list[str]:
        return [GROUP, TOPIC, *(f"{name}={value}" for name, value in cluster.connection(library).items())]

    python = [sys.executable, "-P", "-m", "campaigns.queues.worker"]
    commands = {
        "sdk": [*python, "sdk", *arguments("klamm")],
        "confluent": [*python, "confluent", *arguments("confluent-kafka")],
    }
    try:
        class_path = compiled(Path(__file__).with_name("QueueWorker.java"), KafkaTools().class_path)
    except NoKafkaToolsError as error:
        say(f"NOT TESTED: a worker with Kafka's Java client: {error}")
        return commands
    return commands | {"java": [*JAVA, "-cp", class_path, "QueueWorker", *arguments("java")]}
