"""What a killed campaign has left is removed, and nothing else."""

import os
import subprocess
import sys
from pathlib import Path

from campaigns.cluster.guard import FOLDER_PREFIX, TOKEN_FILE, sweep_dead_campaigns


def _dead_pid() -> int:
    process = subprocess.Popen([sys.executable, "-I", "-S", "-c", ""])
    process.wait()
    return process.pid


def test_what_a_dead_campaign_left_is_removed(tmp_path: Path) -> None:
    owner = _dead_pid()
    folder = tmp_path / f"{FOLDER_PREFIX}{owner}"
    (folder / "nodes").mkdir(parents=True)
    (folder / TOKEN_FILE).write_text("none", encoding="ascii")
    assert any(str(owner) in words for words in sweep_dead_campaigns(tmp_path))
    assert not folder.exists()


def test_campaigns_that_run_or_have_ended_in_order_are_left_alone(tmp_path: Path) -> None:
    living, ended = tmp_path / f"{FOLDER_PREFIX}{os.getpid()}", tmp_path / f"{FOLDER_PREFIX}{_dead_pid()}"
    living.mkdir()
    (living / TOKEN_FILE).write_text("none", encoding="ascii")
    ended.mkdir()
    sweep_dead_campaigns(tmp_path)
    assert living.exists() and ended.exists()
