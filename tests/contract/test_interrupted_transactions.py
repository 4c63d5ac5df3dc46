"""Producers of transaction protocol 1 whose connections are dropped: no transaction is lost, and none ends with
another's request."""

import asyncio
from collections.abc import Iterator
from typing import Final, Protocol

import pytest
from aiokafka import AIOKafkaProducer
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from contract.holding_proxy import HOST, HoldingProxy
from contract.kafka_clients import create_topic, read_confluent
from harness.waiting import WAIT_S
from kafka import KafkaProducer
from klamm.deploy.local import LocalCluster

END_TXN: Final = 26


class Transactional(Protocol):
    """What the tests need of each client. Each call returns when the broker has answered."""

    def begin(self) -> None: ...
    def send(self, topic: str, value: str) -> None: ...
    def commit(self) -> None: ...
    def abort(self) -> None: ...
    def close(self) -> None: ...


class Confluent:
    def __init__(self, servers: str, transactional_id: str) -> None:
        self._producer = Producer({"bootstrap.servers": servers, "transactional.id": transactional_id})
        self._producer.init_transactions(WAIT_S)
        self.begin = self._producer.begin_transaction

    def send(self, topic: str, value: str) -> None:
        self._producer.produce(topic, value)
        assert self._producer.flush(WAIT_S) == 0

    def commit(self) -> None:
        while True:
            try:
                return self._producer.commit_transaction(WAIT_S)
            except KafkaException as failure:
                if not failure.args[0].retriable():
                    raise

    def abort(self) -> None:
        self._producer.abort_transaction(WAIT_S)

    def close(self) -> None:
        self._producer.flush(WAIT_S)


class KafkaPython:
    def __init__(self, servers: str, transactional_id: str) -> None:
        self._producer = KafkaProducer(bootstrap_servers=servers, transactional_id=transactional_id)
        self._producer.init_transactions()
        self.begin = self._producer.begin_transaction
        self.commit = self._producer.commit_transaction
        self.abort = self._producer.abort_transaction
        self.close = self._producer.close

    def send(self, topic: str, value: str) -> None:
        self._producer.send(topic, value.encode()).get(WAIT_S)


class AioKafka:
    """Its background tasks only run during the calls."""

    def __init__(self, servers: str, transactional_id: str) -> None:
        self._runner = asyncio.Runner()
        self._producer = self._runner.run(self._start(servers, transactional_id))

    async def _start(self, servers: str, transactional_id: str) -> AIOKafkaProducer:
        producer = AIOKafkaProducer(bootstrap_servers=servers, transactional_id=transactional_id)
        await producer.start()
        return producer

    def begin(self) -> None:
        self._runner.run(self._producer.begin_transaction())

    def send(self, topic: str, value: str) -> None:
        self._runner.run(self._producer.send_and_wait(topic, value.encode()))

    def commit(self) -> None:
        self._runner.run(self._producer.commit_transaction())

    def abort(self) -> None:
        self._runner.run(self._producer.abort_transaction())

    def close(self) -> None:
        self._runner.run(self._producer.stop())
        self._runner.close()


CLIENTS: Final = {"confluent-kafka": Confluent, "kafka-python": KafkaPython, "aiokafka": AioKafka}


@pytest.fixture(scope="module")
def proxy() -> Iterator[HoldingProxy]:
    """All Kafka clients of the broker behind it connect through it."""
    with HoldingProxy() as made:
        advertised = {"advertised.listeners": f"KAFKA://{HOST}:{made.port}"}
        with LocalCluster(brokers=1, controllers=1, broker_config=advertised) as cluster:
            made.target = int(cluster.kafka_bootstrap_servers.rpartition(":")[2])
            yield made


@pytest.fixture
def servers(proxy: HoldingProxy) -> str:
    return f"{HOST}:{proxy.port}"


@pytest.fixture(params=CLIENTS)
def producer(request: pytest.FixtureRequest, servers: str, name: str) -> Iterator[Transactional]:
    create_topic(servers, name)
    made: Transactional = CLIENTS[request.param](servers, name)
    yield made
    made.close()


def read_committed(servers: str, topic: str, count: int) -> list[str]:
    consumer = Consumer({"bootstrap.servers": servers, "group.id": "reader", "isolation.level": "read_committed"})
    consumer.assign([TopicPartition(topic, 0, 0)])
    values = [message.value().decode() for message in read_confluent(consumer, count)]
    consumer.close()
    return values


@pytest.mark.rules("T2")
def test_an_end_that_was_held_up_does_not_end_the_next_transaction(
    proxy: HoldingProxy, producer: Transactional, servers: str, name: str
) -> None:
    producer.begin()
    producer.send(name, "first")
    proxy.hold_up(END_TXN)
    producer.commit()
    producer.begin()
    producer.send(name, "aborted")
    proxy.release()
    producer.send(name, "aborted, too")
    producer.abort()
    producer.begin()
    producer.send(name, "last")
    producer.commit()
    assert read_committed(servers, name, 2) == ["first", "last"]


def test_connections_are_dropped_at_each_step_and_no_transaction_is_lost(
    proxy: HoldingProxy, producer: Transactional, servers: str, name: str
) -> None:
    for number in range(4):
        producer.begin()
        producer.send(name, f"{number} a")
        proxy.disconnect()
        producer.send(name, f"{number} b")
        proxy.disconnect()
        producer.commit()
        proxy.disconnect()
    assert read_committed(servers, name, 8) == [f"{number} {half}" for number in range(4) for half in "ab"]
