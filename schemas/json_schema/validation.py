"""Validates values with the library jsonschema, in a bounded number of steps, and with RE2 for all patterns."""

from collections.abc import Callable, Hashable, Iterator
from fractions import Fraction
from typing import Any, override

from jsonschema import Draft202012Validator, ValidationError, validators

from .alternatives import Unions
from .findings import Budget
from .graph import COMBINATIONS, DYNAMIC, NO_FRACTION, Node
from .limits import value_key
from .patterns import matches, surely_matches

type Errors = Iterator[ValidationError]


class UndecidedError(Exception):
    """Libraries may disagree on whether this value is valid."""


class Validation:
    """Validates records. A pattern that RE2 cannot run refuses nothing."""

    _is_exact = False

    def __init__(self, budget: Budget) -> None:
        self._budget = budget
        counted = {keyword: self._counted(function) for keyword, function in self._keywords().items()}
        self._class = validators.extend(Draft202012Validator, counted)

    def _keywords(self) -> dict[str, Any]:
        return dict(Draft202012Validator.VALIDATORS) | {
            "pattern": self._pattern,
            "patternProperties": self._pattern_properties,
            "additionalProperties": self._additional_properties,
            "unevaluatedProperties": self._unevaluated_properties,
            "multipleOf": self._multiple_of,
            NO_FRACTION: self._no_fraction,
            DYNAMIC: self._dynamic,
        }

    def errors(self, node: Node, value: Any) -> Errors:
        """Returns the ways in which a value violates a node.

        :raises TooComplexError: the budget is spent
        """
        yield from self._class(node).iter_errors(value)

    def allows(self, node: Node, value: Any) -> bool:
        """Returns True if a value fits a node.

        :raises TooComplexError: the budget is spent
        """
        return next(self.errors(node, value), None) is None

    def _counted(self, function: Callable[..., Any]) -> Callable[..., Any]:
        def counted(*arguments: Any) -> Any:
            self._budget.spend(5)
            return function(*arguments)

        return counted

    def _doubt(self) -> None:
        if self._is_exact:
            raise UndecidedError

    def _matches(self, pattern: str, text: str) -> bool | None:
        if (result := (surely_matches if self._is_exact else matches)(pattern, text)) is None:
            self._doubt()
        return result

    def _pattern(self, validator: Any, pattern: str, value: Any, node: Node) -> Errors:
        if isinstance(value, str) and self._matches(pattern, value) is False:
            yield ValidationError("pattern")

    def _pattern_properties(self, validator: Any, patterns: dict[str, Node], value: Any, node: Node) -> Errors:
        for name in value if isinstance(value, dict) else ():
            for pattern, inner in patterns.items():
                if self._matches(pattern, name):
                    yield from validator.descend(value[name], inner, path=name)

    def _is_declared(self, node: Node, name: str) -> bool:
        patterns = node.get("patternProperties", ())
        return name in node.get("properties", ()) or any(
            self._matches(pattern, name) is not False for pattern in patterns
        )

    def _additional_properties(self, validator: Any, inner: Node, value: Any, node: Node) -> Errors:
        for name in value if isinstance(value, dict) else ():
            if not self._is_declared(node, name):
                yield from validator.descend(value[name], inner, path=name)

    def _unevaluated_properties(self, validator: Any, inner: Node, value: Any, node: Node) -> Errors:
        if not isinstance(value, dict):
            return
        self._doubt()
        applied = list(self._applied(node, value))
        if any("additionalProperties" in subschema or "unevaluatedProperties" in subschema for subschema in applied):
            return
        for name in value if "additionalProperties" not in node else ():
            if not any(self._is_declared(subschema, name) for subschema in (node, *applied)):
                yield from validator.descend(value[name], inner, path=name)

    def _applied(self, node: Node, value: dict[str, Any]) -> Iterator[Node]:
        """Yields the subschemas that apply to this very object, and that it fits."""
        inner = [subschema for keyword in COMBINATIONS for subschema in node.get(keyword, ())]
        inner += [subschema for name, subschema in node.get("dependentSchemas", {}).items() if name in value]
        if "if" in node:
            taken = ("if", "then") if self.allows(node["if"], value) else ("else",)
            inner += [node[keyword] for keyword in taken if keyword in node]
        for subschema in inner:
            if self.allows(subschema, value):
                yield subschema
                yield from self._applied(subschema, value)

    def _multiple_of(self, validator: Any, factor: float, value: Any, node: Node) -> Errors:
        """Checks `multipleOf` in decimal: the library divides floats, and finds 19.99 no multiple of 0.01."""
        if type(value) in (int, float):
            if isinstance(factor, float):
                self._doubt()
            if Fraction(str(value)) % Fraction(str(factor)):
                yield ValidationError("multipleOf")

    def _no_fraction(self, validator: Any, _: bool, value: Any, node: Node) -> Errors:
        if isinstance(value, float):
            yield ValidationError("type", validator="type", validator_value=node["type"])

    def _dynamic(self, validator: Any, _: bool, value: Any, node: Node) -> None:
        self._doubt()


class ExactValidation(Validation):
    """Validates the values that a schema lists, for a comparison. A doubt raises `UndecidedError`.

    There may be as many values as alternatives, so it looks them up. Its errors have no details.
    """

    _is_exact = True

    def __init__(self, budget: Budget, unions: Unions) -> None:
        super().__init__(budget)
        self._unions = unions
        self._enums: dict[Node, set[Hashable]] = {}

    @override
    def _keywords(self) -> dict[str, Any]:
        return super()._keywords() | {"anyOf": self._any_of, "oneOf": self._one_of, "enum": self._enum}

    def _any_of(self, validator: Any, union: list[Node], value: Any, node: Node) -> Errors:
        if not any(self.allows(branch, value) for branch in self._unions.for_value(union, value)):
            yield ValidationError("anyOf")

    def _one_of(self, validator: Any, union: list[Node], value: Any, node: Node) -> Errors:
        if sum(self.allows(branch, value) for branch in self._unions.for_value(union, value)) != 1:
            yield ValidationError("oneOf")

    def _enum(self, validator: Any, values: list[Any], value: Any, node: Node) -> Errors:
        if node not in self._enums:
            self._enums[node] = set(map(value_key, values))
        if value_key(value) not in self._enums[node]:
            yield ValidationError("enum")
