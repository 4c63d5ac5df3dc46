"""Writes numbered records without a break, and checks on request that all acknowledged ones are still there.

As a program, it takes the address of a broker, and answers each line of its input with the result of `Load.check`.
It runs in a pod of Klamm's image, so it cannot import other modules of the tests.
"""

import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import Final

from klamm.client import Admin, Consumer, NewTopic, Producer, TopicPartition

TOPIC: Final = "load"
PARTITIONS: Final = range(6)
_INTERVAL_S: Final = 0.1
_WAIT_S: Final = 280


class Load:
    """Writes the numbers from 0 to each partition, so that the value of each record must be its offset."""

    def __init__(self, servers: str) -> None:
        self._servers = servers
        self._stopping = threading.Event()
        self._writers: list[Future[None]] = []
        self._acknowledged = dict.fromkeys(PARTITIONS, 0)
        self._durations_s: list[float] = []

    @contextmanager
    def running(self) -> Iterator[Load]:
        """Creates the topic, and writes to it until the block ends."""
        with Admin(bootstrap_servers=self._servers) as admin:
            admin.create_topics([NewTopic(TOPIC, num_partitions=len(PARTITIONS), replication_factor=3)])
        producer = Producer(bootstrap_servers=self._servers, delivery_timeout_ms=1000 * _WAIT_S)
        with closing(producer), ThreadPoolExecutor(len(PARTITIONS)) as threads:
            self._writers = [threads.submit(self._write, producer, partition) for partition in PARTITIONS]
            try:
                yield self
            finally:
                self._stopping.set()

    def check(self) -> str:
        """Checks that no write has failed, and that no record is lost, repeated or out of order.

        Returns a sentence with the number of records, and the longest wait for a write since the last check.
        """
        self._wait_for_new_writes()
        acknowledged = dict(self._acknowledged)
        durations_s = self._durations_s
        self._durations_s = []
        self._read_up_to(acknowledged)
        return f"{sum(acknowledged.values())} records are intact; the longest pause was {max(durations_s):.2f} s"

    def _write(self, producer: Producer, partition: int) -> None:
        while not self._stopping.wait(_INTERVAL_S):
            number = self._acknowledged[partition]
            start = time.monotonic()
            written = producer.send(TOPIC, b"%d" % number, partition=partition).get()
            assert written.offset == number, f"record {number} was acknowledged as {written}"
            self._durations_s.append(time.monotonic() - start)
            self._acknowledged[partition] += 1

    def _wait_for_new_writes(self) -> None:
        before = dict(self._acknowledged)
        for partition, writer in enumerate(self._writers):
            while self._acknowledged[partition] == before[partition]:
                if writer.done():
                    raise AssertionError(f"a write to partition {partition} has failed") from writer.exception()
                time.sleep(_INTERVAL_S)

    def _read_up_to(self, acknowledged: dict[int, int]) -> None:
        read = dict.fromkeys(PARTITIONS, 0)
        deadline = time.monotonic() + _WAIT_S
        with Consumer(bootstrap_servers=self._servers, auto_offset_reset="earliest") as consumer:
            consumer.assign([TopicPartition(TOPIC, partition) for partition in PARTITIONS])
            while any(read[partition] < acknowledged[partition] for partition in PARTITIONS):
                assert time.monotonic() < deadline, f"could read only {read} of {acknowledged}"
                for records in consumer.poll(timeout_ms=1000).values():
                    for record in records:
                        expected = read[record.partition]
                        assert int(record.value) == record.offset == expected, f"expected {expected}, but read {record}"
                        read[record.partition] += 1


if __name__ == "__main__":
    with Load(sys.argv[1]).running() as load:
        for _ in sys.stdin:
            print(load.check(), flush=True)
