"""Divides the values that a writer allows into cases without alternatives.

The cases together may hold more values than the writer allows, but never fewer. That keeps proof.py sound.
"""

import math
from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import Any, Final, NamedTuple

from .alternatives import Unions
from .findings import Budget
from .graph import ANYTHING, NOTHING, Node
from .limits import BOUNDS, SIZES, is_lower, listed_values
from .patterns import surely_matches
from .validation import ExactValidation, UndecidedError

_TYPES: Final = ("object", "array", "string", "integer", "number", "boolean", "null")
_ALL_VALUES: Final[dict[str, list[Any]]] = {"null": [None], "boolean": [False, True]}
_DEPTH: Final = 3  # how far it looks for a required property that can have no value


class Case(NamedTuple):
    """The values of one type that fit all of these nodes. Here, "number" means those that are not integers."""

    nodes: tuple[Node, ...]
    type: str
    values: list[Any] | None = None
    """All of them, if they can be listed."""

    def rules(self, keyword: str) -> list[Any]:
        """Returns the values that the nodes have for a keyword."""
        return [node[keyword] for node in self.nodes if keyword in node]

    def required(self) -> set[str]:
        """Returns the properties that each of these objects has."""
        return {name for names in self.rules("required") for name in names}

    def property(self, name: str) -> tuple[Node, ...]:
        """Returns the subschemas that this property is known to match."""
        return tuple(subschema for node in self.nodes for subschema in property_schemas(node, name, in_doubt=False))

    def item(self, index: int) -> tuple[Node, ...]:
        """Returns the subschemas that this item is known to match."""
        return tuple(item_schema(node, index) for node in self.nodes)

    def strictness(self, keyword: str, limit: float) -> tuple[float, bool]:
        """Orders the limits of one side: the greater one allows less."""
        limit = limit if is_lower(keyword) else -limit
        is_exclusive = keyword.startswith("exclusive")
        if self.type == "number":
            return limit, is_exclusive
        return math.floor(limit) + 1 if is_exclusive else math.ceil(limit), False

    def limit(self, *, lower: bool) -> tuple[float, bool]:
        """Returns the strictness of the limit for the number, or for the size."""
        keywords = [keyword for keyword in SIZES.get(self.type, BOUNDS) if is_lower(keyword) == lower]
        limits = [self.strictness(keyword, rule) for keyword in keywords for rule in self.rules(keyword)]
        return max(limits, default=(0 if lower and self.type in SIZES else -math.inf, False))


def property_schemas(node: Node, name: str, *, in_doubt: bool) -> list[Node]:
    """Returns the subschemas that apply to a property. `in_doubt` says whether to include those that may apply."""
    results = [
        (surely_matches(pattern, name), subschema) for pattern, subschema in node.get("patternProperties", {}).items()
    ]
    subschemas = [subschema for result, subschema in results if result or (result is None and in_doubt)]
    if name in node.get("properties", ()):
        subschemas.append(node["properties"][name])
    elif not any(result or (result is None and not in_doubt) for result, _ in results):
        subschemas.append(node.get("additionalProperties", ANYTHING))
    return [subschema for subschema in subschemas if subschema is not ANYTHING]


def item_schema(node: Node, index: int) -> Node:
    """Returns the subschema that applies to an item."""
    prefix = node.get("prefixItems", ())
    subschema: Node = prefix[index] if index < len(prefix) else node.get("items", ANYTHING)
    return subschema


def has_type(node: Node, name: str) -> bool:
    """Returns True if its `type` allows the values of such a case."""
    return not {name, "number" if name == "integer" else name}.isdisjoint(node.get("type", _TYPES))


class Cases:
    """All methods raise `TooComplexError` when the budget is spent."""

    def __init__(self, budget: Budget, unions: Unions) -> None:
        self._budget = budget
        self._unions = unions

    def of(self, nodes: Sequence[Node], types: Sequence[str] = _TYPES, depth: int = _DEPTH) -> Iterator[Case]:
        """Returns the cases for the values that fit all nodes. Those that certainly have no value are left out."""
        for flat in self._choices((), tuple(nodes), types):
            for name in types:
                if all(has_type(node, name) for node in flat):
                    case = Case(flat, name, self._values(flat, name))
                    if not self._is_empty(case, depth):
                        yield case

    def are_none(self, nodes: Sequence[Node], types: Sequence[str] = _TYPES, depth: int = _DEPTH) -> bool:
        """Returns True if it is certain that no value fits all nodes."""
        return next(self.of(nodes, types, depth), None) is None

    def allows(self, node: Node, value: Any) -> bool | None:
        """Returns whether a value fits a node, or None if libraries may disagree."""
        try:
            return self._validation.allows(node, value)
        except UndecidedError:
            return None

    @cached_property
    def _validation(self) -> ExactValidation:
        return ExactValidation(self._budget, self._unions)

    def _choices(
        self, taken: tuple[Node, ...], left: tuple[Node, ...], types: Sequence[str], decided: tuple[int, ...] = ()
    ) -> Iterator[tuple[Node, ...]]:
        """Yields each way to choose one alternative of every union.

        A node that has a chosen alternative keeps that one. `decided` has the ids of unions that need no search for it.
        """
        self._budget.spend(1 + len(taken))
        nodes = dict.fromkeys(taken)
        pending = list(left)
        while pending:
            if (node := pending.pop()) not in nodes:
                nodes[node] = None
                pending.extend(node.get("allOf", ()))
        if any(node.get("not") is ANYTHING for node in nodes):
            return
        types = [name for name in types if all(has_type(node, name) for node in nodes)]
        unions = (node[keyword] for node in nodes for keyword in ("anyOf", "oneOf") if keyword in node)
        union = next((union for union in unions if id(union) not in decided and nodes.keys().isdisjoint(union)), None)
        if union is None:
            yield tuple(nodes)
        for branch in union if union and types else ():
            yield from self._choices(tuple(nodes), (branch,), types, (*decided, id(union)))

    def _values(self, nodes: tuple[Node, ...], name: str) -> list[Any] | None:
        listed = next((values for values in map(listed_values, nodes) if values is not None), _ALL_VALUES.get(name))
        if listed is None:
            return None
        values = [spelling for value in listed if _type_of(value) == name for spelling in _spellings(value)]
        self._budget.spend(len(values))
        others = [node for node in nodes if node.get("enum") is not listed or not node.keys() <= {"enum", "type"}]
        return [value for value in values if all(self.allows(node, value) is not False for node in others)]

    def _is_empty(self, case: Case, depth: int) -> bool:
        if case.values is not None:
            return not case.values
        if case.limit(lower=True)[0] > -case.limit(lower=False)[0]:
            return True
        properties = map(case.property, sorted(case.required()) if case.type == "object" and depth else ())
        # One schema alone seldom contradicts itself.
        return any(
            self.are_none(subschemas, depth=depth - 1)
            for subschemas in properties
            if len(subschemas) > 1 or NOTHING in subschemas
        )


def _type_of(value: Any) -> str:
    if isinstance(value, float):
        return "integer" if value.is_integer() else "number"
    return {dict: "object", list: "array", str: "string", int: "integer", bool: "boolean"}.get(type(value), "null")


def _spellings(value: Any) -> list[Any]:
    """Returns the ways to write a value. An enum with 1 also allows 1.0, which is not an integer in draft 4."""
    spellings = (_with_numbers(value, int), _with_numbers(value, float))
    return list({repr(spelling): spelling for spelling in (value, *spellings)}.values())


def _with_numbers(value: Any, kind: type) -> Any:
    if isinstance(value, dict):
        return {name: _with_numbers(member, kind) for name, member in value.items()}
    if isinstance(value, list):
        return [_with_numbers(element, kind) for element in value]
    return kind(value) if _type_of(value) == "integer" and abs(value) < 2**53 else value
