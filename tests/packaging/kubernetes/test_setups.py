"""Other ways to run Klamm in Kubernetes: with own certificates, a bucket, clients outside, or without Helm."""

import re
import ssl
import time

import pytest
from harness.samples import sample
from kubernetes.namespace import CHART, NODES, ON_ONE_MACHINE, TEST_VALUES, Namespace, eventually

pytestmark = pytest.mark.timeout(1200)

WRITE = "echo hello | klamm produce orders --create-topic"
READ = "klamm consume orders --from-beginning --max-messages 1"
RESTORE = "python -m klamm.deploy.image restore s3://klamm"

PRINT_SERVED_CERTIFICATE = """
import socket, ssl
context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
context.load_verify_locations("/etc/kafka/node/ca.pem")
context.load_cert_chain("/etc/kafka/node/node.pem")
context.set_alpn_protocols(["h2"])
connection = socket.create_connection(("127.0.0.1", 9392))
with context.wrap_socket(connection, server_hostname=f"{socket.gethostname()}.events-nodes") as tls:
    print(tls.getpeercert(binary_form=True).hex())
"""

RENEW = """
mkdir renewed
cp certs/ca.pem renewed/
for node in 0 1 2; do klamm certs node $node events-$node.events-nodes --out renewed/events-$node.pem; done
kubectl create secret generic events-certificates --from-file renewed --dry-run=client --output yaml |
  kubectl replace --filename -
"""

LOG_IN_FROM_OUTSIDE = """
kafka-configs --bootstrap-server events:9092 --alter --user ann --add-config 'SCRAM-SHA-512=[password=a-long-secret]'
cat > /dev/shm/client <<END
security.protocol=SASL_SSL
sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=ann password="a-long-secret";
ssl.truststore.location=/etc/kafka/node/ca.pem
END
cub kafka-ready -b events-2-external:9094 -c /dev/shm/client 3 60
! kafka-topics --bootstrap-server events-2-external:9094 --list
"""

KUSTOMIZATION_FOR_ONE_MACHINE = """
resources: [deploy/kubernetes/cluster]
patches:
  - target: {kind: StatefulSet}
    patch: |
      - {op: remove, path: /spec/template/spec/affinity}
      - {op: replace, path: /spec/template/spec/initContainers/0/resources/requests/cpu, value: 100m}
      - {op: replace, path: /spec/template/spec/containers/0/resources/requests/cpu, value: 100m}
"""


def check_that_nodes_have_only_their_own_keys(namespace: Namespace) -> None:
    for pod in namespace.pods():
        assert "can pose as a node" not in namespace.log(pod)
        keys = namespace.run_in(pod, "grep -rl 'PRIVATE KEY' /etc/kafka /run /mnt; find /run -name token")
        assert keys == "/etc/kafka/node/node.pem\n"


def serves_the_renewed_certificate(namespace: Namespace, pod: str) -> bool:
    served = bytes.fromhex(namespace.run_in(pod, "python -", typed=PRINT_SERVED_CERTIFICATE))
    return ssl.DER_cert_to_PEM_cert(served) in (namespace.folder / "renewed" / f"{pod}.pem").read_text()


def wait_for_the_backup(namespace: Namespace) -> None:
    """Waits for a restore point that begins after this call."""
    start = time.monotonic()

    def has_a_new_restore_point() -> bool:
        namespace.run_in(
            "events-0", "date | klamm produce other --create-topic"
        )  # an idle cluster makes no restore points
        age_s = int(time.monotonic() - start)
        return "IS-NEW" in namespace.run_in(
            "events-0", f"if {RESTORE} --check --max-age {age_s}s; then echo IS-NEW; fi"
        )

    eventually(has_a_new_restore_point)


def test_own_certificates_are_renewed_and_lost_volumes_are_noticed(namespace: Namespace) -> None:
    namespace.run(sample("helm-own-certificates", ON_ONE_MACHINE))
    namespace.wait_until_healthy()
    namespace.run_in("events-0", WRITE)

    old_pods = namespace.pod_ids()
    namespace.run(RENEW)
    for pod in namespace.pods():
        eventually(lambda pod=pod: serves_the_renewed_certificate(namespace, pod))
    namespace.wait_until_healthy()
    assert namespace.pod_ids() == old_pods
    check_that_nodes_have_only_their_own_keys(namespace)

    namespace.lose_all_volumes()
    namespace.run(sample("kubectl-start-afresh"))
    namespace.wait_until_healthy()
    assert "orders" not in namespace.run_in("events-0", "klamm topics list")


def test_a_cluster_that_has_lost_all_volumes_is_restored_from_its_bucket(namespace: Namespace) -> None:
    namespace.run(sample("helm-bucket", ON_ONE_MACHINE))
    namespace.wait_until_healthy()
    namespace.run_in("events-0", WRITE)
    wait_for_the_backup(namespace)

    namespace.lose_all_volumes()
    output = namespace.run_in("events-0", f"{RESTORE} --broker 1 --broker 2")
    [join] = re.findall(r"--join=[\w-]+", output)
    for pod in ("events-1", "events-2"):
        namespace.run_in(pod, f"{RESTORE} {join}")
    namespace.run(f"kubectl delete pods {NODES}")
    namespace.wait_until_healthy()
    assert "hello" in namespace.run_in("events-1", READ)


def test_a_corrected_install_starts_and_asks_outsiders_for_a_password(namespace: Namespace) -> None:
    addresses = ",".join(f"events-{node}-external:9094" for node in range(3))
    external = f"--set 'external.type=LoadBalancer,external.addresses={{{addresses}}}'"
    values = "--set allowSharedMachines=false,security.open=true,allowInsecure=true"
    namespace.run(f"helm install events {CHART} {TEST_VALUES} {external} {values}")
    eventually(lambda: [pod["status"]["phase"] for pod in namespace.pods().values()].count("Running") == 1)

    namespace.upgrade("allowSharedMachines=true")
    namespace.wait_until_healthy()
    check_that_nodes_have_only_their_own_keys(namespace)
    namespace.run_in("events-0", LOG_IN_FROM_OUTSIDE)


def test_an_upgrade_stops_no_second_node_while_one_is_away(namespace: Namespace) -> None:
    namespace.run(f"helm install events {CHART} {TEST_VALUES} --set security.open=true")
    namespace.wait_until_healthy()
    namespace.run_in("events-1", WRITE)
    needed_pod = namespace.pods()["events-2"]["metadata"]["uid"]

    # This keeps the node away, as while its volume moves to another machine.
    namespace.run("kubectl set image pod/events-0 klamm=absent.invalid/klamm")
    eventually(lambda: "events-0" not in namespace.ready_pods())
    namespace.upgrade("podAnnotations.change=one")
    eventually(lambda: "deletionTimestamp" in namespace.pods()["events-2"]["metadata"])
    eventually(lambda: "stop_delayed" in namespace.log("events-2"))
    for _ in range(3):
        namespace.run_in("events-2", f"sleep 3; {WRITE}")
    assert needed_pod in namespace.pod_ids()

    namespace.run("kubectl delete pod events-0")
    namespace.wait_until_healthy()
    assert needed_pod not in namespace.pod_ids()


def test_the_kustomization_forms_a_cluster_that_can_grow(namespace: Namespace) -> None:
    (namespace.folder / "kustomization.yaml").write_text(KUSTOMIZATION_FOR_ONE_MACHINE)
    namespace.run(sample("kubectl-apply", {"deploy/kubernetes/cluster": "."}))
    namespace.wait_until_healthy(name="klamm")
    namespace.run_in("klamm-0", WRITE)

    namespace.run("kubectl scale statefulset/klamm --replicas 4")
    namespace.wait_until_healthy(nodes=4, name="klamm")
    assert "hello" in namespace.run_in("klamm-3", READ)
    check_that_nodes_have_only_their_own_keys(namespace)
