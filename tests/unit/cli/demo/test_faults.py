"""The failover demo says what happened: the broker that it killed is never named as the new leader."""

from types import SimpleNamespace
from typing import Any

import pytest
from klamm.cli.demo.faults import FaultScript
from klamm.proto.broker_pb2 import PartitionDescription, TopicDescription


def _topic(*leaders: int) -> TopicDescription:
    partitions = [PartitionDescription(partition=number, leader_id=leader) for number, leader in enumerate(leaders)]
    return TopicDescription(name="stdlib", partitions=partitions)


def test_a_killed_leader_is_not_announced_as_its_own_successor(monkeypatch: pytest.MonkeyPatch) -> None:
    """For a moment, the other brokers still name it, and acknowledgements from before its death still arrive."""
    seen = [_topic(1, 2), _topic(1, 2), _topic(-1, 2), _topic(3, 1), _topic(3, 2)]

    def wait_until(condition: Any, **_: object) -> Any:
        while not (found := condition()):
            del seen[0]
        return found

    def topic(_: str) -> TopicDescription:
        return seen[0]

    cluster: Any = SimpleNamespace(
        observer=SimpleNamespace(topic=topic),
        leader_of=lambda *_: topic("stdlib").partitions[0].leader_id,
        kill=lambda _: None,
        start_node=lambda _: None,
        wait_until=wait_until,
    )
    ledger: Any = SimpleNamespace(
        partitions_acked_since=lambda _: {0, 1}, begin_measuring=lambda: None, longest_waits=lambda: [0.1, 0.2]
    )
    announced: list[str] = []
    script = FaultScript(cluster, "stdlib", ledger, announce=lambda text, *_: announced.append(text))
    monkeypatch.setattr(script, "_pause", lambda _: None)
    script._kill_leader()
    assert announced[:2] == ["kill -9 broker-1, leader of partition 0", "broker-3 leads partition 0 now"]
