"""Translates pydantic's core schemas into the shapes of `places.py`."""

from collections.abc import Hashable, Iterator
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import cache
from typing import Any, Final

from .places import ClassShape, Every, Shape
from .pydantic_survey import CoreSchema, alias_paths, fields_in, inner_schemas, read_names

_SCALARS: Final = {cls.__name__.lower(): cls for cls in (int, float, Decimal, str, date, time, datetime, timedelta)}


class PydanticShapes:
    """Translates the schemas inside one type, which share its definitions."""

    def __init__(self, root: CoreSchema) -> None:
        self._definitions = {definition["ref"]: definition for definition in root.get("definitions", ())}

    def shapes_of(self, schema: CoreSchema, is_discriminated: bool = False) -> Iterator[Shape]:
        """Yields the shapes that a schema allows.

        :raises TypeError: it has a class that does not validate its fields
        """
        if "serialization" in schema:
            yield Shape(has_serializer=True)
        match schema["type"]:
            case "any":
                yield Shape(is_any=True)
            case kind if kind in _SCALARS:
                yield Shape(scalar=_SCALARS[kind])
            case "alias-path":  # from `_along`
                yield Shape(parts={schema["key"]: schema["schema"]})
            case "definition-ref":
                yield from self.shapes_of(self._definitions[schema["schema_ref"]], is_discriminated)
            case "model" | "dataclass" | "typed-dict" if not schema.get("root_model"):
                yield self._class_shape(schema, is_discriminated)
            case "union" | "tagged-union":
                for member in inner_schemas(schema):
                    yield from self.shapes_of(member, schema["type"] == "tagged-union")
            case "tuple" if "variadic_item_index" not in schema:
                yield Shape(parts=dict(enumerate(schema["items_schema"])))
            case "call":  # a NamedTuple
                yield Shape(parts=dict(enumerate(_argument_schemas(schema))))
            case "named-tuple":
                yield Shape(parts=dict(enumerate(field["schema"] for field in schema["fields"])))
            case _ if "values_schema" in schema:
                yield Shape(parts={Every.VALUE: schema["values_schema"]})
            case _ if "items_schema" in schema:
                for item in inner_schemas(schema):
                    yield Shape(parts={Every.ITEM: item})
            case _:
                for inner in inner_schemas(schema):
                    yield from self.shapes_of(inner, is_discriminated)

    def _class_shape(self, schema: CoreSchema, is_discriminated: bool) -> ClassShape:
        cls = schema.get("cls", dict)
        if getattr(cls, "model_config", {}).get("table"):
            raise TypeError(
                f"{cls.__name__} has table=True, so SQLModel does not validate it; use a class without a table "
                "for events, and convert between the two with `model_validate`"
            )
        body = schema
        while "schema" in body:  # validators can lie between a class and its fields
            body = body["schema"]
        parts: dict[Hashable, Any] = {Every.VALUE: body["extras_schema"]} if "extras_schema" in body else {}
        literals = {}
        required_literals = set()
        for name, field in fields_in(body).items():
            for read_name in read_names(name, field, schema.get("config", {})):
                parts[read_name] = field["schema"]
                if values := self._literal_values(field["schema"]):
                    literals[read_name] = values
                    if field["schema"]["type"] != "default" and field.get("required", True):
                        required_literals.add(read_name)
        for name, field in fields_in(body).items():
            for first, *rest in alias_paths(field.get("validation_alias", name)):
                if rest:
                    inner = _along(rest, field["schema"])
                    parts[first] = {"type": "union", "choices": [parts[first], inner]} if first in parts else inner

        @cache
        def validator() -> Any:
            from pydantic_core import SchemaValidator  # pydantic 1 lacks it, and `PydanticModel` explains that

            definitions = list(self._definitions.values())
            return SchemaValidator({"type": "definitions", "schema": schema, "definitions": definitions})

        def build(fields: dict[str, Any]) -> Any:
            return validator().validate_python(fields, strict=False)

        return ClassShape(
            cls=cls,
            parts=parts,
            literals=literals,
            required_literals=frozenset(required_literals),
            is_discriminated=is_discriminated,
            build=build,
        )

    def _literal_values(self, schema: CoreSchema) -> list[Any]:
        """Returns the values of a `Literal` as a record has them, and none for any other type."""
        if schema["type"] == "definition-ref":
            return self._literal_values(self._definitions[schema["schema_ref"]])
        if schema["type"] in ("default", "function-after", "function-before", "function-wrap"):
            return self._literal_values(schema["schema"])
        return [value.value if isinstance(value, Enum) else value for value in schema.get("expected", ())]


def _along(path: list[Any], schema: CoreSchema) -> CoreSchema:
    """Describes the objects and lists through which an `AliasPath` leads to a field."""
    for key in reversed(path):
        schema = {"type": "alias-path", "key": key, "schema": schema}
    return schema


def _argument_schemas(call: CoreSchema) -> list[CoreSchema]:
    return [argument["schema"] for argument in call["arguments_schema"].get("arguments_schema", ())]
