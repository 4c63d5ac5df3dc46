"""`run` with real processes, and the samples of docs/use/service*.md.

tests/simulator/tests/test_services.py tests the rules that both consumers share.
"""

import asyncio
import json
import os
import signal
import sqlite3
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import pytest
from harness.sample_project import run_pytest, write_files
from harness.samples import run_shell, sample
from harness.waiting import WAIT_S
from klamm.client import (
    AsyncConsumer,
    AsyncProducer,
    Consumer,
    ConsumerRecord,
    IllegalStateError,
    KafkaConfigurationError,
    Producer,
)
from klamm.proto.errors import TopicAuthorizationFailedError
from klamm.schemas import Registry
from klamm.testing import Kit
from pydantic import BaseModel


class Order(BaseModel):
    id: int


@pytest.fixture
def orders(klamm: Kit) -> Iterator[Consumer]:
    klamm.topic("orders", partitions=1).seed(["0", "1", "2", "3"])
    klamm.topic("invoices", partitions=1)
    with Consumer("orders", group_id="billing", auto_offset_reset="earliest") as consumer:
        yield consumer


@pytest.mark.parametrize(
    "service",
    [sample("service-billing"), sample("service-asyncio"), sample("service-batches")],
    ids=["blocking", "asyncio", "batches"],
)
def test_the_guides_service_bills_an_order_that_was_sent_back(klamm: Kit, tmp_path: Path, service: str) -> None:
    write_files(tmp_path, service, sample("service-models"))
    billing = klamm.run("python -B billing.py billing-1", cwd=tmp_path)
    assert '{"order":1,"cents":350}' in run_shell(sample("service-try"), tmp_path)
    klamm.topic("orders.dead").wait_for(count=1)
    assert billing.stop() == 0

    write_files(tmp_path, sample("service-models", {"milk": "gold"}))
    billing.start()
    assert "gold has no price" in run_shell(sample("service-dead-letters"), tmp_path)
    klamm.group("billing").wait_caught_up()
    assert sorted(invoice.json["order"] for invoice in klamm.topic("invoices").wait_for(count=2)) == [1, 2]
    assert billing.pid is not None
    os.kill(billing.pid, signal.SIGINT)
    assert billing.wait() == 0
    assert klamm.warnings() == []


def test_the_guides_tests_pass_without_faults(tmp_path: Path) -> None:
    write_files(tmp_path, sample("service-billing"), sample("service-models"), sample("service-test"))
    assert "warnings about clients" not in run_pytest(tmp_path, "2 passed", "--klamm-explore-seconds=0")


@pytest.mark.job("main-paths")
def test_a_signal_ends_it_after_the_current_record(klamm: Kit, orders: Consumer) -> None:
    finished = []

    def handle(record: ConsumerRecord) -> None:
        if record.offset == 1:
            signal.raise_signal(signal.SIGTERM)
        finished.append(record.offset)

    previous = signal.signal(signal.SIGTERM, signal.SIG_DFL)
    try:
        orders.run(handle)
    finally:
        signal.signal(signal.SIGTERM, previous)
    assert finished == [0, 1]
    assert klamm.group("billing").committed() == {("orders", 0): 2}
    assert next(orders).offset == 2


def test_an_exit_in_the_handler_commits_only_the_records_before_it(klamm: Kit, orders: Consumer) -> None:
    with pytest.raises(SystemExit):
        orders.run(lambda record: record.offset < 2 or sys.exit())
    orders.close()
    assert klamm.group("billing").committed() == {("orders", 0): 2}


@pytest.mark.parametrize("transactional_id", ["billing-1", None])
def test_a_missing_permission_ends_it_and_blames_no_record(
    klamm: Kit, orders: Consumer, transactional_id: str | None
) -> None:
    dead_letters = klamm.topic("dead")
    klamm.on("Produce", topic="invoices").error("TOPIC_AUTHORIZATION_FAILED")
    with Producer(transactional_id=transactional_id) as producer, pytest.raises(TopicAuthorizationFailedError):
        orders.run(lambda order: producer.send("invoices", order.value), producer, dead_letter_topic="dead", attempts=1)
    orders.close()
    assert sum(klamm.group("billing").committed().values()) == 0
    assert dead_letters.records() == []


@pytest.mark.job("main-paths")
@pytest.mark.parametrize("is_committed", [True, False])
def test_a_commit_that_times_out_counts_once(klamm: Kit, is_committed: bool) -> None:
    def bill(record: ConsumerRecord) -> None:
        producer.send("invoices", record.value)
        if record.offset == 1:
            consumer.wakeup()

    klamm.topic("orders", partitions=1).seed(["0", "1"])
    invoices = klamm.topic("invoices", partitions=1)
    klamm.on("EndTxn").delay(3, after_work=is_committed)
    consumer = Consumer("orders", group_id="billing", auto_offset_reset="earliest", max_poll_records=1)
    with consumer, Producer(transactional_id="billing-1", max_block_ms=2000) as producer:
        consumer.run(bill, producer, attempts=1)
    assert [invoice.text for invoice in invoices.wait_for(count=2)] == ["0", "1"]


def test_an_outage_of_the_registry_uses_no_attempt(klamm: Kit, caplog: pytest.LogCaptureFixture) -> None:
    def copy(record: ConsumerRecord[Order]) -> None:
        producer.send("copies", record.value)
        consumer.wakeup()

    with Producer(value_type=Order, registry=Registry(klamm.registry_url)) as shop:
        shop.send("orders", Order(id=1))
    klamm.on("GetSchema", times=2).error(503)
    klamm.on("RegisterSchema", times=2).error(503)
    registry = Registry(klamm.registry_url)
    consumer = Consumer("orders", group_id="billing", auto_offset_reset="earliest", value_type=Order, registry=registry)
    with consumer, Producer(value_type=Order, registry=registry, transactional_id="billing-1") as producer:
        consumer.run(copy, producer, attempts=1)
    assert len(klamm.topic("copies").wait_for(count=1)) == 1
    assert caplog.text.count("service_interrupted") >= 4


def test_the_commands_leave_out_a_dead_letter_that_was_aborted(klamm: Kit, orders: Consumer, tmp_path: Path) -> None:
    def handle(record: ConsumerRecord) -> None:
        if record.offset == 0:
            raise LookupError
        orders.wakeup()

    dead_letters = klamm.topic("dead", partitions=1)
    klamm.on("TxnOffsetCommit").error("ILLEGAL_GENERATION")
    with Producer(transactional_id="billing-1") as producer:
        orders.run(handle, producer, dead_letter_topic="dead", attempts=1)
    assert len(dead_letters.records(isolation_level="read_uncommitted")) == 2
    assert len(json.loads(run_shell("klamm queues dead-letters billing --topic dead --json", tmp_path))) == 1
    assert "--topic" in run_shell("klamm queues dead-letters billing", tmp_path, exit_code=1)


def test_wrong_arguments_are_refused_before_anything_is_committed(klamm: Kit, orders: Consumer) -> None:
    def generator(_: ConsumerRecord) -> Iterator[None]:
        yield

    with Producer() as producer, Producer(acks=0) as careless:
        cases: list[dict[str, Any]] = [
            {"handler": generator},
            {"handler": asyncio.sleep},
            {"handler": lambda _: asyncio.sleep(0), "producer": producer, "dead_letter_topic": "dead"},
            {"producer": AsyncProducer()},
            {"producer": careless},
            {"dead_letter_topic": "dead"},
            {"producer": producer, "dead_letter_topic": "orders"},
            {"attempts": 0},
        ]
        for arguments in cases:
            with pytest.raises(KafkaConfigurationError):
                orders.run(**{"handler": print, **arguments})
    with pytest.raises(KafkaConfigurationError, match="max_records"):
        orders.run_batches(print, max_records=0)
    with Consumer("orders") as without_group, pytest.raises(IllegalStateError, match="group_id"):
        without_group.run(print)
    assert klamm.group("billing").committed() == {}


def test_the_guides_handler_waits_out_an_outage(klamm: Kit, orders: Consumer) -> None:
    outages = [sqlite3.OperationalError() for _ in range(3)]

    def save_order(_: bytes) -> None:
        if outages:
            raise outages.pop()
        orders.wakeup()

    names: dict[str, Any] = {"psycopg": sqlite3, "save_order": save_order}  # both follow PEP 249
    exec(sample("service-outage"), names)
    orders.run(names["store"], attempts=1)
    assert klamm.group("billing").committed() == {("orders", 0): 1}


def test_the_guides_health_check_fails_only_while_a_call_hangs(orders: Consumer) -> None:
    def status() -> int:
        with closing(HTTPConnection("127.0.0.1", names["health"].server_port, timeout=WAIT_S)) as connection:
            connection.request("GET", "/")
            return connection.getresponse().status

    def hang(_: ConsumerRecord) -> None:
        deadline_s = time.monotonic() + WAIT_S
        while status() != 503:
            assert time.monotonic() < deadline_s
        orders.wakeup()

    names: dict[str, Any] = {"orders": orders}
    exec(sample("service-health", {"8080": "0", "> 600": "> 0.01"}), names)
    with names["health"]:
        try:
            assert status() == 200
            orders.run(hang, attempts=1)
            assert status() == 200
        finally:
            names["health"].shutdown()


def test_the_guides_threads_all_work_at_once(klamm: Kit) -> None:
    klamm.topic("orders", partitions=1).seed([str(number) for number in range(50)])
    consumer = AsyncConsumer("orders", group_id="billing", auto_offset_reset="earliest")
    all_at_work = threading.Barrier(50, consumer.wakeup, WAIT_S)
    names: dict[str, Any] = {
        "orders": consumer,
        "invoices": AsyncProducer(transactional_id="billing-1"),
        "make_invoice": lambda _: b"%d" % all_at_work.wait(),
    }
    exec(sample("service-threads"), names)
    asyncio.run(names["main"]())
    assert sorted(invoice.json for invoice in klamm.topic("invoices").wait_for(count=50)) == list(range(50))


@pytest.mark.klamm(brokers=1, settings={"group.min.session.timeout.ms": 1000})
@pytest.mark.parametrize(("transactional_id", "concurrency"), [(None, 1), ("billing-1", 50)])
async def test_a_handler_that_blocks_the_loop_is_not_repeated_for_ever(
    klamm: Kit, transactional_id: str | None, concurrency: int
) -> None:
    async def block(record: ConsumerRecord) -> None:
        if record.offset == 1:
            time.sleep(3)  # noqa: ASYNC251

    klamm.topic("orders", partitions=1).seed(["quick", "slow", "quick"])
    with pytest.raises(KafkaConfigurationError, match=r"offset 1 .* session_timeout_ms"):
        session: dict[str, Any] = {"session_timeout_ms": 1500, "heartbeat_interval_ms": 200}
        consumer = AsyncConsumer("orders", group_id="billing", auto_offset_reset="earliest", **session)
        async with consumer, AsyncProducer(transactional_id=transactional_id) as producer:
            await consumer.run(block, producer, concurrency=concurrency)
    assert klamm.group("billing").committed() == {("orders", 0): 1}
