"""A running job keeps its lock for as long as its worker's connection lives (rules S10 and S11)."""

import signal
import subprocess
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from harness.waiting import WAIT_MS, WAIT_S
from klamm.client import Admin, ConfigResource, Job, Producer, ShareConsumer
from klamm.deploy.local import LocalCluster
from klamm.testing import Kit

type Stop = Callable[[LocalCluster, int], None]

LOCK = "share.record.lock.duration.ms"
HOLDS_THE_GIL = """
import ctypes
from klamm.client import ShareConsumer

with ShareConsumer("mails", group_id="mails", {arguments}) as queue:
    job = next(queue)
    print("begun", flush=True)
    ctypes.PyDLL(None).getchar()  # keeps the GIL until the test writes a line
    job.accept().get()
"""


def prepare_queue(klamm: Kit, lock_ms: int) -> None:
    with Admin() as admin:
        admin.ensure_queue("mails")
        admin.alter_configs([ConfigResource("group", "mails", {LOCK: str(lock_ms), "share.retry.backoff.ms": "0"})])
    klamm.topic("mails").seed(["first"])


@contextmanager
def worker_that_holds_the_gil(arguments: str = "") -> Iterator[subprocess.Popen[bytes]]:
    command = [sys.executable, "-c", HOLDS_THE_GIL.format(arguments=arguments)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as program:
        try:
            assert program.stdout is not None and program.stdout.readline()
            yield program
        finally:
            program.kill()


def next_job(queue: ShareConsumer) -> Job:
    job = queue.poll(WAIT_MS)
    assert job is not None
    return job


@pytest.mark.rules("S11")
def test_a_job_that_holds_the_gil_keeps_its_lock_unless_it_has_timed_out(klamm: Kit) -> None:
    """The second job begins later, and outlasts a whole lock. So the first has outlasted one too."""
    prepare_queue(klamm, lock_ms=2_000)
    with worker_that_holds_the_gil() as patient:
        klamm.topic("mails").seed(["second"])
        with worker_that_holds_the_gil("job_timeout_ms=500"), ShareConsumer("mails", group_id="mails") as queue:
            with next_job(queue) as job:
                assert (job.value, job.delivery_count) == (b"second", 2)
            patient.communicate(b"\n")
            assert patient.returncode == 0  # its accept was stored


@pytest.mark.rules("S11")
def test_a_suspended_worker_loses_its_job_long_before_the_lock_would_end(klamm: Kit) -> None:
    prepare_queue(klamm, lock_ms=3_600_000)
    with worker_that_holds_the_gil() as program, ShareConsumer("mails", group_id="mails") as queue:
        program.send_signal(signal.SIGSTOP)
        with next_job(queue) as job:
            assert (job.value, job.delivery_count) == (b"first", 2)


@pytest.mark.rules("S11")
def test_moving_the_time_does_not_end_the_lock_of_a_connected_worker(klamm: Kit) -> None:
    prepare_queue(klamm, lock_ms=30_000)
    with ShareConsumer("mails", group_id="mails") as queue:
        job = next_job(queue)
        klamm.time.advance(days=1)
        job.accept().get()


@pytest.mark.rules("S10")
@pytest.mark.parametrize("stop", [LocalCluster.stop_node, LocalCluster.kill])
def test_a_rolling_restart_of_three_brokers_runs_no_job_twice(stop: Stop) -> None:
    """Each broker is stopped in turn, and so are the leaders, the coordinator and the brokers with the streams."""
    settings = {"offsets.topic.num.partitions": 1}
    with LocalCluster(brokers=3, controllers=1, spare=False, broker_config=settings) as cluster:
        servers = cluster.bootstrap_servers
        with Admin(bootstrap_servers=servers) as admin:
            admin.ensure_queue("mails", partitions=3, delays=False)
        runs: Counter[bytes] = Counter()
        long_jobs: list[Job] = []

        def work(queue: ShareConsumer) -> None:
            for job in queue:
                runs[job.value] += 1
                if job.value.startswith(b"long"):
                    long_jobs.append(job)
                else:
                    job.accept()

        def send_to_each_partition(name: str) -> None:
            values = [f"{name} {partition}".encode() for partition in range(3)]
            for partition, value in enumerate(values):
                producer.send("mails", value, partition=partition)
            cluster.wait_until(lambda: all(runs[value] for value in values), timeout_s=WAIT_S)

        def is_in_sync() -> bool:
            partitions = [cluster.partition("mails", number) for number in range(3)]
            partitions.append(cluster.partition("__consumer_offsets"))
            return all(partition is not None and len(partition.isr) == 3 for partition in partitions)

        with (
            Producer(bootstrap_servers=servers) as producer,
            ShareConsumer("mails", group_id="mails", concurrency=50, bootstrap_servers=servers) as one,
            ShareConsumer("mails", group_id="mails", concurrency=50, bootstrap_servers=servers) as other,
            ThreadPoolExecutor(2) as pool,
        ):
            threads = [pool.submit(work, queue) for queue in (one, other)]
            try:
                for broker in (1, 2, 3):
                    send_to_each_partition(f"long before {broker}")
                    send_to_each_partition(f"short before {broker}")
                    stop(cluster, broker)
                    send_to_each_partition(f"short after {broker}")  # so each new leader has begun to deliver
                    cluster.start_node(broker)
                    cluster.wait_until(is_in_sync, timeout_s=WAIT_S)
            finally:
                one.stop_taking()
                other.stop_taking()
            for thread in threads:
                thread.result()
            assert [value for value, count in runs.items() if count > 1] == []
            for job in long_jobs:
                job.accept().get(WAIT_S)
