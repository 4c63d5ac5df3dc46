"""Combined mode with real nodes: three processes form a whole cluster."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from harness.waiting import WAIT_MS, WAIT_S
from klamm.client import Admin, Consumer, NewTopic, Producer, TopicPartition
from klamm.deploy.local import LocalCluster

TOPIC = "events"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    with LocalCluster(combined=True, data_folder=tmp_path_factory.mktemp("combined")) as started:
        with Admin(bootstrap_servers=started.bootstrap_servers) as admin:
            admin.create_topics([NewTopic(TOPIC, 1, 3)])
        yield started


def _produce(cluster: LocalCluster, value: bytes) -> int:
    with Producer(bootstrap_servers=cluster.bootstrap_servers, acks="all") as producer:
        return producer.send(TOPIC, value).get(timeout=WAIT_S).offset


def _values(cluster: LocalCluster, last: int) -> list[bytes | None]:
    with Consumer(bootstrap_servers=cluster.bootstrap_servers, consumer_timeout_ms=WAIT_MS) as consumer:
        consumer.assign([TopicPartition(TOPIC, 0)])
        consumer.seek_to_beginning()
        values = []
        for record in consumer:
            values.append(record.value)
            if record.offset >= last:
                break
        return values


def test_a_broker_and_a_controller_are_one_process(cluster: LocalCluster) -> None:
    pids = [cluster.pid_of(name) for name in ("broker-1", "broker-2", "broker-3")]
    assert len(set(pids)) == 3
    assert [cluster.pid_of(f"controller-{number}") for number in (1, 2, 3)] == pids


def test_a_node_in_maintenance_does_not_have_the_active_controller(cluster: LocalCluster) -> None:
    active = cluster.wait_until(cluster.active_controller, what="an active controller")
    broker = int(active.removeprefix("controller-"))
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.set_broker_maintenance(broker, True)
        cluster.wait_until(lambda: cluster.active_controller() not in (None, active), what="another active controller")
        admin.set_broker_maintenance(broker, False)


@pytest.mark.job("main-paths")
def test_the_node_that_leads_everything_is_killed_and_comes_back(cluster: LocalCluster) -> None:
    first = _produce(cluster, b"before")
    leader = cluster.wait_until(lambda: cluster.leader_of(TOPIC), what="a leader")
    active = cluster.wait_until(cluster.active_controller, what="an active controller")
    for node in dict.fromkeys((f"broker-{leader}", active.replace("controller", "broker"))):
        cluster.kill(node)
        assert cluster.pid_of(node.replace("broker", "controller")) is None
        last = _produce(cluster, node.encode())
        cluster.start_node(node)
        cluster.wait_until(lambda: cluster.describe().healthy, what="a healthy cluster")
    assert _values(cluster, last)[first] == b"before"


def test_all_stop_in_order_and_start_with_everything(cluster: LocalCluster) -> None:
    last = _produce(cluster, b"kept")
    cluster.stop()
    folders = [spec.data_folder for spec in cluster.layout.brokers]
    assert all((folder / ".kafka_cleanshutdown").exists() for folder in folders)
    assert not any("controlled_shutdown_timed_out" in _log(spec.log_path) for spec in cluster.layout.brokers)
    cluster.start()
    assert _values(cluster, last)[last] == b"kept"


def _log(path: Path) -> str:
    return path.read_text(encoding="utf-8")
