"""A short run of the sink's campaign, so that it keeps working."""

import subprocess
import sys
from pathlib import Path


def test_a_short_campaign_finds_every_record_once() -> None:
    command = [sys.executable, "-m", "campaigns.sink", "--store", "folder", "--topic", "states", "--kills", "3"]
    subprocess.run(command, cwd=Path(__file__).parents[1], check=True)
