"""Decides whether records of two compacted replicas may be joined in one log (rule 41). Pure.

Each replica is consistent in itself: a record goes before the tombstone that deletes it, and a batch before the marker
of its transaction. A log that has its front from one replica and its rest from another is not, if the first still had
the record and the second no longer has the tombstone or the marker. Then a deleted key is back; or the producer's next
marker decides the transaction, so that aborted records are shown or committed ones hidden; or none ever does, and the
last stable offset is stuck.
"""

from typing import NamedTuple


class Front(NamedTuple):
    """The records before the joint."""

    end_offset: int
    clean_below: int  # none of them is deleted by a tombstone, or aborted by a marker, below this offset
    has_open_transaction: bool  # at the joint


def may_join(front: Front, removed_below: int) -> bool:
    """Returns True if the front needs no tombstone or marker that the rest may lack, because it was below
    `removed_below`.

    That both are compacted past a marker is not enough: a batch of a committed transaction, or an empty one, stays on
    each replica for as long as that replica needs it, and the marker with it.
    """
    if removed_below <= front.end_offset:
        return True
    return front.clean_below >= removed_below and not front.has_open_transaction
