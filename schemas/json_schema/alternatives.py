"""Indexes of the alternatives of a union. Without them, a comparison would try each alternative against each."""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Sequence
from typing import Any, Final

from .graph import NOTHING, Node
from .limits import listed_values, value_key

_DEPTHS: Final = (4, 1)
"""How many levels of two alternatives must be equal. The second pairs objects that have changed only further down."""
_VALUE: Final = ("value",)
_PROPERTY_NAMES: Final = ("property names",)

type Trait = tuple[str, ...]
"""Something that tells alternatives apart: the value itself, the value of one property, or the names of properties."""


class Unions:
    """Looks up alternatives for one comparison. A union is the list of an `anyOf` or a `oneOf`."""

    def __init__(self) -> None:
        self._indexes: dict[int, _TraitIndex] = {}
        self._by_outline: dict[tuple[int, int], dict[int, list[int]]] = {}
        self._outlines: dict[tuple[Node, int], int] = {}
        self._outline_numbers: dict[Hashable, int] = {}
        self._known: dict[int, Sequence[Node]] = {}  # keeps each union alive, so that no other gets its id

    def equal_first(self, union: Sequence[Node], nodes: Sequence[Node]) -> Iterator[int]:
        """Yields each position in the union once, beginning with the alternatives that look like one of the nodes."""
        self._known[id(union)] = union
        yielded = set()
        for depth in _DEPTHS if len(union) > 1 else ():
            for node in nodes:
                for position in self._positions_by_outline(union, depth).get(self._outline(node, depth), ()):
                    if position not in yielded:
                        yielded.add(position)
                        yield position
        yield from (position for position in range(len(union)) if position not in yielded)

    def for_value(self, union: Sequence[Node], value: Any) -> list[Node]:
        """Returns the alternatives that a value may fit. It certainly fits none of the others."""
        return self._index(union).select([(_VALUE, [value_key(value)])])

    def for_objects(self, union: Sequence[Node], nodes: Sequence[Node]) -> list[Node]:
        """Returns the alternatives that an object may fit if it fits all of the nodes."""
        required = dict.fromkeys(name for node in nodes for name in node.get("required", ()))
        traits: list[tuple[Trait, list[Hashable]]] = [(_PROPERTY_NAMES, [name]) for name in required]
        traits += [(_tag(name), keys) for node in nodes for name, keys in _tags(node) if name in required]
        return self._index(union).select(traits)

    def _index(self, union: Sequence[Node]) -> _TraitIndex:
        if id(union) not in self._indexes:
            self._indexes[id(union)] = _TraitIndex(union)
        return self._indexes[id(union)]

    def _positions_by_outline(self, union: Sequence[Node], depth: int) -> dict[int, list[int]]:
        if (id(union), depth) not in self._by_outline:
            positions = self._by_outline[id(union), depth] = {}
            for position, branch in enumerate(union):
                positions.setdefault(self._outline(branch, depth), []).append(position)
        return self._by_outline[id(union), depth]

    def _outline(self, node: Node, depth: int) -> int:
        """Returns a number that two nodes share if they are equal down to this depth."""
        if (node, depth) not in self._outlines:
            contents = frozenset((keyword, self._key(rule, depth)) for keyword, rule in node.items())
            self._outlines[node, depth] = self._outline_numbers.setdefault(contents, len(self._outline_numbers))
        return self._outlines[node, depth]

    def _key(self, rule: Any, depth: int) -> Hashable:
        if isinstance(rule, Node):
            return self._outline(rule, depth - 1) if depth else None
        if isinstance(rule, dict):
            return frozenset((name, self._key(member, depth)) for name, member in rule.items())
        return tuple(self._key(member, depth) for member in rule) if isinstance(rule, list) else value_key(rule)


class _TraitIndex:
    """For each trait, the alternatives that allow only certain keys."""

    def __init__(self, union: Sequence[Node]) -> None:
        self._union = union
        self._limited: dict[Trait, set[int]] = defaultdict(set)
        self._allowing: dict[tuple[Trait, Hashable], set[int]] = defaultdict(set)
        self._unlimited: dict[Trait, set[int]] = {}
        for position, branch in enumerate(union):
            for trait, keys in _traits(branch):
                self._limited[trait].add(position)
                for key in keys:
                    self._allowing[trait, key].add(position)

    def select(self, traits: Iterable[tuple[Trait, list[Hashable]]]) -> list[Node]:
        """Returns the alternatives that allow one of a trait's keys, by the trait that leaves the fewest."""
        best = min(traits, key=lambda entry: self._count(*entry), default=None)
        if best is None:
            return list(self._union)
        trait, keys = best
        if trait not in self._unlimited:
            self._unlimited[trait] = set(range(len(self._union))) - self._limited[trait]
        positions = self._unlimited[trait].union(*(self._allowing[trait, key] for key in keys))
        return [self._union[position] for position in sorted(positions)]

    def _count(self, trait: Trait, keys: list[Hashable]) -> int:
        return len(self._union) - len(self._limited[trait]) + sum(len(self._allowing[trait, key]) for key in keys)


def _traits(branch: Node) -> Iterator[tuple[Trait, list[Hashable]]]:
    for node in (branch, *branch.get("allOf", ())):
        if (values := listed_values(node)) is not None:
            yield _VALUE, list(map(value_key, values))
        if node.get("additionalProperties") is NOTHING and "patternProperties" not in node:
            yield _PROPERTY_NAMES, list(node.get("properties", ()))
        yield from ((_tag(name), keys) for name, keys in _tags(node))


def _tags(node: Node) -> Iterator[tuple[str, list[Hashable]]]:
    """Yields the properties that list their values, with the keys of those values."""
    for name, subschema in node.get("properties", {}).items():
        if (values := listed_values(subschema)) is not None:
            yield name, list(map(value_key, values))


def _tag(name: str) -> Trait:
    return ("property", name)
