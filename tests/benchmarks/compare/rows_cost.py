"""Rows 7 and 11: how much memory a cluster holds, and how much processor time it needs for a gigabyte."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator
from typing import Final, NamedTuple

import psutil
from benchmarks.compare import loads
from benchmarks.compare.row import PARTITIONS, Sample, Work

RECORD_SIZE: Final = 1000
RECORDS: Final = 1_000_000
MB: Final = 1e6
SECONDS_AFTER_LOAD: Final = 10
QUIET_SECONDS: Final = 0.5
QUIET_SECONDS_MAX: Final = 30.0
QUIET_SHARE: Final = 0.1


class Memory(NamedTuple):
    """What processes hold, in bytes."""

    rss: int
    """Pages that several of them share count for each."""
    pss: int
    """Those are divided among them, so that the sum is what the machine has given away."""


def memory(work: Work) -> Iterator[Sample]:
    """Resident memory of all processes of a cluster of three brokers, added up (RSS). Pages that several processes
    share, such as those of libraries, count once for each. The lines "shared pages once" count them once (PSS), which
    is what the cluster takes from the machine. Klamm's launcher, which has forked the nodes, counts too. Idle: 5 s
    after the first record of a new cluster. 10 s after 1 GB: 1,000,000 records of 1 KB have been produced and consumed
    as in row 11, but without a warm-up."""
    assert work.memory_at_start is not None
    yield from _held("idle", work.memory_at_start)
    yield from _held(f"{SECONDS_AFTER_LOAD} s after 1 GB", memory_after_load(work))


def memory_after_load(work: Work) -> Memory:
    """What the cluster holds when it has had time to give back what a gigabyte took."""
    _traffic(work, work.topic(PARTITIONS, 3))
    time.sleep(SECONDS_AFTER_LOAD)
    return resident_memory(work.cluster.pids())


def cpu(work: Work) -> Iterator[Sample]:
    """Three brokers. The processor time, user and system, that all processes of the cluster use while 1,000,000 records
    of 1 KB are produced as in row 2 (6 partitions, 3 replicas, acks=all) and consumed once as in row 3 (one consumer),
    divided by the number of gigabytes produced. The clients' processor time does not count. The cluster has been warmed
    up before."""
    topic, before = work.topic(PARTITIONS, 3), processor_seconds(work.cluster.pids())
    gigabytes = _traffic(work, topic)
    yield Sample("produce and consume", (processor_seconds(work.cluster.pids()) - before) / gigabytes)


def resident_memory(pids: list[int]) -> Memory:
    """The sum over these processes."""
    found = [psutil.Process(pid).memory_full_info() for pid in pids]
    return Memory(sum(each.rss for each in found), sum(each.pss for each in found))


def _held(when: str, found: Memory) -> Iterator[Sample]:
    yield Sample(when, found.rss / MB)
    yield Sample(f"{when}, shared pages once", found.pss / MB)


def _traffic(work: Work, topic: str) -> float:
    """Produces and consumes a gigabyte times the scale; returns how many gigabytes that was."""
    count = work.count(RECORDS)
    loads.produce(work.servers, topic, count, PARTITIONS, RECORD_SIZE, "all")
    loads.consume(work.servers, topic, count + 1, PARTITIONS)
    return count * RECORD_SIZE / 1e9


def processor_seconds(pids: list[int]) -> float:
    """User and system time of these processes, added up. :raises psutil.Error: a process has ended."""
    return sum(sum(psutil.Process(pid).cpu_times()[:2]) for pid in pids)


def await_quiet(pids: list[int]) -> None:
    """Until these processes have done what earlier work has left them to do, such as the removal of topics."""
    deadline = time.monotonic() + QUIET_SECONDS_MAX
    while pids and time.monotonic() < deadline:
        try:
            before = processor_seconds(pids)
            time.sleep(QUIET_SECONDS)
            if processor_seconds(pids) - before <= QUIET_SHARE * QUIET_SECONDS:
                return
        except psutil.Error:
            return  # a node has died: the next row that is run there will tell
    if pids:
        print(f"a cluster has not come to rest within {QUIET_SECONDS_MAX:g} s", file=sys.stderr)
