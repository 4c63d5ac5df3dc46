"""Advances a group after a member's join or heartbeat has updated that member's own fields. Pure."""

import logging
from collections.abc import Sequence

from ..group_request import Partitions
from .change import GroupChange
from .member import ConsumerGroupMember
from .server_assignors import SERVER_ASSIGNORS
from .topic_follower import TopicFollower

logger = logging.getLogger(__name__)


def take_step(
    change: GroupChange,
    topics: TopicFollower,
    assignors: Sequence[str],
    member_id: str,
    owned: Partitions | None,
    *,
    may_assign: bool = True,
) -> ConsumerGroupMember | None:
    """Brings the group's epoch and target assignment up to date, then takes the member one step towards its target.

    :param owned: the partitions that the member reports; None if it reports nothing about them.
    :param may_assign: if False, the target assignment stays as it is; a later heartbeat brings it up to date.
    :return: the member after the step; None if it must join again (`current_assignment.py`).
    :raises InvalidTopicRegexError: a new expression is invalid.
    """
    topics.follow(change)
    if change.must_bump or change.changes_assignor(assignors):
        change.bump()
        logger.info("group_epoch_bumped group=%s epoch=%d", change.group_id, change.group_epoch)
    if may_assign and change.group_epoch > change.assignment_epoch:
        change.retarget(SERVER_ASSIGNORS[change.preferred_assignor(assignors)])
    return change.reconcile(member_id, owned)
