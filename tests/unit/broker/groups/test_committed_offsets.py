"""A group's pending and committed offsets, and which of them expire."""

from random import Random

import pytest
from klamm.broker.groups.committed_offsets import Change, CommittedOffsets, ExpiryRule
from klamm.broker.groups.records import OffsetKey, OffsetValue
from klamm.proto.identifiers import Offset, ProducerId, TopicId, TopicPartition

TOPIC_IDS = {"t": TopicId(int=1), "other": TopicId(int=2)}
topic_id = TOPIC_IDS.get


def put(number: int, partition: int = 0, group: str = "g", topic: str = "t", at_ms: int = 0) -> Change:
    value = OffsetValue(Offset(number), None, "", at_ms, topic_id=topic_id(topic))
    return OffsetKey(group, topic, partition), value


def gone(partition: int = 0, group: str = "g") -> Change:
    return OffsetKey(group, "t", partition), None


def append(
    offsets: CommittedOffsets, end_offset: Offset, changes: list[Change], producer_id: ProducerId | None = None
) -> None:
    for key, value in changes:
        offsets.appended(end_offset, key.group, {TopicPartition(key.topic, key.partition): value}, producer_id)


def values(offsets: dict[TopicPartition, OffsetValue]) -> dict[int, int]:
    return {topic_partition.partition: value.offset for topic_partition, value in offsets.items()}


@pytest.mark.rules("21")
def test_a_change_is_committed_when_the_high_watermark_reaches_its_end() -> None:
    offsets = CommittedOffsets()
    append(offsets, Offset(1), [put(5)])
    append(offsets, Offset(2), [put(6), put(1, 1)])
    append(offsets, Offset(3), [gone()])
    assert (values(offsets.committed("g")), values(offsets.latest("g"))) == ({}, {1: 1})
    assert offsets.pending_end_offset("g") == 3
    offsets.commit_through(Offset(1))
    assert (values(offsets.committed("g")), values(offsets.latest("g"))) == ({0: 5}, {1: 1})
    offsets.commit_through(Offset(2))
    assert (values(offsets.committed("g")), offsets.pending_end_offset("g")) == ({0: 6, 1: 1}, 3)
    offsets.commit_through(Offset(9))
    assert (values(offsets.committed("g")), offsets.pending_end_offset("g")) == ({1: 1}, None)


def test_an_older_change_that_is_committed_leaves_a_newer_one_pending() -> None:
    offsets = CommittedOffsets()
    append(offsets, Offset(1), [put(5)])
    append(offsets, Offset(2), [put(6)])
    offsets.commit_through(Offset(1))
    assert values(offsets.latest("g")) == {0: 6}
    assert offsets.pending_end_offset("g") == 2


def test_nothing_is_left_of_a_group_whose_offsets_are_gone() -> None:
    offsets = CommittedOffsets()
    offsets.load(*put(5))
    append(offsets, Offset(1), [gone()])
    assert not offsets.has_any("g")
    offsets.commit_through(Offset(1))
    assert (offsets.group_ids(), len(offsets)) == ([], 0)
    offsets.load(*gone())
    assert offsets.group_ids() == []


type Write = tuple[Change | bool, ProducerId | None]
"""A change, perhaps in a producer's transaction, or its end: True commits it."""


def test_both_views_agree_with_a_plain_replay() -> None:
    for seed in range(25):
        random = Random(seed)
        offsets = CommittedOffsets()
        log: list[Write] = []
        high_watermark = 0
        for number in range(100):
            producer_id = random.choice((None, ProducerId(1), ProducerId(2)))
            if random.random() < 0.4:
                high_watermark = random.randint(high_watermark, len(log))
                offsets.commit_through(Offset(high_watermark))
            elif producer_id is not None and random.random() < 0.3:
                log.append((random.random() < 0.7, producer_id))
                offsets.transaction_ended(Offset(len(log)), producer_id, commits=log[-1][0] is True)
            else:
                key = OffsetKey(f"g{random.randrange(2)}", "t", random.randrange(3))
                is_deletion = producer_id is None and random.random() < 0.3
                value = OffsetValue(Offset(number), None, "", 0, topic_id=topic_id("t"))
                change = (key, None if is_deletion else value)
                log.append((change, producer_id))
                append(offsets, Offset(len(log)), [change], producer_id)
            for group in ("g0", "g1"):
                assert values(offsets.committed(group)) == replayed(log[:high_watermark], group)[0]
                latest, undecided = replayed(log, group)
                assert values(offsets.latest(group)) == latest
                assert {each.partition for each in offsets.undecided(group, topic_id)} == undecided
                assert offsets.has_any(group) == bool(latest or undecided)


def replayed(log: list[Write], group: str) -> tuple[dict[int, int], set[int]]:
    """The offsets by partition, and the partitions where a later one waits for its transaction."""
    state: dict[int, int] = {}
    undecided: set[int] = set()
    for position, (change, producer_id) in enumerate(log):
        if isinstance(change, bool) or change[0].group != group:
            continue
        ends = (end for end, producer in log[position:] if producer == producer_id and isinstance(end, bool))
        counts = True if producer_id is None else next(ends, None)
        key, value = change
        if counts is None:
            undecided.add(key.partition)
        elif counts:
            undecided.discard(key.partition)
            state.pop(key.partition, None)
            if value is not None:
                state[key.partition] = value.offset
    return state, undecided


def test_an_offset_counts_from_its_own_commit_if_that_came_after_the_group_became_empty() -> None:
    offsets = CommittedOffsets()
    offsets.load(*put(1, 0, at_ms=0))
    offsets.load(*put(1, 1, at_ms=900))
    rule = ExpiryRule(retention_ms=1_000, since_ms=100, is_subscribed_to=lambda topic: False)
    assert offsets.expired("g", rule, topic_id, 1_899) == ([gone(0)], False)
    assert offsets.expired("g", rule, topic_id, 1_900) == ([gone(0), gone(1)], True)


def test_each_offset_expires_after_its_own_commit_unless_the_group_became_empty_later() -> None:
    offsets = CommittedOffsets()
    offsets.load(*put(1, 0, at_ms=0))
    offsets.load(*put(1, 1, at_ms=500))
    rule = ExpiryRule(retention_ms=1_000, since_ms=None, is_subscribed_to=lambda topic: False)
    assert offsets.expired("g", rule, topic_id, 999) == ([], False)
    assert offsets.expired("g", rule, topic_id, 1_000) == ([gone(0)], False)
    assert offsets.expired("g", rule, topic_id, 1_500) == ([gone(0), gone(1)], True)
    since_empty = ExpiryRule(retention_ms=1_000, since_ms=2_000, is_subscribed_to=lambda topic: False)
    assert offsets.expired("g", since_empty, topic_id, 2_999) == ([], False)
    assert offsets.expired("g", since_empty, topic_id, 3_000) == ([gone(0), gone(1)], True)


def test_offsets_of_topics_that_are_read_do_not_expire() -> None:
    offsets = CommittedOffsets()
    offsets.load(*put(1))
    rule = ExpiryRule(retention_ms=1, since_ms=None, is_subscribed_to=lambda topic: topic == "t")
    assert offsets.expired("g", rule, topic_id, 10**12) == ([], False)


def test_offsets_of_a_topic_that_was_made_again_are_outdated_whoever_reads_it() -> None:
    offsets = CommittedOffsets()
    offsets.load(*put(1, group="a"))
    offsets.load(*put(1, group="b"))
    offsets.load(*put(1, topic="other"))
    assert offsets.outdated_topics(topic_id) == set()
    again = {**TOPIC_IDS, "t": TopicId(int=3)}.get
    offsets.load(OffsetKey("b", "t", 1), OffsetValue(Offset(1), None, "", 0, topic_id=again("t")))
    assert offsets.outdated_topics(again) == {"t"}
    read = ExpiryRule(retention_ms=1, since_ms=None, is_subscribed_to=lambda topic: True)
    for rule in (read, None):
        assert offsets.expired("a", rule, again, 0) == ([gone(group="a")], True)
        assert offsets.expired("b", rule, again, 0) == ([gone(group="b")], False)


def test_offsets_of_a_topic_that_is_not_there_are_outdated() -> None:
    offsets = CommittedOffsets()
    offsets.load(*put(1))
    offsets.load(OffsetKey("g", "t", 1), OffsetValue(Offset(1), None, "", 0))  # nor was there a topic at the load
    assert offsets.outdated_topics({}.get) == {"t"}
    assert offsets.expired("g", None, {}.get, 0) == ([gone(0), gone(1)], True)
