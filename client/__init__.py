"""The SDK, with which programs produce and consume records and administer a cluster over gRPC."""

from importlib import import_module
from typing import TYPE_CHECKING, Any

from ..proto.errors import (
    BadRecordError,
    CommitFailedError,
    ConsumerStoppedError,
    CorruptRecordError,
    FencedInstanceIdError,
    GroupAuthorizationFailedError,
    GroupIdNotFoundError,
    IllegalStateError,
    KafkaConfigurationError,
    KafkaError,
    KafkaTimeoutError,
    MessageSizeTooLargeError,
    NonEmptyGroupError,
    NoOffsetForPartitionError,
    OffsetOutOfRangeError,
    ProducerFencedError,
    RetriableError,
    SaslAuthenticationFailedError,
    SchemaRegistryError,
    SchemaRegistryUnavailableError,
    TopicAlreadyExistsError,
    TopicAuthorizationFailedError,
    TransactionAbortableError,
    TransactionAbortedError,
    TransactionalIdAuthorizationFailedError,
    UnknownTopicOrPartitionError,
    WakeupError,
)
from ..proto.identifiers import TopicPartition
from ..proto.restores import Restore
from . import errors as errors
from .errors import IllegalOperation
from .structs import (
    AbortTransactionSpec,
    BrokerAddress,
    BrokerInfo,
    BrokerTraffic,
    BucketInfo,
    ClusterInfo,
    ConfigEntry,
    ConfigResource,
    ConfigResourceType,
    ConsumerGroupMetadata,
    ConsumerRebalanceListener,
    ConsumerRecord,
    CreatedTopic,
    GroupDescription,
    GroupListing,
    HiddenTopics,
    LogDirInfo,
    LostJob,
    MemberDescription,
    NewPartitions,
    NewTopic,
    OffsetAndMetadata,
    OffsetAndTimestamp,
    OpenTransaction,
    PartitionInfo,
    PartitionTiers,
    Problem,
    ProblemList,
    ProducerState,
    QuorumInfo,
    QuorumNodeInfo,
    Reassignment,
    RecordMetadata,
    SetAsideInfo,
    TopicInfo,
    TopicTraffic,
    TransactionDescription,
    TransactionListing,
    UpgradeType,
)

if TYPE_CHECKING:
    from ..proto.access_control import (
        AccessControlEntry,
        AccessControlFilter,
        Operation,
        PatternType,
        Permission,
        ResourceType,
    )
    from .admin import Admin, AsyncAdmin, ClientWarningInfo, ClientWarningList, ConnectionInfo, ConnectionList
    from .admin.security import ClientQuota, StoredCredential, UserScramCredential
    from .admin.set_aside import SetAsideChunk
    from .admin.share_structs import ShareOffsets, ShareRange, ShareRecordState, ShareSnapshot
    from .arguments import CommonArguments, ConsumerArguments, ProducerArguments, ShareConsumerArguments
    from .async_consumer import AsyncConsumer
    from .consumer import Consumer
    from .produce.delivery_future import AsyncDeliveryFuture, DeliveryFuture
    from .producer import AsyncProducer, Producer
    from .range_reader import async_read, read
    from .share.job import Job, Receipt
    from .share_consumer import AsyncShareConsumer, ShareConsumer
    from .strategies.assignors import AssignableMember, Assignor, RangePartitionAssignor, RoundRobinPartitionAssignor
    from .strategies.sticky_assignor import CooperativeStickyAssignor, StickyPartitionAssignor
    from .table_view import AsyncTableView, TableView
    from .transactions import TransactionBlock

    AIOKafkaAdminClient = AsyncAdmin
    AIOKafkaConsumer = AsyncConsumer
    AIOKafkaProducer = AsyncProducer
    KafkaAdminClient = Admin
    KafkaConsumer = Consumer
    KafkaProducer = Producer

# These modules import grpc or protobuf, which take a tenth of a second or more, so they are imported on first use.
_LAZY = {
    "..proto.access_control": "AccessControlEntry AccessControlFilter Operation PatternType Permission ResourceType",
    ".admin": "Admin AsyncAdmin ClientWarningInfo ClientWarningList ConnectionInfo ConnectionList",
    ".admin.security": "ClientQuota StoredCredential UserScramCredential",
    ".admin.set_aside": "SetAsideChunk",
    ".admin.share_structs": "ShareOffsets ShareRange ShareRecordState ShareSnapshot",
    ".arguments": "CommonArguments ConsumerArguments ProducerArguments ShareConsumerArguments",
    ".async_consumer": "AsyncConsumer",
    ".consumer": "Consumer",
    ".produce.delivery_future": "AsyncDeliveryFuture DeliveryFuture",
    ".producer": "AsyncProducer Producer",
    ".range_reader": "async_read read",
    ".share.job": "Job Receipt",
    ".share_consumer": "AsyncShareConsumer ShareConsumer",
    ".strategies.assignors": "AssignableMember Assignor RangePartitionAssignor RoundRobinPartitionAssignor",
    ".strategies.sticky_assignor": "CooperativeStickyAssignor StickyPartitionAssignor",
    ".table_view": "AsyncTableView TableView",
    ".transactions": "TransactionBlock",
}
_OTHER_NAMES = {
    "AIOKafkaAdminClient": "AsyncAdmin",
    "AIOKafkaConsumer": "AsyncConsumer",
    "AIOKafkaProducer": "AsyncProducer",
    "KafkaAdminClient": "Admin",
    "KafkaConsumer": "Consumer",
    "KafkaProducer": "Producer",
}

__all__ = [
    "AIOKafkaAdminClient",
    "AIOKafkaConsumer",
    "AIOKafkaProducer",
    "AbortTransactionSpec",
    "AccessControlEntry",
    "AccessControlFilter",
    "Admin",
    "AssignableMember",
    "Assignor",
    "AsyncAdmin",
    "AsyncConsumer",
    "AsyncDeliveryFuture",
    "AsyncProducer",
    "AsyncShareConsumer",
    "AsyncTableView",
    "BadRecordError",
    "BrokerAddress",
    "BrokerInfo",
    "BrokerTraffic",
    "BucketInfo",
    "ClientQuota",
    "ClientWarningInfo",
    "ClientWarningList",
    "ClusterInfo",
    "CommitFailedError",
    "CommonArguments",
    "ConfigEntry",
    "ConfigResource",
    "ConfigResourceType",
    "ConnectionInfo",
    "ConnectionList",
    "Consumer",
    "ConsumerArguments",
    "ConsumerGroupMetadata",
    "ConsumerRebalanceListener",
    "ConsumerRecord",
    "ConsumerStoppedError",
    "CooperativeStickyAssignor",
    "CorruptRecordError",
    "CreatedTopic",
    "DeliveryFuture",
    "FencedInstanceIdError",
    "GroupAuthorizationFailedError",
    "GroupDescription",
    "GroupIdNotFoundError",
    "GroupListing",
    "HiddenTopics",
    "IllegalOperation",
    "IllegalStateError",
    "Job",
    "KafkaAdminClient",
    "KafkaConfigurationError",
    "KafkaConsumer",
    "KafkaError",
    "KafkaProducer",
    "KafkaTimeoutError",
    "LogDirInfo",
    "LostJob",
    "MemberDescription",
    "MessageSizeTooLargeError",
    "NewPartitions",
    "NewTopic",
    "NoOffsetForPartitionError",
    "NonEmptyGroupError",
    "OffsetAndMetadata",
    "OffsetAndTimestamp",
    "OffsetOutOfRangeError",
    "OpenTransaction",
    "Operation",
    "PartitionInfo",
    "PartitionTiers",
    "PatternType",
    "Permission",
    "Problem",
    "ProblemList",
    "Producer",
    "ProducerArguments",
    "ProducerFencedError",
    "ProducerState",
    "QuorumInfo",
    "QuorumNodeInfo",
    "RangePartitionAssignor",
    "Reassignment",
    "Receipt",
    "RecordMetadata",
    "ResourceType",
    "Restore",
    "RetriableError",
    "RoundRobinPartitionAssignor",
    "SaslAuthenticationFailedError",
    "SchemaRegistryError",
    "SchemaRegistryUnavailableError",
    "SetAsideChunk",
    "SetAsideInfo",
    "ShareConsumer",
    "ShareConsumerArguments",
    "ShareOffsets",
    "ShareRange",
    "ShareRecordState",
    "ShareSnapshot",
    "StickyPartitionAssignor",
    "StoredCredential",
    "TableView",
    "TopicAlreadyExistsError",
    "TopicAuthorizationFailedError",
    "TopicInfo",
    "TopicPartition",
    "TopicTraffic",
    "TransactionAbortableError",
    "TransactionAbortedError",
    "TransactionBlock",
    "TransactionDescription",
    "TransactionListing",
    "TransactionalIdAuthorizationFailedError",
    "UnknownTopicOrPartitionError",
    "UpgradeType",
    "UserScramCredential",
    "WakeupError",
    "async_read",
    "read",
]


def __getattr__(name: str) -> Any:
    attribute = _OTHER_NAMES.get(name, name)
    for module, names in _LAZY.items():
        if attribute in names.split():
            exported = globals()[name] = getattr(import_module(module, __name__), attribute)
            return exported
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
