"""What groups have committed when all clients have stopped: told by the coordinators, and as it lies on the disks.

So lie the states of transactions, in a compacted topic of their own.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from campaigns.chaos.aftermath import read_compacted_logs
from campaigns.chaos.client import Spot
from campaigns.chaos.cluster import HostedCluster
from campaigns.chaos.history.history import CompactedLog, Operation, Outcome, Position
from klamm.client import Consumer
from klamm.deploy.machine.errors import DeployError
from klamm.proto.errors import KafkaError

OFFSETS_TOPIC: Final = "__consumer_offsets"
TRANSACTIONS_TOPIC: Final = "__transaction_state"
RESPONSE_SECONDS_MAX: Final = 30.0


def ask_coordinators(
    connection: Mapping[str, Any], groups: Sequence[str], spots: Sequence[Spot], process: int
) -> Iterator[Operation]:
    """A `final-committed` of each group; it failed where the coordinator did not answer in time.

    `connection`: what the SDK needs to connect.
    """
    for group in groups:
        began_ns = time.monotonic_ns()
        positions: tuple[Position, ...] = ()
        error = None
        try:
            with Consumer(**connection, group_id=group, enable_auto_commit=False) as consumer:
                positions = tuple(Position(number, _offset(consumer, spot)) for number, spot in enumerate(spots))
        except KafkaError as failure:
            error = f"{type(failure).__name__}: {failure}"
        times = (began_ns, time.monotonic_ns())
        outcome: Outcome = "ok" if error is None else "failed"
        yield Operation(
            process, "klamm", "final-committed", *times, outcome, positions=positions, group=group, error=error
        )


def _offset(consumer: Consumer, spot: Spot) -> int | None:
    offset = consumer.committed(spot, timeout_ms=RESPONSE_SECONDS_MAX * 1000)
    assert offset is None or isinstance(offset, int)  # metadata was not asked for
    return offset


class InternalTopic:
    """Where the replicas of a topic of the coordinators are, and how far all of them have come: looked at before the
    stop.
    """

    def __init__(self, name: str, replicas: Mapping[int, Sequence[int]], high_watermarks: Mapping[int, int]) -> None:
        self._name = name
        self._replicas = replicas
        self._high_watermarks = high_watermarks

    @classmethod
    def look(cls, cluster: HostedCluster, name: str) -> InternalTopic | None:
        """None where not every leader tells."""

        def ask() -> InternalTopic | None:
            topic = cluster.observer.topic(name)
            if topic is None:
                return None
            ends = cluster.observer.high_watermarks(topic)
            replicas = {one.partition: list(one.replicas) for one in topic.partitions}
            return cls(name, replicas, ends) if ends.keys() == replicas.keys() else None

        try:
            return cluster.wait_until(ask, timeout_s=RESPONSE_SECONDS_MAX, what=f"high watermarks of {name}")
        except DeployError:
            return None

    def read(self, folders: Mapping[int, Path], spots: Sequence[Spot]) -> Iterator[CompactedLog]:
        """Every replica, when the brokers have stopped.

        :raises DamagedReplicaError: one is not as such a log must be.
        """
        numbers = {spot: number for number, spot in enumerate(spots)} if self._name == OFFSETS_TOPIC else None
        return read_compacted_logs(folders, self._name, self._replicas, self._high_watermarks, numbers)
