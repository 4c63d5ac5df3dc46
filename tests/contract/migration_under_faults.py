"""Migrates three brokers of Apache Kafka under load, while the copier and brokers on both sides are killed.

pytest -s tests/contract/migration_under_faults.py
KLAMM_KAFKA_VERSION=3.9.1 ROUNDS=6 SEED=2 pytest -s tests/contract/migration_under_faults.py
"""

import os
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from itertools import count
from random import Random
from typing import Final

import pytest
from benchmarks.apache_kafka import ApacheKafka
from contract.kafka_tools import KafkaTools
from harness.klamm_command import KLAMM
from harness.migration import KafkaSide, migrate
from harness.waiting import wait_for
from klamm.client import Admin, TopicPartition
from klamm.deploy.local import LocalCluster

pytestmark = pytest.mark.timeout(1800)

LONG_WAIT_S: Final = 180
REPLICATED: Final = {
    "default.replication.factor": "3",
    "offsets.topic.replication.factor": "3",
    "min.insync.replicas": "2",
}
CLEANS_SOON: Final = {"log.cleaner.backoff.ms": "500"}
COMPACTED: Final = {"cleanup.policy": "compact", "segment.ms": "2000", "min.cleanable.dirty.ratio": "0.01"}
ORDERS: Final = TopicPartition("orders", 0)


def write_transactions(source: KafkaSide, stopping: threading.Event, random: Random) -> None:
    producer = source.producer(transactional_id="shop")
    numbers = count()
    producer.init_transactions(LONG_WAIT_S)
    while not stopping.wait(0.05):
        producer.begin_transaction()
        for _ in range(random.randint(1, 20)):
            producer.produce("orders", b"%d" % next(numbers), partition=random.randrange(3))
            producer.produce("prices", random.choice((None, random.randbytes(20))), b"%d" % random.randrange(200))
        producer.flush(LONG_WAIT_S)
        (producer.commit_transaction if random.random() < 0.8 else producer.abort_transaction)(LONG_WAIT_S)


def write_plainly(source: KafkaSide, stopping: threading.Event, random: Random) -> None:
    producer = source.producer(compression_type="lz4")
    for number in count():
        if stopping.wait(0.005):
            break
        producer.produce("uploads", random.randbytes(2_000_000 if number % 2000 == 0 else 200))
        producer.poll(0)
    assert producer.flush(LONG_WAIT_S) == 0


def is_in_sync(source: KafkaSide) -> bool:
    topics = source.admin.list_topics(timeout=LONG_WAIT_S).topics.values()
    return all(len(each.isrs) == 3 for topic in topics for each in topic.partitions.values())


def test_consumers_go_on_at_exactly_their_next_record() -> None:
    seed = int(os.environ.get("SEED", "1"))
    random, stopping, tools = Random(seed), threading.Event(), KafkaTools()
    with ExitStack() as stack:
        kafka = stack.enter_context(closing(ApacheKafka(3, starts_quickly=True, settings=REPLICATED | CLEANS_SOON)))
        klamm = stack.enter_context(LocalCluster(3, 1, spare=False, broker_config=CLEANS_SOON))
        admin = stack.enter_context(Admin(bootstrap_servers=klamm.bootstrap_servers))
        kafka.start()
        source, copy = KafkaSide(kafka.servers), KafkaSide(klamm.kafka_bootstrap_servers)
        wait_for(lambda: len(source.admin.list_topics(timeout=LONG_WAIT_S).brokers) == 3)
        for topic, settings in {"orders": {}, "prices": COMPACTED, "uploads": {"max.message.bytes": "3000000"}}.items():
            source.create(topic, 3, settings)
        threads = stack.enter_context(ThreadPoolExecutor(2))
        stack.callback(stopping.set)
        writers = [threads.submit(each, source, stopping, Random(seed)) for each in (write_transactions, write_plainly)]

        def start_copier() -> subprocess.Popen[bytes]:
            sides = ("--from", kafka.servers, "--bootstrap-servers", klamm.bootstrap_servers)
            process = stack.enter_context(subprocess.Popen([KLAMM, "migrate", "copy", *sides]))
            stack.callback(process.kill)
            return process

        def await_progress() -> None:
            def end() -> int:
                for writer in writers:
                    assert not writer.done(), writer.result()
                assert copier.poll() is None
                found = admin.list_offsets({ORDERS: -1}, within_ms=500).get(ORDERS)
                return found.offset if found else -1

            goal = wait_for(lambda: max(0, end()), timeout_s=LONG_WAIT_S) + 100
            wait_for(lambda: end() >= goal, timeout_s=LONG_WAIT_S)

        def read_with_java(side: KafkaSide, number: int, *options: str) -> list[str]:
            given = (
                "--bootstrap-server",
                side.servers,
                "--topic",
                "orders",
                "--group",
                "java",
                "--isolation-level",
                "read_committed",
            )
            return tools.run(
                "kafka-console-consumer", *given, *(("--max-messages", str(number)) if number else ()), *options
            ).split()

        def read_with_python(side: KafkaSide, number: int, reset: str) -> list[str]:
            with closing(side.consumer("python", auto_offset_reset=reset)) as consumer:
                consumer.subscribe(["orders"])
                found = [
                    each.value().decode()
                    for _ in range(number)
                    for each in consumer.consume(1, LONG_WAIT_S)
                    if not each.error()
                ]  # type: ignore[union-attr]
                consumer.commit(asynchronous=False)
                return found

        copier = start_copier()
        for number in range(int(os.environ.get("ROUNDS", "6"))):
            await_progress()
            fault = ("copier", "kafka", "klamm")[number % 3]
            print(f"round {number}: kill {fault}", flush=True)
            if fault == "copier":
                copier.kill()
                copier = start_copier()
            elif fault == "kafka":
                kafka.kill(
                    leader := source.admin.list_topics("orders", LONG_WAIT_S).topics["orders"].partitions[0].leader
                )
                await_progress()
                kafka.start_node(leader)
                wait_for(partial(is_in_sync, source), timeout_s=LONG_WAIT_S)
            else:
                klamm.kill(leader := klamm.leader_of("orders") or random.choice((1, 2, 3)))
                await_progress()
                klamm.start_node(leader)
        run = partial(migrate, source=kafka.servers, target=klamm.bootstrap_servers)
        print(run("verify").stdout)
        stopping.set()
        for writer in writers:
            writer.result()
        values = sorted(each[3].decode() for partition in range(3) for each in source.read("orders", partition))
        # Each group must have an offset in each partition, so it reads most of the records.
        before = len(values) - 37
        java = read_with_java(source, before, "--from-beginning")
        python = read_with_python(source, before, "earliest")
        print(run("verify").stdout, run("promote", "*").stdout, run("verify").stdout)
        java += read_with_java(copy, 0, "--timeout-ms", "20000")
        python += read_with_python(copy, 37, "error")
        assert sorted(java) == sorted(python) == values
        for topic, partition in ((topic, partition) for topic in ("orders", "uploads") for partition in range(3)):
            assert copy.read(topic, partition) == source.read(topic, partition)
        print(f"{len(values)} committed orders")
