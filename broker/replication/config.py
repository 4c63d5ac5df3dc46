"""The settings of replication on one broker."""

from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field

from ...proto.identifiers import TopicIdPartition
from .streams.leader_session import HIGH_WATERMARK_DELAY_MS


@dataclass(frozen=True, slots=True)
class ReplicaConfig:
    """The defaults suit a broker without a file."""

    replica_lag_time_max_ms: int = 10_000
    drops_unreachable_followers: bool = True  # False: a follower behind a broken link also gets all of the lag time
    topic_defaults: Mapping[str, str] = field(default_factory=dict)  # from the broker's file, with its names for them
    tick_ms: int = 500
    retention_check_interval_ms: int = 300_000
    validates_records: bool = True
    timeout_factor: float = 1.0  # see NodeNetwork
    high_watermark_delay_ms: int = HIGH_WATERMARK_DELAY_MS  # until followers hear of it without new records
    log_dir_lost: bool = False  # the operator says that missing log directories are gone for good
    # The replicas that this broker had before its start, if that is known. Others are in no failed directory.
    former_replicas: AbstractSet[TopicIdPartition] | None = None
