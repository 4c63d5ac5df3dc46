"""The Python samples of the pages about faults, time, the explorer and warnings, with the tutorial's service."""

import re
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from harness.sample_project import assert_shows, run_pytest, write_files
from harness.samples import sample
from klamm.deploy.machine.errors import ClusterStateError
from klamm.testing import DeliveryError, Kit

COMPLETE_TESTS = {
    "seed": sample("testing-seed"),
    "broker": sample("testing-broker"),
    "hold": sample("faults-hold"),
    "retention": sample("time-retention"),
    "session": sample("time-session"),
    "refused": sample("clients-refused-record"),
}


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write_files(tmp_path, sample("tutorial-service"))
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize("code", COMPLETE_TESTS.values(), ids=COMPLETE_TESTS)
def test_a_test_of_the_pages_passes(klamm: Kit, code: str) -> None:
    names: dict[str, Any] = {}
    exec(code, names)
    [test] = [each for name, each in names.items() if name.startswith("test_")]
    test(klamm)
    assert klamm.unfired_faults() == []


@pytest.mark.klamm(bucket=True)
def test_the_test_with_a_bucket_passes(klamm: Kit) -> None:
    test_a_test_of_the_pages_passes(klamm, sample("bucket-test"))


def test_a_cluster_without_a_bucket_says_how_to_get_one(klamm: Kit) -> None:
    for call in (lambda: klamm.bucket, klamm.topic("orders").move_to_bucket):
        with pytest.raises(ClusterStateError, match="bucket=True"):
            call()


def test_the_selectors_add_what_they_say(klamm: Kit) -> None:
    exec(sample("faults-selectors"), {"klamm": klamm})
    selectors = [fault.optional().rule.selector for fault in klamm.unfired_faults()]
    assert [(each.nth, each.times, each.rate) for each in selectors] == [(3, 2, 1), (1, None, 1), (1, None, 0.1)]


def test_the_checks_of_requests_and_results_hold_until_a_row_is_doubled(klamm: Kit) -> None:
    klamm.topic("orders").seed([{"id": 7}])
    klamm.topic("invoices")
    klamm.run("python billing.py")
    klamm.group("billing").wait_caught_up()
    exec(sample("faults-requests"), {"klamm": klamm})
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute("CREATE TABLE charges AS SELECT 7 AS order_id")
        exec(sample("explorer-checks"), {"klamm": klamm, "database": database})
        database.execute("INSERT INTO charges VALUES (7)")
        with pytest.raises(DeliveryError, match="order 7 has 2 results"):
            exec(sample("explorer-checks"), {"klamm": klamm, "database": database})


def test_the_explorer_finds_the_duplicate(tmp_path: Path) -> None:
    write_files(tmp_path, sample("explorer-first"))
    output = run_pytest(tmp_path, "1 failed", "--klamm-brokers=1")
    # The explorer repeats a failure only while its time lasts. Each repetition must fail, however many there are.
    assert_shows(re.sub(r"\b(\d) of \1 runs failed", "5 of 5 runs failed", output), sample("explorer-first-output"))
    assert "Output of `python billing.py`" in output
