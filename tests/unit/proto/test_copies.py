"""Which topics a copy continues."""

from uuid import UUID

from klamm.cluster.topic_config import validate
from klamm.proto.copies import TOPIC_IDS, earlier_topic_ids, topic_ids_of_copy


def test_a_copy_continues_its_source_and_all_that_this_continues() -> None:
    standby = {TOPIC_IDS: topic_ids_of_copy("standby", "primary", {})}
    way_back = {TOPIC_IDS: topic_ids_of_copy("back", "standby", standby)}
    assert earlier_topic_ids("primary", {}) == []
    assert earlier_topic_ids("back", way_back) == ["standby", "primary"]


def test_a_topic_that_only_has_the_settings_of_a_copy_continues_nothing() -> None:
    settings = {TOPIC_IDS: topic_ids_of_copy("standby", "primary", {})}
    assert earlier_topic_ids("mirror", settings) == []
    assert topic_ids_of_copy("copy", "mirror", settings) == "copy,mirror"


def test_the_setting_stays_valid_after_many_failovers() -> None:
    topic_ids = ""
    for number in range(200):
        topic_ids = topic_ids_of_copy(str(UUID(int=number + 1)), str(UUID(int=number)), {TOPIC_IDS: topic_ids})
    assert validate(TOPIC_IDS, topic_ids) is None
