"""The promise (rule 45), in runs with damage: while one intact copy of an acknowledged record exists on any replica,
Klamm does not lose it, and serves nothing wrong in its place.

    last_copy.py     at each deletion: another intact copy remains
    served.py        at each fetch: the records are the committed ones, and none is left out
    completeness.py  after the healing: every replica has everything, and serves it
    reports.py       the status tells of all known damage, and of no other

This module feeds the bookkeeping (`damage/copies.py`), and tells the other oracles what the damage has done: they leave
a replica alone for as long as its segments are damaged, and no longer.
"""

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING, Any

from klamm.broker.log.checkpoints.checkpointer import Checkpointer
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.recovery.epoch_recovery import EpochRun
from klamm.broker.log.recovery.loader import LogLoader
from klamm.broker.replication.guard import ReplicaGuard
from klamm.broker.replication.leader_replica import LeaderReplica
from klamm.broker.replication.rules.follower import SetAsideFirst
from klamm.cluster.image import MetadataImage, PartitionImage
from klamm.controller.raft.contract import DataFolderError
from klamm.controller.raft.journal import Journal
from klamm.proto.identifiers import BrokerId, TopicIdPartition
from klamm.proto.records.batch import RecordBatchHeader, parse_header
from simulator.damage.copies import Record, segments_of
from simulator.damage.injector import is_told_to_delete_name, is_told_to_pass_log_dir_lost
from simulator.machine.process import current_process
from simulator.oracles.durability.completeness import Completeness
from simulator.oracles.durability.last_copy import LastCopyOracle
from simulator.oracles.durability.served import ServedOracle
from simulator.oracles.hooks import Hooks
from simulator.oracles.replica_logs import Batch
from simulator.oracles.sight import current_node_id, replicas
from simulator.worlds.cluster import BrokerNode

if TYPE_CHECKING:
    from simulator.oracles import Oracles


class DurabilityOracle:
    """Call `step` after each step of the other oracles, and `changed` before they see a partition change."""

    def __init__(self, oracles: Oracles, hooks: Hooks) -> None:
        self._oracles, self._world, self._damage = oracles, oracles.world, oracles.world.damage
        self._copies = self._damage.copies
        self._copies.is_kept = True
        self._damage.on_damage, self._damage.waits_rightly = self._damaged, self._waits_rightly
        self._damage.on_recovered = oracles.recovered
        self._last_copies = LastCopyOracle(oracles, hooks)
        self._served = ServedOracle(oracles, hooks)
        self._completeness = Completeness(oracles)
        self._short: set[tuple[int, TopicIdPartition]] = set()  # replicas that lost their ends, until they catch up
        self._committed_to: dict[tuple[TopicIdPartition, int], int] = {}  # by the leader of this epoch
        self._unclean_epochs: dict[TopicIdPartition, int] = {}
        self._before: dict[tuple[TopicIdPartition, int, int], Batch | None] = {}  # by base offset and leader epoch
        self._retained: set[str] = set()  # topics in which retention may have been due
        self._lost: set[TopicIdPartition] = set()
        self._in_doubt: set[TopicIdPartition] = set()  # nobody can know whether a late replica's tail is committed
        # A short leader was presumed complete, and nothing has disproved it.
        self._presumed_complete: set[TopicIdPartition] = set()
        hooks.around(LeaderReplica, "_high_watermark_advanced", self._advanced)
        hooks.after(LeaderReplica, "advance_log_start_to", self._records_deleted)
        hooks.after(PartitionLog, "append_as_leader", self._appended)
        hooks.after(ReplicaGuard, "was_set_aside", self._set_aside)
        hooks.around(LogLoader, "_restamp", self._restamp)
        hooks.around(Checkpointer, "_write_noted", self._checkpoint_begins)
        hooks.after(Journal, "__init__", self._journal_opened)

    def step(self, *, is_thorough: bool) -> None:
        """Judges the latest deletions; if `is_thorough`, also looks which replicas are intact again."""
        image = self._damage.image = self._oracles.metadata.image
        if is_thorough or self._last_copies.has_suspects:
            self.note_retention()
            self._last_copies.judge()
        if is_thorough:
            for topic, state in image.partitions():
                self._look_at(f"{topic.name}-{state.partition}", state)

    def what_is_missing(self) -> str | None:
        """The first replica that is not intact, in one sentence; None if all are."""
        self.step(is_thorough=True)
        if self._damage.controller is not None:
            return f"{self._damage.controller.name} has not got over its damage"
        return self._completeness.what_is_missing(self._lost)

    def is_lost(self, state: PartitionImage) -> bool:
        """True if faults have broken the premise after all: no replica has an intact copy of some committed record."""
        key = state.topic_id_partition
        return key in self._lost and any((each, key) in self._oracles.decay for each in state.replicas)

    def has_provoked(self, where: str, error: BaseException) -> bool:
        """Rule 25: a controller stops if its files are damaged, and says what to do. So does a broker that cannot
        tell whose folder it has, and again if it has the last copy of a partition."""
        if is_told_to_delete_name(error):
            return any(node.name == where and self._damage.has_hit(node) for node in self._world.brokers.values())
        if is_told_to_pass_log_dir_lost(error):
            return where in self._damage.deleted_names
        damaged = self._damage.controller_when_copied if self._damage.is_quorum_lost else self._damage.controller
        return damaged is not None and where == damaged.name and isinstance(error, DataFolderError)

    def _waits_rightly(self, state: PartitionImage) -> bool:
        key = state.topic_id_partition
        return self._copies.of(key).is_forked or key in self._in_doubt or key in self._lost

    # --- what is committed -----------------------------------------------------------------------------------

    def _appended(self, result: Any, log: PartitionLog, *_: Any, **__: Any) -> None:
        if not result.duplicate:
            key = TopicIdPartition(log.topic_id, log.topic_partition.partition)
            *before, batch = self._oracles.logs.of(current_node_id(), key).batches[-2:]
            self._before[key, batch.base_offset, batch.leader_epoch] = before[0] if before else None
            self._copies.of(key).is_compacted = key in self._oracles.logs.compacted

    def _advanced(self, advanced: Callable[..., None], leader: LeaderReplica, high_watermark: int) -> None:
        key, epoch = leader.topic_id_partition, int(leader.leader_epoch)
        if epoch >= self._unclean_epochs.get(key, 0):
            known = self._copies.of(key)
            begin = max(self._committed_to.get((key, epoch), 0), leader._log.log_start_offset)
            for batch in self._oracles.logs.of(current_node_id(), key).between(begin, high_watermark):
                for record in known.records_in(known.batches[batch.base_offset, batch.leader_epoch]):
                    known.commit(record)
                self._committed_to[key, epoch] = batch.next_offset
        advanced(leader, high_watermark)

    def _records_deleted(self, _: None, leader: LeaderReplica, offset: int) -> None:
        known = self._copies.of(leader.topic_id_partition)
        known.deleted_below = max(known.deleted_below, offset)

    def note_retention(self) -> None:
        """Records are never old enough for retention by time, unless several clocks say so."""
        image, is_due = self._oracles.metadata.image, self._oracles.clocks_are_far_off()
        for topic, state in image.partitions():
            if is_due or image.topic_config(topic.name).retention_bytes >= 0:
                self._retained.add(topic.name)
            if topic.name in self._retained:
                known, deletions = self._copies.of(state.topic_id_partition), self._deletions(state)
                known.deleted_below = max(known.deleted_below, *deletions)

    def _deletions(self, state: PartitionImage) -> list[int]:
        return [0, *self._oracles.commits.of(state.topic_id_partition).deletions.values()]

    def _journal_opened(self, _: None, journal: Journal, *__: Any) -> None:
        if current_process.get() is not None:
            self._damage.journals[current_node_id()] = journal

    # --- damaged replicas ------------------------------------------------------------------------------------

    def _damaged(self, node: BrokerNode, name: str | None) -> None:
        for key, known_as in self._oracles.logs.names.items():
            if name in (None, known_as):
                self._oracles.decay.add((node.broker_id, key))
                self._oracles.compactions.forget(node.broker_id, key)

    def _checkpoint_begins(self, write: Callable[..., Any], checkpointer: Checkpointer) -> Any:
        """The checkpointer visits only logs that have reported a change, so no change may go unreported."""
        noted = checkpointer._noted.offsets(checkpointer.high_watermarks.noted)
        actual = checkpointer.offsets()
        for name, log in checkpointer._logs.items():
            columns = ("recovery_points", "log_starts", "cleaned", "facts")
            stale = [each for each in columns if getattr(noted, each).get(name) != getattr(actual, each).get(name)]
            high_watermark = checkpointer.high_watermarks.of(log)
            if noted.high_watermarks.get(name) != high_watermark and log not in checkpointer._uncommitted:
                stale.append("high_watermarks")
            if stale and log not in checkpointer._truncations:
                self._oracles.findings.report(18, f"the checkpoint of {name} has missed a change of its {stale}")
        return write(checkpointer)

    def _restamp(self, restamp: Callable[..., None], loader: LogLoader, run: EpochRun) -> None:
        """An old epoch checkpoint that lacks only the epoch of the last batch leaves the same bytes as a flipped bit in
        that batch. The broker must take it for the latter, so the batch is damaged from now on."""
        node, place = self._world.brokers[current_node_id()], loader._place
        name, key = str(place.topic_partition), TopicIdPartition(place.topic_id, place.topic_partition.partition)
        if run is loader._runs[-1] and run.end_offset == loader._end_offset and self._damage.has_hit(node, name):
            self._damaged(node, name)
            self._last_copies.excuse(key, range(run.base_offset, run.end_offset))
        restamp(loader, run)

    def loaded(self, node: BrokerNode, key: TopicIdPartition, log: PartitionLog) -> bool:
        """A broker has opened a log. If it is damaged, this makes its history fit what is left, and returns True."""
        if (node.broker_id, key) not in self._oracles.decay:
            return False
        history, files, known = self._oracles.logs.of(node.broker_id, key), node.disk.files, self._copies.of(key)
        end_before, end_offset = history.end_offset, int(log.log_end_offset)
        scans = [known.scan(bytes(files[path].data)) for path in segments_of(files, str(log.topic_partition))]
        intact = [each for scan in scans for each in scan.batches if each[0].next_offset <= end_offset]
        last = next((Batch.of(*each) for each in reversed(intact) if each[0].record_count), None)
        own = None if last is None else history.at(last.base_offset)
        is_another = last is not None and (own is None or own[:3] != last[:3])
        if is_another:  # an old copy, with records that were truncated since
            history.restart(0)
            history.replace(self._history_up_to(key, last))
        history.truncate(end_offset)
        history.begins_at = min(history.begins_at, end_offset)
        history.end_offset, history.intact = end_offset, (node.broker_id, key) not in self._short
        history.truncated.clear()
        if is_another or end_offset < end_before:
            self.shortened(node.broker_id, key)
        return True

    def _history_up_to(self, key: TopicIdPartition, batch: Batch | None) -> list[Batch]:
        found = []
        while batch is not None:
            found.append(batch)
            batch = self._before.get((key, batch.base_offset, batch.leader_epoch))
        return found[::-1]

    def shortened(self, broker_id: int, key: TopicIdPartition) -> None:
        """A replica has lost its end. Its broker may not know, so it may stay eligible; but it must not be in sync."""
        oracles = self._oracles
        oracles.commits.lost_data(broker_id, oracles.registered_epoch(broker_id), key)
        oracles.commits.distrusted.add(broker_id)
        oracles.logs.of(broker_id, key).intact = False
        self._short.add((broker_id, key))

    def is_short(self, broker_id: int, key: TopicIdPartition) -> bool:
        """True from `shortened` until the replica is in sync again."""
        return (broker_id, key) in self._short

    def _look_at(self, name: str, state: PartitionImage) -> None:
        key, decay = state.topic_id_partition, self._oracles.decay
        for node in self._world.brokers.values():
            if (node.broker_id, key) in decay and node.serving and self._completeness.is_repaired(node, name, state):
                decay.discard((node.broker_id, key))
        if key not in self._lost and (record := self._last_copies.without_copy(name, state)) is not None:
            self._world.transcript.note(f"no_copy {name} {record}")
            self._lost.add(key)
            self._served.excuse(key)
            self._oracles.commits.give_up(key, self._oracles.now_s)

    def batches_of(self, log: PartitionLog) -> Iterator[tuple[RecordBatchHeader, bytes]]:
        """The batches that a log should have, as their leaders appended them."""
        key = TopicIdPartition(log.topic_id, log.topic_partition.partition)
        node = next(each for each in self._world.brokers.values() if each.disk is log.storage.file_system)
        for batch in self._oracles.logs.of(node.broker_id, key):
            if batch.next_offset > log.log_start_offset:
                data = self._copies.of(key).batches[batch.base_offset, batch.leader_epoch]
                yield parse_header(data), data

    # --- elections -------------------------------------------------------------------------------------------

    def changed(self, name: str, old: PartitionImage | None, new: PartitionImage, image: MetadataImage) -> None:
        """The controllers have committed a new state of a partition."""
        oracles, key = self._oracles, new.topic_id_partition
        self._damage.image = image
        if new.evidence.is_unconfirmed:
            self._presumed_complete.discard(key)
        # If an election finds the conflict, only the state before it shows that the replica was late.
        for state in filter(None, (old, new)):
            is_late = not set(new.conflicting_replicas).isdisjoint(state.uncompared_replicas)
            if is_late and state.evidence.is_unconfirmed:
                self._in_doubt.add(key)
        if not new.conflicting_replicas:
            self._in_doubt.discard(key)
        if old is not None and new.leader is not None and new.leader_epoch != old.leader_epoch:
            if new.unclean_leader_epoch > old.unclean_leader_epoch or (new.recovering and not old.recovering):
                self._unclean_epochs[key] = new.leader_epoch
                known = self._copies.of(key)
                known.keep_only(each for each in known.committed if self._has(new.leader, key, each))
                self._served.excuse(key)
            elif (lacking := self._lacks(new.leader, key)) is not None:
                self._check_election(f"{name}-{new.partition}", new, image, lacking)
        for member in new.isr:
            if (member, key) in self._short and oracles.commits.is_bound(member, key, image):
                self._short.discard((member, key))
                oracles.logs.of(member, key).intact = True

    def _has(self, broker_id: int, key: TopicIdPartition, record: Record) -> bool:
        """True if a replica's log reaches this record, whether its copy is intact or not."""
        history = self._oracles.logs.get(broker_id, key)
        if history is None or record.offset >= history.end_offset:
            return False
        batch = next((each for each in reversed(history.batches) if each.base_offset <= record.offset), None)
        return batch is None or record.offset >= batch.next_offset or batch.leader_epoch == record.leader_epoch

    def _lacks(self, broker_id: int, key: TopicIdPartition) -> Record | None:
        last = next(reversed(self._copies.of(key).committed), None)
        return None if last is None or self._has(broker_id, key, last) else last

    def _check_election(self, name: str, new: PartitionImage, image: MetadataImage, lacking: Record) -> None:
        """Rule 37: a leader may lack committed records only if the controllers could not ask the replicas that have
        them. Then it serves what it has, and the promise is only that the records are kept until they can come back.
        """
        oracles, key = self._oracles, new.topic_id_partition
        assert new.leader is not None
        leader = self._world.brokers[new.leader]
        if not leader.running or leader.epoch != image.brokers[new.leader].broker_epoch:
            return  # the controllers do not know yet that its process has ended; the next one cannot use this epoch
        # Without a complete replica, one that was never in sync can have a better log than those that have lost theirs.
        suspects = new.replicas if new.evidence.is_unconfirmed else (new.leader,)
        has_lost = any(
            each in oracles.commits.distrusted or oracles.commits.lost_in(each, key) >= 0 for each in suspects
        )
        if not has_lost and not self._served.is_excused(key):
            return  # no fault explains it: the commit oracle reports it
        for other in new.replicas:
            if self._lacks(other, key) is None and self._is_in_touch(other, image) and key not in self._lost:
                oracles.findings.report(
                    37, f"broker {new.leader} leads {name} without {lacking}, which broker {other} has: {new}"
                )
        self._world.transcript.note(f"short_leader {name} broker-{new.leader} lacks {lacking}")
        self._served.excuse(key)
        oracles.commits.give_up(key, oracles.now_s)
        oracles.unclean_elections[key] = oracles.now_s
        if new.uncompared_replicas and not new.evidence.is_unconfirmed:
            self._presumed_complete.add(key)

    def _set_aside(self, _: None, guard: ReplicaGuard, wanted: SetAsideFirst) -> None:
        """The one exception to rule 37. If a leader was presumed complete, the records of a late replica above its
        stored high watermark are on its disk just as those that were never committed. They must be kept, but not
        served.
        """
        broker_id, log = current_node_id(), guard.replica.log
        key = TopicIdPartition(log.topic_id, log.topic_partition.partition)
        if key in self._presumed_complete and not wanted.is_overruled:
            known, begin = self._copies.of(key), max(wanted.first_offset, guard.replica.high_watermark)
            known.yielded.update(
                each for each in known.committed if each.offset >= begin and self._has(broker_id, key, each)
            )

    def _is_in_touch(self, broker_id: BrokerId, image: MetadataImage) -> bool:
        node, network = self._world.brokers[broker_id], self._world.network
        if not (node.serving and image.is_active(broker_id) and node.epoch == image.brokers[broker_id].broker_epoch):
            return False
        bad_links = (*network._broken, *network.impairments)
        is_disturbed = bool(network.slow_hosts) or any(node.host in link for link in bad_links)
        is_failed = any(each.failure is not None or each.log.failure is not None for each in replicas(node))
        return node.process is not None and not node.process.paused and not is_disturbed and not is_failed
