"""The schema registry of a LocalCluster and of `klamm up`."""

import contextlib
from pathlib import Path

import pytest
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, SchemaRegistryError
from harness.klamm_command import run_klamm
from harness.samples import sample
from harness.waiting import wait_for
from klamm.client import Admin
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.ports import PortReservation
from klamm.deploy.machine.standing_cluster import StandingCluster
from klamm.schemas.registry_client import RegistryClient, RegistryError, RegistrySettings


def test_a_secure_cluster_has_instances_with_logins_and_permissions_that_keep_their_schemas(tmp_path: Path) -> None:
    with LocalCluster(1, 1, combined=True, secure=True, registry=2, data_folder=tmp_path / "cluster") as cluster:
        assert [url.partition(":")[0] for url in cluster.registry_urls] == ["https", "https"]
        settings = cluster.client_settings("schema-registry")
        without_login = RegistrySettings(url=settings["url"], ca_file=settings["ssl.ca.location"])
        assert RegistryClient(without_login).health().problems == {}
        with SchemaRegistryClient(settings) as registry:
            with pytest.raises(SchemaRegistryError) as refusal:
                registry.register_schema("orders-value", Schema('"int"'))
            assert refusal.value.http_status_code == 403
            cluster.allow("app", "write", "read", topic="orders")
            schema_id = registry.register_schema("orders-value", Schema('"int"'))

        cluster.stop()
        assert cluster.pid_of("registry-1") is None
        cluster.start()
        cluster.kill("registry-1")

        with SchemaRegistryClient({**settings, "url": cluster.registry_urls[1]}) as second:
            assert second.get_schema(schema_id).schema_str == '"int"'
        with Admin(**cluster.client_settings("klamm", "admin")) as admin:
            admin.delete_topics(["_schemas"])
        wait_for(lambda: any(f"{cluster.registry_urls[1]} has failed" in each for each in cluster.describe().problems))
    assert cluster.pid_of("registry-2") is None


def test_klamm_up_adds_a_registry_and_brings_it_back(tmp_path: Path) -> None:
    def klamm(command: str, exit_code: int = 0) -> str:
        done = run_klamm(*command.split()[1:], folder=tmp_path, is_known=True)
        assert done.returncode == exit_code, done.stdout + done.stderr
        return done.stdout + done.stderr

    with contextlib.ExitStack() as stack:
        names = ("kafka", "broker", "controller", "http", "registry")
        ports = {name: stack.enter_context(contextlib.closing(PortReservation())).port for name in names}
        url = f"http://127.0.0.1:{ports['registry']}"
        options = " ".join(f"--{name}-port {ports[name]}" for name in names[:-1])
        stack.callback(klamm, "klamm clean --yes")
        stack.callback(klamm, "klamm down")
        klamm(f"klamm up --testing --combined --brokers 1 --controllers 1 {options}")
        assert url in klamm(f"klamm up --registry --registry-port {ports['registry']}")

        add_fault, show_requests = sample("kit-schemas-command").splitlines()
        klamm(add_fault)
        with pytest.raises(RegistryError) as failure:
            RegistryClient(RegistrySettings(url=url)).get("/schemas/ids/1")
        assert failure.value.status == 503 and "-> 503" in klamm(show_requests)

        cluster = StandingCluster.load(tmp_path / ".klamm")
        assert "The cluster is healthy" in klamm("klamm status")
        klamm("klamm topics delete _schemas --yes")
        wait_for(lambda: RegistryClient(RegistrySettings(url=url)).health().problems)
        assert f"the registry at {url} has failed: It is not ready" in klamm("klamm status", exit_code=1)
        cluster.processes.kill(cluster.layout.node("registry-1"))
        assert "registry-1 is down" in klamm("klamm status", exit_code=1)
        assert f"Started the schema registry at {url}" in klamm("klamm up")
        status = StandingCluster.load(tmp_path / ".klamm").status().to_json()
        assert status["healthy"] and [each["address"] for each in status["registries"]] == [url]
    assert not (tmp_path / ".klamm").exists()
