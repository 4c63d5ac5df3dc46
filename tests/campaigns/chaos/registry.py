"""`make registry-chaos`: three schema registries write to a compacted topic while they and the brokers are killed.

Each writer owns a subject, sends each request to any instance, and at once reads the subject back from any other.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from random import Random, randrange
from typing import Any, Final

import httpx
import psutil
from harness.registry_model import Delete, Model, Register, SetLevel, Step, choose
from klamm.client import Admin, Consumer, NewTopic, TopicPartition
from klamm.deploy.local import LocalCluster
from klamm.registry.subjects import split

TOPIC: Final = "_schemas"
CLUSTER_SETTINGS: Final = {"log.cleaner.backoff.ms": 200}
FAULTS: Final = ("kill the leader", "kill an instance", "kill a broker", "kill an instance", "pause an instance")
_SUBJECTS: Final = ("a", "b", ":.other:c", ":.other:d")
_TOMBSTONE_RETENTION_S: Final = 3
_TOPIC_CONFIGS: Final = {
    "cleanup.policy": "compact",
    "segment.bytes": "4000",
    "min.cleanable.dirty.ratio": "0.01",
    "delete.retention.ms": str(_TOMBSTONE_RETENTION_S * 1000),
}
_WAIT_S: Final = 90
_WRITES_BETWEEN_FAULTS: Final = 20


class Instance:
    """A registry process."""

    def __init__(self, cluster: LocalCluster, log: Path) -> None:
        settings = (f"bootstrap.servers={cluster.bootstrap_servers}", "listeners=http://127.0.0.1:0")
        command = [sys.executable, "-P", "-m", "klamm.registry", *(f"--set={each}" for each in settings)]
        with log.open("a") as errors:
            self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=errors, text=True)
        self.url = ""

    def wait_until_ready(self) -> None:
        assert self.process.stdout is not None
        line = next((each for each in self.process.stdout if each.startswith("READY")), None)
        assert line, "an instance did not start"
        self.url = line.partition(" url=")[2].split()[0]

    def kill(self) -> None:
        self.process.kill()
        self.process.communicate()


class Campaign:
    """Raises `AssertionError` for anything that must not happen."""

    def __init__(self, cluster: LocalCluster, folder: Path, seed: int) -> None:
        self.counts: Counter[str] = Counter()
        self._cluster, self._folder, self._seed = cluster, folder, seed
        self._random = Random(seed)
        self._instances: list[Instance] = []
        self._urls: list[str] = []
        self._http = httpx.Client(timeout=_WAIT_S, trust_env=False, limits=httpx.Limits(max_keepalive_connections=0))
        self._texts: dict[tuple[str, int], str] = {}
        self._writers: list[Future[Model]] = []
        self._stop = threading.Event()

    def run(self, faults: Iterable[str]) -> None:
        with Admin(bootstrap_servers=self._cluster.bootstrap_servers) as admin:
            admin.create_topics([NewTopic(TOPIC, 1, 3, topic_configs=_TOPIC_CONFIGS)])
        try:
            self._instances = [self._new_instance(index) for index in range(3)]
            for instance in self._instances:
                instance.wait_until_ready()
            self._urls = [each.url for each in self._instances]
            self._check_the_end(self._write_under(faults))
        finally:
            for instance in self._instances:
                instance.kill()
            self._http.close()

    def _write_under(self, faults: Iterable[str]) -> list[Model]:
        with ThreadPoolExecutor(len(_SUBJECTS)) as pool:
            self._writers = [pool.submit(self._write, subject) for subject in _SUBJECTS]
            try:
                for fault in faults:
                    self._wait_for_writes()
                    self._inject(fault)
                    self.counts[fault] += 1
            finally:
                self._stop.set()
        return [each.result() for each in self._writers]

    def _inject(self, fault: str) -> None:
        index = self._random.randrange(3)
        if fault == "kill an instance":
            self._restart(index)
        elif fault == "pause an instance":
            self._pause(index)
        else:
            broker = (self._cluster.leader_of(TOPIC) if fault == "kill the leader" else None) or index + 1
            self._cluster.kill(broker)
            self._wait_for_writes()
            self._cluster.start_node(broker)
            self._cluster.wait_until(lambda: len(self._cluster.partition(TOPIC).isr) == 3, timeout_s=_WAIT_S)

    def _pause(self, index: int) -> None:
        """For so long that the instance misses deletes together with their tombstones."""
        process, self._urls[index] = psutil.Process(self._instances[index].process.pid), self._urls[index - 1]
        process.suspend()
        time.sleep(_TOMBSTONE_RETENTION_S * 2)
        process.resume()
        self._urls[index] = self._instances[index].url

    def _restart(self, index: int) -> None:
        self._instances[index].kill()
        self._instances[index] = self._new_instance(index)
        self._instances[index].wait_until_ready()
        self._urls[index] = self._instances[index].url

    def _new_instance(self, index: int) -> Instance:
        return Instance(self._cluster, self._folder / f"registry-{index}.log")

    def _wait_for_writes(self) -> None:
        goal = self.counts["acknowledged"] + _WRITES_BETWEEN_FAULTS
        self._cluster.wait_until(
            lambda: self.counts["acknowledged"] >= goal or any(each.done() for each in self._writers), timeout_s=_WAIT_S
        )
        for writer in self._writers:
            if writer.done():
                writer.result()

    def _write(self, subject: str) -> Model:
        random, model = Random(f"{self._seed} {subject}"), Model({})
        while not self._stop.is_set():
            step, after = choose(random, model)
            response = self._try(random.choice(self._urls), *_request(subject, step))
            self.counts["unknown" if response is None else "acknowledged"] += 1
            if response is None:  # a later change makes it void, if it is still under way
                self._insist(random, "PUT", "/config/fence", {"compatibilityGroup": str(random.random())})
            elif isinstance(step, Register):
                self._check_id(subject, response["id"], step.text)
            seen = self._read(random, subject)
            assert seen == after or (response is None and seen == model), f"{subject}: {model}, {step}, then {seen}"
            model = seen
        return model

    def _read(self, random: Random, subject: str) -> Model:
        versions = {}
        for each in self._insist(random, "GET", f"/schemas?deleted=true&subjectPrefix={subject}"):
            versions[each["version"]] = (json.loads(each["schema"])["doc"], each["deleted"])
            self._check_id(subject, each["id"], versions[each["version"]][0])
        level = self._insist(random, "GET", f"/config/{subject}?defaultToGlobal=true")["compatibilityLevel"]
        return Model(versions, None if level == "BACKWARD" else level)

    def _check_id(self, subject: str, schema_id: int, text: str) -> None:
        first = self._texts.setdefault((split(subject)[0], schema_id), text)
        assert first == text, f"the id {schema_id} names both {first!r} and {text!r}"

    def _check_the_end(self, models: list[Model]) -> None:
        self._cluster.wait_until(self._count_compacted, timeout_s=_WAIT_S, what="compaction")
        self._restart(0)
        for url in list(self._urls):
            self._urls = [url]
            assert [self._read(self._random, subject) for subject in _SUBJECTS] == models
        self._urls = [self._instances[0].url]
        for subject in _SUBJECTS:
            response = self._insist(self._random, *_request(subject, Register(f"the last of {subject}")))
            self._check_id(subject, response["id"], f"the last of {subject}")
        self.counts["ids"] = len(self._texts)
        logs = "".join(each.read_text() for each in self._folder.glob("registry-*.log"))
        assert "Traceback" not in logs
        self.counts["reloads"] = logs.count("registry_reloads")

    def _count_compacted(self) -> int:
        partition = TopicPartition(TOPIC, 0)
        with Consumer(bootstrap_servers=self._cluster.bootstrap_servers, auto_offset_reset="earliest") as consumer:
            consumer.assign([partition])
            end, left = consumer.end_offsets([partition])[partition], 0
            while consumer.position(partition) < end:
                left += sum(each.offset < end for each in consumer.poll(500).get(partition, ()))
        self.counts["records"], self.counts["compacted"] = end, end - left
        return end - left

    def _insist(self, random: Random, method: str, path: str, body: Any = None) -> Any:
        deadline = time.monotonic() + _WAIT_S
        while (response := self._try(random.choice(self._urls), method, path, body)) is None:
            assert time.monotonic() < deadline, f"no instance responds to {method} {path}"
        return response

    def _try(self, url: str, method: str, path: str, body: Any) -> Any:
        """Returns None if the outcome is not known."""
        try:
            response = self._http.request(method, url + path, json=body)
        except (httpx.NetworkError, httpx.RemoteProtocolError):
            return None
        if response.is_success:
            return response.json()
        assert response.json()["error_code"] == 50002, f"{method} {path}: {response.text}"
        self.counts["time-outs"] += 1
        return None


def _request(subject: str, step: Step) -> tuple[str, str, Any]:
    match step:
        case Register(text):
            schema = json.dumps({"type": "record", "name": "R", "doc": text, "fields": []})
            return "POST", f"/subjects/{subject}/versions", {"schema": schema}
        case Delete(number, permanent):
            return "DELETE", f"/subjects/{subject}{f'/versions/{number}' if number else ''}?permanent={permanent}", None
        case SetLevel(None):
            return "DELETE", f"/config/{subject}", None
    return "PUT", f"/config/{subject}", {"compatibility": step.level}


def _faults(random: Random, seconds: float) -> Iterator[str]:
    end = time.monotonic() + seconds
    while True:
        for fault in random.sample(FAULTS, len(FAULTS)):
            if time.monotonic() >= end:
                return
            print(fault, flush=True)
            yield fault


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=1)
    parser.add_argument("--seed", type=int, default=randrange(10**6))
    given = parser.parse_args()
    folder = Path(tempfile.mkdtemp(prefix="klamm-registry-chaos-"))
    print(f"seed {given.seed}; the registries' logs are in {folder}", flush=True)
    with LocalCluster(3, 1, settings=CLUSTER_SETTINGS, spare=False) as cluster:
        campaign = Campaign(cluster, folder, given.seed)
        campaign.run(_faults(Random(given.seed), given.minutes * 60))
    print("passed:", ", ".join(f"{name} {count}" for name, count in sorted(campaign.counts.items())))


if __name__ == "__main__":
    main()
