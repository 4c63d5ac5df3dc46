"""The text of a JSON Schema: parsed, and checked against the meta-schema of its draft."""

import json
import math
import re
from enum import IntEnum
from typing import Any, Final, NoReturn

import jsonschema
from jsonschema.exceptions import best_match

from ..schema import InvalidSchemaError, Schema


class Draft(IntEnum):
    """The versions of JSON Schema, in their order."""

    V4 = 4
    V6 = 6
    V7 = 7
    V2019 = 2019
    V2020 = 2020


_DRAFTS: Final = {
    "json-schema.org/draft-04/schema": Draft.V4,
    "json-schema.org/draft-06/schema": Draft.V6,
    "json-schema.org/draft-07/schema": Draft.V7,
    "json-schema.org/draft/2019-09/schema": Draft.V2019,
    "json-schema.org/draft/2020-12/schema": Draft.V2020,
}
_VALIDATORS: Final[dict[Draft, Any]] = {
    Draft.V4: jsonschema.Draft4Validator,
    Draft.V6: jsonschema.Draft6Validator,
    Draft.V7: jsonschema.Draft7Validator,
    Draft.V2019: jsonschema.Draft201909Validator,
    Draft.V2020: jsonschema.Draft202012Validator,
}
_NEWER_KEYWORD: Final = re.compile(
    r'"(\$defs|\$anchor|prefixItems|dependent(Required|Schemas)|unevaluated(Items|Properties)|m(in|ax)Contains)"\s*:'
)
_HARMLESS_RULES: Final = ("uniqueItems", "minItems", "minimum", "exclusiveMinimum", "pattern", "dependencies")
"""Rules of the meta-schemas that Confluent's registry does not apply. It checks only the types of the keywords."""
_UNREAD_KEYWORDS: Final = frozenset(
    {"definitions", "$defs", "examples", "$comment", "deprecated", "contentSchema", "$vocabulary"}
)
"""Anything may stand in these. A definition is checked when a `$ref` leads to it."""
_DEPTH_MAX: Final = 100
_QUOTED_LENGTH_MAX: Final = 200


class Document:
    """A schema and those that it refers to.

    :raises InvalidSchemaError: one of them is not a JSON Schema
    """

    def __init__(self, schema: Schema) -> None:
        self.contents = parse_text(schema.text, "the schema")
        self.imports = {
            reference.name: parse_text(reference.text, f"the reference {reference.name}")
            for reference in schema.imports
        }
        declared = declared_draft(self.contents)
        self.drafts = [declared or Draft.V7]
        """The drafts by which it may be read. Without `$schema`, Confluent takes 7, and Python's libraries 2020-12."""
        self.flaw = check_against_draft(self.contents, self.drafts[0], "the schema")
        for name, contents in self.imports.items():
            check_against_draft(contents, declared_draft(contents) or self.drafts[0], name)
        undeclared = [
            contents for contents in (self.contents, *self.imports.values()) if declared_draft(contents) is None
        ]
        if declared is None and not any(_errors(contents, Draft.V2020) for contents in undeclared):
            self.drafts.append(Draft.V2020)
        self.likely_draft = self.drafts[-1 if _NEWER_KEYWORD.search(schema.text) else 0]
        """The draft that its author meant."""

    @property
    def name(self) -> str:
        """The beginning of the paths of its fields."""
        root = self.contents if isinstance(self.contents, dict) else {}
        # A recursive model is a `$ref` to its own definition.
        return str(root.get("title") or str(root.get("$ref", "")).rpartition("/")[2] or "$")[:_QUOTED_LENGTH_MAX]

    @property
    def looks_like_pydantic(self) -> bool:
        """pydantic writes no `$schema`, and gives a title to the model and to each field that is not a reference."""
        root = self.contents
        if not isinstance(root, dict) or "$schema" in root:
            return False
        if "$ref" in root:  # a recursive model
            return "$defs" in root
        fields = [field for field in root.get("properties", {}).values() if isinstance(field, dict)]
        return "title" in root and bool(fields) and all(field.keys() & {"title", "$ref", "anyOf"} for field in fields)


def parse_json(text: str | bytes) -> Any:
    """Parses JSON like `json.loads`, but refuses NaN and infinite numbers.

    :raises ValueError: it is not JSON
    """
    return json.loads(text, parse_constant=_refuse_number, parse_float=_finite)


def declared_draft(contents: Any) -> Draft | None:
    """Returns the draft that `$schema` names, if it is a known one."""
    uri = contents.get("$schema") if isinstance(contents, dict) else None
    return _DRAFTS.get(uri.partition("://")[2].rstrip("#")) if isinstance(uri, str) else None


def check_against_draft(contents: Any, draft: Draft, name: str) -> str:
    """Returns a harmless flaw, or "".

    :raises InvalidSchemaError: the draft's meta-schema finds a real mistake
    """
    errors = _errors(contents, draft)
    mistakes = [error for error in errors if not _is_harmless(error)]
    if (error := best_match(mistakes or errors)) is None:
        return ""
    place = f"at #/{'/'.join(map(str, error.absolute_path))}, {error.message[:_QUOTED_LENGTH_MAX]}"
    problem = f"{name} is not valid in draft {draft.value} of JSON Schema: {place}"
    if mistakes:
        raise InvalidSchemaError(problem)
    return f"Some validators will say that {problem}."


def _errors(contents: Any, draft: Draft) -> list[Any]:
    validator = _VALIDATORS[draft]
    try:
        return list(validator(validator.META_SCHEMA).iter_errors(contents))
    except RecursionError:
        raise InvalidSchemaError("the schema is nested too deeply") from None


def _is_harmless(error: Any) -> bool:
    if error.validator in _HARMLESS_RULES or not _UNREAD_KEYWORDS.isdisjoint(error.absolute_schema_path):
        return True
    alternatives = {cause.schema_path[0] for cause in error.context}  # of an `anyOf`
    return bool(alternatives - {cause.schema_path[0] for cause in error.context if not _is_harmless(cause)})


def parse_text(text: str, name: str) -> Any:
    """Parses the text of a schema.

    :raises InvalidSchemaError: it is not JSON that can be stored
    """
    try:
        contents = parse_json(text)
        json.dumps(contents, ensure_ascii=False).encode()  # half of a surrogate pair could not be stored
    except (ValueError, RecursionError) as error:
        raise InvalidSchemaError(f"{name} is not valid JSON: {error}") from None
    level = [contents]
    for _ in range(_DEPTH_MAX):
        containers = [
            value.values() if isinstance(value, dict) else value for value in level if type(value) in (dict, list)
        ]
        level = [inner for container in containers for inner in container]
    if level:
        raise InvalidSchemaError(f"{name} is nested more than {_DEPTH_MAX} levels deep; move parts of it to $defs")
    return contents


def _finite(text: str) -> float:
    return number if math.isfinite(number := float(text)) else _refuse_number(text)


def _refuse_number(text: str) -> NoReturn:
    raise ValueError("a number is not finite")
