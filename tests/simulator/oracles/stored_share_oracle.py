"""Rules S3 and S5: what the leaders of share partitions write to their coordinator, and what they load from it."""

import math
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field

from klamm.broker.shares import state_updates
from klamm.broker.shares.leased_state import LeasedState
from klamm.broker.shares.stored_state import LoadedState, Snapshot, StateStore, StateWrite
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import LeaderEpoch, TopicIdPartition
from simulator.oracles.breach import Report
from simulator.oracles.hooks import Hooks

type _Version = tuple[int, float]
"""State epoch and sequence."""


@dataclass
class _History:
    sent: list[tuple[_Version, Snapshot]] = field(default_factory=list)  # whatever became of them
    confirmed: tuple[_Version, Snapshot] | None = None  # the latest write that has succeeded
    state_epoch: int = -1  # the highest that a load has returned
    leader_epoch: int = -1
    may_go_back: bool = False  # after an unclean election, or while an operator resets it


class StoredShareOracle:
    """Of one group. Partitions are known by their numbers."""

    def __init__(self, hooks: Hooks, report: Report) -> None:
        self.report = report
        self.histories: defaultdict[int, _History] = defaultdict(_History)
        self.meant: dict[StateWrite, Snapshot] = {}  # the leader's entire state at each write, which may be an update
        hooks.after(LeasedState, "next_write", self._began_write)
        # The snapshots of this world are so small that no update would follow them.
        hooks.around(state_updates, "updates_after", lambda original, snapshot: original(snapshot) + 4)

    def _began_write(self, write: StateWrite | None, state: LeasedState, _: object) -> None:
        if write is not None and state.core is not None:
            self.meant[write] = state.core._records.snapshot()

    def watching(self, store: StateStore) -> StateStore:
        return _WatchedStore(store, self)

    def resets(self, number: int, snapshot: Snapshot) -> None:
        """An operator's request is under way."""
        history = self.histories[number]
        history.sent.append(((2**63, 0), snapshot))
        history.may_go_back = True

    def was_reset(self, number: int, snapshot: Snapshot) -> None:
        """It has succeeded, so only leaders that load the state from now on may write."""
        history = self.histories[number]
        history.confirmed = (history.state_epoch, math.inf), snapshot
        history.sent = [history.confirmed]

    def loaded(self, number: int, before: _History, leader_epoch: int, loaded: LoadedState) -> None:
        """`before` is what was known when the load began."""
        history = self.histories[number]
        if leader_epoch < before.leader_epoch:
            self.report("S5", f"the leader of epoch {leader_epoch} loaded partition {number} after its successor")
        if before.confirmed is not None:
            allowed = [it[:2] for version, it in (*before.sent, *history.sent) if version >= before.confirmed[0]]
            if loaded.snapshot[:2] not in allowed:
                self.report("S5", f"partition {number} was loaded as {loaded}, but {before.confirmed} was stored")
        history.state_epoch = max(history.state_epoch, loaded.state_epoch)
        history.leader_epoch = max(history.leader_epoch, leader_epoch)

    def written(self, before: _History, write: StateWrite) -> None:
        """The write has succeeded."""
        number, version = write.partition.partition, (write.state_epoch, write.sequence)
        history = self.histories[number]
        was_reset = before.confirmed is not None and before.confirmed[0] == (write.state_epoch, math.inf)
        if write.state_epoch < before.state_epoch or was_reset:
            self.report("S5", f"partition {number} was written in the state epoch {write.state_epoch}, after its end")
        if history.confirmed is None or version > history.confirmed[0]:
            start_offset = 0 if history.confirmed is None else history.confirmed[1].start_offset
            if write.snapshot.start_offset < start_offset and not history.may_go_back:
                self.report("S3", f"the start offset of partition {number} fell from {start_offset}: {write.snapshot}")
            history.confirmed = version, write.snapshot


class _WatchedStore:
    def __init__(self, store: StateStore, oracle: StoredShareOracle) -> None:
        self._store = store
        self._oracle = oracle

    def _now(self, partition: TopicIdPartition) -> _History:
        return _History(**vars(self._oracle.histories[partition.partition]))

    async def load(
        self, group_id: str, partition: TopicIdPartition, leader_epoch: LeaderEpoch
    ) -> LoadedState | ErrorCode:
        before = self._now(partition)
        loaded = await self._store.load(group_id, partition, leader_epoch)
        if isinstance(loaded, LoadedState):
            self._oracle.loaded(partition.partition, before, leader_epoch, loaded)
        return loaded

    async def write(self, group_id: str, writes: Sequence[StateWrite]) -> list[ErrorCode]:
        befores = [self._now(write.partition) for write in writes]
        meant = [write._replace(snapshot=self._oracle.meant[write]) for write in writes]
        for partition, state_epoch, sequence, snapshot, _ in meant:
            self._oracle.histories[partition.partition].sent.append(((state_epoch, sequence), snapshot))
        errors = await self._store.write(group_id, writes)
        for before, write, error in zip(befores, meant, errors, strict=True):
            if not error:
                self._oracle.written(before, write)
        return errors

    async def check(self, group_id: str, partition: TopicIdPartition, state_epoch: int) -> ErrorCode:
        return await self._store.check(group_id, partition, state_epoch)
