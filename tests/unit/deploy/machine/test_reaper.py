"""No process of a cluster outlives its owner, even if the owner is killed."""

import errno
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from harness.fake_cluster import FAKE_NODE, fake_cluster
from harness.waiting import wait_for
from klamm.deploy.machine import reaper
from klamm.deploy.machine.node_process import ProcessIdentity, ProcessState

OWNER = """
import sys
from harness.fake_cluster import fake_cluster
cluster = fake_cluster()
{before}
cluster.start(wait=False)
print(cluster.data_folder, *(node.pid for node in cluster.nodes()), flush=True)
{after}
sys.stdin.read()
"""
CLOSES_BESIDE_A_FORK = """
import os, signal, threading
if not (child := os.fork()):
    signal.pause()
closing = threading.Thread(target=cluster.close, daemon=True)
closing.start()
closing.join(30)
print("waits" if closing.is_alive() else "closed")
os.kill(child, signal.SIGKILL)
"""


def _owner(before: str = "", after: str = "") -> subprocess.Popen[str]:
    return subprocess.Popen(
        [sys.executable, "-c", OWNER.format(before=before, after=after)],
        env={**os.environ, "PYTHONPATH": os.pathsep.join([str(FAKE_NODE.parent.parent), *sys.path])},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    )


def _kill_and_check(owner: subprocess.Popen[str]) -> None:
    assert owner.stdout is not None and owner.stdin is not None
    folder, *pids = owner.stdout.readline().split()
    assert Path(folder).exists()
    owner.kill()
    owner.wait()
    # An ended node may stay a zombie until the process that inherits orphans collects it.
    wait_for(lambda: not any(reaper.process_start_time(int(pid)) for pid in pids) and not Path(folder).exists())
    owner.stdin.close()
    owner.stdout.close()


def test_the_owner_does_not_wait_for_a_fork_of_its_own() -> None:
    with _owner(after=CLOSES_BESIDE_A_FORK) as owner:
        assert owner.communicate()[0].split()[-1] == "closed"


def test_signals_where_the_system_forbids_pidfds(monkeypatch: pytest.MonkeyPatch) -> None:
    def forbid(*_: int) -> int:
        raise PermissionError(errno.EPERM, "Operation not permitted")

    monkeypatch.setattr(os, "pidfd_open", forbid, raising=False)
    with subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as child:
        started = reaper.process_start_time(child.pid)
        assert started is not None
        assert reaper.signal_process(child.pid, started, signal.SIGKILL)
        assert child.wait() == -signal.SIGKILL
        assert not reaper.signal_process(child.pid, started, signal.SIGKILL)


def test_owner_killed() -> None:
    _kill_and_check(_owner())


def test_owner_killed_with_a_paused_node() -> None:
    _kill_and_check(_owner(after="cluster.pause(1)"))


def test_owner_killed_before_it_could_report_its_nodes() -> None:
    _kill_and_check(_owner(before="cluster._processes._on_spawn = lambda node: None"))


def test_owner_killed_while_a_fork_of_it_lives() -> None:
    # The fork keeps the pipe open, so its end of file never comes. The reaper must notice the owner's end anyway.
    fork = "import os, signal\nif os.fork() == 0:\n    os.close(1)\n    sys.stdin.read()\n    os._exit(0)"
    _kill_and_check(_owner(after=fork))


@pytest.mark.skipif(not reaper.HAS_PROC, reason="only /proc tells when the reaper has started")
def test_reaper_ignores_ctrl_c_and_termination() -> None:
    cluster = fake_cluster()
    cluster.start(wait=False)
    process = cluster._owned._reaper
    assert process is not None
    wait_for(lambda: _catches_nothing(process.pid))
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        process.send_signal(number)
    folder = cluster.data_folder
    cluster.close()  # raises if the reaper did not exit cleanly
    assert not folder.exists()


def _catches_nothing(pid: int) -> bool:
    """True once the process ignores SIGTERM: before that it has not finished starting."""
    status = Path(f"/proc/{pid}/status")
    ignored = next(line for line in status.read_text().splitlines() if line.startswith("SigIgn"))
    return bool(int(ignored.split()[1], 16) & (1 << (signal.SIGTERM - 1)))


def test_a_reused_pid_is_never_hit() -> None:
    with subprocess.Popen([sys.executable, "-I", "-S", "-c", "input()"], stdin=subprocess.PIPE) as other:
        start_time = reaper.process_start_time(other.pid)
        assert start_time is not None
        assert not reaper.signal_process(other.pid, start_time + "0", signal.SIGKILL)
        assert ProcessIdentity(other.pid, start_time + "0").state() is ProcessState.DOWN
        assert ProcessIdentity(other.pid, start_time).state() is ProcessState.RUNNING
        assert reaper.signal_process(other.pid, start_time, signal.SIGKILL)
        other.wait()
        assert not reaper.signal_process(other.pid, start_time, signal.SIGKILL)


def test_a_folder_is_removed_without_what_its_links_lead_to(tmp_path: Path) -> None:
    kept, folder = tmp_path / "kept", tmp_path / "cluster"
    for each in (kept, folder / "node" / "data"):
        each.mkdir(parents=True)
        (each / "file").touch()
    for name, target in {"to a folder": kept, "to a file": kept / "file", "to nothing": kept / "none"}.items():
        (folder / "node" / name).symlink_to(target)
    (tmp_path / "link").symlink_to(kept)
    assert reaper._remove(str(folder)) and not folder.exists()
    assert not reaper._remove(str(tmp_path / "link"))
    assert (kept / "file").exists()


def test_a_zombie_counts_as_gone() -> None:
    child = subprocess.Popen([sys.executable, "-I", "-S", "-c", ""])
    os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)
    assert reaper.process_start_time(child.pid) is None
    child.wait()


@pytest.mark.skipif(not reaper.HAS_PROC, reason="only Linux shows such a process as a zombie")
def test_a_process_is_not_gone_while_one_of_its_threads_can_hold_a_port() -> None:
    program = "import ctypes, threading; threading.Thread(target=input).start(); ctypes.CDLL(None).pthread_exit(0)"
    with subprocess.Popen([sys.executable, "-I", "-S", "-c", program], stdin=subprocess.PIPE) as child:
        try:
            wait_for(lambda: "zombie" in Path(f"/proc/{child.pid}/status").read_text())
            assert reaper.process_start_time(child.pid) is not None
        finally:
            child.kill()
