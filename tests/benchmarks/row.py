"""A row is one measurement, a side is one of the systems that it compares, and `Work` is one run of a row on a side."""

import sys
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

from benchmarks import loads, usage
from benchmarks.apache_kafka import ApacheKafka
from benchmarks.klamm_cluster import KlammCluster
from benchmarks.results import number
from klamm.deploy.node import launcher

PARTITIONS: Final = 6
KILOBYTE: Final = 1000
RATE: Final = "records/s"
WARM_UP_RECORDS: Final = 1_000_000
LAUNCHER_SECONDS: Final = launcher.IDLE_SECONDS_MAX + 1
SYNCS: Final = {"log.flush.interval.messages": "1"}
"""This gives `flush.messages=1` to all of Kafka's topics, including its internal ones. It is Klamm's default."""

JAVA_WARM_UP_RUNS: Final = 3
COUNTED_RUNS: Final = 2
RUNS_MAX: Final = 20
SETTLED_GAIN_MAX: Final = 0.1


class UnsettledError(Exception):
    """A broker was still getting faster, so its figure would be too slow."""


class Sample(NamedTuple):
    """One measured value of a figure. A row can have several figures, and several samples of each in one run."""

    figure: str
    value: float
    unit: str


class Row(NamedTuple):
    """The docstring of `run` says how the row is measured. It is published with the results."""

    key: str
    title: str
    run: Callable[[Work], Iterable[Sample]]
    brokers: int
    """The size of the cluster that the row gets, or 0 if it starts its own."""
    warm: bool = False
    """Whether the cluster must be warmed up first."""
    alone: bool = False
    """Whether the row needs a cluster that no other row uses."""
    klamm_only: bool = False
    undisturbed: bool = False
    """Whether even an idle cluster of another side would distort the row."""


@dataclass(frozen=True)
class Side:
    """A build of Klamm, or Apache Kafka."""

    name: str
    python: Path | None = None
    """The Python that imports this build, or None for Apache Kafka."""
    settings: Mapping[str, str] = field(default_factory=dict)
    syncs: bool | None = None
    """If a page says whether this side syncs its writes, each new cluster must confirm it."""

    @property
    def is_java(self) -> bool:
        """True for Apache Kafka, which needs long warm-ups."""
        return self.python is None

    def runs(self, row: Row) -> bool:
        """Returns True if this side takes part in the row."""
        return not (row.klamm_only and self.is_java)

    def start_cluster(self, brokers: int, *, settings: Mapping[str, str] | None = None) -> Work:
        """Starts a new cluster, and returns when it has acknowledged a record. The caller must close it."""
        settings = {**self.settings, **(settings or {})}
        replicas = min(brokers, 3)
        if self.python is None:
            # Kafka's default is 3, as is Klamm's. Only its config/server.properties lowers it.
            settings["offsets.topic.replication.factor"] = str(replicas)
            work = Work(self, ApacheKafka(brokers, settings=settings))
        else:
            work = Work(self, KlammCluster(self.python, brokers, settings))
        try:
            began = time.monotonic()
            work.cluster.start()
            loads.first_record(work.servers, "first", replicas)
            work.start_seconds = time.monotonic() - began
            if self.syncs is not None and loads.syncs_each_write(work.servers, "first") != self.syncs:
                raise loads.ClientError(f"{self.name} must run {'with' if self.syncs else 'without'} syncs")
        except BaseException:
            work.close()
            raise
        return work


class Work:
    """What a row gets: its side, a running cluster unless it starts its own, and the share of the work to do."""

    def __init__(self, side: Side, cluster: KlammCluster | ApacheKafka | None = None) -> None:
        self.side = side
        self.scale = 1.0
        self.start_seconds = 0.0
        """The time from the start of the cluster's processes to its first acknowledged record."""
        self.is_warm = False
        self._created_at = time.monotonic()
        self._cluster = cluster
        self._topics: list[str] = []
        self._topic_count = 0

    @property
    def cluster(self) -> KlammCluster | ApacheKafka:
        assert self._cluster is not None, "this row starts its own clusters"
        return self._cluster

    @property
    def klamm(self) -> KlammCluster:
        """The cluster, for rows that only Klamm runs."""
        assert isinstance(self._cluster, KlammCluster)
        return self._cluster

    @property
    def python(self) -> Path:
        """The Python for programs that import Klamm."""
        assert self.side.python is not None, "only Klamm runs this row"
        return self.side.python

    @property
    def servers(self) -> str:
        """The addresses for Kafka clients."""
        return self.cluster.servers

    def times(self, repetitions: int) -> int:
        """Scales a number of repetitions."""
        return max(1, round(repetitions * self.scale))

    def count(self, records: int) -> int:
        """Scales a number of records, and rounds it to thousands."""
        return max(1, round(records * self.scale / 1000)) * 1000

    def topic(self, partitions: int = PARTITIONS, replication_factor: int = 1) -> str:
        """Creates a topic that is deleted after the row, and returns its name."""
        self._topic_count += 1
        name = f"topic-{self._topic_count}"
        loads.create_topic(self.servers, name, partitions, replication_factor)
        self._topics.append(name)
        return name

    def delete_topics(self) -> None:
        """Deletes the topics that `topic` has created."""
        while self._topics:
            loads.delete_topic(self.servers, self._topics.pop())

    def warm_up(self) -> None:
        """Writes and reads 1 GB in large batches, so that Java compiles that code. Klamm gets the same."""
        count = self.count(WARM_UP_RECORDS)
        topic = self.topic(PARTITIONS, len(self.cluster.addresses))
        loads.produce(self.servers, topic, count, PARTITIONS, KILOBYTE)
        loads.consume(self.servers, topic, count + 1, PARTITIONS)
        self.is_warm = True

    def settle(self, run: Callable[[], float]) -> list[float]:
        """Repeats a run that returns a time or a cost, until the broker gets no faster. Returns the last two results.

        Neither of these may be more than a tenth below the best result before them. Kafka has at least three runs
        before them, because Java needs over 10,000 single records to compile its code. Klamm has at least one.

        :raises UnsettledError: the results were still falling after the last run.
        """
        warm_up_runs = JAVA_WARM_UP_RUNS if self.side.is_java else 1
        results: list[float] = []
        while len(results) < RUNS_MAX:
            results.append(run())
            earlier = results[:-COUNTED_RUNS]
            counted = results[-COUNTED_RUNS:]
            if len(earlier) >= warm_up_runs and min(counted) >= (1 - SETTLED_GAIN_MAX) * min(earlier):
                log(f"{self.side.name} has settled: {', '.join(map(number, results))}")
                return counted
        raise UnsettledError(f"the results have not settled: {', '.join(map(number, results))}")

    def pids(self) -> list[int]:
        """Returns the ids of the cluster's processes."""
        return [] if self._cluster is None else self._cluster.pids()

    def memory_mb(self) -> float:
        """Returns the memory of the cluster's processes, once Klamm's launcher has given back what a start needs."""
        time.sleep(max(0.0, self._created_at + self.start_seconds + LAUNCHER_SECONDS - time.monotonic()))
        return usage.memory_mb(self.pids())

    def close(self) -> None:
        """Ends the cluster and removes its folders."""
        if self._cluster is not None:
            self._cluster.close()


def log(text: str) -> None:
    """Reports progress on stderr."""
    print(f"{time.strftime('%H:%M:%S')} {text}", file=sys.stderr, flush=True)
