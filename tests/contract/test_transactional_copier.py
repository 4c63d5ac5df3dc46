"""Kafka's own program for testing transactions: it copies a topic in transactions, and aborts some of them.

Apache Kafka's own tests also kill copiers and brokers while they run.
"""

import subprocess
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer
from contract.kafka_clients import NEVER_FENCED_ALIVE, create_topic
from contract.kafka_tools import KafkaTools, NoKafkaToolsError
from harness.librdkafka import FREQUENT_METADATA
from harness.waiting import WAIT_S
from klamm.deploy.local import LocalCluster

pytestmark = [
    pytest.mark.timeout(600),
    pytest.mark.job("java"),
]  # Maven may have to bring the jars first

RECORDS = 15_000
TRANSACTION_MS_MAX = 15_000
"""A copier that takes the place of a killed one waits for this time-out: it asks for committed offsets before it aborts
the transaction that the killed one has left open.
"""


def start(tools: KafkaTools, servers: str, number: int, log: Path) -> subprocess.Popen[bytes]:
    """Starts a copier of one partition. One with the same number can go on where a killed one was."""
    topics = ("--input-topic", "input", "--input-partition", str(number), "--output-topic", "output")
    transactions = ("--transactional-id", f"copier-{number}", "--transaction-size", "375", "--enable-random-aborts")
    timeout = ("--transaction-timeout", str(TRANSACTION_MS_MAX))
    group = ("--consumer-group", "copiers", "--use-group-metadata")
    command = tools.command(
        "transactional-message-copier", "--broker-list", servers, *topics, *transactions, *group, *timeout
    )
    with log.open("ab") as output:
        return subprocess.Popen(command, stdout=output, stderr=output)


def test_a_copy_has_each_record_once_after_aborts_and_while_a_copier_and_a_broker_are_killed(tmp_path: Path) -> None:
    try:
        tools = KafkaTools()
    except NoKafkaToolsError as error:
        pytest.skip(str(error))
    copied: list[int] = []
    copiers: list[subprocess.Popen[bytes]] = []
    with LocalCluster(brokers=3, controllers=1, controller_config=NEVER_FENCED_ALIVE) as cluster:
        servers = cluster.kafka_bootstrap_servers
        create_topic(servers, "input", 2)
        create_topic(servers, "output", 3)
        producer = Producer({"bootstrap.servers": servers, "linger.ms": 20})
        for number in range(RECORDS):
            producer.produce("input", str(number), partition=number % 2)
        assert producer.flush(WAIT_S) == 0
        settings = {"group.id": "reader", "isolation.level": "read_committed", "auto.offset.reset": "earliest"}
        settings |= FREQUENT_METADATA
        reader = Consumer({"bootstrap.servers": servers, "reconnect.backoff.max.ms": 1000, **settings})
        reader.subscribe(["output"])

        def read() -> int:
            copied.extend(int(message.value() or b"") for message in reader.consume(10_000, timeout=0.1))
            return len(copied)

        try:
            copiers += [start(tools, servers, number, tmp_path / f"{number}.log") for number in range(2)]
            cluster.wait_until(read, timeout_s=WAIT_S, what="the first copies")
            copiers[1].kill()
            killed = cluster.leader_of("output") or 1
            cluster.kill(killed)
            copiers.append(start(tools, servers, 1, tmp_path / "1.log"))
            cluster.start_node(killed)
            cluster.wait_until(lambda: read() >= RECORDS, timeout_s=WAIT_S, what="a copy of each record")
        finally:
            for copier in copiers:
                copier.kill()
                copier.wait()
            reader.close()
    assert sorted(copied) == list(range(RECORDS))
