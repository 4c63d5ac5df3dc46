"""The assignor of share groups leaves nobody and nothing out, is balanced, and moves little."""

from collections import Counter
from collections.abc import Mapping

from harness.replicated_state_log import ReplicatedStateLog
from hypothesis import given, settings
from hypothesis import strategies as st
from klamm.broker.groups.group_request import Partitions
from klamm.broker.groups.modern.topics_view import ImageTopics
from klamm.broker.groups.share.assignor import assign

NAMES = st.sampled_from("abc")
COUNTS = st.dictionaries(NAMES, st.integers(1, 9), min_size=1)
SUBSCRIPTIONS = st.dictionaries(st.sampled_from("mnopqrs"), st.frozensets(NAMES))


def topics_of(counts: dict[str, int]) -> ImageTopics:
    return ImageTopics(ReplicatedStateLog((1,)).image(counts))


def pairs(assigned: Mapping[str, Partitions]) -> set[tuple[object, ...]]:
    return {(member, topic, number) for member, each in assigned.items() for topic in each for number in each[topic]}


@settings(max_examples=60, deadline=None)
@given(st.lists(st.tuples(COUNTS, SUBSCRIPTIONS), min_size=1, max_size=3))
def test_any_change_ends_in_a_complete_and_even_assignment(
    steps: list[tuple[dict[str, int], dict[str, frozenset[str]]]],
) -> None:
    assigned: dict[str, Partitions] = {}
    for counts, subscriptions in steps:
        topics = topics_of(counts)
        assigned = assign(subscriptions, topics, assigned)
        assert assign(subscriptions, topics, assigned) == assigned
        for member, names in subscriptions.items():
            assert assigned[member].keys() == {topics.id_of(name) for name in names & counts.keys()}
        for name, count in counts.items():
            shares = [each[topic] for each in assigned.values() for topic in each if topic == topics.id_of(name)]
            readers = Counter(number for share in shares for number in share)
            if shares:
                assert (readers.keys(), readers.total()) == (set(range(count)), max(count, len(shares)))
                assert max(readers.values()) - min(readers.values()) <= 1
                assert max(1, max(map(len, shares)) - 1) <= min(map(len, shares))


def test_a_new_member_takes_no_more_from_the_others_than_it_gets() -> None:
    for count in (1, 3, 12):
        topics, before = topics_of({"a": count}), dict[str, Partitions]()
        for size in range(1, 16):
            after = assign({f"m{15 - number:02}": ["a"] for number in range(size)}, topics, before)
            new = after.keys() - before.keys()
            assert {member for member, *_ in pairs(after) - pairs(before)} == new
            before = after


def test_the_partitions_that_are_left_over_go_to_different_members() -> None:
    topics = topics_of(dict.fromkeys("abcd", 3))
    assigned = assign({"m": "abcd", "n": "abcd"}, topics, assign({"m": "abcd"}, topics, {}))
    assert Counter(member for member, *_ in pairs(assigned)) == {"m": 6, "n": 6}
