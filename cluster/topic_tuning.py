"""Kafka's settings of topics that have no effect in Klamm, because they only tune.

They are checked and stored as in Kafka, so that tools which keep topics as code find what they have set.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from .config_key import LONG_MAX, ConfigKey, ConfigValue, boolean, integer

_LEVELS: Final = "a leader that compresses batches uses the codec's default level"
# Name, type, parser, default, the broker's name for it, and why it has no effect.
_KEYS: Final[tuple[tuple[str, str, Callable[[str], ConfigValue], str, str, str], ...]] = (
    ("compression.gzip.level", "int", integer(-1, 9), "-1", "compression.gzip.level", _LEVELS),
    ("compression.lz4.level", "int", integer(1, 17), "9", "compression.lz4.level", _LEVELS),
    ("compression.zstd.level", "int", integer(-131_072, 22), "3", "compression.zstd.level", _LEVELS),
    ("preallocate", "boolean", boolean, "false", "log.preallocate", "segment files grow as they are written"),
    ("segment.jitter.ms", "long", integer(0, LONG_MAX), "0", "log.roll.jitter.ms", "segments roll after segment.ms"),
)

TUNING_KEYS: Final = tuple(
    ConfigKey(name, kind, parse, default, f"It has no effect: {reason}.", synonym)
    for name, kind, parse, default, synonym, reason in _KEYS
)
WITHOUT_EFFECT: Final[Mapping[str, str]] = {
    key_name: reason for name, _, _, _, synonym, reason in _KEYS for key_name in (name, synonym) if key_name
}
"""The reason for each of them, by its name for topics and by that for brokers."""
