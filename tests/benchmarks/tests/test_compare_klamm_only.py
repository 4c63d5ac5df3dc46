"""The rows and the table of `make bench`; nothing is measured."""

from __future__ import annotations

from pathlib import Path

import pytest
from benchmarks.compare import klamm_only, table
from benchmarks.compare.results import RowResult
from benchmarks.compare.systems import KLAMM


def test_every_row_has_its_own_key_and_is_described() -> None:
    page = (Path(__file__).parents[2] / "benchmarks" / "README.md").read_text(encoding="utf-8")
    assert len(klamm_only.BY_KEY) == len(table.ROWS) + len(klamm_only.OWN_ROWS)
    assert klamm_only.TARGETS.keys() <= klamm_only.BY_KEY.keys()
    for row in klamm_only.OWN_ROWS:
        assert len(row.how) > 50
        assert f"`{row.key}`" in page


def test_no_row_gets_a_cluster_whose_nodes_were_killed() -> None:
    assert [row.key for row in klamm_only.in_run_order({"8", "sdk", "6"})] == ["6", "sdk", "8"]
    assert [row.key for row in klamm_only.in_run_order(set(table.BY_KEY))] == list(table.RUN_ORDER)


@pytest.mark.parametrize(
    ("key", "figure", "samples", "verdict"),
    [
        ("restart", "SDK", [0.1, 0.2, 1.0], "yes"),
        ("restart", "SDK", [0.1, 0.3, 0.3], "no"),
        ("restart", "SDK", [0.1, 0.1, 1.1], "no"),
        ("restart", "SDK", [], "not measured"),
        ("restart", "confluent-kafka", [9.0], ""),
        ("5", "32 in flight", [15_000.0], "yes"),
        ("5", "32 in flight", [14_999.0], "no"),
    ],
)
def test_samples_are_held_against_their_target(key: str, figure: str, samples: list[float], verdict: str) -> None:
    result = RowResult("", 1.0, {}, 1, figures={figure: {KLAMM: samples}})
    assert next(klamm_only.cells(klamm_only.BY_KEY[key], result))[-1] == verdict
