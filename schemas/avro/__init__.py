"""Avro, as Apache Avro's Java library treats it: the ids and verdicts of other registries come from that library."""

from typing import Final

from ..formats import Codec
from ..schema import WELL_FORMED, Difference, Direction, Forms, Schema
from .comparison import differences
from .parser import parse
from .printer import text_of

_HAZARDS_MAX: Final = 10


def check(schema: Schema) -> Forms:
    """Validates a schema, and returns its texts.

    A default of the wrong type, an odd namespace or a letter outside ASCII does not raise: older registries accepted
    them, and their schemas must stay usable.
    """
    root, imported, wrong_defaults, odd_names = parse(schema, validate=True)
    problem = "has a default that is not of its type, {}, so fastavro and Java refuse the schema"
    hazards = [
        str(Difference(path, problem.format(field.type), "Correct the default.", is_incompatible=False))
        for path, field in wrong_defaults[:_HAZARDS_MAX]
    ]
    if more := len(wrong_defaults) - len(hazards):
        hazards.append(f"There are {more} more.")
    for path, name in odd_names[:1]:
        hazards.append(f"{path} has the name {name!r}. Use A-Z, a-z, 0-9 and _, and do not begin with a digit.")
    return Forms(text_of(root, imported), text_of(root, imported, is_sorted=True), " ".join(hazards), bool(hazards))


def render(schema: Schema, form: str) -> str:
    """Returns the text of a schema. With the form "resolved", the text includes the types that the schema refers to."""
    if form == WELL_FORMED:
        parse(schema, validate=True)
    return text_of(parse(schema).root) if form.lower() == "resolved" else schema.text


def compare(new: Schema, old: Schema, direction: Direction, *, lenient: bool = False) -> list[Difference]:
    """Returns the incompatible changes and the hazards. `lenient` changes nothing for Avro."""
    return differences(parse(new).root, parse(old).root, direction)


def codec(schema: Schema, message: str = "") -> Codec:
    """Returns the codec for a schema's records. Avro has no `message`."""
    from .records import AvroCodec  # only records need fastavro

    return AvroCodec(parse(schema).root)
