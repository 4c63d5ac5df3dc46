"""`num.workers` in the files of brokers and of combined nodes, and what /readyz makes of missing workers."""

import time
from pathlib import Path

import pytest
from harness.klamm_command import run_klamm
from harness.metadata_cluster import cluster_of
from klamm.broker.settings.config import BrokerConfig
from klamm.broker.workers.readiness import why_workers_are_missing
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.errors import ClusterStateError
from klamm.deploy.node.config import CombinedConfig
from klamm.proto.errors import KafkaConfigurationError
from klamm.proto.identifiers import BrokerId
from klamm.transport.tls.authority import CertificateAuthority

SETTINGS = {
    "node.id": "2",
    "log.dirs": "/data",
    "controller.quorum.bootstrap.servers": "127.0.0.1:9292",
    "listeners": "GRPC://127.0.0.1:9192,KAFKA://0.0.0.0:9092",
    "advertised.listeners": "KAFKA://kafka.example:19092",
    "num.workers": "3",
}


def test_a_worker_has_an_id_a_folder_and_ports_of_its_own_and_shares_all_else() -> None:
    config = BrokerConfig.from_properties(SETTINGS | {"broker.rack": "a", "log.retention.ms": "5"})
    assert config.worker_ids == (1002, 2002)
    worker = config.of_worker(BrokerId(2002))
    assert (worker.node_id, worker.worker_of, worker.worker_ids) == (2002, 2, ())
    assert worker.log_dirs == (Path("/data/worker.2"),)
    assert worker.ports == {"GRPC": 9194, "KAFKA": 9094, "http.listener": 9406}
    assert worker.kafka is not None and str(worker.kafka.listeners[0].advertised) == "kafka.example:19094"
    assert (worker.rack, worker.topic_defaults) == ("a", {"log.retention.ms": "5"})
    assert not worker.monitoring.must_listen  # like the broker's, it is only a default


def test_ports_that_the_system_chooses_stay_so() -> None:
    chosen = {"listeners": "GRPC://127.0.0.1:0,KAFKA://127.0.0.1:0", "http.listener": "none"}
    config = BrokerConfig.from_properties(SETTINGS | chosen)
    assert config.of_worker(BrokerId(1002)).ports == {"GRPC": 0, "KAFKA": 0}


@pytest.mark.parametrize(
    ("changed", "message"),
    [
        ({"num.workers": "101"}, "num.workers"),
        ({"node.id": "1000"}, "node.id must be below 1000"),
        ({"http.listener": "127.0.0.1:9094"}, "KAFKA needs the ports 9092 to 9094, but http.listener has 9094"),
        ({"http.listener": "127.0.0.1:65534"}, "there are none above 65535"),
        ({"advertised.listeners": "KAFKA://kafka.example:65535"}, "there are none above 65535"),
        ({"advertised.listeners": "KAFKA://h:30000,GRPC://h:30001"}, "but the advertised GRPC has 30001"),
    ],
)
def test_settings_without_ids_or_ports_for_workers_are_refused(changed: dict[str, str], message: str) -> None:
    with pytest.raises(KafkaConfigurationError, match=message):
        BrokerConfig.from_properties(SETTINGS | changed)


def test_the_port_of_a_controller_in_the_same_process_is_not_among_those_of_workers() -> None:
    combined = {
        **{name: SETTINGS[name] for name in ("node.id", "log.dirs", "num.workers")},
        "metadata.log.dir": "/data/metadata",
        "controller.quorum.voters": "2@127.0.0.1:9093",
        "listeners": "GRPC://127.0.0.1:9192,KAFKA://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093",
    }
    with pytest.raises(KafkaConfigurationError, match="KAFKA needs the ports 9092 to 9094, but CONTROLLER has 9093"):
        CombinedConfig.from_properties(combined)
    assert CombinedConfig.from_properties(combined | {"num.workers": "1"}).broker.worker_ids == ()


@pytest.mark.job("slow")
def test_the_certificate_of_a_node_must_name_its_workers(tmp_path: Path) -> None:
    authority = CertificateAuthority.create("CA", time.time(), uris=["klamm://orders"])
    (tmp_path / "ca-key.pem").write_bytes(authority.key_store)
    (tmp_path / "ca.pem").write_bytes(authority.certificate)
    made = run_klamm("certs", "node", "2", "127.0.0.1", "--workers", "2", "--folder", str(tmp_path))
    assert made.returncode == 0, made.stderr
    secured = SETTINGS | {
        "listeners": "GRPC://127.0.0.1:9192,KAFKA://127.0.0.1:9092,NODES://127.0.0.1:9392",
        "listener.name.nodes.ssl.keystore.location": str(tmp_path / "node-2.pem"),
        "listener.name.nodes.ssl.truststore.location": str(tmp_path / "ca.pem"),
    }
    with pytest.raises(KafkaConfigurationError, match=r"lacks klamm://orders/broker/2002.* node 2 HOST --workers 3"):
        BrokerConfig.from_properties(secured)
    worker = BrokerConfig.from_properties(secured | {"num.workers": "2"}).of_worker(BrokerId(1002))
    assert (worker.network.cluster, worker.ports["NODES"]) == ("orders", 9393)


def test_a_broker_is_not_ready_without_a_worker_that_has_replicas() -> None:
    cluster, own, worker = cluster_of(1, 2), BrokerId(1), BrokerId(1001)
    cluster.register(worker, worker_of=own)
    assert why_workers_are_missing(cluster.image, own, [worker]) == "the controllers have fenced the worker 1001"
    assert why_workers_are_missing(cluster.image, own, []) is None
    cluster.unfence(worker)
    cluster.create_topic("t", assignments=[[worker, 2]])
    assert why_workers_are_missing(cluster.image, own, [worker]) is None
    assert "klamm broker drain 1001" in (why_workers_are_missing(cluster.image, own, []) or "")
    assert why_workers_are_missing(cluster.image, BrokerId(2), []) is None


def test_a_cluster_on_one_machine_has_more_brokers_instead() -> None:
    with pytest.raises(ClusterStateError, match="start more brokers instead"):
        LocalCluster(broker_config={"num.workers": "2"})
