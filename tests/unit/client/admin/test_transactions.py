"""Lists, descriptions and aborts of transactions, by admin clients and on the command line, against a fake cluster."""

import json
from collections.abc import Iterator
from itertools import islice
from typing import Any

import pytest
from harness.fake_broker import FakeCluster
from harness.fake_group_coordinator import GroupFault
from harness.fake_orders import cluster_with_orders
from harness.klamm_command import klamm
from klamm.cli import open_transactions
from klamm.client import Admin, Consumer, Producer, ProducerFencedError, TopicPartition
from klamm.client.structs import AbortTransactionSpec, TransactionListing
from klamm.proto.errors import (
    ErrorCode,
    IllegalArgumentError,
    TransactionalIdNotFoundError,
    UnknownTopicOrPartitionError,
)

PARTITION = TopicPartition("orders", 1)


@pytest.fixture
def cluster() -> Iterator[FakeCluster]:
    with cluster_with_orders(partitions=2) as cluster:
        yield cluster


@pytest.fixture
def admin(cluster: FakeCluster) -> Iterator[Admin]:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        yield admin


@pytest.fixture
def dead(cluster: FakeCluster) -> Iterator[Producer]:
    """A producer that has begun a transaction and does not go on."""
    with Producer(bootstrap_servers=cluster.bootstrap_servers, transactional_id="billing") as producer:
        producer.begin_transaction()
        producer.send("orders", b"1", partition=1).get(10)
        yield producer


def test_an_open_transaction_has_a_name_and_a_client(cluster: FakeCluster, admin: Admin, dead: Producer) -> None:
    assert (
        admin.list_transactions()
        == admin.list_transactions(["Ongoing"])
        == [TransactionListing("billing", cluster.transactions.by_id["billing"].producer_id, "Ongoing")]
    )
    assert admin.list_transactions(["Empty"]) == []
    described = admin.describe_transactions(["billing"])["billing"]
    assert (described.state, described.client_id, described.topic_partitions) == ("Ongoing", "billing", (PARTITION,))
    [found] = admin.list_open_transactions()
    assert (found.topic_partition, found.last_stable_offset, found.high_watermark) == (PARTITION, 0, 1)
    assert (found.transaction, found.is_hanging) == (described, False)
    assert [producer.producer_id for producer in admin.describe_producers([PARTITION])[PARTITION]] == [
        described.producer_id
    ]
    with pytest.raises(TransactionalIdNotFoundError, match="'biling'"):
        admin.describe_transactions(["billing", "biling"])


def test_fencing_aborts_the_transaction_and_stops_its_producer(
    cluster: FakeCluster, admin: Admin, dead: Producer
) -> None:
    admin.fence_producers(["billing"])
    assert cluster.transactions.by_id["billing"].timeout_ms == 1, "less than any transaction.max.timeout.ms"
    assert admin.list_open_transactions() == []
    with pytest.raises(ProducerFencedError):
        dead.commit_transaction()


@pytest.mark.job("slow")
def test_a_transaction_that_no_coordinator_knows_can_be_aborted(
    cluster: FakeCluster, admin: Admin, dead: Producer
) -> None:
    cluster.transactions.by_id.clear()
    [found] = admin.list_open_transactions()
    assert found.is_hanging
    admin.abort_transaction(found.abort_spec)
    assert cluster.partition(*PARTITION).last_stable_offset == 2
    # A topic may be so new that the broker has not heard of it, so the client asks again for a while.
    impatient = Admin(bootstrap_servers=cluster.bootstrap_servers, request_timeout_ms=1_000)
    with impatient:
        assert impatient.list_topics() == ["orders"], "now it is connected"
        with pytest.raises(UnknownTopicOrPartitionError):
            impatient.abort_transaction(AbortTransactionSpec(TopicPartition("missing", 0), 1, 0))


@pytest.mark.rules("B8")
@pytest.mark.job("slow")
def test_the_command_line_names_who_keeps_readers_waiting(cluster: FakeCluster, dead: Producer) -> None:
    shown = klamm("transactions", "find-hanging", cluster=cluster)
    assert shown.exit_code == 0, shown.output
    row = next(line.split() for line in shown.stdout.splitlines() if line.startswith("orders "))
    assert row[:4] == ["orders", "1", "0", "1"]
    assert {"billing", "/127.0.0.1", "open", "2023-11-14T22:13:20+00:00"} <= set(row)
    assert "klamm transactions abort billing" in shown.stdout
    [listed] = json.loads(klamm("transactions", "list", "--json", cluster=cluster).stdout)
    assert (listed["transactional_id"], listed["state"]) == ("billing", "Ongoing")
    assert "orders:1" in klamm("transactions", "describe", "billing", cluster=cluster).stdout
    assert klamm("transactions", "abort", "billing", cluster=cluster).exit_code == 0
    shown = klamm("transactions", "find-hanging", "--older-than", "0", cluster=cluster)
    assert shown.stdout == "No transaction has been open for more than 0 s.\n"


def test_the_command_line_does_not_advise_to_abort_what_is_committed(cluster: FakeCluster, dead: Producer) -> None:
    cluster.transactions.holds_markers = True
    dead.commit_transaction()
    shown = klamm("transactions", "find-hanging", cluster=cluster).stdout
    row = next(line.split() for line in shown.splitlines() if line.startswith("orders "))
    assert "ends" in row
    assert "klamm status" in shown and "klamm transactions abort" not in shown


@pytest.mark.job("slow")
def test_the_command_line_aborts_what_hangs_and_nothing_else(cluster: FakeCluster, dead: Producer) -> None:
    producer_id = str(cluster.transactions.by_id["billing"].producer_id)
    where = ("--topic", "orders", "--partition", "1", "--producer-id", producer_id)
    refused = klamm("transactions", "abort", *where, cluster=cluster)
    assert refused.exit_code == 1 and "klamm transactions abort billing" in refused.stderr
    cluster.transactions.by_id.clear()
    shown = klamm("transactions", "find-hanging", cluster=cluster).stdout
    assert f"klamm transactions abort {' '.join(where)}" in shown
    assert klamm("transactions", "abort", *where, cluster=cluster).exit_code == 0
    again = klamm("transactions", "abort", *where, cluster=cluster)
    assert again.exit_code == 1 and "has no open transaction in" in again.stderr


@pytest.mark.job("slow")
def test_a_transaction_whose_owner_may_not_be_seen_does_not_count_as_hanging(
    cluster: FakeCluster, admin: Admin, dead: Producer
) -> None:
    """To abort it in this partition would tear it apart."""
    producer_id = str(cluster.transactions.by_id.pop("billing").producer_id)
    refused = ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
    cluster.transactions.faults.append(GroupFault("DescribeTransactions", refused, times=3))
    [found] = admin.list_open_transactions()
    assert (found.transaction, found.is_hidden, found.is_hanging) == (None, True, False)
    shown = klamm("transactions", "find-hanging", cluster=cluster).stdout
    assert " hidden\n" in shown and "klamm transactions abort" not in shown
    where = ("--topic", "orders", "--partition", "1", "--producer-id", producer_id)
    aborted = klamm("transactions", "abort", *where, cluster=cluster)
    assert aborted.exit_code == 1 and "may belong to somebody" in aborted.stderr


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["abort"], "name a transactional id"),
        (["abort", "billing", "--topic", "orders"], "use either transactional ids"),
        (["abort", "--topic", "orders"], "use --topic, --partition and --producer-id together"),
        (["list", "--state", "Open"], "'Open' must be one of Empty, Ongoing"),
        (["describe", "biling"], "transactional id 'biling' does not exist (did you mean 'billing'?)"),
        (["abort", "biling"], "transactional id 'biling' does not exist (did you mean 'billing'?)"),
    ],
)
def test_wrong_arguments_are_explained(
    cluster: FakeCluster, dead: Producer, arguments: list[str], message: str
) -> None:
    refused = klamm("transactions", *arguments, cluster=cluster)
    assert refused.exit_code in (1, 2)
    assert message in " ".join(refused.stderr.split())


def values(cluster: FakeCluster, *options: str) -> list[str]:
    shown: Any = klamm("consume", "orders", "--from-beginning", "--exit-at-end", *options, cluster=cluster)
    assert shown.exit_code == 0, shown.stderr
    return sorted(shown.stdout.split())


@pytest.mark.job("slow")
def test_produce_writes_all_lines_or_none(cluster: FakeCluster) -> None:
    written = klamm("produce", "orders", "--transactional", cluster=cluster, stdin=b"a\nb\nc\n")
    assert (written.exit_code, written.stderr) == (0, "Wrote 3 records to orders.\n")
    failed = klamm("produce", "orders", "--transactional", "-k", ":", cluster=cluster, stdin=b"k:d\nk:e\nf\n")
    assert failed.exit_code == 1
    assert failed.stderr == "klamm: line 3: it does not contain the key separator ':'; no line was written\n"
    assert values(cluster) == ["a", "b", "c"]
    assert klamm("produce", "orders", "--transactional", "--acks", "1", cluster=cluster, stdin=b"").exit_code == 2
    assert klamm("consume", "orders", "--isolation-level", "all", cluster=cluster).exit_code == 2


@pytest.mark.job("slow")
def test_blocking_clients_read_process_and_write(cluster: FakeCluster) -> None:
    cluster.create_topic("invoices", 1)
    servers = cluster.bootstrap_servers
    with Producer(bootstrap_servers=servers) as producer:
        for number in range(50):
            producer.send("orders", b"%d" % number)
    wanted = sorted(b"%d" % number for number in range(50))
    with (
        Consumer("orders", bootstrap_servers=servers, group_id="g", auto_offset_reset="earliest") as consumer,
        Producer(bootstrap_servers=servers, transactional_id="t") as producer,
    ):
        written, rounds = 0, 0
        while written < 50:
            rounds += 1
            try:
                with producer.transaction(consumer) as transaction:
                    polled = consumer.poll(100, max_records=7)
                    for records in polled.values():
                        for record in records:
                            producer.send("invoices", record.value)
                    if rounds % 3 == 1:
                        raise ZeroDivisionError
            except ZeroDivisionError:
                continue
            assert transaction.committed
            written += sum(map(len, polled.values()))
        producer.begin_transaction()
        producer.send("invoices", b"lost")
        producer.flush()
        producer.abort_transaction()
    reader = Consumer(
        "invoices",
        bootstrap_servers=servers,
        auto_offset_reset="earliest",
        isolation_level="read_committed",
        consumer_timeout_ms=20_000,
    )
    with reader:
        assert sorted(record.value for record in islice(reader, len(wanted))) == wanted
        assert reader.poll(100) == {}, "an aborted record"


@pytest.mark.job("slow")
def test_readers_skip_aborted_records_by_default(cluster: FakeCluster, dead: Producer) -> None:
    dead.abort_transaction()
    with dead.transaction():
        dead.send("orders", b"2", partition=1)
    with Consumer("orders", bootstrap_servers=cluster.bootstrap_servers, auto_offset_reset="earliest") as consumer:
        assert next(consumer).value == b"2"
    assert values(cluster) == ["2"]
    assert values(cluster, "--isolation-level", "read_uncommitted") == ["1", "2"]


def test_a_partition_ends_at_its_open_transaction(cluster: FakeCluster, dead: Producer) -> None:
    with Consumer(bootstrap_servers=cluster.bootstrap_servers) as consumer:
        assert consumer.end_offsets([PARTITION]) == {PARTITION: 0}
        assert consumer.end_offsets([PARTITION], isolation_level="read_uncommitted") == {PARTITION: 1}
        with pytest.raises(IllegalArgumentError):
            consumer.end_offsets([PARTITION], isolation_level="all")  # type: ignore[arg-type]


@pytest.mark.job("slow")
def test_consume_says_when_an_open_transaction_shortens_its_range(cluster: FakeCluster, dead: Producer) -> None:
    def notes(*options: str) -> str:
        shown = klamm("consume", "orders", *options, cluster=cluster)
        assert shown.exit_code == 0
        return shown.stderr

    dead.commit_transaction()
    assert not notes("--offset", ":end")
    dead.begin_transaction()
    dead.send("orders", b"2", partition=1).get(10)
    assert "orders-1 from offset 2" in notes("--offset", ":end")
    assert not notes("--offset", ":1")
    assert not notes("--offset", ":end", "--isolation-level", "read_uncommitted")


@pytest.mark.job("sdk")
def test_consume_says_when_it_waits_for_an_open_transaction(
    cluster: FakeCluster, dead: Producer, monkeypatch: pytest.MonkeyPatch
) -> None:
    notes = []

    def commit_after_note(note: str, _: object) -> None:
        notes.append(note)
        dead.commit_transaction()

    monkeypatch.setattr(open_transactions, "_CHECK_INTERVAL_S", 0)
    monkeypatch.setattr(open_transactions, "say", commit_after_note)
    assert klamm("consume", "orders", "--max-messages", "1", cluster=cluster).stdout == "1\n"
    [note] = notes
    assert "orders-1 from offset 0" in note
