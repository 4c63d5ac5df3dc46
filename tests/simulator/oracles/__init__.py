"""Checks the rules of docs/contributing/rules.md on a whole simulated cluster, from outside of the code under test.

Each family of rules has its own module, which knows nothing of the world: it receives events, and reports broken rules.
This module connects them to the world, and raises the first broken rule. `listening.py` reports events as they happen;
`step` checks everything else every few milliseconds. Rules 10 and 28 have no check of their own, because breaking them
also breaks others: 3 and 5 for rule 10, any for rule 28.
"""

from typing import Final

from klamm.broker.coordination.keys import partition_of
from klamm.broker.groups.consumer.group import ConsumerGroup
from klamm.broker.groups.shard import GroupShard
from klamm.broker.log.errors import LogDirectoryError
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.rules.isr import IsrState
from klamm.broker.replication.rules.leader import LeaderState
from klamm.cluster.image import MetadataImage, PartitionImage
from klamm.cluster.topic_names import OFFSETS_TOPIC
from klamm.proto.errors import CorruptRecordError, KafkaStorageError
from klamm.proto.identifiers import BrokerId, TopicIdPartition, TopicPartition
from simulator.disk_moves import LOG_DIRS
from simulator.ledger import Place, Send
from simulator.oracles.access_oracle import AccessOracle
from simulator.oracles.breach import Breach, Findings, Rule
from simulator.oracles.commit_oracle import CommitOracle
from simulator.oracles.compaction_oracle import CompactionOracle, Context
from simulator.oracles.departure_oracle import DepartureOracle
from simulator.oracles.durability import DurabilityOracle
from simulator.oracles.durability.reports import ReportOracle
from simulator.oracles.group_oracle import GroupOracle
from simulator.oracles.listening import listen
from simulator.oracles.liveness import what_is_missing
from simulator.oracles.log_oracle import LogOracle
from simulator.oracles.metadata_oracle import MetadataOracle
from simulator.oracles.progress import ProgressOracle
from simulator.oracles.promise_oracle import LogContents, PromiseOracle
from simulator.oracles.quorum_oracle import QuorumOracle
from simulator.oracles.raft_oracle import RaftOracle
from simulator.oracles.replica_logs import ReplicaLog, ReplicaLogs
from simulator.oracles.replica_oracle import ReplicaOracle
from simulator.oracles.response_oracle import ResponseOracle
from simulator.oracles.sight import (
    acts_on,
    batches_on_disk,
    current_node_id,
    leader_view,
    offsets_by_key,
    raft_view,
    read_log,
    records_on_disk,
    replicas,
    serving_server,
)
from simulator.oracles.transactions.cluster import ClusterTransactions
from simulator.oracles.transactions.log_view import Fate
from simulator.worlds import cluster as world_module
from simulator.worlds.cluster import BrokerNode, ClusterWorld, Node

__all__ = ["Breach", "Oracles"]

_UNRESOLVED_S: Final = 300.0
_LATE_S: Final = 5.0
"""Messages of a deposed leader may wait in connections and in clients for this long."""


class Oracles:
    """Create it when the world is ready to run; call `step` every few milliseconds, and `finish` after recovery."""

    def __init__(self, world: ClusterWorld) -> None:
        self.world = world
        self.findings = Findings()
        self.logs = ReplicaLogs()
        report = self.findings.report
        self.commits = CommitOracle(self.logs, report)
        self.log_oracle = LogOracle(self.logs, report, self.commits.leader_of)
        self.metadata = MetadataOracle(
            report,
            on_image=self._take_image,
            on_partition=self._partition_changed,
            stopped_cleanly=self._stopped_cleanly,
            lost_data=self._loss_seen,
            acts_on=self._acts_on,
        )
        self.raft = RaftOracle(self._report_of_quorum)
        self.quorum = QuorumOracle(self._report_of_quorum, len(world.controllers))
        self.responses = ResponseOracle(report)
        self.groups = GroupOracle(report)
        self.promises = PromiseOracle(report)
        self.replicas = ReplicaOracle(self.logs, report)
        self.compactions = CompactionOracle(report, self._begin_of_file, self._context_of_cleaning)
        self.departures = DepartureOracle(report, lambda: self.metadata.image)
        self.hosted: set[tuple[int, int, TopicIdPartition]] = set()
        self.decay: set[tuple[int, TopicIdPartition]] = set()
        self._decay_seen: dict[tuple[int, TopicIdPartition], int] = {}  # broker epoch before the recovery that found it
        self.faulty_disks: set[int] = set()
        self.power_failures: set[int] = set()  # brokers that have not opened their logs since a power failure
        self.has_lost_power = False
        self.unconfirmed_after_power_failure: set[str] = set()  # partitions whose leader was not presumed complete
        self.unsynced_runs: set[tuple[int, int]] = set()  # broker and process that have had a replica without syncs
        self._runs: dict[str, int] = {}
        self._was_clean: dict[int, bool] = {}
        self._incarnations: set[bytes] = set()
        self._first_epochs: dict[tuple[int, int], int] = {}
        self._seen: dict[Partition, tuple[object, ...]] = {}
        self._led: dict[Partition, tuple[MetadataImage, LeaderState, IsrState, bool]] = {}  # and whether it is deposed
        self._sends_taken = self._owned_taken = self._failures_taken = 0
        self._unresolved: list[Send] = []
        self.unclean_elections: dict[
            TopicIdPartition, float
        ] = {}  # when a leader deposed by an unclean election was last seen leading
        self._steps = 0
        self._image_seen: MetadataImage | None = None
        self.transactions: ClusterTransactions
        self._access: AccessOracle | None = None
        self._progress: ProgressOracle | None = None
        self.durability: DurabilityOracle | None = None
        self._hooks = listen(self)
        self.reports = ReportOracle(self, self._hooks)
        self._hooks.after(world_module, "_bury", lambda *_: self._hooks.close())

    @property
    def now_s(self) -> float:
        return self.world.loop.time()

    # --- the contract ----------------------------------------------------------------------------------------

    def watch_access(self) -> None:
        """Call this before the world starts if its brokers ask what each client may do."""
        self._access = AccessOracle(self, self._hooks)

    def watch_damage(self) -> None:
        """Call this before the world starts if files may be damaged."""
        self.durability = DurabilityOracle(self, self._hooks)

    def watch_progress(self) -> None:
        """Call this once the world has its settings, and `check_progress` right after each fault."""
        self._progress = ProgressOracle(self, self._hooks)

    def check_progress(self) -> None:
        """Checks the bounds on progress. The next `step` raises a breach."""
        if self._progress is not None:
            self._progress.check()

    def step(self) -> None:
        """Checks everything that has changed. :raises Breach: a rule is broken."""
        self._steps += 1
        self._look_at_failures()
        image = self.metadata.image
        image_moved, self._image_seen = image is not self._image_seen, image
        for node in self.world.brokers.values():
            if _has_moved(node) or (image_moved and node.running):
                self._look_at_replicas(node)
        for controller in self.world.controllers.values():
            view = raft_view(controller) if _has_moved(controller) else None
            if view is not None:
                self.raft.saw(view)
        if self.durability is not None:
            self.durability.step(is_thorough=self._steps % 20 == 0)
        if self._steps % 5 == 0:
            self._look_at_ledger()
        if self._steps % 10 == 0:
            self._look_at_groups()
        if self._steps % 20 == 0:
            self.check_progress()
        self.findings.raise_first()

    def healed(self) -> str | None:
        """The first thing that has not recovered, in one sentence; None if everything has."""
        return (
            what_is_missing(self.world, self._is_beyond_help)
            or self.transactions.what_is_missing()
            or (None if self.durability is None else self.durability.what_is_missing())
        )

    def _is_beyond_help(self, partition: PartitionImage) -> bool:
        """True if the last copy has decayed: nobody can read it, and no other replica may be elected."""
        if self.durability is not None:
            return self.durability.is_lost(partition)
        holders = {*partition.isr, *partition.eligible_leader_replicas}
        return len(holders) == 1 and (int(*holders), partition.topic_id_partition) in self.decay

    async def finish(self) -> None:
        """Checks the whole logs, after recovery and after the clients' end. :raises Breach: a rule is broken."""
        self.step()
        self._look_at_ledger()
        self._look_at_groups()
        image = self.metadata.image
        for topic, state in image.partitions():
            if not self._is_beyond_help(state):  # otherwise the other replicas have copied what was readable
                self._finish_partition(topic.name, state)
        for node in self.world.brokers.values():
            server = serving_server(node)
            if server is not None:
                for shard in server.components.groups._shards.values():
                    self.check_offsets(node.broker_id, shard)
        self.transactions.finish()
        self.findings.raise_first()

    def _finish_partition(self, name: str, state: PartitionImage) -> None:
        partition = state.topic_id_partition
        compacted = partition in self.logs.compacted
        logs = [self._read_log(self.world.brokers[broker_id], partition) for broker_id in state.replicas]
        found = [log for log in logs if log is not None]
        if not found:
            return
        self.promises.replicas(f"{name}-{state.partition}", found, compacted=compacted)
        leaders = next((log for log in found if log.broker_id == state.leader), found[0])
        since_s = self.commits.of(partition).promised_since_s
        ledger = self.world.ledger
        sends = [
            send
            for send in ledger.sends
            if send.place == (name, state.partition)
            and (send.acked_s is None or (send.acked_s > since_s and self._is_promised(partition, send.acked_s)))
            and self.metadata.topic_id(name, send.sent_s, send.acked_s or self.now_s) == state.topic_id
        ]
        given = [
            (
                poll,
                poll.at_s > since_s + _LATE_S  # the client may have fetched it earlier
                and self._is_promised(partition, poll.at_s)
                and self.metadata.topic_id(name, poll.at_s - 60, poll.at_s) == state.topic_id,
            )
            for poll in ledger.polls
            if poll.place == (name, state.partition)
        ]
        polls = [poll for poll, promised in given if promised]
        deleted_below = max(self.commits.of(partition).deletions.values(), default=0)
        if not compacted:
            whole_readers = [(poll, promised) for poll, promised in given if "reader" in poll.consumer]
            self.promises.read_on(f"{name}-{state.partition}", leaders, whole_readers, deleted_below)
        # A log starts after offset 0 only if records were deleted; otherwise the records before its start are missing.
        # The compaction oracle does not see what a replica removes while it counts as damaged.
        aborted = {(each.offset, each.key, each.value) for each in self.world.damage.copies.of(partition).aborted}
        leaders = leaders._replace(
            start_offset=min(leaders.start_offset, deleted_below), undone=self.compactions.undone(partition) | aborted
        )
        unknown = {send.key for send in ledger.sends if send.value is None and send.acked_s is None and not send.failed}
        self.promises.partition(
            f"{name}-{state.partition}", leaders, sends, polls, compacted=compacted, maybe_deleted=unknown
        )

    def _read_log(self, node: BrokerNode, partition: TopicIdPartition) -> LogContents | None:
        replica = next((each for each in replicas(node) if each.topic_id_partition == partition), None)
        if replica is None or (node.broker_id, partition) in self.decay:
            return None  # no CRC covers a batch's base offset, so its records could seem to be elsewhere
        try:
            return read_log(node, replica)
        except CorruptRecordError as error:
            self.findings.report(18, f"the log of {replica} on {node.name} is damaged: {error}")
            return None

    # --- checks in every step --------------------------------------------------------------------------------

    def _look_at_failures(self) -> None:
        self.faulty_disks |= {node.broker_id for node in self.world.brokers.values() if node.disk.capacity is not None}
        self.commits.distrusted |= self.faulty_disks
        failures = self.world.failures[self._failures_taken :]
        self._failures_taken += len(failures)
        for where, error in failures:
            if not self._was_provoked(where, error):
                self.findings.report(0, f"unforeseen: {where} failed with {error!r}")
        while self.world.failed_tasks:
            where, error = self.world.failed_tasks.pop(0)
            self.findings.report(0, f"unforeseen: {where} failed with {error!r}")

    def _was_provoked(self, where: str, error: BaseException) -> bool:
        if self.durability is not None and self.durability.has_provoked(where, error):
            return True
        disks_errors = (OSError, KafkaStorageError, LogDirectoryError)
        is_disks = isinstance(error, disks_errors) or isinstance(error.__cause__, OSError)
        return is_disks and any(where.startswith(f"broker-{broker_id}") for broker_id in self.faulty_disks)

    def _look_at_replicas(self, node: BrokerNode) -> None:
        image = self.metadata.image
        for partition in replicas(node):
            log, leader = partition.log, partition.leader
            if leader is not None:
                state, led = leader.state, self._led.get(partition)
                if led is None or led[0] is not image or led[1] is not state or led[2] is not state.isr:
                    committed = image.partition(*partition.topic_id_partition)
                    self.replicas.leads(state, committed, partition)
                    is_deposed = committed is not None and committed.leader_epoch > state.leader_epoch
                    led = self._led[partition] = (image, state, state.isr, is_deposed)
                if led[3]:
                    self._is_deposed(partition.topic_id_partition)
            now = (partition.high_watermark, log.log_end_offset, partition.leader_epoch, leader, partition.failure)
            before = self._seen.get(partition)
            if before == now:
                continue
            self._seen[partition] = now
            self._look_at(node, partition, before)

    def _look_at(self, node: BrokerNode, partition: Partition, before: tuple[object, ...] | None) -> None:
        log, key = partition.log, partition.topic_id_partition
        name = self.logs.name(key)
        known = self.logs.of(node.broker_id, key)
        if known.end_offset != log.log_end_offset and known.batches:
            self.findings.report(
                0,
                f"the log of {name} on broker {node.broker_id} ends at {log.log_end_offset}; what was appended to it "
                f"ends at {known.end_offset}",
            )
        if not log.log_start_offset <= partition.high_watermark <= log.log_end_offset:
            self.findings.report(
                4,
                f"{name} on broker {node.broker_id}: the high watermark {partition.high_watermark} is not within the "
                f"log, {log.log_start_offset} to {log.log_end_offset}",
            )
        self.replicas.has(node.broker_id, key, partition.high_watermark, log.log_start_offset)
        epoch_before = before[2] if before is not None else None
        if isinstance(epoch_before, int) and (partition.leader_epoch is None or partition.leader_epoch < epoch_before):
            self.findings.report(
                1, f"the leader epoch of {name} fell from {epoch_before} to {partition.leader_epoch} on {node.name}"
            )
        view = leader_view(partition, self.run_of(node.name))
        if view is not None:
            self.transactions.look(node.broker_id, partition)
            failed = partition.failure is not None
            self.commits.led(view, log.log_end_offset, log.derived.epoch_cache.latest_epoch, failed=failed)

    def _look_at_ledger(self) -> None:
        ledger = self.world.ledger
        self._unresolved += ledger.sends[self._sends_taken :]
        self._sends_taken = len(ledger.sends)
        waiting = []
        too_old_s = self.now_s - _UNRESOLVED_S
        for send in self._unresolved:
            if send.acked_s is None:
                if send.failed is None and send.sent_s > too_old_s:
                    waiting.append(send)
            elif send.strong and send.offset is not None:
                topic_id = self.metadata.topic_id(send.place.topic, send.sent_s, send.acked_s)
                if topic_id is None:
                    continue
                partition = TopicIdPartition(topic_id, send.place.partition)
                # An ack may have been under way when the records were given up. `_Responses` checked it at the broker.
                given_up_s = self.commits.of(partition).promised_since_s
                was_on_its_way = send.sent_s <= given_up_s and send.acked_s <= given_up_s + _LATE_S
                if self._is_promised(partition, send.acked_s) and not was_on_its_way:
                    self.commits.acked(partition, send.offset, send.producer)
        self._unresolved = waiting
        self.groups.owned(ledger.owned[self._owned_taken :], self._group_promised_since_s)
        self._owned_taken = len(ledger.owned)

    def _group_promised_since_s(self, group: str) -> float:
        topic = self.metadata.image.topics.get(OFFSETS_TOPIC)
        if topic is None:
            return -1.0
        state = topic.partitions[partition_of(group, len(topic.partitions))]
        return self.commits.of(state.topic_id_partition).promised_since_s

    def _look_at_groups(self) -> None:
        image = self.metadata.image
        for node in self.world.brokers.values():
            server = serving_server(node) if node.running else None
            if server is None:
                continue
            for shard in server.components.groups._shards.values():
                for group_id, entry in shard.entries.items():
                    if isinstance(entry.machine, ConsumerGroup):
                        state = entry.machine._state
                        members = {
                            member.member_id: [
                                TopicPartition(image.topic_names.get(topic_id, str(topic_id)), number)
                                for held in (member.assigned_partitions, member.partitions_pending_revocation)
                                for topic_id, numbers in held.items()
                                for number in numbers
                            ]
                            for member in state.members.values()
                        }
                        self.groups.assigned(group_id, state.group_epoch, members)

    # --- reports from the hooks ------------------------------------------------------------------------------

    def _is_deposed(self, partition: TopicIdPartition) -> None:
        """A deposed leader is still leading, because it has not heard of its successor. After an unclean election its
        answers guarantee nothing: no other replica need have its records, not even those of its own ISR."""
        if partition in self.unclean_elections:
            self.unclean_elections[partition] = self.now_s

    def _is_promised(self, partition: TopicIdPartition, at_s: float) -> bool:
        """True if clients' answers from this time are binding: no leader deposed by an unclean election gave them."""
        return at_s > self.unclean_elections.get(partition, float("-inf")) + _LATE_S

    def _report_of_quorum(self, rule: Rule, text: str) -> None:
        if not self.world.damage.is_quorum_lost:
            self.findings.report(rule, text)

    def recovered(self, image: MetadataImage) -> None:
        """`klamm recover` has made a new quorum, with this state."""
        self.raft = RaftOracle(self._report_of_quorum)
        self.quorum.begin_again()
        self.metadata.recovered(image, self.now_s, self._has_records)

    def _has_records(self, broker_id: int, name: str) -> bool:
        files = self.world.brokers[broker_id].disk.files
        return any(file.data for path, file in files.items() if f"/{name}/" in path and path.endswith(".log"))

    def starts(self, node: Node) -> None:
        """A process is about to start."""
        self._runs[node.name] = self._runs.get(node.name, 0) + 1
        if self.world.damage.controller is node:
            self.raft.forget(node.node_id)
            self.quorum.forget(node.node_id)
        if isinstance(node, BrokerNode):
            folders = self.world.broker_properties.get("log.dirs", LOG_DIRS[0]).split(",")
            self._was_clean[node.broker_id] = all(f"{each}/.kafka_cleanshutdown" in node.disk.files for each in folders)

    def may_lose_acked_records(self, node: BrokerNode) -> bool:
        """True if a power failure is an excuse for this broker: its last process has had a replica without syncs, or an
        earlier one has left records of such a topic in the page cache."""
        if (node.broker_id, self.run_of(node.name)) in self.unsynced_runs:
            return True
        unwritten = (
            path for path, file in node.disk.files.items() if path.endswith(".log") and file.data != file.durable
        )
        return not all(self.world.syncs(path.split("/")[-2].partition("-")[0]) for path in unwritten)

    def run_of(self, name: str) -> int:
        """How many processes this node has had."""
        return self._runs.get(name, 0)

    def registered_epoch(self, broker_id: int) -> int:
        """The broker's newest committed epoch; -1 if it has none."""
        registered = self.metadata.image.brokers.get(BrokerId(broker_id))
        return -1 if registered is None else int(registered.broker_epoch)

    def first_epoch(self, node: BrokerNode) -> int:
        """The epoch of the process's first registration."""
        key = (node.broker_id, self.run_of(node.name))
        epoch = self._first_epochs.get(key)
        if epoch is None:
            epoch = self._first_epochs[key] = node.epoch
        return epoch

    def decayed(self, node: BrokerNode, path: str) -> None:
        """A bit of a file has flipped."""
        name = path.split("/")[3]  # after the log directory
        for partition, log in self.logs.on(node.broker_id):
            if self.logs.name(partition) == name:
                log.intact = False
                self.decay.add((node.broker_id, partition))
                self.commits.distrusted.add(node.broker_id)
                epoch = max(node.epoch, self.registered_epoch(node.broker_id))
                self.commits.lost_data(node.broker_id, epoch, partition)

    def _loss_seen(self, broker_id: int, partition: TopicIdPartition) -> int:
        """The last broker epoch in which a loss of this replica's data was noticed. A flipped bit is noticed by a
        recovery that reads it, or else by the first reader."""
        return max(self.commits.lost_power_in(broker_id), self._decay_seen.get((broker_id, partition), -1))

    def truncating(self, log: PartitionLog, partition: TopicIdPartition, offset: int, *, restarted: bool) -> None:
        """A log was truncated to `offset`, or emptied to start there."""
        process = self._current_broker()
        replica = next((each for each in replicas(process) if each.log is log), None)
        damaged = (process.broker_id, partition) in self.decay
        leader_id: int | None = None
        leader_start = 0
        if replica is not None and replica.leader is None and replica.leader_id is not None:
            leader_id = int(replica.leader_id)
            theirs = [
                each
                for each in replicas(self.world.brokers[leader_id])
                if each.topic_id_partition == partition and self.world.brokers[leader_id].running
            ]
            # The leader's log start may have gone back since its answer: a killed process forgets its latest deletion.
            deletions = self.commits.of(partition).deletions.values()
            leader_start = max([0, *deletions, *(each.log.log_start_offset for each in theirs)])
            leader = self.world.brokers[leader_id]
            if (
                theirs
                and partition in self.logs.compacted
                and self.world.damage.has_hit(leader, self.logs.name(partition))
            ):
                # A leader that has rebuilt its epochs from the batches lets an epoch end where compaction left a gap.
                # The follower then truncates records that are in the leader's history, but no longer in its files.
                kept = batches_on_disk(leader.disk, theirs[0].log.directory, theirs[0].log.log_end_offset, None)
                leader_start = max(
                    leader_start, next((each.base_offset for each in kept if each.next_offset > offset), 0)
                )
        if damaged or (
            restarted and (partition in self.logs.compacted or (replica is not None and replica.is_half_emptied))
        ):
            leader_id = None
        if restarted:
            if damaged and log.shortening is not None:
                self._decay_seen[process.broker_id, partition] = self.registered_epoch(process.broker_id)
            self.log_oracle.restarted(process.broker_id, partition, log.log_end_offset, leader_id, leader_start)
            self.compactions.forget(process.broker_id, partition)
            self.decay.discard((process.broker_id, partition))
            self.logs.of(process.broker_id, partition).intact = True
        else:
            self.log_oracle.truncated(
                process.broker_id, partition, log.log_end_offset, leader_id, leader_start, asked=offset
            )
            if self.compactions.was_cleaned(process.broker_id, partition) and not damaged:
                present = offsets_by_key(process, log)
                self.compactions.truncated(process.broker_id, partition, log.log_end_offset, present)
            latest = log.derived.epoch_cache.latest_entry
            if latest is not None and latest.start_offset >= log.log_end_offset:
                self.findings.report(
                    14,
                    f"broker {process.broker_id} truncated {self.logs.name(partition)} to {log.log_end_offset}, and "
                    f"epoch {latest.epoch} still begins at {latest.start_offset} in its cache",
                )
        if not damaged:
            self.commits.truncated(process.broker_id, partition, log.log_end_offset)
            self.check_epochs(log, partition)

    def check_epochs(self, log: PartitionLog, partition: TopicIdPartition) -> None:
        """Rules 14 and 17 for a log that the running broker has truncated or opened."""
        node = self._current_broker()
        broker_id = node.broker_id
        present = None
        if partition in self.logs.compacted:
            kept = batches_on_disk(node.disk, log.directory, log.log_end_offset, None)
            present = {batch.base_offset for batch in kept}
        # After a crash the epoch checkpoint may remember a later log start than the log's own checkpoint, as in Kafka.
        self.log_oracle.check_epochs(
            broker_id,
            partition,
            log.derived.epoch_cache.entries,
            log.log_start_offset,
            log.log_end_offset,
            known_from=max(log.log_start_offset, self.logs.of(broker_id, partition).deleted_below),
            present=present,
        )
        self.replicas.check_producers(broker_id, partition, log)

    def _begin_of_file(self, path: str, size: int) -> bytes:
        return bytes(self._current_broker().disk.files[path].data[:size])

    def _context_of_cleaning(self, directory: str) -> Context | None:
        node = self._current_broker()
        replica = next((each for each in replicas(node) if each.log.directory == directory), None)
        if replica is None or (node.broker_id, replica.topic_id_partition) in self.decay:
            return None
        key = replica.topic_id_partition
        committed = self.commits.of(key)
        known = not committed.given_up and committed.promised_since_s < 0
        later: dict[bytes | None, list[int]] = {}
        fates: dict[Fate, set[int]] = {fate: set() for fate in Fate}
        for record in records_on_disk(node, replica.log):
            fates[record.fate].add(record.offset)
            if record.fate is Fate.COMMITTED:
                later.setdefault(record.key, []).append(record.offset)
        undone = frozenset(fates[Fate.ABORTED]), frozenset(fates[Fate.OPEN])
        # A replica that is being added may be unknown here. If it misses something, it must copy again.
        state = self.metadata.image.partition(*key)
        others = () if state is None or not known else sorted({*state.replicas} - {*state.adding_replicas})
        reached = tuple((each, self.logs.highest_end(each, key)) for each in others if each != node.broker_id)
        return Context(node.broker_id, key, later, committed.end_offset if known else None, *undone, reached)

    def log_missing(self, node: BrokerNode, partition: TopicIdPartition, known: ReplicaLog) -> None:
        """A broker started without a log that it had before."""
        gone = partition.topic_id in self.metadata.removed or (node.broker_id, partition) in self.metadata.unassigned
        is_new = (
            node.broker_id in self.power_failures and not known.synced_end
        )  # its folder may not have reached the disk
        is_explained = is_new or self.world.damage.has_hit(node, self.logs.name(partition))
        if known.batches and not gone and not is_explained:
            self.findings.report(
                24, f"broker {node.broker_id} started without the log of {self.logs.name(partition)} that it had"
            )
        self.logs.drop(node.broker_id, partition)
        self.compactions.forget(node.broker_id, partition)
        if self.durability is not None and known.end_offset and not gone:
            self.durability.shortened(node.broker_id, partition)

    def clocks_are_far_off(self) -> bool:
        """True if the clocks of several nodes were moved by more than a day. One alone deletes nothing (rule 42)."""
        offsets_ms = (node.process.wall_offset_ms for node in self.world.nodes if node.process is not None)
        return sum(abs(offset_ms) > 86_400_000 for offset_ms in offsets_ms) > 1

    def check_offsets(self, broker_id: int, shard: GroupShard) -> None:
        """Checks a coordinator's offsets, when it starts to serve and at the end."""
        log = shard.log
        topic = self.metadata.image.topics.get(OFFSETS_TOPIC)
        number = log.partition
        if topic is None or topic.topic_id != shard.topic_id:
            return
        state = topic.partitions[number]
        if state.leader != broker_id or state.leader_epoch != log.leader_epoch:
            return  # deposed without knowing it: it may return old offsets, but acks nothing
        if self._is_beyond_help(state):
            return
        committed = {
            group: {key: int(value.offset) for key, value in shard.offsets.committed(group).items()}
            for group in shard.offsets.group_ids()
        }
        self.groups.shows(
            f"broker {broker_id}, which coordinates {OFFSETS_TOPIC}-{number} in epoch {log.leader_epoch},",
            number,
            committed,
            since_s=self.commits.of(state.topic_id_partition).promised_since_s,
            may_expire=self.clocks_are_far_off(),
        )

    def _current_broker(self) -> BrokerNode:
        return self.world.brokers[current_node_id()]

    # --- callbacks of the metadata oracle --------------------------------------------------------------------

    def _take_image(self, image: MetadataImage) -> None:
        self.commits.image = image
        if self._access is not None:
            self._access.committed(image)

    def _partition_changed(
        self, name: str, old: PartitionImage | None, new: PartitionImage, image: MetadataImage
    ) -> None:
        if self.durability is not None:
            self.durability.changed(name, old, new, image)
        self.commits.changed(name, old, new, image, self.now_s)
        if new.evidence.is_unconfirmed and self.has_lost_power:
            self.unconfirmed_after_power_failure.add(f"{name}-{new.partition}")
        self.log_oracle.first_epochs[new.topic_id_partition] = new.first_leader_epoch
        committed = self.commits.of(new.topic_id_partition)
        if committed.given_up:
            self.log_oracle.lost_promises.add(new.topic_id_partition)
        if new.topic_id_partition not in self.log_oracle.lost_promises:
            key = new.topic_id_partition
            # A power failure is known from the next registration on. Until then the broker is fenced and cannot be
            # elected.
            bound = (member for member in new.eligible_leader_replicas if self.commits.is_bound(member, key, image))
            self.replicas.eligible(key, map(int, bound))
        if new.recovering and (old is None or not old.recovering):
            self.unclean_elections[new.topic_id_partition] = self.now_s
            place = (name, new.partition)
            asked = place in self.world.ledger.unclean or image.topic_config(name).unclean_leader_election_enable
            if not asked:
                self.findings.report(3, f"an unclean election of {name}-{new.partition} that nobody asked for: {new}")
            is_chosen = self.world.ledger.chosen.get(Place(*place)) == new.leader  # even in place of a leader
            eligible = () if old is None or is_chosen else (*old.isr, *old.eligible_leader_replicas)
            if fit := [member for member in eligible if member in new.replicas and image.is_active(member)]:
                self.findings.report(
                    3, f"an unclean election of {name}-{new.partition}, though broker {fit[0]} had it all: {new}"
                )

    def _stopped_cleanly(self, broker_id: int) -> bool:
        node = self.world.brokers[broker_id]
        server = serving_server(node)
        registered = self.metadata.image.brokers[BrokerId(broker_id)]
        if registered.incarnation_id in self._incarnations:
            return True  # the same process, which has its whole log
        self._incarnations.add(registered.incarnation_id)
        registration = None if server is None else server.components.lifecycle._registration
        if registration is None or registration.incarnation_id != registered.incarnation_id:
            return True  # that process has ended; the next one registers too
        return self._was_clean.get(broker_id, True)

    def _acts_on(self, broker_id: int) -> int:
        node = self.world.brokers[broker_id]
        if not node.running or node.epoch != self.registered_epoch(broker_id):
            return -1
        return acts_on(node)


def _has_moved(node: Node) -> bool:
    """True if the node's process has run any code since the last call; otherwise nothing has changed."""
    process = node.process
    if process is None or not process.alive or not process.has_run:
        return False
    process.has_run = False
    return True
