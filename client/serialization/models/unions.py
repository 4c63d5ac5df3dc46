"""Chooses the member of a union by what a record says it is: by its name in Avro, or by a tag.

Left to itself, pydantic takes any member whose fields fit. An event that its own class refuses, or one of an unknown
kind, would then be read as another event.
"""

from collections.abc import Iterable
from itertools import combinations
from typing import Any, NamedTuple

from .places import ANYTHING, ClassShape, Every, Place


class NamedRecord(NamedTuple):
    """The fields of an Avro record, with what its schema calls it."""

    fields: dict[str, Any]
    names: list[str]
    """Its name and its aliases, without namespaces."""
    has_alternatives: bool
    """True if the schema allows other records in the same place."""


def missing_tag(places: Iterable[Place]) -> str | None:
    """Describes the first union whose members cannot be told apart in JSON, if there is one."""
    for place in places:
        for first, second in combinations(place.classes, 2):
            if not (first.is_discriminated and second.is_discriminated) and not first.tags_against(second):
                return (
                    f"in {place.path}, {first.name} and {second.name} have no tag, so in JSON one could be read as the "
                    f'other; give each a field such as `kind: Literal["{first.name.lower()}"]`, or if they are in '
                    "different topics, pass a dict from topics to types. For existing records, use pydantic's "
                    "Discriminator with a function"
                )
    return None


def check_tags(content: Any, place: Place) -> None:
    """Checks that JSON has the tag of each union. If several tags have defaults, pydantic would guess.

    :raises ValueError: one is missing or unknown
    """
    if not place.contains_plain_union:
        return
    if isinstance(content, list):
        for index, item in enumerate(content):
            check_tags(item, place.item(index))
    elif isinstance(content, dict):
        shape = _class_without_name(NamedRecord(content, [], has_alternatives=False), place)
        if shape is None:
            for value in content.values():
                check_tags(value, place.contents.get(Every.VALUE, ANYTHING))
        else:
            for name, inner in shape.fields.items():
                if inner.contains_plain_union:
                    check_tags(content.get(name), inner)


def with_members_chosen(content: Any, place: Place) -> Any:
    """Returns the content of an Avro record in a form that the type's library can read in only one way.

    A `NamedRecord` becomes an instance if its name chooses among several classes, and a dict otherwise.

    :raises ValueError: a record is none of the classes of its place, or does not say which one it is
    """
    if isinstance(content, list):
        return [with_members_chosen(item, place.item(index)) for index, item in enumerate(content)]
    if isinstance(content, dict):
        content = NamedRecord(content, names=[], has_alternatives=False)
    if not isinstance(content, NamedRecord):
        return content
    with_name = [shape for shape in place.classes if shape.name in content.names]
    is_chosen_by_name = len(with_name) == 1 and len(place.classes) > 1
    shape = with_name[0] if len(with_name) == 1 else _class_without_name(content, place)
    if shape is None:
        values = place.contents.get(Every.VALUE, ANYTHING)
        return {key: with_members_chosen(value, values) for key, value in content.fields.items()}
    fields = {key: with_members_chosen(value, shape.fields.get(key, ANYTHING)) for key, value in content.fields.items()}
    return shape.build(fields) if is_chosen_by_name else fields


def classes_for(fields: dict[str, Any], place: Place) -> list[ClassShape]:
    """Returns the classes of a place that the tags among these fields allow."""
    tags = {name: fields[name] for name in place.tags if name in fields}
    return [shape for shape in place.classes if _allows(shape, tags)]


def _class_without_name(record: NamedRecord, place: Place) -> ClassShape | None:
    """Returns the class of a record whose name does not decide, or None to leave that to the library."""
    if len(place.classes) == 1 and not record.has_alternatives:
        return place.classes[0]
    with_tags = classes_for(record.fields, place)
    if len(with_tags) == 1 and place.tags & record.fields.keys() & with_tags[0].literals.keys():
        return with_tags[0]
    takes_any_dict = place.is_any or Every.VALUE in place.contents
    if takes_any_dict or all(shape.is_discriminated for shape in place.classes):
        return None
    expected = " or ".join(shape.name for shape in place.classes)
    if record.names:
        raise ValueError(f"{place.path} must be {expected}, but the name of its Avro record is {record.names[0]}")
    if place.tags & record.fields.keys() or not place.tags:
        raise ValueError(f"{place.path} must be {expected}, but its tag is missing or unknown")

    # A record from before the union has no tag. If only one class can do without, the library has no other choice.
    with_default = [shape for shape in place.classes if place.tags.isdisjoint(shape.required_literals)]
    if len(with_default) == 1:
        return with_default[0]
    raise ValueError(
        f"{place.path} must be {expected}, but it has no tag. If it is older than the union, let only the tag of its "
        "own class have a default"
    )


def _allows(shape: ClassShape, tags: dict[str, Any]) -> bool:
    return all(value in shape.literals[name] for name, value in tags.items() if name in shape.literals)
