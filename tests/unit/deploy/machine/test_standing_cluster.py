"""The cluster of `klamm up`: its folder and its processes, tested with fake nodes."""

import json
import os
import re
import resource
import shutil
import socket
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest
from harness.fake_cluster import fake_command
from harness.folder_state import folder_state
from harness.free_ports import free_range
from klamm.base.log_rotation import ROTATED_LOG_VARIABLE
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.errors import ClusterStateError, NodeStartError, NodeStateError, PortInUseError
from klamm.deploy.machine.node_process import ProcessState
from klamm.deploy.machine.quorum_formation import is_formed
from klamm.deploy.machine.reaper import process_start_time
from klamm.deploy.machine.removal import remove
from klamm.deploy.machine.standing_cluster import ClusterPlan, StandingCluster, lock, state_path


class Clusters:
    """Creates and loads clusters of fake nodes in one folder, and ends their processes."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._all: list[StandingCluster] = []

    def create(self, *, combined: bool = False) -> StandingCluster:
        first_port = free_range(5)
        plan = ClusterPlan(
            1,
            1,
            first_broker_port=first_port,
            first_controller_port=first_port + 1,
            first_kafka_port=first_port + 2,
            first_http_port=first_port + 3,
            combined=combined,
        )
        self._all.append(StandingCluster.create(self.folder, plan, command=fake_command))
        return self._all[-1]

    def load(self) -> StandingCluster:
        self._all.append(StandingCluster.load(self.folder, command=fake_command))
        return self._all[-1]

    def kill_all(self) -> None:
        for cluster in self._all:
            for spec in cluster.layout.nodes:
                if cluster.processes.state(spec) is not ProcessState.DOWN:
                    cluster.processes.kill(spec)
        for cluster in self._all:
            cluster.states()  # collects the exit codes of processes that another object has killed


@pytest.fixture
def clusters(tmp_path: Path) -> Iterator[Clusters]:
    clusters = Clusters(tmp_path / ".klamm")
    yield clusters
    clusters.kill_all()


def _start(cluster: StandingCluster) -> None:
    cluster._start_nodes(cluster.layout.nodes, timeout_s=10)


def test_a_loaded_cluster_finds_its_processes(clusters: Clusters) -> None:
    first = clusters.create()
    _start(first)
    again = clusters.load()
    assert again.layout == first.layout
    assert again.states() == {"controller-1": ProcessState.RUNNING, "broker-1": ProcessState.RUNNING}
    assert [again.processes.pid(spec) for spec in again.layout.nodes] == [
        first.processes.pid(spec) for spec in first.layout.nodes
    ]


def test_the_nodes_are_asked_to_rotate_their_logs(clusters: Clusters) -> None:
    cluster = clusters.create()
    _start(cluster)
    for spec in cluster.layout.nodes:
        process = psutil.Process(cluster.processes.pid(spec))
        assert Path(process.cwd(), process.environ()[ROTATED_LOG_VARIABLE]).samefile(spec.log_path)


def test_stop_reports_progress_and_start_keeps_the_ports(clusters: Clusters) -> None:
    cluster = clusters.create()
    _start(cluster)
    reported: list[str] = []
    again = clusters.load()
    assert again.stop(timeout_s=10, on_progress=reported.append) == []
    assert reported == ["stopping broker-1", "stopping controller-1"]
    _start(again)
    assert clusters.load().layout.bootstrap_servers == cluster.layout.bootstrap_servers


def test_a_loaded_cluster_sees_combined_nodes_as_one_process(clusters: Clusters) -> None:
    _start(clusters.create(combined=True))
    again = clusters.load()
    assert again.layout.is_combined
    assert len({again.processes.pid(spec) for spec in again.layout.nodes}) == 1
    reported: list[str] = []
    assert again.stop(timeout_s=10, on_progress=reported.append) == []
    assert reported == ["stopping node-1"]
    assert set(again.states().values()) == {ProcessState.DOWN}


def test_a_copy_of_the_folder_has_no_processes_and_a_moved_one_has(clusters: Clusters, tmp_path: Path) -> None:
    _start(clusters.create())
    copy, moved = tmp_path / "copy", tmp_path / "moved"
    shutil.copytree(clusters.folder, copy, symlinks=True)  # as `cp -r` does
    assert set(StandingCluster.load(copy, command=fake_command).states().values()) == {ProcessState.DOWN}
    remove(copy)
    clusters.folder.rename(moved)
    assert set(StandingCluster.load(moved, command=fake_command).states().values()) == {ProcessState.RUNNING}
    moved.rename(clusters.folder)


def test_controllers_that_were_started_one_by_one_have_formed_their_quorum(clusters: Clusters) -> None:
    cluster = clusters.create()
    broker, controller = cluster.layout.brokers[0], cluster.layout.controllers[0]
    cluster._start_nodes([broker], timeout_s=10)
    assert not is_formed(clusters.folder)
    cluster._start_nodes([controller], timeout_s=10)
    assert is_formed(clusters.folder)


def test_a_full_disk_leaves_no_quorum_without_a_name(clusters: Clusters) -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (0, hard))
    try:
        with pytest.raises(OSError, match="File too large"):
            clusters.create()
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, (soft, hard))
    assert clusters.create().layout.quorum_id != ""


def test_a_folder_that_log_dirs_cannot_name_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ClusterStateError, match="comma"):
        ClusterPlan().lay_out(tmp_path / "a,b")


def test_port_in_use_starts_nothing(clusters: Clusters) -> None:
    cluster = clusters.create()
    port = cluster.layout.brokers[0].port
    with socket.create_server(("127.0.0.1", port)), pytest.raises(PortInUseError, match=str(port)):
        _start(cluster)
    assert set(cluster.states().values()) == {ProcessState.DOWN}


def test_kafka_port_in_use_starts_nothing(clusters: Clusters) -> None:
    cluster = clusters.create()
    port = cluster.layout.brokers[0].kafka_port or 0
    with socket.create_server(("127.0.0.1", port)), pytest.raises(PortInUseError, match=str(port)):
        _start(cluster)


def test_failed_start_leaves_nothing_running(clusters: Clusters) -> None:
    cluster = clusters.create()
    state = json.loads(state_path(clusters.folder).read_text(encoding="utf-8"))
    state["broker_config"] = {"fake.exit": "1"}
    state_path(clusters.folder).write_text(json.dumps(state), encoding="utf-8")
    cluster = clusters.load()
    with pytest.raises(NodeStartError, match="broker-1"):
        cluster.start()
    assert set(cluster.states().values()) == {ProcessState.DOWN}


@pytest.mark.parametrize("content", ["", "{}", "[]", '{"version": 99}', '{"version": 3, "processes": 3}'])
def test_the_error_for_unreadable_state_names_the_remedy(clusters: Clusters, content: str) -> None:
    clusters.create()
    state_path(clusters.folder).write_text(content, encoding="utf-8")
    with pytest.raises(ClusterStateError, match=r"(cannot read|version 99).*klamm clean"):
        clusters.load()
    assert remove(clusters.folder) == []
    assert not clusters.folder.exists()


def test_a_running_cluster_is_not_removed(clusters: Clusters) -> None:
    _start(clusters.create())
    with pytest.raises(ClusterStateError, match="still running: controller-1, broker-1;"):
        remove(clusters.folder)


@pytest.mark.parametrize("content", ["", '{"version": 99}', '{"version": 99, "processes": {"broker-1": {"pid": 1}}}'])
def test_a_running_cluster_with_unreadable_state_is_not_removed(clusters: Clusters, content: str) -> None:
    cluster = clusters.create()
    _start(cluster)
    state_path(clusters.folder).write_text(content, encoding="utf-8")
    pids = sorted(str(cluster.processes.pid(spec)) for spec in cluster.layout.nodes)
    with pytest.raises(ClusterStateError, match="is still running") as refused:
        remove(clusters.folder)
    assert all(pid in str(refused.value) for pid in pids)
    cluster.stop(timeout_s=10, on_progress=lambda _: None)
    state_path(clusters.folder).write_text(content, encoding="utf-8")
    assert remove(clusters.folder) == []


def test_processes_of_another_versions_state_count(clusters: Clusters) -> None:
    clusters.create()
    process = {"pid": os.getpid(), "start_time": process_start_time(os.getpid())}
    state_path(clusters.folder).write_text(json.dumps({"version": 99, "processes": {"x": process}}), encoding="utf-8")
    with pytest.raises(ClusterStateError, match=f"kill {os.getpid()}`"):
        remove(clusters.folder)


@pytest.mark.parametrize("is_readable", [True, False])
def test_removal_keeps_other_files(clusters: Clusters, is_readable: bool) -> None:
    (clusters.folder / "broker-7").mkdir(parents=True)
    (clusters.folder / "broker-7" / "thesis.txt").write_text("mine", encoding="utf-8")
    (clusters.folder / "node-1.txt").write_text("mine", encoding="utf-8")
    cluster = clusters.create()
    _start(cluster)
    cluster.stop(timeout_s=10, on_progress=lambda _: None)
    if not is_readable:
        state_path(clusters.folder).write_text("", encoding="utf-8")
    assert remove(clusters.folder) == ["broker-7", "node-1.txt"]
    assert sorted(path.name for path in clusters.folder.rglob("*")) == ["broker-7", "node-1.txt", "thesis.txt"]


def test_a_port_for_metrics_that_is_asked_for_and_in_use_is_an_error(tmp_path: Path) -> None:
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        with pytest.raises(PortInUseError, match=str(port)):
            ClusterPlan(first_http_port=port).lay_out(tmp_path)


def test_a_folder_without_a_cluster(clusters: Clusters) -> None:
    for action in (StandingCluster.load, remove, lambda folder: lock(folder).__enter__()):
        with pytest.raises(ClusterStateError, match="klamm up"):
            action(clusters.folder)
    assert not clusters.folder.exists()


def test_one_command_at_a_time(clusters: Clusters) -> None:
    clusters.create()
    with lock(clusters.folder), pytest.raises(ClusterStateError, match="another klamm command"), lock(clusters.folder):
        pass
    with lock(clusters.folder):
        pass


def test_running_controller_is_not_readmitted(clusters: Clusters) -> None:
    cluster = clusters.create()
    _start(cluster)
    with pytest.raises(NodeStateError, match="is running"):
        cluster.readmit(cluster.layout.controllers[0], set_aside=False)


def test_a_node_does_not_start_among_somebodys_files(clusters: Clusters) -> None:
    mine = clusters.folder / "broker-1" / "thesis.txt"
    mine.parent.mkdir(parents=True)
    mine.write_text("mine", encoding="utf-8")
    cluster = clusters.create()
    with pytest.raises(ClusterStateError, match=r"broker-1 has files that are not of this cluster; move it away"):
        _start(cluster)
    assert set(cluster.states().values()) == {ProcessState.DOWN}
    assert remove(clusters.folder) == ["broker-1"]
    assert [path.name for path in mine.parent.iterdir()] == ["thesis.txt"]


def test_a_cluster_json_of_another_program_stays(tmp_path: Path) -> None:
    for name in ("cluster.json", "lock", "broker-1/compose.yaml"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text('{"name": "mine"}', encoding="utf-8")
    before = folder_state(tmp_path)
    with lock(tmp_path), pytest.raises(ClusterStateError, match=r"is not a file of Klamm.*nothing was deleted"):
        remove(tmp_path)
    assert folder_state(tmp_path) == before


def test_no_cluster_is_made_in_the_data_folder_of_a_broker(tmp_path: Path) -> None:
    (tmp_path / "meta.properties").write_text("#\n", encoding="utf-8")
    before = folder_state(tmp_path)
    for folder in (tmp_path, tmp_path / ".klamm"):
        with pytest.raises(ClusterStateError, match="is the data folder of a broker of Apache Kafka or Klamm"):
            LocalCluster(data_folder=folder)
    assert folder_state(tmp_path) == before


@pytest.mark.hole("43-shared-folder")
@pytest.mark.parametrize("change", ["others may write", "another owner"])
def test_a_folder_that_others_can_change_is_refused(
    clusters: Clusters, change: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    clusters.create()
    if change == "others may write":
        clusters.folder.chmod(0o1777)
    else:
        monkeypatch.setattr(os, "geteuid", lambda: clusters.folder.stat().st_uid + 1)
    before = folder_state(clusters.folder)
    for use in (clusters.create, clusters.load, lock(clusters.folder).__enter__):
        with pytest.raises(ClusterStateError, match="belongs to another user, or others may write"):
            use()
    with pytest.raises(ClusterStateError, match="belongs to another user, or others may write"):
        LocalCluster(data_folder=clusters.folder)
    assert folder_state(clusters.folder) == before


@pytest.mark.hole("43-foreign-settings")
def test_settings_that_came_with_a_project_are_shown_and_not_used(clusters: Clusters, tmp_path: Path) -> None:
    clusters.create()
    state = json.loads(state_path(clusters.folder).read_text()) | {"broker_config": {"broker.rack": "${file:/a:b}"}}
    state_path(clusters.folder).write_text(json.dumps(state))
    assert clusters.load().layout.broker_config, "the user's own change"
    clone = Path(shutil.copytree(clusters.folder, tmp_path / "clone"))
    with pytest.raises(ClusterStateError, match=r"broker\.rack=\$\{file:/a:b\}") as refused:
        StandingCluster.load(clone)
    (advised,) = re.findall(r'"folder_id": "[^"]+"', str(refused.value))
    state_path(clone).write_text(json.dumps(state | json.loads(f"{{{advised}}}")))
    assert StandingCluster.load(clone).layout.broker_config


def test_defaults_for_all_brokers_that_came_with_a_project_are_not_used(clusters: Clusters, tmp_path: Path) -> None:
    clusters.create()
    state = json.loads(state_path(clusters.folder).read_text()) | {"cluster_config": {"min.insync.replicas": "1"}}
    state_path(clusters.folder).write_text(json.dumps(state))
    with pytest.raises(ClusterStateError, match=r"min\.insync\.replicas=1"):
        StandingCluster.load(Path(shutil.copytree(clusters.folder, tmp_path / "clone")))


@pytest.mark.hole("43-foreign-links")
@pytest.mark.parametrize("name", ["control.log", "cluster.json.new", "broker-1", "broker-1/log.txt"])
def test_links_that_came_with_a_project_are_not_followed(clusters: Clusters, tmp_path: Path, name: str) -> None:
    clusters.create()
    clone = Path(shutil.copytree(clusters.folder, tmp_path / "clone"))
    (clone / name).parent.mkdir(exist_ok=True)
    (clone / name).symlink_to(tmp_path / "private")
    (clone / "lock").symlink_to(tmp_path / "private")
    with pytest.raises(ClusterStateError, match=f"{name} is a link"):
        StandingCluster.load(clone)
    state_path(clone).unlink()
    with pytest.raises(ClusterStateError, match=f"{name} is a link"):
        StandingCluster.create(clone, ClusterPlan())
    with pytest.raises(OSError, match="symbolic link"), lock(clone):
        pass
    assert not (tmp_path / "private").exists()
