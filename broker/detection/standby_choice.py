"""Chooses the standby from which a broker reads the metadata while the active controller does not respond (rule 52).

The broker thereby learns who leads its partitions now, and can send its clients there. Reading from a standby never
counts as contact with the active controller, because the standby may be isolated too.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from ...proto.identifiers import NodeId
from ...proto.metadata_pb2 import MetadataPosition
from .controller_link import ControllerLink


@dataclass(frozen=True, eq=False, slots=True)
class Standby:
    """A controller that is not the active one. Instances are compared by identity."""

    controller_id: NodeId
    link: ControllerLink


class StandbyChoice:
    """Decides when the metadata stream moves to another controller, or to a new connection."""

    def __init__(self) -> None:
        self._moved_at: dict[ControllerLink, int] = {}  # the broker's end offset when the stream last moved there

    def choose(
        self, end_offsets: Mapping[Standby, int], in_use: Standby | None, seen: MetadataPosition
    ) -> Standby | None:
        """Returns the standby with the newest records, or None if the metadata stream should stay where it is.

        :param end_offsets: the end of each standby's metadata. Pass only standbys that are `ready`: they follow a
            leader, and have everything that this broker has seen (rule 43).
        :param in_use: the standby from which the broker reads now.
        :param seen: the newest metadata that the broker has seen.
        """
        if not seen.end_offset or seen.logs_are_ahead:
            return None
        for standby in sorted(end_offsets, key=end_offsets.__getitem__, reverse=True):
            is_in_use = in_use is not None and in_use.link is standby.link
            if is_in_use or end_offsets[standby] <= seen.end_offset:
                return None
            if self.try_move(standby.link, seen):
                return standby
        return None

    def try_move(self, link: ControllerLink, seen: MetadataPosition) -> bool:
        """Records a move of the stream to `link`. Returns False if it has brought no records since its last move there.

        On a narrow link, a controller may seem silent only because it is sending a snapshot. Every move would restart
        that snapshot, so without this limit the broker might never receive all of it.
        """
        if self._moved_at.get(link) == seen.end_offset:
            return False
        self._moved_at[link] = seen.end_offset
        return True

    def forget_moves(self) -> None:
        """Allows the stream to move to every link again."""
        self._moved_at.clear()
