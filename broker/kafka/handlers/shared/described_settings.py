"""How settings are described in Kafka's protocol, where tools compare them with a declaration. Pure.

Terraform, Strimzi and others remove each own setting of a topic that their declaration lacks, even a read-only one, and
they compare values as text. So Klamm's marks are described as static, and doubles are spelled as Kafka spells them.
"""

import math
from dataclasses import replace
from decimal import Decimal
from typing import Final

from .....cluster.topic_config import TOPIC_MARKS
from ....settings.described_config import ConfigSource, DescribedConfig

_PLAIN_MIN: Final = 1e-3
_PLAIN_END: Final = 1e7
"""Java's `Double.toString` writes an exponent outside of this range."""


def in_kafkas_terms(config: DescribedConfig) -> DescribedConfig:
    """Returns a setting as DescribeConfigs and CreateTopics report it."""
    if config.name in TOPIC_MARKS:
        return _mark(config)
    if config.type == "double":
        synonyms = tuple(replace(synonym, value=_java_double(synonym.value)) for synonym in config.synonyms)
        return replace(config, value=_java_double(config.value), synonyms=synonyms)
    return config


def _mark(config: DescribedConfig) -> DescribedConfig:
    """Describes a mark as static, or as the default if a tool has only written the default back."""
    default = config.synonyms[-1]
    synonyms = [default]
    if config.value != default.value:
        synonyms.insert(0, replace(config.synonyms[0], source=ConfigSource.STATIC))
    return replace(config, source=synonyms[0].source, read_only=True, synonyms=tuple(synonyms))


def _java_double(text: str | None) -> str | None:
    """Returns `1.0E-4` for `0.0001`. A text that is no finite number stays as it is."""
    try:
        number = float(text or "")
    except ValueError:
        return text
    if not math.isfinite(number):
        return text
    if number == 0 or _PLAIN_MIN <= abs(number) < _PLAIN_END:
        return repr(number)
    mantissa, exponent = f"{Decimal(repr(number)).normalize():E}".split("E")
    fraction = "" if "." in mantissa else ".0"
    return f"{mantissa}{fraction}E{int(exponent)}"
