"""The faults of the failover demo. They run one after the other until the cluster has recovered, and their effect on
writes is measured.

Each step waits until the cluster has reached the necessary state. The only fixed times are the duration of the
follower's pause, and a short period of normal writes after each fault.
"""

import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from ...client import Consumer, TopicPartition
from ...client.network.problems import problem_list
from ...client.structs import Problem
from ...deploy.local import LocalCluster
from ...deploy.machine.errors import ClusterStateError
from ...operations.status.health import is_under_replicated
from ...proto.broker_pb2 import TopicDescription
from ...proto.records.batch import HEADER_SIZE, RecordBatchHeader, batches
from .load import AckLedger
from .view import EventKind

WARM_UP_SECONDS: Final = 2.0
BETWEEN_SECONDS: Final = 1.5
STOPPED_SECONDS: Final = 1.0
RECOVERY_SECONDS_MAX: Final = 60.0
NO_LEADER: Final = -1


@dataclass(frozen=True, slots=True)
class FaultOutcome:
    """The effect of a fault: the longest time without an acknowledgement in each partition, in seconds."""

    name: str
    waits: tuple[float, ...]
    recovered_seconds: float

    @property
    def longest(self) -> tuple[int, float]:
        """Returns the partition that waited longest, and its time."""
        partition = max(range(len(self.waits)), key=self.waits.__getitem__)
        return partition, self.waits[partition]


@dataclass(frozen=True, slots=True)
class _Measurement:
    began: float = field(default_factory=time.monotonic)

    @property
    def seconds(self) -> float:
        return time.monotonic() - self.began


class FaultScript:
    """Runs the faults on a cluster under load."""

    def __init__(
        self, cluster: LocalCluster, topic: str, ledger: AckLedger, *, announce: Callable[[str, EventKind], None]
    ) -> None:
        self._cluster = cluster
        self._topic = topic
        self._ledger = ledger
        self._announce = announce
        self._stop = threading.Event()
        self.outcomes: list[FaultOutcome] = []

    def run(self) -> None:
        """Runs all faults.

        :raises WaitTimeoutError: the cluster did not recover from one
        """
        self._pause(WARM_UP_SECONDS)
        for fault in (self._kill_leader, self._kill_active_controller, self._stop_follower, self._flip_bit):
            fault()
            self._pause(BETWEEN_SECONDS)

    def stop(self) -> None:
        """Ends the faults at the next step."""
        self._stop.set()

    def _kill_leader(self) -> None:
        leader = self._cluster.wait_until(
            lambda: self._cluster.leader_of(self._topic, 0), what="a leader of partition 0"
        )
        measured = self._begin(f"kill -9 broker-{leader}, leader of partition 0")
        self._cluster.kill(leader)
        killed = time.monotonic()
        successor = self._wait(
            lambda: self._successor_of(leader, since=killed), "another leader, and acks from every partition"
        )
        self._announce(f"broker-{successor} leads partition 0 now", "recovery")
        self._pause(BETWEEN_SECONDS)
        self._announce(f"start broker-{leader}", "info")
        self._cluster.start_node(leader)
        self._wait(self._all_in_sync, "all replicas to be in sync")
        self._end(measured, f"kill -9 of the leader (broker-{leader})")

    def _kill_active_controller(self) -> None:
        active = self._cluster.wait_until(self._cluster.active_controller, what="an active controller")
        measured = self._begin(f"kill -9 {active}, the active controller")
        self._cluster.kill(active)
        successor = self._wait(self._another_controller_than(active), "another active controller")
        self._announce(f"{successor} is the active controller now", "recovery")
        self._pause(BETWEEN_SECONDS)
        self._announce(f"start {active}", "info")
        self._cluster.start_node(active)
        self._wait(self._cluster.observer.quorum_is_caught_up, "all controllers to catch up")
        self._end(measured, f"kill -9 of the active controller ({active})")

    def _stop_follower(self) -> None:
        follower = self._idlest_follower()
        measured = self._begin(f"SIGSTOP broker-{follower}, a follower of partition 0")
        self._cluster.pause(follower)
        self._wait(lambda: self._is_out_of_every_isr(follower), f"broker-{follower} to drop out of all ISRs")
        self._announce(f"broker-{follower} has dropped out of all ISRs", "info")
        self._pause(STOPPED_SECONDS)
        self._announce(f"SIGCONT broker-{follower}", "info")
        self._cluster.resume(follower)
        self._wait(self._all_in_sync, "all replicas to be in sync")
        self._end(measured, f"SIGSTOP of a follower (broker-{follower})")

    def _flip_bit(self) -> None:
        leader = self._wait(lambda: self._cluster.leader_of(self._topic, 0), "a leader of partition 0")
        measured = self._begin(f"flip a bit on the disk of broker-{leader}, leader of partition 0")
        batch = flip_bit(self._cluster.layout.node(leader).data_folder / f"{self._topic}-0")
        self._announce(
            f"offsets {batch.base_offset:,} to {batch.last_offset:,} are damaged; a consumer asks for them", "info"
        )
        with Consumer(
            bootstrap_servers=self._cluster.bootstrap_servers, isolation_level="read_uncommitted"
        ) as consumer:
            partition = TopicPartition(self._topic, 0)
            consumer.assign([partition])
            consumer.seek(partition, batch.base_offset)
            self._wait(lambda: consumer.poll(100), "the consumer to get the damaged records")
        repair = self._wait(lambda: self._repair_on(leader), f"broker-{leader} to report the repair")
        self._announce(f"broker-{leader} says: {repair.message}", "recovery")
        self._announce("the consumer received intact records, and no error", "recovery")
        self._end(measured, f"a flipped bit in a leader's log (broker-{leader})")

    # --- wait conditions -----------------------------------------------------------------------------------------

    def _topic_now(self) -> TopicDescription | None:
        return self._cluster.observer.topic(self._topic)

    def _successor_of(self, killed: int, *, since: float) -> int | None:
        """Returns the new leader of partition 0, once every partition has another leader and acknowledges writes.

        For a moment after the kill, the other brokers still name the killed one, and its last acknowledgements arrive.
        """
        topic = self._topic_now()
        if topic is None or any(partition.leader_id in (killed, NO_LEADER) for partition in topic.partitions):
            return None
        if len(self._ledger.partitions_acked_since(since)) < len(topic.partitions):
            return None
        return next(partition.leader_id for partition in topic.partitions if partition.partition == 0)

    def _repair_on(self, broker: int) -> Problem | None:
        response = self._cluster.observer.ask_broker(self._cluster.layout.node(broker))
        reported = problem_list(None, [] if response is None else [response])
        return next((event for event in reported.events if event.kind == "repaired"), None)

    def _all_in_sync(self) -> bool:
        topic = self._topic_now()
        return topic is not None and not any(map(is_under_replicated, topic.partitions))

    def _is_out_of_every_isr(self, broker: int) -> bool:
        topic = self._topic_now()
        return topic is not None and all(broker not in p.isr and p.leader_id >= 0 for p in topic.partitions)

    def _another_controller_than(self, killed: str) -> Callable[[], str | None]:
        def ask() -> str | None:
            active = self._cluster.active_controller()
            return active if active != killed else None

        return ask

    def _idlest_follower(self) -> int:
        """Returns the follower of partition 0 that leads the fewest partitions. Pausing it should show the effect of
        the lag limit and not cause elections.
        """
        topic = self._cluster.wait_until(self._topic_now, what="the topic's description")
        first = topic.partitions[0]
        followers = [broker for broker in first.isr if broker != first.leader_id]
        led = [partition.leader_id for partition in topic.partitions]
        return min(followers, key=led.count)

    # --- measuring -----------------------------------------------------------------------------------------------

    def _begin(self, what: str) -> _Measurement:
        self._announce(what, "fault")
        self._ledger.begin_measuring()
        return _Measurement()

    def _end(self, measured: _Measurement, name: str) -> None:
        outcome = FaultOutcome(name, tuple(self._ledger.longest_waits()), measured.seconds)
        self.outcomes.append(outcome)
        partition, seconds = outcome.longest
        self._announce(
            f"recovered after {outcome.recovered_seconds:.1f} s; writes waited for up to {seconds:.2f} s "
            f"(partition {partition})",
            "recovery",
        )

    def _wait[T](self, condition: Callable[[], T | None], what: str) -> T:
        return self._cluster.wait_until(
            lambda: self._unless_stopped(condition), timeout_s=RECOVERY_SECONDS_MAX, what=what
        )

    def _unless_stopped[T](self, condition: Callable[[], T]) -> T:
        if self._stop.is_set():
            raise ClusterStateError("the demo was stopped")
        return condition()

    def _pause(self, seconds: float) -> None:
        if self._stop.wait(seconds):
            raise ClusterStateError("the demo was stopped")


def flip_bit(partition_folder: Path) -> RecordBatchHeader:
    """Flips a bit in the middle batch of the first segment, as a failing disk would. Returns that batch's header."""
    with min(partition_folder.glob("*.log")).open("r+b") as segment:
        data = segment.read()
        stored_batches = list(batches(data))
        start, header = stored_batches[len(stored_batches) // 2]
        position = start + (HEADER_SIZE + header.size_bytes) // 2
        segment.seek(position)
        segment.write(bytes([data[position] ^ 1]))
    return header
