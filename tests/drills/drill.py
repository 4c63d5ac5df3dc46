"""A cluster of real nodes, with the three things that an operator relies on: the status, the alerts and the pages."""

import json
import re
import subprocess
import time
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from types import TracebackType
from typing import Any, Final, Self

from drills.prometheus import Alert, Prometheus, Target
from harness.alert_rules import RULES
from harness.free_ports import free_range
from harness.klamm_command import run_klamm
from harness.repository import ROOT
from harness.sections import sections
from harness.waiting import WAIT_S
from klamm.client import Admin, Producer
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.client_settings import settings_path
from klamm.deploy.machine.layout import NodeSpec
from klamm.deploy.machine.node_process import Command, node_command
from klamm.deploy.machine.properties import properties_text
from klamm.deploy.machine.settings import as_texts
from klamm.testing import Kit

_PAUSE_S: Final = 1
_SMALL_TOPICS: Final = {"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1}


class Drill:
    """Starts a cluster whose first nodes are also its controllers, and a Prometheus that has seen it healthy.

    The `options` are those of `LocalCluster`.
    """

    def __init__(
        self,
        brokers: int = 1,
        controllers: int = 1,
        *,
        settings: Mapping[str, object] | None = None,
        command: Command = node_command,
        **options: Any,
    ) -> None:
        self._command = command
        self._edits: defaultdict[str, dict[str, object]] = defaultdict(dict)
        self._exits = ExitStack()
        self.cluster = LocalCluster(
            brokers,
            controllers,
            settings={**_SMALL_TOPICS, **(settings or {})},
            command=self._edit_and_start,
            spare=False,
            **{"combined": True, **options},
        )
        targets = [Target("kafka", url.split("/")[2], url) for url in self.cluster.metrics_urls]
        for registry in self.cluster.layout.registries:
            address = f"127.0.0.1:{free_range(1)}"
            self.edit_file(registry.name, {"http.listener": address})
            targets.append(Target("schema-registry", address, f"http://{address}/metrics"))
        self.prometheus = Prometheus(targets)

    def __enter__(self) -> Self:
        with self._exits as exits:
            exits.enter_context(self.cluster)
            self.prometheus.headers = self.cluster.metrics_headers
            self.client_settings = self.cluster.client_settings("klamm", "admin")
            self.admin = exits.enter_context(Admin(**self.client_settings))
            self.kit = Kit(self.cluster)
            exits.callback(self.kit.core.client.close)
            self.wait_until_healthy()
            self.prometheus.scrape(minutes=5)
            self._exits = exits.pop_all()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._exits.__exit__(kind, error, trace)

    # --- what the operator does ----------------------------------------------------------------------------------

    def edit_file(self, node: int | str, settings: Mapping[str, object]) -> None:
        """Changes lines of a node's file for its next starts. The value None removes a line."""
        self._edits[self.cluster.layout.node(node).process].update(settings)

    def restart_with(self, node: int | str, settings: Mapping[str, object]) -> None:
        self.edit_file(node, settings)
        self.cluster.restart(node)

    def producer(self) -> Producer:
        return Producer(**self.client_settings)

    def klamm(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Runs a command as the administrator on another machine, who knows only the cluster's addresses."""
        layout = self.cluster.layout
        environment = {
            "KLAMM_BOOTSTRAP_SERVERS": layout.bootstrap_servers,
            "KLAMM_CLIENT_CONFIG": str(settings_path(layout.folder, "klamm", "admin")) if layout.is_secure else "",
            "KLAMM_REGISTRY_URL": ",".join(layout.registry_urls),
            "COLUMNS": "2000",
        }
        return run_klamm(*arguments, environment=environment, is_known=True)

    def wait_until_healthy(self) -> None:
        """Asks for the permission to restart the next node, as the guide to a rolling restart does."""
        status = self.klamm("status", "--wait", "--timeout", str(WAIT_S))
        assert status.returncode == 0, status.stdout + status.stderr

    # --- what the operator is told -------------------------------------------------------------------------------

    def expect_alert(
        self, name: str, severity: str, *, status: str | None, page: str, is_healthy: bool = False
    ) -> None:
        """Waits until the status tells of an incident, and an alert would fire if it lasted.

        Both must give it this severity, and neither may report anything more urgent.

        :param status: words of a line of `klamm status`; None if no node is left to answer it
        :param page: words of the section to which the alert links
        :param is_healthy: whether the status still permits the next restart
        """
        self._expect({"alertname": name}, severity, status, page, is_healthy)

    def expect_problem(self, kind: str, severity: str, *, status: str, page: str, is_healthy: bool = False) -> None:
        """Like `expect_alert`, for a kind of problem that a node reports."""
        self._expect({"kind": kind}, severity, status, page, is_healthy)

    def expect_silence(self) -> None:
        """Waits until nothing in the status needs a person, and checks that no alert has fired, or will."""

        def check_status() -> None:
            status = self.klamm("status", "--strict")
            assert status.returncode == 0, status.stderr

        _eventually(check_status)
        assert self.prometheus.alerts_within_an_hour() == []

    def _expect(
        self, labels: Mapping[str, str], severity: str, status: str | None, page: str, is_healthy: bool
    ) -> None:
        def check() -> Alert:
            if status is not None:
                self._check_status(status, severity, is_healthy)
            alerts = self.prometheus.alerts_within_an_hour()
            matching = [alert for alert in alerts if labels.items() <= alert.labels.items()]
            assert {alert.severity for alert in matching} == {severity}, alerts
            assert {alert.severity for alert in alerts} <= {severity, "warning"}, alerts
            return matching[0]

        section = _linked_section(_eventually(check))
        assert page in section, section

    def _check_status(self, words: str, severity: str, is_healthy: bool) -> None:
        done = self.klamm("status", "--json")
        assert done.stdout, done.stderr
        status = json.loads(done.stdout)
        findings = status["findings"]
        assert severity in {finding["severity"] for finding in findings if words in finding["message"]}, findings
        assert status["severity"] == severity, findings
        assert (done.returncode == 0) == is_healthy, findings

    def _edit_and_start(self, spec: NodeSpec, *, new_quorum: bool) -> Sequence[str]:
        edits = self._edits[spec.process]
        lines = spec.config_path.read_text().splitlines(keepends=True)
        kept = "".join(line for line in lines if line.partition("=")[0] not in edits)
        added = as_texts({name: value for name, value in edits.items() if value is not None})
        spec.config_path.write_text(kept + properties_text(added))
        return self._command(spec, new_quorum=new_quorum)


def _eventually[T](check: Callable[[], T]) -> T:
    """Repeats a check until it passes. It pauses longer than other waits, because a check starts promtool."""
    deadline = time.monotonic() + WAIT_S
    while time.monotonic() < deadline:
        with suppress(AssertionError):
            return check()
        time.sleep(_PAUSE_S)
    return check()


def _linked_section(alert: Alert) -> str:
    """Returns the text of the section that an alert's annotation `page` names."""
    [link] = {rule["annotations"]["page"] for rule in RULES if rule["alert"] == alert.name}
    link = re.sub(r"\{\{ \$labels\.(\w+) \}\}", lambda match: alert.labels[match[1]], link)
    path, _, anchor = link.partition("#")
    return sections(ROOT / path)[anchor]
