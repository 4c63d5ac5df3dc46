"""`make queue-chaos`: workers of the SDK, confluent-kafka and Java share one group while nodes and workers fail.

At the end, every job must be done or a dead letter, and none may have come again after an acknowledged accept.
"""

from __future__ import annotations

import argparse
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from pathlib import Path
from random import Random, randrange
from typing import Final

from campaigns.chaos.queues.verdict import FLAKY, HOPELESS, PLAIN, POISON, SLOW, breaches, events_of
from campaigns.chaos.queues.worker import LOCK_MS
from contract.kafka_tools import JAVA, KafkaTools, NoKafkaToolsError, compiled
from klamm.client import Admin, ConfigResource, Consumer, KafkaError, NewTopic, Producer, TopicPartition
from klamm.client.operations.reading import read_records
from klamm.deploy.local import LocalCluster

GROUP: Final = "workers"
TOPIC: Final = "jobs"
DEAD_LETTERS: Final = "dlq.jobs"
_PARTITIONS: Final = 3
_CLUSTER_SETTINGS: Final = {"group.share.min.record.lock.duration.ms": LOCK_MS}
_GROUP_SETTINGS: Final = {
    "share.auto.offset.reset": "earliest",  # jobs are written before the first worker has started
    "share.record.lock.duration.ms": str(LOCK_MS),
    "share.retry.backoff.ms": "20",
    "errors.deadletterqueue.topic.name": DEAD_LETTERS,
    "errors.deadletterqueue.copy.record.enable": "true",
}
_KINDS: Final = {PLAIN: 900, FLAKY: 60, POISON: 20, HOPELESS: 15, SLOW: 5}
_BURST: Final = 5
_BURST_EVERY_S: Final = 0.025
_FAULTS: Final = (
    *("kill the coordinator", "kill a leader", "pause a leader", "cut off a leader", "restart a leader"),
    *("kill the active controller", "kill a worker", "pause a worker"),
)
_FAULT_S: Final = (0.5, 2.5 * LOCK_MS / 1000)
_WAIT_S: Final = 120


class Campaign:
    """`run` returns the breaches, and raises if the cluster or a worker does not recover."""

    def __init__(self, cluster: LocalCluster, admin: Admin, folder: Path, seed: int) -> None:
        self.counts: Counter[str] = Counter()
        self._cluster, self._admin, self._folder, self._seed = cluster, admin, folder, seed
        self._random = Random(seed)
        self._commands = _worker_commands(cluster)
        self._workers: dict[str, subprocess.Popen[bytes]] = {}
        self._starts = count(1)
        self._jobs: list[str] = []
        self._stop = threading.Event()

    def run(self, seconds: float) -> list[str]:
        for_dead_letters = {"errors.deadletterqueue.group.enable": "true"}
        topics = [NewTopic(TOPIC, _PARTITIONS, 3), NewTopic(DEAD_LETTERS, 1, 3, topic_configs=for_dead_letters)]
        self._admin.create_topics(topics)
        self._admin.alter_configs([ConfigResource("group", GROUP, _GROUP_SETTINGS)])
        try:
            for library in self._commands:
                self._start(library)
            self._write_under_faults(seconds)
            self._cluster.wait_until(self._is_drained, timeout_s=_WAIT_S, what="the end of the queue")
            for library, worker in self._workers.items():
                worker.communicate(timeout=_WAIT_S)
                assert worker.returncode == 0, f"the worker of {library} has failed"
        finally:
            for worker in self._workers.values():
                worker.kill()
                worker.wait()
        return self._judge()

    def _write_under_faults(self, seconds: float) -> None:
        with ThreadPoolExecutor(1) as pool:
            writer = pool.submit(self._write)
            try:
                self._cluster.wait_until(self._all_have_worked, timeout_s=_WAIT_S, what="a job for each library")
                end, faults = time.monotonic() + seconds, list[str]()
                while time.monotonic() < end:
                    faults = faults or self._random.sample(_FAULTS, len(_FAULTS))
                    print(fault := faults.pop(), flush=True)
                    self._inject(fault)
                    self.counts["faults"] += 1
                    self._cluster.wait_until(self._is_in_sync, timeout_s=_WAIT_S, what="all replicas")
            finally:
                self._stop.set()
        writer.result()

    def _write(self) -> None:
        random, numbers = Random(self._seed), count()
        with Producer(bootstrap_servers=self._cluster.bootstrap_servers) as producer:
            while not self._stop.wait(_BURST_EVERY_S):
                for kind in random.choices(list(_KINDS), list(_KINDS.values()), k=_BURST):
                    job = f"{kind}-{next(numbers)}"
                    sent = producer.send(TOPIC, job.encode(), partition=random.randrange(_PARTITIONS))
                    sent.add_callback(lambda name, _: self._jobs.append(name), job)

    def _inject(self, fault: str) -> None:
        cluster, lasts_s = self._cluster, self._random.uniform(*_FAULT_S)
        action, _, target = fault.replace(" the ", " a ").partition(" a ")
        if target == "worker":
            self._disturb_worker(action, lasts_s)
            return
        node = cluster.wait_until(lambda: self._node(target), timeout_s=_WAIT_S, what=f"a {target}")
        begin, end = {
            "kill": (cluster.kill, cluster.start_node),
            "restart": (cluster.stop_node, cluster.start_node),
            "pause": (cluster.pause, cluster.resume),
            "cut off": (cluster.cut_off, cluster.reconnect),
        }[action]
        begin(node)
        time.sleep(lasts_s)
        end(node)

    def _node(self, target: str) -> int | str | None:
        if target == "leader":
            return self._cluster.leader_of(TOPIC, self._random.randrange(_PARTITIONS))
        if target == "coordinator":
            address = self._admin.describe_share_groups([GROUP])[GROUP].coordinator
            return self._cluster.bootstrap_servers.split(",").index(address) + 1
        return self._cluster.active_controller()

    def _disturb_worker(self, action: str, lasts_s: float) -> None:
        library = self._random.choice(sorted(self._workers))
        worker = self._workers[library]
        assert worker.poll() is None, f"the worker of {library} has failed"
        if action == "kill":
            worker.kill()
            worker.communicate()
            self._start(library)
        else:
            worker.send_signal(signal.SIGSTOP)
            time.sleep(lasts_s)
            worker.send_signal(signal.SIGCONT)

    def _start(self, library: str) -> None:
        stem = self._folder / f"{library}-{next(self._starts)}"
        with stem.with_suffix(".journal").open("wb") as journal, stem.with_suffix(".log").open("wb") as log:
            command = [*self._commands[library], GROUP, TOPIC]
            self._workers[library] = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=journal, stderr=log)

    def _all_have_worked(self) -> bool:
        return all(journal.stat().st_size for journal in self._folder.glob("*.journal"))

    def _is_in_sync(self) -> bool:
        partitions = [self._cluster.partition(TOPIC, number) for number in range(_PARTITIONS)]
        return all(each is not None and len(each.isr) == 3 for each in partitions)

    def _is_drained(self) -> bool:
        try:
            offsets = self._admin.list_share_group_offsets(GROUP)
        except KafkaError as error:
            if not error.retriable:
                raise
            return False
        return [each.lag for each in offsets.values()] == [0] * _PARTITIONS

    def _judge(self) -> list[str]:
        events = [each for path in self._folder.glob("*.journal") for each in events_of(path.stem, path.read_text())]
        letters: set[str] = set()
        with Consumer(bootstrap_servers=self._cluster.bootstrap_servers, auto_offset_reset="earliest") as consumer:
            consumer.assign([TopicPartition(DEAD_LETTERS, 0)])
            ends = consumer.end_offsets(consumer.assignment())
            read_records(consumer, ends, lambda record: letters.add(record.value.decode()))
        self.counts.update({"jobs": len(self._jobs), "dead letters": len(letters)})
        self.counts.update(f"{each.what} {each.worker.partition('-')[0]}" for each in events if each.what != "done")
        return list(breaches(self._jobs, letters, events))


def _worker_commands(cluster: LocalCluster) -> dict[str, list[str]]:
    python, kafka = [sys.executable, "-m", "campaigns.chaos.queues.worker"], cluster.kafka_bootstrap_servers
    commands = {"sdk": [*python, "sdk", cluster.bootstrap_servers], "confluent": [*python, "confluent", kafka]}
    try:
        class_path = compiled(Path(__file__).with_name("QueueWorker.java"), KafkaTools().class_path)
    except NoKafkaToolsError as error:
        print(f"no worker in Java: {error}")
        return commands
    return commands | {"java": [*JAVA, "-cp", class_path, "QueueWorker", kafka]}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=1)
    parser.add_argument("--seed", type=int, default=randrange(10**6))
    given = parser.parse_args()
    folder = Path(tempfile.mkdtemp(prefix="klamm-queue-chaos-"))
    print(f"seed {given.seed}; journals and logs are in {folder}", flush=True)
    with (
        LocalCluster(3, 3, settings=_CLUSTER_SETTINGS, data_folder=folder / "cluster", spare=False) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        campaign = Campaign(cluster, admin, folder, given.seed)
        found = campaign.run(given.minutes * 60)
    print(*found[:20], f"{len(found)} breaches:" if found else "passed:", sep="\n", end=" ")
    print(", ".join(f"{name} {number}" for name, number in sorted(campaign.counts.items())))
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
