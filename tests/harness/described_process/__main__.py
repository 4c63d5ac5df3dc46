"""`python -m harness.described_process ...`: prints what a process can see of itself, and ends with exit code 7.

With `--stay` it runs until a signal ends it.
"""

import json
import os
import random
import signal
import sys
import uuid
from pathlib import Path

EXIT_CODE = 7
_STATUS = ("Name", "Umask", "Threads", "SigBlk", "SigIgn", "SigCgt", "NoNewPrivs", "Cpus_allowed")


def main() -> int:
    """Runs the program; returns its exit code."""
    own = Path("/proc/self")
    lines = [line.split() for line in (own / "status").read_text().splitlines()]
    drawn = {"random": random.random(), "uuid": str(uuid.uuid4())}
    seen = {
        "argv": sys.argv,
        "orig_argv": sys.orig_argv,
        "shown arguments": (own / "cmdline").read_text(),
        "shown environment": sorted((own / "environ").read_text().split("\0")),
        "environment": dict(os.environ),
        "folder": str(Path.cwd()),
        "leads its session and group": os.getsid(0) == os.getpgid(0) == os.getpid(),
        "status": [line for line in lines if line[0].rstrip(":") in _STATUS],
        "limits": (own / "limits").read_text(),
        "handlers": [repr(signal.getsignal(number)) for number in sorted(signal.valid_signals())],
        "files": [os.readlink(own / "fd" / str(number)).partition(":")[0] for number in _open_files()],
    }
    print(json.dumps([seen, drawn]), flush=True)
    if "--stay" in sys.argv:
        signal.pause()
    return EXIT_CODE


def _open_files() -> list[int]:
    found = []
    for name in sorted(os.listdir("/proc/self/fd"), key=int):
        try:
            os.fstat(int(name))
        except OSError:
            continue  # that was the folder itself
        found.append(int(name))
    return found


if __name__ == "__main__":
    sys.exit(main())
