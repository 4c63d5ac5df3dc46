"""A row for Klamm alone: is the broker or confluent-kafka the limit when it produces small records?"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from benchmarks.compare import loads
from benchmarks.compare.row import Sample, Work
from benchmarks.compare.rows_cost import processor_seconds
from benchmarks.confluent_client import MOCK_PARTITIONS

SIZE: Final = 100
RATIO: Final = "Klamm's rate by the mock's"
CLIENT: Final = "processor time of the client"
BROKER: Final = "processor time of the broker"
WITH_MOCK: Final = "processor time of client and mock"
UNITS: Final = {RATIO: "times"} | dict.fromkeys((CLIENT, BROKER, WITH_MOCK), "us/record")


def client_ceiling(work: Work) -> Iterator[Sample]:
    """One broker. confluent-kafka sends 2,000,000 records of 100 B with acks=1, first to Klamm, then to librdkafka's
    mock broker. That is written in C, lives in the client's process and keeps nothing, so its rate is all that the
    client can do on this machine."""
    topic, count, pids = work.topic(MOCK_PARTITIONS), work.count(2_000_000), work.cluster.pids()
    before = processor_seconds(pids)
    rate, client_s = _produce(("produce", work.servers, topic), count)
    broker_s = processor_seconds(pids) - before
    loads.check_count(work.servers, topic, MOCK_PARTITIONS, count + 1)
    mock_rate, mock_s = _produce(("mock", topic), count)
    yield Sample("to Klamm", rate)
    yield Sample("to the mock", mock_rate)
    yield Sample(RATIO, rate / mock_rate)
    for figure, seconds in ((CLIENT, client_s), (BROKER, broker_s), (WITH_MOCK, mock_s)):
        yield Sample(figure, seconds / count * 1e6)


def _produce(where: tuple[str, ...], count: int) -> tuple[float, float]:
    """Records per second, and the processor time of the client's process."""
    ((used_s, began, ended),) = loads.run_together(loads.CONFLUENT, [(*where, count, MOCK_PARTITIONS, SIZE, "1")])
    return count / (ended - began), used_s
