"""The keywords that limit a number, a length or a count, and the equality of values and of nodes."""

from collections.abc import Hashable, Iterable
from typing import Any, Final

from .findings import Budget
from .graph import DYNAMIC, Node

SIZES: Final = {
    "string": ("minLength", "maxLength"),
    "array": ("minItems", "maxItems"),
    "object": ("minProperties", "maxProperties"),
}
BOUNDS: Final = ("minimum", "exclusiveMinimum", "maximum", "exclusiveMaximum")

type _Pair = tuple[Node, Node]


def is_lower(keyword: str) -> bool:
    """Returns True for a minimum of any kind."""
    return keyword.startswith(("min", "exclusiveMin"))


def keeps_limit(writer: Node, keyword: str, limit: float) -> bool:
    """Returns True if the writer has the same keyword, with a limit that is at least as strict."""
    if keyword not in writer:
        return limit == 0 and keyword not in BOUNDS and is_lower(keyword)
    return bool(writer[keyword] >= limit if is_lower(keyword) else writer[keyword] <= limit)


def listed_values(node: Node) -> list[Any] | None:
    """Returns the values of `const` or `enum`."""
    return [node["const"]] if "const" in node else node.get("enum")


def value_key(value: Any) -> Hashable:
    """Returns a key that is equal for values that are equal in JSON Schema: 1 is 1.0, but not true."""
    if isinstance(value, dict):
        return frozenset((name, value_key(member)) for name, member in value.items())
    return tuple(map(value_key, value)) if isinstance(value, list) else (isinstance(value, bool), value)


class Equality:
    """Compares nodes, and remembers the results, because many alternatives may refer to one large definition."""

    def __init__(self, budget: Budget) -> None:
        self._budget = budget
        self._results: dict[_Pair, bool] = {}

    def are_same(self, first: Any, second: Any) -> bool:
        """Returns True if two nodes, or two values of a keyword, say the same in the same way."""
        left: list[tuple[Any, Any, _Pair | None]] = [(first, second, None)]
        parents: dict[_Pair, _Pair | None] = {}
        while left:
            value, other, parent = left.pop()
            if isinstance(value, Node) and isinstance(other, Node):
                pair = (value, other)
                if pair in parents or self._results.get(pair):
                    continue
                self._budget.spend()
                parents[pair] = parent
                parent = pair
            members = None if parent in self._results else _paired_members(value, other)
            if members is None:
                while parent is not None:
                    self._results[parent] = False
                    parent = parents[parent]
                return False
            left.extend((*member, parent) for member in members)
        self._results |= dict.fromkeys(parents, True)
        return True


def _paired_members(value: Any, other: Any) -> Iterable[tuple[Any, Any]] | None:
    """Returns what is left to compare inside two values, or None if they already differ."""
    if isinstance(value, Node) and DYNAMIC in value:
        return None
    if isinstance(value, dict) and isinstance(other, dict) and value.keys() == other.keys():
        return ((value[key], other[key]) for key in value)
    if isinstance(value, list) and isinstance(other, list) and len(value) == len(other):
        return zip(value, other, strict=True)
    if isinstance(value, dict | list) or isinstance(other, dict | list) or value_key(value) != value_key(other):
        return None
    return ()
