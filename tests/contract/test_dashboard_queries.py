"""Prometheus's own tool evaluates the sample dashboard's queries. It is skipped without `promtool`."""

import json
import re
import shutil
import subprocess
from collections import defaultdict
from pathlib import Path

import pytest
from klamm.node.monitoring.metrics import text_of
from klamm.node.process.pauses import PROBE_S, Pauses

DASHBOARD = Path(__file__).parents[2] / "deploy" / "samples" / "dashboard.json"
pytestmark = [
    pytest.mark.job("operations"),
    pytest.mark.skipif(shutil.which("promtool") is None, reason="promtool is not installed"),
]


def scrapes_with_one_pause(pause_s: float) -> dict[str, list[str]]:
    """Returns the values of each series, one a minute, of an idle node that pauses once in its third minute."""
    pauses = Pauses()
    values: dict[str, list[str]] = defaultdict(list)
    for minute in range(4):
        for _ in range(round(60 / PROBE_S)):
            pauses.probed(0.001)
        if minute == 2:
            pauses.probed(pause_s)
        text = "".join(piece for family in pauses.families() for piece in text_of(family))
        for series, value in re.findall(r"^(klamm_\S+) (\S+)$", text, re.MULTILINE):
            values[series].append(value)
    return values


@pytest.mark.parametrize("pause_s", [0.2, 2.0, 8.0])
def test_the_panel_of_the_event_loop_shows_a_single_pause(tmp_path: Path, pause_s: float) -> None:
    panels = json.loads(DASHBOARD.read_text())["panels"]
    queries = [target["expr"] for panel in panels for target in panel.get("targets", ())]
    [query] = [query for query in queries if "klamm_event_loop_lag_seconds" in query]
    query = query.replace("$cluster", ".*").replace("$__rate_interval", "4m")
    scrapes = scrapes_with_one_pause(pause_s)
    shows_pause = {
        "expr": f"{query} >= bool {pause_s}",
        "eval_time": "3m",
        "exp_samples": [{"labels": "{}", "value": 1}],
    }
    test = {
        "interval": "1m",
        "input_series": [{"series": series, "values": " ".join(values)} for series, values in scrapes.items()],
        "promql_expr_test": [shows_pause],
    }
    (tmp_path / "test.yml").write_text(json.dumps({"tests": [test]}))
    done = subprocess.run(
        ["promtool", "test", "rules", tmp_path / "test.yml"], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
