"""The order and the units of settings."""

import pytest
from klamm.client.structs import ConfigEntry
from klamm.cluster.topic_config import TOPIC_CONFIG_KEYS
from klamm.cluster.topic_tuning import TUNING_KEYS
from klamm.console.shown_settings import entered_value, input_text, size_hint, topic_settings

DEFAULTS = {
    name: ConfigEntry(
        name, "2" if key.default is None else key.default, "DEFAULT", False, "", key.type, is_ignored=key in TUNING_KEYS
    )
    for name, key in TOPIC_CONFIG_KEYS.items()
}


@pytest.mark.parametrize("name", DEFAULTS)
def test_to_set_what_a_field_shows_changes_nothing(name: str) -> None:
    text = input_text(DEFAULTS[name])
    assert entered_value(name, {"value": text}) == DEFAULTS[name].value
    assert not (text.isdecimal() and int(text) > 1000) or size_hint(DEFAULTS[name]) == "about 1.05 MB"


@pytest.mark.parametrize("name", ["retention.ms", "segment.ms", "log.retention.hours", "share.record.lock.duration.ms"])
@pytest.mark.parametrize("text", ["30", " 30 ", "+30", "0.5", "3e1"])
def test_a_duration_needs_a_unit(name, text):
    with pytest.raises(ValueError, match="needs a unit"):
        entered_value(name, {"value": text})


def test_no_limit_is_the_largest_number_where_minus_one_is_not_allowed() -> None:
    for name, number in (("retention.ms", -1), ("log.retention.bytes", -1), ("delete.retention.ms", 2**63 - 1)):
        assert entered_value(name, {"value": "no limit"}) == str(number)


def test_what_differs_comes_first_and_what_has_no_effect_last() -> None:
    entries = DEFAULTS | {
        "segment.ms": DEFAULTS["segment.ms"]._replace(value="5", source="TOPIC"),
        "retention.ms": DEFAULTS["retention.ms"]._replace(value="5", source="CLUSTER"),
    }
    changed, common, others, without_effect = (
        [each.name for each in part] for part in topic_settings(entries.values())
    )
    assert changed == ["segment.ms", "retention.ms"] and common[0] == "retention.bytes" and "segment.bytes" in others
    assert set(without_effect) == {key.name for key in TUNING_KEYS}
