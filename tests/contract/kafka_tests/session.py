"""Runs classes of Kafka's tests in a JVM, and gives each test a cluster.

The Java side is in contract/java/kafka_tests. Three of its classes have the names of Kafka's own, and come first on the
class path. They replace the places where Kafka's harnesses start servers. The tests themselves are unchanged.
"""

import json
import subprocess
import tempfile
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from contract.kafka_tests.nodes import Nodes
from klamm.deploy.machine.errors import ClusterStateError, DeployError

# The JVM mostly waits for the nodes, so optimizing its code would cost more processor time than it saves.
JAVA: Final = ("java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx1g")


@dataclass
class ClassResult:
    """The outcomes of the tests of a class, by names such as "testJoin[2]"."""

    name: str  # with its package
    log: Path  # the output of the tests, their stack traces, and the warnings of the nodes
    passed: list[str] = field(default_factory=list)
    failed: dict[str, str] = field(default_factory=dict)  # with the stack trace

    @property
    def short_name(self) -> str:
        return self.name.rpartition(".")[2]


class Session:
    """Runs classes one after the other. Driver.java calls all public methods but `run`."""

    def __init__(self, take_class: Callable[[], ClassResult | None], report: Callable[[ClassResult], None]) -> None:
        """`take_class` returns an empty result for the next class, or None at the end. `report` gets it filled in."""
        self._take_class = take_class
        self._report = report
        self._class: ClassResult | None = None
        self._is_done = False
        self._cluster: Nodes | None = None
        self._has_started_nodes = False
        self._test_start_s = time.monotonic()

    def run(self, class_path: str) -> None:
        """Runs classes until none is left. They share a JVM if possible, because a new one costs seconds.

        :raises subprocess.CalledProcessError: a JVM has failed
        """
        while not self._is_done:
            with tempfile.TemporaryDirectory(prefix="kafka-tests-") as folder:
                try:
                    self._serve([*JAVA, f"-Djava.io.tmpdir={folder}", "-cp", class_path, "klamm.RunTests"], folder)
                finally:
                    self.close()

    def _serve(self, command: list[str], folder: str) -> None:
        pipe = subprocess.PIPE
        with subprocess.Popen(command, cwd=folder, stdin=pipe, stdout=pipe, encoding="utf-8") as jvm:
            assert jvm.stdout is not None
            try:
                for line in jvm.stdout:
                    print(json.dumps(self._respond(json.loads(line))), file=jvm.stdin, flush=True)
            except BaseException:
                jvm.kill()
                raise
        if jvm.returncode != 0 or self._class is not None:
            raise subprocess.CalledProcessError(jvm.returncode, command)

    def _respond(self, call: dict[str, Any]) -> dict[str, object]:
        """Calls a method. If the nodes fail, the test gets the error."""
        try:
            return {"result": getattr(self, call["method"])(**call["arguments"])}
        except DeployError as error:
            return {"error": str(error)}

    def begin_class(self) -> dict[str, str] | None:
        self._class = self._take_class()
        if self._class is None:
            self._is_done = True
            return None
        self._class.log.write_text("")
        return {"name": self._class.name, "log": str(self._class.log)}

    def end_class(self) -> None:
        self._report(self._result)
        self._class = None

    def begin_test(self) -> None:
        self._has_started_nodes = False
        self._test_start_s = time.monotonic()

    def end_test(self, name: str, failure: str) -> None:
        self.close()
        if failure:
            self._result.failed[name] = failure
        elif self._has_started_nodes:  # many classes also have unit tests, which say nothing about Klamm
            self._result.passed.append(name)
        duration_s = time.monotonic() - self._test_start_s
        self._log([f"--- {name} {'FAILED' if failure else 'passed'} in {duration_s:.1f} s"])

    def create(self, controllers: int, combined: bool, settings: dict[str, str]) -> None:
        self.close()
        self._cluster = Nodes(controllers, combined, settings)

    def port(self, broker_id: int, listener: str) -> int:
        return self._nodes.port(broker_id, listener)

    def start(self, brokers: dict[str, dict[str, str]]) -> None:
        self._has_started_nodes = True
        self._nodes.start({int(broker_id): settings for broker_id, settings in brokers.items()})

    def stop(self, broker_id: int) -> None:
        self._nodes.stop(broker_id)

    def await_metadata(self) -> None:
        self._nodes.await_metadata()

    def close(self) -> None:
        cluster, self._cluster = self._cluster, None
        if cluster is not None:
            self._log(cluster.close())

    def _log(self, lines: Sequence[str]) -> None:
        with self._result.log.open("a", encoding="utf-8") as log:
            log.writelines(f"{line}\n" for line in lines)

    @property
    def _result(self) -> ClassResult:
        assert self._class is not None
        return self._class

    @property
    def _nodes(self) -> Nodes:
        if self._cluster is None:
            raise ClusterStateError("the test's cluster was closed")
        return self._cluster
