"""Checks the JSON bodies of requests. Unknown keys and nulls are ignored, because clients keep adding some. Pure."""

from __future__ import annotations

import json
from collections.abc import Collection
from typing import Any, Final

from ..schemas.schema import LEVELS, Reference, SchemaType
from .configuration import MODES
from .errors import Code, RegistryError
from .lookups import IMPORTS_MAX, LATEST
from .records import RECORD_BYTES_MAX
from .registration import NUMBER_MAX, Submission
from .version import Content, Json, merge_metadata

_TYPE_NAMES: Final = {str: "a string", int: "a whole number", bool: "true or false", list: "a list", dict: "an object"}


def parse(data: bytes) -> Json:
    """:raises RegistryError: it is not a JSON object in valid Unicode"""
    try:
        body = json.loads(data)
        json.dumps(body, ensure_ascii=False).encode()  # fails for half of a surrogate pair
    except (ValueError, RecursionError) as error:
        raise RegistryError(Code.BAD_REQUEST, f"The body is not valid JSON: {error}") from None
    if not isinstance(body, dict):
        raise RegistryError(Code.BAD_REQUEST, "The body must be a JSON object.")
    return body


def submission(subject: str, body: Json, *, normalize: bool) -> Submission:
    """Reads a schema. :raises RegistryError"""
    code = Code.INVALID_SCHEMA
    text = _field(body, "schema", str, code)
    if not text:
        raise RegistryError(code, "The body needs the key 'schema', with the schema as a string that is not empty.")
    if len(text) > RECORD_BYTES_MAX:
        raise RegistryError(Code.SCHEMA_TOO_LARGE, f"The schema has more than {RECORD_BYTES_MAX} characters.")
    _refuse_rules(body, "ruleSet", code)
    schema_type = _choice(body, "schemaType", SchemaType.__members__, code) or "AVRO"
    content = Content(schema_type, text, _references(body), _metadata(body, "metadata", code))
    schema_id, version = (max(0, _field(body, key, int, code) or 0) or None for key in ("id", "version"))
    return Submission(subject, content, normalize, schema_id, version)


def settings(body: Json) -> Json:
    """Reads the keys for `/config`, and names them as they are stored. :raises RegistryError"""
    code = Code.INVALID_CONFIG
    _refuse_rules(body, "defaultRuleSet", code)
    _refuse_rules(body, "overrideRuleSet", code)
    level_key = "compatibilityLevel" if body.get("compatibility") is None else "compatibility"
    found = {
        "compatibilityLevel": _choice(body, level_key, LEVELS, code),
        "compatibilityPolicy": _choice(body, "compatibilityPolicy", ("STRICT", "LENIENT"), code),
        **{key: _field(body, key, bool, code) for key in ("normalize", "strict", "validateNewSchemas")},
        **{key: _field(body, key, str, code) for key in ("alias", "compatibilityGroup")},
        **{key: _metadata(body, key, code) for key in ("defaultMetadata", "overrideMetadata")},
    }
    return {key: value for key, value in found.items() if value is not None}


def mode(body: Json) -> str:
    """Reads the key for `/mode`. :raises RegistryError"""
    if chosen := _choice(body, "mode", MODES, Code.INVALID_MODE):
        return chosen
    raise RegistryError(Code.INVALID_MODE, f"The body needs the key 'mode', with one of {', '.join(MODES)}.")


def _references(body: Json) -> tuple[Reference, ...]:
    code = Code.INVALID_SCHEMA
    listed = _field(body, "references", list, code) or []
    if len(listed) > IMPORTS_MAX:
        raise RegistryError(code, f"A schema may have at most {IMPORTS_MAX} references.")
    references = []
    for each in listed:
        if not isinstance(each, dict):
            raise RegistryError(Code.BAD_REQUEST, "Each reference must be an object.")
        name, subject = _field(each, "name", str, code), _field(each, "subject", str, code)
        version = _field(each, "version", int, code)
        if not name or not subject or not version or not LATEST <= version <= NUMBER_MAX:
            raise RegistryError(code, "Each reference needs a 'name', a 'subject' and a 'version' (-1: the latest).")
        references.append(Reference(name, subject, version))
    if len({each.name for each in references}) != len(set(references)):
        raise RegistryError(code, "Two references have the same name, but different targets.")
    return tuple(references)


def _metadata(body: Json, key: str, code: Code) -> Json | None:
    metadata = _field(body, key, dict, code)
    if metadata is None:
        return None
    tags = _field(metadata, "tags", dict, code) or {}
    properties = {
        name: json.dumps(value) if isinstance(value, int | float) else value
        for name, value in (_field(metadata, "properties", dict, code) or {}).items()
        if value is not None
    }
    sensitive = _field(metadata, "sensitive", list, code) or []
    for texts in (*tags.values(), list(properties.values()), sensitive):
        if not isinstance(texts, list) or not all(isinstance(text, str) for text in texts):
            raise RegistryError(
                Code.BAD_REQUEST, f"In '{key}', tags are lists of strings, and all other values are strings."
            )
    return merge_metadata({"tags": tags, "properties": properties, "sensitive": sensitive}) or {}


def _refuse_rules(body: Json, key: str, code: Code) -> None:
    if any((_field(body, key, dict, code) or {}).values()):
        raise RegistryError(
            code, f"'{key}' is not supported. It is refused and not dropped, because a rule may ask for encryption."
        )


def _choice(body: Json, key: str, choices: Collection[str], code: Code) -> str | None:
    value: str | None = _field(body, key, str, code)
    if value is None or (not value and key == "schemaType"):
        return None
    if value.upper() not in choices:
        raise RegistryError(code, f"Invalid '{key}': it must be one of {', '.join(choices)}.")
    return value.upper()


def _field(body: Json, key: str, expected: type, code: Code) -> Any:
    value = body.get(key)
    if value is not None and type(value) is not expected:
        # Confluent's registry reads a number or a boolean as a string, and then finds that string invalid.
        is_malformed = expected is not str or isinstance(value, list | dict)
        raise RegistryError(Code.BAD_REQUEST if is_malformed else code, f"'{key}' must be {_TYPE_NAMES[expected]}.")
    return value
