"""Encodes a `ReplicaFetchResponse` so that its records are copied once on their way from the log to gRPC. Pure.

protobuf would copy them three times: into the message, into its own buffer, and into the result. Fields may come in any
order (https://protobuf.dev/programming-guides/encoding/), so the records can follow the rest of their partition.
"""

from typing import Final

from ....proto.kafka_types import uvarint
from ....proto.records.batch import Buffer
from ....proto.replication_pb2 import ReplicaFetchResponse, ReplicaPartitionData

_WITH_LENGTH: Final = 2  # the wire type of bytes and messages
_PARTITIONS_TAG: Final = uvarint(ReplicaFetchResponse.PARTITIONS_FIELD_NUMBER << 3 | _WITH_LENGTH)
_RECORDS_TAG: Final = uvarint(ReplicaPartitionData.RECORDS_FIELD_NUMBER << 3 | _WITH_LENGTH)


class EncodedResponse:
    """Collects the partitions of one message."""

    def __init__(self) -> None:
        self.partition_count = 0
        self._parts: list[Buffer] = []

    def add(self, data: ReplicaPartitionData, records: Buffer) -> None:
        """Adds a partition. `data` has all its fields except the records."""
        front = data.SerializeToString() + _RECORDS_TAG + uvarint(len(records))
        self._parts += (_PARTITIONS_TAG, uvarint(len(front) + len(records)), front, records)
        self.partition_count += 1

    def to_bytes(self) -> bytes:
        return b"".join(self._parts)
