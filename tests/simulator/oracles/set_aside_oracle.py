"""Rule 36: a follower truncates records below its high watermark only if a copy would survive a power failure."""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from klamm.broker.replication.partition import Partition
from klamm.broker.replication.rules.follower import StartOverAt, TruncateTo
from klamm.proto.replication_pb2 import ReplicaPartitionData
from simulator.oracles.hooks import Hooks

if TYPE_CHECKING:
    from simulator.oracles import Oracles


class SetAsideOracle:
    """Compares the bytes of the segments before and after each answer of a leader that says that the logs diverge."""

    def __init__(self, oracles: Oracles, hooks: Hooks) -> None:
        self._oracles = oracles
        hooks.around(Partition, "apply_leader_response", self._apply)

    def _apply(self, apply: Callable[..., Any], partition: Partition, data: ReplicaPartitionData, *more: Any) -> Any:
        log = partition.log
        # Compaction on the leader may have removed the same records, and then they are not missed.
        if not data.HasField("diverging_epoch") or log.config.compacted or log.state.has_gaps:
            return apply(partition, data, *more)
        world = self._oracles.world
        node = world.brokers[partition.host.broker_id]
        start, high_watermark = log.log_start_offset, partition.high_watermark
        files = (node.disk.files.get(segment.path) for segment in log.segments)
        before = b"".join(file.data for file in files if file is not None)
        action = apply(partition, data, *more)
        new_end = max(start, action.offset) if isinstance(action, TruncateTo) else start
        if (
            isinstance(action, (TruncateTo, StartOverAt))
            and new_end < high_watermark
            and not world.damage.has_hit(node)
        ):
            tail = before[log.size_bytes :][-64:]
            copies = (
                file.durable for path, file in node.disk.files.items() if f"/{partition}." in path and "-stray/" in path
            )
            if not any(tail in copy for copy in copies):
                self._oracles.findings.report(
                    36,
                    f"{node.name} has truncated {partition} at {new_end}, below {high_watermark}, without a copy",
                )
        return action
