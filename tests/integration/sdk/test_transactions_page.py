"""The programs of docs/use/transactions.md write one invoice for each order, however often they are stopped."""

import signal
import subprocess
import sys

import pytest
from harness.samples import KAFKA_SERVERS, sample
from harness.waiting import WAIT_S
from klamm.client import Consumer, Producer
from klamm.deploy.local import LocalCluster
from klamm.testing import Kit

PROGRAMS = [sample("transactions-sdk"), sample("transactions-confluent")]


@pytest.mark.parametrize("program", PROGRAMS, ids=["klamm", "confluent_kafka"])
def test_each_order_gets_one_invoice(program: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with LocalCluster(brokers=1, controllers=1) as cluster:
        monkeypatch.setenv("KLAMM_BOOTSTRAP_SERVERS", cluster.bootstrap_servers)
        for line, wanted in (
            (KAFKA_SERVERS, cluster.kafka_bootstrap_servers),
            # After SIGKILL, the group waits for the dead member as long as this.
            ('group_id="billing"', 'group_id="billing", session_timeout_ms=6000'),
            ('"group.id": "billing",', '"group.id": "billing", "session.timeout.ms": 6000,'),
        ):
            program = program.replace(line, wanted)
        assert "9192" not in program and "9092" not in program and "6000" in program
        settings = {"bootstrap_servers": cluster.bootstrap_servers, "isolation_level": "read_committed"}
        with (
            Producer(bootstrap_servers=cluster.bootstrap_servers) as producer,
            Consumer("invoices", auto_offset_reset="earliest", **settings) as invoices,
        ):
            producer.send("orders", b"order 0", key=b"0").get(WAIT_S)  # creates the topic
            found: list[bytes] = []
            for last, how in ((100, signal.SIGKILL), (200, signal.SIGINT), (300, signal.SIGINT)):
                running = subprocess.Popen([sys.executable, "-c", program], stderr=subprocess.PIPE, text=True)
                try:
                    for number in range(max(1, last - 100), last):
                        producer.send("orders", b"order %d" % number, key=b"%d" % (number % 7))
                    producer.flush()
                    # All but the last time, the program is stopped in the middle of its work.
                    while len(found) < (last if last == 300 else last - 50):
                        assert running.poll() is None, running.communicate()[1]
                        found += [record.value for records in invoices.poll(100).values() for record in records]
                finally:
                    running.send_signal(how)
                    errors = running.communicate(timeout=WAIT_S)[1]
                assert errors.endswith("KeyboardInterrupt\n") or how is signal.SIGKILL
            assert sorted(found) == sorted(b"invoice for order %d" % number for number in range(300))


def test_a_program_with_confluent_kafka_ends_if_its_transaction_takes_too_long(klamm: Kit) -> None:
    """Its next start writes the invoices."""
    program = PROGRAMS[1].replace(KAFKA_SERVERS, klamm.bootstrap_servers)
    klamm.topic("orders").seed(["a", "b"])
    commit = klamm.on("EndTxn").hold()
    with subprocess.Popen([sys.executable, "-c", program], stderr=subprocess.PIPE, text=True) as first:
        try:
            commit.wait()
            klamm.time.advance(seconds=61)
            commit.release()
            assert "_FENCED" in first.communicate(timeout=WAIT_S)[1]
        finally:
            first.kill()
    klamm.run([sys.executable, "-c", program])
    klamm.group("billing").wait_caught_up()
    assert [record.text for record in klamm.topic("invoices").records()] == ["invoice for a", "invoice for b"]


def run_with_aiokafka(klamm: Kit, name: str = "billing-1") -> None:
    own = {
        KAFKA_SERVERS: klamm.bootstrap_servers,
        "billing-1": name,
        'group_id="billing",': f'group_id="billing", client_id="{name}",',
    }
    klamm.run([sys.executable, "-c", sample("transactions-aiokafka", own)])


@pytest.mark.parametrize("fault", ["refusal", "crash"])
def test_a_program_with_aiokafka_survives(klamm: Kit, fault: str) -> None:
    klamm.topic("orders").seed(["1", "2"])
    invoices = klamm.topic("invoices")
    if fault == "refusal":
        klamm.on("Produce", topic="invoices").error("INVALID_RECORD")
    else:
        klamm.on("TxnOffsetCommit").kill()
    run_with_aiokafka(klamm)
    klamm.group("billing").wait_caught_up()
    assert [invoice.text for invoice in invoices.records()] == ["invoice for 1", "invoice for 2"]


def test_two_copies_with_aiokafka_can_write_the_same_invoice(klamm: Kit) -> None:
    klamm.topic("orders").seed(["1"])
    invoices = klamm.topic("invoices")
    with klamm.on("AddPartitionsToTxn").hold() as first_copy:
        run_with_aiokafka(klamm)
        first_copy.wait()
        klamm.on("JoinGroup", client="billing-1", times=None).lose_request().optional()  # it must not come back
        klamm.group("billing").evict()
        run_with_aiokafka(klamm, "billing-2")
        invoices.wait_for(count=1)
    assert [invoice.text for invoice in invoices.wait_for(count=2)] == ["invoice for 1"] * 2
