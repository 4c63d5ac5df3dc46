"""The client: produces and consumes records and administers the cluster, over gRPC."""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

from ..proto.errors import (
    CommitFailedError,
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
    SaslAuthenticationFailedError,
    TopicAlreadyExistsError,
    TopicAuthorizationFailedError,
    TransactionAbortableError,
    TransactionAbortedError,
    TransactionalIdAuthorizationFailedError,
    UnknownTopicOrPartitionError,
    WakeupError,
)
from ..proto.identifiers import TopicPartition
from .structs import (
    ClusterInfo,
    ConfigResource,
    ConfigResourceType,
    ConsumerGroupMetadata,
    ConsumerRebalanceListener,
    ConsumerRecord,
    GroupDescription,
    GroupListing,
    MemberDescription,
    NewPartitions,
    NewTopic,
    OffsetAndMetadata,
    OffsetAndTimestamp,
    RecordMetadata,
)

if TYPE_CHECKING:
    from .admin import Admin, AsyncAdmin
    from .arguments import CommonArguments, ConsumerArguments, ProducerArguments
    from .async_consumer import AsyncConsumer
    from .consumer import Consumer
    from .produce.delivery_future import DeliveryFuture
    from .producer import AsyncProducer, Producer
    from .strategies.assignors import Assignor, RangePartitionAssignor, RoundRobinPartitionAssignor
    from .strategies.sticky_assignor import CooperativeStickyAssignor, StickyPartitionAssignor

    KafkaAdminClient = Admin
    KafkaConsumer = Consumer
    KafkaProducer = Producer

# These modules import grpc, which takes a tenth of a second or more, so they are imported on first use.
_LAZY = {
    "Admin": ("admin", "Admin"),
    "Assignor": ("strategies.assignors", "Assignor"),
    "AsyncAdmin": ("admin", "AsyncAdmin"),
    "AsyncConsumer": ("async_consumer", "AsyncConsumer"),
    "AsyncProducer": ("producer", "AsyncProducer"),
    "CommonArguments": ("arguments", "CommonArguments"),
    "Consumer": ("consumer", "Consumer"),
    "ConsumerArguments": ("arguments", "ConsumerArguments"),
    "CooperativeStickyAssignor": ("strategies.sticky_assignor", "CooperativeStickyAssignor"),
    "DeliveryFuture": ("produce.delivery_future", "DeliveryFuture"),
    "KafkaAdminClient": ("admin", "Admin"),
    "KafkaConsumer": ("consumer", "Consumer"),
    "KafkaProducer": ("producer", "Producer"),
    "Producer": ("producer", "Producer"),
    "ProducerArguments": ("arguments", "ProducerArguments"),
    "RangePartitionAssignor": ("strategies.assignors", "RangePartitionAssignor"),
    "RoundRobinPartitionAssignor": ("strategies.assignors", "RoundRobinPartitionAssignor"),
    "StickyPartitionAssignor": ("strategies.sticky_assignor", "StickyPartitionAssignor"),
}

__all__ = [
    "Admin",
    "Assignor",
    "AsyncAdmin",
    "AsyncConsumer",
    "AsyncProducer",
    "ClusterInfo",
    "CommitFailedError",
    "CommonArguments",
    "ConfigResource",
    "ConfigResourceType",
    "Consumer",
    "ConsumerArguments",
    "ConsumerGroupMetadata",
    "ConsumerRebalanceListener",
    "ConsumerRecord",
    "CooperativeStickyAssignor",
    "CorruptRecordError",
    "DeliveryFuture",
    "FencedInstanceIdError",
    "GroupAuthorizationFailedError",
    "GroupDescription",
    "GroupIdNotFoundError",
    "GroupListing",
    "IllegalStateError",
    "KafkaAdminClient",
    "KafkaConfigurationError",
    "KafkaConsumer",
    "KafkaError",
    "KafkaProducer",
    "KafkaTimeoutError",
    "MemberDescription",
    "MessageSizeTooLargeError",
    "NewPartitions",
    "NewTopic",
    "NoOffsetForPartitionError",
    "NonEmptyGroupError",
    "OffsetAndMetadata",
    "OffsetAndTimestamp",
    "OffsetOutOfRangeError",
    "Producer",
    "ProducerArguments",
    "ProducerFencedError",
    "RangePartitionAssignor",
    "RecordMetadata",
    "RoundRobinPartitionAssignor",
    "SaslAuthenticationFailedError",
    "StickyPartitionAssignor",
    "TopicAlreadyExistsError",
    "TopicAuthorizationFailedError",
    "TopicPartition",
    "TransactionAbortableError",
    "TransactionAbortedError",
    "TransactionalIdAuthorizationFailedError",
    "UnknownTopicOrPartitionError",
    "WakeupError",
]


def __getattr__(name: str) -> Any:
    try:
        module, attribute = _LAZY[name]
    except KeyError:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}") from None
    found = getattr(import_module(f".{module}", __name__), attribute)
    globals()[name] = found
    return found


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
