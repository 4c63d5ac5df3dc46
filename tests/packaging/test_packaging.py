"""The wheel and the container image contain all of the package."""

import re
import tomllib
from pathlib import Path

from harness.repository import PACKAGES

ROOT = Path(__file__).resolve().parents[2]
IN_THE_ROOT = {"__init__.py", "setup.py"}


def test_every_folder_with_source_code_is_a_package() -> None:
    """Otherwise it would work in an editable install, and be missing from the wheel."""
    folders = {path.parent for package in PACKAGES for path in (ROOT / package).rglob("*.py")}
    assert {folder for folder in folders if not (folder / "__init__.py").exists()} == {ROOT / "deploy" / "release"}


def test_the_root_holds_no_python_but_its_init_and_what_builds_it() -> None:
    assert {path.name for path in ROOT.glob("*.py")} - {"_version.py"} == IN_THE_ROOT


def test_generated_code_does_not_ask_for_new_versions() -> None:
    """Generated code refuses a protobuf or a grpcio that is older than its generator."""
    requirements = (ROOT / "pyproject.toml").read_text()
    for path in (ROOT / "proto").glob("*_pb2.py"):
        needed = re.search(r"Domain.PUBLIC,\s+(\d+),\s+(\d+),\s+(\d+),", path.read_text())
        assert f'"protobuf>={".".join(needed.groups())}"' in requirements, path.name
    for path in (ROOT / "proto").glob("*_pb2_grpc.py"):
        needed = re.search(r"GRPC_GENERATED_VERSION = '(.*)'", path.read_text())
        assert f'"grpcio>={needed[1]}"' in requirements, path.name


def test_the_image_is_built_from_all_of_the_package() -> None:
    admitted = {line[1:] for line in (ROOT / ".dockerignore").read_text().splitlines() if line.startswith("!")}
    assert admitted >= {*PACKAGES, *IN_THE_ROOT, "README.md", "publication.toml"}


def test_compiled_wheels_are_built_for_every_supported_python() -> None:
    settings = tomllib.loads((ROOT / "pyproject.toml").read_text())
    minors = [each[-1] for each in settings["project"]["classifiers"] if " :: 3.1" in each]
    for pattern in settings["tool"]["cibuildwheel"]["build"]:
        assert pattern.startswith(f"cp31{{{','.join(minors)}}}-")
