"""A consumer group goes by its own settings."""

from dataclasses import fields

import pytest
from harness.consumer_groups import FakeTopics, GroupUnderTest, assigned
from harness.streams_groups import StreamsGroupUnderTest, all_topics, heartbeat_request, join_request
from klamm.broker.groups.group_config import GroupConfig
from klamm.broker.groups.group_request import GroupState
from klamm.broker.groups.share_config import ShareGroupConfig
from klamm.client.queue_settings import COPY_RECORD, DEFAULTS
from klamm.cluster.group_settings import AUTHOR_KEYS, GROUP_CONFIG_KEYS, LIMITS, SMALL_GROUP_MEMBERS_MAX, GroupSettings
from klamm.cluster.records import CONFIG_RESOURCE_GROUP, config_record
from klamm.node.settings.kafka_names import KAFKA_BROKER_SETTINGS
from klamm.node.settings.setting import values_of


def configure(tested: GroupUnderTest, **values: int) -> None:
    records = (config_record(CONFIG_RESOURCE_GROUP, "g", key.replace("_", "."), str(values[key])) for key in values)
    tested.image = tested.image.replay(records, 1)


def test_a_new_session_timeout_and_interval_apply_from_the_next_heartbeat() -> None:
    tested = GroupUnderTest(FakeTopics({"a": 2}))
    tested.join("one", "a")
    configure(tested, consumer_session_timeout_ms=60_000, consumer_heartbeat_interval_ms=9_000)
    tested.reload()  # so that the group counts as quiet
    assert tested.beat("one", 2).heartbeat_interval_ms == 9_000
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
    assert (tested.beat("two", 2).member_epoch, tested.group.state) == (2, GroupState.ASSIGNING)
    tested.beat("three", -1)
    tested.tick(3_000)
    response = tested.beat("two", 2)
    assert (response.member_epoch, assigned(response)) == (5, {"b": [0]})


def test_heartbeats_are_due_before_the_session_ends_whatever_is_stored() -> None:
    broker = {"group.consumer.min.session.timeout.ms": 1}
    settings = GroupSettings.resolve({"consumer.session.timeout.ms": "3000"}, broker)
    assert (settings.consumer_session_timeout_ms, settings.consumer_heartbeat_interval_ms) == (3_000, 1_000)


@pytest.mark.parametrize(
    ("own", "of_broker", "expected_ms"),
    [
        (None, {}, (0, 1_000)),
        ("0", {}, (0, 0)),
        (None, {"assignment": 0}, (0, 0)),
        ("200", {"assignment": 3_000}, (200, 200)),
        (None, {"min.assignment": 100, "max.assignment": 500}, (100, 500)),
    ],
)
@pytest.mark.parametrize("protocol", ["consumer", "share", "streams"])
def test_only_an_unset_assignment_interval_depends_on_the_size_of_the_group(
    protocol: str, own: str | None, of_broker: dict[str, int], expected_ms: tuple[int, int]
) -> None:
    overrides = {} if own is None else {f"{protocol}.assignment.interval.ms": own}
    chosen = {f"group.{protocol}.{name}.interval.ms": value for name, value in of_broker.items()}
    interval = GroupSettings.resolve(overrides, values_of(GroupConfig()) | chosen).assignment_intervals[protocol]
    assert (interval.ms_for(50), interval.ms_for(51)) == expected_ms


def test_a_large_consumer_group_assigns_its_new_members_together() -> None:
    tested = GroupUnderTest(FakeTopics({"a": 1, "b": 1}))
    for number in range(SMALL_GROUP_MEMBERS_MAX + 1):
        tested.join(f"early-{number}", "a")
        assert tested.group.state is not GroupState.ASSIGNING
    late = tested.join("late", "b")
    assert (assigned(late), tested.group.state) == ({}, GroupState.ASSIGNING)
    tested.tick(1_000)
    assert assigned(tested.beat("late", late.member_epoch)) == {"b": [0]}


def test_a_large_streams_group_assigns_its_new_members_together() -> None:
    tested = StreamsGroupUnderTest(all_topics(1))
    for number in range(SMALL_GROUP_MEMBERS_MAX + 1):
        tested.ask(join_request(f"early-{number}"))
        assert tested.group.state is not GroupState.ASSIGNING
    late = tested.ask(join_request("late"))
    states = [tested.group.state]
    tested.tick(1_000)
    tested.ask(heartbeat_request("late", late.member_epoch))
    assert [*states, tested.group.state] == [GroupState.ASSIGNING, GroupState.RECONCILING]


def test_the_start_and_the_isolation_come_from_the_group_then_the_broker_then_the_safe_defaults() -> None:
    def resolved(own, broker):
        settings = GroupSettings.resolve(own, broker)
        return settings.share_auto_offset_reset, settings.share_isolation_level

    broker = {"group.share.auto.offset.reset": "latest", "group.share.isolation.level": "read_uncommitted"}
    assert resolved({}, values_of(GroupConfig())) == ("earliest", "read_committed")
    assert resolved({}, broker) == ("latest", "read_uncommitted")
    assert resolved({"share.auto.offset.reset": "earliest"}, broker) == ("earliest", "read_uncommitted")


def test_keys_fields_and_the_brokers_defaults_agree() -> None:
    of_brokers = ["errors.deadletterqueue.auto.create.topics.enable", "errors.deadletterqueue.topic.name.prefix"]
    names = sorted([*GROUP_CONFIG_KEYS, *of_brokers, *AUTHOR_KEYS.values()])
    expected = [*(name.replace(".", "_") for name in names), "assignment_intervals"]
    expected += ["needs_dead_letter_topic", "is_share_start_chosen"]
    assert [each.name for each in fields(GroupSettings)] == expected
    broker = values_of(GroupConfig())
    assert GroupSettings.resolve({}, broker) == GroupSettings.resolve({}, {})
    for limit in filter(None, (each for pair in LIMITS.values() for each in pair)):
        assert limit.name in KAFKA_BROKER_SETTINGS
        assert limit.of(broker) == limit.default


def test_a_queue_that_nobody_has_set_up_keeps_its_jobs() -> None:
    settings = GroupSettings.resolve({}, values_of(GroupConfig()))
    assert {key: settings.text(key) for key in DEFAULTS if key != COPY_RECORD}.items() <= DEFAULTS.items()
    assert settings.needs_dead_letter_topic
    assert not GroupSettings.resolve({"errors.deadletterqueue.topic.name": ""}, {}).needs_dead_letter_topic
    assert not GroupSettings.resolve({}, {"group.share.drop.failed.records": True}).needs_dead_letter_topic


def test_the_default_attempts_give_way_to_a_lower_limit() -> None:
    config = GroupConfig(share=ShareGroupConfig(max_delivery_count_limit=10))
    assert GroupSettings.resolve({}, values_of(config)).share_delivery_count_limit == 10
