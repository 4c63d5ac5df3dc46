"""Tests Klamm with the lowest versions of its dependencies that pyproject.toml allows, and the newest.

The lowest are tested with the oldest supported Python, because newer ones need newer packages. The newest are tested
with the newest Python, which also runs `make test`; the other jobs of CI test them with the oldest. micromamba installs
a Python from conda-forge if this machine lacks it. Each run has an environment of its own in a temporary folder, with
Klamm installed as its users would install it. For every Python, all that `make test` installs must have wheels.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final, NamedTuple

ROOT: Final = Path(__file__).resolve().parents[3]
UV: Final = Path(sys.executable).with_name("uv")  # it takes a fraction of pip's time
ENVIRONMENT: Final = os.environ | {"UV_PYTHON_DOWNLOADS": "never"}
TESTS: Final = (
    "tests/unit/transport/test_channels.py",
    "tests/unit/proto/records/test_codec.py",
    "tests/unit/proto/records/test_compression.py",
    "tests/unit/transport/test_node_guard.py",
    "tests/unit/transport/tls",
    "tests/unit/client/consume",
    "tests/unit/client/network",
    "tests/unit/client/produce",
    "--ignore=tests/unit/client/produce/test_replaced_cluster.py",  # it needs the libraries for schemas
    "tests/unit/client/test_interrupts.py",  # versions of Python differ in where they handle signals
    "tests/unit/broker/rpc",
    "tests/unit/broker/security/sasl/test_oauth_bearer.py",
    "tests/unit/broker/groups/modern/test_topic_regex.py",
    "tests/unit/node/process/test_garbage.py",  # versions of Python collect differently
    "tests/unit/node/process/test_standard_services.py",
    "tests/contract/test_both_doors.py",  # a cluster of three brokers
    "tests/unit/registry/test_app.py",
    "tests/unit/registry/test_listener.py",
    "tests/unit/schemas/avro/test_records.py",
    "tests/unit/schemas/json_schema/test_records.py",
    "tests/unit/schemas/test_protobuf_texts.py",
    "tests/unit/tables/formats",
    "tests/unit/tables/test_decoding.py",
)
NEEDS_LZ4: Final = "tests/contract/test_both_doors.py::test_from_grpc_to_kafka[lz4]"
"""It reads with kafka-python, which cannot decompress lz4 with cramjam."""
ONLY_WHEELS: Final = ("--only-binary", ":all:", "--no-binary", "pysyncobj")  # which has none, but is pure Python
TEST_PACKAGES: Final = (
    "confluent-kafka",
    "freezegun",
    "httpx",
    "hypothesis",
    "kafka-python",
    "opentelemetry-api",
    "pytest",
    "pytest-timeout",
    "pytest-xdist",
    "python-snappy",
    "zstandard",
)
GRPC_PACKAGES: Final = ("grpcio-health-checking", "grpcio-reflection")
"""The tests need them. They need a grpcio at least as new as themselves."""


class Environment(NamedTuple):
    """What is installed, and for which Python."""

    title: str
    python: Path
    packages: tuple[str, ...]
    tests: tuple[str, ...] = TESTS


def main() -> int:
    argparse.ArgumentParser(description=__doc__).parse_args()
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    prefix = "Programming Language :: Python :: "
    versions = [line.removeprefix(prefix) for line in project["classifiers"] if line.startswith(f"{prefix}3.")]
    with tempfile.TemporaryDirectory(prefix="klamm-versions-") as name, ThreadPoolExecutor(2) as pool:
        folder = Path(name)
        wheel = _build(folder)
        have_wheels = [_has_wheels(version, wheel) for version in versions]
        oldest = versions[0]
        newest = versions[-1]
        pythons = {version: _python(version, folder / f"python-{version}") for version in (oldest, newest)}
        lowest = _lowest_environment(oldest, pythons[oldest], project, wheel)
        latest = Environment(
            f"Python {newest}, newest versions",
            pythons[newest],
            (f"{wheel}[tables,test]",),
            (*TESTS, f"--deselect={NEEDS_LZ4}"),
        )
        runs = [
            pool.submit(_make_test, newest, pythons[newest], folder / "quick"),
            pool.submit(_test, folder / oldest, lowest),
            pool.submit(_test, folder / newest, latest),
        ]
        passed = [run.result() for run in runs]
    return 0 if all(passed) and all(have_wheels) else 1


def _build(folder: Path) -> Path:
    # A compiled wheel would fit only one Python.
    command = [UV, "--quiet", "build", "--wheel", "--out-dir", folder, ROOT]
    subprocess.run(command, check=True, env=ENVIRONMENT | {"KLAMM_COMPILE": "0"})
    (wheel,) = folder.glob("*.whl")
    return wheel


def _has_wheels(version: str, wheel: Path) -> bool:
    """Checks that `make test` would compile no package with this Python. `make cluster-up` installs a part of them."""
    command = [UV, "--quiet", "pip", "compile", "--python", sys.executable, "--python-version", version, "-"]
    # The versions are chosen first. If it may take only wheels, uv chooses older ones than users get.
    pins = subprocess.check_output(command, input=f"{wheel}[test]", text=True, env=ENVIRONMENT)
    check = subprocess.run(
        [*command, *ONLY_WHEELS], input=pins, capture_output=True, text=True, check=False, env=ENVIRONMENT
    )
    print(f"Python {version}, wheels: {check.stderr if check.returncode else 'none is missing'}")
    return check.returncode == 0


def _lowest_environment(version: str, python: Path, project: dict[str, Any], wheel: Path) -> Environment:
    extras = project["optional-dependencies"]
    needed = [*project["dependencies"], *extras["registry"], *extras["tables"]]
    lowest = _lowest([requirement for requirement in needed if not requirement.startswith("klamm[")])
    (grpcio,) = (requirement for requirement in lowest if requirement.startswith("grpcio=="))
    tools = (grpcio.replace("grpcio", package) for package in GRPC_PACKAGES)
    return Environment(f"Python {version}, lowest versions", python, (str(wheel), *lowest, *tools))


def _lowest(requirements: Sequence[str]) -> list[str]:
    """`name>=1.2,<2; marker` becomes `name==1.2; marker`."""
    return [re.sub(r"^([\w-]+)>=([\w.]+)(?:,<[\w.]+)?", r"\1==\2", requirement) for requirement in requirements]


def _python(version: str, folder: Path) -> Path:
    """Returns this version of Python from the PATH, or installs it from conda-forge into `folder`."""
    program = shutil.which(f"python{version}")
    # The commands of pyenv are on the PATH even if they do not work.
    if program and subprocess.run([program, "-c", ""], capture_output=True, check=False).returncode == 0:
        return Path(program)
    if shutil.which("micromamba") is None:
        raise SystemExit(f"Python {version} is missing, and so is micromamba to install it")
    options = ["--quiet", "--yes", "--override-channels", "--channel", "conda-forge"]
    subprocess.run(["micromamba", "create", *options, "--prefix", folder, f"python={version}"], check=True)
    return folder / "bin" / "python"


def _make_test(version: str, python: Path, folder: Path) -> bool:
    """Runs `make test` in a new environment without a compiler. It has one worker, since other tests run beside it."""
    command = ["make", "--silent", "test", f"PYTHON={python}", f"VENV={folder}", "TEST_WORKERS=1"]
    variables = ENVIRONMENT | {"CC": "false", "CXX": "false"}
    tests = subprocess.run(command, cwd=ROOT, env=variables, capture_output=True, text=True, check=False)
    if tests.returncode:
        print(tests.stdout, tests.stderr, sep="\n")
    summary = tests.stdout.rstrip().rpartition("\n")[2].strip("= ")
    print(f"Python {version}, make test: {summary}")
    return tests.returncode == 0


def _test(folder: Path, environment: Environment) -> bool:
    started = time.monotonic()
    _uv("venv", "--python", str(environment.python), str(folder))
    python = folder / "bin" / "python"
    _uv("pip", "install", "--python", str(python), *environment.packages, *TEST_PACKAGES)
    installed = time.monotonic()
    # The lowest typing-extensions brings an old anyio, whose plug-in gets a warning from pytest 9.2. No test needs it.
    plugins = ("-p", "no:cacheprovider", "-p", "no:anyio")
    tests = subprocess.run(
        [python, "-m", "pytest", "-q", "-n", "0", "--tb=short", *plugins, *environment.tests],
        cwd=ROOT, capture_output=True, text=True, check=False,
    )  # fmt: skip
    command = subprocess.run([folder / "bin" / "klamm", "--help"], capture_output=True, text=True, check=False)
    passed = tests.returncode == command.returncode == 0
    if not passed:
        print(tests.stdout, tests.stderr, command.stderr, sep="\n")
    last = tests.stdout.rstrip().rpartition("\n")[2]
    print(f"{environment.title}: {last}; installed in {installed - started:.0f} s")
    return passed


def _uv(*arguments: str) -> None:
    subprocess.run([UV, "--quiet", *arguments], check=True, env=ENVIRONMENT)


if __name__ == "__main__":
    sys.exit(main())
