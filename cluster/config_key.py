"""One configuration key, and the parsers for its values. Pure.

The messages appear in the controllers' decisions. Changing one needs a new metadata.version (features.py).
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

_INT_MAX: Final = 2**31 - 1
LONG_MAX: Final = 2**63 - 1
_INTEGER: Final = re.compile(r"[+-]?[0-9]{1,20}", re.ASCII)
_DECIMAL: Final = re.compile(r"[0-9]{0,20}(\.[0-9]{0,20})?([eE][+-]?[0-9]{1,3})?", re.ASCII)
_REPLICA: Final = re.compile(r"[0-9]{1,9}:[0-9]{1,9}", re.ASCII)

ConfigValue = int | float | bool | str


@dataclass(frozen=True, slots=True)
class ConfigKey:
    """One configuration key: its parser, its default and its description."""

    name: str
    type: str  # Kafka's names: "int", "long", "double", "boolean", "string", "list"
    parse: Callable[[str], ConfigValue]  # raises ValueError with a message that says what is allowed
    default: str | None  # as text; None: it depends on other values, see documentation
    documentation: str
    broker_synonym: str  # the key of the cluster-wide default; "" if there is none, or this key is one itself
    length_max: int = 1_000  # of the value, in characters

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


def text_of(value: ConfigValue) -> str:
    """Returns a typed value as text."""
    return str(value).lower() if isinstance(value, bool) else str(value)


def integer(low: int, high: int) -> Callable[[str], ConfigValue]:
    """Returns a parser for whole numbers from `low` to `high`."""

    def parse(text: str) -> int:
        if not _INTEGER.fullmatch(text.strip()):
            raise ValueError(f"must be a whole number of at least {low}")
        number = int(text)
        if not low <= number <= high:
            raise ValueError(f"must be at least {low}" if number < low else f"must be at most {high}")
        return number

    return parse


def boolean(text: str) -> bool:
    word = text.strip().lower()
    if word not in ("true", "false"):
        raise ValueError("must be true or false")
    return word == "true"


def topic_id(text: str) -> str:
    """Reads a UUID, or nothing."""
    if not re.fullmatch("([0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})?", text):
        raise ValueError("must be the id of a topic, such as 123e4567-e89b-42d3-a456-426614174000")
    return text


def printable(text: str) -> str:
    if not text.isprintable():
        raise ValueError("must be printable text")
    return text


def choice(*allowed: str, hint: str = "") -> Callable[[str], ConfigValue]:
    """Returns a parser that accepts one of these words."""

    def parse(text: str) -> str:
        word = text.strip()
        if word not in allowed:
            raise ValueError(f"must be {' or '.join(allowed)}{hint}")
        return word

    return parse


def cleanup_policy(text: str) -> str:
    """Reads a list of policies, and returns them sorted and without duplicates."""
    words = [word.strip() for word in text.split(",")] if text.strip() else []
    if not all(word in ("compact", "delete") for word in words):
        raise ValueError("must be delete, compact, or both with a comma, or empty: nothing happens to them")
    return ",".join(sorted(set(words)))


def ratio(text: str) -> float:
    word = text.strip()
    try:
        number = float(word) if _DECIMAL.fullmatch(word) else -1.0
    except ValueError:
        number = -1.0
    if not 0.0 <= number <= 1.0:
        raise ValueError("must be a number from 0 to 1")
    return number


def throttled_replicas(text: str) -> str:
    """Reads `*` or a list like `0:1,1:2`: the partition and the broker of each replica (KIP-73)."""
    words = [word.strip() for word in text.split(",")] if text.strip() else []
    if words != ["*"] and not all(_REPLICA.fullmatch(word) for word in words):
        raise ValueError("must be * for all replicas, or a list of [partition]:[broker], such as 0:1,1:2")
    return ",".join(words)


def number_key(
    name: str, kind: str, low: int, default: int | None, synonym: str, documentation: str, high: int | None = None
) -> ConfigKey:
    top = high if high is not None else (_INT_MAX if kind == "int" else LONG_MAX)
    return ConfigKey(name, kind, integer(low, top), None if default is None else str(default), documentation, synonym)
