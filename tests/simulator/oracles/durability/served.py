"""Rule 45: nothing wrong is served in the place of a committed record. It checks fetches and lookups by time.

A response holds only records that a leader has appended there. It leaves out none that retention or compaction had no
right to remove: so no deleted key comes back. Under read_committed it shows exactly the committed ones.
"""

from typing import TYPE_CHECKING, Any

from klamm.broker.replication import offset_lookup
from klamm.broker.replication.fetch import Reader
from klamm.broker.replication.partition import Partition
from klamm.broker.replication.partition_request import Fetch, FetchOutcome, ListOffsetOutcome
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import TopicIdPartition
from klamm.proto.records.batch import parse_header
from simulator.damage.copies import PartitionRecords, Record, segments_of
from simulator.oracles.hooks import Hooks
from simulator.oracles.transactions.committed_reader import committed_records

if TYPE_CHECKING:
    from simulator.oracles import Oracles


class ServedOracle:
    """Sees the responses by itself."""

    def __init__(self, oracles: Oracles, hooks: Hooks) -> None:
        self._oracles, self._copies = oracles, oracles.world.damage.copies
        self._excused: set[TopicIdPartition] = set()
        hooks.after(Reader, "read", self._read)
        hooks.after(offset_lookup, "_list_offset", self._looked_up)

    def excuse(self, partition: TopicIdPartition) -> None:
        """A leader lacks committed records, and rightly so. From now on its replicas may have different histories."""
        self._excused.add(partition)

    def is_excused(self, partition: TopicIdPartition) -> bool:
        return partition in self._excused

    def _read(self, outcomes: list[FetchOutcome], reader: Reader, fetch: Fetch, *_client: Any, **_named: Any) -> None:
        for request, outcome in zip(fetch.partitions, outcomes, strict=True):
            replica = reader._partitions.get(request.topic, request.partition)
            if replica is not None and (wrong := self._what_is_wrong(replica, request.fetch_offset, outcome)):
                where = f"broker {replica.host.broker_id} was asked for {replica} from {request.fetch_offset} on"
                self._oracles.findings.report(45, f"{where}, and {wrong}")

    def _looked_up(self, outcome: ListOffsetOutcome, replica: Partition, timestamp: int, *_: Any) -> None:
        """A consumer that starts at a time skips all that lies before the offset that it is told."""
        key = replica.topic_id_partition
        if outcome.error or timestamp < 0 or key in self._excused:
            return
        known = self._copies.of(key)
        end_offset = replica.last_stable_offset if outcome.offset is None else outcome.offset
        for batch in known.batches.values():
            header, records = parse_header(batch), known.records_in(batch)
            if header.next_offset > end_offset or header.max_timestamp < timestamp or header.is_control:
                continue
            if all(each in known.committed for each in records) and self._are_needed(known, records):
                where = f"broker {replica.host.broker_id} was asked for the time {timestamp} in {replica}"
                self._oracles.findings.report(45, f"{where}, and named offset {outcome.offset}, after {records[-1]}")
                return

    def _are_needed(self, known: PartitionRecords, records: tuple[Record, ...]) -> bool:
        assert self._oracles.durability is not None
        self._oracles.durability.note_retention()
        return all(map(known.is_needed, records))

    def _what_is_wrong(self, replica: Partition, offset: int, outcome: FetchOutcome) -> str | None:
        key = replica.topic_id_partition
        known, start = self._copies.of(key), outcome.log_start_offset
        if outcome.error is ErrorCode.OFFSET_OUT_OF_RANGE and start is not None and key not in self._excused:
            skipped = self._skipped(replica, known, range(offset, start), frozenset())
            return None if skipped is None else f"said that the log starts at {start}, after {skipped}"
        if not outcome.records:
            return None
        scan = known.scan(bytes(outcome.records))
        if scan.garbage_before:
            return "served bytes that no leader has appended there"
        if key in self._excused:
            return None
        if strange := [each for each in scan.records if each not in known.committed and each.offset >= offset]:
            return f"served {min(strange)}, which is not committed"
        skipped = self._skipped(replica, known, range(offset, scan.batches[-1][0].next_offset), scan.records)
        if skipped is not None:
            return f"left out {skipped}"
        if outcome.aborted_transactions is None:
            return None
        shown = {each for each, _ in committed_records(outcome.records, outcome.aborted_transactions, offset)[0]}
        for record in sorted(each for each in scan.records if each.commits is None and each.offset >= offset):
            is_hidden = record in known.aborted
            if record in known.undecided.get(record.producer_id, ()):
                # A marker is written only after the decision. As in Kafka, a restart forgets that it is not committed.
                own = (each for each in known.appended if each.producer_id == record.producer_id)
                ends = {each.commits for each in own if each.offset > record.offset}
                is_hidden = record.offset not in shown if (record.offset in shown) in ends else True
            if is_hidden == (record.offset in shown):
                return f"showed {record}, which is aborted or undecided" if is_hidden else f"hid {record} as aborted"
        return None

    def _skipped(
        self, replica: Partition, known: PartitionRecords, offsets: range, served: frozenset[Record]
    ) -> Record | None:
        absent = [record for each in offsets if (record := known.at.get(each)) is not None and record not in served]
        if not absent:
            return None
        assert self._oracles.durability is not None
        self._oracles.durability.note_retention()
        files = self._oracles.world.brokers[replica.host.broker_id].disk.files
        contents = (bytes(files[path].data) for path in segments_of(files, str(replica)))
        held = self._copies.in_files(replica.topic_id_partition, contents)
        return next((record for record in absent if known.is_needed(record, held)), None)
