"""Real clients get the warning for their mistake, and correct ones get none, whatever a test does to them.

With ALL_CLIENT_WARNINGS=1, this runs every mistake, and every correct program under every disturbance. Otherwise only a
few run: tests/unit/testing/client_warnings/ has the details of each rule.
"""

import gc
import os
from collections.abc import Callable, Iterator

import pytest
from harness.waiting import WAIT_S
from integration.testing import correct_programs, mistaken_programs
from integration.testing.correct_programs import SERVICES, Serve, running
from klamm.testing import Kit, WarningKind

pytestmark = [
    pytest.mark.klamm_allow_warnings,
    # kafka-python and aiokafka leave sockets to the garbage collector.
    pytest.mark.filterwarnings("ignore::ResourceWarning", "ignore::pytest.PytestUnraisableExceptionWarning"),
]

IS_THOROUGH = bool(os.environ.get("ALL_CLIENT_WARNINGS"))
_WITH_EVIDENCE_OF_BROKERS = (
    "duplicate_records key_in_two_partitions records_skipped commit_before_delivery no_leave_group mistyped_topic "
    "incomplete_transaction reset_after_refused_offset_fetch expired_locks output_outside_transaction uneven_merge"
)


def _kill_leader(klamm: Kit) -> None:
    klamm.cluster.kill(klamm.topic("invoices").leader())


DISTURBANCES: dict[str, Callable[[Kit], object]] = {
    "nothing": lambda _: None,
    "produce_lost": lambda klamm: klamm.on("Produce", topic="invoices", times=2).lose_response(),
    "produce_slow": lambda klamm: klamm.on("Produce", times=3).delay(0.2, after_work=True),
    "produce_late": lambda klamm: klamm.on("Produce", topic="invoices").late(0.2),
    "produce_retried": lambda klamm: klamm.on("Produce", times=2).error("NOT_ENOUGH_REPLICAS"),
    "produce_refused": lambda klamm: klamm.on("Produce", topic="invoices").error("MESSAGE_TOO_LARGE"),
    "commit_lost": lambda klamm: klamm.on("OffsetCommit").lose_response().optional(),
    "commit_refused": lambda klamm: klamm.on("OffsetCommit").error("REBALANCE_IN_PROGRESS").optional(),
    "rebalance": lambda klamm: klamm.group("billing").rebalance(),
    "evicted": lambda klamm: klamm.group("billing").evict(),
    "time_moved": lambda klamm: klamm.time.advance(seconds=60),
    "fetch_lost": lambda klamm: klamm.on("Fetch", times=3).lose_response(),
    "fetch_out_of_range": lambda klamm: klamm.on("Fetch", topic="orders").error("OFFSET_OUT_OF_RANGE"),
    "leader_moved": lambda klamm: klamm.topic("orders").move_leader(),
    "coordinator_moved": lambda klamm: klamm.group("billing").move_coordinator(),
    "broker_killed": _kill_leader,
}


@pytest.fixture(autouse=True, scope="module")
def no_socket_is_left_to_other_tests() -> Iterator[None]:
    yield
    gc.collect()


@pytest.mark.parametrize("kind", list(WarningKind) if IS_THOROUGH else _WITH_EVIDENCE_OF_BROKERS.split())
def test_a_mistake_gets_its_warning_and_no_other(klamm: Kit, kind: str) -> None:
    getattr(mistaken_programs, kind)(klamm)
    warnings = klamm.wait_until(klamm.warnings)  # the end of a connection takes a moment
    assert [(each.kind, each.client) for each in warnings] == [(kind, "shop")]


def test_a_warning_outlives_the_broker_that_found_it(klamm: Kit) -> None:
    mistaken_programs.single_replica(klamm)
    [request] = klamm.requests("CreateTopics")
    klamm.cluster.kill(request.broker)
    assert [each.kind for each in klamm.warnings()] == ["single_replica"]


def test_a_consumer_that_the_test_kills_gets_none(klamm: Kit) -> None:
    with mistaken_programs.start_consumer_that_never_closes(klamm) as process:
        process.kill()
    assert klamm.warnings() == []


@pytest.mark.parametrize("disturbance", DISTURBANCES if IS_THOROUGH else ["produce_lost"])
@pytest.mark.parametrize(
    "serve", SERVICES if IS_THOROUGH else [correct_programs.with_confluent_in_the_background, SERVICES[-1]]
)
def test_a_correct_program_gets_none(klamm: Kit, serve: Serve, disturbance: str) -> None:
    """A second instance joins and leaves, and other clients have the same default id as those of confluent-kafka."""
    orders, group = klamm.topic("orders", partitions=2), klamm.group("billing")
    klamm.topic("invoices")
    shop = mistaken_programs.producer_of(klamm, client_id="rdkafka", enable_idempotence=True)

    def order_and_wait() -> None:
        for number in range(6):
            shop.produce("orders", str(number), partition=number % 2)
            shop.produce("audit", str(number))
            assert shop.flush(WAIT_S) == 0
        group.wait_caught_up(timeout_s=WAIT_S)
        assert klamm.warnings() == []

    orders.seed(["a", "b", "c"])
    with running(klamm, serve):
        order_and_wait()
        DISTURBANCES[disturbance](klamm)
        order_and_wait()
        with running(klamm, serve):
            order_and_wait()
        order_and_wait()
    with mistaken_programs.consumer_of(klamm, client_id="rdkafka", group_id="other") as other:
        next(mistaken_programs.read(klamm, other, 1))
    assert klamm.warnings() == []
