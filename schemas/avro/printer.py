"""Prints a schema as Java's `Schema.toString` does: a type is defined where it is first used. Pure."""

from collections.abc import Iterable
from typing import Any, Final

from .json_text import write_json
from .model import NAMED, NO_DEFAULT, PRIMITIVES, Field, Type

_KINDS: Final = PRIMITIVES | NAMED | {"array", "map", "union"}


def text_of(schema: Type, imported: Iterable[str] = (), *, is_sorted: bool = False, has_defaults: bool = True) -> str:
    """Types in `imported` are only named. `is_sorted` orders properties and aliases, whose order means nothing."""
    return write_json(_Printer(set(imported), is_sorted, has_defaults).type(schema, ""))


class _Printer:
    def __init__(self, known: set[str], is_sorted: bool, has_defaults: bool) -> None:
        self._known = known
        self._is_sorted = is_sorted
        self._has_defaults = has_defaults

    def type(self, schema: Type, namespace: str) -> Any:
        if schema.kind == "union":
            return [self.type(branch, namespace) for branch in schema.members]
        if schema.kind in NAMED:
            is_known = schema.full_name in self._known
            return _short_name(schema.full_name, namespace) if is_known else self._definition(schema, namespace)
        node: dict[str, Any] = {"type": schema.kind}
        if schema.members:
            node["items" if schema.kind == "array" else "values"] = self.type(schema.members[0], namespace)
        node |= self._value(schema.properties)
        return node if len(node) > 1 else schema.kind

    def _definition(self, schema: Type, namespace: str) -> dict[str, Any]:
        self._known.add(schema.full_name)
        node: dict[str, Any] = {"type": "error" if schema.is_error else schema.kind, "name": schema.name}
        if schema.namespace != namespace:
            node["namespace"] = schema.namespace
        if schema.doc is not None:
            node["doc"] = schema.doc
        if schema.kind == "record":
            node["fields"] = [self._field(field, schema.namespace) for field in schema.fields.values()]
        elif schema.kind == "enum":
            node["symbols"] = schema.symbols
        else:
            node["size"] = schema.size
        if schema.default_symbol is not None:
            node["default"] = schema.default_symbol
        node |= self._value(schema.properties)
        if schema.aliases:
            node["aliases"] = [_short_name(alias, schema.namespace) for alias in self._ordered(schema.aliases)]
        return node

    def _field(self, field: Field, namespace: str) -> dict[str, Any]:
        node = {"name": field.name, "type": self.type(field.type, namespace)}
        if field.doc is not None:
            node["doc"] = field.doc
        if field.default is not NO_DEFAULT and self._has_defaults:
            node["default"] = self._value(field.default)
        if field.order != "ascending":
            node["order"] = field.order
        if field.aliases:
            node["aliases"] = self._ordered(field.aliases)
        node |= self._value(field.properties)
        return node

    def _value(self, value: Any) -> Any:
        if isinstance(value, dict):
            return {key: self._value(value[key]) for key in self._ordered(value)}
        return [self._value(item) for item in value] if isinstance(value, list) else value

    def _ordered(self, names: Iterable[str]) -> list[str]:
        return sorted(names) if self._is_sorted else list(names)


def _short_name(full_name: str, namespace: str) -> str:
    own, _, name = full_name.rpartition(".")
    return name if own == namespace and name not in _KINDS else full_name
