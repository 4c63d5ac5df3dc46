"""Restores every restore point in the bucket, and checks that the cluster could have had that state (rule B14).

It also watches under which prefixes each cluster puts and deletes (rule B13).
"""

import struct
from collections import defaultdict
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from harness.fake_file_system import FakeFileSystem
from klamm.broker.bucket.object_list import ObjectList
from klamm.broker.bucket.round_objects import RestorePointName, decode, restore_point_names
from klamm.broker.bucket.store import DamagedObjectError
from klamm.broker.log.folder.manager import LogManager
from klamm.broker.log.partition_log import PartitionLog
from klamm.controller.recovery.plan import RecoveryError
from klamm.deploy.node.restoring import Machine
from klamm.node.process.system_clock import SystemClock
from klamm.proto.bucket_pb2 import RemoteLogRecord
from klamm.proto.identifiers import Offset, TopicId, TopicPartition
from klamm.proto.records.batch import batches
from klamm.proto.records.codec import read_batch
from klamm.proto.records.transaction_marker import read_marker
from klamm.proto.rounds_pb2 import Round
from simulator.machine.bucket import SimulatedBucket
from simulator.machine.process import current_process
from simulator.oracles.breach import Breach, Findings

if TYPE_CHECKING:
    from simulator.worlds.cluster import ClusterWorld

PLAIN: Final = TopicPartition("plain", 0)
WRITTEN: Final = (PLAIN, TopicPartition("plain", 1), TopicPartition("tiered", 0))
"""Each transaction writes its name to these, and to the topic `latest` under its producer's key. It also commits the
offset after its record in `PLAIN`, for the group with its producer's name."""
LATEST: Final = TopicPartition("latest", 0)

Record = tuple[bytes | None, bytes | None]


@dataclass
class State:
    """What consumers with read_committed get from a restored cluster."""

    records: defaultdict[TopicPartition, dict[int, Record]] = field(default_factory=lambda: defaultdict(dict))
    ends: dict[TopicPartition, int] = field(default_factory=dict)
    restore_point_ends: dict[TopicPartition, int] = field(default_factory=dict)  # without what the restore has appended
    noted_ends: dict[TopicPartition, int] = field(default_factory=dict)
    leader_epoch: int = 0  # of `PLAIN`
    held_since_ms: dict[TopicPartition, int] = field(default_factory=dict)

    def values(self, partition: TopicPartition) -> list[bytes]:
        return [value or b"" for _, value in self.records[partition].values()]

    def committed_offsets(self, *, as_in_restore_point: bool = False) -> dict[bytes, int]:
        """By group. Each commits for `PLAIN` alone. `as_in_restore_point`: before the restore has lowered them."""
        offsets = {}
        for name in [each for each in self.records if each.topic == "__consumer_offsets"]:
            for position, (key, value) in self.records[name].items():
                if key and value and key[:2] in (b"\0\0", b"\0\1"):
                    (offset,) = struct.unpack_from(">q", value, 2)
                    if not as_in_restore_point or position < self.restore_point_ends[name]:
                        offsets[key[4 : 4 + key[3]]] = offset
        return offsets


class RestoreOracle:
    """The workload notes what was acknowledged, and when."""

    def __init__(self, world: ClusterWorld) -> None:
        self._world, self._bucket = world, world.bucket
        self.findings = Findings()
        self.placed: dict[tuple[TopicPartition, int], bytes] = {}  # by partition and offset
        self.committed_ms: dict[bytes, int] = {}  # transactions, by their names
        self.delayed_ms: dict[bytes, int] = {}
        self.aborted: set[bytes] = set()
        self.prefixes: dict[str, tuple[str, ...]] = {}  # by host: its own, and those that it has taken over
        self.complete: list[RestorePointName] = []  # those that were intact, and the newest, when they arrived
        self.held_back_count = 0  # of restores
        self._seen: set[RestorePointName] = set()
        self._bucket.on_call = self._called

    def _called(self, kind: str, key: str) -> None:
        process = current_process.get()
        allowed = None if process is None else self.prefixes.get(process.host)
        if allowed and kind in ("put", "delete") and not key.startswith(allowed if kind == "delete" else allowed[0]):
            self.findings.report("B13", f"{process} has called {kind} for {key}, which is another cluster's")

    async def check_new_restore_points(self, cluster_id: str) -> None:
        """With each new restore point it also restores the oldest that is left, which the sweep must have spared."""
        objects = dict(self._bucket.objects)
        names = [each for each in restore_point_names(objects) if each.cluster_id == cluster_id]
        is_new = bool(names) and names[-1].number > max((each.number for each in self._seen), default=-1)
        self._seen.update(names)
        if is_new:
            try:
                decode(Round, names[-1].key, objects[names[-1].key])
            except DamagedObjectError:  # its broker has noticed that, too
                return
            self.complete.append(names[-1])
            for name in dict.fromkeys((names[-1], next(each for each in self.complete if each in names))):
                self.check(await self.state_of(name, objects), name)

    async def state_of(self, name: RestorePointName, objects: dict[str, bytes]) -> State:
        """Restores this restore point on one broker, from a copy of the bucket."""
        bucket, disk, state, reasons = SimulatedBucket(), FakeFileSystem(), State(), list[Exception]()
        others = {each.key for each in restore_point_names(objects) if each != name}
        bucket.objects, bucket.delay_s = {key: data for key, data in objects.items() if key not in others}, 0
        config = self._world.broker_config(1)
        try:
            machine = Machine(bucket, [(config, disk)], [])
            plan, image, _ = await machine.restore(name.cluster_id, on_skipped=lambda _, error: reasons.append(error))
        except RecoveryError:
            raise Breach("B14", f"{name.key} cannot be restored: {reasons}") from None
        for entry in plan.round.partitions:
            partition = TopicPartition(image.topic_names[TopicId(bytes=entry.topic_id)], entry.partition)
            state.restore_point_ends[partition] = entry.end_offset
            if restores := image.restores(partition.topic):
                state.noted_ends[partition] = restores[-1].end_of(entry.partition)
            if entry.held_since_ms:
                state.held_since_ms[partition] = entry.held_since_ms
        state.leader_epoch = image.topics[PLAIN.topic].partitions[PLAIN.partition].leader_epoch
        self.held_back_count += bool(state.held_since_ms)
        disk.power_failure(self._world.disk_random)
        manager = LogManager.open(config.log_dirs[0], node_id=config.node_id, clock=SystemClock(), file_system=disk)
        for key, log in manager.logs.items():
            state.records[log.topic_partition] = await _committed(log, bucket, image.remote_log(key))
            state.ends[log.topic_partition] = log.log_end_offset
        await manager.shutdown(clean=False)
        return state

    def check(self, state: State, name: RestorePointName) -> None:
        def require(condition: object, text: str) -> None:
            if not condition:
                raise Breach("B14", f"after a restore of {name.key}, {text}")

        for (partition, offset), value in self.placed.items():
            found = state.records[partition].get(offset, (None, value))[1]
            require(found == value, f"offset {offset} of {partition} has {found!r}, and not {value!r}")
        found_in = [sorted(each for each in state.values(partition) if b"-" in each) for partition in WRITTEN]
        committed, offsets = set(found_in[0]), state.committed_offsets(as_in_restore_point=True)
        torn = {each for one in found_in for each in one if any(other.count(each) != 1 for other in found_in)}
        require(not torn, f"the transactions {sorted(torn)} are torn")
        require(not committed & self.aborted, f"the aborted transactions {committed & self.aborted} are visible")
        taken_ms = max(state.held_since_ms.get(partition, name.time_ms) for partition in WRITTEN)
        lost = [each for each, ms in self.committed_ms.items() if ms < taken_ms and each not in committed]
        require(not lost, f"the transactions {lost} are lost, which were committed before it")
        last = {
            value.split(b"-")[0]: (at, value) for at, (_, value) in state.records[PLAIN].items() if value in committed
        }  # type: ignore[union-attr]
        latest = dict(state.records[LATEST].values())
        require(latest == {key: value for key, (_, value) in last.items()}, f"the compacted topic has {latest}: {last}")
        plain = offsets.pop(b"reader", 0)
        require(offsets == {key: at + 1 for key, (at, _) in last.items()}, f"the offsets {offsets} do not fit {last}")
        is_held_back = PLAIN in state.held_since_ms
        require(
            not plain or plain - 1 in state.records[PLAIN] or is_held_back,
            f"the committed offset {plain} is past the end",
        )
        delayed = {
            value for each in tuple(state.records) if each.topic.startswith("jobs") for value in state.values(each)
        }
        taken_ms = state.held_since_ms.get(TopicPartition("jobs", 0), name.time_ms)
        lost = [each for each, ms in self.delayed_ms.items() if ms < taken_ms and each not in delayed]
        require(not lost, f"the delayed records {lost} are lost")
        self.check_ends(state, name)

    def check_ends(self, state: State, name: RestorePointName) -> None:
        """The noted ends lie between the last record and the first new one, and no group is beyond them (rule 51)."""
        for partition in (*WRITTEN, LATEST):
            noted_end = state.noted_ends.get(partition, -1)
            if not max(state.records[partition], default=-1) < noted_end <= state.ends[partition]:
                raise Breach(51, f"a restore of {name.key} has noted the wrong end {noted_end} for {partition}")
        for group, offset in state.committed_offsets().items():
            if offset > state.noted_ends[PLAIN]:
                raise Breach(51, f"after a restore of {name.key}, {group!r} would skip the records below {offset}")


async def _committed(log: PartitionLog, bucket: SimulatedBucket, record: RemoteLogRecord) -> dict[int, Record]:
    """Goes by the markers, from the bucket's history on."""
    data, start = b"", record.start_offset if record.is_tiered else log.log_start_offset
    for block in (await ObjectList.load(bucket, record)).blocks_from(start):
        block.check(whole := await bucket.get(block.key, block.position, block.position + block.size_bytes))
        data += whole[: block.records_bytes]
    offset = log.log_start_offset
    while piece := log.read(offset, max_bytes=1 << 20, end_offset=log.log_end_offset):
        data, offset = data + piece, Offset(max(header.next_offset for _, header in batches(piece)))
    found, undecided = dict[int, Record](), defaultdict[int, dict[int, Record]](dict)
    for position, header in batches(data):
        batch = data[position : position + header.size_bytes]
        if header.is_control:
            marker, records = read_marker(batch, header), undecided.pop(header.producer_id, {})
            found |= records if marker is None or marker.commits else {}
        elif header.record_count:
            records = {each.offset: (each.key, each.value) for each in read_batch(batch) if each.offset >= start}
            (undecided[header.producer_id] if header.is_transactional else found).update(records)
    if undecided or log.last_stable_offset(log.log_end_offset) < log.log_end_offset:
        raise Breach("B14", f"a restore has left transactions open in {log.topic_partition}: {dict(undecided)}")
    return dict(sorted(found.items()))
