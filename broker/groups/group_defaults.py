"""Declares the broker's defaults and limits for the settings of groups (cluster/group_settings.py). Pure."""

from collections.abc import Callable
from typing import Any

from ...cluster.group_settings import GROUP_CONFIG_KEYS, LIMITS
from ...node.settings.setting import setting


def default_of(name: str, *, is_optional: bool = False) -> Any:
    """Returns the broker's default for a setting of groups. An optional one is None unless the operator sets it."""
    key = GROUP_CONFIG_KEYS[name]
    parse: Callable[[str], Any] = key.parse
    documentation = f"{key.documentation} A group may have its own `{name}`."
    return setting(key.broker_synonym, None if is_optional else parse(str(key.default)), parse, documentation)


def limit_of(name: str, *, is_upper: bool) -> Any:
    """Returns the lowest or the highest value that the broker allows for a setting of groups."""
    limit = LIMITS[name][is_upper]
    assert limit is not None
    parse: Callable[[str], Any] = GROUP_CONFIG_KEYS[name].parse
    documentation = f"The {'highest' if is_upper else 'lowest'} value allowed for `{name}`."
    return setting(limit.name, limit.default, parse, documentation)
