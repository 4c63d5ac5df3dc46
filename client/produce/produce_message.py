"""Encodes a ProduceRequest with the same bytes as Protobuf, but copies each record batch only once.

Protobuf copies the data into a message, the message into the request, and the request into a buffer that grows several
times. For a megabyte this takes milliseconds, during which no other thread can run Python code.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from ...proto.broker_pb2 import PartitionProduceRequest, ProduceRequest
from ...proto.identifiers import USUAL_BATCH_BYTES_MAX
from ...proto.kafka_types import uvarint

_LENGTH_DELIMITED: Final = 2
_PARTITIONS: Final = uvarint(ProduceRequest.PARTITIONS_FIELD_NUMBER << 3 | _LENGTH_DELIMITED)
_RECORDS: Final = uvarint(PartitionProduceRequest.RECORDS_FIELD_NUMBER << 3 | _LENGTH_DELIMITED)
_PIECE_BYTES: Final = 1024 * 1024
_UNANNOUNCED_BYTES_MAX: Final = 64 * 1024
"""HTTP/2 lets this much through even if the broker does not read."""


def with_announcement(messages: Sequence[bytes]) -> Sequence[bytes]:
    """Puts the size of a large request before its messages, so that the broker can wait until it has the memory."""
    size_bytes = len(messages[0])  # the broker expects the further pieces of a batch anyway
    if size_bytes <= _UNANNOUNCED_BYTES_MAX:
        return messages
    return (ProduceRequest(announced_bytes=size_bytes).SerializeToString(), *messages)


def produce_messages(
    request: ProduceRequest, partitions: Sequence[tuple[PartitionProduceRequest, bytes | bytearray]]
) -> Sequence[bytes]:
    """Encodes a request like `produce_message`, but in several messages if it holds a single large batch."""
    if len(partitions) != 1 or len(partitions[0][1]) <= USUAL_BATCH_BYTES_MAX:
        return (produce_message(request, partitions),)
    [(partition, records)] = partitions
    first = ProduceRequest(is_incomplete=True)
    first.MergeFrom(request)
    pieces = (bytes(records[start : start + _PIECE_BYTES]) for start in range(0, len(records), _PIECE_BYTES))
    messages = [produce_message(first, [(partition, next(pieces))])]
    return messages + [ProduceRequest(piece=piece).SerializeToString() for piece in pieces]


def produce_message(
    request: ProduceRequest, partitions: Iterable[tuple[PartitionProduceRequest, bytes | bytearray]]
) -> bytes:
    """Returns the encoded request with these partitions. Their `records` are passed separately and are not set in
    them.
    """
    parts: list[bytes | bytearray] = [request.SerializeToString()]
    for partition, records in partitions:
        fields = partition.SerializeToString() + _RECORDS + uvarint(len(records))
        parts += (_PARTITIONS, uvarint(len(fields) + len(records)), fields, records)
    return b"".join(parts)
