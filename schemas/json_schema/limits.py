"""The keywords that limit a number, a length or a count, and the equality of values and of nodes."""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any, Final

from .findings import Budget
from .graph import DYNAMIC, Node

SIZES: Final = {
    "string": ("minLength", "maxLength"),
    "array": ("minItems", "maxItems"),
    "object": ("minProperties", "maxProperties"),
}
BOUNDS: Final = ("minimum", "exclusiveMinimum", "maximum", "exclusiveMaximum")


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


def are_same(first: Any, second: Any, budget: Budget) -> bool:
    """Returns True if two nodes, or two values of a keyword, say the same in the same way."""
    left = [(first, second)]
    seen = set()
    while left:
        value, other = left.pop()
        if isinstance(value, Node) and isinstance(other, Node):
            if (value, other) in seen:
                continue
            budget.spend()
            seen.add((value, other))
            if DYNAMIC in value:
                return False
        if isinstance(value, dict) and isinstance(other, dict) and value.keys() == other.keys():
            left.extend((value[key], other[key]) for key in value)
        elif isinstance(value, list) and isinstance(other, list) and len(value) == len(other):
            left.extend(zip(value, other, strict=True))
        elif isinstance(value, dict | list) or isinstance(other, dict | list) or value_key(value) != value_key(other):
            return False
    return True
