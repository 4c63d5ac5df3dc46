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
    """True for a minimum of any kind."""
    return keyword.startswith(("min", "exclusiveMin"))


def keeps_limit(writer: Node, keyword: str, limit: float) -> bool:
    """True if the writer has the same keyword, with a limit that is at least as strict."""
    if keyword not in writer:
        return limit == 0 and keyword not in BOUNDS and is_lower(keyword)
    return bool(writer[keyword] >= limit if is_lower(keyword) else writer[keyword] <= limit)


def listed_values(node: Node) -> list[Any] | None:
    """Those of `const` or `enum`."""
    return [node["const"]] if "const" in node else node.get("enum")


def value_key(value: Any) -> Hashable:
    """Equal for values that are equal in JSON Schema: 1 is 1.0, but not true."""
    if isinstance(value, dict):
        return frozenset((name, value_key(each)) for name, each in value.items())
    return tuple(map(value_key, value)) if isinstance(value, list) else (isinstance(value, bool), value)


def are_same(first: Any, second: Any, budget: Budget) -> bool:
    """True if two nodes, or two values of a keyword, say the same in the same way."""
    left, seen = [(first, second)], set()
    while left:
        one, other = left.pop()
        if isinstance(one, Node) and isinstance(other, Node):
            if (one, other) in seen:
                continue
            budget.spend()
            seen.add((one, other))
            if DYNAMIC in one:
                return False
        if isinstance(one, dict) and isinstance(other, dict) and one.keys() == other.keys():
            left.extend((one[key], other[key]) for key in one)
        elif isinstance(one, list) and isinstance(other, list) and len(one) == len(other):
            left.extend(zip(one, other, strict=True))
        elif isinstance(one, dict | list) or isinstance(other, dict | list) or value_key(one) != value_key(other):
            return False
    return True
