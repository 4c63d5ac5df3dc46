"""Describes what each place in a user's type can hold, in the same terms for pydantic and msgspec.

A place is the whole value, a field, or the items of a container. In a union, it has several shapes.
"""

from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass, field
from decimal import Decimal
from enum import Enum, auto
from functools import cached_property
from itertools import combinations
from typing import Any, Final


class Every(Enum):
    """The key for all items of a list, or for all values of a dict."""

    ITEM = auto()
    VALUE = auto()


@dataclass(eq=False, kw_only=True)
class Shape:
    """A container, or a value without parts."""

    parts: dict[Hashable, Any] = field(default_factory=dict)
    """The library's description of each part, by the name of a field, the index in a tuple, or `Every`."""
    scalar: type | None = None
    """The class of a number, a text or a time."""
    is_any: bool = False
    has_serializer: bool = False


@dataclass(eq=False, kw_only=True)
class ClassShape(Shape):
    """A class with fields, such as a model or a dataclass."""

    cls: type
    build: Callable[[dict[str, Any]], Any]
    """Validates the fields, and returns an instance."""
    literals: dict[str, list[Any]]
    """The allowed values of each field that could serve as a tag."""
    required_literals: frozenset[str] = frozenset()
    """Those of these fields that the library does not let a record leave out."""
    is_discriminated: bool
    """True if the library itself insists on a tag to choose this member of a union."""
    fields: dict[Hashable, Place] = field(default_factory=dict)

    @property
    def name(self) -> str:
        """The name of the class, without the arguments of a generic one."""
        return self.cls.__name__.partition("[")[0]

    def tags_against(self, other: ClassShape) -> list[str]:
        """Returns the fields whose value tells the two classes apart."""
        shared = self.literals.keys() & other.literals.keys()
        return [name for name in shared if not any(value in other.literals[name] for value in self.literals[name])]


@dataclass(eq=False)
class Place:
    """All the shapes of one place. The places of a recursive type form a cycle."""

    path: str
    classes: list[ClassShape] = field(default_factory=list)
    contents: dict[Hashable, Place] = field(default_factory=dict)
    """The places inside its containers."""
    scalars: set[type] = field(default_factory=set)
    is_any: bool = False
    has_serializer: bool = False

    @cached_property
    def tags(self) -> set[str]:
        """The fields that tell its classes apart."""
        return {name for first, second in combinations(self.classes, 2) for name in first.tags_against(second)}

    @cached_property
    def is_plain_union(self) -> bool:
        """True if the library would take any of several classes that happens to fit a record."""
        return len(self.classes) > 1 and not all(shape.is_discriminated for shape in self.classes)

    @cached_property
    def contains_plain_union(self) -> bool:
        """True if it is a plain union, or has one at any depth."""
        seen: set[Place] = set()
        waiting: list[Place] = [self]
        while waiting:
            place = waiting.pop()
            if place not in seen:
                seen.add(place)
                waiting += place.contents.values()
                waiting += [inner for shape in place.classes for inner in shape.fields.values()]
        return any(place.is_plain_union for place in seen)

    def item(self, index: int) -> Place:
        """Returns the place of an item, if this one holds a list or a tuple."""
        return self.contents.get(index) or self.contents.get(Every.ITEM, ANYTHING)


ANYTHING: Final = Place("", is_any=True)
"""A place about which the type says nothing."""


def places_in(places: list[Place], key: Hashable, classes: list[ClassShape] | None = None) -> list[Place]:
    """Returns the places that a part of a value may have, if the value has one of `places`.

    :param key: the part's name or index
    :param classes: those that the value can be, if not all classes of these places
    """
    if classes is None:
        classes = [shape for place in places for shape in place.classes]
    every = Every.ITEM if isinstance(key, int) else Every.VALUE
    owners = [place.contents for place in places] + [shape.fields for shape in classes]
    inner = [parts.get(key) or parts.get(every) for parts in owners]
    if any(place.is_any for place in places):
        inner.append(ANYTHING)
    return [place for place in dict.fromkeys(inner) if place is not None]


def wants_decimal(places: list[Place]) -> bool:
    """Returns True if a JSON number with a fraction becomes a `Decimal`. In `Decimal | float`, it becomes a float."""
    takes_float = any(place.is_any or float in place.scalars for place in places)
    return not takes_float and any(Decimal in place.scalars for place in places)


def places_of(root: Any, name: str, shapes_of: Callable[[Any], Iterable[Shape]]) -> list[Place]:
    """Returns all places of a type, beginning with that of the whole value.

    :param root: the library's description of the type
    :param shapes_of: translates one such description
    """
    places: dict[frozenset[int], Place] = {}

    def place_of(descriptions: list[Any], path: str) -> Place:
        identity = frozenset(map(id, descriptions))
        if identity in places:
            return places[identity]
        place = places[identity] = Place(path)
        contents: dict[Hashable, list[Any]] = {}
        shapes = [shape for description in descriptions for shape in shapes_of(description)]
        for shape in shapes:
            place.is_any |= shape.is_any
            place.has_serializer |= shape.has_serializer
            if shape.scalar is not None:
                place.scalars.add(shape.scalar)
            if not isinstance(shape, ClassShape):
                for key, part in shape.parts.items():
                    contents.setdefault(key, []).append(part)
            elif not any(known.cls is shape.cls and known.parts == shape.parts for known in place.classes):
                place.classes.append(shape)
                shape.fields = {key: place_of([part], f"{shape.name}.{key}") for key, part in shape.parts.items()}
        place.contents = {key: place_of(parts, f"{path}[]") for key, parts in contents.items()}
        return place

    place_of([root], name)
    return list(places.values())
