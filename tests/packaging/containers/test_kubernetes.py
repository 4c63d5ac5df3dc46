"""The pods of the Kubernetes manifests and of the Helm chart form a cluster, and become ready."""

from __future__ import annotations

import shutil
from pathlib import Path

import docker
from containers.pods import Pods
from harness.klamm_command import run_klamm
from harness.manifests import chart_manifests, config_map, plain_manifests
from harness.waiting import wait_for

WRITE_AND_READ = "echo hello | klamm produce orders --create-topic && klamm consume orders --from-beginning -n 1"
FROM_OUTSIDE = """
kafka-configs --bootstrap-server events-0:9092 --alter --user ann --add-config 'SCRAM-SHA-512=[password=a-long-secret]'
cat > /dev/shm/client <<END
security.protocol=SASL_SSL
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=ann password="a-long-secret";
ssl.truststore.location=/etc/kafka/node/ca.pem
END
cub kafka-ready -b events-3:9094 -c /dev/shm/client 4 60 && ! kafka-topics --bootstrap-server events-3:9094 --list
"""


def check(pods: Pods, *, controllers: int) -> None:
    """Waits until the pods are ready, and uses the cluster from one of them."""
    for name, container in pods.running.items():
        try:
            wait_for(lambda name=name: pods.passes(name, "readinessProbe"))
        except AssertionError:
            raise AssertionError(container.logs().decode()) from None
        assert pods.passes(name, "livenessProbe")
        assert pods.passes(name, "startupProbe")
        assert b"can pose as a node" not in container.logs()
        keys = container.exec_run("grep -rl 'PRIVATE KEY' /etc/kafka /run /mnt").output
        assert keys == b"/etc/kafka/node/node.pem\n"
    first = next(iter(pods.running.values()))
    status = first.exec_run("klamm status --wait").output.decode()
    assert status.count("running") == len(pods.running) + controllers, status
    assert b"hello" in first.exec_run(["sh", "-c", WRITE_AND_READ]).output


def test_the_pods_of_the_manifests_form_a_cluster_that_can_grow(
    docker_client: docker.DockerClient, image: str, tmp_path: Path
) -> None:
    manifests = plain_manifests()
    quorum = config_map(manifests, "klamm-quorum")
    assert quorum == {"new": "false"}, "only the overlay for the first start says true"
    quorum["new"] = "true"
    with Pods(docker_client, image, manifests, tmp_path).run() as pods:
        check(pods, controllers=3)
        quorum["new"] = "false"
        pods.add()
        check(pods, controllers=3)


def test_the_pods_of_the_helm_chart_form_a_cluster_that_asks_outsiders_for_a_password(
    docker_client: docker.DockerClient, image: str, tmp_path: Path
) -> None:
    manifests = chart_manifests(
        firstStart=True,
        nodes=4,
        settings={"num.partitions": 3, "log.segment.bytes": 1073741824},
        external={"type": "LoadBalancer", "addresses": [f"events-{node}:9094" for node in range(4)]},
    )
    with Pods(docker_client, image, manifests, tmp_path).run() as pods:
        check(pods, controllers=3)
        done = pods.running["events-0"].exec_run(["sh", "-ec", FROM_OUTSIDE])
        assert done.exit_code == 0, done.output.decode()


def test_a_pod_of_the_helm_chart_gets_its_own_key_of_a_secret(
    docker_client: docker.DockerClient, image: str, tmp_path: Path
) -> None:
    manifests = chart_manifests(nodes=1, certificates={"secretName": "events-certificates"})
    secret = tmp_path / "events-certificates"
    secret.mkdir()
    run_klamm("certs", "ca", "events", folder=tmp_path)
    shutil.copy(tmp_path / "certs" / "ca.pem", secret)
    for node in range(2):
        run_klamm("certs", "node", str(node), f"events-{node}.events-nodes", folder=tmp_path)
        copy = shutil.copy(tmp_path / "certs" / f"node-{node}.pem", secret / f"events-{node}.pem")
        Path(copy).chmod(0o444)  # as the user of the container may read it in Kubernetes
    with Pods(docker_client, image, manifests, tmp_path).run() as pods:
        check(pods, controllers=1)
