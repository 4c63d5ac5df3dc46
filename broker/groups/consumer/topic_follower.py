"""Compares the subscriptions of a consumer group with the existing topics, whenever either has changed. Pure."""

import logging
from collections.abc import Callable
from typing import Final

from ..group_request import SeesTopic
from ..modern.topic_regex import SECONDS_MAX, InvalidTopicRegexError, TopicRegex
from ..modern.topics_view import NewestTopics, TopicsView
from .change import GroupChange
from .records import ConsumerGroupRegularExpressionValue

logger = logging.getLogger(__name__)

_SECONDS_TOGETHER_MAX: Final = 4 * SECONDS_MAX
"""For all expressions of a group together, as a new coordinator must match every one again."""


class TopicFollower:
    """Remembers the topics of the last comparison, and the compiled expressions."""

    def __init__(self, group_id: str, topics: NewestTopics, wall_ms: Callable[[], int]) -> None:
        self._newest_topics = topics
        self._group_id = group_id
        self._wall_ms = wall_ms
        self._changed = True
        self._names: frozenset[str] | None = None  # the topic names that the expressions were last matched with
        self._hidden: dict[SeesTopic, frozenset[str]] = {}  # those of them that a client may not know of
        self._askers: dict[str, SeesTopic] = {}  # by expression: whose permissions count for it
        self._are_permissions_checked = False  # as the last request has shown
        self._regexes: dict[str, TopicRegex] = {}
        self._seconds_left = 0.0  # for all expressions of one change together

    @property
    def topics(self) -> TopicsView:
        return self._newest_topics()

    def topics_changed(self) -> None:
        """Makes the next change of the group compare the topics again."""
        self._changed = True

    def asked_by(self, pattern: str | None, sees_topic: SeesTopic | None, loaded: str = "") -> None:
        """Notes the permissions of the member that sent an expression.

        An expression matches what the last member that sent it may see. Otherwise the assignment would tell which
        topics exist.

        :param loaded: the expression that the member has already. It does not send it again to a new coordinator,
            which so far keeps to what the one before has found.
        """
        self._are_permissions_checked = sees_topic is not None
        if not pattern and sees_topic is not None and loaded not in self._askers:
            pattern = loaded
        if pattern and self._askers.get(pattern) != sees_topic:
            self.look_again()
            if sees_topic is None:
                self._askers.pop(pattern, None)
            else:
                self._askers[pattern] = sees_topic

    def look_again(self) -> None:
        """Makes the next change repeat the last comparison, which may not have been written to the log."""
        self._changed = True
        self._names = None
        # Or expressions that were refused would stay here, and a client can send any number of them.
        self._askers = {pattern: asker for pattern, asker in self._askers.items() if pattern in self._regexes}

    def follow(self, change: GroupChange) -> None:
        """Adds to the change what happened to the subscribed topics, and resolves new expressions.

        :raises InvalidTopicRegexError: a new expression is invalid.
        """
        if not change.must_bump and not self._changed:
            return
        self._seconds_left = _SECONDS_TOGETHER_MAX
        names = None
        if any(member.subscribed_topic_regex for member in change.members.values()):
            names = frozenset(self.topics.names())
        hidden = {
            sees_topic: frozenset(name for name in names or () if not sees_topic(name))
            for sees_topic in set(self._askers.values())
        }

        def resolve(pattern: str) -> ConsumerGroupRegularExpressionValue:
            visible = names or frozenset()
            asker = self._askers.get(pattern)
            before = change.regexes.get(pattern)
            if asker is None and before is not None and self._are_permissions_checked:
                return before
            return self._resolve(change, pattern, visible if asker is None else visible - hidden[asker])

        change.refresh_regexes(resolve, names != self._names or hidden != self._hidden)
        change.refresh_topics()
        self._regexes = {pattern: self._regexes[pattern] for pattern in change.regexes if pattern in self._regexes}
        self._askers = {pattern: asker for pattern, asker in self._askers.items() if pattern in change.regexes}
        self._names = names
        self._hidden = hidden
        self._changed = False

    def _resolve(self, change: GroupChange, pattern: str, names: frozenset[str]) -> ConsumerGroupRegularExpressionValue:
        before = change.regexes.get(pattern)
        # A new expression is not refused because those of other members are costly: the consumer would give up.
        seconds_max = SECONDS_MAX if before is None else min(self._seconds_left, SECONDS_MAX)
        try:
            regex = self._regexes.get(pattern) or TopicRegex(pattern)
            try:
                matching = regex.matching(names, seconds_max)
            finally:
                self._seconds_left -= regex.seconds
        except InvalidTopicRegexError:
            if before is None:
                raise
            # It was accepted before, perhaps with fewer topics. The heartbeats of other members must not fail for it.
            logger.warning("group_regex_not_resolved group=%s regex=%r", self._group_id, pattern)
            return before
        self._regexes[pattern] = regex
        return ConsumerGroupRegularExpressionValue(matching, self.topics.version, self._wall_ms())
