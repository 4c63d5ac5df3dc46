"""A consumer group goes by its own settings."""

from __future__ import annotations

from dataclasses import fields

from harness.consumer_groups import FakeTopics, GroupUnderTest, assigned
from klamm.broker.groups.group_config import GroupConfig
from klamm.broker.groups.group_request import GroupState
from klamm.cluster.group_settings import AUTHOR_KEYS, GROUP_CONFIG_KEYS, LIMITS, GroupSettings
from klamm.cluster.records import CONFIG_RESOURCE_GROUP, config_record
from klamm.cluster.settings.kafka_names import KAFKA_BROKER_SETTINGS
from klamm.cluster.settings.setting import values_of


def configure(tested: GroupUnderTest, **values: int) -> None:
    records = (config_record(CONFIG_RESOURCE_GROUP, "g", key.replace("_", "."), str(values[key])) for key in values)
    tested.image = tested.image.replay(records, 1)


def test_a_new_session_timeout_and_interval_apply_from_the_next_heartbeat() -> None:
    tested = GroupUnderTest(FakeTopics({"a": 2}))
    tested.join("one", "a")
    configure(tested, consumer_session_timeout_ms=60_000, consumer_heartbeat_interval_ms=9_000)
    tested.reload()  # so that the group counts as quiet
    assert tested.beat("one", 1).heartbeat_interval_ms == 9_000
    tested.tick(59_999)
    assert tested.group.member_count == 1
    tested.tick(60_000)
    assert tested.group.member_count == 0


def test_members_that_join_within_the_assignment_interval_wait_for_its_end() -> None:
    tested = GroupUnderTest(FakeTopics({"a": 1, "b": 1, "c": 1}))
    configure(tested, consumer_assignment_interval_ms=3_000)
    assert assigned(tested.join("one", "a")) == {"a": [0]}
    tested.tick(2_999)
    assert [assigned(tested.join(member, topic)) for member, topic in (("two", "b"), ("three", "c"))] == [{}, {}]
    assert (tested.beat("two", 1).member_epoch, tested.group.state) == (1, GroupState.ASSIGNING)
    tested.beat("three", -1)
    tested.tick(3_000)
    response = tested.beat("two", 1)
    assert (response.member_epoch, assigned(response)) == (4, {"b": [0]})


def test_heartbeats_are_due_before_the_session_ends_whatever_is_stored() -> None:
    broker = {"group.consumer.min.session.timeout.ms": 1}
    settings = GroupSettings.resolve({"consumer.session.timeout.ms": "3000"}, broker)
    assert (settings.consumer_session_timeout_ms, settings.consumer_heartbeat_interval_ms) == (3_000, 1_000)


def test_keys_fields_and_the_brokers_defaults_agree() -> None:
    of_brokers = ["errors.deadletterqueue.auto.create.topics.enable", "errors.deadletterqueue.topic.name.prefix"]
    names = sorted([*GROUP_CONFIG_KEYS, *of_brokers, *AUTHOR_KEYS.values()])
    assert [each.name for each in fields(GroupSettings)] == [name.replace(".", "_") for name in names]
    broker = values_of(GroupConfig())
    assert GroupSettings.resolve({}, broker) == GroupSettings.resolve({}, {})
    for limit in filter(None, (each for pair in LIMITS.values() for each in pair)):
        assert limit.name in KAFKA_BROKER_SETTINGS
        assert limit.of(broker) == limit.default
