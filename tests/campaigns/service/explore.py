"""Lets the explorer try its whole plan on a service of docs/use/service*.md. Arguments go to pytest.

`--asyncio` takes the service with concurrency in place of the blocking one, and `--batches` the one for lists.
"""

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
    parser.set_defaults(service=sample("service-billing"))
    parser.add_argument("--asyncio", dest="service", action="store_const", const=sample("service-asyncio"))
    parser.add_argument("--batches", dest="service", action="store_const", const=sample("service-batches"))
    options, for_pytest = parser.parse_known_args()
    with TemporaryDirectory() as folder:
        write_files(Path(folder), options.service, sample("service-models"), sample("service-test"))
        command = [sys.executable, "-m", "pytest", f"--klamm-explore-seconds={_MORE_THAN_THE_PLAN_S}", *for_pytest]
        sys.exit(subprocess.call(command, cwd=folder))
