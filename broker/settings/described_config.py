"""A setting as DescribeConfigs reports it: its value, its source, and the values that it overrides. Pure."""

from dataclasses import dataclass, field
from enum import IntEnum

from ...proto.errors import ErrorCode


class ConfigSource(IntEnum):
    """The source of a value, with Kafka's numbers."""

    TOPIC = 1
    BROKER = 2
    CLUSTER = 3
    STATIC = 4
    DEFAULT = 5
    LOGGER = 6
    GROUP = 8


@dataclass(frozen=True, slots=True)
class ConfigSynonym:
    """A value from one source, with the name that the key has there."""

    name: str
    value: str | None
    source: ConfigSource


@dataclass(frozen=True, slots=True)
class DescribedConfig:
    """One setting. `value` is None if it depends on others, or is a secret. The most specific synonym is the first."""

    name: str
    value: str | None
    source: ConfigSource
    type: str  # Kafka's name for the type, in lower case
    documentation: str
    read_only: bool
    synonyms: tuple[ConfigSynonym, ...] = ()
    is_sensitive: bool = False  # then no value is told, only whether there is one
    is_ignored: bool = False  # a setting of Kafka that Klamm accepts, but that has no effect


@dataclass(frozen=True, slots=True)
class DescribedResource:
    """A resource's settings, or the error that explains why there are none."""

    error: ErrorCode = ErrorCode.NONE
    message: str = ""
    configs: list[DescribedConfig] = field(default_factory=list)


def described_by(
    name: str,
    synonyms: list[ConfigSynonym],
    type_name: str,
    documentation: str,
    *,
    read_only: bool,
    is_ignored: bool = False,
) -> DescribedConfig:
    """Returns a setting that has the value and the source of its first synonym."""
    first = synonyms[0] if synonyms else ConfigSynonym(name, None, ConfigSource.DEFAULT)
    return DescribedConfig(
        name, first.value, first.source, type_name, documentation, read_only, tuple(synonyms), is_ignored=is_ignored
    )
