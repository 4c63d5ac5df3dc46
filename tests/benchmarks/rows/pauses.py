"""Rows that measure what 10,000 replicated partitions cost, and how long writes wait when one of their nodes ends."""

import itertools
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from typing import Final, NamedTuple

from benchmarks import loads, usage, wire
from benchmarks.klamm_cluster import KlammCluster
from benchmarks.row import Sample, Work
from confluent_kafka.cimpl import NewTopic

NODES: Final = 3
TOPICS: Final = tuple(f"large-{number}" for number in range(5))
PARTITIONS_OF_EACH: Final = 2_000
WRITE_PAUSE_SECONDS: Final = 0.1
RETRY_SECONDS: Final = 0.05
IDLE_SECONDS: Final = 10
AFTERMATH_SECONDS: Final = 10
"""The writers go on for this long after the metadata show the last change, as a broker may still be applying it."""
WAIT_SECONDS_MAX: Final = 900.0


def stop_pause(work: Work) -> Iterator[Sample]:
    """Three nodes with default timeouts have five topics of 2,000 partitions, each with 3 replicas. Twelve writers
    each send a record with acks=all to a partition of their own every 100 ms, and try the next node after an error.
    The node with the active controller is stopped cleanly. The pause is the longest time between two acknowledgements
    of one writer. At the end, every acknowledged record is read back at its offset. The costs are for all nodes
    together, before the writers begin."""
    return _pause_of_writes(work, KlammCluster.stop_node)


def crash_pause(work: Work) -> Iterator[Sample]:
    """The same as stop-pause, but the node with the active controller is killed with kill -9."""
    return _pause_of_writes(work, KlammCluster.kill)


def _pause_of_writes(work: Work, end_node: Callable[[KlammCluster, int], None]) -> Iterator[Sample]:
    each = max(2 * NODES, work.times(PARTITIONS_OF_EACH))
    with closing(work.side.start_cluster(NODES, settings={"min.insync.replicas": "2"})) as own:
        yield from _create_topics(own, each)
        # Each node leads some of the partitions that move first, and some of those that move last.
        numbers = (*range(NODES), *range(each - NODES, each))
        addresses = list(own.cluster.addresses.values())
        writers = [_Writer(addresses, (topic, number)) for topic in (TOPICS[0], TOPICS[-1]) for number in numbers]
        with ThreadPoolExecutor(len(writers)) as threads:
            done = threading.Event()
            running = [threads.submit(writer.run, done) for writer in writers]
            try:
                _wait_for_writes(writers)
                active = own.cluster.active_controller()
                began = time.monotonic()
                end_node(own.klamm, active)
                _wait_for_writes(writers)
                _wait_for_replicas(own, each, NODES - 1)
                time.sleep(AFTERMATH_SECONDS)
                _wait_for_writes(writers)
            finally:
                done.set()
            for future in running:
                future.result()
        for writer in writers:
            writer.read_back(own.servers)
    yield Sample("longest pause of writes", max(writer.longest_pause(began) for writer in writers), "s")


def _create_topics(work: Work, each: int) -> Iterator[Sample]:
    """Creates the topics, and yields what they cost."""
    name = f"{each * len(TOPICS):,} partitions"
    pids = work.cluster.node_pids()
    before = usage.processor_seconds(pids)
    admin = loads.admin(work.servers)
    for topic in TOPICS:
        wanted = NewTopic(topic, num_partitions=each, replication_factor=NODES)
        admin.create_topics([wanted], request_timeout=300, operation_timeout=300)[topic].result()
    del admin  # its requests must not count as idle time
    _wait_for_replicas(work, each, NODES)
    usage.wait_until_quiet(pids)
    yield Sample(f"{name}: create", usage.processor_seconds(pids) - before, "CPU s")
    yield Sample(f"{name}: idle", usage.percent_of_core(pids, lambda: time.sleep(IDLE_SECONDS)), "% of a core")
    yield Sample(f"{name}: memory", usage.memory_mb(work.pids()), "MB")


def _wait_for_replicas(work: Work, each: int, in_sync_count: int) -> None:
    """Waits until all partitions have this many replicas in sync."""
    admin = loads.admin(work.servers)
    loads.wait_until(
        lambda: loads.in_sync(admin, TOPICS, each, in_sync_count),
        what=f"{in_sync_count} replicas in sync",
        timeout_s=WAIT_SECONDS_MAX,
        poll_s=2,  # each response describes all partitions
    )


def _wait_for_writes(writers: Sequence[_Writer]) -> None:
    """Waits until each writer has had another acknowledgement."""
    counts = {writer: len(writer.acked) for writer in writers}
    loads.wait_until(
        lambda: all(len(writer.acked) > count for writer, count in counts.items()),
        what="a write to each partition",
        timeout_s=WAIT_SECONDS_MAX,
    )


class _Acked(NamedTuple):
    offset: int
    value: bytes
    time_s: float


class _Writer:
    """Writes to one partition over plain sockets, so that no library's backoff adds to the pause."""

    def __init__(self, addresses: Sequence[wire.Address], partition: wire.Partition) -> None:
        self._addresses = addresses
        self._partition = partition
        self._attempts = itertools.count()
        self.acked: list[_Acked] = []

    def run(self, done: threading.Event) -> None:
        for address in itertools.cycle(self._addresses):
            with suppress(OSError):  # the node is down
                self._write_until_refused(address, done)
            if done.wait(RETRY_SECONDS):
                return

    def _write_until_refused(self, address: wire.Address, done: threading.Event) -> None:
        with wire.connect(address) as connection:
            while not done.is_set():
                value = b"%0100d" % next(self._attempts)
                connection.sendall(wire.produce_frame([self._partition], value, -1))
                response = wire.receive(connection, "produce", wire.PRODUCE_VERSION)
                (result,) = response.responses[0].partition_responses
                if result.error_code:
                    return
                self.acked.append(_Acked(result.base_offset, value, time.monotonic()))
                done.wait(WRITE_PAUSE_SECONDS)

    def longest_pause(self, since_s: float) -> float:
        """Returns the longest time between two acknowledgements, of which the second came after `since_s`."""
        pairs = itertools.pairwise(acked.time_s for acked in self.acked)
        return max(later - earlier for earlier, later in pairs if later > since_s)

    def read_back(self, servers: str) -> None:
        """:raises ClientError: an acknowledged record is not at its offset."""
        stored = {record.offset(): record.value() for record in loads.read_partition(servers, *self._partition)}
        if lost := [acked.offset for acked in self.acked if stored.get(acked.offset) != acked.value]:
            raise loads.ClientError(f"{self._partition} has lost the acknowledged records at the offsets {lost[:10]}")
