"""Lets the explorer try its whole plan on a service of docs/use/service.md. Arguments go to pytest.

`--asyncio` takes the service with concurrency in place of the blocking one.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from harness.sample_project import write_files
from harness.samples import sample

_MORE_THAN_THE_PLAN_S: Final = 4 * 3600

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--asyncio", action="store_true")
    options, for_pytest = parser.parse_known_args()
    service = sample("service-asyncio") if options.asyncio else sample("service-billing")
    with TemporaryDirectory() as folder:
        write_files(Path(folder), service, sample("service-models"), sample("service-test"))
        command = [sys.executable, "-m", "pytest", f"--klamm-explore-seconds={_MORE_THAN_THE_PLAN_S}", *for_pytest]
        sys.exit(subprocess.call(command, cwd=folder))
