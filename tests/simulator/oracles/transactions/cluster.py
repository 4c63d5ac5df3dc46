"""The invariants of transactions on the whole cluster: connects their oracles to its logs, metadata and ledger."""

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Final

from klamm.broker.coordination.keys import partition_of
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.replication.partition import Partition
from klamm.cluster.image import PartitionImage
from klamm.cluster.topic_names import OFFSETS_TOPIC
from klamm.proto.errors import CorruptRecordError
from klamm.proto.identifiers import BrokerId, TopicIdPartition
from klamm.proto.records.batch import RecordBatchHeader
from simulator.ledger import Transaction
from simulator.oracles.hooks import Hooks
from simulator.oracles.sight import current_node_id, records_on_disk, replicas, serving_server
from simulator.oracles.transactions.decision_oracle import DecisionOracle, is_marked
from simulator.oracles.transactions.listening import STATE_TOPIC, TransactionEars
from simulator.oracles.transactions.log_oracle import TransactionLogOracle, batches_of
from simulator.oracles.transactions.log_view import FatedRecord
from simulator.oracles.transactions.offset_log import by_metadata, committed_offsets
from simulator.oracles.transactions.outcome_oracle import Found, OutcomeOracle
from simulator.oracles.transactions.state_record import StateRecord

if TYPE_CHECKING:
    from simulator.oracles import Oracles

_AT_REST: Final = ("Empty", "CompleteCommit", "CompleteAbort")


class ClusterTransactions:
    """Sees appends by itself; `look` is called for each replica that has changed."""

    def __init__(self, oracles: Oracles, hooks: Hooks) -> None:
        self._oracles = oracles
        self._report = oracles.findings.report
        self._logs = TransactionLogOracle(self._report, self._batches_of)
        self._outcomes = OutcomeOracle(self._report)
        decisions = DecisionOracle(self._report, self._is_marked)
        TransactionEars(
            hooks, self._logs, decisions, lambda log: f"{log.topic_partition} on broker {current_node_id()}"
        )

    # --- while the cluster runs ------------------------------------------------------------------------------

    def look(self, broker_id: int, partition: Partition) -> None:
        """Checks the last stable offset of a leader."""
        log, leader = partition.log, partition.leader
        if leader is None or partition.failure is not None or (broker_id, partition.topic_id_partition) in self._decay:
            return
        high_watermark = partition.high_watermark
        stable = log.last_stable_offset(high_watermark)
        where = f"{partition} on broker {broker_id}"
        self._logs.stable(where, log, leader.leader_epoch, high_watermark, stable)

    def _batches_of(self, log: PartitionLog) -> Iterator[tuple[RecordBatchHeader, bytes]]:
        """To read a damaged log would fail, and would show the damage to its broker."""
        durability = self._oracles.durability
        return batches_of(log) if durability is None else durability.batches_of(log)

    @property
    def _decay(self) -> set[tuple[int, TopicIdPartition]]:
        return self._oracles.decay

    def _is_marked(self, topic: str, number: int, prepared: StateRecord) -> bool:
        """See `IsMarked`. Members that have lost their data, or do not run, are no evidence."""
        oracles = self._oracles
        image = oracles.metadata.image
        known = image.topics.get(topic)
        if known is None or number >= len(known.partitions) or not self._is_kept(known.partitions[number]):
            return True
        state = known.partitions[number]
        leader = None if state.leader is None else self._log_of(int(state.leader), state)
        view = None if leader is None else self._logs.view(leader, needed=False)
        for member in state.isr:
            log = self._log_of(member, state)
            if log is None or not oracles.commits.is_bound(member, state.topic_id_partition, image):
                continue
            if not is_marked(log, prepared, view):
                return False
        return True

    def _log_of(self, broker_id: int, state: PartitionImage) -> PartitionLog | None:
        node = self._oracles.world.brokers[broker_id]
        found = (each for each in replicas(node) if each.topic_id_partition == state.topic_id_partition)
        replica = next(found, None)
        return None if replica is None else replica.log

    def _is_kept(self, state: PartitionImage, since_s: float = -1.0) -> bool:
        """False if committed records of a partition may have been lost since then: by an unclean election, or with the
        last disk that had them."""
        partition, oracles = state.topic_id_partition, self._oracles
        committed = oracles.commits.of(partition)
        is_complete = not committed.given_up and committed.promised_since_s < max(since_s, 0.0)
        return is_complete and partition not in oracles.unclean_elections and not oracles._is_beyond_help(state)

    # --- when everything has recovered -----------------------------------------------------------------------

    def what_is_missing(self) -> str | None:
        """The first transaction that is not over, in one sentence (T6, T9)."""
        image = self._oracles.metadata.image
        if any(self._oracles._is_beyond_help(state) for _, state in image.partitions()):
            return None  # no marker can be written there
        for topic, state in image.partitions():
            replica = self._leader(state)
            if replica is None:
                return f"{topic.name}-{state.partition} has no leader"
            stable = replica.log.last_stable_offset(replica.high_watermark)
            if stable != replica.high_watermark and not self.may_lack_marker(state, replica, stable):
                return f"{topic.name}-{state.partition} is undecided from {stable} on, of {replica.high_watermark}"
        for node in self._oracles.world.brokers.values():
            server = serving_server(node)
            for shard in () if server is None else server.components.transactions.coordinator._shards.values():
                for transactional_id, entry in shard.entries.items():
                    described = entry.machine.described()
                    if described is not None and described.state not in _AT_REST:
                        return f"{transactional_id} is {described.state} at {node.name}"
        return None

    def may_lack_marker(self, state: PartitionImage, leader: Partition, first_offset: int) -> bool:
        """The exception of T9: an earlier leader had this open transaction, and committed records were given up."""
        epoch = leader.log.derived.epoch_cache.epoch_for_offset(first_offset)
        return not self._is_kept(state) and (epoch is None or epoch < state.leader_epoch)

    def _leader(self, state: PartitionImage) -> Partition | None:
        if state.leader is None:
            return None
        hosted = replicas(self._oracles.world.brokers[int(state.leader)])
        found = (each for each in hosted if each.topic_id_partition == state.topic_id_partition)
        replica = next(found, None)
        return replica if replica is not None and replica.leader is not None else None

    def finish(self) -> None:
        """Compares what clients were told with the whole logs."""
        image, ledger = self._oracles.metadata.image, self._oracles.world.ledger
        logs: dict[tuple[str, int], list[FatedRecord]] = {}
        evidence: dict[bytes, list[Found]] = {}
        for topic, state in image.partitions():
            if topic.name == STATE_TOPIC or (records := self._records(state)) is None:
                continue
            logs[topic.name, state.partition] = records
            for record in records:
                found = Found(f"{topic.name}-{state.partition}", record.offset, record.fate)
                evidence.setdefault(record.value or b"", []).append(found)
        offsets = [record for (topic, _), records in logs.items() if topic == OFFSETS_TOPIC for record in records]
        commits = by_metadata(offsets)
        metadata = {value.metadata for value in committed_offsets(offsets).values()}
        sent: dict[bytes, Transaction] = {}
        for transaction in ledger.transactions:
            sent.update((send.value, transaction) for send in transaction.sends if send.value is not None)
            if not self._is_judged(transaction):
                continue
            name = transaction.name.encode()
            if transaction.name in metadata:
                found = commits.get(transaction.name, [])
                evidence[name] = [Found(OFFSETS_TOPIC, record.offset, record.fate) for record in found]
            else:
                transaction.offsets.clear()  # committed again since, perhaps by others
            # A log with a flipped bit that no broker has come across is not in `logs`: nobody can tell what is in it.
            transaction.sends = [
                send
                for send in transaction.sends
                if send.value in evidence or (send.place in logs and self._stays(send.place))
            ]
            self._outcomes.judge(transaction, evidence)
        self._check_reads(logs, sent)
        self._check_offsets(offsets)

    def _records(self, state: PartitionImage) -> list[FatedRecord] | None:
        replica = self._leader(state)
        if replica is None or not self._is_kept(state, since_s=float("inf")):
            return None
        try:
            return records_on_disk(self._oracles.world.brokers[int(replica.host.broker_id)], replica.log)
        except CorruptRecordError:
            return None  # another oracle reports it

    def _stays(self, place: tuple[str, int]) -> bool:
        """True if no record of a partition may have been removed or lost."""
        topic = self._oracles.metadata.image.topics.get(place[0])
        if topic is None or not 0 <= place[1] < len(topic.partitions) or self._oracles.world.ledger.incarnations:
            return False
        state = topic.partitions[place[1]]
        replica = self._leader(state)
        is_compacted = state.topic_id_partition in self._oracles.logs.compacted
        is_complete = replica is not None and replica.log.log_start_offset == 0 and not is_compacted
        return is_complete and self._is_kept(state)

    def _is_judged(self, transaction: Transaction) -> bool:
        """True if nothing that decides on this transaction may have been lost."""
        image = self._oracles.metadata.image
        places = {(send.place.topic, send.place.partition) for send in transaction.sends}
        state_topic = image.topics.get(STATE_TOPIC)
        if state_topic is None:
            return False
        places.add((STATE_TOPIC, partition_of(transaction.transactional_id, len(state_topic.partitions))))
        if transaction.offsets:
            places |= {(OFFSETS_TOPIC, number) for number in range(len(image.topics[OFFSETS_TOPIC].partitions))}
        return all(self._is_kept(state, transaction.began_s) for state in self._states(places))

    def _states(self, places: Iterable[tuple[str, int]]) -> list[PartitionImage]:
        topics = self._oracles.metadata.image.topics
        return [topics[name].partitions[number] for name, number in places if name in topics and number >= 0]

    def _check_reads(self, logs: dict[tuple[str, int], list[FatedRecord]], sent: dict[bytes, Transaction]) -> None:
        ledger = self._oracles.world.ledger
        for (topic, number), records in logs.items():
            if ledger.incarnations or not self._stays((topic, number)):
                continue
            polls = [poll for poll in ledger.polls if poll.read_committed and poll.place == (topic, number)]
            (state,) = self._states([(topic, number)])
            deleted_below = max(self._oracles.commits.of(state.topic_id_partition).deletions.values(), default=0)
            self._outcomes.reads(f"{topic}-{number}", records, polls, sent, deleted_below)

    def _check_offsets(self, offsets: list[FatedRecord]) -> None:
        """T33: the coordinators have what the log says."""
        topic = self._oracles.metadata.image.topics.get(OFFSETS_TOPIC)
        if topic is None or not all(self._is_kept(state, float("inf")) for state in topic.partitions):
            return
        shown: dict[tuple[str, str, int], int] = {}
        for state in topic.partitions:
            server = serving_server(self._oracles.world.brokers[int(state.leader or BrokerId(0))])
            shard = None if server is None else server.components.groups._shards.get(state.partition)
            if shard is None:
                continue
            shard.settle_offsets()  # as before every answer: a failed commit may be on all replicas by now
            for group in shard.offsets.group_ids():
                shown.update(
                    ((group, *each), int(value.offset)) for each, value in shard.offsets.committed(group).items()
                )
        expected = {
            (key.group, key.topic, key.partition): int(value.offset)
            for key, value in committed_offsets(offsets).items()
        }
        for key in sorted({*shown, *expected}):
            if shown.get(key) != expected.get(key):
                self._report(
                    "T33", f"the offset of {key} is {shown.get(key)}; the last committed one in the log is "
                    f"{expected.get(key)}",
                )  # fmt: skip
                return
