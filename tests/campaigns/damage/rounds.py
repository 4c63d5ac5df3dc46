"""Rounds of damage on one cluster of real processes. Each round begins with the logs that the one before has healed."""

from __future__ import annotations

import asyncio
import re
import shutil
import tempfile
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Final, NamedTuple

from campaigns.damage.disk_faults import copy_folder, damage
from campaigns.damage.workload import COMPACTED, PARTITIONS, WAIT_SECONDS_MAX, BrokenPromise, Workload
from klamm.client.operations.verify.cluster import verify
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.errors import NodeStartError
from klamm.deploy.machine.polling import poll

BROKERS: Final = (1, 2, 3)
RACKS: Final = ("rack-1", "rack-2", "rack-3")
_SETTINGS: Final = {
    "replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector",  # to read each replica
    "log.cleaner.backoff.ms": "500",
    "offsets.topic.num.partitions": "1",
    "transaction.state.log.num.partitions": "1",
}


def new_cluster(folder: Path) -> LocalCluster:
    """Three brokers, each in a rack of its own."""
    return LocalCluster(brokers=3, controllers=1, data_folder=folder / "cluster", racks=RACKS, broker_config=_SETTINGS)


class Rounds:
    """One or two brokers are damaged in each round, so the third has a whole copy of everything."""

    def __init__(self, cluster: LocalCluster, folder: Path, seed: int, say: Callable[[str], None]) -> None:
        """`folder` takes the old copies, and `say` is told each step."""
        self._cluster = cluster
        self._folder = folder
        self._random = Random(seed)
        self._say = say
        self.workload: Final = Workload(cluster.kafka_bootstrap_servers, Random(seed))
        self.workload.create_topics()
        self.workload.write()

    def run_one(self) -> None:
        """:raises BrokenPromise: a record is lost or wrong, or the cluster has not healed itself."""
        random = self._random
        victims = random.sample(BROKERS, random.choice((1, 2, 2)))
        for broker in victims:
            copy_folder(self._data(broker), self._old_copy(broker))
        self.workload.write()
        self._await(self._unequal_logs)  # the premise: the broker that is spared has every record
        down = self._bring_down(victims)
        for broker in victims:
            for _ in range(random.randint(1, 3)):
                if self._data(broker).exists():
                    words = damage(self._data(broker), self._old_copy(broker), random, is_running=broker not in down)
                    self._say(f"broker {broker}: {words}")
        if not down and random.random() < 0.3:
            down = self._bring_down(victims)
        for broker in random.sample(down, len(down)):
            self._start(broker)
            time.sleep(random.choice((0, 0, 0, 1, 4)))  # part of the fault: the others come late
        steps = [self.workload.write, self.workload.check]
        for step in random.sample(steps, 2):
            step()
        self._await(self._what_verify_finds)
        self._await(lambda: "; ".join(self._cluster.describe().problems))
        self._await(self._unequal_logs)
        for rack in RACKS:
            self.workload.check(rack)

    def _bring_down(self, victims: list[int]) -> list[int]:
        random = self._random
        down = list(random.choice(([], victims, BROKERS, BROKERS)))
        kills = random.random() < 0.5
        for broker in random.sample(down, len(down)):
            self._say(f"broker {broker}: {'killed' if kills else 'stopped'}")
            if kills:
                self._cluster.kill(broker)
            else:
                self._cluster.stop_node(broker)
        return down

    def _start(self, broker: int) -> None:
        """A broker may refuse a folder whose owner it cannot tell. It then gets an empty one, as it asks for."""
        self._say(f"broker {broker}: started")
        try:
            self._cluster.start_node(broker, wait=False)
        except NodeStartError as error:
            if "meta.properties" not in str(error) or "Traceback" in str(error):
                raise
            self._say(f"broker {broker}: refuses its meta.properties, and gets an empty folder")
            shutil.rmtree(self._data(broker))
            self._cluster.start_node(broker, wait=False)

    def _await(self, trouble: Callable[[], str]) -> None:
        if not poll(lambda: not trouble(), deadline=time.monotonic() + WAIT_SECONDS_MAX) and (words := trouble()):
            raise BrokenPromise(f"after {WAIT_SECONDS_MAX} s: {words}")

    def _restart_if_told_to(self) -> None:
        """A log fails if its files vanish in the middle of a change. The status then asks for a restart."""
        for problem in self._cluster.describe().problems:
            if found := re.search(r"on broker-(\d+): The log has failed", problem):
                self._say(f"broker {found[1]}: restarted, because the status says: {problem}")
                self._cluster.restart(int(found[1]))
                return

    def _what_verify_finds(self) -> str:
        verification = asyncio.run(verify(bootstrap_servers=self._cluster.bootstrap_servers))
        if not verification.ok:
            self._restart_if_told_to()
        return "" if verification.ok else f"klamm verify finds {verification.to_json()}"

    def _unequal_logs(self) -> str:
        """Compares the files themselves. Where nothing is compacted, all replicas have the same bytes."""
        for topic, number in PARTITIONS:
            partition = self._cluster.partition(topic, number)
            if partition is None or len(partition.isr) < len(BROKERS):
                return f"not all replicas of {topic}-{number} are in sync"
            if topic != COMPACTED and len({self._log(broker, f"{topic}-{number}") for broker in BROKERS}) > 1:
                return f"the segments of {topic}-{number} differ between the brokers"
        return ""

    def _log(self, broker: int, partition: str) -> bytes | None:
        try:
            return b"".join(path.read_bytes() for path in sorted((self._data(broker) / partition).glob("*.log")))
        except FileNotFoundError:  # it is being replaced
            return None

    def _data(self, broker: int) -> Path:
        return self._cluster.layout.node(broker).data_folder

    def _old_copy(self, broker: int) -> Path:
        return self._folder / f"old-copy-{broker}"


class Outcome(NamedTuple):
    seed: int
    rounds_passed: int
    records: int
    failure: str


def run_cluster(seed: int, round_count: int) -> Outcome:
    """Runs rounds until one fails."""
    folder = Path(tempfile.mkdtemp(prefix=f"klamm-damage-{seed}-"))
    steps: list[str] = []
    passed = 0
    cluster = new_cluster(folder)
    try:
        cluster.start()
        rounds = Rounds(cluster, folder, seed, steps.append)
        while passed < round_count:
            steps.append(f"round {passed + 1}")
            rounds.run_one()
            passed += 1
    except Exception as error:  # noqa: BLE001  # the other clusters go on
        status = [f"status: {problem}" for problem in cluster.describe().problems]
        reason = str(error) if isinstance(error, AssertionError) else traceback.format_exc()
        failure = "\n  ".join((f"seed {seed} failed: {reason}", *steps, *status, f"files and logs are in {folder}"))
        (folder / "failure.txt").write_text(failure, encoding="utf-8")
        return Outcome(seed, passed, 0, failure)
    finally:
        cluster.close()
    shutil.rmtree(folder)
    return Outcome(seed, passed, rounds.workload.record_count, "")
