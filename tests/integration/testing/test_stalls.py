"""A group, a queue and a job that stand still, as the status and the metrics of real brokers show them."""

from pathlib import Path

from harness.kit_monitoring import metric
from harness.klamm_command import run_klamm
from harness.samples import run_shell, sample
from harness.waiting import WAIT_MS
from klamm.client import Admin, Consumer, Producer, ShareConsumer
from klamm.testing import Kit


def set_limit(klamm: Kit, group_id: str, limit_ms: int) -> None:
    words = "configs", "alter", "--group", group_id, f"stall.warning.ms={limit_ms}"
    done = run_klamm(*words, "--bootstrap-servers", klamm.grpc_bootstrap_servers, is_known=True)
    assert done.returncode == 0, done.stderr


def stalls(admin: Admin) -> str:
    notices = admin.describe_cluster().problems.notices
    return " ".join(notice.message for notice in notices if notice.kind == "group_stalled")


def test_a_consumer_that_commits_no_more_is_named_until_it_is_exempt(klamm: Kit, tmp_path: Path) -> None:
    set_limit(klamm, "nightly-report", 1)
    with Admin() as admin, Producer() as producer:
        for _ in range(2):
            producer.send("orders", b"tea", partition=0).get()
        with Consumer(
            "orders",
            group_id="nightly-report",
            auto_offset_reset="earliest",
            enable_auto_commit=False,
            consumer_timeout_ms=WAIT_MS,
        ) as consumer:
            next(consumer)
            consumer.commit()
            producer.send("orders", b"tea", partition=0).get()
            klamm.wait_until(lambda: "'nightly-report'" in stalls(admin))
            for name in ("klamm_group_stall_seconds", "klamm_group_stall_limit_seconds"):
                assert 'group="nightly-report"' in metric(klamm, name)[0]
            run_shell(sample("exempt-from-stalls"), tmp_path, {"KLAMM_BOOTSTRAP_SERVERS": klamm.grpc_bootstrap_servers})
            klamm.wait_until(lambda: not stalls(admin))


def test_a_consumer_that_hangs_on_its_very_first_record_is_named(klamm: Kit) -> None:
    set_limit(klamm, "billing", 1)
    with Admin() as admin, Producer() as producer:
        producer.send("orders", b"tea", partition=0).get()
        with Consumer(
            "orders",
            group_id="billing",
            auto_offset_reset="earliest",
            enable_auto_commit=False,
            consumer_timeout_ms=WAIT_MS,
        ) as consumer:
            next(consumer)
            klamm.wait_until(lambda: "'billing'" in stalls(admin))
            consumer.commit()
            klamm.wait_until(lambda: not stalls(admin))


def test_a_queue_without_workers_and_a_held_job_are_named(klamm: Kit) -> None:
    klamm.queue("mails")
    set_limit(klamm, "mails", 1)
    with Admin() as admin, Producer() as producer:
        producer.send("mails", b"job").get()
        klamm.wait_until(lambda: "jobs that wait" in stalls(admin))
        with ShareConsumer("mails", group_id="mails", consumer_timeout_ms=WAIT_MS) as worker:
            job = next(worker)
            klamm.wait_until(lambda: "in work" in stalls(admin))
            job.accept().get()
            klamm.wait_until(lambda: not stalls(admin))
