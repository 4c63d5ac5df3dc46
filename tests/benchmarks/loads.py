"""What rows do with a cluster of either system: manage topics, run client programs, and check the records."""

import subprocess
import sys
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource
from confluent_kafka.cimpl import NewTopic

PROGRAMS: Final = Path(__file__).with_name("programs")
CLIENT_SECONDS_MAX: Final = 300.0
WAIT_SECONDS_MAX: Final = 180.0
POLL_SECONDS: Final = 0.01
QUICK_RETRIES: Final = {
    "reconnect.backoff.ms": 10,
    "reconnect.backoff.max.ms": 50,
    "retry.backoff.ms": 10,
    "retry.backoff.max.ms": 50,
    "topic.metadata.refresh.fast.interval.ms": 50,
    "log_level": 0,
}
"""With these settings a row measures how long the cluster takes to recover, and not how long the client backs off."""
NO_LEADER_ERRORS: Final = ("NOT_LEADER_FOR_PARTITION", "LEADER_NOT_AVAILABLE", "_TRANSPORT", "_TIMED_OUT")


class ClientError(Exception):
    """A client failed, or its result is wrong."""


def program(name: str, *arguments: object, python: Path | None = None) -> list[str]:
    """Returns the command line of a file in programs/. One that imports Klamm needs the `python` of its side."""
    return [str(python or sys.executable), "-P", str(PROGRAMS / f"{name}.py"), *map(str, arguments)]


def output_of(command: Sequence[str]) -> str:
    """Runs a client, and returns what it prints. :raises ClientError: it failed."""
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=CLIENT_SECONDS_MAX)
    if done.returncode != 0:
        raise ClientError(f"a client failed: {(done.stdout + done.stderr)[-1500:]}")
    return done.stdout


def run(command: Sequence[str]) -> list[float]:
    """Runs a client, and returns the numbers in its last line. :raises ClientError: it failed."""
    return _last_numbers(output_of(command))


def run_together(commands: Iterable[Sequence[str]], meanwhile: Callable[[], None] | None = None) -> list[list[float]]:
    """As `run`, for clients that must begin at the same time. Each prints "ready" and then waits for a line.

    :param meanwhile: is called as soon as the clients have begun
    :raises ClientError: one of them failed. All are ended.
    """
    with ExitStack() as stack:
        clients, pipe = [], subprocess.PIPE
        for command in commands:
            clients.append(subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True))
            stack.enter_context(clients[-1])
            stack.callback(clients[-1].kill)
        for client in clients:
            assert client.stdout is not None
            if client.stdout.readline() != "ready\n":
                _wait_for_result(client)
                raise ClientError("a client ended before it was ready")
        for client in clients:
            print("go", file=client.stdin, flush=True)
        if meanwhile is not None:
            meanwhile()
        return [_last_numbers(_wait_for_result(client)) for client in clients]


def _wait_for_result(client: subprocess.Popen[str]) -> str:
    output, errors = client.communicate(timeout=CLIENT_SECONDS_MAX)
    if client.returncode != 0:
        raise ClientError(f"a client failed: {errors[-1500:]}")
    return output


def _last_numbers(output: str) -> list[float]:
    return [float(word) for word in output.splitlines()[-1].split()]


def produce(servers: str, topic: str, count: int, partitions: int, size: int) -> float:
    """Returns the records per second of confluent-kafka. It first sends one more record, which opens its connection.

    The producer has librdkafka's defaults, so it is not idempotent and can write a record twice after a timeout. Such
    duplicates do not count.

    :raises ClientError: records are missing.
    """
    ((seconds,),) = run_together([program("confluent_client", "produce", servers, topic, count, partitions, size)])
    check_count(servers, topic, partitions, count + 1, allow_duplicates=True)
    return count / seconds


def consume(servers: str, topic: str, count: int, partitions: int) -> None:
    """Reads a topic with confluent-kafka. :raises ClientError: it got fewer than `count` records."""
    (consumed,) = run(program("confluent_client", "consume", servers, topic, partitions))
    if consumed < count:
        raise ClientError(f"{consumed:.0f} of {count} records were consumed")


def end_offsets(servers: str, topic: str, partitions: Iterable[int]) -> list[int]:
    """Returns the end offset of each partition. Waits for those that have no leader."""
    consumer = Consumer({"bootstrap.servers": servers, "group.id": "counter", "log_level": 0})
    try:
        return [_end_offset(consumer, TopicPartition(topic, number)) for number in partitions]
    finally:
        consumer.close()


def _end_offset(consumer: Consumer, partition: TopicPartition) -> int:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while True:
        try:
            return int(consumer.get_watermark_offsets(partition, timeout=10)[1])
        except KafkaException as error:
            if error.args[0].name() not in NO_LEADER_ERRORS or time.monotonic() >= deadline:
                raise
        time.sleep(POLL_SECONDS)


def check_count(servers: str, topic: str, partitions: int, count: int, *, allow_duplicates: bool = False) -> None:
    """:raises ClientError: the topic does not have this number of records."""
    found = sum(end_offsets(servers, topic, range(partitions)))
    if found < count or (found > count and not allow_duplicates):
        raise ClientError(f"{topic} has {found} records, {count} were acked")
    if found > count:
        print(f"{topic} has {found - count} duplicates, because the producer has retried", file=sys.stderr)


def admin(servers: str) -> AdminClient:
    """Returns an admin client that retries at once."""
    return AdminClient({"bootstrap.servers": servers, **QUICK_RETRIES})


def create_topic(
    servers: str, name: str, partitions: int, replication_factor: int, config: Mapping[str, str] | None = None
) -> None:
    """Creates a topic, and returns when all its replicas are in sync."""
    client = admin(servers)
    topic = NewTopic(name, num_partitions=partitions, replication_factor=replication_factor, config=dict(config or {}))
    client.create_topics([topic], request_timeout=60, operation_timeout=60)[name].result()
    wait_until(lambda: in_sync(client, [name], partitions, replication_factor), what=f"{name} to be in sync")


def syncs_each_write(servers: str, topic: str) -> bool:
    """Returns True if the brokers say that they sync this topic's records before they acknowledge them."""
    client = admin(servers)
    resource = ConfigResource("topic", topic)
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while True:
        try:
            return bool(client.describe_configs([resource])[resource].result()["flush.messages"].value == "1")
        except KafkaException as error:  # a broker may not know a new topic yet
            if error.args[0].name() != "UNKNOWN_TOPIC_OR_PART" or time.monotonic() >= deadline:
                raise
        time.sleep(POLL_SECONDS)


def delete_topic(servers: str, name: str) -> None:
    """Deletes a topic."""
    client = admin(servers)  # the request fails if the client is garbage collected before its response
    client.delete_topics([name], request_timeout=60, operation_timeout=60)[name].result()


def in_sync(client: AdminClient, names: Sequence[str], partitions: int, replication_factor: int) -> bool:
    """Returns True if every partition of these topics has a leader, and all its replicas are in the ISR."""
    try:
        known = client.list_topics(timeout=10).topics
    except KafkaException:
        return False
    return all(
        name in known
        and len(known[name].partitions) == partitions
        and all(p.leader >= 0 and len(p.isrs) == replication_factor for p in known[name].partitions.values())
        for name in names
    )


def leaders(client: AdminClient, name: str) -> dict[int, int]:
    """Returns the leader of each partition that has one."""
    partitions = client.list_topics(name, timeout=10).topics[name].partitions
    return {number: p.leader for number, p in partitions.items() if p.leader >= 0}


def first_record(servers: str, topic: str, replication_factor: int) -> None:
    """Creates a topic as soon as the cluster can, and returns when a record in it is acknowledged with acks=all."""
    client, producer = admin(servers), Producer({"bootstrap.servers": servers, "acks": "all", **QUICK_RETRIES})

    def is_created() -> bool:
        wanted = NewTopic(topic, num_partitions=1, replication_factor=replication_factor)
        try:
            client.create_topics([wanted], request_timeout=5, operation_timeout=5)[topic].result()
        except KafkaException as error:
            return bool(error.args[0].name() == "TOPIC_ALREADY_EXISTS")
        return True

    wait_until(is_created, what="a first topic")
    acked_record(producer, topic)


def acked_record(producer: Producer, topic: str, partition: int = 0) -> None:
    """Sends a record and waits for its acknowledgement. :raises ClientError: the delivery failed."""
    errors: list[object] = []
    producer.produce(topic, b"record", partition=partition, on_delivery=lambda error, _: errors.append(error))
    while not errors:
        producer.poll(1.0)
    if errors != [None]:
        raise ClientError(f"a record was not acked: {errors}")


def wait_until(
    condition: Callable[[], bool], *, what: str, timeout_s: float = WAIT_SECONDS_MAX, poll_s: float = POLL_SECONDS
) -> None:
    """:raises ClientError: the condition has not become true in time."""
    deadline = time.monotonic() + timeout_s
    while not condition():
        if time.monotonic() >= deadline:
            raise ClientError(f"timed out after {timeout_s:g} s while waiting for {what}")
        time.sleep(poll_s)
