"""Finds the groups that a change of topics concerns, so that the change costs nothing for the others. Pure."""

from collections.abc import Iterable

from .modern.topics_view import NO_TOPICS, TopicKey


class TopicWatch:
    """An index of one shard's groups by their `Group.watched_topics`."""

    def __init__(self) -> None:
        self._topics: dict[str, frozenset[TopicKey]] = {}  # by group id; none is empty
        # A topic's only group is stored without a collection, because a client can subscribe to very many names.
        self._groups: dict[TopicKey, str | set[str]] = {}

    def update(self, group_id: str, topics: frozenset[TopicKey]) -> None:
        """Replaces what a group watches. This is quick if `topics` is the same object as in the last call."""
        before = self._topics.get(group_id, NO_TOPICS)
        if topics is before:
            return
        for topic in before - topics:
            self._remove(topic, group_id)
        for topic in topics - before:
            self._add(topic, group_id)
        if topics:
            self._topics[group_id] = topics
        else:
            self._topics.pop(group_id, None)

    def all_groups(self) -> list[str]:
        """Returns the ids of the groups that watch any topic."""
        return list(self._topics)

    def groups_of(self, topics: Iterable[TopicKey]) -> list[str]:
        """Returns the ids of the groups that watch one of these topics, sorted."""
        group_ids: set[str] = set()
        for topic in topics:
            groups = self._groups.get(topic, ())
            group_ids.update([groups] if isinstance(groups, str) else groups)
        return sorted(group_ids)

    def _add(self, topic: TopicKey, group_id: str) -> None:
        groups = self._groups.get(topic)
        if groups is None:
            self._groups[topic] = group_id
        elif isinstance(groups, str):
            self._groups[topic] = {groups, group_id}
        else:
            groups.add(group_id)

    def _remove(self, topic: TopicKey, group_id: str) -> None:
        groups = self._groups[topic]
        if isinstance(groups, str) or len(groups) == 1:
            del self._groups[topic]
        else:
            groups.remove(group_id)
