"""The log events that the pages for operators name exist, and their settings files are valid."""

import re
import shutil
from pathlib import Path

import pytest
from harness.repository import PACKAGES, ROOT
from harness.samples import run_shell, sample
from klamm.broker.settings.config import BrokerConfig
from klamm.node.settings.node_config import parse_properties
from klamm.proto.identifiers import BrokerId
from klamm.proto.problems_pb2 import ProblemKind

PAGES = {
    name: (ROOT / "docs" / "operations" / f"{name}.md").read_text(encoding="utf-8")
    for name in ("index", "troubleshooting", "disaster-recovery", "network-faults", "disks", "monitoring", "scaling")
} | {name: (ROOT / "docs" / "reference" / f"{name}.md").read_text(encoding="utf-8") for name in ("problems", "metrics")}
SOURCES = "\n".join(
    path.read_text(encoding="utf-8") for folder in PACKAGES for path in sorted((ROOT / folder).rglob("*.py"))
)
WITH_EVENTS = PAGES["metrics"].split("## Log events")[1] + "".join(
    text for name, text in PAGES.items() if name not in ("metrics", "monitoring", "scaling")
)
PROBLEM_KINDS = {name.lower() for name in ProblemKind.keys()}  # noqa: SIM118 - it is no mapping
EVENTS = sorted(set(re.findall(r"`([a-z]+(?:_[a-z]+)+)`", WITH_EVENTS)))


def test_there_are_events() -> None:
    assert len(EVENTS) > 10


@pytest.mark.parametrize("event", EVENTS)
def test_an_event_that_a_page_names_is_logged_or_is_a_kind_of_problem(event: str) -> None:
    assert event in PROBLEM_KINDS or re.search(rf'"{event}[ "]', SOURCES)


def test_the_workers_have_the_ids_ports_and_folders_of_the_table() -> None:
    settings = parse_properties(sample("workers") + "controller.quorum.bootstrap.servers=10.0.1.1:9292")
    broker = BrokerConfig.from_properties(settings)
    assert len(broker.worker_ids) == 3
    for number, worker_id in enumerate(broker.worker_ids, 1):
        worker = broker.of_worker(BrokerId(worker_id))
        row = rf"\| {number} \| {worker_id} \| \d+ \| {worker.listen.port} \| .* \| `{worker.log_dirs[0]}` \|"
        assert re.search(row, PAGES["scaling"])


def test_the_settings_for_a_bucket_are_valid() -> None:
    settings = sample("workers") + sample("bucket-settings") + "controller.quorum.bootstrap.servers=10.0.1.1:9292"
    assert BrokerConfig.from_properties(parse_properties(settings)).bucket.url == "s3://my-bucket/klamm"


@pytest.mark.job("operations")
@pytest.mark.skipif(shutil.which("promtool") is None, reason="Prometheus is not installed")
def test_prometheus_accepts_its_settings_and_the_alerts(tmp_path: Path) -> None:
    (tmp_path / "metrics-token").write_text("token\n")
    (tmp_path / "prometheus.yml").write_text(sample("prometheus-config"))
    checked = run_shell(sample("monitoring-files") + "promtool check config prometheus.yml", tmp_path)
    assert re.search(r"SUCCESS: [1-9]\d* rules found", checked)
    assert '"panels"' in (tmp_path / "dashboard.json").read_text()
