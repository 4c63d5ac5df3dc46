"""Keeps a group member of a lost cluster from committing its old position as if it were no member (rule 51). Pure.

When aiokafka learns that its group does not know it, it forgets its generation and commits once more before it joins
again. An empty group accepts such a commit, because that is how tools set offsets. After a restore, the group would
then skip the new records below that offset. Only the connection tells the two kinds of commits apart.

Keeping the old members in a restored group would also prevent this, but only until their sessions end, and only if the
backup has them. It would also make the operator wait before offsets can be reset.
"""


class LostMembership:
    """Remembers that the client of one connection was refused with a generation from before a restore."""

    __slots__ = ("_generation_id", "_group_id")

    def __init__(self) -> None:
        self._group_id: str | None = None
        self._generation_id = 0

    def note_refusal(self, group_id: str, generation_id: int, epoch_floor: int) -> None:
        """Notes that the client is no member of this generation. Those up to `epoch_floor` preceded a restore."""
        # A member that was only too slow may still commit, as in Kafka. It might never make progress otherwise.
        if 0 < generation_id <= epoch_floor:
            self._group_id = group_id
            self._generation_id = generation_id

    def note_join(self, group_id: str) -> None:
        """Notes that the client has joined a group, and therefore continues at its committed offsets."""
        if group_id == self._group_id:
            self._group_id = None

    def generation_of_commit(self, group_id: str, named_generation_id: int) -> int:
        """Returns the generation by which a commit is judged."""
        # client case: commit-after-restore
        if named_generation_id < 0 and group_id == self._group_id:
            return self._generation_id
        return named_generation_id
