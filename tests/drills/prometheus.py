"""Scrapes real nodes, and lets promtool evaluate the sample alerts over what they have reported.

Time is stretched, so that no drill waits for the `for` of a rule: each scrape stands for one minute or more.
"""

import json
import re
import subprocess
import tempfile
import time
import urllib.request
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from harness.alert_rules import RULE_FILES, RULES
from prometheus_client.parser import text_string_to_metric_families
from prometheus_client.samples import Sample

type Scrape = Mapping[str, float]
"""The value of each series, by its name and labels."""

_WORDS_OF_RULES: Final = {word for rule in RULES for word in re.findall(r"\w+", rule["expr"])}
_SCRAPE_TIMEOUT_S: Final = 10
"""The default of Prometheus."""
_UNIX_TIME_MIN: Final = 1e9


class Target(NamedTuple):
    job: str
    instance: str
    url: str


class Alert(NamedTuple):
    """An alert that has fired. `labels` include its name and severity."""

    name: str
    severity: str
    labels: dict[str, str]


class Prometheus:
    """Keeps one scrape for each minute since the drill began."""

    def __init__(self, targets: Sequence[Target]) -> None:
        self._targets = targets
        self._history: list[Scrape] = []
        self.headers: dict[str, str] = {}

    def scrape(self, minutes: int = 1) -> None:
        """Reads all targets, and pretends that nothing changes for this many minutes."""
        self._history += [self._read()] * minutes

    def alerts_within_an_hour(self) -> list[Alert]:
        """Returns the alerts that have fired so far, or would fire if everything stayed as it is now for an hour."""
        return _evaluate(self._history + [self._read()] * 60)

    def _read(self) -> Scrape:
        start_of_history_s = time.time() - 60 * len(self._history)  # promtool's clock begins at 0
        values = {}
        for target in self._targets:
            labels = {"job": target.job, "instance": target.instance, "kafka_cluster": "shop"}
            page = _page(target.url, self.headers)
            values[_series("up", labels)] = float(page is not None)
            for sample in _samples_for_rules(page or ""):
                is_unix_time = sample.name.endswith("_seconds") and sample.value > _UNIX_TIME_MIN
                value = sample.value - start_of_history_s if is_unix_time else sample.value
                values[_series(sample.name, sample.labels | labels)] = value
        return values


def _page(url: str, headers: dict[str, str]) -> str | None:
    try:
        with urllib.request.urlopen(
            urllib.request.Request(url, headers=headers), timeout=_SCRAPE_TIMEOUT_S
        ) as response:
            page: str = response.read().decode()
    except OSError:
        return None
    return page


def _samples_for_rules(page: str) -> list[Sample]:
    """Leaves out the metrics that no rule reads, because parsing and evaluating them would take most of the time."""
    lines = (line for line in page.splitlines() if re.split("[{ ]", line)[0] in _WORDS_OF_RULES)
    return [sample for family in text_string_to_metric_families("\n".join(lines)) for sample in family.samples]


def _series(name: str, labels: Mapping[str, str]) -> str:
    pairs = ",".join(f"{label}={json.dumps(value)}" for label, value in labels.items())
    return f"{name}{{{pairs}}}"


def _values(series: str, history: Sequence[Scrape]) -> str:
    return " ".join(f"{scrape[series]:f}" if series in scrape else "stale" for scrape in history)


def _evaluate(history: Sequence[Scrape]) -> list[Alert]:
    """promtool only compares alerts with expected ones. So this expects none, and reads what it has got instead."""
    inputs = [{"series": series, "values": _values(series, history)} for series in set().union(*history)]
    question = {
        "expr": f'max_over_time(ALERTS{{alertstate="firing"}}[{len(history)}m])',
        "eval_time": f"{len(history) - 1}m",
        "exp_samples": [],
    }
    test = {"interval": "1m", "input_series": inputs, "promql_expr_test": [question]}
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "test.yml")
        file.write_text(json.dumps({"rule_files": [str(path) for path in RULE_FILES], "tests": [test]}))
        done = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True, check=False)

    output = done.stdout + done.stderr
    fired = [dict(re.findall(r'(\w+)="(.*?)"', labels)) for labels in re.findall(r"\{(alertname=.*?)\} 1", output)]
    assert done.returncode == 0 or fired, output
    return [Alert(labels["alertname"], labels["severity"], labels) for labels in fired]
