"""The plain values that the client takes and returns, with kafka-python's names and fields. Pure."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from types import MappingProxyType
from typing import Any, Final, NamedTuple, override
from uuid import UUID

from ..proto.errors import KafkaError
from ..proto.identifiers import TopicPartition
from ..proto.restores import Restore
from ..proto.severity import Severity
from .consumer_record import ConsumerRecord as ConsumerRecord

type Headers = Sequence[tuple[str, bytes | None]]
type Partition = TopicPartition | tuple[str, int]
"""How users can name a partition."""
EARLIEST: Final = -2
LATEST: Final = -1
"""The two timestamps that ask for the first offset of a partition, and for its end."""
SCHEMAS_TOPIC: Final = "_schemas"
"""The topic in which a schema registry stores its state, unless it was given another one."""


class LostJob(NamedTuple):
    """A job that may be delivered again although a share consumer has begun or finished it, and the reason."""

    topic: str
    partition: int
    offset: int
    error: KafkaError


class RecordMetadata(NamedTuple):
    """Where a record was written. `offset` is -1 if it is unknown: with acks=0, if the broker no longer remembers it,
    or if the response was lost and only the acknowledgement of a later batch shows that the record was written.
    """

    topic: str
    partition: int
    topic_partition: TopicPartition
    offset: int
    timestamp: int
    checksum: None
    serialized_key_size: int
    serialized_value_size: int
    serialized_header_size: int
    """The bytes of all names and values of its headers, or -1 if it has none."""
    timestamp_type: int = 0
    """0 if the producer has set the timestamp, and 1 if the broker has."""


class OffsetAndTimestamp(NamedTuple):
    """The first offset at or after a given time, and the timestamp of its record."""

    offset: int
    timestamp: int
    leader_epoch: int | None


class OffsetAndMetadata(NamedTuple):
    """A committed offset, or one to commit: the offset of the next record to read.

    `leader_epoch` is the epoch of the record before it. With it, a consumer notices if the log was truncated (KIP-320).
    """

    offset: int
    """The offset of the next record to read."""
    metadata: str = ""
    """Any text that you want to store with the offset."""
    leader_epoch: int | None = None
    """The `leader_epoch` of the last record that was read, or None if it is unknown."""


type GivenOffsets = Mapping[TopicPartition, OffsetAndMetadata | int]
"""Offsets that users commit. A plain number is an offset without metadata."""


class ConsumerGroupMetadata(NamedTuple):
    """A consumer's membership in its group. `generation_id` is None if it is not a member, or if it uses assign()."""

    group_id: str | None
    generation_id: int | None = None
    member_id: str = ""
    group_instance_id: str | None = None


class ConsumerRebalanceListener:
    """Base class for objects that are told when a consumer gets partitions from its group or loses them.

    The methods are called inside `poll`, `close` and `unsubscribe`, in the thread that calls these, while heartbeats
    continue. Exceptions that they raise come out of that call after the step is complete. With an AsyncConsumer they
    can be coroutine functions; a plain function would block the event loop, including the heartbeats.

    Example:

        from klamm.client import Consumer, ConsumerRebalanceListener

        class Committer(ConsumerRebalanceListener):
            def on_partitions_revoked(self, revoked):
                print("giving up", revoked)
                consumer.commit()

        with Consumer(group_id="shipping") as consumer:
            consumer.subscribe(["orders"], listener=Committer())
            print(next(consumer).value)
    """

    def on_partitions_revoked(self, revoked: set[TopicPartition]) -> Any:
        """Runs before partitions move to other members.

        You can still commit offsets for them here. With an eager assignor, these are all partitions at every rebalance.

        :param revoked: the partitions that this consumer is about to give up
        """

    def on_partitions_assigned(self, assigned: set[TopicPartition]) -> Any:
        """Runs after each rebalance. Call `seek` here to choose where to start.

        :param assigned: the partitions that the rebalance has added to this consumer, which can be none
        """

    def on_partitions_lost(self, lost: set[TopicPartition]) -> Any:
        """Runs if other members already own the partitions, so that nothing can be committed.

        By default it calls `on_partitions_revoked`.

        :param lost: the partitions that this consumer no longer owns
        """
        return self.on_partitions_revoked(lost)


class ConfigResourceType(IntEnum):
    """The kind of a resource with configuration, with Kafka's numbers."""

    TOPIC = 2
    BROKER = 4
    BROKER_LOGGER = 8
    GROUP = 32


class UpgradeType(IntEnum):
    """What a change of `metadata.version` may do, with Kafka's numbers (KIP-778)."""

    UPGRADE = 1
    SAFE_DOWNGRADE = 2
    UNSAFE_DOWNGRADE = 3


@dataclass(frozen=True, slots=True, init=False)
class ConfigResource:
    """What has a configuration: a topic, a broker, a broker's loggers, or a group."""

    resource_type: ConfigResourceType
    name: str
    configs: Mapping[str, str | None] = field(default_factory=dict, hash=False, compare=False)

    def __init__(
        self, resource_type: ConfigResourceType | str, name: str, configs: Mapping[str, str | None] | None = None
    ) -> None:
        """Creates a resource for `Admin.describe_configs` or `Admin.alter_configs`.

        :param resource_type: a `ConfigResourceType`, or its name in upper or lower case, such as "topic"
        :param name: the name of the topic or group, or the broker's id as a string. "" stands for all brokers.
        :param configs: new values by the names of their settings, where None resets a setting to its default. When you
            describe the resource, only the names count: they select the settings to return, by default all.
        :raises ValueError: the type is unknown
        """
        if isinstance(resource_type, str):
            if resource_type.upper() not in ConfigResourceType.__members__:
                names = ", ".join(ConfigResourceType.__members__)
                raise ValueError(f"resource_type must be one of {names}, not {resource_type!r}")
            resource_type = ConfigResourceType[resource_type.upper()]
        object.__setattr__(self, "resource_type", resource_type)
        object.__setattr__(self, "name", name)
        object.__setattr__(self, "configs", {} if configs is None else configs)


class ConfigEntry(NamedTuple):
    """One configuration key, as a broker describes it."""

    name: str
    value: str
    source: str  # "TOPIC", "BROKER", "CLUSTER", "STATIC", "DEFAULT", "LOGGER", "GROUP"
    read_only: bool
    documentation: str
    type: str
    is_sensitive: bool = False  # then `value` is empty
    is_ignored: bool = False  # a setting of Kafka that Klamm accepts, but that has no effect
    overridden: tuple[tuple[str, str], ...] = ()  # source and value of those not in force, in order of precedence


@dataclass(frozen=True, slots=True)
class NewTopic:
    """A topic to create. For both counts, -1 means the cluster's default. `replica_assignments` replaces both."""

    name: str
    """The name of the topic."""
    num_partitions: int = -1
    """The number of partitions."""
    replication_factor: int = -1
    """The number of replicas of each partition."""
    replica_assignments: Mapping[int, Sequence[int]] = field(default_factory=dict)
    """For each partition's number, the ids of its brokers, with the preferred leader first."""
    topic_configs: Mapping[str, str] = field(default_factory=dict)
    """The settings of the topic, such as `{"retention.ms": "86400000"}`."""


class CreatedTopic(NamedTuple):
    """A created topic, with the defaults filled in. `topic_id` is None if the request was only validated."""

    name: str
    topic_id: UUID | None
    num_partitions: int
    replication_factor: int


@dataclass(frozen=True, slots=True)
class NewPartitions:
    """Partitions to add. `total_count` is the new total number of partitions."""

    total_count: int
    """The number of partitions afterwards, including those that exist."""
    new_assignments: Sequence[Sequence[int]] = ()
    """For each added partition, the ids of its brokers. By default, the cluster chooses them."""


class PartitionInfo(NamedTuple):
    """The metadata of a partition. `leader` is None if it has no leader."""

    topic: str
    partition: int
    leader: int | None
    leader_epoch: int
    replicas: tuple[int, ...]
    isr: tuple[int, ...]
    offline_replicas: tuple[int, ...]
    partition_epoch: int
    adding_replicas: tuple[int, ...]
    removing_replicas: tuple[int, ...]
    eligible_leader_replicas: tuple[int, ...]
    unclean_leader_epoch: int = -1  # of the newest unclean election; -1: there was none


class TopicInfo(NamedTuple):
    """The metadata of a topic."""

    name: str
    topic_id: UUID
    is_internal: bool
    partitions: tuple[PartitionInfo, ...]
    delays_for: UUID | None = None  # if it is an inbox or a ladder: the id of the topic whose delayed records it keeps
    is_copy: bool = False  # it has the setting `klamm.copy.of`, and is read-only until it is promoted
    restores: tuple[Restore, ...] = ()  # its restores and forced promotions, the oldest first

    @property
    def is_system(self) -> bool:
        """True for the topics that lists show only on request: the internal ones, and that of the schema registry."""
        return self.is_internal or self.name == SCHEMAS_TOPIC

    @property
    def main_topic(self) -> str:
        """For an inbox or a ladder, the name of the topic whose delayed records it keeps. Otherwise its own name."""
        return self.name if self.delays_for is None else self.name.rpartition(".")[0]


class BrokerAddress(NamedTuple):
    """The address of a broker's gRPC listener."""

    host: str
    port: int

    @override
    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class BrokerInfo(NamedTuple):
    """A broker. `host` and `port` are its gRPC address; `endpoints` has the addresses of all listeners by name.

    `disk_state` is "ok", "nearly full" (90 % are used) or "full": then clients cannot write to the partitions that the
    broker leads. Only `describe_cluster` knows about disks, and only while there is an active controller.

    `worker_of` names the broker that has started this one on its own machine, because of `num.workers`.
    """

    broker_id: int
    host: str
    port: int
    rack: str | None
    broker_epoch: int
    fenced: bool
    in_controlled_shutdown: bool
    endpoints: dict[str, str]
    disk_state: str | None = None
    disk_total_bytes: int | None = None
    disk_free_bytes: int | None = None
    in_maintenance: bool = False
    worker_of: int | None = None

    @property
    def node_id(self) -> int:
        """The `node.id` in its configuration file: its own id, unless it is a worker of another broker."""
        return self.broker_id if self.worker_of is None else self.worker_of


class LogDirInfo(NamedTuple):
    """A log directory of a broker, with the size of each log in bytes. Both sizes of the disk are None if unknown."""

    path: str
    total_bytes: int | None
    usable_bytes: int | None
    log_sizes: dict[TopicPartition, int]
    future_sizes: Mapping[TopicPartition, int] = MappingProxyType({})  # logs on their way here: what was copied so far
    failure: str | None = None  # why the broker does not use it; then it lists no logs
    disk_state: str | None = None  # as in `BrokerInfo`


class SetAsideInfo(NamedTuple):
    """Records that a broker has kept instead of deleting them. `end_offset` follows the last one; None if unknown."""

    id: str
    broker_id: int
    topic: str
    partition: int
    first_offset: int
    end_offset: int | None
    size_bytes: int
    time_ms: int
    reason: str  # "unclean election", "precaution", "conflict" or "stray"
    path: str  # of the folder with the segment files, on the broker's machine


DISK_STATES: Final = {1: "ok", 2: "nearly full", 3: "full"}
"""The values of `BrokerInfo.disk_state`, by their numbers in controller.proto."""


class QuorumNodeInfo(NamedTuple):
    """A controller of the metadata quorum, as the controller that was asked sees it. None means unknown."""

    controller_id: int
    host: str
    port: int
    reachable: bool
    log_end_index: int | None
    lag: int | None
    is_leader: bool
    directory_id: UUID | None = None  # None for the controllers that the quorum began with
    # In milliseconds since 1970, by the clock of the active controller. For that one itself, both are the present.
    last_heard_ms: int | None = None
    last_caught_up_ms: int | None = None  # it has all that the active controller had then
    uses_unix_socket: bool = False  # as in a local cluster; nothing listens at `host` and `port` then

    @property
    def address(self) -> str | None:
        """Where it listens, as "host:port", or None if it listens only on a Unix socket."""
        return None if self.uses_unix_socket else str(BrokerAddress(self.host, self.port))


class QuorumInfo(NamedTuple):
    """The metadata quorum, as one controller sees it."""

    controller_id: int
    active_controller_id: int | None
    controller_epoch: int
    commit_index: int
    metadata_end_offset: int
    cluster_id: str | None
    ready: bool
    voter: bool
    nodes: tuple[QuorumNodeInfo, ...]  # those that vote
    observers: tuple[
        QuorumNodeInfo, ...
    ] = ()  # those that only follow the metadata, according to the active controller

    def seconds_since_caught_up(self, node: QuorumNodeInfo) -> float | None:
        """Returns how long a controller has been behind or silent, as the active one sees it.

        :param node: one of `nodes` or `observers`
        :return: the time in seconds, or None if it is unknown
        """
        now_ms = next((peer.last_heard_ms for peer in self.nodes if peer.is_leader), None)
        if now_ms is None or node.last_caught_up_ms is None:
            return None
        return max(0, now_ms - node.last_caught_up_ms) / 1000


@dataclass(frozen=True, slots=True)
class Problem:
    """A node's report of damage, a partition that waits or a repair. See docs/internals/durability.md."""

    kind: str  # such as "damaged", "conflict" or "repaired"
    message: str  # what is wrong, and what to do
    topic: str | None = None  # None: it is about a node, or about a topic that the user may not describe
    partition: int | None = None
    broker_id: int | None = None  # whose replica or clock it is
    controller_id: int | None = None  # None: the broker has reported it
    first_offset: int | None = None
    end_offset: int | None = None  # the first offset after those concerned
    time_ms: int = 0  # since when, by the clock of the node
    severity: Severity = Severity.WARNING  # how soon a person must act
    page: str = ""  # the section of the documentation that says what to do
    group_id: str | None = None  # the group or queue that the message names
    is_of_cluster: bool = False  # any controller may report it, so it is not about the one that has


@dataclass(frozen=True, slots=True)
class ProblemList:
    """What the nodes have reported. The lists are bounded; what was left out is counted."""

    faults: tuple[Problem, ...] = ()  # the cluster is not healthy while there is one
    notices: tuple[Problem, ...] = ()  # lasting conditions that are not faults, such as records that were set aside
    events: tuple[Problem, ...] = ()  # the latest repairs and the like, oldest first
    faults_left_out: int = 0
    notices_left_out: int = 0
    unheard_brokers: tuple[int, ...] = ()  # they serve, but the active controller does not know their problems


@dataclass(frozen=True, slots=True)
class BucketInfo:
    """The object storage of a cluster. `size_bytes` counts the objects of all partitions.

    `restorable_age_ms` is the age of the newest state that can be restored from it. It is None unless the active
    broker with the lowest id was asked, and has backed up the cluster since it took that role.
    """

    url: str
    size_bytes: int
    restorable_age_ms: int | None


class PartitionTiers(NamedTuple):
    """Where the records of a tiered partition are. The two tiers may overlap."""

    start_offset: int  # the first offset that consumers can read
    local_start_offset: int  # the first offset on the leader's disk
    uploaded_end_offset: int  # the first offset that is in none of the partition's objects yet
    bucket_bytes: int


class HiddenTopics(NamedTuple):
    """How many topics the user may not describe, and how many of those lack a replica or a leader."""

    total: int = 0
    under_replicated: int = 0
    offline: int = 0
    under_min_isr: int = 0  # they refuse writes with acks=all


class ClusterInfo(NamedTuple):
    """The cluster, as one broker sees it. `quorum` is None if no active controller can be reached."""

    cluster_id: str
    controller_id: int | None
    brokers: tuple[BrokerInfo, ...]
    quorum: QuorumInfo | None
    metadata_end_offset: int
    metadata_version: int = 0  # the finalized level of metadata.version
    metadata_version_max: int = 0  # the newest level that this broker knows
    problems: ProblemList = ProblemList()  # empty for a user who may not describe the cluster
    is_test_cluster: bool = False  # its brokers were started with --testing
    bucket: BucketInfo | None = None  # None without one, and for a user who may not describe the cluster
    id_floor: int = 0  # after a restore or a forced promotion, new schema ids continue above this number
    may_describe_cluster: bool = True  # False if the user lacks Describe on the cluster
    hidden_topics: HiddenTopics = HiddenTopics()  # all 0 for a user who may not describe the cluster


class Reassignment(NamedTuple):
    """A reassignment in progress."""

    topic_partition: TopicPartition
    replicas: tuple[int, ...]
    adding_replicas: tuple[int, ...]
    removing_replicas: tuple[int, ...]


class TopicTraffic(NamedTuple):
    """What clients have written to a topic and read from it at one broker. Bytes are counted after compression."""

    records_in: int
    bytes_in: int
    bytes_out: int


class BrokerTraffic(NamedTuple):
    """The counters of one broker. They begin at 0 when the broker starts, and when a topic is created."""

    broker_epoch: int
    """Grows with each start of the broker. Compare two readings only if it is the same."""
    time_ms: int
    """The broker's monotonic clock. Only the difference between two readings has a meaning."""
    topics: Mapping[str, TopicTraffic]
    loop_lag_ms: float | None = None
    """The longest that the broker's event loop was late in the last six seconds. None if the broker does not say."""
    garbage_collection_ms: float | None = None
    """The longest garbage collection in the last six seconds. None if the broker does not say."""


class GroupListing(NamedTuple):
    """A group in a list of groups. `type` is "classic", "consumer" (KIP-848), "share" or "streams"."""

    group_id: str
    protocol_type: str
    state: str
    type: str


class MemberDescription(NamedTuple):
    """A member of a group. `topics` and `assignment` are empty unless it is a consumer group or a share group."""

    member_id: str
    group_instance_id: str | None
    client_id: str
    host: str
    topics: tuple[str, ...]
    assignment: tuple[TopicPartition, ...]
    protocol: str = ""  # "classic" or "consumer" (KIP-848); a consumer group can have members of both


class GroupDescription(NamedTuple):
    """One group in full; `protocol` is the assignor that is in use."""

    group_id: str
    state: str
    type: str
    protocol_type: str
    protocol: str
    coordinator: str  # host:port
    members: tuple[MemberDescription, ...]


class TransactionListing(NamedTuple):
    """A transactional id in a list. `state` has Kafka's words: "Ongoing", "CompleteCommit" ..."""

    transactional_id: str
    producer_id: int
    state: str


class TransactionDescription(NamedTuple):
    """One transactional id in full. `start_time_ms` is None if no transaction is open."""

    transactional_id: str
    state: str
    producer_id: int
    producer_epoch: int
    transaction_timeout_ms: int
    transaction_start_time_ms: int | None
    topic_partitions: tuple[TopicPartition, ...]
    client_id: str  # of the producer that used the id last; "" if it is not known
    client_host: str
    coordinator: str  # host:port


class ProducerState(NamedTuple):
    """What the leader of a partition knows about one producer. `current_transaction_start_offset` is None if it has no
    open transaction there.
    """

    producer_id: int
    producer_epoch: int
    last_sequence: int
    last_timestamp: int
    coordinator_epoch: int
    current_transaction_start_offset: int | None


class AbortTransactionSpec(NamedTuple):
    """An open transaction in one partition, to be aborted by an operator."""

    topic_partition: TopicPartition
    """The partition in which the transaction is open."""
    producer_id: int
    """The id of its producer. `Admin.describe_producers` returns it, and both epochs."""
    producer_epoch: int
    """The epoch of that producer."""
    coordinator_epoch: int = -1
    """The epoch of the producer's coordinator, or -1 if the partition has seen none."""


class OpenTransaction(NamedTuple):
    """A transaction that is open in a partition. Consumers with read_committed wait for its end before they read on."""

    topic_partition: TopicPartition
    start_offset: int
    last_stable_offset: int  # how far these consumers can read
    high_watermark: int
    producer: ProducerState
    transaction: TransactionDescription | None  # None: it hangs, or is hidden
    is_hidden: bool = False  # it may have a transactional id, but this client may not describe all of them
    is_copied: bool = False  # the topic is a copy, so the marker may still come from its source

    @property
    def since_ms(self) -> int:
        """When it began, or if that is not known, the time of its last record."""
        started_ms = None if self.transaction is None else self.transaction.transaction_start_time_ms
        return self.producer.last_timestamp if started_ms is None else started_ms

    @property
    def is_hanging(self) -> bool:
        """True if no coordinator knows it, so that it stays open until an operator aborts it."""
        return self.transaction is None and not self.is_hidden

    @property
    def abort_spec(self) -> AbortTransactionSpec:
        """For `Admin.abort_transaction`."""
        producer = self.producer
        return AbortTransactionSpec(
            self.topic_partition, producer.producer_id, producer.producer_epoch, producer.coordinator_epoch
        )
