"""Transactions through real processes, as librdkafka sees them: all or nothing, whoever is killed in between."""

from collections.abc import Callable, Iterator, Sequence
from itertools import count

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from contract.kafka_clients import NEVER_FENCED_ALIVE
from harness.waiting import PROMPT_S, WAIT_S
from klamm.broker.coordination.keys import partition_of
from klamm.deploy.local import LocalCluster

STEPS = ("initialized", "begun", "first record sent", "all records sent", "committed")
_numbers = count()


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    # A broker that a busy machine holds up must not be fenced: the only faults here are those of the tests.
    with LocalCluster(brokers=3, controllers=1, controller_config=NEVER_FENCED_ALIVE) as started:
        yield started


@pytest.fixture
def topic(cluster: LocalCluster) -> str:
    name = f"transactions-{next(_numbers)}"
    admin = AdminClient({"bootstrap.servers": cluster.kafka_bootstrap_servers})
    admin.create_topics([NewTopic(name, 2, 3)], operation_timeout=20)[name].result(WAIT_S)
    return name


def new_producer(cluster: LocalCluster, transactional_id: str, **config: object) -> Producer:
    settings = {"bootstrap.servers": cluster.kafka_bootstrap_servers, "transactional.id": transactional_id}
    return Producer({**settings, **{key.replace("_", "."): value for key, value in config.items()}})


def read(cluster: LocalCluster, topic: str, until: str, *, committed: bool = True) -> list[str]:
    """The values in both partitions, in the order of each, up to the one that is called `until` in either."""
    values: list[str] = []
    for partition in range(2):
        consumer = Consumer(
            {
                "bootstrap.servers": cluster.kafka_bootstrap_servers,
                "group.id": "nobody",
                "isolation.level": "read_committed" if committed else "read_uncommitted",
                "enable.auto.commit": False,
            }
        )
        try:
            consumer.assign([TopicPartition(topic, partition, 0)])
            while not values or values[-1] != f"{until}-{partition}":
                message = consumer.poll(WAIT_S)
                assert message is not None, f"{until} did not come after {values}"
                assert message.error() is None, message.error()
                values.append(message.value().decode())
        finally:
            consumer.close()
    return values


def of_both(*names: str) -> list[str]:
    return [f"{name}-{partition}" for partition in range(2) for name in names]


def write(producer: Producer, topic: str, name: str, between: Callable[[str], None] = lambda _: None) -> None:
    """Sends one record to each partition."""
    for partition in range(2):
        producer.produce(topic, f"{name}-{partition}", partition=partition)
        assert producer.flush(WAIT_S) == 0
        between(STEPS[2 + partition])


def commit(producer: Producer) -> None:
    """Librdkafka asks to call it again after errors that pass."""
    while True:
        try:
            return producer.commit_transaction(WAIT_S)
        except KafkaException as failure:
            if not failure.args[0].retriable():
                raise


@pytest.mark.job("main-paths")
@pytest.mark.rules("T1", "T3")
def test_committed_records_are_read_and_aborted_ones_are_not(cluster: LocalCluster, topic: str) -> None:
    producer = new_producer(cluster, topic)
    producer.init_transactions(WAIT_S)
    for name in ("a", "aborted", "b", "aborted too", "c"):
        producer.begin_transaction()
        write(producer, topic, name)
        if name.startswith("aborted"):
            producer.abort_transaction(WAIT_S)
        else:
            producer.commit_transaction(WAIT_S)
    assert read(cluster, topic, "c") == of_both("a", "b", "c")
    assert read(cluster, topic, "c", committed=False) == of_both("a", "aborted", "b", "aborted too", "c")


@pytest.mark.rules("T9")
def test_an_open_transaction_holds_back_readers_until_it_times_out(cluster: LocalCluster, topic: str) -> None:
    leaving = new_producer(cluster, f"{topic}-leaving", transaction_timeout_ms=2_000)
    leaving.init_transactions(WAIT_S)
    leaving.begin_transaction()
    write(leaving, topic, "left")
    staying = new_producer(cluster, topic)
    staying.init_transactions(WAIT_S)
    staying.begin_transaction()
    write(staying, topic, "a")
    commit(staying)
    assert read(cluster, topic, "a") == of_both("a")  # comes only after the end of the transaction before it
    with pytest.raises(KafkaException):
        leaving.commit_transaction(WAIT_S)


@pytest.mark.rules("T23")
def test_the_next_producer_of_an_id_ends_what_the_one_before_began(cluster: LocalCluster, topic: str) -> None:
    first, second = new_producer(cluster, topic), new_producer(cluster, topic)
    first.init_transactions(WAIT_S)
    first.begin_transaction()
    write(first, topic, "first")
    second.init_transactions(PROMPT_S)  # the open transaction would time out after a minute
    with pytest.raises(KafkaException) as fenced:
        first.commit_transaction(WAIT_S)
    assert fenced.value.args[0].fatal() and fenced.value.args[0].code() == KafkaError._FENCED
    second.begin_transaction()
    write(second, topic, "second")
    second.commit_transaction(WAIT_S)
    assert read(cluster, topic, "second") == of_both("second")


@pytest.mark.job("main-paths")
@pytest.mark.rules("T31")
def test_offsets_are_committed_with_the_records(cluster: LocalCluster, topic: str) -> None:
    producer = new_producer(cluster, topic)
    producer.init_transactions(WAIT_S)
    consumer = Consumer({"bootstrap.servers": cluster.kafka_bootstrap_servers, "group.id": topic})
    try:
        group = consumer.consumer_group_metadata()
        for offset, ends in ((1, producer.commit_transaction), (2, producer.abort_transaction)):
            producer.begin_transaction()
            write(producer, topic, str(offset))
            producer.send_offsets_to_transaction([TopicPartition(topic, 0, offset)], group, WAIT_S)
            ends(WAIT_S)
            (found,) = consumer.committed([TopicPartition(topic, 0)], WAIT_S)
            assert found.offset == 1
    finally:
        consumer.close()


def coordinator_of(cluster: LocalCluster, transactional_id: str) -> int:
    described = cluster.wait_until(lambda: cluster.observer.topic("__transaction_state"))
    number = partition_of(transactional_id, len(described.partitions))
    return cluster.wait_until(lambda: cluster.leader_of("__transaction_state", number))


@pytest.mark.rules("T1", "T4")
@pytest.mark.timeout(600)
@pytest.mark.parametrize("victim", ["coordinator", "leader"])
def test_a_transaction_outlives_a_broker_that_is_killed_between_any_two_steps(
    cluster: LocalCluster, topic: str, victim: str
) -> None:
    producer = new_producer(cluster, topic)
    producer.init_transactions(WAIT_S)
    killed: list[int] = []

    def kill_at(wanted: str) -> Callable[[str], None]:
        def between(step: str) -> None:
            if step == wanted and not killed:
                leader = cluster.wait_until(lambda: cluster.leader_of(topic, 0))
                killed.append(coordinator_of(cluster, topic) if victim == "coordinator" else leader)
                cluster.kill(killed[0])

        return between

    for step in STEPS:
        transact(producer, topic, step, kill_at(step))
        cluster.start_node(killed.pop())
    assert read(cluster, topic, STEPS[-1]) == of_both(*STEPS)


def transact(producer: Producer, topic: str, name: str, between: Callable[[str], None]) -> None:
    """Writes one record to each partition in one transaction. After an abort it tries again."""
    between("initialized")
    while True:
        producer.begin_transaction()
        between("begun")
        try:
            write(producer, topic, name, between)
            commit(producer)
        except KafkaException as failure:
            assert failure.args[0].txn_requires_abort(), failure
            producer.abort_transaction(WAIT_S)
        else:
            break
    between("committed")


@pytest.mark.rules("T25", "T29")
def test_all_brokers_restart_and_the_producer_goes_on(cluster: LocalCluster, topic: str) -> None:
    producer = new_producer(cluster, topic)
    producer.init_transactions(WAIT_S)
    names: Sequence[str] = [f"broker {broker} stopped" for broker in (1, 2, 3)]
    for broker, name in enumerate(names, start=1):
        cluster.restart(broker)
        transact(producer, topic, name, lambda _: None)
    assert read(cluster, topic, names[-1]) == of_both(*names)
