"""Lets the explorer try its whole plan on the service and the test of docs/use/service.md. Arguments go to pytest."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from harness.sample_project import write_files
from harness.samples import sample

_MORE_THAN_THE_PLAN_S: Final = 4 * 3600

if __name__ == "__main__":
    with TemporaryDirectory() as folder:
        write_files(Path(folder), sample("service-billing"), sample("service-models"), sample("service-test"))
        command = [sys.executable, "-m", "pytest", f"--klamm-explore-seconds={_MORE_THAN_THE_PLAN_S}", *sys.argv[1:]]
        sys.exit(subprocess.call(command, cwd=folder))
