"""Checks parsed JSON against the type hints of the classes that it is meant for. Pure.

People edit a backup's manifest, and a value of the wrong type would otherwise fail in the middle of a restore.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import is_dataclass
from functools import cache
from types import NoneType, UnionType
from typing import Any, Final, get_args, get_origin, get_type_hints

_WORDS: Final = {str: "a string", int: "a whole number", float: "a number", bool: "true or false"}
_fields_of: Final[Callable[[Any], dict[str, Any]]] = cache(get_type_hints)


def check_shape(value: object, hint: Any, where: str) -> None:
    """Checks that a value has the type that `hint` describes. Missing and unknown fields are left to the constructor.

    :param where: the place of the value in its document, such as `topics[0].name`; "" for the whole document
    :raises ValueError: it has not; the message names the place, but not the value
    """
    origin = get_origin(hint)
    arguments = get_args(hint)
    if origin is UnionType:
        [other] = set(arguments) - {NoneType}
        if value is not None:
            check_shape(value, other, where)
    elif origin in (dict, Mapping):
        for key, item in _of_type(value, dict, where, "an object").items():
            check_shape(key, str, f"each name in {where}")
            check_shape(item, arguments[1], f"{where}[{key!r}]")
    elif origin in (list, Sequence):
        for index, item in enumerate(_of_type(value, list, where, "a list")):
            check_shape(item, arguments[0], f"{where}[{index}]")
    elif origin is tuple:
        _check_row(value, arguments, where)
    elif hint in _WORDS:
        if not _is_scalar(value, hint):
            raise ValueError(f"{where} must be {_WORDS[hint]}")
    elif is_dataclass(hint):
        fields = _of_type(value, dict, where, "an object")
        for name, field_hint in _fields_of(hint).items():
            if name in fields:
                check_shape(fields[name], field_hint, f"{where}.{name}".lstrip("."))
    elif hint is not Any:  # a named tuple, which JSON has as a list
        _check_row(value, tuple(_fields_of(hint).values()), where)


def _of_type(value: object, kind: type, where: str, words: str) -> Any:
    if not isinstance(value, kind):
        raise ValueError(f"{where} must be {words}")
    return value


def _check_row(value: object, hints: tuple[Any, ...], where: str) -> None:
    if not isinstance(value, list) or len(value) != len(hints):
        raise ValueError(f"{where} must be a list of {len(hints)} values")
    for index, hint in enumerate(hints):
        check_shape(value[index], hint, f"{where}[{index}]")


def _is_scalar(value: object, hint: type) -> bool:
    """Returns True if the value has this type, and a request can carry it."""
    if isinstance(value, str):
        return hint is str and value.encode(errors="replace").decode() == value  # JSON allows half a character
    if type(value) is int:
        return hint in (int, float) and -(2**63) <= value < 2**63
    return type(value) is hint
