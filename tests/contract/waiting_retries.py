"""Jobs whose retries wait while a test does something to the cluster, and the check of what became of them."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from harness.waiting import WAIT_MS, WAIT_S
from klamm.client import Admin, Producer, ShareConsumer
from klamm.deploy.local import LocalCluster

TOPIC: Final = "parcels"
_QUEUE: Final = "couriers"
_DELAY_S: Final = 3


class WaitingRetries:
    """One at a time. `jobs` has the values that a reader of the topic must get, which are no retries."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._servers = cluster.bootstrap_servers
        self.jobs: list[bytes] = []
        with Admin(bootstrap_servers=self._servers) as admin:
            admin.ensure_queue(_QUEUE, topics=[TOPIC], partitions=1)

    @contextmanager
    def one(self) -> Iterator[None]:
        """Releases a new job, and finishes its retry after the block, during which that waits or comes due."""
        value = b"job %d" % len(self.jobs)
        self.jobs.append(value)
        with Producer(bootstrap_servers=self._servers) as producer, self._worker() as worker:
            original = producer.send(TOPIC, value).get(WAIT_S)
            job = worker.poll(WAIT_MS)
            assert job is not None and job.value == value
            job.release(delay=_DELAY_S).get(WAIT_S)
        yield
        with self._worker() as worker:
            retry = worker.poll(WAIT_MS)
            assert retry is not None and (retry.record.offset, retry.value) == (original.offset + 1, value)
            retry.accept().get(WAIT_S)

    def _worker(self) -> ShareConsumer:
        return ShareConsumer(TOPIC, group_id=_QUEUE, bootstrap_servers=self._servers)
