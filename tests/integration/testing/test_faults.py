"""Faults injected into the requests of real Kafka clients, on the cluster that the fixture `klamm` shares."""

import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import confluent_kafka
import pytest
from aiokafka import AIOKafkaProducer
from harness.free_ports import free_range
from harness.samples import sample
from harness.waiting import WAIT_S, wait_for
from klamm.deploy.control.fault import Fault
from klamm.deploy.control.server import ControlServer
from klamm.testing import Action, FaultRule, Kit, Selector, WaitTimeoutError

pytest_plugins = ["pytester"]
pytestmark = pytest.mark.klamm_allow_warnings("duplicate_records", "weak_acks")


def producer_of(klamm: Kit, **settings: object) -> Any:
    quick = {"client.id": "shop", "retry.backoff.ms": 10, "reconnect.backoff.ms": 10, "log_level": 0}
    return confluent_kafka.Producer({**klamm.client_settings("confluent-kafka"), **quick, **settings})


def send(producer: Any, *values: str, partition: int = 0) -> None:
    for value in values:
        producer.produce("orders", value, partition=partition)
        assert producer.flush(WAIT_S) == 0


@pytest.mark.job("main-paths")
@pytest.mark.parametrize(("is_idempotent", "stored"), [(False, ["a", "a"]), (True, ["a"])])
def test_a_lost_response_doubles_a_record_unless_the_producer_is_idempotent(
    klamm: Kit, is_idempotent: bool, stored: list[str]
) -> None:
    orders = klamm.topic("orders")
    fault = klamm.on("Produce", topic="orders", client="shop").lose_response()
    send(producer_of(klamm, **{"enable.idempotence": is_idempotent}), "a")
    assert [record.text for record in orders.records()] == stored
    lost, again = klamm.requests("Produce")
    assert (fault.hits, lost.outcome, lost.answered, lost.fault) == (1, "response_lost", None, "lose_response()")
    assert (again.outcome, again.acks, again.partitions[0].offset) == ("answered", -1, len(stored) - 1)
    assert lost.partitions[0].checksum == again.partitions[0].checksum
    assert lost.library.startswith("confluent-kafka-python ")
    assert "Produce orders-0 1 record at 0 -> response lost <== lose_response()" in klamm.timeline()


def test_counts_hold_across_brokers_and_outlive_one(klamm: Kit) -> None:
    klamm.topic("orders", partitions=3, replicas=1)
    leaders = [klamm.cluster.leader_of("orders", number) or 0 for number in range(3)]
    fault = klamm.on("Produce", nth=3, times=2).delay(0)
    producer = producer_of(klamm)
    send(producer, "first", partition=0)
    send(producer, "second", partition=1)
    klamm.cluster.kill(leaders[0])
    send(producer, "third", partition=2)
    klamm.cluster.start_node(leaders[0])
    send(producer_of(klamm), "fourth", "fifth", partition=0)
    seen = klamm.requests("Produce")
    assert [(each.broker, bool(each.fault)) for each in seen[:4]] == [
        (leaders[0], False),
        (leaders[1], False),
        (leaders[2], True),
        (leaders[0], True),
    ]
    assert (fault.hits, seen[-1].fault) == (2, None)


def test_a_paused_broker_keeps_no_call_waiting_and_gets_the_fault_later(klamm: Kit) -> None:
    klamm.cluster.pause(2)
    fault = klamm.slow_broker(2, 0.01)
    assert klamm.requests() == []
    klamm.cluster.resume(2)
    producer = producer_of(klamm, **{"bootstrap.servers": klamm.cluster.layout.node(2).kafka_address})
    assert producer.list_topics(timeout=WAIT_S)
    assert fault.wait().broker == 2


async def test_async_code_holds_a_request_and_lets_it_go_on(klamm: Kit) -> None:
    orders = await klamm.aio.topic("orders")
    async with AIOKafkaProducer(**klamm.client_settings("aiokafka")) as producer:
        async with klamm.aio.on("Produce").hold() as held:
            sent = await producer.send("orders", b"a")
            assert (await held.wait()).outcome == "pending"
            assert await orders.records() == []
            await held.release()
        assert (await sent).offset == 0
    assert [each.fault for each in await klamm.aio.requests("Produce")] == ["hold()"]


def test_a_fault_that_does_not_fire_says_what_was_seen_instead(klamm: Kit) -> None:
    klamm.topic("orders").seed(["the kit's own clients are never hit"])
    fault = klamm.on("Produce", topic="ordres").lose_request()
    send(producer_of(klamm), "a")
    with pytest.raises(WaitTimeoutError, match="no Produce request had topic='ordres'; they had 'orders'"):
        fault.wait(timeout_s=0)
    klamm.heal()
    assert klamm.unfired_faults() == [fault]
    fault.optional()
    assert klamm.unfired_faults() == []
    with pytest.raises(ValueError, match="there is no broker 4; the brokers are 1, 2, 3"):
        klamm.slow_broker(4, 1)
    for call in (klamm.on, klamm.requests):
        with pytest.raises(TypeError, match="cannot be selected by 'client_id'; did you mean 'client'"):
            call("Produce", client_id="shop")


@pytest.mark.klamm(brokers=1, secure=True, isolated=True)
def test_faults_select_the_user_behind_tls_and_a_login(klamm: Kit) -> None:
    klamm.topic("orders")
    klamm.cluster.allow("app", "write", topic="orders")
    klamm.on("Produce", user="app").lose_response()
    send(producer_of(klamm), "a")
    assert [(each.user, each.outcome) for each in klamm.requests("Produce")] == [
        ("app", "response_lost"),
        ("app", "answered"),
    ]


def test_the_workers_of_a_broker_take_faults_too() -> None:
    first = free_range(6)
    grpc, kafka, controller = (f"127.0.0.1:{first + 2 * each}" for each in range(3))
    with ExitStack() as stack:
        folder = Path(stack.enter_context(TemporaryDirectory()))
        control = stack.enter_context(closing(ControlServer(folder / "kit")))
        control.start()
        rule = FaultRule(Selector(api="Produce", broker=1001), Action(kind="lose_request"))
        fault = Fault(control, control.add(rule), rule)
        (folder / "node.properties").write_text(
            f"node.id=1\nnum.workers=2\nnum.partitions=2\ncontroller.quorum.voters=1@{controller}\n"
            f"listeners=GRPC://{grpc},KAFKA://{kafka},CONTROLLER://{controller}\nhttp.listener=none\n"
            f"log.dirs={folder}/data\nmetadata.log.dir={folder}/metadata\nnode.socket.dir={folder}/sockets\n"
        )
        options = "--config", str(folder / "node.properties"), "--new-quorum", "--testing", str(control.path)
        node = subprocess.Popen([sys.executable, "-P", "-m", "klamm.deploy.node", *options], stdout=subprocess.PIPE)
        stack.enter_context(node)
        stack.callback(node.terminate)
        assert node.stdout is not None and node.stdout.readline().startswith(b"READY ")
        producer = confluent_kafka.Producer({"bootstrap.servers": kafka, "log_level": 0})
        wait_for(lambda: len(producer.list_topics(timeout=WAIT_S).brokers) == 2)
        send(producer, "a", partition=0)
        send(producer, "b", partition=1)
        assert (fault.hits, {each.broker for each in control.requests("Produce")}) == (1, {1, 1001})


def test_the_example_of_the_page_passes_and_a_fault_that_never_fired_fails(pytester: pytest.Pytester) -> None:
    example = sample("faults-first")
    pytester.makepyfile(test_page=example, test_misspelt=example.replace('topic="invoices"', 'topic="invoice"'))
    result = pytester.runpytest_subprocess("--klamm-brokers=1", "-p", "no:randomly")
    result.assert_outcomes(passed=1, failed=1)
    assert sample("faults-never-fired") in result.stdout.str()
    result.stdout.fnmatch_lines(["*Requests that Klamm has seen*", "* Produce invoices-0 1 record at 0*"])
