"""With a cluster's own defaults, Kafka's workers lose no job, and Kafka's consumers see no retry."""

import asyncio
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing

import aiokafka
import confluent_kafka
import kafka
import pytest
from confluent_kafka import AcknowledgeType
from contract.kafka_tools import KafkaTools, NoKafkaToolsError
from contract.share_consumers import accept, decide, next_records, send, worker
from harness.klamm_command import run_klamm
from harness.migration import migrate
from harness.waiting import WAIT_MS, WAIT_S, wait_for
from klamm.client import Admin, Consumer, Producer, ShareConsumer, TopicPartition, read
from klamm.deploy.local import LocalCluster

SETTINGS = {"offsets.topic.num.partitions": 1}
ORDERS = TopicPartition("orders", 0)


def one_node() -> LocalCluster:
    return LocalCluster(1, 1, combined=True, spare=False, settings=SETTINGS)


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    """The topic `orders` has the order 0, its retry, the order 1, and its retry."""
    with one_node() as cluster, Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.ensure_queue("orders", partitions=1)
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer, queue_of(cluster) as queue:
            for value in (b"0", b"1"):
                producer.send("orders", value).get(WAIT_S)
                next(queue).release(delay=1.1).get(WAIT_S)
                next(queue).accept().get(WAIT_S)
        assert end_of(cluster) == 4
        yield cluster


def queue_of(cluster: LocalCluster) -> ShareConsumer:
    servers = cluster.bootstrap_servers
    return ShareConsumer("orders", group_id="orders", bootstrap_servers=servers, consumer_timeout_ms=WAIT_MS)


def end_of(cluster: LocalCluster) -> int:
    with Consumer(bootstrap_servers=cluster.bootstrap_servers) as consumer:
        return consumer.end_offsets([ORDERS])[ORDERS]


def with_confluent_kafka(servers: str, isolation: str) -> list[bytes]:
    settings = {"bootstrap.servers": servers, "group.id": "audit", "isolation.level": isolation}
    values = []
    with closing(confluent_kafka.Consumer(settings | {"enable.partition.eof": True})) as consumer:
        consumer.assign([confluent_kafka.TopicPartition(*ORDERS, 0)])
        while not (message := consumer.poll(WAIT_S)).error():
            values.append(message.value())
        assert consumer.position([confluent_kafka.TopicPartition(*ORDERS)])[0].offset == 4
    return values


def with_kafka_python(servers: str, isolation: str) -> list[bytes]:
    values = []
    partition = kafka.TopicPartition(*ORDERS)
    with closing(kafka.KafkaConsumer(bootstrap_servers=servers, isolation_level=isolation)) as consumer:
        consumer.assign([partition])
        consumer.seek(partition, 0)

        def is_at_the_end() -> bool:
            values.extend(record.value for record in consumer.poll(200).get(partition, ()))
            return consumer.position(partition) == 4

        wait_for(is_at_the_end)
    return values


def with_aiokafka(servers: str, isolation: str) -> list[bytes]:
    async def consume() -> list[bytes]:
        values = []
        partition = aiokafka.TopicPartition(*ORDERS)
        consumer = aiokafka.AIOKafkaConsumer(bootstrap_servers=servers, isolation_level=isolation)
        async with consumer, asyncio.timeout(WAIT_S):
            consumer.assign([partition])
            consumer.seek(partition, 0)
            while await consumer.position(partition) < 4:
                values += [record.value for record in (await consumer.getmany(timeout_ms=200)).get(partition, ())]
        return values

    return asyncio.run(consume())


@pytest.mark.rules("D5", "51")
@pytest.mark.parametrize("isolation", ["read_committed", "read_uncommitted"])
@pytest.mark.parametrize("values_of", [with_confluent_kafka, with_kafka_python, with_aiokafka])
def test_a_consumer_gets_each_order_once_and_reaches_the_end(
    cluster: LocalCluster, values_of: Callable[[str, str], list[bytes]], isolation: str
) -> None:
    assert values_of(cluster.kafka_bootstrap_servers, isolation) == [b"0", b"1"]


def run_java(cluster: LocalCluster, tool: str, *arguments: str) -> str:
    try:
        command = KafkaTools().command(tool, "--bootstrap-server", cluster.kafka_bootstrap_servers, *arguments)
    except NoKafkaToolsError as error:
        pytest.skip(str(error))
    return subprocess.run(command, capture_output=True, text=True, check=True, timeout=4 * WAIT_S).stdout


@pytest.mark.job("java")
def test_so_does_javas_consumer(cluster: LocalCluster) -> None:
    options = ("--topic", "orders", "--group", "java", "--from-beginning", "--timeout-ms", "10000")
    assert run_java(cluster, "kafka-console-consumer", *options).split() == ["0", "1"]
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        assert admin.list_consumer_group_offsets("java")[ORDERS].offset == 4


def dead_letters(cluster: LocalCluster, queue: str) -> list[bytes]:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        wait_for(lambda: admin.count_dead_letters(queue))
    return [record.value for record in read(f"dlq.{queue}", bootstrap_servers=cluster.bootstrap_servers)]


def test_the_brokers_keep_a_job_that_confluent_kafka_rejects(cluster: LocalCluster) -> None:
    servers = cluster.kafka_bootstrap_servers
    send(servers, "mails", [7])
    with worker(servers, "mails") as mailer:
        assert decide(mailer, next_records(mailer), AcknowledgeType.REJECT) == [7]
        assert dead_letters(cluster, "mails") == [b"7"]
        done = run_klamm("queues", "send-back", "mails", "--execute", "--bootstrap-servers", cluster.bootstrap_servers)
        assert done.returncode == 0, done.stderr
        assert accept(mailer, 1) == [7]


@pytest.mark.job("java")
def test_the_brokers_keep_a_job_that_java_rejects(cluster: LocalCluster) -> None:
    send(cluster.kafka_bootstrap_servers, "labels", [8])
    options = ("--topic", "labels", "--group", "printers", "--reject", "--max-messages", "1")
    run_java(cluster, "kafka-console-share-consumer", *options)
    assert dead_letters(cluster, "printers") == [b"8"]


@pytest.mark.rules("D5")
def test_a_promoted_standby_has_the_retries_that_are_due_and_those_that_pause() -> None:
    with one_node() as primary, one_node() as standby, Admin(bootstrap_servers=primary.bootstrap_servers) as admin:
        admin.ensure_queue("orders", partitions=1)
        with Producer(bootstrap_servers=primary.bootstrap_servers) as producer, queue_of(primary) as queue:
            for value in (b"pauses", b"due"):
                producer.send("orders", value).get(WAIT_S)
            for delay_s in (15, 1.1):
                next(queue).release(delay=delay_s).get(WAIT_S)
        wait_for(lambda: end_of(primary) >= 3)
        migrate("copy", "--once", source=primary.kafka_bootstrap_servers, target=standby.bootstrap_servers)
        primary.kill(1)
        migrate("promote", "--force", "--yes", "*", source=None, target=standby.bootstrap_servers)
        with queue_of(standby) as queue:
            retries = set()
            while len(retries) < 2:
                with next(queue) as job:
                    retries |= {job.value} if job.record.offset >= 2 else set()
        assert retries == {b"pauses", b"due"}
