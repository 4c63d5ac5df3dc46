"""Kafka's settings of topics that have no effect in Klamm, because they only tune.

They are checked and stored as in Kafka, so that tools which keep topics as code find what they have set.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from .config_key import BOOLEAN, ConfigKey, ConfigValue, ValueType, config_key, integer, long

_LEVELS: Final = "a leader that compresses batches uses the codec's default level"


class _IgnoredKey(NamedTuple):
    key: ConfigKey
    reason: str


def _ignored[Value: ConfigValue](
    name: str, value_type: ValueType[Value], *, default: Value, broker_name: str, reason: str
) -> _IgnoredKey:
    key = config_key(name, value_type, default=default, broker_name=broker_name, doc=f"It has no effect: {reason}.")
    return _IgnoredKey(key, reason)


_IGNORED_KEYS: Final = (
    _ignored(
        "compression.gzip.level",
        integer(minimum=-1, maximum=9),
        default=-1,
        broker_name="compression.gzip.level",
        reason=_LEVELS,
    ),
    _ignored(
        "compression.lz4.level",
        integer(minimum=1, maximum=17),
        default=9,
        broker_name="compression.lz4.level",
        reason=_LEVELS,
    ),
    _ignored(
        "compression.zstd.level",
        integer(minimum=-131_072, maximum=22),
        default=3,
        broker_name="compression.zstd.level",
        reason=_LEVELS,
    ),
    _ignored(
        "preallocate",
        BOOLEAN,
        default=False,
        broker_name="log.preallocate",
        reason="segment files grow as they are written",
    ),
    _ignored(
        "segment.jitter.ms",
        long(minimum=0),
        default=0,
        broker_name="log.roll.jitter.ms",
        reason="segments roll after segment.ms",
    ),
)

TUNING_KEYS: Final = tuple(ignored.key for ignored in _IGNORED_KEYS)
WITHOUT_EFFECT: Final[Mapping[str, str]] = {
    name: reason for key, reason in _IGNORED_KEYS for name in (key.name, key.broker_synonym)
}
"""The reason for each of them, by its name for topics and by that for brokers."""
