"""Programs connect to a secure cluster with exactly the settings that it hands out. All tests share one cluster."""

import asyncio
import re
import ssl
import urllib.request
from pathlib import Path
from typing import Any

import grpc
import javaproperties
import psutil
import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from confluent_kafka import Consumer, KafkaError, Producer
from contract.kafka_clients import read, read_confluent
from contract.kafka_tools import KafkaTools, NoKafkaToolsError
from harness.librdkafka import FREQUENT_METADATA
from harness.samples import sample
from harness.waiting import WAIT_S, wait_for
from kafka import KafkaConsumer, KafkaProducer
from kafka.errors import TopicAuthorizationFailedError
from klamm import client as klamm_client
from klamm.deploy.local import LocalCluster
from klamm.deploy.machine.client_settings import FILES, settings_path
from klamm.proto import broker_pb2
from klamm.proto.broker_pb2_grpc import BrokerStub
from klamm.proto.errors import SaslAuthenticationFailedError
from klamm.proto.errors import TopicAuthorizationFailedError as KlammTopicAuthorizationFailedError
from klamm.testing import Kit

pytestmark = pytest.mark.job("security")


@pytest.fixture
def allowed(secure_cluster: LocalCluster, name: str) -> str:
    """The name of a topic and of a group that the user `app` may use."""
    secure_cluster.allow("app", "write", "create", topic=name)
    secure_cluster.allow("app", "read", topic=name, group=name)
    return name


def test_kafka_python(secure_cluster: LocalCluster, allowed: str) -> None:
    settings = secure_cluster.client_settings("kafka-python")
    producer = KafkaProducer(**settings)
    assert producer.send(allowed, b"1").get(timeout=WAIT_S).offset == 0
    producer.close()
    consumer = KafkaConsumer(allowed, auto_offset_reset="earliest", group_id=allowed, **settings)
    assert [record.value for record in read(consumer, 1)] == [b"1"]
    consumer.close()


def test_confluent_kafka(secure_cluster: LocalCluster, allowed: str) -> None:
    settings = secure_cluster.client_settings("confluent-kafka")
    producer = Producer(settings)
    producer.produce(allowed, b"1")
    assert producer.flush(WAIT_S) == 0
    consumer = Consumer(settings | FREQUENT_METADATA | {"group.id": allowed, "auto.offset.reset": "earliest"})
    consumer.subscribe([allowed])
    assert [message.value() for message in read_confluent(consumer, 1)] == [b"1"]
    consumer.close()


async def test_aiokafka(secure_cluster: LocalCluster, allowed: str) -> None:
    settings = secure_cluster.client_settings("aiokafka")

    async with asyncio.timeout(WAIT_S), AIOKafkaProducer(**settings) as producer:
        assert (await producer.send_and_wait(allowed, b"1")).offset == 0
    consumer = AIOKafkaConsumer(allowed, auto_offset_reset="earliest", group_id=allowed, **settings)
    async with asyncio.timeout(WAIT_S), consumer:
        assert (await consumer.getone()).value == b"1"


@pytest.mark.job("java")
def test_java(secure_cluster: LocalCluster, allowed: str) -> None:
    try:
        tools = KafkaTools()
    except NoKafkaToolsError as error:
        pytest.skip(str(error))
    settings = settings_path(secure_cluster.data_folder, "java")
    assert javaproperties.loads(settings.read_bytes()) == secure_cluster.client_settings("java")
    at = ("--bootstrap-server", secure_cluster.kafka_bootstrap_servers, "--command-config", str(settings))
    tools.run("kafka-console-producer", *at, "--topic", allowed, given="1\n")
    consume = ("--topic", allowed, "--group", allowed, "--from-beginning", "--max-messages", "1")
    assert tools.run("kafka-console-consumer", *at, *consume, "--timeout-ms", "20000").split() == ["1"]


def test_klamms_own_clients(secure_cluster: LocalCluster, allowed: str) -> None:
    settings = secure_cluster.client_settings("klamm")
    with klamm_client.Producer(**settings) as producer:
        assert producer.send(allowed, b"1").get(timeout=WAIT_S).offset == 0
    with klamm_client.Consumer(allowed, auto_offset_reset="earliest", group_id=allowed, **settings) as consumer:
        assert next(consumer).value == b"1"


@pytest.mark.usefixtures("allowed")
def test_nobody_writes_to_a_topic_that_is_only_readable(secure_cluster: LocalCluster, name: str) -> None:
    name += "-readable"
    secure_cluster.allow("app", "read", topic=name)
    with klamm_client.Admin(**secure_cluster.client_settings("klamm", "admin")) as admin:
        admin.create_topics([klamm_client.NewTopic(name, 1)])
    producer = KafkaProducer(**secure_cluster.client_settings("kafka-python"))
    with pytest.raises(TopicAuthorizationFailedError):
        producer.send(name, b"1").get(timeout=WAIT_S)
    producer.close()
    with (
        klamm_client.Producer(**secure_cluster.client_settings("klamm")) as own,
        pytest.raises(KlammTopicAuthorizationFailedError),
    ):
        own.send(name, b"1").get(timeout=WAIT_S)


def test_the_program_on_the_page_about_tests(secure_cluster: LocalCluster) -> None:
    names: dict[str, Any] = {}
    exec(sample("testing-secure"), names)
    with Kit(secure_cluster) as kit:
        names["test_the_app_writes_invoices_but_no_orders"](kit)


def test_a_wrong_password_is_refused_at_both_ports(secure_cluster: LocalCluster) -> None:
    before = {listener: failed_logins(secure_cluster, listener) for listener in ("KAFKA", "GRPC")}
    errors: list[KafkaError] = []
    wrong = {"sasl.password": "wrong", "error_cb": errors.append, "log_level": 0}
    producer = Producer(secure_cluster.client_settings("confluent-kafka") | wrong)
    wait_for(lambda: producer.poll(0.1) is not None and bool(errors))
    assert errors[0].code() == KafkaError._AUTHENTICATION
    settings = secure_cluster.client_settings("klamm") | {"sasl_plain_password": "wrong"}
    with pytest.raises(SaslAuthenticationFailedError), klamm_client.Admin(**settings) as admin:
        admin.list_topics()
    assert all(failed_logins(secure_cluster, listener) > count for listener, count in before.items())


def failed_logins(cluster: LocalCluster, listener: str) -> float:
    """At all brokers, by their metrics."""
    pattern, found = rf'_failed_authentication_total{{listener="{listener}".*}} (\S+)', []
    for url in cluster.metrics_urls:
        request = urllib.request.Request(url, headers=cluster.metrics_headers)
        with urllib.request.urlopen(request, timeout=WAIT_S) as response:
            found += re.findall(pattern, response.read().decode())
    assert len(found) == 3
    return sum(map(float, found))


@pytest.mark.parametrize("mechanism", ["SCRAM-SHA-256", "PLAIN"])
def test_a_new_user_with_another_mechanism(secure_cluster: LocalCluster, name: str, mechanism: str) -> None:
    password = secure_cluster.add_user(name, 'with "quotes" and \\')
    secure_cluster.allow(name, "write", "create", topic=f"{name[:-1]}*")
    settings = secure_cluster.client_settings("confluent-kafka", name, mechanism)
    assert settings["sasl.password"] == password
    outcomes: list[Any] = []
    producer = Producer(settings)
    producer.produce(name, b"1", on_delivery=lambda error, _: outcomes.append(error))
    assert producer.flush(WAIT_S) == 0 and outcomes == [None]


def test_nothing_is_open_to_those_without_a_login(secure_cluster: LocalCluster) -> None:
    layout = secure_cluster.layout
    pids = {node.pid for node in secure_cluster.nodes()}
    listening = {
        connection.laddr.port
        for pid in pids
        for connection in psutil.Process(pid).net_connections("tcp")
        if connection.status == psutil.CONN_LISTEN
    }
    of_brokers = {port for broker in layout.brokers for port in broker.ports}
    assert listening == of_brokers | set(layout.http_ports), "controllers have sockets alone, and their metrics"

    authority = settings_path(layout.folder, "java").parents[1] / "ca.pem"
    credentials = grpc.ssl_channel_credentials(authority.read_bytes())
    with grpc.secure_channel(layout.brokers[0].address, credentials) as channel:
        with pytest.raises(grpc.RpcError, match=r"log in first: .*set security_protocol"):
            BrokerStub(channel).GetMetadata(broker_pb2.MetadataRequest(all_topics=True), timeout=WAIT_S)
        reflect = channel.stream_stream("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo")
        with pytest.raises(grpc.RpcError, match="log in first"):
            next(reflect(iter([b""]), timeout=WAIT_S))


def test_only_their_owner_can_read_the_secrets(secure_cluster: LocalCluster) -> None:
    folder = secure_cluster.data_folder / "security"
    paths = [folder, *folder.rglob("*")]
    assert {path.stat().st_mode & 0o077 for path in paths} == {0}
    assert {settings_path(secure_cluster.data_folder, client) for client in FILES} <= set(paths)
    for node in secure_cluster.nodes():
        assert not any("password=" in word for word in psutil.Process(node.pid).cmdline())


def test_a_stopped_cluster_keeps_its_users(tmp_path: Path) -> None:
    with LocalCluster(1, 1, combined=True, secure=True, data_folder=tmp_path) as cluster:
        first = cluster.client_settings("klamm", "admin")
    with LocalCluster(1, 1, combined=True, secure=True, data_folder=tmp_path) as cluster:
        settings = cluster.client_settings("klamm", "admin")
        assert settings["sasl_plain_password"] == first["sasl_plain_password"]
        with klamm_client.Admin(**settings) as admin:
            assert {each.user for each in admin.describe_user_scram_credentials()} == {"admin", "app"}
        ssl.create_default_context(cafile=settings["ssl_cafile"])
