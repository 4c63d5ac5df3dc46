"""The sessions of a killed program end, and those of others stay, whatever happens to their coordinators."""

from __future__ import annotations

import os
import signal

import pytest
from klamm.testing import Kit, Program

pytestmark = pytest.mark.integration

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


@pytest.mark.full(keep=1)
@pytest.mark.parametrize("kind", ["sdk", "classic", "consumer", "share"])
def test_a_member_that_its_new_coordinator_has_never_seen_is_removed(klamm: Kit, kind: str) -> None:
    doomed = start_members(klamm, kind)
    pause(doomed)
    klamm.cluster.kill(klamm.group("billing").coordinator())
    doomed.kill()
    klamm.wait_until(lambda: clients(klamm) == ["silent"])


@pytest.mark.full(keep=1)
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


@pytest.mark.full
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
