"""Aliases of topic ids, with which a member learns its topics before it gets their partitions. Pure.

Some clients need that order: see `aliases-before-partitions` in `CLIENT_CASES`. They ask for metadata only when their
assignment has an id that they do not know, and no response can send it unasked. So a member without partitions is first
assigned aliases. It asks for them, and the Metadata response describes the real topics. It never reads from an alias,
because no topic has that id. Its next heartbeat follows immediately, and brings the real assignment.

An alias is computed from the id, so every broker can resolve it.
"""

from collections.abc import Container
from typing import Final

from ....proto.identifiers import TopicId
from ..group_request import Partitions
from ..modern.membership import JOIN_EPOCH
from ..share_request import ShareHeartbeatRequest

INTERVAL_AFTER_ALIASES_MS: Final = 5

_ALL_BITS: Final = 2**128 - 1


class AliasedMembers:
    """The members of a group whose last response had aliases. They have an assignment, but hold no partitions yet."""

    def __init__(self) -> None:
        self._member_ids: set[str] = set()

    def decide(self, request: ShareHeartbeatRequest, before: Partitions, now: Partitions) -> bool:
        """Returns True if the response must have aliases: the member holds no partitions, and gets a new topic."""
        announced = {} if request.member_epoch == JOIN_EPOCH else before
        holds_none = not announced or request.member_id in self._member_ids
        if holds_none and now.keys() - announced.keys():
            self._member_ids.add(request.member_id)
            return True
        self._member_ids.discard(request.member_id)
        return False

    def keep_only(self, member_ids: Container[str]) -> None:
        self._member_ids = {member_id for member_id in self._member_ids if member_id in member_ids}


def alias_of(topic_id: TopicId) -> TopicId:
    """Returns the alias of a topic id. The alias of an alias is the topic's id."""
    return TopicId(int=topic_id.int ^ _ALL_BITS)


def with_aliases(partitions: Partitions) -> Partitions:
    return {alias_of(topic_id): numbers for topic_id, numbers in partitions.items()}


def resolve_alias(asked: TopicId, topic_ids: Container[TopicId]) -> TopicId:
    """Returns the topic of which `asked` is the alias, or else `asked` itself."""
    return alias_of(asked) if asked not in topic_ids and alias_of(asked) in topic_ids else asked
