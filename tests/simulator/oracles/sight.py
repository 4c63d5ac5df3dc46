"""Read access for the oracles: the memory of a world's processes, and their disks."""

from collections.abc import Iterator
from itertools import count

from harness.fake_file_system import FakeFileSystem
from klamm.broker.log.partition_log import PartitionLog
from klamm.broker.replication.partition import Partition
from klamm.broker.server import BrokerServer
from klamm.proto.errors import CorruptRecordError
from klamm.proto.identifiers import TopicIdPartition
from klamm.proto.problems_pb2 import Problem
from klamm.proto.records.batch import check_stored_batch, parse_header
from simulator.machine.process import current_process
from simulator.oracles.breach import Report
from simulator.oracles.commit_oracle import LeaderView
from simulator.oracles.promise_oracle import LogContents, Record
from simulator.oracles.raft_oracle import RaftView
from simulator.oracles.replica_logs import Batch
from simulator.oracles.transactions.log_view import Fate, FatedRecord, read_fates
from simulator.worlds.cluster import BrokerNode, ControllerNode, Node


def current_node_id() -> int:
    """The id of the broker or controller whose code is running."""
    process = current_process.get()
    assert process is not None
    return int(process.name.rpartition("-")[2])


def serving_server(node: BrokerNode) -> BrokerServer | None:
    """The broker's server object, once it has started."""
    server = node.server
    return server if server is not None and server._components is not None else None


def replicas(node: BrokerNode) -> tuple[Partition, ...]:
    """The replicas on a running broker."""
    server = serving_server(node)
    return () if server is None else tuple(server.components.replica_manager.partitions.by_key.values())


def problems_of(node: Node) -> list[Problem]:
    """What a running broker or controller reports as wrong."""
    if isinstance(node, ControllerNode):
        return [] if node.server is None else node.server._problems.current()
    server = serving_server(node) if isinstance(node, BrokerNode) else None
    return [] if server is None else server.components.replica_manager.partitions.problems.current()


def acts_on(node: BrokerNode) -> int:
    """The end of the metadata that the broker acts on; -1 if there is none."""
    server = serving_server(node)
    return -1 if server is None else int(server.components.metadata.image.end_offset)


def leader_view(partition: Partition, run: int) -> LeaderView | None:
    """The state of a leader; None if the replica does not lead."""
    if partition.leader is None:
        return None
    state = partition.leader.state
    pending = state.isr.pending
    grows = pending is not None and pending.isr > state.isr.committed
    effective = partition.config.effective_min_insync_replicas(partition.replication_factor)
    return LeaderView(
        broker_id=partition.host.broker_id,
        partition=partition.topic_id_partition,
        leader_epoch=state.leader_epoch,
        high_watermark=partition.high_watermark,
        committed_isr=state.isr.committed,
        proposed=dict(pending.broker_epochs) if pending is not None and grows else {},
        min_isr=min(state.min_isr, effective),
        image=partition.host._partitions.image,  # type: ignore[attr-defined]
        run=run,
    )


_joined = count(1)


def raft_view(node: ControllerNode) -> RaftView | None:
    """A controller's state in the quorum; None while it does not take part."""
    if node.server is None or (core := node.server._raft._core) is None:
        return None
    journal = core._folder.journal
    return RaftView(
        node_id=node.node_id,
        # It joins with each start of its process, and again in the same process when a full disk has space.
        run=vars(core).setdefault("seen_as", next(_joined)),
        term=journal.getCurrentTerm(),
        voted_for=journal.getVotedForNodeId(),
        leads=core._leads(),
        commit_index=core.commit_index,
        first_index=journal.first_index,
        last_index=journal.last_index,
        synced_index=journal.synced_index,
        entry_at=journal.entry_at,
    )


def _on_disk(disk: FakeFileSystem, folder: str) -> Iterator[tuple[Batch, bytes]]:
    """Yields the batches of a log's files. :raises CorruptRecordError: a batch is incomplete, or its CRC is wrong."""
    paths = sorted(path for path in disk.files if path.startswith(f"{folder}/") and path.endswith(".log"))
    for path in paths:
        data = disk.as_written(path)
        position = 0
        while position < len(data):
            header = check_stored_batch(data, position)
            batch_bytes = data[position : position + header.size_bytes]
            yield Batch.of(header, batch_bytes), batch_bytes
            position += header.size_bytes


def batches_on_disk(disk: FakeFileSystem, folder: str, end_offset: int, report: Report | None) -> list[Batch]:
    """All batches below `end_offset`. A damaged batch is reported as a breach of rule 18, unless `report` is None."""
    found: list[Batch] = []
    try:
        for batch, _ in _on_disk(disk, folder):
            if batch.next_offset <= end_offset:
                found.append(batch)
    except CorruptRecordError as error:
        if report is not None:
            end = found[-1].next_offset if found else 0
            report(18, f"the log in {folder} was opened with a damaged batch behind offset {end}: {error}")
    return found


def records_on_disk(node: BrokerNode, log: PartitionLog) -> list[FatedRecord]:
    """Every record in a log's files, without control records, and what became of its transaction.

    :raises CorruptRecordError: as `batches_on_disk`.
    """
    found = read_fates((parse_header(data), data) for _, data in _on_disk(node.disk, log.directory))
    return [record for record in found if log.log_start_offset <= record.offset < log.log_end_offset]


def offsets_by_key(node: BrokerNode, log: PartitionLog) -> dict[bytes | None, list[int]]:
    """The offsets of each key's records that count. :raises CorruptRecordError: as `batches_on_disk`."""
    found: dict[bytes | None, list[int]] = {}
    for record in records_on_disk(node, log):
        if record.fate is Fate.COMMITTED:
            found.setdefault(record.key, []).append(record.offset)
    return found


def read_log(node: BrokerNode, partition: Partition) -> LogContents:
    """Every record on a broker's disk. :raises CorruptRecordError: as `batches_on_disk`."""
    log, found = partition.log, records_on_disk(node, partition.log)
    records = {record.offset: Record(record.key, record.value) for record in found}
    aborted = frozenset(record.offset for record in found if record.fate is Fate.ABORTED)
    return LogContents(node.broker_id, log.log_start_offset, log.log_end_offset, records, aborted)


def key_of(partition: Partition) -> tuple[int, TopicIdPartition]:
    """Broker and partition."""
    return partition.host.broker_id, partition.topic_id_partition
