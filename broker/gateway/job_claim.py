"""The field `Job.claim`, with which a job's holder can ask the partition's next leader for its lock (rule S10). Pure.

It is not signed. A client with the permissions to take jobs gains nothing by forging one; see `shares/claims.py`.
"""

import struct
from typing import Final

from ..shares.delivery import Claim

_LAYOUT: Final = struct.Struct(">16sii")
CLAIM_BYTES: Final = _LAYOUT.size


def encode_claim(topic_id: bytes, batch_epoch: int, delivery_count: int) -> bytes:
    return _LAYOUT.pack(topic_id, batch_epoch, delivery_count)


def decode_claim(encoded: bytes, topic_id: bytes, offset: int) -> Claim | None:
    """Returns None if it is malformed, or from an earlier topic with the same name."""
    if len(encoded) != CLAIM_BYTES:
        return None
    claimed_topic_id, batch_epoch, delivery_count = _LAYOUT.unpack(encoded)
    return Claim(offset, batch_epoch, delivery_count) if claimed_topic_id == topic_id else None
