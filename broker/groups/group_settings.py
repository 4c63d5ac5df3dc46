"""Looks up the settings that apply to a group (cluster/group_settings.py). Pure."""

from collections.abc import Callable, Mapping

from ...cluster.group_settings import GroupSettings
from ...cluster.image import MetadataImage
from ...node.settings.setting import values_of
from .group_config import GroupConfig


class SettingsOfGroups:
    """One for all groups of a broker. Every heartbeat asks, so the results are kept until settings change."""

    def __init__(self, config: GroupConfig, image: Callable[[], MetadataImage]) -> None:
        self._image = image
        self._broker = values_of(config)
        self._stored: Mapping[tuple[int, str], Mapping[str, str]] = {}  # what `_resolved` was made from
        self._resolved: dict[str | None, GroupSettings] = {}  # None: all groups without settings of their own

    def reconfigure(self, config: GroupConfig) -> None:
        """Takes the broker's new defaults."""
        self._broker = values_of(config)
        self._resolved = {}

    def of(self, group_id: str) -> GroupSettings:
        """Returns the settings of a group, as they are now."""
        image = self._image()
        if image.configs is not self._stored:
            self._stored = image.configs
            self._resolved = {}
        overrides = image.group_overrides(group_id)
        key = group_id if overrides else None
        if key not in self._resolved:
            self._resolved[key] = GroupSettings.resolve(overrides, self._broker)
        return self._resolved[key]
