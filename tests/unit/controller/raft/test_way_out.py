"""The repair command in the error message of a damaged controller works."""

import re
import shlex
import subprocess
from pathlib import Path

import pytest
from harness.klamm_command import KLAMM
from klamm.controller.format import main as format_command
from klamm.controller.raft.contract import WAY_OUT
from klamm.controller.raft.quorum_folder import MARKER

pytestmark = pytest.mark.job("slow")


def test_the_command_for_a_node_that_was_started_by_hand(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    data, config = tmp_path / "data", tmp_path / "controller.properties"
    config.write_text(f"metadata.log.dir={data}\ncontroller.quorum.id=q\n", encoding="utf-8")
    assert format_command(["new", "--config", str(config)]) == 0
    (data / MARKER).write_bytes(b"damaged")
    shown = re.search(r"`klamm (node format [^`]+)`", WAY_OUT)
    assert shown is not None
    command = [str(KLAMM), *shlex.split(shown[1].replace("FILE", str(config)))]
    done = subprocess.run(command, capture_output=True, text=True, check=False, cwd=tmp_path)
    assert done.returncode == 0, done.stderr
    assert [path.read_bytes() for path in data.glob(f"set-aside-*/{MARKER}")] == [b"damaged"]
