"""The command passes a correct cluster, and fails when an acknowledged record is lost."""

import subprocess
import sys
from pathlib import Path

import pytest
from harness.waiting import COMMAND_TIMEOUT_S

from campaigns.cluster.guard import PYTHON_PATH

LOSE_RECORDS = """
import sys
from dataclasses import replace
from campaigns.__main__ import CAMPAIGNS, main
from campaigns.faults.plan import FaultKind
from klamm.client import Admin

def lose_records(fault):
    fault.begin("orders-0")
    with Admin(**fault.cluster.connection("klamm")) as admin:
        admin.delete_records({("orders", 0): 7})

CAMPAIGNS["damage"] = replace(CAMPAIGNS["damage"], faults=[FaultKind("lose-records", lose_records)])
sys.exit(main(["damage", "--rounds", "1"]))
"""


@pytest.fixture(autouse=True)
def environment(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("PYTHONPATH", PYTHON_PATH)
    monkeypatch.setenv("TMPDIR", str(tmp_path))


def python(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-P", *arguments], capture_output=True, text=True, timeout=COMMAND_TIMEOUT_S, check=False
    )


@pytest.mark.parametrize(("campaign", "fault"), [("registry", "kill-leader"), ("service", "kill-broker-and-copy")])
def test_a_round_of_a_campaign_passes_and_leaves_no_folder(tmp_path: Path, campaign: str, fault: str) -> None:
    done = python("-m", "campaigns", campaign, "--rounds=1", f"--only={fault}", "--seed=1")
    assert done.returncode == 0, done.stdout + done.stderr
    assert not list(tmp_path.glob("klamm-campaign-*"))


def test_a_lost_record_fails_the_run_and_keeps_its_files(tmp_path: Path) -> None:
    done = python("-c", LOSE_RECORDS)
    assert done.returncode == 1, done.stdout + done.stderr
    (report,) = tmp_path.glob("klamm-campaign-*/report.txt")
    assert "7 records are missing" in report.read_text()


@pytest.mark.parametrize("module", ["campaigns", "campaigns.fuzz", "campaigns.holes", "campaigns.kit_tasks"])
def test_each_command_starts(module: str) -> None:
    done = python("-m", module, "--help")
    assert done.returncode == 0 and f"usage: python -m {module}" in done.stdout, done.stderr
