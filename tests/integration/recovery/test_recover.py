"""`klamm recover` with real processes and real folders (rule 43)."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from harness.waiting import WAIT_S
from klamm.client import Admin, NewTopic, Producer
from klamm.deploy.local import LocalCluster


def _recover(*arguments: object, answer: str = "") -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", "from klamm.cli.app import main; main()", "recover", *map(str, arguments)]
    return subprocess.run(command, input=answer, capture_output=True, text=True, check=False)


def _create_and_write(cluster: LocalCluster, topic: str) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(topic, 1, 1)])
    assert _write(cluster, topic) == 0


def _write(cluster: LocalCluster, topic: str) -> int:
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        return producer.send(topic, b"record").get(timeout=WAIT_S).offset


@pytest.mark.rules("43")
def test_an_old_copy_is_named_by_the_status_and_recovered_with_a_report(tmp_path: Path) -> None:
    with LocalCluster(brokers=1, controllers=1) as cluster:
        controller, broker = cluster.layout.nodes
        shutil.copytree(controller.data_folder, tmp_path / "copy")
        _create_and_write(cluster, "orders")
        cluster.kill(controller.name)
        shutil.rmtree(controller.data_folder)
        shutil.copytree(tmp_path / "copy", controller.data_folder)
        cluster.start_node(controller.name)
        cluster.wait_until(lambda: any("klamm recover" in problem for problem in cluster.describe().problems))

        assert _recover("--config", broker.config_path, "--save-report", tmp_path / "report").returncode == 0
        refused = _recover("--folder", cluster.data_folder, "--yes")
        assert refused.returncode == 1 and "these controllers are running: 1" in refused.stderr
        cluster.kill(controller.name)
        done = _recover("--config", controller.config_path, "--report", tmp_path / "report", answer="y\n")
        assert done.returncode == 0 and "topics: 1, partitions: 1" in done.stdout, done.stderr
        assert list(controller.data_folder.glob("set-aside-*/metadata.journal"))

        cluster.start_node(controller.name)
        cluster.wait_until(lambda: cluster.describe().healthy and cluster.partition("orders").leader_epoch > 1)  # type: ignore[union-attr]
        assert _write(cluster, "orders") == 1
