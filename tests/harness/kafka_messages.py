"""Random messages of any kio class, and damaged versions of their bytes."""

import dataclasses
import typing
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta
from enum import Enum
from functools import cache
from random import Random
from typing import Any, NamedTuple
from uuid import UUID

_BITS = {"i8": 7, "i16": 15, "i32": 31, "i64": 63, "BrokerId": 31, "ProducerId": 63}
_TEXTS = ("", "a", "t", "\u00fc\u20ac\U0001f600", "x" * 200)


def message_of(
    kind: Any, random: Random, *, times_ms: int = 2**31, texts: Sequence[str] = _TEXTS, numbers: Sequence[int] = ()
) -> Any:
    """A random message. Most fields have values at their limits, and times are below `times_ms`.

    :param texts: what text fields may hold
    :param numbers: what whole numbers may be besides their limits
    """
    return _message(kind, random, _Choices(times_ms, texts, numbers, (0, 1, 2)))


def parts_of(kind: Any) -> Iterator[Any]:
    """The class of a message, and those of the structures in it."""
    if dataclasses.is_dataclass(kind):
        yield kind
        hints = [field.type for field in dataclasses.fields(kind)]
    else:
        hints = typing.get_args(kind)
    for hint in hints:
        yield from parts_of(hint)


def with_arrays_of(length: int, kind: Any, random: Random) -> Any:
    """A random structure whose own arrays have this length. Arrays further inside are short."""
    choices = _Choices(2**31, _TEXTS, (), (0, 1))
    values = {}
    for name, hint in _hints(kind).items():
        array = next((part for part in (hint, *typing.get_args(hint)) if typing.get_origin(part) is tuple), None)
        if array is None:
            values[name] = _value(hint, random, choices)
        else:
            values[name] = tuple(_value(typing.get_args(array)[0], random, choices) for _ in range(length))
    return kind(**values)


class _Choices(NamedTuple):
    times_ms: int
    texts: Sequence[str]
    numbers: Sequence[int]
    lengths: Sequence[int]


@cache
def _hints(kind: Any) -> dict[str, Any]:
    hints = typing.get_type_hints(kind)
    return {field.name: hints[field.name] for field in dataclasses.fields(kind)}


def _message(kind: Any, random: Random, choices: _Choices) -> Any:
    return kind(**{name: _value(hint, random, choices) for name, hint in _hints(kind).items()})


def _value(hint: Any, random: Random, choices: _Choices) -> Any:
    arguments = typing.get_args(hint)
    if type(None) in arguments:
        kind = next(part for part in arguments if part is not type(None))
        return None if random.random() < 0.3 else _value(kind, random, choices)
    if typing.get_origin(hint) is tuple:
        return tuple(_value(arguments[0], random, choices) for _ in range(random.choice(choices.lengths)))
    if dataclasses.is_dataclass(hint):
        return _message(hint, random, choices)
    if hint is bool:
        return random.random() < 0.5
    if hint is UUID:
        return UUID(int=random.getrandbits(128) | 1)
    if "edelta" in hint.__name__:
        return timedelta(milliseconds=random.randrange(-(2**31), choices.times_ms))
    if issubclass(hint, str):
        return random.choice(choices.texts)
    if issubclass(hint, bytes):
        return random.randbytes(random.choice((0, 1, 300)))
    if issubclass(hint, Enum):
        return random.choice(list(hint))
    if issubclass(hint, datetime):
        return datetime.fromtimestamp(random.randrange(2**31), UTC)
    if issubclass(hint, float):
        return random.choice((0.0, 1.5, -1e300))
    if hint.__name__ == "u16":  # a port
        return random.choice((0, 1, 2**16 - 1))
    bits = _BITS[hint.__name__]
    return random.choice((-(2**bits), -1, 0, 1, 2**bits - 1, *choices.numbers))


def hostile(data: bytes, random: Random, count: int) -> Iterator[bytes]:
    """Damaged versions of a message: truncated, changed, with false lengths and counts, or with extra bytes."""
    for _ in range(count):
        place = random.randrange(len(data) + 1)
        match random.randrange(5):
            case 0:
                yield data[:place]
            case 1:
                yield data[:place] + random.randbytes(1) + data[place + 1 :]
            case 2:
                lie = random.choice((b"\xff\xff\xff\xff", b"\x7f\xff\xff\xff", b"\xff\xff\xff\xff\x0f", b"\x80\0\0\0"))
                yield data[:place] + lie + data[place + len(lie) :]
            case 3:
                yield data[:place] + random.randbytes(random.randrange(20))
            case 4:
                yield data + random.randbytes(random.randrange(1, 50))
