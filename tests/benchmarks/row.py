"""A row is one measurement, a side is one of the systems that it compares, and `Work` is one run of a row on a side."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

from benchmarks import loads
from benchmarks.apache_kafka import ApacheKafka
from benchmarks.klamm_cluster import KlammCluster

PARTITIONS: Final = 6
KILOBYTE: Final = 1000
RATE: Final = "records/s"
WARM_UP_RECORDS: Final = 200_000
WARM_UP_TURNS_MIN: Final = 4
WARM_UP_SECONDS_MAX: Final = 30.0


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
    over_tls: bool = False
    klamm_only: bool = False
    settings: Mapping[str, str] | None = None
    """Settings for the brokers of every side. Only rows with the same settings share a cluster."""
    undisturbed: bool = False
    """Whether even an idle cluster of another side would distort the row."""


@dataclass(frozen=True)
class Side:
    """A build of Klamm, or Apache Kafka."""

    name: str
    python: Path | None = None
    """The Python that imports this build, or None for Apache Kafka."""
    settings: Mapping[str, str] = field(default_factory=dict)

    def start_cluster(
        self,
        brokers: int,
        *,
        over_tls: bool = False,
        with_login: bool = False,
        settings: Mapping[str, str] | None = None,
    ) -> Work:
        """Starts a new cluster, and returns when it has acknowledged a record. The caller must close it.

        :param with_login: clients connect with TLS, and log in with SCRAM
        """
        if self.python is None:
            work = Work(self, ApacheKafka(brokers, over_tls=over_tls, with_login=with_login, settings=settings))
        else:
            settings = {**self.settings, **(settings or {})}
            work = Work(self, KlammCluster(self.python, brokers, settings, over_tls=over_tls, with_login=with_login))
        try:
            began = time.monotonic()
            work.cluster.start()
            loads.first_record(work.servers, "first", min(brokers, 3))
            work.start_seconds = time.monotonic() - began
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
        self.is_warm_for_small_batches = False
        """`warm_up` sends batches of 1 MB. Those are too few requests for Java to compile the code that serves one."""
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

    def times(self, number: int) -> int:
        """Scales a number of repetitions."""
        return max(1, round(number * self.scale))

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
        """Gives Java's just-in-time compiler the time that it would have had in production. Klamm gets the same.

        Produces and consumes until the rate has risen by less than a tenth twice in a row, or the time is up.
        """
        best, turns, turns_without_gain, deadline = 0.0, 0, 0, time.monotonic() + WARM_UP_SECONDS_MAX
        count = self.count(WARM_UP_RECORDS)
        while (turns < WARM_UP_TURNS_MIN or turns_without_gain < 2) and time.monotonic() < deadline:
            topic = self.topic(PARTITIONS, len(self.cluster.addresses))
            rate = loads.produce(self.servers, topic, count, PARTITIONS, KILOBYTE, "all")
            loads.consume(self.servers, topic, count + 1, PARTITIONS)
            log(f"{self.side.name} warms up: {rate:,.0f} {RATE}")
            self.delete_topics()
            turns += 1
            turns_without_gain = turns_without_gain + 1 if rate < 1.1 * best else 0
            best = max(best, rate)
        self.is_warm = True

    def pids(self) -> list[int]:
        """Returns the ids of the cluster's processes."""
        return [] if self._cluster is None else self._cluster.pids()

    def close(self) -> None:
        """Ends the cluster and removes its folders."""
        if self._cluster is not None:
            self._cluster.close()


def log(text: str) -> None:
    """Reports progress on stderr."""
    print(f"{time.strftime('%H:%M:%S')} {text}", file=sys.stderr, flush=True)
