"""The pods of the Kubernetes manifests and of the Helm chart form a cluster, and become ready."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import docker
import klamm
import pytest
import yaml
from containers.pods import Manifest, Pods
from harness.klamm_command import run_klamm
from harness.waiting import wait_for

DEPLOY = Path(klamm.__file__).parent / "deploy"
VALUES = """
settings:
  num.partitions: 3
  log.segment.bytes: 1073741824
certificates:
  secretName: events-certificates
external:
  type: NodePort
  addresses: [kafka.example.com:30094, kafka.example.com:30095, kafka.example.com:30096]
"""
WRITE_AND_READ = "echo hello | klamm produce orders && klamm consume orders --from-beginning --max-messages 1"


def check(client: docker.DockerClient, image: str, manifests: list[Manifest], folder: Path) -> None:
    """Starts the pods for the first time, and uses the cluster from a container beside them."""
    with Pods(client, image, manifests, folder).run() as pods:
        for name, container in pods.running.items():
            try:
                wait_for(lambda name=name: pods.passes(name, "readinessProbe"), timeout_s=60)
            except AssertionError:
                raise AssertionError(container.logs().decode()) from None
            assert pods.passes(name, "livenessProbe")
            assert pods.passes(name, "startupProbe")
        first = next(iter(pods.running))
        status = pods.running[first].exec_run("klamm status --wait").output.decode()
        assert status.count("running") == 2 * len(pods.running), status
        done = pods.running[first].exec_run(["sh", "-c", WRITE_AND_READ])
        assert b"hello" in done.output


def test_the_pods_of_the_manifests_form_a_cluster(
    docker_client: docker.DockerClient, image: str, tmp_path: Path
) -> None:
    manifests = list(yaml.safe_load_all((DEPLOY / "kubernetes" / "cluster" / "nodes.yaml").read_text()))
    assert manifests[0]["data"] == {"new": "false"}, "only the overlay for the first start says true"
    manifests[0]["data"] = {"new": "true"}
    check(docker_client, image, manifests, tmp_path)


def test_the_pods_of_the_helm_chart_form_a_cluster(
    docker_client: docker.DockerClient, image: str, tmp_path: Path
) -> None:
    if shutil.which("helm") is None:
        pytest.skip("there is no helm")
    secret = tmp_path / "events-certificates"
    secret.mkdir()
    run_klamm("certs", "ca", "events", folder=tmp_path)
    shutil.copy(tmp_path / "certs" / "ca.pem", secret)
    for node in range(3):
        run_klamm("certs", "node", str(node), f"events-{node}.events-nodes", folder=tmp_path)
        copy = shutil.copy(tmp_path / "certs" / f"node-{node}.pem", secret / f"events-{node}.pem")
        Path(copy).chmod(0o444)  # as the user of the container may read it in Kubernetes
    values = tmp_path / "values.yaml"
    values.write_text(VALUES)
    made = subprocess.run(
        ["helm", "template", "events", str(DEPLOY / "helm" / "klamm"), "--values", str(values)],
        capture_output=True,
        text=True,
        check=False,
    )
    assert made.returncode == 0, made.stderr
    manifests = [each for each in yaml.safe_load_all(made.stdout) if each]
    check(docker_client, image, manifests, tmp_path)
