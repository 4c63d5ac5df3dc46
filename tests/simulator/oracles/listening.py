"""Connects the oracles to the code under test: which method reports what to which oracle."""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from harness.fake_file_system import FakeFileSystem
from klamm.broker.coordination.effects import Effects, Reply, StateRecord, Ticket
from klamm.broker.coordination.replica_log import ReplicaStateLog
from klamm.broker.groups.classic.group import ClassicGroup
from klamm.broker.groups.classic.pending_append import AssignmentAppend, PendingAppend
from klamm.broker.groups.classic.rebalance import Rebalance
from klamm.broker.groups.coordinator import GroupCoordinator
from klamm.broker.groups.group_request import HeartbeatRequest, OffsetCommitRequest, SyncRequest
from klamm.broker.groups.shard import GroupShard
from klamm.broker.log.disks import opening
from klamm.broker.log.disks.log_dirs import LogDirs
from klamm.broker.log.errors import SECTOR_BYTES
from klamm.broker.log.folder import manager as manager_module
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.log.formats.state_file import STATE_FILE, _decode
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.log.recovery.log_files import placeholder_id
from klamm.broker.log.storage.rolling import UnpreparedAppend
from klamm.broker.membership.producer_ids import ProducerIds
from klamm.broker.replication.fetch import Reader
from klamm.broker.replication.leader_replica import LeaderReplica
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.partitions import Partitions
from klamm.broker.replication.produce import Appender
from klamm.broker.replication.retention.loop import Retention
from klamm.broker.replication.streams import follower_session
from klamm.cluster.topic_names import OFFSETS_TOPIC
from klamm.controller.state_machine import MetadataStateMachine
from klamm.proto.errors import ErrorCode, KafkaStorageError
from klamm.proto.identifiers import ProducerId, TopicIdPartition, TopicPartition
from klamm.proto.records.batch import batches, parse_header
from simulator.oracles.freshness_oracle import FreshnessOracle
from simulator.oracles.group_oracle import CommitTry
from simulator.oracles.hooks import Hooks
from simulator.oracles.replica_logs import Batch, batches_in
from simulator.oracles.response_oracle import Served
from simulator.oracles.set_aside_oracle import SetAsideOracle
from simulator.oracles.sight import acts_on, batches_on_disk, current_node_id, leader_view, serving_server
from simulator.oracles.transactions.cluster import ClusterTransactions
from simulator.worlds.cluster import BrokerNode, Node

if TYPE_CHECKING:
    from simulator.oracles import Oracles


def listen(oracles: Oracles) -> Hooks:
    """Installs all hooks. They stay until the caller closes them."""
    hooks = Hooks()
    for ears in (_Nodes, _Controllers, _Logs, _Replicas, _Responses, _Groups, FreshnessOracle, SetAsideOracle):
        ears(oracles, hooks)
    oracles.transactions = ClusterTransactions(oracles, hooks)
    return hooks


class _Nodes:
    """Reports starts, power failures and flipped bits."""

    def __init__(self, oracles: Oracles, hooks: Hooks) -> None:
        self._oracles = oracles
        hooks.around(Node, "start", self._start)
        hooks.around(BrokerNode, "fail_power", self._fail_power)
        hooks.after(FakeFileSystem, "flip_bit", self._flipped)
        hooks.after(FakeFileSystem, "fail_next", self._fails)

    def _start(self, start: Callable[..., None], node: Node) -> None:
        self._oracles.starts(node)
        start(node)

    def _fail_power(self, fail_power: Callable[..., None], node: BrokerNode) -> None:
        oracles = self._oracles
        epoch = max(node.epoch, oracles.registered_epoch(node.broker_id))
        is_excused = oracles.may_lose_acked_records(node)
        fail_power(node)
        oracles.power_failures.add(node.broker_id)
        oracles.has_lost_power = True
        if is_excused:
            oracles.commits.disk_lost(node.broker_id, epoch, oracles.now_s)

    def _flipped(self, _: None, disk: FakeFileSystem, path: str, bit: int) -> None:
        for node in self._oracles.world.brokers.values():
            if node.disk is disk:
                self._oracles.decayed(node, path)

    def _fails(self, _: None, disk: FakeFileSystem, *__: Any, **___: Any) -> None:
        for node in self._oracles.world.brokers.values():
            if node.disk is disk:
                self._oracles.faulty_disks.add(node.broker_id)
                self._oracles.commits.distrusted.add(node.broker_id)


class _Controllers:
    """Reports the commands that controllers apply."""

    def __init__(self, oracles: Oracles, hooks: Hooks) -> None:
        self._oracles = oracles
        hooks.around(MetadataStateMachine, "apply", self._apply)
        hooks.after(MetadataStateMachine, "restore", self._restored)
        oracles.quorum.listen(hooks)

    def _apply(
        self, apply: Callable[..., bytes], machine: MetadataStateMachine, entry: bytes, index: int, term: int
    ) -> bytes:
        before = machine.image.end_offset
        response = apply(machine, entry, index, term)
        count = machine.image.end_offset - before
        if count and not self._oracles.world.damage.is_quorum_lost:
            records = machine.log._records[-count:]
            oracles = self._oracles
            command = oracles.quorum.command_of(entry)
            oracles.metadata.applied(current_node_id(), command, records, machine.image, oracles.now_s)
        return response

    def _restored(self, _: None, machine: MetadataStateMachine, __: bytes) -> None:
        if not self._oracles.world.damage.is_quorum_lost:
            self._oracles.metadata.restored(current_node_id(), machine.image)


class _Logs:
    """Reports every change of a log."""

    def __init__(self, oracles: Oracles, hooks: Hooks) -> None:
        self._oracles = oracles
        self._spare_log: PartitionLog | None = None  # see `_give_way`
        hooks.around(PartitionLog, "append_as_leader", self._append_as_leader)
        hooks.around(PartitionLog, "append_as_follower", self._append_as_follower)
        hooks.after(PartitionLog, "truncate_to", self._truncated)
        hooks.around(PartitionLog, "truncate_fully_and_start_at", self._restart)
        hooks.after(PartitionLog, "advance_log_start_to", self._start_advanced)
        hooks.around(Retention, "expire_on_disk", self._retain)
        hooks.after(FakeFileSystem, "punch_hole", self._punched)
        hooks.after(LeaderReplica, "advance_log_start_to", self._delete_records)
        hooks.after(PartitionLog, "update_config", self._configured)
        hooks.after(LogDirs, "__init__", self._loaded)
        hooks.around(manager_module, "adopt_topic_id", self._restore_topic_id)
        hooks.after(LogDirs, "note_registered", lambda *_: self._oracles.commits.registered(current_node_id()))
        hooks.around(opening, "_give_way", self._give_way)
        hooks.around(LogManager, "delete", self._delete)
        hooks.around(LogManager, "set_aside", self._set_aside)
        oracles.compactions.listen(hooks)

    @staticmethod
    def _key(log: PartitionLog) -> TopicIdPartition:
        return TopicIdPartition(log.topic_id, log.topic_partition.partition)

    def _append_as_leader(self, append: Callable[..., Any], log: PartitionLog, batch: Any, **named: Any) -> Any:
        end_offset = log.log_end_offset
        try:
            result = append(log, batch, **named)
        except Exception as error:
            if log.log_end_offset != end_offset:
                self._oracles.findings.report(
                    27,
                    f"an append to {log.topic_partition} on broker {current_node_id()} failed, and its end moved from "
                    f"{end_offset} to {log.log_end_offset}",
                )
            if isinstance(error, UnpreparedAppend):  # the batch is not refused, and comes again
                raise
            header = parse_header(batch)
            self._oracles.log_oracle.refused(
                current_node_id(), self._key(log), header.producer_id, header.producer_epoch
            )
            raise
        if not result.duplicate:
            data, segment = bytes(batch), log.segments.active
            disk = self._oracles.world.brokers[current_node_id()].disk
            is_lost = segment.path not in disk.files and (current_node_id(), self._key(log)) in self._oracles.decay
            self._oracles.world.damage.copies.appended(self._key(log), data)
            self._oracles.log_oracle.appended_as_leader(
                current_node_id(),
                self._key(log),
                Batch.of(parse_header(data), data),
                written=is_lost or disk.files[segment.path].data[segment.size - len(data) : segment.size] == data,
                numbered=not named.get("is_own_state"),
            )
        return result

    def _append_as_follower(
        self, append: Callable[..., None], log: PartitionLog, records: bytes, *, gaps: bool = False, **named: Any
    ) -> None:
        try:
            append(log, records, gaps=gaps, **named)
        finally:
            # Complete batches before the failing one may have been appended despite the error.
            end_offset = log.log_end_offset
            added = [batch for batch in batches_in(records) if batch.next_offset <= end_offset]
            self._oracles.log_oracle.appended_as_follower(current_node_id(), self._key(log), added, gaps=gaps)

    def _truncated(self, _: None, log: PartitionLog, offset: int) -> None:
        self._oracles.truncating(log, self._key(log), offset, restarted=False)

    def _restart(self, restart: Callable[..., None], log: PartitionLog, offset: int) -> None:
        try:
            restart(log, offset)
        except KafkaStorageError:
            if log.log_end_offset == offset:  # it failed half emptied, and will be emptied again
                self._oracles.logs.of(current_node_id(), self._key(log)).restart(offset)
            raise
        self._oracles.truncating(log, self._key(log), offset, restarted=True)

    def _start_advanced(self, moved: bool, log: PartitionLog, offset: int, *, at_once: bool = False) -> None:
        if moved:
            known = self._oracles.logs.of(current_node_id(), self._key(log))
            known.deleted_below = max(known.deleted_below, log.log_start_offset)
            self._oracles.check_epochs(log, self._key(log))

    def _retain(self, expire: Callable[..., bool], retention: Retention, partition: Partition, *arguments: Any) -> bool:
        """Retention moves the log start before the segments below are deleted."""
        log = partition.log
        start_offset = log.log_start_offset
        try:
            return expire(retention, partition, *arguments)
        finally:
            if log.log_start_offset > start_offset:
                epoch = log.derived.epoch_cache.latest_epoch or 0
                self._oracles.commits.deleted(self._key(log), epoch, log.log_start_offset)

    def _punched(self, _: bool, disk: FakeFileSystem, descriptor: int, position: int, size: int) -> None:
        """The other oracles read a hole as the batches that it has replaced, so those must be deleted for good."""
        _, path = disk._open[descriptor]
        state_file = disk.files.get(f"{path.rpartition('/')[0]}/{STATE_FILE}")
        if state_file is None or path not in disk.files:
            return
        stored = _decode(state_file.durable[:SECTOR_BYTES])
        freed = batches(disk.as_written(path)[position : position + size])
        end_offset = max((header.next_offset for _, header in freed), default=0)
        if stored is not None and end_offset > stored.hidden_below:
            self._oracles.findings.report(27, f"{path} has a hole up to {end_offset}, past its stored log start")

    def _delete_records(self, _: None, leader: LeaderReplica, offset: int) -> None:
        self._oracles.commits.deleted(leader.topic_id_partition, leader.leader_epoch, offset)

    def _configured(self, _: None, log: PartitionLog, __: Any) -> None:
        if log.config.compacted:
            self._oracles.logs.compacted.add(self._key(log))

    def _loaded(self, _: None, manager: LogDirs, *__: Any) -> None:
        oracles = self._oracles
        node = oracles.world.brokers[current_node_id()]
        damage = oracles.world.damage
        is_provable = node.name not in damage.without_run_marker and node.name not in damage.with_lost_folder
        damage.with_lost_folder.discard(node.name)
        oracles.commits.started(node.broker_id, has_run_marker=is_provable)
        for partition, log in manager.logs.items():
            if log.topic_id == placeholder_id(log.topic_partition.topic):
                self._lost_topic_id(node.broker_id, log)
            if log.shortening is not None and (node.broker_id, partition) in oracles.decay:
                # The damage may have cost no record. But the broker cannot know that, and registers as unclean.
                oracles.commits.distrusted.add(node.broker_id)
            if oracles.durability is not None and oracles.durability.loaded(node, partition, log):
                continue
            damaged = (node.broker_id, partition) in oracles.decay
            if (
                damaged and log.shortening is not None
            ):  # the bit may have flipped after the last start had checked the log
                epoch = oracles.registered_epoch(node.broker_id)
                oracles.commits.lost_data(node.broker_id, epoch, partition)
            report = None if damaged else oracles.findings.report
            found = batches_on_disk(node.disk, log.directory, log.log_end_offset, report)
            complete = node.broker_id not in oracles.power_failures and node.broker_id not in oracles.faulty_disks
            oracles.log_oracle.loaded(
                node.broker_id, partition, found, log.log_end_offset, complete=complete, damaged=damaged
            )
            if oracles.durability is not None and oracles.durability.is_short(node.broker_id, partition):
                oracles.logs.of(node.broker_id, partition).intact = False  # another start brings nothing back
            if not damaged:
                oracles.check_epochs(log, partition)
        # The logs in a failed directory are not missing. They are judged at the start that reads them.
        failed = tuple(f"{folder}/" for folder in manager.failures)
        unread = {path.split("/")[-2] for path in node.disk.files if path.startswith(failed)}
        for partition, known in oracles.logs.on(node.broker_id):
            if partition not in manager.logs and oracles.logs.name(partition) not in unread:
                oracles.log_missing(node, partition, known)
        if not failed:
            oracles.power_failures.discard(node.broker_id)

    def _lost_topic_id(self, broker_id: int, log: PartitionLog) -> None:
        """The log is checked against the history that it had under its own id, where it counts as missing for now."""
        logs = self._oracles.logs
        for key, _ in logs.on(broker_id):
            if logs.name(key) == str(log.topic_partition):
                logs.copy(broker_id, key, self._key(log))

    def _restore_topic_id(self, restore: Callable[..., None], log: PartitionLog, *arguments: Any, **named: Any) -> None:
        before = self._key(log)
        restore(log, *arguments, **named)
        if before.topic_id == placeholder_id(log.topic_partition.topic):
            self._oracles.logs.copy(current_node_id(), before, self._key(log))
            self._oracles.logs.drop(current_node_id(), before)

    def _give_way(self, give_way: Callable[..., None], loser: opening._Rival, winner: opening._Rival) -> None:
        """Notes whether the log that a start gives up for one in another directory is spare.

        A spare log may be set aside, or deleted if it is empty. The replica keeps its history, against which `_loaded`
        checks the log that stays.
        """
        end_offset = loser.log.log_end_offset
        if end_offset == 0 or (winner.key == loser.key and winner.log.log_end_offset >= end_offset):
            self._spare_log = loser.log
        try:
            give_way(loser, winner)
        finally:
            self._spare_log = None

    def _delete(self, delete: Callable[..., None], manager: LogManager, partition: TopicIdPartition) -> None:
        oracles = self._oracles
        broker_id = current_node_id()
        log = manager.logs[partition]
        name = str(log.topic_partition)
        delete(manager, partition)
        if log is self._spare_log and log.log_end_offset == 0:
            return
        is_deleted = partition.topic_id in oracles.metadata.removed
        gone = is_deleted or (broker_id, partition) in oracles.metadata.unassigned
        hosted = (broker_id, oracles.run_of(f"broker-{broker_id}"), partition) in oracles.hosted
        if not gone or not (hosted or is_deleted):
            why = "is still its replica" if not gone else "was never its to serve since it started"
            oracles.findings.report(24, f"broker {broker_id} deleted the log of {name} ({partition}), which {why}")
        oracles.logs.drop(broker_id, partition)
        oracles.compactions.forget(broker_id, partition)

    def _set_aside(
        self, set_aside: Callable[..., Any], manager: LogManager, partition: TopicIdPartition, *reason: Any
    ) -> Any:
        """A broker's log is set aside. If the broker gets the partition again, it starts with an empty log."""
        oracles = self._oracles
        broker_id = current_node_id()
        log = manager.logs[partition]
        name = str(log.topic_partition)
        is_empty = log.log_end_offset == 0
        entry = set_aside(manager, partition, *reason)
        if log is self._spare_log:
            return entry
        if is_empty and partition.topic_id == placeholder_id(log.topic_partition.topic):
            return entry  # a power failure has left a new folder without its topic id, and without a record
        if (
            partition.topic_id not in oracles.metadata.removed
            and (broker_id, partition) not in oracles.metadata.unassigned
        ):
            oracles.findings.report(24, f"broker {broker_id} set the log of {name} aside, and is still its replica")
        oracles.logs.drop(broker_id, partition)
        oracles.compactions.forget(broker_id, partition)
        return entry


class _Replicas:
    """Reports new replicas and high watermarks."""

    def __init__(self, oracles: Oracles, hooks: Hooks) -> None:
        self._oracles = oracles
        hooks.after(Partition, "__init__", self._made)
        hooks.after(LeaderReplica, "_high_watermark_advanced", self._advanced)
        oracles.replicas.listen(hooks)
        oracles.departures.listen(hooks)

    def _made(self, _: None, partition: Partition, *__: Any, **___: Any) -> None:
        oracles, broker_id = self._oracles, partition.host.broker_id
        oracles.hosted.add((broker_id, oracles.run_of(f"broker-{broker_id}"), partition.topic_id_partition))
        oracles.logs.names[partition.topic_id_partition] = str(partition)
        if not oracles.world.syncs(partition.topic):
            oracles.unsynced_runs.add((broker_id, oracles.run_of(f"broker-{broker_id}")))
        if partition.log.config.compacted:
            oracles.logs.compacted.add(partition.topic_id_partition)

    def _advanced(self, _: None, leader: LeaderReplica, high_watermark: int) -> None:
        self._oracles.replicas.leader_has_committed(leader.topic_id_partition, high_watermark)
        partition = leader._host._partitions.by_key.get(leader.key)  # type: ignore[attr-defined]
        if partition is not None and partition.leader is leader:
            view = leader_view(partition, self._oracles.run_of(f"broker-{partition.host.broker_id}"))
            if view is not None:
                self._oracles.commits.high_watermark(view)


class _Responses:
    """Reports produce and fetch requests, and the positions that followers send."""

    def __init__(self, oracles: Oracles, hooks: Hooks) -> None:
        self._oracles = oracles
        hooks.after(Appender, "append", self._appended)
        hooks.after(follower_session, "_fill", self._sent_position)
        hooks.after(Reader, "read", self._read)
        hooks.around(ProducerIds, "next_id", self._next_id)

    async def _next_id(self, next_id: Callable[..., Any], ids: ProducerIds) -> ProducerId:
        producer_id: ProducerId = await next_id(ids)
        self._oracles.responses.gave_producer_id(current_node_id(), producer_id)
        return producer_id

    def _serves(self, broker_id: int) -> None:
        node = self._oracles.world.brokers[broker_id]
        server = serving_server(node)
        if server is not None:
            self._oracles.responses.served(broker_id, self._oracles.first_epoch(node), acts_on(node))

    def _appended(
        self, outcomes: Any, appender: Appender, requests: Any, acks: int, timeout_ms: int, *_: Any, **__: Any
    ) -> None:
        broker_id = appender._partitions.broker_id
        known = outcomes if isinstance(outcomes, list) else None
        for index, request in enumerate(requests):
            partition = appender._partitions.get(request.topic, request.partition)
            if known is not None and known[index].error is not ErrorCode.NONE:
                continue
            if known is not None and partition is not None:
                self._oracles.responses.epochs(
                    broker_id, str(partition), "produce", request.current_leader_epoch, partition.leader_epoch
                )
        self._serves(broker_id)
        if not acks:
            return
        check = partial(self._check_acks, appender._partitions, requests, acks)
        if known is not None:
            check(known)
        else:
            outcomes.add_done_callback(lambda done: None if done.cancelled() else check(done.result()))

    def _check_acks(self, partitions: Partitions, requests: Any, acks: int, outcomes: Any) -> None:
        for request, outcome in zip(requests, outcomes, strict=True):
            partition = partitions.get(request.topic, request.partition)
            if outcome.error is ErrorCode.NONE and partition is not None and outcome.base_offset is not None:
                last_offset = outcome.base_offset + parse_header(request.records).last_offset_delta
                self._promised(partitions.broker_id, partition, last_offset + 1)
                if acks == 1:
                    continue
                if partition.topic_id_partition in self._oracles.unclean_elections:
                    committed = self._oracles.metadata.image.partition(*partition.topic_id_partition)
                    if committed is not None and committed.leader_epoch != partition.leader_epoch:
                        continue  # deposed without knowing it, and all of its old ISR has the records
                whom = f"a producer at broker {partitions.broker_id}"
                self._oracles.commits.acked(partition.topic_id_partition, last_offset, whom)

    def _sent_position(self, _: None, position: Any, partition: Partition) -> None:
        self._promised(current_node_id(), partition, partition.log.log_end_offset)

    def _promised(self, broker_id: int, partition: Partition, end_offset: int) -> None:
        """A leader has acknowledged the records below this offset, or a follower has reported them."""
        if self._oracles.world.syncs(partition.topic):
            self._oracles.logs.of(broker_id, partition.topic_id_partition).promise(end_offset)

    def _read(self, outcomes: Any, reader: Reader, fetch: Any, *_client: Any, **_named: Any) -> None:
        broker_id = reader._partitions.broker_id
        for request, outcome in zip(fetch.partitions, outcomes, strict=True):
            partition = reader._partitions.get(request.topic, request.partition)
            if outcome.error is not ErrorCode.NONE or partition is None:
                continue
            end = max((header.next_offset for _, header in batches(outcome.records)), default=-1)
            self._oracles.responses.read(
                Served(
                    broker_id=broker_id,
                    name=str(partition),
                    asked_epoch=request.current_leader_epoch,
                    leader_epoch=partition.leader_epoch,
                    records_end=end,
                    high_watermark=partition.high_watermark,
                    last_stable_offset=outcome.last_stable_offset,
                    reported_high_watermark=outcome.high_watermark,
                )
            )
            self._serves(broker_id)


class _Groups:
    """Reports offset commits, and coordinators that start to serve."""

    def __init__(self, oracles: Oracles, hooks: Hooks) -> None:
        self._oracles = oracles
        hooks.around(GroupCoordinator, "commit_offsets", self._commit)
        hooks.around(GroupCoordinator, "commit_transaction_offsets", self._commit_in_transaction)
        hooks.after(GroupShard, "activate", self._activated)
        hooks.after(GroupShard, "topics_deleted", self._topics_deleted)
        hooks.after(ClassicGroup, "classic_heartbeat", self._beat)
        hooks.after(ClassicGroup, "check_offset_commit", self._may_commit)
        hooks.around(ClassicGroup, "sync", self._sync)
        hooks.around(Rebalance, "append", self._group_writes)

    def _try(self, coordinator: GroupCoordinator, request: OffsetCommitRequest) -> list[CommitTry]:
        groups, shard = self._oracles.groups, coordinator._topic.partition_of(request.group_id)
        return [
            groups.began(
                request.group_id,
                -1 if shard is None else shard,
                TopicPartition(each.topic, each.partition),
                int(each.offset),
                self._oracles.now_s,
            )
            for each in request.offsets
        ]

    async def _commit_in_transaction(
        self, commit: Callable[..., Any], coordinator: GroupCoordinator, request: Any
    ) -> Any:
        """These offsets may become current at any time, or never. T33 tells at the end whether they should have."""
        self._try(coordinator, request.offsets)
        return await commit(coordinator, request)

    async def _commit(self, commit: Callable[..., Any], coordinator: GroupCoordinator, request: Any) -> Any:
        shard = coordinator._topic.partition_of(request.group_id)
        tries = self._try(coordinator, request)
        response = await commit(coordinator, request)
        for one, error in zip(tries, response.errors, strict=True):
            if error is ErrorCode.NONE:
                one.acked_s = self._oracles.now_s
                self._check_epoch(coordinator, shard)
        return response

    def _check_epoch(self, coordinator: GroupCoordinator, number: int | None) -> None:
        shard = None if number is None else coordinator._shards.get(number)
        leads_in = None if shard is None else _leads_in(shard)
        if shard is not None and leads_in is not None and leads_in != shard.log.leader_epoch:
            self._oracles.findings.report(
                21,
                f"broker {current_node_id()} acked an offset commit as the coordinator of {shard} in leader epoch "
                f"{shard.log.leader_epoch}; it leads in epoch {leads_in}",
            )

    def _beat(self, error: ErrorCode, group: ClassicGroup, request: HeartbeatRequest, _: int) -> None:
        if error in (ErrorCode.NONE, ErrorCode.REBALANCE_IN_PROGRESS):
            self._took("heartbeat", group, request.generation_id, request.member_id)

    def _may_commit(self, error: ErrorCode, group: ClassicGroup, request: OffsetCommitRequest, _: int) -> None:
        if error is ErrorCode.NONE and request.generation_or_member_epoch >= 0:
            self._took("commit", group, request.generation_or_member_epoch, request.member_id)

    def _sync(
        self, sync: Callable[..., Effects], group: ClassicGroup, request: SyncRequest, ticket: Ticket, now_ms: int
    ) -> Effects:
        effects = sync(group, request, ticket, now_ms)
        responses = [each.response for each in effects if isinstance(each, Reply) and each.ticket == ticket]
        if all(response.error is ErrorCode.NONE for response in responses):
            self._took("sync", group, request.generation_id, request.member_id)
        return effects

    def _took(self, what: str, group: ClassicGroup, asked: int, member: str) -> None:
        known = member in group._rebalance.members
        self._oracles.groups.took(what, group.group_id, asked, group.generation_id, member=member, is_member=known)

    def _group_writes(
        self, append: Callable[..., None], rebalance: Rebalance, record: StateRecord, pending: PendingAppend
    ) -> None:
        if isinstance(pending, AssignmentAppend):
            self._oracles.groups.handed_in(rebalance, rebalance.group_id, rebalance.generation_id)
        append(rebalance, record, pending)

    def _activated(self, _: None, shard: GroupShard, *__: Any) -> None:
        if shard.log.leads() and shard.log.high_watermark() < shard.log.log_end_offset():
            self._oracles.findings.report(
                21,
                f"broker {current_node_id()} serves {shard} with its log up to {shard.log.log_end_offset()}, of which "
                f"what is past {shard.log.high_watermark()} may be lost again",
            )
        self._oracles.check_offsets(current_node_id(), shard)

    def _topics_deleted(self, _: None, __: GroupShard, topics: Any) -> None:
        for topic in topics:
            self._oracles.groups.deleted(topic)


def _leads_in(shard: GroupShard) -> int | None:
    """The leader epoch of the coordinator's replica; None if it does not lead."""
    assert isinstance(shard.log, ReplicaStateLog)
    replica = shard.log._replica_manager.partitions.get(OFFSETS_TOPIC, shard.log.partition)
    return None if replica is None or replica.leader is None else replica.leader_epoch
