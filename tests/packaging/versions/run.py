"""Tests Klamm with the lowest versions of its dependencies that pyproject.toml allows, and the newest.

The lowest are tested with the oldest supported Python, because newer ones need newer packages. The newest are tested
with every other supported Python that this machine has. Each has an environment of its own in a temporary folder, with
Klamm installed as its users would install it, and runs the tests in `TESTS`.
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
    "tests/unit/broker/rpc",
    "tests/unit/broker/security/sasl/test_oauth_bearer.py",
    "tests/unit/broker/groups/modern/test_topic_regex.py",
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
"""Only the lowest versions run these, with the extras `registry` and `tables`. Other test runs have the newest ones."""
TEST_PACKAGES: Final = (
    "confluent-kafka",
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
    with tempfile.TemporaryDirectory(prefix="klamm-versions-") as name:
        folder = Path(name)
        wheel = _build(folder)
        environments = list(_environments(project, wheel))
        with ThreadPoolExecutor(2) as pool:
            results = list(pool.map(lambda pair: _test(folder / str(pair[0]), pair[1]), enumerate(environments)))
    return 0 if environments and all(results) else 1


def _build(folder: Path) -> Path:
    _uv("build", "--wheel", "--out-dir", str(folder), str(ROOT))
    (wheel,) = folder.glob("*.whl")
    return wheel


def _environments(project: dict[str, Any], wheel: Path) -> Iterator[Environment]:
    prefix = "Programming Language :: Python :: "
    versions = [each.removeprefix(prefix) for each in project["classifiers"] if each.startswith(f"{prefix}3.")]
    pythons = {version: python for version in versions if (python := find_python(version)) is not None}
    for version in versions:
        if version not in pythons:
            print(f"Python {version} is not installed, and not tested")
    for version, python in pythons.items():
        if version == versions[0]:
            extras = project["optional-dependencies"]
            needed = [*project["dependencies"], *extras["registry"], *extras["tables"]]
            lowest = tuple(_lowest([each for each in needed if not each.startswith("klamm[")]))
            tools = (f"{package}==1.62.3" for package in GRPC_PACKAGES)
            packages = (str(wheel), *lowest, *tools, *OF_THE_LOWEST, "httpx")  # for EXTRA_TESTS
            yield Environment(f"Python {version}, lowest versions", python, packages, TESTS + EXTRA_TESTS)
        else:
            yield Environment(f"Python {version}, newest versions", python, (str(wheel), *GRPC_PACKAGES))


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
