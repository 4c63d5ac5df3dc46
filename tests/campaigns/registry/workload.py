"""Three instances of the schema registry, and writers that compare each response with a model.

Each writer owns a subject. It sends each request to a random instance, and at once reads the subject back from another.
"""

import json
import ssl
import subprocess
import sys
import threading
import time
from collections.abc import Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from random import Random
from typing import Any, Final

import httpx
from harness.registry_model import Delete, Model, Register, SetLevel, Step, choose
from klamm.client import Admin, NewTopic
from klamm.registry.subjects import split

from campaigns.child_process import ChildProcess
from campaigns.cluster.certificates import clients_path
from campaigns.cluster.cluster import Cluster
from campaigns.workload import Options, Report, Workload

TOPIC: Final = "_schemas"
SUBJECTS: Final = ("a", "b", ":.other:c", ":.other:d")
INSTANCES: Final = 3
TOMBSTONE_RETENTION_S: Final = 3
WAIT_SECONDS_MAX: Final = 90
_TOPIC_CONFIGS: Final = {"cleanup.policy": "compact", "flush.messages": "1", "min.cleanable.dirty.ratio": "0.01"}
_TIMEOUT_ERROR_CODE: Final = 50002


class Instance(ChildProcess):
    """A process of the schema registry."""

    def __init__(self, settings: Mapping[str, str], log: Path, environment: Mapping[str, str]) -> None:
        options = [f"--set={name}={value}" for name, value in settings.items()]
        command = [sys.executable, "-P", "-m", "klamm.registry", *options]
        super().__init__(log.stem, command, log, environment, stdout=subprocess.PIPE)
        self.url = ""

    def wait_until_ready(self) -> str:
        """Returns the URL."""
        assert self.popen.stdout is not None
        line = next((each for each in self.popen.stdout if each.startswith(b"READY")), None)
        assert line, f"{self.name} did not start; see {self.errors}"
        self.url = line.decode().partition(" url=")[2].split()[0]
        return self.url


class RegistryWorkload(Workload):
    """A writer raises `AssertionError` when a response contradicts its model."""

    target_topics = (TOPIC,)
    awaited_writes = 20  # between two faults
    pause_s = 0.0  # of each writer, between two changes
    new_one_in = 2  # of the schemas that are registered
    topic_configs: Mapping[str, str] = {
        "segment.bytes": "4000",
        "delete.retention.ms": str(TOMBSTONE_RETENTION_S * 1000),
    }

    def __init__(self, cluster: Cluster, options: Options, report: Report) -> None:
        super().__init__(cluster, options, report)
        self.instances: list[Instance] = []
        self.urls: list[str] = []
        """The instances that get requests."""
        self.texts: dict[tuple[str, int], str] = {}
        """Each schema that was seen, by its context and id."""
        self.models: list[Model] = []
        """The final state of each subject. `finish` fills it."""
        limits = httpx.Limits(max_keepalive_connections=0)
        connection, broker = cluster.connection("klamm"), cluster.layout.brokers[0]
        self._settings = {name.replace("_", "."): value for name, value in connection.items()}
        self._settings["listeners"] = f"{cluster.layout.registry_scheme}://{broker.host}:0"
        login: dict[str, Any] = {}
        if options.secure:
            self._settings["ssl.keystore.location"] = str(clients_path(cluster.layout, broker))
            login["auth"] = connection["sasl_plain_username"], connection["sasl_plain_password"]
            login["verify"] = ssl.create_default_context(cafile=connection["ssl_cafile"])
        self._http = httpx.Client(timeout=WAIT_SECONDS_MAX, trust_env=False, limits=limits, **login)
        self._pool = ThreadPoolExecutor(len(SUBJECTS))
        self._writers: list[Future[Model]] = []
        self._stopping = threading.Event()

    def start(self) -> None:
        with Admin(**self.cluster.connection("klamm")) as admin:
            admin.create_topics([NewTopic(TOPIC, 1, 3, topic_configs={**_TOPIC_CONFIGS, **self.topic_configs})])
        self.instances = [self._new_instance(index) for index in range(INSTANCES)]
        self.urls = [instance.wait_until_ready() for instance in self.instances]
        self._writers = [self._pool.submit(self._write, subject) for subject in SUBJECTS]
        self.await_writes()

    def finish(self) -> None:
        self._stopping.set()
        self.models = [writer.result() for writer in self._writers]

    def close(self) -> None:
        self._stopping.set()
        for instance in self.instances:
            instance.kill()
        self._http.close()  # a writer's next request raises, and so ends its thread
        self._pool.shutdown()

    def restart(self, index: int) -> None:
        """Kills an instance, and starts another one in its place."""
        self.instances[index].kill()
        self.instances[index] = self._new_instance(index)
        self.urls[index] = self.instances[index].wait_until_ready()

    def await_writes(self) -> None:
        """Waits until some more writes are acknowledged. Raises the error of a writer that has failed."""
        counts = self.report.counts
        goal = counts["acknowledged"] + self.awaited_writes
        self.cluster.wait_until(
            lambda: counts["acknowledged"] >= goal or any(writer.done() for writer in self._writers),
            timeout_s=WAIT_SECONDS_MAX,
            what="acknowledged writes",
        )
        for writer in self._writers:
            if writer.done():
                writer.result()

    def after_change(self, random: Random) -> None:
        """Does nothing here. It runs in the thread of the writer."""

    def read(self, random: Random, subject: str) -> Model:
        """Returns the subject as a random instance has it."""
        versions = {}
        for each in self.repeat(random, "GET", f"/schemas?deleted=true&subjectPrefix={subject}"):
            versions[each["version"]] = (json.loads(each["schema"])["doc"], each["deleted"])
            self.check_id(subject, each["id"], versions[each["version"]][0])
        level = self.repeat(random, "GET", f"/config/{subject}?defaultToGlobal=true")["compatibilityLevel"]
        return Model(versions, None if level == "BACKWARD" else level)

    def check_id(self, subject: str, schema_id: int, text: str) -> None:
        """Checks that the id was never seen with another schema."""
        first = self.texts.setdefault((split(subject)[0], schema_id), text)
        assert first == text, f"the id {schema_id} names both {first!r} and {text!r}"

    def repeat(self, random: Random, method: str, path: str, body: Any = None) -> Any:
        """Sends a request to random instances until one responds."""
        deadline = time.monotonic() + WAIT_SECONDS_MAX
        while (response := self._send(random.choice(self.urls), method, path, body)) is None:
            assert time.monotonic() < deadline, f"no instance responds to {method} {path}"
        return response

    def _new_instance(self, index: int) -> Instance:
        log = self.options.folder / f"registry-{index}.log"
        return Instance(self._settings, log, self.cluster.client_environment)

    def _write(self, subject: str) -> Model:
        random, model = Random(f"{self.options.seed} {subject}"), Model({})
        while not self._stopping.wait(self.pause_s):
            step, after = choose(random, model, self.new_one_in)
            response = self._send(random.choice(self.urls), *request_for(subject, step))
            self.report.counts["unknown" if response is None else "acknowledged"] += 1
            if response is None:  # if the request is still in flight, any later change makes it void
                self.repeat(random, "PUT", "/config/fence", {"compatibilityGroup": str(random.random())})
            elif isinstance(step, Register):
                self.check_id(subject, response["id"], step.text)
            seen = self.read(random, subject)
            assert seen == after or (response is None and seen == model), f"{subject}: {model}, {step}, then {seen}"
            model = seen
            self.after_change(random)
        return model

    def _send(self, url: str, method: str, path: str, body: Any) -> Any:
        """Returns the response, or None if the outcome is not known."""
        try:
            response = self._http.request(method, url + path, json=body)
        except httpx.NetworkError, httpx.RemoteProtocolError:
            return None
        if response.is_success:
            return response.json()
        # During a fault, the brokers may be unable to check a login or a permission.
        is_unchecked = self.options.secure and response.status_code == httpx.codes.SERVICE_UNAVAILABLE
        assert is_unchecked or response.json()["error_code"] == _TIMEOUT_ERROR_CODE, f"{method} {path}: {response.text}"
        self.report.counts["time-outs"] += 1
        return None


def request_for(subject: str, step: Step) -> tuple[str, str, Any]:
    """Returns the method, path and body that carry out a step of the model."""
    match step:
        case Register(text):
            schema = json.dumps({"type": "record", "name": "R", "doc": text, "fields": []})
            return "POST", f"/subjects/{subject}/versions", {"schema": schema}
        case Delete(number, permanent):
            return "DELETE", f"/subjects/{subject}{f'/versions/{number}' if number else ''}?permanent={permanent}", None
        case SetLevel(None):
            return "DELETE", f"/config/{subject}", None
    return "PUT", f"/config/{subject}", {"compatibility": step.level}
