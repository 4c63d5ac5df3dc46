"""One release of the chart, from install to reinstall, with the commands of the pages on Kubernetes.

A client writes all the time. After each step, it reads every acknowledged record again.
"""

import json
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from harness.samples import sample
from harness.waiting import WAIT_S
from kubernetes.load import TOPIC
from kubernetes.namespace import MIN_READY_S, ON_ONE_MACHINE, Namespace, eventually


@pytest.mark.timeout(2400)
def test_no_acknowledged_record_is_lost_or_repeated(namespace: Namespace) -> None:
    install(namespace)
    authority = namespace.run_in("events-1", "cat /etc/kafka/node/ca.pem")
    with load_in_a_pod(namespace) as check_records:
        print(f"install: {check_records()}")
        for step in (upgrade, roll_back, evict, lose_a_volume, grow, shrink, reinstall, enlarge_the_volumes):
            start = time.monotonic()
            step(namespace)
            print(f"{step.__name__} ({time.monotonic() - start:.0f} s): {check_records()}")
            assert namespace.run_in("events-1", "cat /etc/kafka/node/ca.pem") == authority

    namespace.run(sample("helm-delete-everything"))
    left = namespace.run("kubectl get pods,pvc,secrets,configmaps,services,roles --output name")
    assert "events" not in left


def install(namespace: Namespace) -> None:
    namespace.run(sample("helm-install", ON_ONE_MACHINE))
    assert namespace.get("pod/events-test")["status"]["phase"] == "Succeeded"
    namespace.wait_until_healthy()


def upgrade(namespace: Namespace) -> None:
    """This step has the chart's own pace, so that its pause is the one that users get."""
    namespace.upgrade(f"minReadySeconds={MIN_READY_S}")
    old_pods = namespace.pod_ids()
    namespace.run(sample("helm-upgrade"))
    namespace.wait_until_healthy()
    assert namespace.pod_ids().isdisjoint(old_pods)
    for pod in namespace.pods():
        assert "tls_connection_failed" not in namespace.log(pod)


def roll_back(namespace: Namespace) -> None:
    old_pods = namespace.pod_ids()
    namespace.run("helm rollback events 1")
    namespace.wait_until_healthy()
    assert namespace.pod_ids().isdisjoint(old_pods)


def evict(namespace: Namespace) -> None:
    """Sends the requests of `kubectl drain`, which would also keep the pods of other tests off the machine."""

    def request_eviction(pod: str, exit_code: int) -> str:
        eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}})
        path = f"/api/v1/namespaces/{namespace.name}/pods/{pod}/eviction"
        return namespace.run(f"kubectl create --raw {path} --filename -", typed=eviction, exit_code=exit_code)

    old_pods = namespace.pod_ids()
    eventually(lambda: namespace.get("pdb/events")["status"]["disruptionsAllowed"] == 1)
    request_eviction("events-2", exit_code=0)
    assert "disruption budget" in request_eviction("events-1", exit_code=1)
    namespace.wait_until_healthy()
    assert len(namespace.pod_ids() - old_pods) == 1


def lose_a_volume(namespace: Namespace) -> None:
    namespace.run("kubectl delete pvc data-events-1 --wait=false")
    namespace.run("kubectl delete pod events-1")
    eventually(lambda: "readmit" in namespace.log("events-1"))
    eventually(lambda: "readmit" in namespace.run_in("events-0", "klamm status || true"))
    assert "events-1" not in namespace.ready_pods()
    namespace.run(sample("kubectl-readmit"))
    namespace.wait_until_healthy()


def grow(namespace: Namespace) -> None:
    old_pods = namespace.pod_ids()
    namespace.run(sample("helm-grow"))
    namespace.wait_until_healthy(nodes=5)
    assert namespace.pod_ids() > old_pods
    assert brokers_with_replicas(namespace) == {0, 1, 2, 3, 4}


def shrink(namespace: Namespace) -> None:
    assert "klamm broker drain" in namespace.upgrade("nodes=3", exit_code=1)
    output = namespace.run(sample("helm-shrink"))
    assert len(namespace.get("pvc")["items"]) == 3, output
    namespace.wait_until_healthy()
    assert brokers_with_replicas(namespace) == {0, 1, 2}


def reinstall(namespace: Namespace) -> None:
    namespace.run("helm uninstall events")
    # This is less than the limit of the preStop hook, so it fails if the nodes wait for each other.
    namespace.run(f"kubectl wait --for delete pod/events-0 pod/events-1 pod/events-2 --timeout {WAIT_S}s")
    install(namespace)


def enlarge_the_volumes(namespace: Namespace) -> None:
    old_pods = namespace.pod_ids()
    assert "--cascade=orphan" in namespace.upgrade("storage.size=40Gi", exit_code=1)
    namespace.run(sample("helm-larger-volumes"))
    namespace.wait_until_healthy()
    assert namespace.pod_ids() == old_pods
    claims = namespace.get("pvc")["items"] + namespace.get("statefulset/events")["spec"]["volumeClaimTemplates"]
    assert {claim["spec"]["resources"]["requests"]["storage"] for claim in claims} == {"40Gi"}


def brokers_with_replicas(namespace: Namespace) -> set[int]:
    [topic] = json.loads(namespace.run_in("events-0", f"klamm topics describe {TOPIC} --json"))
    return {broker for partition in topic["partitions"] for broker in partition["replicas"]}


@contextmanager
def load_in_a_pod(namespace: Namespace) -> Iterator[Callable[[], str]]:
    """Runs load.py where it has the same DNS as any application. Yields a function that returns its next check."""
    # `sleep` ignores SIGTERM as the first process. Without a request, the pod would get almost no processor time.
    container = {"name": "load", "resources": {"requests": {"cpu": "100m"}}}
    overrides = json.dumps({"spec": {"terminationGracePeriodSeconds": 1, "containers": [container]}})
    options = f"--image klamm --image-pull-policy Never --override-type strategic --overrides '{overrides}'"
    namespace.run(f"kubectl run load {options} -- sleep infinity")
    namespace.run(f"kubectl wait --for condition=Ready pod/load --timeout {WAIT_S}s")

    program = Path(__file__).with_name("load.py").read_text()
    command = ["kubectl", "exec", "--stdin", "load", "--", "python", "-c", program, "events:9192"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as load:

        def check_records() -> str:
            print("check", file=load.stdin, flush=True)
            result = load.stdout.readline()
            assert result, "the load has failed; its standard error says why"
            return result.strip()

        try:
            yield check_records
        finally:
            load.kill()
