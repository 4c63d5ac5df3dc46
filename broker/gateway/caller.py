"""A client of plain records: its login, its permissions, its quota and its memory."""

from collections.abc import Callable
from dataclasses import dataclass

from ...cluster.security.acls import Operation, ResourceType
from ...cluster.topic_names import topic_name_error
from ...proto.errors import InvalidTopicError, TopicAuthorizationFailedError
from ..access.view import ClientView
from .memory import Memory


@dataclass(frozen=True, slots=True)
class Caller:
    """The client of one call."""

    view: ClientView
    peer: str  # gRPC's name of its connection
    memory: Memory
    check_login: Callable[[], None]  # raises LoginError once it has ended

    def check_readable(self, topic: str) -> None:
        """Checks that the client may read the topic.

        :raises KafkaError: the name is not valid, or the client may not read the topic now.
        """
        check_topic_name(topic)
        if not self.view.partitions.may_read(topic):
            raise TopicAuthorizationFailedError(self.view.permissions.needs(Operation.READ, ResourceType.TOPIC, topic))

    async def before_fetch(self, max_bytes: int) -> int:
        """Waits while the client is beyond its quota. Returns how much of `max_bytes` to ask for."""
        throttle = self.view.throttle
        return max_bytes if throttle is None else await throttle.before_fetch(self.peer, max_bytes)

    def may_be_sent(self, size_bytes: Callable[[], int]) -> bool:
        """Counts records against the client's quota. False if the quota allows this connection none now."""
        throttle = self.view.throttle
        if throttle is None:
            return True
        if not throttle.take_turn(self.peer):
            return False
        throttle.pause_for_fetched(size_bytes())
        return True


def check_topic_name(topic: str) -> None:
    """Checks the name of a topic.

    :raises InvalidTopicError: no topic can have this name.
    """
    if (problem := topic_name_error(topic)) is not None:
        raise InvalidTopicError(problem)
