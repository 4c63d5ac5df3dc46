"""Reads records, and writes results and offsets in one transaction, through real processes and librdkafka.

Each record has its own consumer, which begins where the last committed transaction ended. So a record is lost, or
processed twice, if an offset is shown too early, too late, or not at all.
"""

import asyncio
from collections.abc import Callable, Iterator

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from contract.kafka_clients import NEVER_FENCED_ALIVE
from harness.kafka_client import KafkaClient
from harness.librdkafka import FREQUENT_METADATA
from harness.waiting import WAIT_S
from klamm.broker.coordination.keys import partition_of
from klamm.deploy.local import LocalCluster

GROUP = "workers"
STEPS = ("read", "written", "offsets sent", "committed")


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    # A broker that a busy machine holds up must not be fenced: the only faults here are those of the tests.
    with LocalCluster(brokers=3, controllers=1, controller_config=NEVER_FENCED_ALIVE) as started:
        yield started


def coordinator(cluster: LocalCluster) -> int:
    """The broker that coordinates the group."""
    described = cluster.wait_until(lambda: cluster.observer.topic("__consumer_offsets"))
    number = partition_of(GROUP, len(described.partitions))
    return cluster.wait_until(lambda: cluster.leader_of("__consumer_offsets", number))


def named_coordinators(cluster: LocalCluster) -> set[int]:
    """Whom the running brokers name as the coordinator of the group; -1 stands for an error."""

    async def ask(address: str) -> int:
        host, port = address.split(":")
        async with KafkaClient.connect(host, int(port)) as client:
            response = await client.call("find_coordinator", 4, key_type=0, coordinator_keys=(GROUP,))
            node_id: int = response.coordinators[0].node_id
            return node_id

    async def ask_all() -> list[int]:
        running = [broker.kafka_address for broker in cluster.layout.brokers if cluster.is_running(broker)]
        return await asyncio.gather(*(ask(address) for address in running if address is not None))

    return set(asyncio.run(ask_all()))


def repeat(call: Callable[..., None], *arguments: object) -> None:
    """Librdkafka asks to call it again after errors that pass."""
    while True:
        try:
            return call(*arguments, WAIT_S)
        except KafkaException as failure:
            if not failure.args[0].retriable():
                raise


def process_next(cluster: LocalCluster, producer: Producer, then: Callable[[str], None]) -> None:
    """Writes the next record of `source` to `results`. `then` is called after each step."""
    consumer = Consumer(
        {
            "bootstrap.servers": cluster.kafka_bootstrap_servers,
            "group.id": GROUP,
            **FREQUENT_METADATA,
            "isolation.level": "read_committed",
            "enable.auto.commit": False,
            "auto.offset.reset": "earliest",
            # A consumer that closes while its coordinator is down cannot leave, and the next one waits for its session.
            "session.timeout.ms": 6_000,
        }
    )
    try:
        consumer.subscribe(["source"])
        message = consumer.poll(WAIT_S)
        assert message is not None and message.error() is None
        then("read")
        producer.begin_transaction()
        producer.produce("results", message.value())
        then("written")
        offsets = [TopicPartition("source", 0, message.offset() + 1)]
        repeat(producer.send_offsets_to_transaction, offsets, consumer.consumer_group_metadata())
        then("offsets sent")
        repeat(producer.commit_transaction)
        then("committed")
    finally:
        consumer.close()


def results(cluster: LocalCluster, count: int) -> list[str]:
    """The first committed results."""
    config = {"bootstrap.servers": cluster.kafka_bootstrap_servers, "group.id": "nobody", "enable.auto.commit": False}
    consumer = Consumer({**config, "isolation.level": "read_committed"})
    try:
        consumer.assign([TopicPartition("results", 0, 0)])
        values = []
        while len(values) < count:
            message = consumer.poll(WAIT_S)
            assert message is not None and message.error() is None, f"nothing came after {values}"
            values.append(message.value().decode())
        return values
    finally:
        consumer.close()


@pytest.mark.timeout(600)
def test_each_record_is_processed_once_though_the_coordinator_of_the_group_is_killed_after_any_step(
    cluster: LocalCluster,
) -> None:
    address = {"bootstrap.servers": cluster.kafka_bootstrap_servers}
    admin = AdminClient(address)
    for created in admin.create_topics([NewTopic(name, 1, 3) for name in ("source", "results")]).values():
        created.result(WAIT_S)
    names = ["first", *STEPS, "last"]
    source = Producer(address)
    for name in names:
        source.produce("source", name)
    assert source.flush(WAIT_S) == 0
    killed: list[int] = []

    def kill_after(wanted: str) -> Callable[[str], None]:
        def then(step: str) -> None:
            if step == wanted and not killed:
                killed.append(coordinator(cluster))
                cluster.kill(killed[0])
                # If a broker still names the dead one, which then leaves the metadata, librdkafka 2.16 waits for it
                # without end (librdkafka issues 5456 and 5511).
                cluster.wait_until(lambda: not named_coordinators(cluster) & {-1, *killed})

        return then

    for name in names:
        # A new producer each time, which knows no coordinator that has left the metadata: see above.
        producer = Producer({**address, "transactional.id": "worker"})
        producer.init_transactions(WAIT_S)
        while True:
            try:
                process_next(cluster, producer, kill_after(name))
                break
            except KafkaException as error:
                if not error.args[0].txn_requires_abort():
                    raise
                repeat(producer.abort_transaction)
        if killed:
            cluster.start_node(killed.pop())
    assert results(cluster, len(names)) == names
