"""When the request that has created a topic may describe it."""

from __future__ import annotations

import asyncio
from collections.abc import Collection

import pytest
from harness.fake_clock import FakeClock
from harness.metadata_cluster import cluster_of
from klamm.broker.kafka import new_topics
from klamm.broker.kafka.new_topics import DELETED_MS, NewTopics
from klamm.cluster.image import MetadataImage
from klamm.proto.identifiers import BrokerId, TopicPartition


class _Leaders:
    """They know nothing of the topic until they have been asked this many times."""

    def __init__(self, ignorant_rounds: float) -> None:
        self._ignorant_rounds = ignorant_rounds
        self.asked: list[set[TopicPartition]] = []

    async def __call__(self, _: MetadataImage, partitions: Collection[TopicPartition]) -> Collection[TopicPartition]:
        self.asked.append(set(partitions))
        return partitions if len(self.asked) > self._ignorant_rounds else ()


def _image_with_orders(brokers: int) -> MetadataImage:
    cluster = cluster_of(*range(1, brokers + 1))
    cluster.create_topic("orders", brokers, 1)
    return cluster.image


def test_other_leaders_are_asked_until_they_know_the_topic(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(new_topics, "LEADERS_SECONDS_MAX", 60)
    image, leaders = _image_with_orders(3), _Leaders(2)
    assert asyncio.run(NewTopics(BrokerId(1), FakeClock(), leaders).may_describe(image, ["orders"]))
    partitions = enumerate(image.topics["orders"].partitions)
    assert leaders.asked == [{TopicPartition("orders", number) for number, each in partitions if each.leader != 1}] * 3


def test_the_topic_stays_unknown_if_a_leader_does_not_learn_of_it_soon() -> None:
    topics = NewTopics(BrokerId(1), FakeClock(), _Leaders(float("inf")))
    assert not asyncio.run(topics.may_describe(_image_with_orders(2), ["orders"]))


def test_a_deleted_name_is_remembered_for_a_while() -> None:
    clock, leaders, image = FakeClock(), _Leaders(0), _image_with_orders(1)
    topics = NewTopics(BrokerId(1), clock, leaders)
    for each in (_image_with_orders(1), MetadataImage.empty(), image):
        topics.metadata_applied(each)
    assert not asyncio.run(topics.may_describe(image, ["orders"]))
    clock.advance(DELETED_MS)
    assert asyncio.run(topics.may_describe(image, ["orders"]))
    assert not leaders.asked, "this broker leads the only partition"
