"""Two programs of the SDK that process the topic of a `Traffic` during faults: in transactions, and as a queue."""

import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Final, Self

from harness.network.clients import read_topic
from harness.network.cluster import Cluster
from harness.network.traffic import Traffic, by_partition
from harness.waiting import WAIT_S, wait_for
from klamm.client import Admin, Consumer, KafkaError, Producer, ShareConsumer

_POLL_MS: Final = 200
_COPIES: Final = "copies"
_QUEUE: Final = "workers"


class _Service:
    """Runs `_serve` in a thread, from the start of its `with` to the end."""

    def __init__(self, cluster: Cluster, traffic: Traffic) -> None:
        self._cluster = cluster
        self._traffic = traffic
        self._done: set[bytes] = set()
        self._stop = threading.Event()
        self._thread = ThreadPoolExecutor(1)

    def __enter__(self) -> Self:
        self._serving = self._thread.submit(self._serve)
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        self._thread.shutdown()
        self._serving.result()

    def wait_for_progress(self) -> None:
        """Waits until all records that have been acknowledged so far are processed."""
        values = {record.value for record in self._traffic.acknowledged()}
        wait_for(lambda: self._serving.done() or values <= self._done)
        if self._serving.done():
            self._serving.result()

    def _serve(self) -> None:
        raise NotImplementedError


class Copier(_Service):
    """Copies each record exactly once to the same partition of another topic."""

    def check(self) -> None:
        """Checks that the committed copies equal the records, in their order. The traffic must have stopped."""
        self.wait_for_progress()
        originals = [(record.partition, record.value) for record in self._traffic.acknowledged()]
        # A commit returns before its markers have reached the partitions.
        wait_for(lambda: len(self._copies()) >= len(originals))
        assert self._copies() == originals

    def _copies(self) -> list[tuple[int, bytes]]:
        records = by_partition(read_topic(self._cluster, _COPIES, [0] * self._traffic.partitions))
        return [(record.partition, record.value) for record in records]

    def _serve(self) -> None:
        self._cluster.create_topic(_COPIES)
        settings = self._cluster.sdk_settings()
        with (
            Consumer(self._traffic.topic, **settings, group_id="copier", auto_offset_reset="earliest") as consumer,
            Producer(**settings, transactional_id="copier") as producer,
        ):
            while not self._stop.is_set():
                with producer.transaction(consumer):
                    records = [record for batch in consumer.poll(_POLL_MS).values() for record in batch]
                    for record in records:
                        producer.send(_COPIES, record.value, partition=record.partition)
                self._done.update(record.value for record in records)


class Worker(_Service):
    """Takes each record as a job, and accepts it."""

    def __init__(self, cluster: Cluster, traffic: Traffic) -> None:
        super().__init__(cluster, traffic)
        self._confirmed: set[bytes] = set()
        self._repeats: list[bytes] = []

    def check(self) -> None:
        """Checks that each job has run, and that none has come back after its accept was confirmed."""
        self.wait_for_progress()
        assert self._confirmed
        assert not self._repeats

    def _serve(self) -> None:
        settings = self._cluster.sdk_settings()
        with Admin(**settings) as admin:
            admin.ensure_queue(_QUEUE, topics=[self._traffic.topic], delays=False)
        with (
            ShareConsumer(self._traffic.topic, **settings, group_id=_QUEUE) as queue,
            ThreadPoolExecutor(1) as receipts,
        ):
            while not self._stop.is_set():
                if (job := queue.poll(_POLL_MS)) is None:
                    continue
                if job.value in self._confirmed:
                    self._repeats.append(job.value)
                receipts.submit(self._confirm, job.value, job.accept().get)
                self._done.add(job.value)

    def _confirm(self, value: bytes, wait_for_receipt: Callable[[float], object]) -> None:
        with suppress(KafkaError):  # the accept may or may not have been stored, so the job may come back
            wait_for_receipt(WAIT_S)
            self._confirmed.add(value)
