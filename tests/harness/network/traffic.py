"""Steady writes and reads during faults: how long they waited, and whether a record was lost, doubled or reordered."""

import itertools
import math
import threading
import time
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NamedTuple, Self

from harness.network.clients import LIBRARIES, SDK, Record, read_topic
from harness.network.cluster import Cluster
from harness.waiting import WAIT_S, wait_for

RECORDS_PER_SECOND: Final = 3
"""For each partition."""


@dataclass
class _Write:
    """The times are those of `time.monotonic`, and infinite until the event has happened."""

    partition: int
    value: bytes
    sent_at: float
    acknowledged_at: float = math.inf
    read_at: float = math.inf
    offset: int | None = None
    read_offset: int | None = None
    error: Exception | None = None

    @property
    def is_done(self) -> bool:
        return self.acknowledged_at < math.inf and self.read_at < math.inf


class Waits(NamedTuple):
    """The longest times, in seconds, from sending a record to its acknowledgement, and to its arrival at the reader."""

    write_s: float
    read_s: float


class Traffic:
    """Writes numbered records to each partition of a new topic, and reads them in a group, until `check` or `close`."""

    def __init__(
        self,
        cluster: Cluster,
        library: str = SDK,
        *,
        topic: str | None = None,
        replicas: Sequence[Sequence[int]] | None = None,
        size: int = 100,
        settings: Mapping[str, Any] | None = None,
    ) -> None:
        """Returns when the first records have been read.

        :param topic: the name of the topic and of the group. By default, it is that of the library.
        :param replicas: like those of `Cluster.create_topic`.
        :param size: the bytes of each record.
        :param settings: settings for both clients that differ from the defaults, under the library's own names.
        """
        self.topic = topic or library
        self._cluster = cluster
        self._size = size
        self.partitions = cluster.create_topic(self.topic, replicas)
        self._clients = LIBRARIES[library](cluster, self.topic, settings or {})
        self._writes: list[_Write] = []  # a record's value is its index in this list
        self._read: list[Record] = []
        self._stop_sending = threading.Event()
        self._has_stopped_sending = False
        self._stop = threading.Event()
        self._threads = ThreadPoolExecutor(2)
        self._loops = [self._threads.submit(self._keep_writing), self._threads.submit(self._keep_reading)]
        try:
            self.wait_for_progress()
        except BaseException:
            self.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Stops and closes the clients."""
        self._stop.set()
        self._threads.shutdown()
        self._clients.close()

    def has_progressed(self, since: float, records: int = 1) -> bool:
        """Returns True if each partition has this many acknowledged and read records that were sent after `since`."""
        self._raise_failures()
        done = [write.partition for write in self._writes if write.sent_at >= since and write.is_done]
        return all(done.count(partition) >= records for partition in range(self.partitions))

    def wait_for_progress(self, records: int = 1, *, timeout_s: float = WAIT_S) -> None:
        """Waits until this many new records have been acknowledged and read in every partition."""
        wait_for(partial(self.has_progressed, time.monotonic(), records), timeout_s=timeout_s)

    def waits(self, since: float) -> Waits:
        """Returns the longest waits of the records sent after this time of `time.monotonic`, up to now."""
        self._raise_failures()
        writes = [write for write in self._writes if write.sent_at >= since]
        now = time.monotonic()
        return Waits(
            max((min(write.acknowledged_at, now) - write.sent_at for write in writes), default=0),
            max((min(write.read_at, now) - write.sent_at for write in writes), default=0),
        )

    def oldest_waits(self) -> Waits:
        """Returns the ages of the oldest record that is not acknowledged yet, and of the oldest that is not read."""
        now = time.monotonic()
        return Waits(
            now - next((write.sent_at for write in self._writes if write.acknowledged_at == math.inf), now),
            now - next((write.sent_at for write in self._writes if write.read_at == math.inf), now),
        )

    def acknowledged(self) -> list[Record]:
        """Returns the acknowledged records by partition, and within each in the order of sending.

        A record whose acknowledgement had no offset has that at which it was first read.
        """
        return by_partition(
            Record(write.partition, write.read_offset if write.offset is None else write.offset, write.value)
            for write in self._writes
            if write.acknowledged_at < math.inf
        )

    def check(self) -> None:
        """Stops writing, and waits until every record has been acknowledged and read. Then it checks that the group and
        a new consumer have both got each record at its acknowledged offset, once, and in the order of sending.

        The group may get an offset again, as it does after a rebalance.
        """
        self._stop_sending.set()
        wait_for(self._is_drained)
        self._stop.set()
        self._threads.shutdown()
        acknowledged = self.acknowledged()
        assert acknowledged == sorted(acknowledged), "the offsets are not in the order of sending"
        _assert_same(acknowledged, by_partition(dict.fromkeys(self._read)), "the group")
        end_offsets = {record.partition: record.offset + 1 for record in acknowledged}
        stored = read_topic(self._cluster, self.topic, list(end_offsets.values()))
        _assert_same(acknowledged, by_partition(stored), "a new consumer")

    def _is_drained(self) -> bool:
        self._raise_failures()
        return self._has_stopped_sending and all(write.is_done for write in self._writes)

    def _raise_failures(self) -> None:
        for loop in self._loops:
            if loop.done():
                loop.result()
        for write in self._writes:
            if write.error is not None:
                raise write.error

    def _keep_writing(self) -> None:
        while not (self._stop.is_set() or self._stop_sending.is_set()):
            for partition in range(self.partitions):
                write = _Write(partition, b"%-*d" % (self._size, len(self._writes)), time.monotonic())
                self._writes.append(write)
                self._clients.send(partition, write.value, partial(_note_result, write))
            self._clients.report_results(1 / RECORDS_PER_SECOND)
        self._has_stopped_sending = True
        while not self._stop.is_set():
            self._clients.report_results(1 / RECORDS_PER_SECOND)

    def _keep_reading(self) -> None:
        while not self._stop.is_set():
            for record in self._clients.poll():
                self._read.append(record)
                write = self._writes[int(record.value)]
                if write.read_offset is None:
                    write.read_offset = record.offset
                    write.read_at = time.monotonic()


def _note_result(write: _Write, result: int | Exception | None) -> None:
    if isinstance(result, Exception):
        write.error = result
    else:
        write.offset = result
        write.acknowledged_at = time.monotonic()


def by_partition(records: Iterable[Record]) -> list[Record]:
    """Sorts records by their partition. Those of one partition keep their order."""
    return sorted(records, key=lambda record: record.partition)


def _assert_same(acknowledged: Sequence[Record], read: Sequence[Record], reader: str) -> None:
    for expected, actual in itertools.zip_longest(acknowledged, read):
        assert actual == expected, f"{reader} has read {actual} in place of {expected}"
