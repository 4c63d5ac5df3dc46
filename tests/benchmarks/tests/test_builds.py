"""Each side runs its own build of Klamm. Nothing is compiled here."""

import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest
from benchmarks import usage
from benchmarks.builds import PURE, BuildError, commit_name, python_of
from benchmarks.klamm_cluster import KlammClusterError
from benchmarks.loads import ClientError
from benchmarks.results import KLAMM
from benchmarks.row import Side


def commit(repository: Path, name: str, text: str = "") -> str:
    """Commits a file, and returns the name of the working tree's build."""
    (repository / name).parent.mkdir(parents=True, exist_ok=True)
    (repository / name).write_text(text)
    git = ("git", "-C", str(repository), "-c", "user.name=a", "-c", "user.email=a@b")
    for command in (("init", "--quiet"), ("add", name), ("commit", "--quiet", "--message=it")):
        subprocess.run([*git, *command], check=True)
    return commit_name(None, repository)


def test_only_a_change_of_the_product_makes_a_new_build(tmp_path: Path) -> None:
    first = commit(tmp_path, "broker/log.py")
    assert {commit(tmp_path, name) for name in ("docs/performance.json", "tests/row.py", "README.md")} == {first}
    names = {first, commit(tmp_path, "setup.py")}
    for name, text in (("setup.py", "second"), ("setup.py", "third"), ("untracked.py", "")):
        (tmp_path / name).write_text(text)
        names.add(commit_name(None, tmp_path))
    assert len(names) == 5


def test_an_earlier_commit_has_its_own_klamm_and_our_dependencies(tmp_path: Path) -> None:
    commit(tmp_path, "__init__.py", "WHICH = 'earlier'")
    commit(tmp_path, "__init__.py", "WHICH = 'later'")
    python = python_of("HEAD~1", PURE, tmp_path)
    program = "import klamm, psutil; print(klamm.WHICH)"
    assert subprocess.check_output([python, "-I", "-c", program], text=True) == "earlier\n"
    python.with_name("marker").touch()
    assert python_of("HEAD~1", PURE, tmp_path).with_name("marker").exists(), "it is made only once"
    with pytest.raises(BuildError, match="no-such-commit"):
        python_of("no-such-commit", PURE, tmp_path)


@pytest.mark.skipif(sys.platform != "linux", reason="the benchmarks need Linux")
def test_a_cluster_in_another_process_can_be_controlled_and_measured() -> None:
    with closing(Side(KLAMM, Path(sys.executable), syncs=True).start_cluster(1)) as work:
        cluster, first = work.klamm, work.pids()
        assert len(first) == 2, "the node and its launcher"
        assert usage.processor_seconds(first) > 0
        assert cluster.active_controller() == 1
        cluster.kill(1)
        assert cluster.pids() == []
        assert not cluster.quorum_is_caught_up()
        cluster.start_node(1)
        assert cluster.pids() not in ([], first)
        with pytest.raises(KlammClusterError, match=r"kill: .*7"):
            cluster.kill(7)


@pytest.mark.skipif(sys.platform != "linux", reason="the benchmarks need Linux")
def test_a_side_that_must_sync_is_not_measured_without_syncs() -> None:
    side = Side(KLAMM, Path(sys.executable), {"log.flush.interval.messages": "1000"}, syncs=True)
    with pytest.raises(ClientError, match="must run with syncs"):
        side.start_cluster(1)
