"""Ordinary work pages nobody, and the status permits each next restart of the guides."""

import threading
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from drills.drill import Drill
from harness.samples import sample
from harness.waiting import WAIT_S, wait_for
from klamm.client import Admin, Consumer


def restart(drill: Drill, node: int, settings: Mapping[str, object]) -> None:
    """Takes one step of a rolling restart, as docs/operations/upgrades.md says. The node is down for a minute."""
    drill.cluster.stop_node(node)
    drill.prometheus.scrape()
    drill.restart_with(node, settings)
    drill.wait_until_healthy()
    drill.prometheus.scrape()


@contextmanager
def busy_shop(drill: Drill) -> Iterator[list[object]]:
    """Writes and reads orders without a pause. Yields those that have been read so far."""
    is_closed = threading.Event()
    orders: list[object] = []

    def work() -> None:
        with (
            drill.producer() as producer,
            Consumer(
                "orders",
                group_id="billing",
                auto_offset_reset="earliest",
                auto_commit_interval_ms=100,
                **drill.client_settings,
            ) as consumer,
        ):
            while not is_closed.is_set():
                producer.send("orders", b"tea").get(WAIT_S)
                for records in consumer.poll(timeout_ms=50).values():
                    orders.extend(records)

    with ThreadPoolExecutor(1) as pool:
        working = pool.submit(work)
        try:
            yield orders
        finally:
            is_closed.set()
            working.result()


def test_a_healthy_cluster_raises_no_alert_while_idle_busy_or_restarted() -> None:
    with Drill(brokers=3, controllers=3) as drill:
        drill.kit.topic("orders", partitions=30, replicas=3)
        drill.kit.queue("mails")
        drill.prometheus.scrape(minutes=60)
        with busy_shop(drill) as orders:

            def work_for(minutes: int) -> None:
                for _ in range(minutes):
                    count = len(orders)
                    wait_for(lambda: len(orders) > count)  # noqa: B023
                    drill.prometheus.scrape()

            work_for(minutes=20)
            for node in (1, 2, 3):
                restart(drill, node, {})
            work_for(minutes=20)
        drill.expect_silence()


def test_a_shorter_retention_takes_effect_with_the_last_broker() -> None:
    settings = {"log.retention.ms": -1, "log.retention.check.interval.ms": 200}
    with Drill(brokers=3, controllers=3, settings=settings) as drill:
        ledger = drill.kit.topic("ledger", replicas=3)
        with drill.producer() as producer:
            producer.send("ledger", b"of last month", timestamp_ms=int((time.time() - 30 * 86_400) * 1000))

        for node in (1, 2):
            restart(drill, node, {"log.retention.ms": 86_400_000})
        drill.expect_problem(
            "retention_differs", "warning", status="-1", page="normal during a rolling restart", is_healthy=True
        )
        assert len(ledger.records()) == 1

        restart(drill, 3, {"log.retention.ms": 86_400_000})
        wait_for(lambda: not ledger.records())
        drill.expect_silence()


def test_acls_are_turned_on_one_node_after_the_other() -> None:
    acl_settings = dict(line.split("=") for line in sample("acls-settings").splitlines())
    drill = Drill(brokers=3, controllers=3, secure=True)
    for node in (1, 2, 3):
        drill.edit_file(node, dict.fromkeys(acl_settings))
    with drill:
        drill.kit.topic("salaries", replicas=3)
        assert topics_of_app(drill) == ["salaries"]

        for node in (1, 2):
            restart(drill, node, acl_settings)
        drill.expect_problem(
            "security_differs", "warning", status="broker-3", page="normal during a rolling restart", is_healthy=True
        )

        restart(drill, 3, acl_settings)
        assert topics_of_app(drill) == []
        drill.expect_silence()


def topics_of_app(drill: Drill) -> list[str]:
    """Returns the topics that a user without any ACL can see."""
    with Admin(**drill.cluster.client_settings("klamm", "app")) as admin:
        return list(admin.list_topics())
