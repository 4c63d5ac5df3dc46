"""Prometheus's own tool evaluates the sample alerts on made-up histories. It is skipped without `promtool`."""

import json
import re
import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path

import pytest
from harness.fake_clock import FakeClock
from klamm.node.monitoring.metrics import text_of
from klamm.node.monitoring.problem_metrics import problem_families
from klamm.node.problems import Problems
from klamm.proto.problems import URGENCIES, Severity, kind_name

RULES = Path(__file__).parents[2] / "deploy" / "samples" / "alerts.yml"
ACTIVE = "kafka_controller_kafkacontroller_activecontrollercount"
pytestmark = [
    pytest.mark.job("operations"),
    pytest.mark.skipif(shutil.which("promtool") is None, reason="promtool is not installed"),
]


def firing(folder: Path, history: Mapping[str, str], *labels: str) -> set[tuple[str, ...]]:
    """Returns these labels of the alerts that have fired within an hour. `history` has a value for each minute."""
    expression = f'count by ({",".join(labels)}) (count_over_time(ALERTS{{alertstate="firing"}}[1h]))'
    test = {
        "interval": "1m",
        "input_series": [{"series": series, "values": values} for series, values in history.items()],
        "promql_expr_test": [{"expr": expression, "eval_time": "60m", "exp_samples": []}],
    }
    (folder / "test.yml").write_text(json.dumps({"rule_files": [str(RULES)], "tests": [test]}))
    done = subprocess.run(
        ["promtool", "test", "rules", folder / "test.yml"], capture_output=True, text=True, check=False
    )
    output = done.stdout + done.stderr
    assert done.returncode == 0 or "got:" in output, output
    found = [
        dict(re.findall(r'(\w+)="([^"]*)"', each)) for each in re.findall(r"\{(.*?)\}", output.partition("got:")[2])
    ]
    return {tuple(each[name] for name in labels) for each in found}


def node(number: int, *, up: str, active: str, cluster: str = "shop", namespace: str = "") -> dict[str, str]:
    labels = f'{{job="kafka",namespace="{namespace}",kafka_cluster="{cluster}",instance="{cluster}-{number}"}}'
    return {f"up{labels}": up, f"{ACTIVE}{labels}": active}


@pytest.mark.parametrize("role", ["broker", "controller"])
def test_each_kind_fires_with_its_own_severity_and_page(tmp_path: Path, role: str) -> None:
    text = ""
    for kind in URGENCIES:  # a node keeps only its latest events, so each kind gets a list of its own
        problems = Problems(FakeClock())
        problems.report(kind, "Something is wrong.", "orders", 0)
        text += "".join(piece for family in problem_families(role, problems) for piece in text_of(family))
    history = dict.fromkeys(re.findall(r"^(\S+\}) 1$", text, re.MULTILINE), "1x60")
    assert firing(tmp_path, history, "kind", "severity", "page") == {
        (kind_name(kind), urgency.severity, urgency.page)
        for kind, urgency in URGENCIES.items()
        if kind and urgency.severity is not Severity.INFO
    }


@pytest.mark.parametrize("severity", [Severity.CRITICAL, Severity.WARNING])
def test_a_kind_that_the_rules_do_not_know_fires_as_its_node_describes_it(tmp_path: Path, severity: Severity) -> None:
    history = {f'klamm_broker_problems{{kind="fan_broken",severity="{severity}",page="docs/fans.md"}}': "1x60"}
    assert firing(tmp_path, history, "kind", "severity", "page") == {("fan_broken", severity, "docs/fans.md")}


NODE = 'kafka_cluster="shop",instance="shop-1"'
STALLED = {f'klamm_broker_notices{{{NODE},kind="group_stalled",severity="warning"}}': "1x60"}
STALL_TIMES = {
    f'klamm_group_stall_seconds{{{NODE},group="billing"}}': "1800+60x60",
    f'klamm_group_stall_limit_seconds{{{NODE},group="billing"}}': "1800x60",
}
EXPIRY = {f'klamm_certificate_expiry_seconds{{{NODE},file="node.pem"}}': "86400x60"}
EXPIRES = {f'klamm_broker_notices{{{NODE},kind="certificate_expires",severity="warning"}}': "1x60"}
EXPIRED = {f'klamm_broker_problems{{{NODE},kind="certificate_expired",severity="critical"}}': "1x60"}


@pytest.mark.parametrize(
    ("history", "name"),
    [
        (STALLED | STALL_TIMES, "KafkaGroupStalled"),
        (STALLED, "KafkaProblem"),  # without the metrics of groups
        (EXPIRY | EXPIRES, "KafkaCertificateExpires"),
        (EXPIRY | EXPIRED, "KafkaCriticalProblem"),
    ],
)
def test_one_incident_raises_one_alert(tmp_path: Path, history: dict[str, str], name: str) -> None:
    assert firing(tmp_path, history, "alertname") == {(name,)}


@pytest.mark.parametrize(("life_days", "alerts"), [(2, set()), (6, {("KafkaCertificateExpires",)})])
def test_a_certificate_raises_an_alert_in_its_last_quarter(
    tmp_path: Path, life_days: int, alerts: set[tuple[str]]
) -> None:
    lifetime = {f'klamm_certificate_lifetime_seconds{{{NODE},file="node.pem"}}': f"{life_days * 86400}x60"}
    assert firing(tmp_path, EXPIRY | lifetime, "alertname") == alerts


def test_a_short_problem_raises_no_warning(tmp_path: Path) -> None:
    history = {'klamm_broker_problems{kind="damaged",severity="warning"}': "0x9 1x2 0x50"}
    assert firing(tmp_path, history, "alertname") == set()


@pytest.mark.parametrize("up", ["1x9 0x50", "1x9 stale"], ids=["machines are off", "pods are gone"])
def test_a_cluster_without_a_living_node_is_critical(tmp_path: Path, up: str) -> None:
    history = node(1, up=up, active="1x9 stale") | node(1, up="1x60", active="1x60", cluster="other")
    alerts = firing(tmp_path, history, "severity", "kafka_cluster")
    assert ("critical", "shop") in alerts
    assert {cluster for _, cluster in alerts} == {"shop"}


def test_a_cluster_of_the_same_name_in_another_namespace_does_not_hide_an_outage(tmp_path: Path) -> None:
    history = node(1, up="1x9 stale", active="1x9 stale", namespace="production")
    history |= node(1, up="1x60", active="1x60", namespace="staging")
    assert firing(tmp_path, history, "severity", "namespace") == {("critical", "production")}


def in_namespace(namespace: str, history: Mapping[str, str]) -> dict[str, str]:
    """Adds the label that the Prometheus operator gives to every target."""
    return {series.replace("{", f'{{namespace="{namespace}",'): values for series, values in history.items()}


@pytest.mark.parametrize(
    ("staging", "production", "names"),
    [
        (STALLED | STALL_TIMES, STALLED, ("KafkaGroupStalled", "KafkaProblem")),
        (EXPIRED, EXPIRY, ("KafkaCriticalProblem", "KafkaCertificateExpires")),
    ],
)
def test_an_alert_does_not_replace_one_in_another_namespace(
    tmp_path: Path, staging: dict[str, str], production: dict[str, str], names: tuple[str, str]
) -> None:
    history = in_namespace("staging", staging) | in_namespace("production", production)
    assert firing(tmp_path, history, "namespace", "alertname") == {("staging", names[0]), ("production", names[1])}


@pytest.mark.parametrize(
    "metric",
    [
        "kafka_controller_kafkacontroller_offlinepartitionscount",
        "kafka_server_replicamanager_underminisrpartitioncount",
        "kafka_server_replicamanager_underreplicatedpartitions",
    ],
)
def test_each_namespace_gets_its_own_alert_about_partitions(tmp_path: Path, metric: str) -> None:
    partitions = {f"{metric}{{{NODE}}}": "1x60"}
    history = in_namespace("staging", partitions) | in_namespace("production", partitions)
    assert firing(tmp_path, history, "namespace") == {("staging",), ("production",)}


def test_the_loss_of_most_controllers_is_critical(tmp_path: Path) -> None:
    history = node(1, up="1x60", active="1x9 0x50")
    history |= node(2, up="1x9 0x50", active="0x9 stale") | node(3, up="1x9 0x50", active="0x9 stale")
    assert firing(tmp_path, history, "severity") == {("critical",), ("warning",)}


def test_the_loss_of_one_node_is_a_warning(tmp_path: Path) -> None:
    history = node(1, up="1x9 0x50", active="1x9 stale") | node(2, up="1x60", active="0x9 1x50")
    assert firing(tmp_path, history, "severity") == {("warning",)}


def test_a_rolling_restart_raises_no_alert(tmp_path: Path) -> None:
    history = node(1, up="1x9 0 1x50", active="1x9 stale 0 1x49") | node(2, up="1x10 0 1x49", active="0x9 1 stale 0x48")
    assert firing(tmp_path, history, "alertname") == set()
