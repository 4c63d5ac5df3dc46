"""The chart with TLS, logins and ACLs, with the commands of the pages on Kubernetes."""

import base64

import pytest
from harness.samples import sample
from kubernetes.namespace import CHART, ON_ONE_MACHINE, TEST_VALUES, Namespace

pytestmark = pytest.mark.timeout(1200)

LOG_IN_AS_SHOP = """
cat > /dev/shm/shop-password
sed 's|=admin$|=shop|; s|/etc/kafka/admin/password|/dev/shm/shop-password|' $KLAMM_CLIENT_CONFIG > /dev/shm/shop
export KLAMM_CLIENT_CONFIG=/dev/shm/shop
"""

PRINT_REGISTRY_STATUS = """
import base64, http.client, pathlib, ssl, sys
context = ssl.create_default_context(cadata=sys.stdin.read())
password = pathlib.Path("/etc/kafka/admin/password").read_text().strip()
login = base64.b64encode(f"admin:{password}".encode()).decode()
for headers in ({}, {"Authorization": f"Basic {login}"}):
    connection = http.client.HTTPSConnection("events-registry", 8081, context=context, timeout=60)
    connection.request("GET", "/subjects", headers=headers)
    print(connection.getresponse().status)
"""
PRINT_METRICS_STATUS = """
import http.client, sys
for headers in ({}, {"Authorization": f"Bearer {sys.stdin.read().strip()}"}):
    connection = http.client.HTTPConnection("127.0.0.1", 9404, timeout=60)
    connection.request("GET", "/metrics", headers=headers)
    print(connection.getresponse().status)
"""


def test_a_secure_cluster_serves_only_users_with_permissions(namespace: Namespace) -> None:
    namespace.run(sample("helm-secure", ON_ONE_MACHINE))
    assert namespace.get("pod/events-test")["status"]["phase"] == "Succeeded"
    namespace.wait_until_healthy()
    assert "Open to the network" not in namespace.run_in("events-1", "klamm status")

    namespace.run_in("events-0", "klamm topics create orders")
    namespace.run(sample("helm-secure-user"))
    password = (namespace.folder / "shop-password").read_text()
    namespace.run_in("events-1", f"{LOG_IN_AS_SHOP} echo hello | klamm produce orders", typed=password)
    refusal = namespace.run_in(
        "events-1", f"{LOG_IN_AS_SHOP} klamm users set admin < /dev/shm/shop-password 2>&1 || true", typed=password
    )
    assert "User:shop needs" in refusal
    namespace.run_in("events-1", "! env -u KLAMM_CLIENT_CONFIG klamm topics list")
    assert "hello" in namespace.run_in("events-2", "klamm consume orders --from-beginning --max-messages 1")

    assert "allowInsecure=true" in namespace.upgrade("security.adminSecretName=", exit_code=1)

    token = base64.b64decode(namespace.get("secret/events-metrics")["data"]["token"]).decode()
    namespace.run(sample("helm-secure-registry"))  # this upgrade must keep the token
    namespace.run_in("events-0", "cat > /dev/shm/metrics.py", typed=PRINT_METRICS_STATUS)
    assert namespace.run_in("events-0", "python /dev/shm/metrics.py", typed=token).split() == ["401", "200"]
    assert base64.b64decode(namespace.get("secret/events-metrics")["data"]["token"]).decode() == token

    namespace.run_in("events-0", "wait-for-port --host events-registry --timeout 60 8081")
    namespace.run_in("events-0", "cat > /dev/shm/status.py", typed=PRINT_REGISTRY_STATUS)
    authority = (namespace.folder / "certs" / "ca.pem").read_text()
    assert namespace.run_in("events-0", "python /dev/shm/status.py", typed=authority).split() == ["401", "200"]


def test_a_running_cluster_becomes_secure(namespace: Namespace) -> None:
    namespace.run(f"helm install events {CHART} {TEST_VALUES} --set security.open=true")
    namespace.wait_until_healthy()
    namespace.run_in("events-0", "echo hello | klamm produce orders --create-topic")

    namespace.run(sample("helm-secure").partition("helm install")[0])
    namespace.run(sample("helm-secure-later"))
    namespace.wait_until_healthy()
    namespace.run("helm test events --logs")
    assert "hello" in namespace.run_in("events-1", "klamm consume orders --from-beginning --max-messages 1")
