"""Distinct types for ids, offsets and epochs, so that one is not mistaken for another. Pure.

Only the wire uses -1 or "" for "none"; inside it is None, and the code that reads and writes messages translates.
"""

from functools import lru_cache
from typing import Final, NamedTuple, NewType, override
from uuid import UUID

NodeId = NewType("NodeId", int)
"""A controller's id: 0 and up, unique among controllers."""
BrokerId = NewType("BrokerId", int)
"""A broker's id: 0 and up, unique among brokers."""
Offset = NewType("Offset", int)
"""A position in a partition's log; an end offset is the next one to be written."""
LeaderEpoch = NewType("LeaderEpoch", int)
"""Grows with each new leader of a partition."""
PartitionEpoch = NewType("PartitionEpoch", int)
"""Grows with each change of a partition's metadata."""
BrokerEpoch = NewType("BrokerEpoch", int)
"""Grows with each start of a broker (KIP-903): the metadata offset of its registration."""
ControllerEpoch = NewType("ControllerEpoch", int)
"""Grows with each active controller: its Raft term."""
MetadataOffset = NewType("MetadataOffset", int)
"""A position in the metadata log."""
ProducerId = NewType("ProducerId", int)
ProducerEpoch = NewType("ProducerEpoch", int)
Sequence = NewType("Sequence", int)
"""Number of a record among those of one producer in one partition; wraps from 2**31 - 1 to 0."""
TopicId = UUID

NONE_ID: Final = -1
"""Stands for "no broker", "no epoch" and "no offset" on the wire."""

GRPC_LISTENER: Final = "GRPC"
GRPC_EXTERNAL_LISTENER: Final = "GRPC_EXTERNAL"
"""An optional second listener for Klamm's clients, for those that reach the brokers at other addresses."""
GRPC_LISTENERS: Final = (GRPC_LISTENER, GRPC_EXTERNAL_LISTENER)
KAFKA_LISTENER: Final = "KAFKA"
NODES_LISTENER: Final = "NODES"
"""Where a broker serves other brokers, if not at GRPC."""

WORKERS_MAX: Final = 100
"""The limit for one broker, itself included. The default ports of its listeners are this far apart."""
WORKER_ID_STEP: Final = 1_000
"""The workers of broker 2 are the brokers 1002, 2002 and so on."""

MAX_TOPIC_NAME_LENGTH: Final = 249

GRPC_MESSAGE_BYTES_MAX: Final = 32 * 1024 * 1024
"""The largest gRPC request, and the largest response without a large batch."""
PARTITIONS_PER_REQUEST_MAX: Final = 10_000
"""The most partitions in one Produce or Fetch over gRPC."""
PERMISSIONS_PER_REQUEST_MAX: Final = 1_000
"""The most permissions that one DescribeRights asks about."""
ENTRIES_PER_COMMAND_MAX: Final = 10_000
"""Topics, partitions or resources that one command to the controllers may name."""
USUAL_BATCH_BYTES_MAX: Final = 16 * 1024 * 1024
"""A record batch of more than this is a large batch. Brokers hold only a few of those at a time."""
RECORD_BATCH_BYTES_MAX: Final = 128 * 1024 * 1024
"""No record batch is larger, compressed or not, whatever max.message.bytes says: a broker has it in memory as a
whole."""


class TopicPartition(NamedTuple):
    """One partition of a topic, by name, as in the public API."""

    topic: str
    partition: int

    @override
    def __str__(self) -> str:
        return f"{self.topic}-{self.partition}"


class TopicIdPartition(NamedTuple):
    """One partition of a topic, by id, as between nodes: a topic deleted and created again has a new id (KIP-516)."""

    topic_id: TopicId
    partition: int

    @override
    def __str__(self) -> str:
        return f"{self.topic_id}-{self.partition}"


def worker_ids(node_id: int, count: int) -> tuple[BrokerId, ...]:
    """Returns the ids of the processes that a broker with `num.workers=count` starts. Its own is not among them."""
    return tuple(BrokerId(node_id + number * WORKER_ID_STEP) for number in range(1, count))


@lru_cache(maxsize=1_024)
def topic_id_of(data: bytes) -> TopicId:
    """Returns the topic id with these 16 bytes.

    The partitions of a topic share one object, which also compares faster.
    """
    return UUID(bytes=data)


def optional_topic_id(data: bytes) -> TopicId | None:
    """Returns the topic id in a message, where it has 16 bytes; None if the message has none."""
    return UUID(bytes=data) if len(data) == 16 else None


OWN_KAFKA_CLIENT_ID: Final = "klamm-cli"
"""The client id of Klamm's tools at Kafka's port. A fetch gives them batches as they are stored, also retries."""
