"""One configuration key of a topic, a group or the cluster, and the types that its value can have. Pure.

The types and their messages also decide the commands of old journals, so a change must ask for the level (features.py).
"""

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

_INT_MAX: Final = 2**31 - 1
LONG_MAX: Final = 2**63 - 1
_VALUE_LENGTH_MAX: Final = 1_000
_INTEGER: Final = re.compile(r"[+-]?[0-9]{1,20}", re.ASCII)
_DECIMAL: Final = re.compile(r"[0-9]{0,20}(\.[0-9]{0,20})?([eE][+-]?[0-9]{1,3})?", re.ASCII)
_REPLICA: Final = re.compile(r"[0-9]{1,9}:[0-9]{1,9}", re.ASCII)

type ConfigValue = int | float | bool | str


@dataclass(frozen=True, slots=True)
class ValueType[Value: ConfigValue]:
    """The values that a key accepts. The fields become `type`, `parse` and `length_max` of its `ConfigKey`."""

    name: str
    parse: Callable[[str], Value]
    length_max: int = _VALUE_LENGTH_MAX


@dataclass(frozen=True, slots=True)
class ConfigKey:
    """One configuration key: its parser, its default and its description."""

    name: str
    type: str  # Kafka's names: "int", "long", "double", "boolean", "string", "list"
    parse: Callable[[str], ConfigValue]  # raises ValueError with a message that says what is allowed
    default: str | None  # as text; None: it depends on other values, see documentation
    documentation: str
    broker_synonym: str  # the key of the cluster-wide default; "" if there is none, or this key is one itself
    length_max: int  # of the value, in characters

    def check(self, value: str) -> str | None:
        """Returns a message for the user if the value is not valid, otherwise None."""
        shown = value if len(value) <= 40 else value[:40] + "..."
        try:
            self.parse(value)
        except ValueError as error:
            return f"Invalid value {shown!r} for configuration {self.name}: {error}"
        return None

    def normalized(self, value: str) -> str:
        """Returns the value as it is understood, as text: `true` for `True`. What cannot be read stays as it is."""
        try:
            understood = self.parse(value)
        except ValueError:
            return value
        if self.type == "list":  # keeps its order, as in Kafka
            return ",".join(dict.fromkeys(word.strip() for word in value.split(",")))
        return text_of(understood)


def parse_int(*, minimum: int, maximum: int = 2**63 - 1) -> Callable[[str], int]:
    """Returns a parser for whole numbers from `minimum` to `maximum`."""

    def parse(text: str) -> int:
        if not _INTEGER.fullmatch(text.strip()):
            raise ValueError(f"must be a whole number of at least {minimum}")
        value = int(text)
        if value < minimum:
            raise ValueError(f"must be at least {minimum}")
        if value > maximum:
            raise ValueError(f"must be at most {maximum}")
        return value

    return parse


def parse_bool(text: str) -> bool:
    """Reads true or false, in upper or lower case, as Kafka does."""
    lowered = text.strip().lower()
    if lowered not in ("true", "false"):
        raise ValueError("must be true or false")
    return lowered == "true"


def config_key[Value: ConfigValue](
    name: str, value_type: ValueType[Value], *, default: Value | None, broker_name: str = "", doc: str
) -> ConfigKey:
    """Returns the key for a setting.

    :param default: None if it depends on other values, which `doc` must then explain
    :param broker_name: the setting of brokers that overrides the default, if there is one
    :param doc: the description for DescribeConfigs and the documentation, in Markdown
    """
    return ConfigKey(
        name=name,
        type=value_type.name,
        parse=value_type.parse,
        default=None if default is None else text_of(default),
        documentation=doc,
        broker_synonym=broker_name,
        length_max=value_type.length_max,
    )


def text_of(value: ConfigValue) -> str:
    """Returns a typed value as text."""
    return str(value).lower() if isinstance(value, bool) else str(value)


def integer(*, minimum: int, maximum: int = _INT_MAX) -> ValueType[int]:
    """Returns Kafka's type "int", of 32 bits, with these limits."""
    return ValueType("int", parse_int(minimum=minimum, maximum=maximum))


def long(*, minimum: int) -> ValueType[int]:
    """Returns Kafka's type "long", of 64 bits, with this lower limit."""
    return ValueType("long", parse_int(minimum=minimum, maximum=LONG_MAX))


def choice(*allowed: str) -> ValueType[str]:
    """Returns a type that accepts one of these words."""

    def parse(text: str) -> str:
        word = text.strip()
        if word not in allowed:
            raise ValueError(f"must be {' or '.join(allowed)}")
        return word

    return ValueType("string", parse)


def _parse_topic_id(text: str) -> str:
    """Reads a UUID, or nothing."""
    if not re.fullmatch("([0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})?", text):
        raise ValueError("must be the id of a topic, such as 123e4567-e89b-42d3-a456-426614174000")
    return text


def _parse_printable(text: str) -> str:
    if not text.isprintable():
        raise ValueError("must be printable text")
    return text


def _parse_cleanup_policy(text: str) -> str:
    """Reads a list of policies, and returns them sorted and without duplicates."""
    words = [word.strip() for word in text.split(",")] if text.strip() else []
    if not all(word in ("compact", "delete") for word in words):
        raise ValueError("must be delete, compact, or both with a comma, or empty: nothing happens to them")
    return ",".join(sorted(set(words)))


def _parse_ratio(text: str) -> float:
    word = text.strip()
    try:
        number = float(word) if _DECIMAL.fullmatch(word) else -1.0
    except ValueError:
        number = -1.0
    if not 0.0 <= number <= 1.0:
        raise ValueError("must be a number from 0 to 1")
    return number


def _parse_throttled_replicas(text: str) -> str:
    """Reads `*` or a list like `0:1,1:2`: the partition and the broker of each replica (KIP-73)."""
    words = [word.strip() for word in text.split(",")] if text.strip() else []
    if words != ["*"] and not all(_REPLICA.fullmatch(word) for word in words):
        raise ValueError("must be * for all replicas, or a list of [partition]:[broker], such as 0:1,1:2")
    return ",".join(words)


BOOLEAN: Final = ValueType("boolean", parse_bool)
CLEANUP_POLICY: Final = ValueType("list", _parse_cleanup_policy)
PRINTABLE_TEXT: Final = ValueType("string", _parse_printable)
RATIO: Final = ValueType("double", _parse_ratio)
TOPIC_ID: Final = ValueType("string", _parse_topic_id)
THROTTLED_REPLICAS: Final = ValueType("list", _parse_throttled_replicas, length_max=300_000)
"""The length is enough for three replicas of each partition: tools list every one that moves."""
