"""Tests Klamm with the lowest versions of its dependencies that pyproject.toml allows, and the newest.

The lowest are tested with the oldest supported Python, because newer ones need newer packages. The newest are tested
with every other supported Python, which micromamba installs from conda-forge if this machine lacks it. Each has an
environment of its own in a temporary folder, with Klamm installed as its users would install it, and runs the tests in
`TESTS`. The newest Python also runs `make test`. For every Python, all that `make test` installs must have wheels.
"""

from __future__ import annotations

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Iterator, Sequence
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
    "tests/unit/cluster/process/test_garbage.py",  # versions of Python collect differently
    "tests/unit/cluster/process/test_standard_services.py",
    "tests/contract/test_both_doors.py",  # a cluster of three brokers
)
EXTRA_TESTS: Final = (
    "tests/unit/registry/test_app.py",
    "tests/unit/registry/test_listener.py",
    "tests/unit/schemas/avro/test_records.py",
    "tests/unit/schemas/json_schema/test_records.py",
    "tests/unit/schemas/test_protobuf_texts.py",
    # It compares with fastavro, whose lowest version refuses some of the generated schemas.
    "--deselect=tests/unit/tables/formats/test_avro.py::test_generated_records_are_those_of_fastavro",
    "tests/unit/tables/formats",
    "tests/unit/tables/test_decoding.py",
)
"""These need the extra `tables`. They run with the lowest versions, and with the newest Python, which lacks ptars."""
NEEDS_LZ4: Final = "tests/contract/test_both_doors.py::test_from_grpc_to_kafka[lz4]"
"""It reads with kafka-python, which cannot decompress lz4 with cramjam."""
ONLY_WHEELS: Final = ("--only-binary", ":all:", "--no-binary", "pysyncobj")  # which has none, but is pure Python
TEST_PACKAGES: Final = (
    "confluent-kafka",
    "freezegun",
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
"""The tests need them. They need a grpcio at least as new as themselves, and after 1.62 a protobuf 5."""
OF_THE_LOWEST: Final = ("click<8.2",)  # typer 0.15 does not work with a newer one, and does not say so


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
        runs = []
        for version in reversed(versions):  # the newest takes longest
            python = find_python(version) or _install_python(version, folder / f"python-{version}")
            if python is None:
                print(f"NOT CHECKED: Python {version} is missing, and so is micromamba to install it")
                continue
            title = f"Python {version}, newest versions"
            if version == versions[0]:
                environment = _lowest_environment(version, python, project, wheel)
            elif version == versions[-1]:
                runs.append(pool.submit(_make_test, version, python, folder / "quick"))
                tests = (*TESTS, *EXTRA_TESTS, f"--deselect={NEEDS_LZ4}")
                environment = Environment(title, python, (f"{wheel}[tables,test]",), tests)
            else:
                environment = Environment(title, python, (str(wheel), *GRPC_PACKAGES))
            runs.append(pool.submit(_test, folder / version, environment))
        passed = [run.result() for run in runs]
    return 0 if passed and all(passed) and all(have_wheels) else 1


def _build(folder: Path) -> Path:
    _uv("build", "--wheel", "--out-dir", str(folder), str(ROOT))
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
    tools = (f"{package}==1.62.3" for package in GRPC_PACKAGES)
    packages = (str(wheel), *lowest, *tools, *OF_THE_LOWEST, "httpx")  # for EXTRA_TESTS
    return Environment(f"Python {version}, lowest versions", python, packages, TESTS + EXTRA_TESTS)


def _lowest(requirements: Sequence[str]) -> Iterator[str]:
    """`name>=1.2,<2; marker` becomes `name==1.2; marker`."""
    for requirement in requirements:
        name, version, marker = re.fullmatch(r"([\w-]+)[>=]=([\w.]+)(?:,<[\w.]+)?(;.*)?", requirement).groups("")  # type: ignore[union-attr]
        yield f"{name}=={version}{marker}"


def find_python(version: str) -> Path | None:
    """On the PATH, or among the versions of pyenv, whose commands are on the PATH even if they do not work."""
    pyenv = Path(os.environ.get("PYENV_ROOT", Path.home() / ".pyenv"), "versions")
    for found in (shutil.which(f"python{version}"), *sorted(pyenv.glob(f"{version}.*/bin/python"), reverse=True)):
        if found and subprocess.run([found, "-c", ""], capture_output=True, check=False).returncode == 0:
            return Path(found)
    return None


def _install_python(version: str, folder: Path) -> Path | None:
    """Installs a Python from conda-forge and returns its program, or returns None if there is no micromamba."""
    if shutil.which("micromamba") is None:
        return None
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
