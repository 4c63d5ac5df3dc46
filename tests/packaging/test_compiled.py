"""Libraries are loaded only for the source that they were built from, and a build that fails stops no install."""

import os
import shutil
import subprocess
import sys
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path

import pytest
from harness.repository import ROOT
from klamm.compiled import MODULES, SHARED_LIBRARY, library_folder, source_paths

VERSION = "from klamm.base.build_info import BUILD, VERSION_LINE; print(BUILD, VERSION_LINE)"
ORIGIN = "from importlib.util import find_spec; print(find_spec('klamm.proto.records.check').origin)"
SOURCES = [Path(path).relative_to(ROOT) for path in source_paths()]


@pytest.fixture
def clone(tmp_path: Path) -> Path:
    """As much of a clone as the build needs."""
    others = ("__init__.py", "compiled/__init__.py", "compiled/build.py", "proto/__init__.py", "base/build_info.py")
    for name in (*others, "deploy/image/compile-requirements.txt", *SOURCES):
        (tmp_path / "klamm" / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / "klamm" / name)
    return tmp_path / "klamm"


def printed(clone: Path, program: str) -> str:
    command = [sys.executable, "-ISc", f"import sys; sys.path.append('.'); {program}"]
    return subprocess.check_output(command, cwd=clone.parent, text=True).strip()


def pretend_to_build(clone: Path, suffix: str = EXTENSION_SUFFIXES[0]) -> Path:
    folder = clone / "compiled" / Path(library_folder()).name
    folder.mkdir()
    (folder / f"{SHARED_LIBRARY}__mypyc{suffix}").write_text("This cannot be loaded.")
    return folder


def build(clone: Path, **variables: str) -> subprocess.CompletedProcess[str]:
    environment = {name: value for name, value in os.environ.items() if name != "KLAMM_COMPILE"} | variables
    command = [sys.executable, "-P", clone / "compiled/build.py"]
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)


def test_the_names_of_the_libraries_differ() -> None:
    assert len({module.rpartition(".")[2] for module in MODULES}) == len(MODULES)


def test_source_that_was_never_built_runs(clone: Path) -> None:
    assert printed(clone, VERSION) == "pure klamm 0+unknown (pure Python)"


def test_the_build_is_known_without_loading_it(clone: Path) -> None:
    folder = pretend_to_build(clone)
    assert printed(clone, VERSION) == "compiled klamm 0+unknown (compiled)"
    assert Path(printed(clone, ORIGIN)).parent.name == folder.name


def test_libraries_for_another_python_are_left_alone(clone: Path) -> None:
    pretend_to_build(clone, ".cpython-39-another-machine.so")
    assert printed(clone, VERSION).startswith("pure")


@pytest.mark.parametrize("source", [SOURCES[0], SOURCES[-1]], ids=str)
def test_a_library_never_hides_an_edit(clone: Path, source: Path) -> None:
    pretend_to_build(clone)
    status = (clone / source).stat()
    (clone / source).write_text((clone / source).read_text().replace("import", "IMPORT", 1))
    os.utime(clone / source, ns=(status.st_atime_ns, status.st_mtime_ns))
    assert printed(clone, VERSION).startswith("pure")
    assert printed(clone, ORIGIN).endswith("check.py")


def test_a_process_can_choose_the_source(clone: Path) -> None:
    pretend_to_build(clone)
    assert printed(clone, f"from klamm.compiled import use_source; use_source(); {ORIGIN}").endswith("check.py")


@pytest.mark.parametrize(
    ("variables", "reason"),
    [
        ({"CC": "no-such-compiler"}, "there is no C compiler"),
        pytest.param({"CC": "true", "PIP_NO_INDEX": "1"}, "because mypyc", marks=pytest.mark.job("compiled")),
        pytest.param({"CC": "false"}, "because mypyc has failed", marks=pytest.mark.job("compiled")),
    ],
)
def test_what_is_missing_is_an_error_only_for_who_insists(clone: Path, variables: dict[str, str], reason: str) -> None:
    ended = build(clone, **variables)
    assert ended.returncode == 0 and reason in ended.stderr
    assert printed(clone, VERSION).startswith("pure")
    ended = build(clone, KLAMM_COMPILE="1", **variables)
    assert ended.returncode == 1 and reason.removeprefix("because ") in ended.stderr


@pytest.mark.job("compiled")
def test_the_next_start_does_not_repeat_a_slow_attempt(clone: Path) -> None:
    first, second = (build(clone, CC="false", PIP_NO_INDEX="1") for _ in range(2))
    assert "Compiling" in first.stdout and second.stdout == "" and second.stderr == first.stderr


def test_nothing_is_tried_if_that_is_unwanted_or_done(clone: Path) -> None:
    assert build(clone, CC="no-such-compiler", KLAMM_COMPILE="0").stderr == ""
    pretend_to_build(clone)
    assert build(clone, CC="no-such-compiler", KLAMM_COMPILE="1").stderr == ""


def test_an_unknown_mode_is_refused(clone: Path) -> None:
    ended = build(clone, KLAMM_COMPILE="no")
    assert ended.returncode == 1 and "set it to 1" in ended.stderr
