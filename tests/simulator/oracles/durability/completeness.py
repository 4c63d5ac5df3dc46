"""Rule 45, after the healing: every replica has an intact copy of each committed record, and serves it."""

from collections.abc import Container
from typing import TYPE_CHECKING

from klamm.broker.replication.partition import Partition
from klamm.broker.replication.partition_request import end_of
from klamm.cluster.image import PartitionImage
from klamm.proto.identifiers import TopicIdPartition
from klamm.proto.problems import is_fault
from klamm.proto.problems_pb2 import ProblemKind
from simulator.damage.copies import segments_of
from simulator.ledger import Place
from simulator.oracles.durability.auditor import read
from simulator.oracles.sight import problems_of, replicas
from simulator.worlds.cluster import BrokerNode

if TYPE_CHECKING:
    from simulator.oracles import Oracles


class Completeness:
    """Looks at the disks, and then reads the logs as a consumer does."""

    def __init__(self, oracles: Oracles) -> None:
        self._oracles, self._world, self._damage = oracles, oracles.world, oracles.world.damage

    def is_repaired(self, node: BrokerNode, name: str, state: PartitionImage) -> bool:
        """True if a replica's segments are intact up to its own end, and its broker has nothing left to do about it."""
        replica = _replica(node, state)
        if replica is None:
            return node.broker_id not in state.replicas
        is_busy = any(is_fault(each.kind) and f"{each.topic}-{each.partition}" == name for each in problems_of(node))
        known, files = self._damage.copies.of(state.topic_id_partition), node.disk.files
        # Nobody repairs what lies below the log start, but the other oracles read entire files.
        if is_busy or any(known.scan(node.disk.as_written(path)).garbage_before for path in segments_of(files, name)):
            return False
        return self._flaw(node, replica, state, replica.log.log_end_offset) is None

    def what_is_missing(self, lost: Container[TopicIdPartition]) -> str | None:
        """The first thing that is not intact, in one sentence. Nothing is expected of the partitions in `lost`."""
        image = self._oracles.metadata.image
        hosted = [
            (self._world.brokers[broker_id], state)
            for _, state in image.partitions()
            if state.topic_id_partition not in lost
            for broker_id in state.replicas
        ]
        for node, state in hosted:
            replica = _replica(node, state)
            if replica is not None and (flaw := self._flaw(node, replica, state, None)):
                return f"{replica} on {node.name} {flaw}"
        given_up = {
            (topic.name, state.partition) for topic, state in image.partitions() if state.topic_id_partition in lost
        }
        for each in self._world.nodes:
            for problem in problems_of(each):
                place = Place(problem.topic, problem.partition)
                if problem.kind == ProblemKind.RECORDS_LOST and place in self._world.ledger.chosen:
                    continue  # the operator has chosen the side that lacks them
                if is_fault(problem.kind) and place not in given_up:
                    kind = ProblemKind.Name(problem.kind)
                    return f"{each.name} reports {kind} of {problem.topic}-{problem.partition}: {problem.message}"
        for node, state in hosted:
            replica = _replica(node, state)
            if replica is not None and (failure := _read_all(node, replica)):
                return f"{replica} on {node.name} {failure}"
        return None

    def _flaw(self, node: BrokerNode, replica: Partition, state: PartitionImage, end_offset: int | None) -> str | None:
        known, files = self._damage.copies.of(state.topic_id_partition), node.disk.files
        paths = segments_of(files, str(replica))
        if replica.log.segments.active.path not in files:
            return "lacks its active segment"
        for segment in replica.log.segments:
            is_visible = replica.log.damage.end_of(segment) > replica.log.log_start_offset
            if is_visible and segment.path in files and len(files[segment.path].data) != segment.size:
                return f"has not noticed that {segment.path} was replaced"
        for path, next_path in zip(paths, (*paths[1:], None), strict=True):
            after = replica.log.log_end_offset + 1 if next_path is None else int(next_path[-24:-4])
            for before in known.scan(bytes(files[path].data)).garbage_before:
                if (after if before is None else before) > replica.log.log_start_offset:
                    return f"has damaged bytes in {path}"
        held = self._damage.held(node, str(replica), state)
        for record in known.committed:
            is_within = end_offset is None or record.offset < end_offset
            has_yielded = known.is_forked and record in known.yielded
            if is_within and record not in held and not has_yielded and known.is_needed(record, held):
                return f"lacks {record}"
        return None


def _replica(node: BrokerNode, state: PartitionImage) -> Partition | None:
    return next((each for each in replicas(node) if each.topic_id_partition == state.topic_id_partition), None)


def _read_all(node: BrokerNode, replica: Partition) -> str | None:
    offset: int = replica.log.log_start_offset
    while offset < replica.last_stable_offset:
        outcome = read(node, replica, offset)
        if outcome.error or not outcome.records:
            return f"does not serve offset {offset}: {outcome.error.name} {outcome.message}"
        offset = end_of(outcome.records)
    return None
