"""Tells whether the metadata that a broker has seen are part of those that the controllers have (rule 43). Pure.

Offsets and controller epochs cannot tell: controllers that start from an old copy of their folders use the same ones
again, for other records. So each time a controller becomes active, it begins a *tenure* with a random id. Two logs that
have the same tenure at an offset are equal up to there, as two Raft logs with the same term are.
"""

from bisect import bisect_left
from dataclasses import dataclass
from typing import Final, NamedTuple

from ..proto.metadata_pb2 import MetadataPosition
from .image import MetadataImage

TENURES_MAX: Final = 1_000
UNKNOWN_TENURE: Final = 0
"""The id for an offset before the oldest tenure that is remembered."""


class Tenure(NamedTuple):
    """The records from `start_offset` on were decided by one active controller."""

    start_offset: int
    controller_epoch: int
    tenure_id: int


@dataclass(frozen=True, slots=True)
class History:
    """The latest tenures, oldest first. Nothing is known of the offsets before them: `klamm recover` begins a history
    far above all offsets of the one that it replaces, so that every broker takes it."""

    tenures: tuple[Tenure, ...] = ()

    def with_tenure(self, tenure: Tenure) -> History:
        """Returns the history after another controller has become active."""
        return History((*self.tenures[1 - TENURES_MAX :], tenure))

    def tenure_id_at(self, end_offset: int) -> int:
        """Returns the id of the tenure that the last record before `end_offset` belongs to."""
        tenure = self._tenure_at(end_offset)
        return UNKNOWN_TENURE if tenure is None else tenure.tenure_id

    def contradicts(self, position: MetadataPosition, end_offset: int) -> bool:
        """Returns True if the log, which ends at `end_offset`, has other records below `position` than the broker has
        seen.
        """
        tenure = self._tenure_at(position.end_offset)
        if tenure is None or position.end_offset > end_offset:
            return False
        return (
            position.logs_are_ahead
            or position.controller_epoch != tenure.controller_epoch
            or position.tenure_id not in (UNKNOWN_TENURE, tenure.tenure_id)
        )

    def contains(self, position: MetadataPosition, end_offset: int) -> bool:
        """Returns True if the log, which ends at `end_offset`, has all that the broker has seen."""
        return position.end_offset <= end_offset and not self.contradicts(position, end_offset)

    def _tenure_at(self, end_offset: int) -> Tenure | None:
        begun = bisect_left(self.tenures, end_offset, key=lambda tenure: tenure.start_offset)
        return self.tenures[begun - 1] if begun else None


def position_of(image: MetadataImage, tenure_id: int) -> MetadataPosition:
    """Returns the position of a broker that has this image, whose last record belongs to this tenure."""
    return MetadataPosition(
        cluster_id=image.cluster_id or "",
        end_offset=image.end_offset,
        controller_epoch=image.controller_epoch,
        tenure_id=tenure_id,
    )
