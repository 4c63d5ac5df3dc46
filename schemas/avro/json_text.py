"""JSON as Java's Avro library reads and writes it. A schema's GUID is a hash of this text, so each byte counts."""

import json
import math
import re
from decimal import Decimal
from typing import Any, Final, NoReturn

from ..schema import InvalidSchemaError

_STRING_OR_COMMENT: Final = re.compile(r'("(?:[^"\\]|\\.)*+"?)|//[^\r\n]*|/\*.*?(\*/|\Z)', re.DOTALL)
_ESCAPE: Final = re.compile(r"\\(?:u(....)|.)")


def read_json(text: str) -> Any:
    """Comments are allowed.

    :raises InvalidSchemaError: it is not JSON
    """
    try:
        value = json.loads(_STRING_OR_COMMENT.sub(_without_comment, text), parse_constant=_refuse)
        json.dumps(value, ensure_ascii=False).encode()
    except UnicodeEncodeError:
        raise InvalidSchemaError("the schema has half of a surrogate pair, which is not Unicode") from None
    except ValueError as error:
        raise InvalidSchemaError(f"the schema is not JSON: {error}") from None
    return value


def write_json(value: Any) -> str:
    """Returns JSON without spaces, and with Java's spelling of numbers and escapes."""
    match value:
        case dict():
            return "{" + ",".join(f"{write_json(key)}:{write_json(item)}" for key, item in value.items()) + "}"
        case list() | tuple():
            return "[" + ",".join(map(write_json, value)) + "]"
        case float():
            return _double(value)
    text = json.dumps(value, ensure_ascii=False)
    return _ESCAPE.sub(lambda match: rf"\u{match[1].upper()}" if match[1] else match[0], text)


def _without_comment(match: re.Match[str]) -> str:
    if match[1] or match[2] == "":  # a string, or a comment without an end
        return match[0]
    return re.sub(r"[^\n]", " ", match[0])  # errors keep their line and column


def _refuse(word: str) -> NoReturn:
    raise ValueError(f"{word} needs quotes")


def _double(number: float) -> str:
    if not math.isfinite(number):
        return f'"{json.dumps(number)}"'
    if number == 0 or 1e-3 <= abs(number) < 1e7:
        return repr(number)
    exact = Decimal(repr(number))
    digits = "".join(map(str, exact.as_tuple().digits)).rstrip("0")
    sign = "-" if number < 0 else ""
    return f"{sign}{digits[0]}.{digits[1:] or 0}E{exact.adjusted()}"
