"""Looks through the core schema of a pydantic type for the ways in which writing can change its values.

Anything that this module does not know counts as doubtful, and in Avro such a type's values are all read back. So a
new feature of pydantic can cost time, but cannot hide a change.
"""

from collections.abc import Mapping
from typing import Any, Final

type CoreSchema = Mapping[str, Any]

_EXACT_KINDS: Final = {
    *("none", "bool", "int", "float", "decimal", "str", "bytes", "uuid", "literal", "enum"),
    *("date", "time", "datetime", "timedelta", "list", "tuple", "set", "frozenset", "dict"),
    *("model", "model-fields", "model-field", "default", "nullable", "tagged-union", "definitions", "definition-ref"),
}
_DOUBTFUL_OPTIONS: Final = (
    *("serialization", "serialization_exclude", "serialization_exclude_if"),
    *("post_init", "custom_init", "on_error", "generic_origin"),
    *("to_lower", "to_upper", "strip_whitespace"),
)
_INNER_SCHEMAS: Final = ("schema", "items_schema", "keys_schema", "values_schema", "lax_schema", "json_schema")


class Survey:
    """The findings for one type."""

    def __init__(self, schema: CoreSchema, name: str) -> None:
        self.losses: list[str] = []
        """Describes each field whose value is always lost."""
        self.schema_mismatches: list[str] = []
        """Describes each field that is written under another name than the JSON Schema has."""
        self.is_doubtful = False
        self.classes: list[type] = []
        self._definitions = {definition["ref"]: definition for definition in schema.get("definitions", ())}
        self._visited: set[str] = set()
        self._visit(schema, name, {})

    def _visit(self, schema: CoreSchema, path: str, config: CoreSchema) -> None:
        kind = schema["type"]
        config = schema.get("config", config)
        self.is_doubtful |= _is_doubtful(schema, config)
        if function := schema.get("serialization", {}).get("function"):
            if _hides_secrets(function):
                self.losses.append(f"{path} is a secret, which is written as stars; use str, or a field_serializer")
            return  # the function decides what is written
        match kind:
            case "model":
                self.classes.append(schema["cls"])
            case "definition-ref" if schema["schema_ref"] not in self._visited:
                self._visited.add(schema["schema_ref"])
                self._visit(self._definitions[schema["schema_ref"]], path, config)
        for name, field in fields_in(schema).items():
            self._check_alias(name, field, f"{path}.{name}", config)
            self._visit(field, f"{path}.{name}", config)
        for inner in inner_schemas(schema):
            self._visit(inner, path, config)

    def _check_alias(self, name: str, field: CoreSchema, path: str, config: CoreSchema) -> None:
        written_name = field.get("serialization_alias", name)
        names = read_names(name, field, config)
        remedy = "use `alias`, or the same name as `serialization_alias` and `validation_alias`"
        if written_name not in names:
            self.losses.append(f"{path} is written as {written_name!r}, but not read by that name; {remedy}")
        elif written_name != names[0]:
            self.schema_mismatches.append(
                f"{path} is written as {written_name!r}, but its JSON Schema has {names[0]!r}; {remedy}"
            )


def _is_doubtful(schema: CoreSchema, config: CoreSchema) -> bool:
    return (
        schema["type"] not in _EXACT_KINDS
        or any(schema.get(option) for option in _DOUBTFUL_OPTIONS)
        or callable(schema.get("discriminator"))
        or (schema["type"] == "enum" and schema.get("sub_type") not in ("str", "int"))
        or any(type(value) not in (str, int, bool) for value in schema.get("expected", ()))
        or schema.get("keys_schema", {"type": "str"})["type"] != "str"  # None would become "None"
        or config.get("extra_fields_behavior") == "allow"
        or any(option.startswith(("ser_", "val_", "str_")) for option in config)
    )


def _hides_secrets(serializer: object) -> bool:
    """Recognizes pydantic's own serializers of secrets, whose names differ between its versions."""
    is_pydantics = getattr(serializer, "__module__", "") == "pydantic.types"
    return is_pydantics and "secret" in getattr(serializer, "__qualname__", "").lower()


def fields_in(schema: CoreSchema) -> Mapping[str, CoreSchema]:
    """Returns the fields that a schema lists, by their names in Python."""
    if schema["type"] == "dataclass-args":
        return {field["name"]: field for field in schema["fields"]}
    return dict(schema["fields"]) if schema["type"] in ("model-fields", "typed-dict") else {}


def inner_schemas(schema: CoreSchema) -> list[CoreSchema]:
    """Returns the schemas directly inside one, apart from those of its fields."""
    choices = schema.get("choices", [])
    if isinstance(choices, dict):
        return list(choices.values())
    inner = [choice[0] if isinstance(choice, tuple) else choice for choice in choices]  # a tuple adds a label
    for key in _INNER_SCHEMAS:
        content = schema.get(key, [])
        inner += content if isinstance(content, list) else [content]
    return inner


def read_names(name: str, field: CoreSchema, config: CoreSchema) -> list[str]:
    """Returns the names under which a record may have a field."""
    names = _alias_names(field.get("validation_alias", name)) if config.get("validate_by_alias", True) else []
    if config.get("validate_by_name") or config.get("populate_by_name"):
        names.append(name)
    return names


def _alias_names(alias: str | list[Any]) -> list[str]:
    """Returns the plain names in an alias, which is a name, a path, or a list of paths."""
    return [path[0] for path in alias_paths(alias) if len(path) == 1]


def alias_paths(alias: str | list[Any]) -> list[list[Any]]:
    """Returns the names and indexes that lead to a field, for each way in which an alias finds it."""
    if isinstance(alias, str):
        return [[alias]]
    return alias if isinstance(alias[0], list) else [alias]
