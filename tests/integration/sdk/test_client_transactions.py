"""A program that reads, processes and writes in transactions, while transactions are aborted and brokers are killed."""

import subprocess
import sys
from random import Random

import pytest
from harness.klamm_command import run_klamm
from harness.samples import sample
from harness.waiting import WAIT_S
from klamm.client import Admin, Consumer, KafkaError, NewTopic, Producer, ProducerFencedError, TransactionAbortedError
from klamm.deploy.local import LocalCluster

WRITER = """
import sys
from klamm.client import Producer

servers, topic = sys.argv[1:]
producer = Producer(bootstrap_servers=servers, transactional_id=topic, transaction_timeout_ms=900_000)
with producer.transaction():
    producer.send(topic, b"committed", partition=0)
with producer.transaction():
    producer.send(topic, b"lost", partition=0).get(30)
    print("open", flush=True)
    sys.stdin.read()
"""
PARTITIONS = 3
RECORDS = 3000


class GiveUpError(Exception):
    """The program's own reason to abort."""


def fill(cluster: LocalCluster) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic(name, PARTITIONS, 3) for name in ("orders", "invoices")])
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        for number in range(RECORDS):
            producer.send("orders", b"%d" % number, partition=number % PARTITIONS)


def committed(cluster: LocalCluster, count: int) -> list[list[int]]:
    """The values in each partition of "invoices", as a reader of committed records gets them."""
    found: list[list[int]] = [[] for _ in range(PARTITIONS)]
    settings = {"auto_offset_reset": "earliest", "isolation_level": "read_committed"}
    with Consumer("invoices", bootstrap_servers=cluster.bootstrap_servers, **settings) as consumer:
        while sum(map(len, found)) < count:
            for records in consumer.poll(1000).values():
                for record in records:
                    found[record.partition].append(int(record.value))
        assert not consumer.poll(500), "nothing comes twice"
        ends = consumer.end_offsets(consumer.assignment())
        assert {partition: consumer.position(partition) for partition in ends} == ends
    return found


@pytest.mark.rules("T36")
def test_each_record_is_processed_once_and_in_order_whatever_is_killed() -> None:
    random = Random(36)
    with LocalCluster(brokers=3, controllers=3) as cluster:
        fill(cluster)
        servers = cluster.bootstrap_servers
        kills = [RECORDS // 4, RECORDS // 2]  # after this many records, the leader of a partition is killed
        down: int | None = None
        with (
            Consumer("orders", bootstrap_servers=servers, group_id="g", auto_offset_reset="earliest") as consumer,
            Producer(bootstrap_servers=servers, transactional_id="t") as producer,
        ):
            done = aborted = 0
            while done < RECORDS:
                if kills and done >= kills[0]:
                    kills.pop(0)
                    if down is not None:
                        cluster.start_node(down)
                        cluster.wait_until(lambda: all(len(isr) == 3 for isr in in_sync(cluster)))
                    down = cluster.wait_until(lambda: cluster.leader_of("invoices", 0))
                    cluster.kill(down)
                try:
                    with producer.transaction(consumer) as transaction:
                        polled = consumer.poll(1000, max_records=100)
                        for records in polled.values():
                            for record in records:
                                producer.send("invoices", record.value, partition=record.partition)
                        if random.random() < 0.2:
                            raise GiveUpError
                except GiveUpError, TransactionAbortedError:
                    aborted += 1
                else:
                    done += sum(map(len, polled.values())) if transaction.committed else 0
        assert aborted
        found = committed(cluster, RECORDS)
        assert found == [list(range(partition, RECORDS, PARTITIONS)) for partition in range(PARTITIONS)]


def in_sync(cluster: LocalCluster) -> list[tuple[int, ...]]:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        return [partition.isr for partition in admin.describe_topics(["invoices"])[0].partitions]


@pytest.mark.rules("T23")
def test_a_process_that_was_replaced_commits_nothing_more(plain_cluster: LocalCluster, fresh_topic: str) -> None:
    settings = {"bootstrap_servers": plain_cluster.bootstrap_servers, "transactional_id": fresh_topic}
    with Producer(**settings) as old, Producer(**settings) as new:
        old.begin_transaction()
        old.send(fresh_topic, b"old").get(WAIT_S)
        with new.transaction():
            new.send(fresh_topic, b"new")
        with pytest.raises(ProducerFencedError):
            old.commit_transaction()
        with pytest.raises(KafkaError):
            old.send(fresh_topic, b"old")
    with Consumer(
        fresh_topic,
        bootstrap_servers=plain_cluster.bootstrap_servers,
        auto_offset_reset="earliest",
        isolation_level="read_committed",
        consumer_timeout_ms=2000,
    ) as consumer:
        assert [record.value for record in consumer] == [b"new"]


def test_readers_go_on_without_waiting_for_the_time_out_of_a_program_that_was_killed(
    plain_cluster: LocalCluster, fresh_topic: str
) -> None:
    servers = plain_cluster.bootstrap_servers
    command = [sys.executable, "-c", WRITER, servers, fresh_topic]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as writer:
        assert writer.stdout is not None
        assert writer.stdout.readline() == "open\n"
        writer.kill()
    with Producer(bootstrap_servers=servers) as producer:
        producer.send(fresh_topic, b"after", partition=0)
    settings = {"auto_offset_reset": "earliest", "isolation_level": "read_committed"}
    found: list[bytes | None] = []
    with Consumer(fresh_topic, bootstrap_servers=servers, **settings) as consumer:
        while len(found) < 2:  # the transaction may stay open for longer than the test
            found += [record.value for records in consumer.poll(1000).values() for record in records]
    assert found == [b"committed", b"after"]


@pytest.mark.rules("B8")
def test_operators_find_and_end_what_keeps_readers_waiting(plain_cluster: LocalCluster, fresh_topic: str) -> None:
    servers = plain_cluster.bootstrap_servers

    def klamm(*arguments: str) -> str:
        done = run_klamm(*arguments, "--bootstrap-servers", servers, answer="committed\n")
        assert done.returncode == 0, done.stderr
        return done.stdout

    find, abort = (line.split()[1:] for line in sample("transactions-abort", {"billing-1": fresh_topic}).splitlines())
    with (
        Producer(bootstrap_servers=servers, transactional_id=fresh_topic, client_id="dead one") as dead,
        Admin(bootstrap_servers=servers) as admin,
    ):
        for by_partition in (True, False):
            dead.begin_transaction()
            dead.send(fresh_topic, b"open").get(WAIT_S)
            shown = klamm(*find, "--older-than", "0")
            assert f"klamm transactions abort --bootstrap-servers {servers} {fresh_topic}" in shown
            assert "dead one" in shown
            klamm("produce", fresh_topic, "--transactional")
            if by_partition:
                [found] = [each for each in admin.list_open_transactions() if each.topic_partition.topic == fresh_topic]
                admin.abort_transaction(found.abort_spec)
                dead.abort_transaction()
            else:
                klamm(*abort)
                with pytest.raises(ProducerFencedError):
                    dead.commit_transaction()
    assert fresh_topic not in klamm("transactions", "find-hanging", "--older-than", "0")
    committed = ("--from-beginning", "--exit-at-end", "--isolation-level", "read_committed")
    assert klamm("consume", fresh_topic, *committed) == "committed\n" * 2
