"""Builds the container image and tests it with real containers.

It needs root and Debian or Ubuntu with docker.io, iproute2, curl, wget, gcc and python3-dev.
Without docker compose or Helm, their tests are skipped.
The tests have a Docker daemon of their own, with its own data and network: it ends with them, and changes neither the
firewall of this machine nor another daemon. No image is pulled. What comes from the package index is downloaded before,
as the network of the tests leads nowhere.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

ROOT: Final = Path(__file__).resolve().parents[3]
PYTHON: Final = "/usr/bin/python3"  # the one that the base image gets
NEEDED: Final = ("dockerd", "ip", "iptables", "unshare", "dpkg", "curl", "wget")


def why_not() -> str | None:
    """Returns why the tests cannot run here, or None."""
    if os.geteuid() != 0:
        return "root"
    missing = [program for program in NEEDED if shutil.which(program) is None]
    if missing:
        return f"{', '.join(missing)} (apt install docker.io iproute2 curl wget)"
    if shutil.which("gcc") is None or not any(Path("/usr/include").glob("python3*/Python.h")):
        return "a C compiler and Python's headers (apt install gcc libc6-dev python3-dev)"
    suits = "import ensurepip, sys; sys.exit(sys.version_info < (3, 11))"
    if subprocess.run([PYTHON, "-c", suits], capture_output=True, check=False).returncode:
        return f"{PYTHON} 3.11 or newer with venv (apt install python3-venv)"
    return None


def main(arguments: list[str]) -> int:
    """Runs the tests; returns pytest's exit code. The arguments are pytest's."""
    argparse.ArgumentParser(description=__doc__, epilog="Arguments are passed to pytest.").parse_known_args(arguments)
    reason = why_not()
    if reason is not None:
        print(f"The container tests need {reason}.", file=sys.stderr)
        return 1
    with tempfile.TemporaryDirectory(prefix="klamm-containers-") as folder:
        wheels = Path(folder, "wheels")
        locks = [f"--requirement={lock}" for lock in (ROOT / "deploy" / "image").glob("*requirements.txt")]
        download = [sys.executable, "-m", "pip", f"--python={PYTHON}", "download", "--quiet", "--use-pep517"]
        subprocess.run([*download, f"--dest={wheels}", *locks], check=True)
        jars = Path(folder, "jars")
        if shutil.which("mvn") and shutil.which("java"):
            pom = Path(__file__).parent / "java" / "pom.xml"
            copy = ["dependency:copy-dependencies", f"-DoutputDirectory={jars}"]
            subprocess.run(["mvn", "--quiet", "--batch-mode", f"--file={pom}", *copy], check=False)
        apart = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
        # The time-out includes building the image, which compiles Klamm.
        pytest = [sys.executable, "-m", "pytest", "--timeout=1800", *(arguments or [str(Path(__file__).parent)])]
        return subprocess.run(
            [*apart, "sh", "-c", 'ip link set lo up && exec "$@"', "sh", *pytest],
            env=os.environ | {"KLAMM_CONTAINER_WHEELS": str(wheels), "KLAMM_CONTAINER_JARS": str(jars)},
            cwd=ROOT,
            check=False,
        ).returncode


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
