"""Spreads the partitions of a share group over its members, topic by topic. Pure.

Every partition gets a member, and every member gets a partition of each topic that it subscribes to. A topic with more
partitions than members gives each partition one member; any other topic gives each member one partition. Either way
the shares differ by at most one. Members keep what they have as far as that allows, because a member loses its locks
in a partition that it gives up.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence

from ....proto.identifiers import TopicId
from ..group_request import Partitions
from ..modern.topics_view import TopicsView


def assign(
    subscriptions: Mapping[str, Collection[str]], topics: TopicsView, before: Mapping[str, Partitions]
) -> dict[str, Partitions]:
    """Returns the partitions of each member. Assigning again with the result as `before` changes nothing."""
    subscribers: dict[str, list[str]] = defaultdict(list)
    for member_id in sorted(subscriptions):
        for name in subscriptions[member_id]:
            subscribers[name].append(member_id)
    assigned: dict[str, dict[TopicId, tuple[int, ...]]] = {member_id: {} for member_id in subscriptions}
    surplus: Counter[str] = Counter()
    for name, members in sorted(subscribers.items()):
        if (topic := topics.topic(name)) is not None and topic.partition_count:
            held = {member_id: before.get(member_id, {}).get(topic.topic_id, ()) for member_id in members}
            for member_id, numbers in _assign_topic(range(topic.partition_count), held, surplus).items():
                assigned[member_id][topic.topic_id] = tuple(sorted(numbers))
    return dict(assigned)


def all_partitions(names: Iterable[str], topics: TopicsView) -> Partitions:
    """Returns every partition of those topics that exist."""
    existing = filter(None, map(topics.topic, names))
    return {topic.topic_id: tuple(range(topic.partition_count)) for topic in existing if topic.partition_count}


def _assign_topic(
    partitions: range, held: Mapping[str, Sequence[int]], surplus: Counter[str]
) -> Mapping[str, Sequence[int]]:
    if len(partitions) >= len(held):
        return _spread(partitions, held, surplus)
    readers: dict[int, list[str]] = {number: [] for number in partitions}
    for member_id, numbers in held.items():
        for number in numbers:
            readers.get(number, []).append(member_id)
    spread = _spread(held, readers, Counter())
    return {member_id: (number,) for number, members in spread.items() for member_id in members}


def _spread[Item, Holder](
    items: Iterable[Item], held: Mapping[Holder, Sequence[Item]], surplus: Counter[Holder]
) -> dict[Holder, list[Item]]:
    """Gives each item to one holder. `surplus` counts who got one more than others, so that the topics even out."""
    free = dict.fromkeys(items)
    least, left_over = divmod(len(free), len(held))
    larger = set(sorted(held, key=lambda holder: (surplus[holder], -len(held[holder])))[:left_over])
    surplus.update(larger)
    shares: dict[Holder, list[Item]] = {}
    for holder, had in held.items():
        shares[holder] = [item for item in had if item in free][: least + (holder in larger)]
        for item in shares[holder]:
            del free[item]
    rest = iter(free)
    for holder, share in shares.items():
        share += [next(rest) for _ in range(least + (holder in larger) - len(share))]
    return shares
