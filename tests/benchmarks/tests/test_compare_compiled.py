"""The name of a build, and whether the compiled package belongs to it; nothing is compiled."""

from __future__ import annotations

import subprocess
from pathlib import Path

from benchmarks.compare.compiled import COMPILED, INTERPRETED, STAMP, kind_of_build, klamm_commit


def commit(repository: Path, name: str) -> str:
    """Commits a new file, and returns the name of the build."""
    (repository / name).parent.mkdir(exist_ok=True)
    (repository / name).write_text("first")
    git = ("git", "-C", str(repository), "-c", "user.name=a", "-c", "user.email=a@b")
    for command in (("init", "--quiet"), ("add", name), ("commit", "--quiet", "--message=it")):
        subprocess.run([*git, *command], check=True)
    return klamm_commit(repository)


def test_only_a_change_of_klamm_itself_makes_another_build(tmp_path: Path) -> None:
    first = commit(tmp_path, "broker/log.py")
    assert {commit(tmp_path, name) for name in ("docs/internals/performance.json", "tests/row.py", "README.md")} == {
        first
    }
    names = {first, commit(tmp_path, "setup.py")}
    for change in ("second", "third"):
        (tmp_path / "setup.py").write_text(change)
        names.add(klamm_commit(tmp_path))
    assert len(names) == 4


def test_a_compiled_package_counts_only_with_the_stamp_of_the_working_tree(tmp_path: Path) -> None:
    package = tmp_path / "klamm"
    (package / "broker" / "log").mkdir(parents=True)
    assert kind_of_build(package) == INTERPRETED
    (package / "broker" / "log" / "segment.so").touch()
    assert kind_of_build(package) not in (COMPILED, INTERPRETED)
    (tmp_path / STAMP).write_text("another")
    assert kind_of_build(package) not in (COMPILED, INTERPRETED)
    (tmp_path / STAMP).write_text(klamm_commit())
    assert kind_of_build(package) == COMPILED
