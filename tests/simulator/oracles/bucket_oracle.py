"""Checks rules B1 to B12 and B15 at each commit of the controllers, each call to the bucket, and each read.

The truth is what leaders have appended. An unclean election forks it, so each leader epoch has its own *lineage*: the
batches of the epoch that its log continues, and then its own.
"""

from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Iterator
from copy import deepcopy
from dataclasses import dataclass
from typing import Any, Final

from klamm.broker.bucket import downloads
from klamm.broker.bucket.objects import Block, Name, ObjectWriter, blocks_of, end_of, records_bytes_of
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.replication import offset_lookup
from klamm.broker.replication.fetch import Reader
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.partition_request import Fetch, FetchOutcome, ListOffsetOutcome, PartitionFetch
from klamm.cluster.image import MetadataImage
from klamm.controller.state_machine import MetadataStateMachine
from klamm.proto.bucket_pb2 import RemoteLogRecord, RemoteObject
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import TopicIdPartition
from klamm.proto.records.aborted_batches import AbortedBatches
from klamm.proto.records.batch import RecordBatchHeader, batches, parse_header
from klamm.proto.records.codec import read_batch
from klamm.proto.records.transaction_marker import read_marker
from simulator.oracles.breach import Findings
from simulator.oracles.hooks import Hooks
from simulator.worlds.cluster import WALL_BEGIN_MS, ClusterWorld

_RECORD_BYTES_MAX: Final = 800
"""Of a partition's record in the metadata, with the small objects of a simulation."""


@dataclass(slots=True)
class Batch:
    header: RecordBatchHeader
    data: bytes
    is_aborted: bool | None = None  # None: it is in no transaction, or in an open one

    def __deepcopy__(self, _: object) -> Batch:
        return Batch(self.header, self.data, self.is_aborted)

    def records(self) -> list[Any]:
        return [] if self.header.is_control else list(read_batch(self.data))


def _from(lineage: list[Batch], offset: int) -> list[Batch]:
    return lineage[bisect_right(lineage, offset, key=lambda each: each.header.next_offset) :]


class BucketOracle(Findings):
    """The world tells it what the operator has asked for, and which objects were damaged."""

    def __init__(self, world: ClusterWorld, hooks: Hooks, *, may_fork: bool) -> None:
        super().__init__()
        self._world, self._may_fork = world, may_fork
        self.image = MetadataImage.empty()  # the controllers' latest
        self.trimmed_to: Counter[str] = Counter()  # by topic
        self.retention_bytes = self.retention_ms = 2**62  # the shortest that any topic was given
        self.damaged: dict[str, bytes] = {}  # with their intact bytes
        self.seen: Counter[str] = Counter()  # how often the run has reached the cases that matter
        self._lineages: dict[TopicIdPartition, dict[int, list[Batch]]] = {}
        self._written: dict[str, tuple[RemoteObject, str, bytes]] = {}  # with the key of the object before it
        self._ends: Counter[TopicIdPartition] = Counter()  # the last committed ones, which a recovery may forget
        self._untiered_starts: dict[TopicIdPartition, int] = {}  # the last that was reached while tiering was off
        self.starts: Counter[TopicIdPartition] = Counter()  # likewise
        self._put: set[str] = set()
        self._deleted: set[str] = set()
        self._checked: set[str] = set()
        self._forgetful: set[TopicIdPartition] = set()  # a leader has lacked records that the bucket has
        world.bucket.on_call = self._called
        self._replica_of: dict[PartitionLog, Partition] = {}
        hooks.after(Partition, "__init__", lambda _, replica, *__, log, **___: self._replica_of.update({log: replica}))
        hooks.around(Partition, "_begin_leadership", self._lead)
        hooks.after(PartitionLog, "append_as_leader", self._appended)
        hooks.after(PartitionLog, "advance_log_start_to", self._start_advanced)
        hooks.after(PartitionLog, "take_producers", lambda *_: self.seen.update(["skips"]))
        hooks.after(ObjectWriter, "finish", self._finished)
        hooks.after(ObjectWriter, "add_blocks", self._merged)
        hooks.after(MetadataStateMachine, "apply", lambda _, machine, *__: self._committed(machine.image))
        hooks.after(Reader, "_read_one", self._read)
        hooks.after(offset_lookup, "_list_offset", self._looked_up)
        hooks.after(downloads.Downloads, "_take_memory", self._took_memory)

    @property
    def partitions(self) -> list[TopicIdPartition]:
        """Also those of deleted topics."""
        return list(self._lineages)

    def lineage(self, partition: TopicIdPartition, epoch: int | None = None) -> list[Batch]:
        """By default that of the latest leader."""
        lineages = self._lineages.get(partition) or {0: []}
        return lineages[max(lineages) if epoch is None else epoch]

    def listed(self, record: RemoteLogRecord) -> list[str]:
        """The keys of a record's objects, oldest first."""
        keys = [each.key for each in record.newest[-1:]]
        while keys and self._written[keys[-1]][0].base_offset > record.start_offset:
            if not (before := self._written[keys[-1]][1]):
                self.report("B2", f"no object comes before {keys[-1]}, and the start is {record.start_offset}")
                break
            keys.append(before)
        return keys[::-1]

    def remember(self) -> Callable[[], None]:
        """Call it with a snapshot of all folders, and call the result when the nodes go back to that snapshot.

        The objects that were put since are then checked against the new history, if it ever lists them.
        """
        image = self.image
        state = deepcopy((self._lineages, self._ends, self.starts, self._untiered_starts, self._checked))

        def go_back() -> None:
            self.image = image
            self._lineages, self._ends, self.starts, self._untiered_starts, self._checked = state

        return go_back

    # --- logs ------------------------------------------------------------------------------------------------

    def _lead(self, original: Callable[..., None], partition: Partition, *arguments: Any) -> None:
        key, log, record = partition.topic_id_partition, partition.log, partition.bucket.record
        truncations = log.truncations
        original(partition, *arguments)
        if log.truncations != truncations:
            self._forgetful.add(key)
            self.seen["leaders behind the bucket"] += 1
        uploaded_in = record.newest[-1].blocks[-1].leader_epoch if record.is_tiered and record.newest else None
        epoch = log.derived.epoch_cache.epoch_for_offset(log.log_end_offset - 1)
        # An empty log continues the newest object, unless a recovery has forgotten later ones.
        if epoch is None and log.log_end_offset <= record.end_offset:
            epoch = uploaded_in
        earlier = self.lineage(key, epoch)
        own = [each for each in earlier if each.header.next_offset <= log.log_end_offset]
        if uploaded_in is not None and _from(self.lineage(key, uploaded_in), record.end_offset - 1)[0] not in own:
            self.report("B2", f"the leader of {partition} lacks offset {record.end_offset - 1} of the bucket")
        self._lineages.setdefault(key, {})[partition.leader_epoch or 0] = own
        if record.is_tiered and key not in self._forgetful and not log.damage.any:
            for header in (each.header for each in _from(own, record.start_offset)):
                if header.producer_id >= 0 and log.derived.producers.get(header.producer_id) is None:
                    self.report(17, f"the leader of {partition} does not know the producer of {header.base_offset}")

    def _appended(self, appended: Any, log: PartitionLog, data: bytes, *, leader_epoch: int, **named: Any) -> None:
        if appended.duplicate:
            return
        key, header = TopicIdPartition(log.topic_id, log.topic_partition.partition), parse_header(data)
        lineage = self.lineage(key, leader_epoch)
        earlier = [each for each in lineage if each.header.producer_id == header.producer_id >= 0]
        if (marker := read_marker(data, header) if header.is_control else None) is not None:
            for each in earlier:
                each.is_aborted = not marker.commits if each.is_aborted is None else each.is_aborted
        elif not named.get("is_own_state") and key not in self._forgetful:
            for each in _from(
                earlier, max(log.log_start_offset * (not log.config.keeps_old_producers), self._start(key))
            ):
                if (each.header.producer_epoch, each.header.base_sequence) == (
                    header.producer_epoch,
                    header.base_sequence,
                ):
                    self.report(17, f"{log.topic_partition} has batch {each.header.base_offset} twice")
        lineage.append(Batch(header, bytes(data)))

    def _start(self, key: TopicIdPartition) -> int:
        return self.image.remote_log(key).start_offset

    def _start_advanced(self, moves: bool, log: PartitionLog, offset: int, **_: Any) -> None:
        key = TopicIdPartition(log.topic_id, log.topic_partition.partition)
        is_tiered = log.config.keeps_old_producers and self.image.remote_log(key).is_tiered
        replica = self._replica_of.get(log)
        is_follower = replica is not None and replica.leader is None
        if moves and is_tiered and not is_follower and offset > self._ends[key]:
            self.report("B1", f"{log.topic_partition} starts at {offset}, and the bucket ends at {self._ends[key]}")

    # --- the bucket and the metadata -------------------------------------------------------------------------

    def _finished(self, _: None, writer: ObjectWriter, key: str, earlier: list[RemoteObject], __: Any) -> None:
        self._written[key] = writer.entry, earlier[-1].key if earlier else "", bytes(writer.data)

    def _merged(self, _: None, writer: ObjectWriter, blocks: list[tuple[Block, Any]]) -> None:
        self.seen["merges"] += 1
        for key in sorted({block.key for block, _ in blocks} & self._written.keys()):
            entry, _, _ = self._written[key]
            if 2 * records_bytes_of(entry) > records_bytes_of(writer.entry):
                self.report("B15", f"{key} is uploaded again in an object of less than twice its size")

    def _called(self, kind: str, key: str) -> None:
        if kind == "put":
            if key in self._put:
                self.report("B3", f"{key} is put twice")
            self._put.add(key)
        elif kind == "delete" and (name := Name.of(key)) is not None:
            self._deleted.add(key)
            self.seen["deletes"] += 1
            if key in self.listed(self.image.remote_log(name.partition)):
                self.report("B5", f"{key} is deleted while it is listed")

    def _committed(self, image: MetadataImage) -> None:
        if image.end_offset <= self.image.end_offset:
            return
        before, self.image = self.image, image
        for key, new in image.remote_logs.items() if image.remote_logs is not before.remote_logs else ():
            if new == (old := before.remote_log(key)):
                continue
            name, state = image.topic_names[key.topic_id], image.partition(*key)
            assert state is not None
            self._world.transcript.note(
                f"commit {name} {new.start_offset}..{new.end_offset} generation={new.generation} tiered={new.is_tiered}"
            )
            self.seen["commits"] += 1
            self._ends[key], self.starts[key] = new.end_offset, new.start_offset
            self._check_list(name, key, new)
            if new.ByteSize() > _RECORD_BYTES_MAX:
                self.report("B12", f"the record of {name} has {new.ByteSize()} bytes")
            if not old.is_tiered or not new.is_tiered:
                self._untiered_starts[key] = new.start_offset
            # A recovery can forget that the operator gave the history up. Finding that start again deletes nothing.
            is_found_again = old.start_offset < new.start_offset == self._untiered_starts.get(key)
            if old.is_tiered and new.is_tiered and new.start_offset != old.start_offset and not is_found_again:
                self._check_start(name, self.lineage(key), old.start_offset, new.start_offset)

    def _check_list(self, topic: str, partition: TopicIdPartition, record: RemoteLogRecord) -> None:
        offset, is_compacted = None, topic == "compacted"  # also if a recovery has lost its settings
        for key in self.listed(record):
            entry, _, data = self._written[key]
            if offset not in (None, entry.base_offset):
                self.report("B2", f"{key} follows an object that ends at {offset}")
            offset = end_of(entry)
            if key in self._deleted:
                self.report("B6", f"{key} is listed after it was deleted")
            if key in self._checked:
                continue
            self._checked.add(key)
            if self._world.bucket.objects.get(key) != data and key not in self.damaged:
                self.report("B1", f"{key} is listed, but the bucket does not have it as it was written")
            lineage = _from(self.lineage(partition, entry.blocks[-1].leader_epoch), entry.base_offset)
            wanted = b"".join(each.data for each in lineage if each.header.base_offset < offset)
            if not is_compacted and b"".join(self._blocks(key)) != wanted:
                self.report("B2", f"{key} does not have the batches of its offsets")

    def _blocks(self, key: str) -> Iterator[bytes]:
        entry, _, data = self._written[key]
        return (data[each.position : each.position + each.records_bytes] for each in blocks_of(entry))

    def _check_start(self, topic: str, lineage: list[Batch], old: int, new: int) -> None:
        if new < old:
            self.report("B5", f"the start of {topic} goes back from {old} to {new}")
        if new <= self.trimmed_to[topic]:
            return
        self.seen["retentions"] += 1
        kept = _from(lineage, new)
        now_ms = WALL_BEGIN_MS + self._world.loop.now_s * 1000 + 1_000  # small errors of a clock go unnoticed
        newest_ms = max((each.header.newest_timestamp for each in _from(lineage, old) if each not in kept), default=0)
        if sum(len(each.data) for each in kept) < self.retention_bytes and now_ms - newest_ms < self.retention_ms:
            self.report("B4", f"retention has deleted {topic} from {old} to {new}, which is too much")

    def check_end(self) -> None:
        """Call it when everything is uploaded: the copy of a compacted log must have the last value of each key."""
        for topic, state in self.image.partitions():
            if topic.name == "compacted":
                data = b"".join(
                    it
                    for key in self.listed(self.image.remote_log(state.topic_id_partition))
                    for it in self._blocks(key)
                )
                copy = [Batch(header, data[at : at + header.size_bytes]) for at, header in batches(data)]
                lineage = self.lineage(state.topic_id_partition)
                outcomes = {each.header.base_offset: each.is_aborted for each in lineage}
                tables = [
                    {it.key: it.value for each in log if not outcomes[each.header.base_offset] for it in each.records()}
                    for log in (copy, lineage)
                ]
                found, wanted = ({key: value for key, value in each.items() if value} for each in tables)
                if found != wanted and not self._may_fork:
                    self.report("B2", f"the copy of the compacted topic has {found}, and not {wanted}")

    def orphans(self) -> set[str]:
        listed = {key for record in self.image.remote_logs.values() for key in self.listed(record)}
        return {key for key in self._world.bucket.objects if Name.of(key)} - listed

    # --- reads -----------------------------------------------------------------------------------------------

    def _truth(self, partition: Partition | None) -> list[Batch] | None:
        """Returns None if it is not known which lineage this replica has."""
        if partition is None or partition.config.compacted or (self._may_fork and partition.leader is None):
            return None
        return self.lineage(partition.topic_id_partition, partition.leader_epoch if partition.leader else None)

    def _read(self, outcome: FetchOutcome, reader: Reader, fetch: Fetch, request: PartitionFetch, *limits: Any) -> None:
        partition, offset = reader._partitions.get(request.topic, request.partition), request.fetch_offset
        if partition is None or (lineage := self._truth(partition)) is None:
            return
        what, is_old = f"a read of {partition} at {offset}", offset < partition.log.log_start_offset
        left_bytes, is_first = limits[:2]
        is_uploaded = (
            partition.bucket.record.is_tiered
            and partition.bucket.record.start_offset <= offset < partition.bucket.record.end_offset
        )
        if outcome.error is ErrorCode.OFFSET_OUT_OF_RANGE and is_uploaded and partition.leader is not None:
            self.report("B8", f"{what} is out of range")
        log = partition.log
        uploaded_below = partition.bucket.uploaded_below
        is_before_damage = any(offset < lost.end_offset <= uploaded_below for lost in log.damage.unrepairable)
        is_on_disk = not is_old and not is_before_damage
        if is_on_disk and (outcome.is_downloading or "bucket" in outcome.message):
            self.report("B9", f"{what} needs the bucket, though the disk has the records")
        if outcome.error or outcome.is_downloading or outcome.diverging_epoch or outcome.preferred_read_replica:
            return
        data, wanted = bytes(outcome.records), _from(lineage, offset)
        found = list(batches(data))
        if not data and is_old and is_first and wanted[0].header.next_offset <= (outcome.last_stable_offset or 0):
            self.report("B8", f"{what} has returned neither records nor an error")
        if data != b"".join(each.data for each in wanted[: len(found)]):
            self.report("B8" if is_old else 2, f"{what} has returned other batches than were written there")
            return
        if data and partition.bucket.record.is_tiered and offset < partition.bucket.record.start_offset:
            self.report("B5", f"{what} has returned deleted records")
        if len(data) > min(request.partition_max_bytes, left_bytes) and (len(found) > 1 or not is_first):
            self.report("B10", f"{what} has returned {len(data)} bytes")
        self.seen["reads of the history"] += bool(is_old and data)
        aborted = AbortedBatches((each.first_offset, each.producer_id) for each in outcome.aborted_transactions or ())
        for (position, header), batch in zip(found, wanted, strict=False) if fetch.read_committed else ():
            is_hidden = aborted.include(data, position, header)
            if header.is_transactional and not header.is_control and is_hidden != batch.is_aborted:
                self.report("B7", f"{what} is wrong about the transaction at {header.base_offset}")

    def _looked_up(self, outcome: ListOffsetOutcome, partition: Partition, timestamp: int, *_: Any) -> None:
        if outcome.error or (lineage := self._truth(partition)) is None or (timestamp < 0 and timestamp != -3):
            return
        start = partition.start_offset
        times = [(it.timestamp, it.offset) for each in _from(lineage, start) for it in read_batch(each.data)]
        times = [each for each in times if each[1] >= start]
        least = max((each[0] for each in times), default=0) if timestamp < 0 else timestamp
        wanted = next((each for each in times if each[0] >= least), None)
        if (
            wanted is not None
            and wanted[1] < partition.high_watermark
            and (outcome.timestamp, outcome.offset) != wanted
        ):
            self.report(
                "B8",
                f"the look-up of {timestamp} in {partition} has found {outcome.offset}, and not {wanted}",
            )

    def check_epoch(self, partition: Partition, epoch: int, end_offset: int | None) -> None:
        """An end that is too early would make a consumer go back. Without the list of objects, it may be too late."""
        later = (each.header for each in self._truth(partition) or () if each.header.partition_leader_epoch > epoch)
        if (header := next(later, None)) is not None and end_offset is not None:
            wanted, history = max(header.base_offset, partition.start_offset), partition.bucket.history
            is_exact = history is not None and history.known_list is not None
            is_exact &= partition.bucket.record.end_offset >= partition.log.log_start_offset  # not so after a recovery
            if end_offset < header.base_offset or (is_exact and end_offset > wanted):
                self.report("B8", f"epoch {epoch} of {partition} ends at {wanted}, and not at {end_offset}")

    def _took_memory(self, is_taken: bool, it: downloads.Downloads, *_: Any, **__: Any) -> None:
        self.seen["waits for memory"] += not is_taken
        sizes = [each.block.size_bytes for each in it._downloads.values() if it.memory.amount_of(each)]
        if len(sizes) > 1 and sum(sizes) > downloads.BYTES_MAX:
            self.report("B10", f"a broker holds {sum(sizes)} bytes of downloads")
