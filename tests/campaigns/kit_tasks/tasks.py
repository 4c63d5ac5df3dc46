"""The everyday tasks of somebody who tests a Kafka program. Each takes less than ten lines, with every library.

`python -m campaigns.kit_tasks` runs them all, and tests/integration/testing/test_tasks.py runs some of them.
"""

import atexit
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import pytest
from klamm.testing import Kit

from campaigns.kit_tasks.billing import Billing
from campaigns.kit_tasks.libraries import LIBRARIES, writer

TESTS = Path(__file__).parents[2]
MADE_AT_IMPORT = {library: writer(library) for library in LIBRARIES}
for made in MADE_AT_IMPORT.values():
    atexit.register(made.close)

type Start = Callable[..., None]


@pytest.fixture
def start_billing(klamm: Kit, library: str) -> Iterator[Start]:
    """Starts an instance of the service in a thread."""
    running: list[tuple[Billing, Future[None]]] = []

    def start(**options: bool) -> None:
        service = Billing(library, **options)
        running.append((service, threads.submit(service.run)))

    with ThreadPoolExecutor() as threads:
        yield start
        for service, _ in running:
            service.stop.set()
        for _, outcome in running:
            outcome.result()


def billed(klamm: Kit) -> list[int]:
    klamm.group("billing").wait_caught_up()
    return sorted(record.json["order"] for record in klamm.topic("invoices").records())


def test_seed_run_wait_and_read(klamm: Kit, start_billing: Start) -> None:
    klamm.topic("orders").seed([{"id": n} for n in range(10)], key=lambda order: order["id"])
    start_billing()
    klamm.group("billing").wait_caught_up()
    assert sorted(record.json["order"] for record in klamm.topic("invoices").records()) == list(range(10))


def test_a_poison_record(klamm: Kit, start_billing: Start) -> None:
    klamm.topic("orders").seed([{"id": 1}, b"\xff", {"id": 2}], partition=0)
    start_billing()
    assert billed(klamm) == [1, 2]
    assert [record.value for record in klamm.topic("dead-letters").records()] == [b"\xff"]


def test_a_rebalance_by_a_second_member(klamm: Kit, start_billing: Start) -> None:
    start_billing()
    klamm.group("billing").wait_stable(members=1)
    start_billing()
    assert sorted(len(member.assignment) for member in klamm.group("billing").wait_stable(members=2)) == [1, 2]
    klamm.topic("orders").seed([{"id": n} for n in range(3)])
    assert billed(klamm) == [0, 1, 2]


def test_a_commit_fails(klamm: Kit, start_billing: Start) -> None:
    klamm.on("OffsetCommit", group="billing").error("REQUEST_TIMED_OUT")
    klamm.topic("orders").seed([{"id": 1}])
    start_billing()
    assert billed(klamm) == [1]
    assert [request.error for request in klamm.requests("OffsetCommit")][:2] == ["REQUEST_TIMED_OUT", None]


def test_a_record_is_refused(klamm: Kit, start_billing: Start) -> None:
    klamm.on("Produce", topic="invoices").error("MESSAGE_TOO_LARGE")
    klamm.topic("orders").seed([{"id": 1}])
    start_billing(idempotent=False)  # an idempotent producer of kafka-python sends nothing more after a refusal
    assert billed(klamm) == []
    assert klamm.topic("dead-letters").records()[0].json == {"id": 1}


def test_a_produce_response_is_lost(klamm: Kit, start_billing: Start) -> None:
    klamm.on("Produce", topic="invoices").lose_response()
    klamm.topic("orders").seed([{"id": 1}])
    start_billing(idempotent=False)
    assert billed(klamm) == [1, 1]


def test_a_slow_broker(klamm: Kit, start_billing: Start) -> None:
    start_billing()
    klamm.group("billing").wait_stable()
    klamm.slow_broker(leader := klamm.topic("invoices").leader(), 0.05)
    klamm.topic("orders").seed([{"id": 1}])
    assert billed(klamm) == [1]
    assert klamm.requests("Produce", broker=leader)[0].fault and klamm.topic("invoices").leader() == leader


def test_the_service_is_killed_and_started_again(klamm: Kit, library: str) -> None:
    klamm.topic("orders").seed([{"id": 1}])
    with klamm.on("OffsetCommit").hold() as commit:
        service = klamm.run([sys.executable, "-m", "campaigns.kit_tasks.billing", library], cwd=TESTS)
        commit.wait()
        service.kill()
        commit.drop()
    service.start()
    assert billed(klamm) == [1, 1]


def test_retention(klamm: Kit, start_billing: Start) -> None:
    klamm.topic("orders").seed([{"id": 1}])
    klamm.time.advance(days=8)
    klamm.topic("orders").seed([{"id": 2}])
    start_billing()
    assert billed(klamm) == [2]


def test_compaction(klamm: Kit, start_billing: Start) -> None:
    orders = klamm.topic("orders", settings={"cleanup.policy": "compact"})
    orders.seed([{"id": 1}, {"id": 2}], key="the same")
    klamm.time.advance(days=8)
    start_billing()
    assert billed(klamm) == [2]


def test_a_producer_made_at_import(klamm: Kit, library: str) -> None:
    MADE_AT_IMPORT[library].send("invoices", b"first")
    assert [record.text for record in klamm.topic("invoices").records()] == ["first"]
