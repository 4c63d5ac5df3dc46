"""The log that a consumer's offset belongs to, and how much of it another cluster has kept (rule 51). Pure."""

from typing import NamedTuple

from ...proto.restores import common_end
from ..structs import TopicInfo


class Origin(NamedTuple):
    """A topic as one cluster has described it. A restored cluster never has the id of the lost one."""

    cluster_id: str
    topic: TopicInfo

    def continues(self, earlier: Origin) -> bool:
        """Returns True if this is known to be the same topic, or one that another cluster has restored from it."""
        if self.topic.topic_id == earlier.topic.topic_id:
            return True
        has_new_restore = not set(self.topic.restores).issubset(earlier.topic.restores)
        return has_new_restore and self.cluster_id != earlier.cluster_id

    def restored_end(self, earlier: Origin, partition: int) -> int | None:
        """Returns the first offset that may have another record than in `earlier`, or None if there was no restore."""
        return common_end(earlier.topic.restores, self.topic.restores, partition)
