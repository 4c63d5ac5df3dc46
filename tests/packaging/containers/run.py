"""Builds the container image, and tests it on a real Docker engine.

To use an engine on this machine, name it: KLAMM_TEST_ENGINE=unix:///var/run/docker.sock. The ports of the compose files
must then be free. Otherwise, this starts a private engine that pulls no image, which needs micromamba, and root on
Debian 12. DOCKER_HOST and Docker's current context are never used.

The image has pure Python. For the compiled one, set KLAMM_COMPILE to 1.
"""

import argparse
import os
import platform
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

from packaging.requirements import Requirement

HERE: Final = Path(__file__).resolve().parent
ROOT: Final = HERE.parents[2]
GIVEN_ENGINE: Final = os.environ.get("KLAMM_TEST_ENGINE")
COMPILE: Final = os.environ.get("KLAMM_COMPILE") or "0"
BASE_PYTHON: Final = "3.14"
TEST_IMAGE: Final = "klamm-test:8.0.1"  # testcontainers compares the tag with the versions of Confluent's image
TEST_VERSION: Final = "1.2.3"

TESTCONTAINERS_VARIABLES: Final = {
    "TESTCONTAINERS_RYUK_DISABLED": "true",
    "TESTCONTAINERS_CHECKS_DISABLE": "true",
    "TESTCONTAINERS_HOST_OVERRIDE": "localhost",
    "TESTCONTAINERS_CONNECTION_MODE": "docker_host",
}
"""Without these, testcontainers pulls images of its own, or looks for published ports at another address."""


def main() -> int:
    """Returns the exit code of the build, or else that of the tests."""
    parser = argparse.ArgumentParser(description=__doc__, epilog="Other arguments go to pytest.", allow_abbrev=False)
    parser.add_argument("--save", type=Path, metavar="FILE.tar", help="run no test, and save the image as klamm:latest")
    options, pytest_arguments = parser.parse_known_args()
    if not GIVEN_ENGINE and not can_start_an_engine():
        parser.error("a private engine needs micromamba, and root on Debian 12; for another one, set KLAMM_TEST_ENGINE")

    with tempfile.TemporaryDirectory(prefix="klamm-containers-") as folder:
        context = Path(folder, "context")
        copy_source(context)
        if not GIVEN_ENGINE:
            download_wheels(context / "wheels")
        if options.save:
            save = ["docker", "save", f"--output={options.save.resolve()}", "klamm:latest"]
            return run_with_engine([build_command("klamm", context), save], {})

        jars = Path(folder, "jars")
        download_test_programs(jars)
        variables = {"KLAMM_TEST_IMAGE": TEST_IMAGE, "KLAMM_CONTAINER_JARS": str(jars), **TESTCONTAINERS_VARIABLES}
        pytest = [sys.executable, "-m", "pytest", "--job=containers", "--timeout=600", *pytest_arguments]
        return run_with_engine([build_command(TEST_IMAGE, context), pytest], variables)


def can_start_an_engine() -> bool:
    is_debian_12 = sys.platform == "linux" and platform.freedesktop_os_release().get("VERSION_CODENAME") == "bookworm"
    return is_debian_12 and os.geteuid() == 0 and shutil.which("micromamba") is not None


def run_with_engine(commands: list[list[str]], variables: dict[str, str]) -> int:
    """Runs the commands until one fails, and returns the last exit code."""
    shell = ["sh", "-ec", "\n".join(map(shlex.join, commands))]
    environment = os.environ | variables
    if GIVEN_ENGINE:
        environment["DOCKER_HOST"] = GIVEN_ENGINE
        environment.pop("DOCKER_CONTEXT", None)
    else:
        shell.insert(0, str(HERE / "private_engine.sh"))
    process = subprocess.Popen(shell, cwd=ROOT, env=environment)
    try:
        return process.wait()
    finally:
        process.wait()  # after Ctrl-C, `subprocess.run` would kill the script before it has cleaned up


def build_command(tag: str, context: Path) -> list[str]:
    arguments = [f"KLAMM_COMPILE={COMPILE}", f"KLAMM_VERSION={TEST_VERSION}"]
    if not GIVEN_ENGINE:
        arguments.append("PIP_NO_INDEX=1")
        if COMPILE != "0":
            arguments.append(f"BUILD_BASE=python:{BASE_PYTHON}")
    options = [f"--build-arg={argument}" for argument in arguments]
    return ["docker", "build", "-t", tag, "-f", str(context / "deploy/image/Dockerfile"), str(context), *options]


def copy_source(context: Path) -> None:
    """Copies the files that .dockerignore admits, so that wheels can be added without changing the repository."""
    context.mkdir()
    lines = (ROOT / ".dockerignore").read_text().splitlines()
    admitted = [ROOT / line.removeprefix("!") for line in lines if line.startswith("!")]
    for path in admitted:
        if path.is_dir():
            shutil.copytree(path, context / path.name, ignore=shutil.ignore_patterns("__pycache__"))
        elif path.exists():
            target = context / path.relative_to(ROOT)
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(path, target)


def download_wheels(folder: Path) -> None:
    """Downloads the locked packages for the Python of the base image."""
    locks = ["requirements.txt", "build-requirements.txt"]
    if COMPILE != "0":
        locks.append("compile-requirements.txt")
    requirements = [line for lock in locks for line in requirements_of_base(ROOT / "deploy/image" / lock)]
    download = [sys.executable, "-m", "pip", "download", "--quiet", "--use-pep517", "--no-deps"]
    options = [f"--python-version={BASE_PYTHON}", f"--dest={folder}", "--requirement=/dev/stdin"]
    subprocess.run([*download, *options], input="\n".join(requirements), text=True, check=True)


def requirements_of_base(lock: Path) -> list[str]:
    """Returns the lines that apply to the base image. pip evaluates markers for its own Python, whatever it is told."""
    base = {"python_version": BASE_PYTHON, "python_full_version": f"{BASE_PYTHON}.0"}
    lines = []
    for line in lock.read_text().replace("\\\n", "").splitlines():
        text, option, hashes = line.partition("--hash")
        requirement = Requirement(text)
        if requirement.marker is None or requirement.marker.evaluate(base):
            lines.append(f"{requirement.name}{requirement.specifier} {option}{hashes}")
    return lines


def download_test_programs(jars: Path) -> None:
    """Downloads SeaweedFS and the libraries for Java now, because the tests may have no network."""
    if not GIVEN_ENGINE:
        subprocess.run([sys.executable, "-m", "harness.s3_servers"], cwd=ROOT / "tests", check=True)
    if shutil.which("mvn") and shutil.which("java"):
        maven = ["mvn", "--quiet", "--batch-mode", f"--file={HERE / 'java/pom.xml'}"]
        subprocess.run([*maven, "dependency:copy-dependencies", f"-DoutputDirectory={jars}"], check=True)


if __name__ == "__main__":
    sys.exit(main())
