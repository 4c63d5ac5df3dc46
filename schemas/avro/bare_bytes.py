"""Confluent's one exception to Avro's encoding: if the whole schema is `bytes`, a record has no length in front.

That includes a decimal on `bytes`, because Confluent's serializers look only at the underlying type.
"""

from ...proto.records.scan import read_varint, write_varint
from .model import Type


def is_bare(root: Type) -> bool:
    """Returns True if the records of this schema differ from Avro's encoding."""
    return root.kind == "bytes"


def to_avro(data: bytes, root: Type) -> bytes:
    """Returns the data of a record in Avro's encoding."""
    return write_varint(len(data)) + data if is_bare(root) else data


def from_avro(encoded: bytes, root: Type) -> bytes:
    """Returns the data of the record for a value in Avro's encoding."""
    if not is_bare(root):
        return encoded
    _, start = read_varint(encoded, 0)
    return encoded[start:]
