"""The settings of a broker that say when records, offsets and ids are deleted, and which value keeps more. Pure.

Any broker can come to lead any partition, and the followers delete what their leader deletes. If each broker acted on
its own value, the shortest one would in time apply to all data. So every broker publishes its value of each of these
settings, even if that is the default, and all brokers act on the one that keeps the most.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any, Final

from .config_key import LONG_MAX, parse_int, text_of
from .features import METADATA_VERSION, RECORDED_DECISIONS_VERSION
from .frozen_settings import DELETING_KEYS
from .topic_config import CLUSTER_CONFIG_KEYS

OFFSETS_RETENTION: Final = "offsets.retention.minutes"
TRANSACTIONAL_ID_EXPIRATION: Final = "transactional.id.expiration.ms"
PRODUCER_ID_EXPIRATION: Final = "producer.id.expiration.ms"
BACKUP_RETENTION: Final = "remote.log.backup.retention.ms"

_NO_LIMIT: Final = -1
_AS_RETENTION: Final = -2
_CENTURY_MS: Final = 100 * 365 * 86_400_000
_INT_MAX: Final = 2**31 - 1
UNLIMITED_MINUTES: Final = _INT_MAX
"""What offsets.retention.minutes=-1 means: 4,000 years. So the largest value always keeps most."""


@dataclass(frozen=True, slots=True)
class DeletingSetting:
    """How the values of one setting are compared."""

    parse: Callable[[str], Any]
    keeps_most: Callable[[Sequence[Any]], Any]
    """Returns the value that deletes only what all of the given ones would delete."""
    when_unknown: str
    """The value that stands in for that of a broker which has not published its own."""


def _longest_retention(limits: Sequence[int]) -> int:
    """No local retention keeps more than the topic's whole retention does, so -2 comes second."""
    for special in (_NO_LIMIT, _AS_RETENTION):
        if special in limits:
            return special
    return max(limits)


def _common_policies(policies: Sequence[str]) -> str:
    """Neither `compact` nor `delete` is safer than the other, so a policy applies only if every broker has it."""
    common = set.intersection(*(set(policy.split(",")) for policy in policies))
    return ",".join(sorted(common))


def _parse_offsets_retention(text: str) -> int:
    minutes = parse_int(minimum=_NO_LIMIT, maximum=LONG_MAX)(text)
    return UNLIMITED_MINUTES if minutes == _NO_LIMIT else minutes


def _of_topics(name: str, keeps_most: Callable[[Sequence[Any]], Any], when_unknown: object) -> DeletingSetting:
    return DeletingSetting(CLUSTER_CONFIG_KEYS[name].parse, keeps_most, str(when_unknown))


_RETENTIONS: Final = ("log.retention.ms", "log.retention.bytes", "log.local.retention.ms", "log.local.retention.bytes")
_COMPACTION_DELAYS: Final = ("log.cleaner.delete.retention.ms", "log.cleaner.min.compaction.lag.ms")
_DURATION: Final = DeletingSetting(parse_int(minimum=0, maximum=LONG_MAX), max, str(_INT_MAX))

DELETING_TOPIC_DEFAULTS: Final[Mapping[str, DeletingSetting]] = {
    **{name: _of_topics(name, _longest_retention, _NO_LIMIT) for name in _RETENTIONS},
    **{name: _of_topics(name, max, _CENTURY_MS) for name in _COMPACTION_DELAYS},
    "log.cleanup.policy": _of_topics("log.cleanup.policy", _common_policies, ""),
}
DELETING_SETTINGS: Final[Mapping[str, DeletingSetting]] = {
    **DELETING_TOPIC_DEFAULTS,
    OFFSETS_RETENTION: replace(_DURATION, parse=_parse_offsets_retention),
    TRANSACTIONAL_ID_EXPIRATION: _DURATION,
    PRODUCER_ID_EXPIRATION: _DURATION,
    BACKUP_RETENTION: _DURATION,
}
_FROZEN_SETTINGS: Final[Mapping[str, DeletingSetting]] = {
    name: replace(DELETING_SETTINGS[name], parse=key.parse, when_unknown=key.default or "")
    for name, key in DELETING_KEYS.items()
}


def deleting_settings_at(level: int) -> Mapping[str, DeletingSetting]:
    """Returns `DELETING_SETTINGS` as the controllers know them at a level of metadata.version."""
    return _FROZEN_SETTINGS if level < RECORDED_DECISIONS_VERSION else DELETING_SETTINGS


def safest(name: str, texts: Iterable[str], level: int = METADATA_VERSION) -> str | None:
    """Returns the value of one of `DELETING_SETTINGS` that keeps whatever one of `texts` keeps, in its usual spelling.

    A text that cannot be read is left out, because no broker acts on it. The result is None if no text remains.
    """
    setting = deleting_settings_at(level).get(name, DELETING_SETTINGS[name])
    values = []
    for text in texts:
        with suppress(ValueError):
            values.append(setting.parse(text.strip()))
    return text_of(setting.keeps_most(values)) if values else None


def safest_of_files(files: Sequence[Mapping[str, str]], level: int = METADATA_VERSION) -> dict[str, str]:
    """Returns the safest value of each of `DELETING_SETTINGS` that one of the files has."""
    values = {
        name: safest(name, (file[name] for file in files if name in file), level)
        for name in deleting_settings_at(level)
    }
    return {name: value for name, value in values.items() if value is not None}
