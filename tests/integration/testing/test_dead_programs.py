"""The sessions of a killed program end, and those of others stay, whatever happens to their coordinators."""

import os
import signal
import threading

import pytest
from klamm.client import Admin
from klamm.testing import Kit, Program, program_sessions, wait_until

# The sessions of 45 s and the transaction's minute are longer than the kit's waits.
MEMBER = """
import os, sys, confluent_kafka, klamm.client
kind, name = sys.argv[1:]
settings = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"], "group.id": "billing", "client.id": name}
if kind == "sdk":
    list(klamm.client.Consumer("orders", group_id="billing", client_id=name, session_timeout_ms=45_000))
elif kind == "share":
    consumer = confluent_kafka.ShareConsumer(settings)
else:
    consumer = confluent_kafka.Consumer({**settings, "group.protocol": kind})
consumer.subscribe(["orders"])
while True:
    consumer.poll(1)
"""
OPEN_TRANSACTION = """
import signal, sys
from klamm.client import Producer
producer = Producer(transactional_id=sys.argv[1])
producer.init_transactions()
producer.begin_transaction()
producer.send(sys.argv[1], b"open").get()
print("open")
signal.pause()
"""
# Each process has a new transactional id. Its invoice is the stable end of the topic when it got the order.
BILLING = """
import os, signal, sys, uuid
from confluent_kafka import Consumer, Producer, TopicPartition
servers = {"bootstrap.servers": os.environ["KAFKA_BOOTSTRAP_SERVERS"]}
consumer = Consumer({**servers, "group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False})
producer = Producer({**servers, "transactional.id": uuid.uuid4().hex, "transaction.timeout.ms": sys.argv[1]})
producer.init_transactions()
consumer.subscribe(["orders"])
consumer.poll()
producer.begin_transaction()
producer.produce("invoices", str(consumer.get_watermark_offsets(TopicPartition("invoices", 0))[1]))
producer.flush()
producer.send_offsets_to_transaction([TopicPartition("orders", 0, 1)], consumer.consumer_group_metadata())
producer.commit_transaction()
signal.pause()
"""


def clients(klamm: Kit) -> list[str]:
    return sorted(member.client_id for member in klamm.group("billing").members())


def start_members(klamm: Kit, kind: str) -> Program:
    """Starts two members, and returns one. The other is paused, so that it is as silent as a dead one."""
    klamm.topic("orders", 2)
    doomed = klamm.run(["python", "-c", MEMBER, kind, "doomed"])
    silent = klamm.run(["python", "-c", MEMBER, kind, "silent"])
    if kind == "share":
        klamm.wait_until(lambda: clients(klamm) == ["doomed", "silent"])
    else:
        klamm.group("billing").wait_stable(2)
    pause(silent)
    return doomed


def pause(program: Program) -> None:
    assert program.pid is not None
    os.kill(program.pid, signal.SIGSTOP)


@pytest.mark.parametrize("kind", ["sdk", "classic", "consumer", "share"])
def test_a_member_that_its_new_coordinator_has_never_seen_is_removed(klamm: Kit, kind: str) -> None:
    doomed = start_members(klamm, kind)
    pause(doomed)
    klamm.cluster.kill(klamm.group("billing").coordinator())
    doomed.kill()
    klamm.wait_until(lambda: clients(klamm) == ["silent"])


@pytest.mark.parametrize("change", ["move", "kill", "restart"])
def test_a_member_that_returns_with_a_new_coordinator_is_removed_again(klamm: Kit, change: str) -> None:
    """A classic group stores its members only at the end of a rebalance, which the silent member holds up."""
    start_members(klamm, "sdk").kill()
    assert clients(klamm) == ["silent"]
    billing = klamm.group("billing")
    if change == "move":
        billing.move_coordinator()
    else:
        getattr(klamm.cluster, change)(billing.coordinator())
    klamm.wait_until(lambda: clients(klamm) == ["silent"])


def test_a_transaction_is_aborted_if_its_program_died_while_no_broker_ran(klamm: Kit) -> None:
    programs = {}
    for name in ("doomed", "idle"):
        topic = klamm.topic(name, 1)
        programs[name] = klamm.run(["python", "-c", OPEN_TRANSACTION, name])
        programs[name].wait_for_output("open")
        topic.seed(["behind it"])
    klamm.cluster.stop()
    programs["doomed"].kill()
    klamm.heal()
    assert [record.text for record in klamm.topic("doomed").wait_for(1)] == ["behind it"]
    assert klamm.topic("idle").records() == []


def open_transactions() -> list[str]:
    with Admin() as admin:
        return sorted(transaction.transactional_id for transaction in admin.list_transactions(("Ongoing",)))


def kill_in_a_transaction(klamm: Kit, name: str) -> None:
    klamm.topic(name)
    program = klamm.run(["python", "-c", OPEN_TRANSACTION, name])
    program.wait_for_output("open")
    program.kill()


@pytest.mark.parametrize(
    ("api", "timeout_ms", "stable_end"),
    [("AddOffsetsToTxn", 60_000, 0), ("AddOffsetsToTxn", 30_000, 2), ("EndTxn", 60_000, 2)],
    ids=["outlasts the session", "ends before the session", "holds the offsets"],
)
def test_a_successor_finds_the_transaction_as_in_production(
    klamm: Kit, api: str, timeout_ms: int, stable_end: int
) -> None:
    klamm.topic("orders").seed([1])
    invoices = klamm.topic("invoices")
    klamm.on(api).kill()
    klamm.run(["python", "-c", BILLING, str(timeout_ms)])
    assert [invoice.json for invoice in invoices.wait_for(1)] == [stable_end]


def test_a_check_aborts_the_transaction_only_if_it_hides_records(klamm: Kit) -> None:
    kill_in_a_transaction(klamm, "invoices")
    invoices = klamm.topic("invoices")
    assert invoices.records() == []
    assert open_transactions() == ["invoices"]
    invoices.seed([1])
    klamm.assert_exactly_once([1], invoices)


def test_no_wait_ends_between_a_kill_and_the_moment_when_the_kit_knows_of_it(
    klamm: Kit, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After an eviction, another copy can finish the work at once. Its results lie behind the dead transaction."""
    end_those_of = program_sessions.ProgramSessions.end_those_of
    is_dead = threading.Event()
    is_checked = threading.Event()

    def end_them_late(sessions: program_sessions.ProgramSessions, pid: int) -> None:
        is_dead.set()
        is_checked.wait(timeout=2)  # the check must not come first, so this normally times out
        end_those_of(sessions, pid)

    monkeypatch.setattr(program_sessions.ProgramSessions, "end_those_of", end_them_late)
    invoices = klamm.topic("invoices")
    klamm.on("Produce", transactional_id="invoices").kill(after_work=True)
    klamm.run(["python", "-c", OPEN_TRANSACTION, "invoices"], restart=False)
    wait_until(is_dead.is_set)
    invoices.seed([1])
    klamm.wait_until(lambda: len(invoices.records(isolation_level="read_uncommitted")) == 2)
    try:
        klamm.assert_exactly_once([1], invoices)
    finally:
        is_checked.set()


def test_a_stalled_wait_aborts_the_transaction(klamm: Kit, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(program_sessions, "_OPEN_SECONDS_MAX", 3600)
    kill_in_a_transaction(klamm, "invoices")
    klamm.wait_until(lambda: not open_transactions())


def test_the_transaction_ends_early_without_a_wait_of_the_kit(klamm: Kit, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(program_sessions, "_OPEN_SECONDS_MAX", 1)
    kill_in_a_transaction(klamm, "invoices")
    wait_until(lambda: not open_transactions())
