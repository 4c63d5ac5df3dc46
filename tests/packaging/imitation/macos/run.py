"""Runs Python with these arguments, and all that it starts, under an imitation of macOS: `make test-macos-like`.

`rules.c` and `sitecustomize.py` say what is imitated. It cannot show kqueue, gRPC's and psutil's code for macOS, a file
system that ignores case, or a laptop's sleep.
"""

from __future__ import annotations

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


def main() -> int:
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        library = Path(folder, "rules.so")
        subprocess.run(["cc", "-shared", "-fPIC", "-o", library, HERE / "rules.c", "-ldl"], check=True)
        temporary = Path(f"{folder}/".ljust(TEMPORARY_FOLDER_LENGTH, "t"))
        temporary.mkdir()
        resource.setrlimit(resource.RLIMIT_NOFILE, (OPEN_FILES, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
        imitation = {"LD_PRELOAD": str(library), "PYTHONPATH": str(HERE), "TMPDIR": str(temporary)}
        return subprocess.run([sys.executable, *sys.argv[1:]], env=os.environ | imitation, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
