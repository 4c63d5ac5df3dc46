"""Clients without an address that are older than the test, and have found another cluster in the environment."""

import pytest
from harness.free_ports import free_range
from klamm.client import Admin, Consumer, KafkaError, Producer, ShareConsumer
from klamm.client.network.fixture_guard import WrongClusterError, only_cluster
from klamm.deploy.local import LocalCluster
from klamm.schemas import Registry
from pydantic import BaseModel

pytest_plugins = ["pytester"]

TESTS = """
import pytest
from klamm.client import Admin, KafkaConfigurationError, Producer

producer = Producer()
admin = Admin()


@pytest.fixture(scope="module")
def prepared(klamm_session):
    with pytest.raises(KafkaConfigurationError, match="klamm_env"):
        admin.list_topics()


def test_with_the_fixture(klamm):
    with pytest.raises(KafkaConfigurationError, match="klamm_env"):
        producer.send("early", b"x")
    with Producer() as own:
        own.send("early", b"own")
    assert [record.text for record in klamm.topic("early").records()] == ["own"]


def test_without_the_fixture():
    assert "early" not in admin.list_topics()


def test_with_the_fixture_of_the_session(prepared):
    with pytest.raises(KafkaConfigurationError, match="klamm_env"):
        producer.send("early", b"x")
"""
OF_THE_TEST = "fixture.invalid:1"


@pytest.fixture(scope="module")
def cluster():
    with LocalCluster(1, 1, combined=True, spare=False) as started:
        yield started


@pytest.fixture
def real(cluster, monkeypatch):
    monkeypatch.setenv("KLAMM_BOOTSTRAP_SERVERS", cluster.bootstrap_servers)
    monkeypatch.setattr("klamm.client.environment._servers_of_kits", set())  # an earlier kit may have had this port
    return cluster


def test_clients_from_the_import_fail_with_advice(real, pytester):
    pytester.makepyfile(TESTS)
    pytester.runpytest_subprocess("--klamm-brokers=1").assert_outcomes(passed=3)


def test_a_client_with_an_address_is_left_alone(real):
    with only_cluster(OF_THE_TEST), Producer(bootstrap_servers=real.bootstrap_servers) as producer:
        assert producer.send("named", b"x").get().offset == 0


@pytest.mark.parametrize("acks", [0, "all"])
def test_a_connected_producer_writes_nothing_of_a_test_even_after_it(real, acks):
    topic = f"acks-{acks}"
    with Producer(acks=acks, linger_ms=100_000) as producer:
        producer.send(topic, b"before")
        producer.flush()
        with only_cluster(OF_THE_TEST):
            during = producer.send(topic, b"during")
            with pytest.raises(WrongClusterError):
                producer.flush()
            lingering = producer.send(topic, b"lingering")
        with pytest.raises(WrongClusterError):
            producer.flush()
        for future in (during, lingering):
            with pytest.raises(WrongClusterError):
                future.get()
    with Consumer(bootstrap_servers=real.bootstrap_servers) as consumer:
        assert list(consumer.end_offsets([(topic, 0)]).values()) == [1]


def test_a_connected_consumer_fetches_nothing_more(real):
    with Producer(bootstrap_servers=real.bootstrap_servers) as producer:
        producer.send("read", b"before").get()
        with Consumer("read", auto_offset_reset="earliest", fetch_max_wait_ms=10) as consumer:
            assert next(consumer).value == b"before"
            with only_cluster(OF_THE_TEST), pytest.raises(WrongClusterError):
                next(consumer)


def test_a_connected_worker_settles_no_job(real):
    servers = real.bootstrap_servers
    with Admin(bootstrap_servers=servers) as admin, Producer(bootstrap_servers=servers) as producer:
        admin.ensure_queue("jobs", partitions=1, backoff_ms=0)
        producer.send("jobs", b"real").get()
    with ShareConsumer("jobs", group_id="jobs") as early:
        job = next(early)
        with only_cluster(OF_THE_TEST), pytest.raises(KafkaError):
            job.accept().get()
    with ShareConsumer("jobs", group_id="jobs", bootstrap_servers=servers) as worker, next(worker) as job:
        assert job.value == b"real"


def test_a_registry_without_a_url_registers_nothing(real, monkeypatch):
    class Payment(BaseModel):
        cents: int

    monkeypatch.setenv("KLAMM_REGISTRY_URL", f"http://127.0.0.1:{free_range(1)}")
    producer = Producer(bootstrap_servers=real.bootstrap_servers, value_type=Payment, registry=Registry())
    with producer, only_cluster(OF_THE_TEST), pytest.raises(WrongClusterError):
        producer.send("payments", Payment(cents=1))
