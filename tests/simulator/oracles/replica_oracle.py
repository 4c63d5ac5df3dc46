"""Checks what a replica concludes from its own log and from its followers' positions: rules 4, 9, 11, 17 and 19.

4   no replica's high watermark passes the highest one that a leader ever had, not even after a restart
9   a leader waits for every member of the ISR that the controllers have committed, and never drops a requested ISR
    change on its own
11  a leader counts a follower's position only if the follower sent it under the leader's current epoch
19  a replica that is eligible to lead has every committed record (KIP-966)
17  a replica remembers of each producer exactly what is in its log: no less, and nothing that was truncated
"""

from collections.abc import Callable, Iterable
from typing import Any, Protocol

from klamm.broker.log.producers.producer_state import ProducerStates
from klamm.broker.replication.leader_replica import LeaderReplica
from klamm.broker.replication.rules.leader import LeaderState
from klamm.broker.replication.streams.leader_session import LeaderSession
from klamm.broker.replication.streams.position import Position
from klamm.cluster.image import PartitionImage
from klamm.proto.identifiers import TopicIdPartition
from simulator.oracles.breach import Report
from simulator.oracles.hooks import Hooks
from simulator.oracles.replica_logs import ReplicaLogs


class Log(Protocol):
    """The part of a log that the oracle reads."""

    log_start_offset: Any
    log_end_offset: Any
    producer_states: ProducerStates


class ReplicaOracle:
    """High watermarks and truncations must be reported to it; after `listen` it sees followers' positions by itself."""

    def __init__(self, logs: ReplicaLogs, report: Report) -> None:
        self._logs = logs
        self._report = report
        self._committed: dict[TopicIdPartition, int] = {}
        self._position: Position | None = None

    def listen(self, hooks: Hooks) -> None:
        """Wraps the methods that receive followers' positions."""
        hooks.around(LeaderSession, "_look_at", self._look_at)
        hooks.after(LeaderReplica, "follower_fetched", self._fetched)

    # --- rule 4 ----------------------------------------------------------------------------------------------

    def leader_has_committed(self, partition: TopicIdPartition, high_watermark: int) -> None:
        """A leader's high watermark has moved."""
        self._committed[partition] = max(high_watermark, self._committed.get(partition, 0))

    def has(self, broker_id: int, partition: TopicIdPartition, high_watermark: int, log_start_offset: int) -> None:
        """A replica, leader or not, has this high watermark."""
        committed = self._committed.get(partition, 0)
        if high_watermark > max(committed, log_start_offset):
            self._report(
                4,
                f"broker {broker_id} has {self._logs.name(partition)} committed up to {high_watermark}; no leader ever "
                f"had more than {committed}",
            )

    # --- rule 9 ----------------------------------------------------------------------------------------------

    def leads(self, state: LeaderState, committed: PartitionImage | None, name: object) -> None:
        """Compares a leader's state with the partition that the controllers have committed. `name` is for messages."""
        if committed is None or committed.leader != state.broker_id or committed.leader_epoch != state.leader_epoch:
            return
        if not state.isr.maximal.issuperset(committed.isr):
            self._report(
                9,
                f"the controllers have the ISR {list(committed.isr)} of {name} in epoch {state.leader_epoch}; its "
                f"leader, broker {state.broker_id}, counts with {sorted(state.isr.maximal)} only",
            )

    # --- rule 19 ---------------------------------------------------------------------------------------------

    def eligible(self, partition: TopicIdPartition, members: Iterable[int]) -> None:
        """These replicas may be elected if the ISR is empty, as the controllers have committed it (KIP-966)."""
        committed = self._committed.get(partition, 0)
        for member in members:
            log = self._logs.get(member, partition)
            if log is not None and log.intact and log.end_offset < committed:
                self._report(
                    19,
                    f"broker {member} may be elected for {self._logs.name(partition)} with its log up to "
                    f"{log.end_offset}; what is committed goes up to {committed}",
                )

    # --- rule 11 ---------------------------------------------------------------------------------------------

    def _look_at(
        self, look_at: Callable[..., None], session: LeaderSession, key: Any, position: Position, now: int
    ) -> None:
        before, self._position = self._position, position
        try:
            look_at(session, key, position, now)
        finally:
            self._position = before

    def _fetched(self, _: None, leader: LeaderReplica, broker_id: int, *__: Any) -> None:
        position = self._position
        if position is not None and position.leader_epoch != leader.leader_epoch:
            self._report(
                11,
                f"the leader of {leader} in epoch {leader.leader_epoch} counts what broker {broker_id} said "
                f"in epoch {position.leader_epoch}: that it has all up to {position.fetch_offset}",
            )

    # --- rule 17 ---------------------------------------------------------------------------------------------

    def check_producers(self, broker_id: int, partition: TopicIdPartition, log: Log) -> None:
        """Call this after a log was truncated or opened."""
        known = self._logs.of(broker_id, partition)
        if partition in self._logs.compacted:
            return
        where = f"broker {broker_id} for {self._logs.name(partition)}"
        for producer_id in log.derived.producers:
            entry = log.derived.producers.get(producer_id)
            if entry is not None and entry.batches and entry.batches[-1].last_offset >= log.log_end_offset:
                self._report(
                    17,
                    f"{where} remembers a batch of producer {producer_id} at offset {entry.batches[-1].last_offset}; "
                    f"the log ends at {log.log_end_offset}",
                )
                return
        newest = {
            batch.producer_id: batch
            for batch in known.between(int(log.log_start_offset), int(log.log_end_offset))
            if batch.producer_id >= 0
        }
        for producer_id, batch in newest.items():
            if batch.base_sequence < 0 or self._logs.name(partition).startswith("__"):
                continue  # the end of a transaction, or written by a coordinator, which does not number its batches
            entry = log.derived.producers.get(producer_id)
            remembered = None
            if entry is not None and entry.batches:
                remembered = (entry.epoch, entry.batches[-1].last_sequence)
            if remembered != (batch.producer_epoch, batch.last_sequence):
                self._report(
                    17,
                    f"{where} remembers (epoch, sequence) {remembered} of producer {producer_id}; in the log the "
                    f"last is {(batch.producer_epoch, batch.last_sequence)}, at offset {batch.base_offset}",
                )
                return
