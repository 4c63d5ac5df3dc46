"""The last hour of traffic, lag and pauses, for the charts. Pure.

Rates come from the brokers' counters, not from offsets or log sizes, so retention and compaction cannot distort them.
A value that is not known is a gap, never a zero.
"""

from array import array
from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from math import isnan, nan
from typing import Final, NamedTuple

from ...client.structs import BrokerTraffic, TopicInfo

INTERVAL_MS: Final = 5_000
SPAN_MS: Final = 3_600_000
POINTS_MAX: Final = SPAN_MS // INTERVAL_MS
TOPICS_MAX: Final = 200
GROUPS_MAX: Final = 100
_PAUSE_MS_MAX: Final = 6 * INTERVAL_MS
"""Samples that are further apart are not joined, for example after the machine has slept."""


class Rates(NamedTuple):
    """The traffic of one second."""

    records_in: float = nan
    bytes_in: float = nan
    bytes_out: float = nan


class Lag(NamedTuple):
    """The lag of a group, and the number of unfinished jobs that retention has deleted if it is a queue."""

    records: float = nan
    deleted: int = 0


class Sample(NamedTuple):
    """One look at the cluster. `time_ms` is Unix time. `topics` is None if the cluster did not answer."""

    time_ms: int
    topics: Mapping[str, TopicInfo] | None = None
    traffic: Mapping[int, BrokerTraffic] = {}
    lags: Mapping[str, Lag] = {}


class Series:
    """The values of one line. The last one belongs to the last time of its `History`."""

    def __init__(self) -> None:
        self._values = array("d")

    def add(self, value: float, count_max: int) -> None:
        self._values.append(value)
        del self._values[:-count_max]

    def peak(self) -> float:
        return max((value for value in self._values if not isnan(value)), default=0)

    def is_unknown(self) -> bool:
        return all(map(isnan, self._values))

    def to_json(self) -> list[float | None]:
        return [None if isnan(value) else round(value, 2) for value in self._values]


class History:
    """The series of the cluster, its topics, groups and brokers. Those of traffic are in the order of `Rates`."""

    def __init__(self) -> None:
        self.times_ms: Final[list[int]] = []
        self.cluster: Final = [Series() for _ in Rates._fields]
        self.topics: dict[str, list[Series]] = {}
        self.groups: dict[str, Series] = {}
        self.loop_lags: Final[dict[int, Series]] = {}
        self.collections: Final[dict[int, Series]] = {}
        self.rates: dict[str, Rates] = {}
        """The newest rates of all topics, also of those whose series are not kept."""
        self.internal: set[str] = set()
        self._last = Sample(0)

    def add(self, sample: Sample) -> None:
        """Adds a point to every series. Topics and groups that the sample does not name lose their series."""
        if sample.time_ms <= self._last.time_ms:  # the clock was set back
            self.times_ms.clear()
        elif self.times_ms and sample.time_ms - self._last.time_ms > _PAUSE_MS_MAX:
            self._append(Sample(sample.time_ms - 1))
        self._append(sample)

    def _append(self, sample: Sample) -> None:
        last = self._last
        self._last = sample
        times = self.times_ms
        times.append(sample.time_ms)
        del times[: max(len(times) - POINTS_MAX, bisect_right(times, sample.time_ms - SPAN_MS))]
        self.rates = {}
        total = Rates()
        if sample.topics is not None:
            self.rates = {name: _rates(topic, last, sample) for name, topic in sample.topics.items()}
            self.internal = {name for name, topic in sample.topics.items() if topic.is_system or topic.delays_for}
            ordinary = {name: topic for name, topic in sample.topics.items() if name not in self.internal}
            if sample.traffic and last.traffic:  # a topic without any leader adds nothing, and hides nothing
                total = _sum(self.rates[name] for name, topic in ordinary.items() if _leaders(topic))
            names = to_keep(self.topics, [*ordinary, *sample.topics], TOPICS_MAX)
            self.topics = {name: self.topics.get(name) or [Series() for _ in Rates._fields] for name in names}
            names = to_keep(self.groups, list(sample.lags), GROUPS_MAX)
            self.groups = {name: self.groups.get(name) or Series() for name in names}
        topics = ((series, self.rates.get(name, Rates())) for name, series in self.topics.items())
        for series, rates in ((self.cluster, total), *topics):
            for rate_series, rate in zip(series, rates, strict=True):
                rate_series.add(rate, len(times))
        for name, lag_series in self.groups.items():
            lag = sample.lags.get(name, Lag())
            # Jobs that retention has deleted must not look as if workers had finished them.
            lag_series.add(lag.records if lag.deleted == last.lags.get(name, lag).deleted else nan, len(times))
        brokers = sample.traffic.items()
        _add_pauses(self.loop_lags, {broker_id: broker.loop_lag_ms for broker_id, broker in brokers}, len(times))
        _add_pauses(
            self.collections, {broker_id: broker.garbage_collection_ms for broker_id, broker in brokers}, len(times)
        )


def _add_pauses(series: dict[int, Series], pauses_ms: Mapping[int, float | None], count_max: int) -> None:
    """A broker that does not answer keeps its series while that has a value, which may show why it is silent."""
    for broker_id in series.keys() | pauses_ms.keys():
        pause_ms = pauses_ms.get(broker_id)
        series.setdefault(broker_id, Series()).add(nan if pause_ms is None else pause_ms, count_max)
        if series[broker_id].is_unknown():
            del series[broker_id]


def to_keep(kept: Iterable[str], present: Sequence[str], count_max: int) -> list[str]:
    """Chooses among the present names. One that is already kept never has to give way to a new one."""
    names = dict.fromkeys(present)
    return list(dict.fromkeys([*(name for name in kept if name in names), *names]))[:count_max]


def _rates(topic: TopicInfo, last: Sample, sample: Sample) -> Rates:
    """Returns the rates of a topic.

    They are known only if the same leaders have counted the same topic all the time.
    """
    before = (last.topics or {}).get(topic.name)
    leaders = _leaders(topic)
    if before is None or before.topic_id != topic.topic_id or _leaders(before) != leaders or not leaders:
        return Rates()
    parts = []
    for broker_id in {leader for _, leader, _ in leaders}:
        old, new = last.traffic.get(broker_id), sample.traffic.get(broker_id)
        if old is None or new is None or old.broker_epoch != new.broker_epoch or new.time_ms <= old.time_ms:
            return Rates()
        counts = zip(old.topics.get(topic.name, Rates()), new.topics.get(topic.name, Rates()), strict=True)
        parts.append([(b - a) * 1000 / (new.time_ms - old.time_ms) if b >= a else nan for a, b in counts])
    return _sum(parts)


def _leaders(topic: TopicInfo) -> list[tuple[int, int, int]]:
    return [
        (partition.partition, partition.leader, partition.leader_epoch)
        for partition in topic.partitions
        if partition.leader is not None
    ]


def _sum(parts: Iterable[Sequence[float]]) -> Rates:
    """Adds up rates. A gap in one part is a gap in the sum."""
    return Rates(*map(sum, zip((0, 0, 0), *parts, strict=True)))
