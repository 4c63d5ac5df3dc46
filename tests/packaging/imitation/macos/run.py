"""Runs the tests of clusters and of the test kit under an imitation of macOS. Needs a C compiler.

`rules.c` and `sitecustomize.py` say what is imitated. It cannot show kqueue, gRPC's and psutil's code for macOS, a file
system that ignores case, or a laptop's sleep.
"""

import argparse
import os
import resource
import subprocess
import sys
import tempfile
from pathlib import Path

HERE = Path(__file__).parent.absolute()
TEMPORARY_FOLDER_LENGTH = len("/var/folders/zz/zyxvpxvq6csfxvn_n0000000000000/T")
OPEN_FILES = 256
"""The soft limit in a terminal of macOS."""
TESTS = (
    "tests/smoke/test_cluster.py",
    "tests/integration/cluster/test_cut_off.py",
    "tests/integration/cluster/test_local_cluster.py",
    "tests/integration/schemas/test_schema_sandbox.py",
    "tests/integration/security/test_secure_up.py",
    "tests/integration/testing/test_spare_cluster.py",
    "tests/integration/testing/test_faults.py",
    "tests/integration/testing/test_healing.py",
    "tests/integration/testing/test_sessions.py",
    "tests/integration/testing/test_up_testing.py",
    "tests/integration/testing/test_warning_report.py",
    "tests/unit/deploy/machine/test_reaper.py",
    "tests/unit/deploy/machine/test_standing_cluster.py",
    "tests/unit/testing/test_program.py",
    "tests/unit/transport/test_local_sockets.py",
)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, epilog="Other arguments are passed to pytest.")
    parser.add_argument("--short", action="store_true", help="run only a few tests")
    parser.add_argument("--native", action="store_true", help="run the tests without the imitation, on a real Mac")
    given, others = parser.parse_known_args()
    pytest = [sys.executable, "-m", "pytest", *(others or [str(HERE / "clusters.py"), *(() if given.short else TESTS)])]
    if given.native:
        return subprocess.run(pytest, check=False).returncode
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        library = Path(folder, "rules.so")
        subprocess.run(["cc", "-std=c23", "-shared", "-fPIC", "-o", library, HERE / "rules.c", "-ldl"], check=True)
        temporary = Path(f"{folder}/".ljust(TEMPORARY_FOLDER_LENGTH, "t"))
        temporary.mkdir()
        resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
        imitation = {"LD_PRELOAD": str(library), "PYTHONPATH": str(HERE), "TMPDIR": str(temporary)}
        imitation["IMITATED_FULL_SYNCS"] = f"{folder}/full-syncs"
        return subprocess.run([*pytest, HERE / "rules_hold.py"], env=os.environ | imitation, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
