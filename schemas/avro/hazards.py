"""Changes that Avro's rules allow, although a reader then fails or gets other values than were written. Pure."""

import re
from collections.abc import Iterator
from typing import Any, Final

from .model import Field, Strictness, Type, is_default_of

ANOTHER_FIELD: Final = "Keep the type, and add a field with another name and a default."
_LOSSES: Final = {
    ("int", "float"): "numbers above 16,777,216 are rounded",
    ("long", "float"): "numbers above 16,777,216 are rounded",
    ("long", "double"): "numbers above 2^53 are rounded",
    ("bytes", "string"): "bytes that are not UTF-8 cannot be read",
}
_GENERATED_TEXT: Final = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:|[0-9a-f]{8}-?([0-9a-f]{4}-?){3}[0-9a-f]{12}", re.I)
_SECONDS_IN_2001: Final = 10**9


def value_hazards(reader: Type, writer: Type, change: str) -> Iterator[tuple[str, str]]:
    """Yields problems and remedies for two types that match. `change` tells their difference, from old to new."""
    if loss := _LOSSES.get((writer.kind, reader.kind)):
        yield f"{change}, so {loss}", ANOTHER_FIELD
    if reader.logical_type != writer.logical_type:
        yield f"{change}, but values are not converted, so they change their meaning or type", ANOTHER_FIELD
    elif reader.logical_type == "decimal":
        precision, scale = _digits(reader)
        written_precision, written_scale = _digits(writer)
        if scale != written_scale:
            yield f"{change}, so Java reads the decimal point in the wrong place", ANOTHER_FIELD
        elif precision != written_precision and not _is_at_least(precision, written_precision):
            yield f"{change}, so long numbers do not fit the reader's precision", ANOTHER_FIELD


def branch_hazards(first: Type, exact: Type) -> Iterator[tuple[str, str]]:
    """Yields the problem and the remedy if readers may choose different branches of a union.

    Java takes the branch of a union that has the writer's very type, but fastavro the first one that fits.
    """
    if exact.full_name:
        problem = f"has both {first.full_name} and {exact.full_name}, which some readers mix up"
        yield problem, "Give them different names, without aliases for each other."
    elif loss := _LOSSES.get((exact.kind, first.kind)):
        problem = f"has {first.kind} before {exact.kind} in a union, and some readers take the first, so {loss}"
        yield problem, f"Put {exact.kind} first."


def default_hazards(field: Field) -> Iterator[tuple[str, str]]:
    """Yields problems and remedies for a reader's field that takes its default, because the writer lacks it."""
    if not is_default_of(field.default, field.type):
        problem = f"has a default that is not a value of {field.type}, so a record without the field cannot be read"
        yield problem, "Correct the default in the version that reads."
    elif not is_default_of(field.default, field.type, Strictness.EVERY_READER):
        problem = "has a default that does not fit the first branch of its union, which some readers require"
        yield problem, "Put the default's branch first in the version that reads."
    elif field.type.kind == "union" and field.default == []:
        problem = "is a union with the default [], on which Avro 1.12.1 for Java fails"
        yield problem, "Use a plain array, or null as the first branch and the default."


def describe(schema: Type) -> str:
    """Returns a type with its logical type, such as `bytes (decimal 9,2)`."""
    if schema.logical_type == "decimal":
        return "{} (decimal {},{})".format(schema, *_digits(schema))
    return f"{schema} ({schema.logical_type})" if schema.logical_type else str(schema)


def looks_generated(field: Field) -> bool:
    """Returns whether a default looks like the present time or a random id."""
    default = field.default
    schema = field.type
    if any(
        branch.logical_type.startswith(("date", "time", "local-time", "uuid")) for branch in (schema, *schema.members)
    ):
        return isinstance(default, int | str)
    if isinstance(default, str):
        return bool(_GENERATED_TEXT.match(default))
    return isinstance(default, int | float) and default > _SECONDS_IN_2001


def _digits(decimal: Type) -> tuple[Any, Any]:
    return decimal.properties.get("precision"), decimal.properties.get("scale", 0)


def _is_at_least(number: Any, other: Any) -> bool:
    return isinstance(number, int) and isinstance(other, int) and number >= other
