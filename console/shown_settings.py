"""Settings as people read them: with units, and sorted by how much they matter. Pure."""

import re
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from ..base.units import is_duration, plain_value, readable_value, size_text
from ..client.structs import ConfigEntry
from ..operations.status.topic_state import may_be_tiered
from ..proto.restores import RESTORES

_LONG_MAX: Final = 2**63 - 1
_NO_LIMIT: Final = "no limit"
_NO_LIMIT_VALUES: Final = {
    **dict.fromkeys(("flush.messages", "log.flush.interval.messages"), str(_LONG_MAX)),
    "max.decompressed.message.bytes": str(2**31 - 9),  # the size of Java's largest array
}
"""Values that mean "no limit", other than those of durations and sizes, which `readable_value` handles."""
_COMMON: Final = ("retention.ms", "retention.bytes", "cleanup.policy", "min.insync.replicas", "max.message.bytes")
_COMMON_IF_TIERED: Final = ("local.retention.ms", "local.retention.bytes", *_COMMON)


class TopicSettings(NamedTuple):
    """The parts of a topic's page, from top to bottom."""

    changed: list[ConfigEntry]  # for the topic, or for all topics
    common: list[ConfigEntry]
    others: list[ConfigEntry]
    without_effect: list[ConfigEntry]


def topic_settings(entries: Sequence[ConfigEntry]) -> TopicSettings:
    parts = TopicSettings([], [], [], [])
    common = _COMMON_IF_TIERED if may_be_tiered(entries) else _COMMON
    for entry in sorted(entries, key=lambda entry: (entry.source != "TOPIC", entry.name)):
        if entry.name == RESTORES:
            continue  # the table of partitions shows it, and nobody should change it
        if entry.source != "DEFAULT":
            parts.changed.append(entry)
        elif entry.is_ignored:
            parts.without_effect.append(entry)
        else:
            (parts.common if entry.name in common else parts.others).append(entry)
    parts.common.sort(key=lambda entry: common.index(entry.name))
    return parts


def input_text(entry: ConfigEntry) -> str:
    """Returns the text for a setting's input field. `entered_value` turns it back into the same value."""
    if entry.value == _NO_LIMIT_VALUES.get(entry.name):
        return _NO_LIMIT
    return readable_value(entry.name, entry.value) or entry.value


def description_parts(entry: ConfigEntry) -> list[str]:
    """Splits a description into alternating text and code. Descriptions are Markdown, with links to pages that the
    console does not have.
    """
    return re.sub(r"\[([^\]]+)\]\([^)]+\)", r"\1", entry.documentation).split("`")


def size_hint(entry: ConfigEntry) -> str:
    """Returns a hint such as "about 1.05 MB" for a size that no unit says exactly. Otherwise empty."""
    is_odd_size = entry.name.endswith(".bytes") and input_text(entry).isdecimal() and int(entry.value) > 1000
    return f"about {size_text(int(entry.value))}" if is_odd_size else ""


def entered_value(name: str, form: Mapping[str, object]) -> str | None:
    """Returns the value of the form "Set" as nodes take it; None for "Reset".

    :raises ValueError: its unit does not fit, or it is a duration without a unit
    """
    if "reset" in form:
        return None
    text = str(form.get("value", ""))
    if text.strip().lower() == _NO_LIMIT:
        if name in _NO_LIMIT_VALUES:
            return _NO_LIMIT_VALUES[name]
        for number in ("-1", str(_LONG_MAX)):
            if readable_value(name, number) == _NO_LIMIT:
                return number
    # The field shows "7 days", so whoever types 30 over it does not mean milliseconds. -1, -2 and 0 have no unit.
    if is_duration(name) and re.fullmatch(r"\+?[0-9.]*[1-9][0-9.]*([eE][+-]?[0-9]+)?", number := text.strip()):
        raise ValueError(f"{name} needs a unit, as in {number} days, {number} minutes or {number} ms")
    return plain_value(name, text)
