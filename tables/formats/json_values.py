"""Parses JSON without rounding anything, and converts the values for the parts of a record."""

import json
import math
import re
from contextlib import suppress
from decimal import Decimal
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from ...base.exact_json import NUMBER_CLASSES, RepeatedNameError, parse_json
from ...schemas.schema import InvalidRecordError
from .casts import family, require
from .json_types import Part, integers_of

NUMBERS: Final = ("integer", "number")
_TEXT_DEPTH_MAX: Final = 400
"""Python's own limit on recursion would refuse different records in each version."""
_DECIMAL_TEXT: Final = re.compile(r"-?[0-9]{1,99}(\.[0-9]{1,99})?([eE][-+]?[0-9]{1,3})?")
"""Such as "2.50", which is how many programs keep JSON from rounding a decimal."""
quote: Final = json.JSONEncoder(ensure_ascii=False).encode

type Place = tuple[str | int, ...]
"""The names and list indexes that lead to a value in a record."""


def parse(data: bytes, path: str = "$") -> Any:
    """Parses JSON, with fractions as decimals so that nothing is rounded yet. It accepts NaN, which Python writes.

    :raises InvalidRecordError: it is not JSON. The message calls the record `path`.
    """
    try:
        return parse_json(data, unique_names=True)
    except json.JSONDecodeError as error:
        raise InvalidRecordError(f"{path} is not valid JSON, from character {error.pos + 1}") from None
    except RepeatedNameError:
        raise InvalidRecordError(f"{path} has an object in which a name occurs twice") from None
    except ValueError:
        raise InvalidRecordError(f"{path} is not UTF-8, is nested too deeply, or has a huge number") from None


def dump(value: Any, depth: int = 0) -> str:
    """Returns the JSON text of a parsed value, without spaces.

    :raises InvalidRecordError: it has too many levels
    """
    if depth > _TEXT_DEPTH_MAX:
        raise InvalidRecordError(f"a JSON value has more than {_TEXT_DEPTH_MAX} levels")
    if isinstance(value, dict):
        members = [f"{dump(str(name))}:{dump(member, depth + 1)}" for name, member in value.items()]
        return "{" + ",".join(members) + "}"
    if isinstance(value, list):
        return "[" + ",".join([dump(element, depth + 1) for element in value]) + "]"
    if type(value) in NUMBER_CLASSES:
        return str(value)
    return quote(value).encode(errors="backslashreplace").decode()  # half of a surrogate pair becomes its escape again


def converted(value: Any, part: Part, place: Place = (), extra: dict[Any, Any] | None = None) -> Any:
    """Returns what `array_of` takes for a parsed value, and adds the properties that the schema lacks to `extra`.

    :raises InvalidRecordError: the value does not fit
    """
    kind = type(value)
    if value is None or (kind is int and value in part.integers) or (kind is bool and part.kind == "boolean"):
        return value
    if kind is str and part.kind == "string" and _is_unicode(value):
        return value
    if part.kind == "text":
        return dump(value)
    if kind is dict and part.kind == "object":
        return _converted_object(value, part, place, extra)
    if kind is dict and part.kind == "map" and all(map(_is_unicode, value)):
        return [(key, converted(member, part.children["item"], (*place, key), extra)) for key, member in value.items()]
    if kind is list and part.kind == "array":
        return [converted(item, part.children["item"], (*place, index), extra) for index, item in enumerate(value)]
    if kind in NUMBER_CLASSES and part.kind in NUMBERS and (number := number_for(value, part.type)) is not None:
        return number
    is_decimal_text = kind is str and pa.types.is_decimal(part.type) and _DECIMAL_TEXT.fullmatch(value)
    if is_decimal_text and (number := number_for(Decimal(value), part.type)) is not None:
        return number
    if part.other_form and (usual_form := part.other_form(value)) is not None:
        return usual_form
    raise InvalidRecordError(f"{part.path} has a value that does not fit the type {part.type}")


def _converted_object(members: dict[str, Any], part: Part, place: Place, extra: dict[Any, Any] | None) -> Any:
    row = {}
    for name, member in members.items():
        if name in part.children:
            try:
                row[name] = converted(member, part.children[name], (*place, name), extra)
            except InvalidRecordError:
                if extra is None or name not in part.loose_names:
                    raise
                add_extra(extra, (*place, name), member)
        elif extra is not None and part.is_open:
            add_extra(extra, (*place, name), member)
        else:
            raise InvalidRecordError(f"{part.path} has the field {name[:100]!r}, which its schema lacks")
    return row


def add_extra(extra: dict[Any, Any], place: Place, value: Any) -> None:
    """Puts a value into `extra`, at the place that it has in its record."""
    *outer_steps, name = place
    for step in outer_steps:
        extra = extra.setdefault(step, {})
    extra[name] = value


def _is_unicode(text: str) -> bool:
    """Returns False if the text has half of a surrogate pair, which JSON allows and Arrow does not."""
    if not text.isascii():
        try:
            text.encode()
        except UnicodeEncodeError:
            return False
    return True


def number_for(value: int | Decimal, arrow_type: pa.DataType) -> int | float | Decimal | None:
    """Converts a number for an Arrow type. Returns None if the type cannot hold it."""
    if pa.types.is_floating(arrow_type):
        exact = Decimal(value)
        number = float(exact)
        if isinstance(value, int):  # JavaScript writes a large double as its shortest digits, filled up with zeros
            return number if number == value or Decimal(repr(number)) == value else None
        return number if math.isfinite(number) or not exact.is_finite() else None
    if isinstance(value, Decimal) and not (value.is_finite() and (value.is_zero() or abs(value.adjusted()) < 99)):
        return None
    if pa.types.is_decimal(arrow_type):
        numerator, denominator = value.as_integer_ratio()
        scaled, rest = divmod(numerator * 10**arrow_type.scale, denominator)
        return None if rest or abs(scaled) >= 10**arrow_type.precision else Decimal(f"{scaled}e-{arrow_type.scale}")
    whole = int(value)
    return whole if whole == value and whole in integers_of(arrow_type) else None


def array_of(rows: list[Any], part: Part) -> pa.Array:
    """Returns an array of the part's type for values from `converted`.

    :raises InvalidRecordError: a text is not the date or the time that it should be
    """
    return finished(pa.array(rows, read_type(part, is_fast=False)), part, is_fast=False)


def read_type(part: Part, *, is_fast: bool) -> pa.DataType:
    """Returns the type in which a part is first read, by pyarrow's reader if `is_fast`.

    Times are read as strings. Where pyarrow's reader cannot be trusted, it gets the type null, and so refuses values.
    """
    if is_fast and not is_read_fast(part):
        return pa.null()
    inner = {name: read_type(child, is_fast=is_fast) for name, child in part.children.items()}
    if part.kind == "object":
        return pa.struct(inner)
    if inner:
        return pa.map_(pa.string(), inner["item"]) if part.kind == "map" else pa.list_(inner["item"])
    return pa.string() if part.kind == "string" else part.type


def is_read_fast(part: Part) -> bool:
    """Returns True if pyarrow's reader can read values of this kind."""
    return part.kind not in ("text", "map") and not pa.types.is_decimal(part.type)


def finished(array: pa.Array, part: Part, *, is_fast: bool) -> pa.Array:
    """Turns a new array of `read_type` into one of the part's type.

    :raises InvalidRecordError: a value does not fit, or pyarrow's reader may have changed it
    """
    if array.null_count == len(array):
        return pa.nulls(len(array), part.type)
    if part.kind == "blank":
        require(not (pa.types.is_list(part.type) and len(array.values)), f"{part.path} is not empty")
        return array
    if part.kind == "object":
        pairs = zip(array.flatten(), part.children.values(), strict=True)
        fields = [finished(values, child, is_fast=is_fast) for values, child in pairs]
        return pa.StructArray.from_arrays(fields, fields=part.type, mask=array.is_null())
    if part.kind == "map":
        items = finished(array.items, part.children["item"], is_fast=is_fast)
        return pa.MapArray.from_arrays(array.offsets, array.keys, items, type=part.type, mask=array.is_null())
    if part.kind == "array":
        items = finished(array.values, part.children["item"], is_fast=is_fast)
        return pa.ListArray.from_arrays(array.offsets, items, type=part.type, mask=array.is_null())
    if is_fast and pa.types.is_floating(part.type) and pc.max(pc.abs(array)).as_py() >= 2**53:
        raise InvalidRecordError(f"{part.path} may have been rounded")
    if array.type == part.type:
        return array
    with suppress(pa.ArrowInvalid):
        return array.cast(part.type)
    return _parse_times(array, part)


def _parse_times(array: pa.StringArray, part: Part) -> pa.Array:
    """Parses the dates or times that Arrow's cast has refused."""
    try:  # RFC 3339 also allows small letters, and any number of digits
        texts = pc.replace_substring_regex(pc.ascii_upper(array), r"(\.\d{6})\d+", r"\1")
        is_local = pc.match_substring_regex(texts, r"[T ][\d:.]+$")  # as pydantic writes a naive datetime
        if family(part.type) == "local timestamp":
            has_zone = pc.match_substring_regex(texts, r"[T ][\d:.]+[-+Z]")
            require(not has_zone.true_count, f"{part.path} has a time zone, and its column has none")
        if not (is_local.true_count and getattr(part.type, "tz", None)):
            return texts.cast(part.type)
        require(part.timezone, f'{part.path} has no time zone; name one, as in timezone="UTC"')
        local = pc.assume_timezone(pc.if_else(is_local, texts, None).cast(pa.timestamp("us")), part.timezone)
        return pc.coalesce(local.cast(part.type), pc.if_else(is_local, None, texts).cast(part.type))
    except pa.ArrowInvalid:
        raise InvalidRecordError(f"{part.path} is not one valid {family(part.type)} in the form of RFC 3339") from None
