"""Consumers and workers fall behind or stand still, jobs are lost, and coordinators fill up."""

import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from drills.drill import Drill
from harness.waiting import WAIT_MS, WAIT_S, wait_for
from klamm.client import Consumer, ShareConsumer


@contextmanager
def overwhelmed_worker(drill: Drill) -> Iterator[None]:
    """Keeps writing orders, of which the queue's only worker finishes one in a hundred."""
    is_over = threading.Event()

    def work() -> None:
        settings = {"group_id": "mailers", "consumer_timeout_ms": WAIT_MS, **drill.client_settings}
        with drill.producer() as producer, ShareConsumer("orders", **settings) as worker:
            while not is_over.wait(0.1):
                for _ in range(100):
                    producer.send("orders", b"tea", partition=0)
                producer.flush()
                next(worker).accept().get()

    with ThreadPoolExecutor(1) as pool:
        working = pool.submit(work)
        try:
            yield
        finally:
            is_over.set()
            working.result()


def test_producers_are_faster_than_a_group_and_a_queue() -> None:
    with Drill(settings={"group.stall.warning.ms": 5_000}) as drill:
        drill.kit.queue("mailers", "orders")
        drill.admin.alter_consumer_group_offsets("billing", {("orders", 0): 0})
        with overwhelmed_worker(drill):
            drill.expect_problem(
                "lag_grows", "warning", status="'billing' falls", page="make their handlers faster", is_healthy=True
            )
            drill.expect_problem("lag_grows", "warning", status="'mailers' falls", page="workers", is_healthy=True)
            drill.admin.delete_consumer_groups(["billing"])
            assert drill.klamm("configs", "alter", "--group", "mailers", "stall.warning.ms=0").returncode == 0
            wait_for(lambda: drill.klamm("status", "--strict").returncode == 0)


def test_jobs_grow_old_and_are_deleted() -> None:
    with Drill() as drill:
        drill.kit.queue("mails")
        drill.kit.topic("mails", settings={"klamm.keeps.jobs": False, "retention.ms": 14 * 86_400_000})
        eight_days_ago_ms = int((time.time() - 8 * 86_400) * 1000)
        with drill.producer() as producer:
            for _ in range(3):
                producer.send("mails", b"job", timestamp_ms=eight_days_ago_ms)
        drill.expect_problem("jobs_expire", "warning", status="reached half", page="half", is_healthy=True)

        drill.admin.delete_records({("mails", 0): 2})
        drill.expect_problem("jobs_deleted", "critical", status="2 so far", page="deleted", is_healthy=True)


def test_dead_letters_have_no_topic() -> None:
    with Drill() as drill:
        drill.kit.queue("mails").send("job")
        drill.admin.delete_topics(["dlq.mails"])
        with ShareConsumer("mails", group_id="mails", consumer_timeout_ms=WAIT_MS, **drill.client_settings) as worker:
            next(worker).reject("no mailbox")
            drill.expect_problem(
                "dead_letters_wait", "warning", status="dead letters", page="dead letters", is_healthy=True
            )


def test_a_queue_outgrows_its_retention_in_bytes() -> None:
    with Drill() as drill:
        mails = drill.kit.topic("mails", settings={"retention.bytes": 100_000})
        drill.kit.queue("mails")
        mails.seed([b"x" * 1_000] * 70)
        drill.expect_problem("jobs_expire", "warning", status="reached half", page="retention.bytes", is_healthy=True)


def test_a_consumer_stands_still() -> None:
    with Drill(settings={"group.stall.warning.ms": 1_000}) as drill:
        orders = drill.kit.topic("orders")
        orders.seed(["tea"])
        with Consumer(
            "orders",
            group_id="billing",
            auto_offset_reset="earliest",
            consumer_timeout_ms=WAIT_MS,
            **drill.client_settings,
        ) as consumer:
            next(consumer)
            consumer.commit()
            orders.seed(["milk"])
            drill.expect_alert("KafkaGroupStalled", "warning", status="billing", page="exempts", is_healthy=True)

            assert drill.klamm("configs", "alter", "--group", "billing", "stall.warning.ms=0").returncode == 0
            drill.expect_silence()


def test_a_queue_has_no_workers_and_then_a_handler_hangs() -> None:
    with Drill(settings={"group.stall.warning.ms": 1_000}) as drill:
        drill.kit.queue("mails").send("job")
        drill.expect_problem("group_stalled", "warning", status="jobs that wait", page="workers", is_healthy=True)
        with ShareConsumer("mails", group_id="mails", consumer_timeout_ms=WAIT_MS, **drill.client_settings) as worker:
            job = next(worker)
            drill.expect_problem("group_stalled", "warning", status="in work", page="hangs", is_healthy=True)
            job.accept().get()


OPEN_A_TRANSACTION = """
import confluent_kafka, os, sys
producer = confluent_kafka.Producer({"bootstrap.servers": sys.argv[1], "transactional.id": "pay"})
producer.init_transactions()
producer.begin_transaction()
producer.produce("payments", b"half")
os._exit(producer.flush())
"""


def test_a_transaction_hangs_after_a_power_failure() -> None:
    with Drill() as drill:
        drill.kit.topic("payments")
        program = [sys.executable, "-c", OPEN_A_TRANSACTION, drill.cluster.kafka_bootstrap_servers]
        subprocess.run(program, check=True, timeout=WAIT_S)
        drill.cluster.kill(1)
        folder = drill.cluster.layout.node(1).data_folder
        for segment in folder.glob("__transaction_state-0/*.log"):
            segment.write_bytes(b"")  # these writes had not reached the disk
        (folder / ".klamm_run").unlink()  # and the machine has booted since
        drill.cluster.start_node(1)
        # The broker may report the lost records, but only until its next start.
        drill.restart_with(1, {"transaction.max.timeout.ms": 1_000})
        drill.expect_problem("transaction_hangs", "warning", status="payments-0", page="find-hanging", is_healthy=True)


def test_a_coordinator_fills_up() -> None:
    with Drill(settings={"group.coordinator.max.groups": 20}) as drill:
        drill.kit.topic("orders")
        for number in range(16):
            drill.admin.alter_consumer_group_offsets(f"report-{number}", {("orders", 0): 0})
        drill.expect_problem(
            "client_limit_near", "warning", status="group.coordinator.max.groups", page="groups", is_healthy=True
        )
