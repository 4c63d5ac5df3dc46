"""Checks that committed records stay committed: rules 1, 3, 4, 5, 6, 8, 13 and 19.

It sees leaders' high watermarks, and partitions as the controllers have committed them.

    1   an epoch has one leader, and epochs never decrease
    3   records below a high watermark are in the log of every later leader, and of every replica that may be elected
    4   a leader's high watermark never decreases within an epoch
    5   it never passes the log end of a member of the ISR, including members whose addition is pending
    6   it does not move while the ISR is smaller than min.insync.replicas
    8   a replica that joins the ISR has every committed record, and has reached the start of the leader's epoch
    13  a leader has its epoch in its cache
    19  a replica that lost its disk is not elected

A broker that lost data (a power failure without syncs, a decayed disk) is judged by these rules only from its next
registration on: until then, the others cannot know of the loss and rightly count on the broker. For a broker that syncs
all its topics, a power failure excuses nothing.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from klamm.cluster.image import MetadataImage, PartitionImage
from klamm.proto.identifiers import BrokerId, TopicIdPartition
from simulator.oracles.breach import Report
from simulator.oracles.replica_logs import Batch, ReplicaLog, ReplicaLogs


@dataclass(slots=True)
class Committed:
    """One partition: its committed batches, their leaders, and since when they are guaranteed."""

    batches: list[Batch] = field(default_factory=list)
    end_offset: int = 0
    leaders: dict[int, int] = field(default_factory=dict)  # broker by epoch
    epoch_starts: dict[int, int] = field(default_factory=dict)  # log end when the leader began
    promised_since_s: float = -1.0  # an unclean election or a lost disk voided the acks before this time
    given_up: bool = False  # the next leader's log decides what is committed
    first_epoch: int = 0  # epoch of the leader that decided it; earlier leaders may still lead without knowing better
    deletions: dict[int, int] = field(default_factory=dict)  # highest requested log start, by the newest epoch then

    def was_deleted(self, batch: Batch) -> bool:
        """True if retention or an operator has deleted this batch. A batch that was written there later, in a newer
        epoch, does not count as deleted."""
        return any(batch.leader_epoch <= epoch and batch.base_offset < s for epoch, s in self.deletions.items())


class LeaderView(NamedTuple):
    """A leader's own state at one moment."""

    broker_id: int
    partition: TopicIdPartition
    leader_epoch: int
    high_watermark: int
    committed_isr: frozenset[BrokerId]
    proposed: Mapping[BrokerId, int | None]  # members of a pending ISR, with their expected broker epochs
    min_isr: int
    image: MetadataImage  # the one that the broker acts on
    run: int  # number of the process: the next one may start with a lower high watermark


class CommitOracle:
    """Sees the state of every leader, and every committed change of a partition."""

    def __init__(self, logs: ReplicaLogs, report: Report) -> None:
        self._logs = logs
        self._report = report
        self._committed: dict[TopicIdPartition, Committed] = {}
        self._high_watermarks: dict[tuple[int, TopicIdPartition, int, int], int] = {}
        self._lost: dict[tuple[int, TopicIdPartition | None], int] = {}  # the broker epoch of the loss
        self._last_by_name: dict[str, tuple[TopicIdPartition, int]] = {}  # the last leader epoch under each name
        self.image = MetadataImage.empty()  # the newest committed one
        self.distrusted: set[int] = set()  # brokers with a failed disk: the controllers are right not to rely on them
        self._starting: set[int] = set()  # brokers that have opened their logs, and do not know their epoch yet
        self._unproven: set[int] = set()  # brokers that cannot show that their folder is no old copy (rule 40)

    def of(self, partition: TopicIdPartition) -> Committed:
        """The state of a partition."""
        found = self._committed.get(partition)
        if found is None:
            found = self._committed[partition] = Committed()
        return found

    def leader_of(self, partition: TopicIdPartition, leader_epoch: int) -> int | None:
        """The committed leader in an epoch; None if there is none, or it is unknown."""
        return self.of(partition).leaders.get(leader_epoch)

    # --- brokers that have lost data -------------------------------------------------------------------------

    def lost_data(self, broker_id: int, broker_epoch: int, partition: TopicIdPartition | None = None) -> None:
        """A broker's disk has lost data in this broker epoch: of one partition, or of any if `partition` is None."""
        self._lost[broker_id, partition] = max(broker_epoch, self._lost.get((broker_id, partition), -1))

    def started(self, broker_id: int, *, has_run_marker: bool = True) -> None:
        """A broker has opened its logs. If the process before it has registered and never learned its epoch, the folder
        names an earlier one, as an old copy does. Then it cannot stay eligible, nor can it without its run marker."""
        if broker_id in self._starting or not has_run_marker:
            self._unproven.add(broker_id)
        else:
            self._unproven.discard(broker_id)
        self._starting.add(broker_id)

    def registered(self, broker_id: int) -> None:
        """A broker notes its new epoch in its folder."""
        self._starting.discard(broker_id)

    def lost_in(self, broker_id: int, partition: TopicIdPartition) -> int:
        """The last broker epoch in which the broker lost data of this partition."""
        return max(self.lost_power_in(broker_id), self._lost.get((broker_id, partition), -1))

    def lost_power_in(self, broker_id: int) -> int:
        """The last broker epoch that ended with a power failure without syncs."""
        return self._lost.get((broker_id, None), -1)

    def is_bound(self, broker_id: int, partition: TopicIdPartition, image: MetadataImage) -> bool:
        """False while `image` has only the old registration of a broker that has lost data since (rule 19)."""
        lost_in = self.lost_in(broker_id, partition)
        if lost_in < 0:
            return True
        registered = image.brokers.get(BrokerId(broker_id))
        return registered is None or registered.broker_epoch > lost_in

    def disk_lost(self, broker_id: int, broker_epoch: int, now_s: float) -> None:
        """After a power failure without syncs, a broker's logs are unknown until it opens them. If no other replica
        holds the committed records, the guarantee ends: the cluster does not promise to survive this many lost
        disks."""
        self.lost_data(broker_id, broker_epoch)
        for partition, log in self._logs.on(broker_id):
            log.intact = False
            state = self.image.partition(*partition)
            if state is None or broker_id not in (*state.isr, *state.eligible_leader_replicas):
                continue
            others = {*state.isr, *state.eligible_leader_replicas} - {broker_id}
            if not any(self._holds(other, partition) for other in others):
                self.give_up(partition, now_s)

    def give_up(self, partition: TopicIdPartition, now_s: float) -> None:
        """Records that were committed so far are no longer guaranteed."""
        committed = self.of(partition)
        committed.given_up = True
        committed.promised_since_s = now_s

    def deleted(self, partition: TopicIdPartition, leader_epoch: int, log_start_offset: int) -> None:
        """Retention or an operator has deleted all records below this offset. Only that allows a log to start later."""
        deletions = self.of(partition).deletions
        deletions[leader_epoch] = max(log_start_offset, deletions.get(leader_epoch, 0))

    def _holds(self, broker_id: int, partition: TopicIdPartition) -> bool:
        log = self._logs.get(broker_id, partition)
        return log is not None and log.intact and self._lacks(log, partition) is None

    def _lacks(self, log: ReplicaLog, partition: TopicIdPartition) -> Batch | None:
        """The first committed batch that this log lacks, though it should have it."""
        committed = self.of(partition)
        if log.end_offset < committed.end_offset:
            return next((batch for batch in committed.batches if batch.next_offset > log.end_offset), None)
        if partition in self._logs.compacted:
            return None
        first = max(log.begins_at, log.deleted_below, log.batches[0].base_offset if log.batches else 0)
        for batch in committed.batches:
            if batch.base_offset >= first:
                break
            if log.at(batch.base_offset) != batch and not committed.was_deleted(batch):
                return batch
        expected = [batch for batch in committed.batches if batch.base_offset >= first]
        actual = log.between(first, committed.end_offset)
        if expected == actual:
            return None
        return next((batch for batch in expected if log.at(batch.base_offset) != batch), None)

    # --- running leaders -------------------------------------------------------------------------------------

    def led(self, view: LeaderView, log_end_offset: int, latest_epoch: int | None, *, failed: bool) -> None:
        """A leader's state, seen between two steps of its broker."""
        committed = self.of(view.partition)
        if view.leader_epoch not in committed.epoch_starts:
            # It may have appended records since it became the leader.
            own = self._logs.get(view.broker_id, view.partition) or ()
            firsts = (each.base_offset for each in own if each.leader_epoch == view.leader_epoch)
            committed.epoch_starts[view.leader_epoch] = next(firsts, log_end_offset)
        leader = committed.leaders.get(view.leader_epoch)
        name = self._logs.name(view.partition)
        if leader != view.broker_id:
            self._report(
                1,
                f"broker {view.broker_id} leads {name} in leader epoch {view.leader_epoch}, in which the controllers "
                f"have broker {leader} lead",
            )
        if latest_epoch != view.leader_epoch and not failed:
            self._report(
                13,
                f"broker {view.broker_id} leads {name} in leader epoch {view.leader_epoch}, and the newest epoch in "
                f"its cache is {latest_epoch}",
            )
        self.high_watermark(view)

    def high_watermark(self, view: LeaderView) -> None:
        """A leader's high watermark has moved."""
        key = (view.broker_id, view.partition, view.leader_epoch, view.run)
        before = self._high_watermarks.get(key)
        if before == view.high_watermark:
            return
        self._high_watermarks[key] = view.high_watermark
        name = self._logs.name(view.partition)
        if before is not None and view.high_watermark < before:
            self._report(
                4,
                f"the high watermark of {name} fell from {before} to {view.high_watermark} on broker {view.broker_id} "
                f"in leader epoch {view.leader_epoch}",
            )
            return
        if before is not None and len(view.committed_isr) < view.min_isr:
            self._report(
                6,
                f"the high watermark of {name} moved from {before} to {view.high_watermark} on broker {view.broker_id} "
                f"in leader epoch {view.leader_epoch}, with {len(view.committed_isr)} in sync and "
                f"min.insync.replicas {view.min_isr}",
            )
        self._check_members(view)
        self._extend(view)

    def _check_members(self, view: LeaderView) -> None:
        members: dict[BrokerId, None] = dict.fromkeys(sorted(view.committed_isr))
        members.update(dict.fromkeys(sorted(view.proposed)))
        state = self.image.partition(*view.partition)
        if state is not None and state.leader_epoch == view.leader_epoch:
            members.update(dict.fromkeys(state.isr))
        for member in members:
            if state is not None and member not in state.replicas:
                continue  # it was removed, and may have deleted its log before the leader learns of it
            log = self._logs.get(member, view.partition)
            if state is None and log is None:
                continue  # the topic was deleted, and the leader does not know it yet
            end_offset = 0 if log is None else log.end_offset
            if member == view.broker_id or end_offset >= view.high_watermark or (log is not None and not log.intact):
                continue
            joins_as = view.proposed.get(member) if member not in view.committed_isr else None
            lost = joins_as is not None and joins_as <= self.lost_in(member, view.partition)
            if lost or not self.is_bound(member, view.partition, view.image):
                continue
            how = "in sync" if member in view.committed_isr else "about to be in sync"
            self._report(
                5,
                f"the high watermark of {self._logs.name(view.partition)} is {view.high_watermark} on broker "
                f"{view.broker_id} in leader epoch {view.leader_epoch}, past the log end {end_offset} of broker "
                f"{member}, which is {how}",
            )

    def _extend(self, view: LeaderView) -> None:
        """Records below the high watermark are committed from now on."""
        committed = self.of(view.partition)
        log = self._logs.of(view.broker_id, view.partition)
        if committed.given_up:
            newest = max(committed.leaders, default=-1)
            if view.leader_epoch < newest:
                return
            committed.batches = log.between(0, view.high_watermark)
            committed.end_offset = view.high_watermark
            committed.given_up = False
            committed.first_epoch = view.leader_epoch
        elif view.high_watermark > committed.end_offset and view.leader_epoch >= committed.first_epoch:
            committed.batches += log.between(committed.end_offset, view.high_watermark)
            committed.end_offset = view.high_watermark

    def truncated(self, broker_id: int, partition: TopicIdPartition, end_offset: int) -> None:
        """A replica truncated its log. If it may lead, it must not remove committed records."""
        committed = self._committed.get(partition)
        if committed is None or committed.given_up or end_offset >= committed.end_offset:
            return
        state = self.image.partition(*partition)
        if state is None or broker_id not in (*state.isr, *state.eligible_leader_replicas):
            return
        if self.is_bound(broker_id, partition, self.image):
            self._report(
                3,
                f"broker {broker_id} may lead {self._logs.name(partition)} and removed all from offset {end_offset} "
                f"on, of which all below {committed.end_offset} is committed",
            )

    # --- committed partitions --------------------------------------------------------------------------------

    def changed(
        self, name: str, old: PartitionImage | None, new: PartitionImage, image: MetadataImage, now_s: float
    ) -> None:
        """The controllers have committed a new state of a partition, which `image` contains. Set `self.image` first."""
        partition = new.topic_id_partition
        self._logs.names[partition] = f"{name}-{new.partition}"
        committed = self.of(partition)
        if old is not None and new.leader_epoch < old.leader_epoch:
            self._report(1, f"the leader epoch of {name}-{new.partition} fell from {old.leader_epoch}: {new}")
        earlier, last_epoch = self._last_by_name.get(self._logs.names[partition], (partition, -1))
        if earlier != partition and new.leader_epoch <= last_epoch:
            self._report(1, f"a deleted topic with this name has reached leader epoch {last_epoch}: {name} {new}")
        self._last_by_name[self._logs.names[partition]] = partition, new.leader_epoch
        if new.leader is not None:
            known = committed.leaders.setdefault(new.leader_epoch, new.leader)
            if known != new.leader:
                self._report(
                    1, f"{name}-{new.partition} has two leaders in epoch {new.leader_epoch}: {known} and {new.leader}"
                )
        if new.recovering and (old is None or not old.recovering or new.leader_epoch != old.leader_epoch):
            self.give_up(partition, now_s)
        self._who_is_left(name, old, new, image, now_s)
        if not committed.given_up:
            self._check_holders(name, old, new, image)

    def _who_is_left(
        self, name: str, old: PartitionImage | None, new: PartitionImage, image: MetadataImage, now_s: float
    ) -> None:
        """Ends the guarantee if the controllers count only on replicas that have lost data, which they cannot know yet.
        That is allowed if enough replicas were in sync before: then there was one fault more than the cluster promises
        to survive."""
        partition = new.topic_id_partition
        holders = (*new.isr, *new.eligible_leader_replicas)
        if not holders or any(self.is_bound(holder, partition, image) for holder in holders):
            return
        before = () if old is None else (*old.isr, *old.eligible_leader_replicas)
        dropped = [each for each in before if each in new.replicas and each not in (*holders, *self.distrusted)]
        min_isr = image.topic_config(name).effective_min_insync_replicas(len(new.replicas) - len(new.adding_replicas))
        still_compared = self._unproven.intersection(new.evidence.last_known_elr)
        held = [each for each in dropped if self._holds(each, partition) and each not in still_compared]
        if held and len(new.isr) < min_isr and not self.of(partition).given_up:
            self._report(
                19,
                f"of {name}-{new.partition} only {holders} may lead, who lost data, though broker {held[0]} has all "
                f"of it and was eligible: {new}",
            )
        self.give_up(partition, now_s)

    def _check_holders(self, name: str, old: PartitionImage | None, new: PartitionImage, image: MetadataImage) -> None:
        partition = new.topic_id_partition
        committed = self.of(partition)
        if not committed.end_offset and not committed.epoch_starts:
            return
        before = set() if old is None else {*old.isr, *old.eligible_leader_replicas}
        for member in (*new.isr, *new.eligible_leader_replicas):
            log = self._logs.get(member, partition)
            if log is None:
                log = ReplicaLog()
            if not log.intact or not self.is_bound(member, partition, image):
                continue
            lacking = self._lacks(log, partition)
            joined = member not in before
            elected = member == new.leader and (old is None or old.leader_epoch != new.leader_epoch)
            if lacking is not None:
                rule = 8 if joined and not elected else 19 if self.lost_in(member, partition) >= 0 else 3
                what = "leads" if elected else "joined the ISR of" if joined else "may lead"
                self._report(
                    rule,
                    f"broker {member} {what} {name}-{new.partition} in leader epoch {new.leader_epoch} with its log up "
                    f"to offset {log.end_offset} and without the committed batch at offset {lacking.base_offset} of "
                    f"epoch {lacking.leader_epoch}",
                )
            elif joined and not elected and old is not None and old.leader_epoch == new.leader_epoch:
                self._check_start(name, member, log.end_offset, new)

    def _check_start(self, name: str, member: int, log_end_offset: int, new: PartitionImage) -> None:
        start_offset = self.of(new.topic_id_partition).epoch_starts.get(new.leader_epoch, 0)
        if log_end_offset < start_offset:
            self._report(
                8,
                f"broker {member} joined the ISR of {name}-{new.partition} with its log up to offset {log_end_offset}; "
                f"leader epoch {new.leader_epoch} began at {start_offset}",
            )

    # --- acks ------------------------------------------------------------------------------------------------

    def acked(self, partition: TopicIdPartition, last_offset: int, whom: str) -> None:
        """A client got an ack: all records up to this offset must be committed."""
        committed = self.of(partition)
        if not committed.given_up and last_offset >= committed.end_offset:
            self._report(
                3,
                f"{whom} was acked offset {last_offset} of {self._logs.name(partition)} under acks=all, of which no "
                f"leader has committed more than what is below {committed.end_offset}",
            )

    def partitions(self) -> Iterable[tuple[TopicIdPartition, Committed]]:
        """All partitions that ever existed."""
        return self._committed.items()
