"""From where a broker takes the end of a partition, for the lag of the groups that it coordinates."""

from types import SimpleNamespace
from typing import Any

import pytest
from klamm.broker.monitoring.broker_metrics import BrokerMetrics
from klamm.proto.identifiers import TopicPartition


@pytest.mark.parametrize(("in_isr", "expected"), [(True, 7), (False, 1200)])
def test_a_replica_that_is_behind_does_not_count(in_isr: bool, expected: int) -> None:
    name, replica = TopicPartition("orders", 0), SimpleNamespace(in_isr=in_isr, high_watermark=7)
    metrics: Any = SimpleNamespace(_partitions=SimpleNamespace(get=lambda *_: replica), _remote_offsets={name: 1200})
    assert BrokerMetrics._end_offset_of(metrics, name) == expected
