"""`klamm.time`, `group.evict` and `group.rebalance`, with real clients on the shared cluster."""

import asyncio
import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from datetime import timedelta
from typing import Any

import confluent_kafka
import pytest
from harness.librdkafka import FREQUENT_METADATA
from harness.waiting import WAIT_S
from klamm.cli.app import app
from klamm.client import Admin, TopicPartition
from klamm.deploy.machine.errors import ClusterStateError
from klamm.proto.records.batch import parse_header
from klamm.testing import Kit
from typer.testing import CliRunner

CLASSIC = {"group.protocol": "classic", "heartbeat.interval.ms": 100, "session.timeout.ms": 45_000}
CONSUMER = {"group.protocol": "consumer"}
STATIC = {**CLASSIC, "group.instance.id": "one"}

KAFKA_MEMBER = """
import json, sys, confluent_kafka
consumer = confluent_kafka.Consumer(json.loads(sys.argv[1]))
consumer.subscribe(["orders"])
while True:
    consumer.poll(1)
"""
SDK_MEMBER = """
from klamm.client import Consumer, Producer
producer = Producer(transactional_id="shop")
producer.init_transactions()
producer.begin_transaction()
producer.send("orders", b"open").get()
for _ in Consumer("orders", group_id="billing", client_id="doomed", session_timeout_ms=45_000):
    pass
"""

type Run = Callable[..., "subprocess.Popen[bytes]"]


@pytest.fixture
def run(klamm: Kit) -> Iterator[Run]:
    """Starts a script, with settings of confluent-kafka as its argument."""
    with ExitStack() as stack:

        def start(script: str, settings: dict[str, Any] | None = None) -> subprocess.Popen[bytes]:
            argument = json.dumps(settings_of(klamm, "doomed", settings or {}))
            process = stack.enter_context(subprocess.Popen([sys.executable, "-c", script, argument]))
            stack.callback(process.kill)
            return process

        yield start


def kill(process: subprocess.Popen[bytes]) -> None:
    process.kill()
    process.wait()


def settings_of(klamm: Kit, client: str, more: dict[str, Any]) -> dict[str, Any]:
    usual = {"bootstrap.servers": klamm.bootstrap_servers, "group.id": "billing", "client.id": client}
    return {**usual, **FREQUENT_METADATA, **more}


def clients(klamm: Kit) -> list[str]:
    return sorted(member.client_id for member in klamm.group("billing").members())


class Member:
    """A consumer in this process, which notes its callbacks."""

    def __init__(self, klamm: Kit, settings: dict[str, Any]) -> None:
        self._klamm = klamm
        self._consumer = confluent_kafka.Consumer(settings_of(klamm, "healthy", settings))
        self.events: list[str] = []
        self._consumer.subscribe(
            ["orders"],
            on_assign=lambda _, partitions: self.events.extend(["assign"] if partitions else []),
            on_revoke=lambda *_: self.events.append("revoke"),
            on_lost=lambda *_: self.events.append("lost"),
        )
        self.close = self._consumer.close

    def poll_until(self, condition: Callable[[], object]) -> None:
        self._klamm.wait_until(lambda: (self._consumer.poll(0.02), condition())[1])

    def has(self, count: int) -> bool:
        return len(self._consumer.assignment()) == count


def transactional(klamm: Kit, name: str = "shop") -> confluent_kafka.Producer:
    settings = {"bootstrap.servers": klamm.bootstrap_servers, "transactional.id": name, "retry.backoff.ms": 10}
    producer = confluent_kafka.Producer({**settings, "transaction.timeout.ms": 600_000})
    producer.init_transactions(WAIT_S)
    producer.list_topics("orders", WAIT_S)
    producer.begin_transaction()
    return producer


def values(klamm: Kit, topic: str = "orders") -> list[bytes | None]:
    return [record.value for record in klamm.topic(topic).records()]


def stored(klamm: Kit, topic: str) -> list[int]:
    """How many records and markers each replica of the first partition has in its files."""
    counts = []
    for broker in klamm.cluster.layout.brokers:
        data = b"".join(path.read_bytes() for path in sorted((broker.data_folder / f"{topic}-0").glob("*.log")))
        counts.append(0)
        while data:
            header = parse_header(data)
            counts[-1] += header.record_count
            data = data[header.size_bytes :]
    return counts


# --- sessions ---


@pytest.mark.parametrize("protocol", [CLASSIC, CONSUMER, STATIC], ids=["classic", "consumer", "static"])
def test_the_session_of_a_killed_member_ends_and_a_healthy_one_stays(
    klamm: Kit, run: Run, protocol: dict[str, Any]
) -> None:
    klamm.topic("orders", 2)
    doomed = run(KAFKA_MEMBER, protocol)
    with closing(Member(klamm, CONSUMER if protocol is CONSUMER else CLASSIC)) as healthy:
        healthy.poll_until(lambda: healthy.has(1))
        klamm.time.advance(days=1)
        assert clients(klamm) == ["doomed", "healthy"]
        kill(doomed)
        klamm.time.advance(seconds=23)
        assert clients(klamm) == ["doomed", "healthy"]
        klamm.group("billing").move_coordinator()
        klamm.time.advance(timedelta(seconds=23))
        assert clients(klamm) == ["healthy"]
        healthy.poll_until(lambda: healthy.has(2))
        assert "lost" not in healthy.events


def test_a_killed_static_member_keeps_its_place_as_in_kafka(klamm: Kit, run: Run) -> None:
    static = {**CONSUMER, "group.instance.id": "one"}
    klamm.topic("orders")
    doomed = run(KAFKA_MEMBER, static)
    klamm.group("billing").wait_stable(1)
    kill(doomed)
    with closing(Member(klamm, static)) as early:
        early.poll_until(lambda: [each for each in klamm.requests() if each.error == "UNRELEASED_INSTANCE_ID"])
    klamm.time.end_dead_sessions()
    with closing(Member(klamm, static)) as successor:
        successor.poll_until(lambda: successor.has(1))


def test_a_member_whose_heartbeat_is_held_loses_its_session(klamm: Kit) -> None:
    klamm.topic("orders")
    with closing(Member(klamm, CLASSIC)) as member:
        member.poll_until(lambda: member.has(1))
        held = klamm.on("Heartbeat").hold()
        held.wait()
        klamm.time.end_dead_sessions()
        assert clients(klamm) == ["healthy"]
        asyncio.run(klamm.aio.time.advance(seconds=46))
        assert clients(klamm) == []
        held.release()
        member.poll_until(lambda: member.events == ["assign", "lost", "assign"])


@pytest.mark.parametrize(("instance", "left"), [({}, ["healthy"]), (STATIC, ["doomed", "healthy"])])
def test_a_rebalance_stops_waiting_for_a_member_with_a_long_session(
    klamm: Kit, run: Run, instance: dict[str, Any], left: list[str]
) -> None:
    """A static member keeps its place. librdkafka refuses such time-outs, so the SDK is the doomed one."""
    klamm.topic("orders", 2)
    script = (
        "from klamm.client import Consumer\n"
        "list(Consumer('orders', group_id='billing', client_id='doomed', session_timeout_ms=900_000, "
        f"max_poll_interval_ms=100_000, group_instance_id={instance.get('group.instance.id')!r}))"
    )
    doomed = run(script)
    klamm.group("billing").wait_stable(1)
    kill(doomed)
    with closing(Member(klamm, {**CLASSIC, "max.poll.interval.ms": 100_000})) as healthy:
        healthy.poll_until(lambda: len(clients(klamm)) == 2)
        klamm.time.advance(seconds=50)
        assert (clients(klamm), healthy.events) == (["doomed", "healthy"], [])
        klamm.time.advance(seconds=51)
        healthy.poll_until(lambda: healthy.events)
        assert clients(klamm) == left
    klamm.time.end_dead_sessions()


def test_the_session_and_the_transaction_of_a_killed_program_end_and_nothing_else_ages(klamm: Kit, run: Run) -> None:
    orders = klamm.topic("orders", settings={"retention.ms": 60_000})
    program = run(SDK_MEMBER)
    klamm.group("billing").wait_stable(1)
    orders.seed(["behind it"])
    klamm.time.end_dead_sessions()
    assert (clients(klamm), values(klamm)) == (["doomed"], [])
    kill(program)
    klamm.time.end_dead_sessions()
    assert (clients(klamm), values(klamm)) == ([], [b"behind it"])


@pytest.mark.parametrize("protocol", [CLASSIC, CONSUMER], ids=["classic", "consumer"])
def test_a_rebalance_revokes_and_an_eviction_loses_the_partitions(klamm: Kit, protocol: dict[str, Any]) -> None:
    klamm.topic("orders", 2)
    billing = klamm.group("billing")
    with pytest.raises(ClusterStateError, match="has no members"):
        billing.rebalance()
    with closing(Member(klamm, protocol)) as member:
        member.poll_until(lambda: member.has(2))
        billing.rebalance()
        member.poll_until(lambda: member.events == ["assign", "revoke", "assign"] and member.has(2))
        with pytest.raises(ClusterStateError, match="no member with the client id 'shop', only 'healthy'"):
            billing.evict(client="shop")
        billing.evict(client="healthy")
        member.poll_until(lambda: member.events[3:] == ["lost", "assign"] and member.has(2))


# --- transactions and offsets ---


def test_a_transaction_times_out_and_its_id_and_producer_expire(klamm: Kit) -> None:
    orders = klamm.topic("orders", settings={"retention.ms": -1})
    producer = transactional(klamm)
    producer.produce("orders", b"open")
    producer.flush(WAIT_S)
    orders.seed(["behind it"])
    klamm.time.advance(minutes=6)
    assert values(klamm) == []
    klamm.time.advance(minutes=4)
    assert values(klamm) == [b"behind it"]
    with pytest.raises(confluent_kafka.KafkaException):
        producer.commit_transaction(WAIT_S)
    with Admin() as admin:
        klamm.time.advance(days=2)
        assert "shop" in [each.transactional_id for each in admin.list_transactions()]  # beside those of earlier tests
        assert admin.describe_producers([TopicPartition("orders", 0)]) == {("orders", 0): []}
        klamm.time.advance(days=5)
        assert admin.list_transactions() == []


def test_offsets_expire_when_their_group_has_been_empty_for_a_week(klamm: Kit, run: Run) -> None:
    klamm.topic("orders", settings={"retention.ms": -1}).seed(["a"])
    billing = klamm.group("billing")
    program = run(KAFKA_MEMBER, {**CLASSIC, "auto.offset.reset": "earliest", "auto.commit.interval.ms": 20})
    billing.wait_caught_up()
    klamm.time.advance(days=30)
    kill(program)
    klamm.time.advance(days=4)
    assert billing.committed() == {("orders", 0): 1}
    billing.move_coordinator()
    klamm.time.advance(days=3, hours=1)
    assert billing.committed() == {}


def test_the_command_deletes_the_groups_that_have_been_empty_for_a_given_time(klamm: Kit) -> None:
    def delete(*words: str) -> int:
        return CliRunner().invoke(app, ["groups", "delete", *words, "--yes"]).exit_code

    klamm.topic("orders").seed(["a"])
    offsets = {TopicPartition("orders", 0): 1}
    with Admin() as admin:
        admin.alter_consumer_group_offsets("old", offsets)
        klamm.time.advance(days=3)
        admin.alter_consumer_group_offsets("new", offsets)
        assert [delete(), delete("--empty-for", "2"), delete("--empty-for", "0d")] == [2, 2, 2]
        assert delete("new", "--empty-for", "2d") == 2
        assert admin.delete_empty_consumer_groups(["new", "missing"], 86_400_000) == []
        assert delete("--empty-for", "2d") == 0
        assert {group.group_id for group in admin.list_consumer_groups()} & {"old", "new"} == {"new"}


# --- logs ---


@pytest.mark.job("main-paths")
def test_retention_deletes_what_was_aged_and_not_what_came_later(klamm: Kit) -> None:
    orders = klamm.topic("orders", settings={"retention.ms": 3_600_000})
    by_size = klamm.topic("by-size", settings={"retention.ms": -1, "retention.bytes": 1_500, "segment.bytes": 2_000})
    for name in "abc":
        by_size.seed([name * 1_000])
    orders.seed(["old"])
    klamm.time.advance(minutes=40)
    assert values(klamm, "by-size") == [b"b" * 1_000, b"c" * 1_000]
    orders.seed(["young"])
    orders.move_leader()
    klamm.time.advance(minutes=40)
    assert values(klamm) == [b"young"]
    klamm.time.advance(days=8)
    orders.seed(["new"])
    klamm.time.advance(seconds=1)
    assert (values(klamm), stored(klamm, "orders")) == ([b"new"], [1, 1, 1])
    assert klamm.cluster.describe().healthy


@pytest.mark.job("main-paths")
def test_compaction_waits_for_its_lag_and_then_removes_tombstones_and_markers(klamm: Kit) -> None:
    orders = klamm.topic("orders", settings={"cleanup.policy": "compact", "min.compaction.lag.ms": 3_600_000})
    orders.seed(["1", "2"], key="kept")
    orders.seed(["3", None], key="deleted")
    orders.seed(["4"], key="kept", aborted=True)
    klamm.time.advance(minutes=40)
    assert values(klamm) == [b"1", b"2", b"3", None]
    orders.seed(["5", "6"], key="young")
    klamm.time.advance(minutes=40)
    assert values(klamm) == [b"2", None, b"5", b"6"]
    klamm.time.advance(days=2)
    assert (values(klamm), stored(klamm, "orders")) == ([b"2", b"6"], [2, 2, 2])
    assert klamm.cluster.describe().healthy


def test_a_broker_that_was_down_learns_of_the_advance(klamm: Kit) -> None:
    orders = klamm.topic("orders", settings={"retention.ms": 3_600_000})
    table = klamm.topic("table", settings={"cleanup.policy": "compact"})
    orders.seed(["old"])
    table.seed(["1", None], key="deleted")
    klamm.cluster.stop_node(3)
    klamm.time.advance(minutes=40)
    assert values(klamm, "table") == [None]
    orders.seed(["young"])
    klamm.heal()
    orders.move_leader(to=3)
    klamm.time.advance(minutes=40)
    assert values(klamm) == [b"young"]
    klamm.time.advance(days=1)
    assert stored(klamm, "table") == [0, 0, 0]
