"""How LocalCluster handles processes, ports and folders, tested with fake nodes."""

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest
from harness.fake_cluster import fake_cluster
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.errors import ClusterStateError, NodeStartError, NodeStateError, WaitTimeoutError
from klamm.deploy.machine.node_process import ProcessIdentity, ProcessState


@contextmanager
def _started(cluster: LocalCluster) -> Iterator[LocalCluster]:
    try:
        yield cluster.start(wait=False)
    finally:
        cluster.close()


def _alive(pids: list[int | None]) -> list[int]:
    return [pid for pid in pids if pid is not None and psutil.pid_exists(pid)]


def test_starts_all_and_leaves_nothing() -> None:
    with _started(fake_cluster(brokers=3, controllers=3)) as cluster:
        folder = cluster.data_folder
        pids = [node.pid for node in cluster.nodes()]
        assert len(_alive(pids)) == 6
        assert [node.process for node in cluster.nodes()] == ["running"] * 6
        assert folder.exists()
    assert _alive(pids) == []
    assert not folder.exists()


def test_nodes_that_end_by_themselves_while_the_cluster_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    look = ProcessIdentity.state

    def look_and_end(process: ProcessIdentity) -> ProcessState:
        state = look(process)
        if state is not ProcessState.DOWN:
            os.kill(process.pid, signal.SIGKILL)
            os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
        return state

    with _started(fake_cluster()) as cluster:
        monkeypatch.setattr(ProcessIdentity, "state", look_and_end)
    assert not cluster.data_folder.exists()


def test_kill_pause_resume_start() -> None:
    with _started(fake_cluster()) as cluster:
        first_pid = cluster.pid_of(1)
        cluster.pause(1)
        assert cluster.nodes()[1].process == "paused"
        assert not cluster.is_running(1)
        cluster.resume(1)
        cluster.wait_until(lambda: cluster.is_running(1), timeout_s=5)
        cluster.kill("broker-1")
        assert cluster.pid_of(1) is None
        cluster.start_node(1, wait=False)
        assert cluster.pid_of(1) not in (None, first_pid)


def test_a_killed_paused_node_is_gone() -> None:
    with _started(fake_cluster()) as cluster:
        cluster.pause(2)
        cluster.kill(2)
        assert cluster.nodes()[2].process == "down"


def test_what_does_not_fit_the_state_is_an_error() -> None:
    with _started(fake_cluster()) as cluster:
        with pytest.raises(NodeStateError, match="not paused"):
            cluster.resume(1)
        with pytest.raises(NodeStateError, match="already running"):
            cluster.start_node(1)
        cluster.pause(1)
        with pytest.raises(NodeStateError, match="already paused"):
            cluster.pause(1)
        cluster.kill(1)
        for action in (cluster.kill, cluster.pause, cluster.resume):
            with pytest.raises(NodeStateError, match="is down"):
                action(1)


def test_stop_keeps_data_and_start_brings_it_back(tmp_path: Path) -> None:
    with _started(fake_cluster(data_folder=tmp_path / "kept")) as cluster:
        ports = [node.address for node in cluster.nodes()]
        kept = cluster.data_folder / "broker-1" / "kept"
        kept.write_text("x", encoding="utf-8")
        cluster.pause(1)  # a paused node is resumed, because it could not stop otherwise
        cluster.stop(timeout_s=10)
        assert [node.process for node in cluster.nodes()] == ["down"] * 3
        cluster.start(wait=False)
        assert [node.address for node in cluster.nodes()] == ports
    assert kept.exists()


def test_a_node_that_ignores_sigterm_is_killed_and_named() -> None:
    with (
        _started(fake_cluster(broker_config={"fake.ignore.sigterm": "true"})) as cluster,
        pytest.raises(ClusterStateError, match="broker-1, broker-2"),
    ):
        cluster.stop(timeout_s=0.05)


def test_a_node_that_fails_is_shown_with_the_end_of_its_log() -> None:
    cluster = fake_cluster(broker_config={"fake.exit": "3"})
    with pytest.raises(NodeStartError, match=r"(?s)broker-\d did not start.*exit code 3.*fake_node_failed") as caught:
        cluster.start(wait=False)
    assert caught.value.log_path.name == "log.txt"
    assert [node.process for node in cluster.nodes()] == ["down"] * 3
    assert not cluster.data_folder.exists()


def test_a_silent_node_times_out() -> None:
    cluster = fake_cluster(controller_config={"fake.ready": "false"})
    with pytest.raises(NodeStartError, match="controller-1 did not start"):
        cluster.start(wait=False, timeout_s=0.5)


def test_a_closed_cluster_does_not_start() -> None:
    cluster = fake_cluster()
    cluster.close()
    with pytest.raises(ClusterStateError, match="closed"):
        cluster.start()


def test_wait_until_names_what_it_waited_for() -> None:
    with _started(fake_cluster()) as cluster:
        assert cluster.wait_until(lambda: 7) == 7
        with pytest.raises(WaitTimeoutError, match="pigs to fly"):
            cluster.wait_until(lambda: False, timeout_s=0.01, what="pigs to fly")
        with pytest.raises(WaitTimeoutError, match=r"test_local\.py, line \d+"):
            cluster.wait_until(lambda: False, timeout_s=0.01)


def test_nodes_that_answer_no_call_are_described_as_unknown() -> None:
    with _started(fake_cluster(brokers=1)) as cluster:
        cluster.kill(1)
        cluster.kill("controller-1")
        status = cluster.describe()
        assert not cluster.observer._channels, "a node that is down was asked: each such call may take seconds"
        assert status.topics is None
        assert status.active_controller is None
        assert not status.healthy
        assert cluster.leader_of("t") is None


def _started_with_new_quorum(cluster: LocalCluster) -> set[str]:
    processes = {node.node: psutil.Process(node.pid) for node in cluster.nodes() if node.pid is not None}
    return {name for name, process in processes.items() if "--new-quorum" in process.cmdline()}


def test_controllers_start_with_a_new_quorum_only_once(tmp_path: Path) -> None:
    with _started(fake_cluster(controllers=3, data_folder=tmp_path)) as cluster:
        assert _started_with_new_quorum(cluster) == {"controller-1", "controller-2", "controller-3"}
        quorum_id = cluster.layout.quorum_id
        cluster.kill("controller-1")
        cluster.start_node("controller-1")
        assert _started_with_new_quorum(cluster) == {"controller-2", "controller-3"}
    with _started(fake_cluster(controllers=3, data_folder=tmp_path)) as cluster:
        assert _started_with_new_quorum(cluster) == set()
        assert cluster.layout.quorum_id == quorum_id


def test_a_quorum_that_never_came_up_is_still_new(tmp_path: Path) -> None:
    with pytest.raises(NodeStartError):
        fake_cluster(controllers=1, data_folder=tmp_path, controller_config={"fake.exit": "1"}).start(wait=False)
    with _started(fake_cluster(controllers=1, data_folder=tmp_path)) as cluster:
        assert _started_with_new_quorum(cluster) == {"controller-1"}
