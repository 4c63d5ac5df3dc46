"""The load of the failover demo: the records, a producer that sends them, and a consumer that reads them at the same
time.

The records are lines of the .py files in the standard library of the running Python. The files are interleaved, so
that all partitions always have records in flight. The path of a file is the key of its lines, which are sent in order.
"""

import sysconfig
import threading
import time
from array import array
from collections import deque
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, override

from ...client import Consumer, ConsumerRebalanceListener, DeliveryFuture, Producer, RecordMetadata
from ...client.producer import mark_internal
from ...proto.identifiers import TopicPartition
from .check import SentRecord, encode_value, number_of

FILES_AT_ONCE: Final = 200
PACE_SLICE_SECONDS: Final = 0.01
TAIL_SECONDS: Final = 5.0
POLL_MS: Final = 200
GROUP: Final = "demo"
COMMIT_INTERVAL_MS: Final = 1000
NOT_ACKED: Final = -1
LISTEN_EACH: Final = 4


def read_body(folder: Path | None = None, *, lines_max: int | None = None) -> list[SentRecord]:
    """Returns the lines of all .py files, interleaved, with the path of the file as key."""
    root = folder or Path(sysconfig.get_paths()["stdlib"])
    paths = sorted(path for path in root.rglob("*.py") if not {"site-packages", "dist-packages"} & set(path.parts))
    files = ((str(path.relative_to(root)).encode(), path.read_bytes().splitlines()) for path in paths if path.is_file())
    body: list[SentRecord] = []
    for record in _interleaved(files):
        if lines_max is not None and len(body) >= lines_max:
            break
        body.append(record)
    return body


def _interleaved(files: Iterator[tuple[bytes, list[bytes]]]) -> Iterator[SentRecord]:
    waiting: deque[tuple[bytes, Iterator[bytes]]] = deque()
    while True:
        while len(waiting) < FILES_AT_ONCE and (file := next(files, None)) is not None:
            waiting.append((file[0], iter(file[1])))
        if not waiting:
            return
        key, lines = waiting.popleft()
        line = next(lines, None)
        if line is not None:
            yield SentRecord(key, line)
            waiting.append((key, lines))


class AckLedger:
    """Records where each record was written, and how long each partition was without an acknowledgement.

    The offsets are read from the futures at the end. Before that, only every n-th acknowledgement is counted. This is
    enough to see when writes wait, and a callback for every record would cost ten times as much as sending it.
    """

    def __init__(self, partitions: int) -> None:
        self.offsets = array("q")  # by record number
        self.partitions = array("i")
        self.failures: list[str] = []
        self.acked = 0  # an estimate until `settle` is called
        self._last_ack = [time.monotonic()] * partitions
        self._longest_gap = [0.0] * partitions

    def listen(self, future: DeliveryFuture) -> None:
        """Counts the acknowledgement of this record, for itself and those since the last counted one."""
        future.add_callback(self._on_ack)

    def settle(self, futures: list[DeliveryFuture]) -> None:
        """Stores the result of every record. The futures are finished, and in the order of the record numbers."""
        for number, future in enumerate(futures):
            metadata = future.value
            self.offsets.append(NOT_ACKED if metadata is None else metadata.offset)
            self.partitions.append(NOT_ACKED if metadata is None else metadata.partition)
            if metadata is None:
                self.failures.append(f"record {number}: {future.exception}")
        self.acked = len(futures) - len(self.failures)

    def begin_measuring(self) -> None:
        """Starts to measure how long writes wait."""
        now = time.monotonic()
        for partition in range(len(self._last_ack)):
            self._last_ack[partition] = now
            self._longest_gap[partition] = 0.0

    def longest_waits(self) -> list[float]:
        """Returns the longest time without an acknowledgement since `begin_measuring`, for each partition, in
        seconds.
        """
        now = time.monotonic()
        return [max(gap, now - last) for gap, last in zip(self._longest_gap, self._last_ack, strict=True)]

    def partitions_acked_since(self, moment: float) -> set[int]:
        """Returns the partitions with an acknowledgement after this moment (monotonic clock)."""
        return {partition for partition, last in enumerate(self._last_ack) if last > moment}

    def acked_in(self, partition: int) -> dict[int, int]:
        """Returns the acknowledged offsets in a partition, by record number."""
        rows = enumerate(zip(self.partitions, self.offsets, strict=True))
        return {number: offset for number, (where, offset) in rows if where == partition}

    def _on_ack(self, metadata: RecordMetadata) -> None:
        """Runs in the producer's thread."""
        now = time.monotonic()
        partition = metadata.partition
        gap = now - self._last_ack[partition]
        if gap > self._longest_gap[partition]:
            self._longest_gap[partition] = gap
        self._last_ack[partition] = now
        self.acked += LISTEN_EACH


class LoadProducer:
    """Sends the records evenly over `pace_seconds`. It waits for `finish`, and then sends the rest at once."""

    def __init__(self, body: list[SentRecord], ledger: AckLedger, *, pace_seconds: float) -> None:
        self._body = body
        self._ledger = ledger
        self.rate_max = len(body) / pace_seconds  # records per second
        self._finish = threading.Event()
        self._stop = threading.Event()
        self._futures: list[DeliveryFuture] = []
        self.sent = 0

    def run(self, bootstrap_servers: str, topic: str) -> None:
        """Runs until all records were sent and their results are known.

        :raises KafkaError: the producer has failed
        """
        with Producer(
            bootstrap_servers=bootstrap_servers, acks="all", linger_ms=5, batch_size=65536, delivery_timeout_ms=60_000
        ) as producer:
            mark_internal(producer)  # the ledger reports failed records
            while self.sent < len(self._body) and not self._stop.is_set():
                until = time.monotonic() + PACE_SLICE_SECONDS
                self._send_some(producer, topic, self._allowance())
                if not self._finish.is_set():
                    self._stop.wait(max(0.0, until - time.monotonic()))
            producer.flush()
            self._ledger.settle(self._futures)

    def finish(self) -> None:
        """Sends the remaining records without delay."""
        self._finish.set()

    def stop(self) -> None:
        """Stops sending."""
        self._stop.set()

    def _allowance(self) -> int:
        left = len(self._body) - self.sent
        if self._finish.is_set():
            return min(left, 5000)
        # It becomes slower towards the end, so that the load lasts as long as the faults.
        rate = min(self.rate_max, left / TAIL_SECONDS)
        return min(max(1, round(rate * PACE_SLICE_SECONDS)), max(0, left - 1))

    def _send_some(self, producer: Producer, topic: str, count: int) -> None:
        for number in range(self.sent, self.sent + count):
            key, line = self._body[number]
            future = producer.send(topic, encode_value(number, line), key=key)
            self._futures.append(future)
            if number % LISTEN_EACH == 0:
                self._ledger.listen(future)
        self.sent += count


class LoadConsumer:
    """Reads all partitions from the start as the only member of a group. Keeps the (offset, number) of every record."""

    def __init__(self, partitions: int) -> None:
        self.seen: list[list[tuple[int, int]]] = [[] for _ in range(partitions)]
        self.count = 0
        self._until: list[int] | None = None
        self._stop = threading.Event()

    def run(self, bootstrap_servers: str, topic: str) -> None:
        """Runs until the offsets of `read_to` are reached or `stop` is called."""
        with Consumer(
            bootstrap_servers=bootstrap_servers,
            group_id=GROUP,
            auto_offset_reset="earliest",
            auto_commit_interval_ms=COMMIT_INTERVAL_MS,
            isolation_level="read_uncommitted",
        ) as consumer:
            consumer.subscribe([topic], listener=_ResumeAfterSeen(consumer, self.seen))
            while not self._stop.is_set() and not self._is_through():
                for partition, records in consumer.poll(timeout_ms=POLL_MS, max_records=5000).items():
                    seen = self.seen[partition.partition]
                    for record in records:
                        number = number_of(record.value)
                        seen.append((record.offset, -1 if number is None else number))
                    self.count += len(records)

    def read_to(self, end_offsets: list[int]) -> None:
        """Stops when each partition was read up to its end offset."""
        self._until = end_offsets

    def stop(self) -> None:
        """Stops immediately."""
        self._stop.set()

    def _is_through(self) -> bool:
        if self._until is None:
            return False
        return all(
            bool(seen) and seen[-1][0] + 1 >= end for seen, end in zip(self.seen, self._until, strict=True) if end
        )


class _ResumeAfterSeen(ConsumerRebalanceListener):
    """Continues after the last record that was read. The last commit may be older, and records would be read twice."""

    def __init__(self, consumer: Consumer[Any, Any], seen: list[list[tuple[int, int]]]) -> None:
        self._consumer = consumer
        self._seen = seen

    @override
    def on_partitions_assigned(self, assigned: set[TopicPartition]) -> None:
        for partition in assigned:
            if seen := self._seen[partition.partition]:
                last_offset, _ = seen[-1]
                self._consumer.seek(partition, last_offset + 1)
