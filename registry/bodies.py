"""Checks the JSON bodies of requests. Pure.

Each key of Confluent's API takes effect or is refused. Other keys are ignored, because clients keep adding some.
"""

import json
import re
from collections.abc import Collection
from typing import Any, Final

from ..schemas.schema import LEVELS, Reference, SchemaType
from .configuration import MODES
from .errors import Code, RegistryError
from .lookups import IMPORTS_MAX, LATEST
from .records import RECORD_BYTES_MAX
from .registration import NUMBER_MAX, Submission
from .version import Content, Json, merge_metadata, rule_texts

_TYPE_NAMES: Final = {str: "a string", int: "a whole number", bool: "true or false", list: "a list", dict: "an object"}
_GUID: Final = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
_UNSUPPORTED_SETTINGS: Final = ("defaultRuleSet", "overrideRuleSet", "aliasForDeks", "validateFields")


def parse(data: bytes) -> Json:
    """Parses the body of a request.

    :raises RegistryError: it is not a JSON object in valid Unicode
    """
    try:
        body = json.loads(data)
        json.dumps(body, ensure_ascii=False).encode()  # fails for half of a surrogate pair
    except (ValueError, RecursionError) as error:
        raise RegistryError(Code.BAD_REQUEST, f"The body is not valid JSON: {error}") from None
    if not isinstance(body, dict):
        raise RegistryError(Code.BAD_REQUEST, "The body must be a JSON object.")
    return body


def submission(subject: str, body: Json, *, normalize: bool) -> Submission:
    """Reads a schema.

    :raises RegistryError: a field is missing or not valid
    """
    code = Code.INVALID_SCHEMA
    text = _field(body, "schema", str, code)
    if not text:
        raise RegistryError(code, "The body needs the key 'schema', with the schema as a string that is not empty.")
    if len(text) > RECORD_BYTES_MAX:
        raise RegistryError(Code.SCHEMA_TOO_LARGE, f"The schema has more than {RECORD_BYTES_MAX} characters.")
    _refuse(body, ("schemaTagsToAdd", "schemaTagsToRemove", "propagateSchemaTags"), code, "Write tags into the schema.")
    schema_type = _choice(body, "schemaType", SchemaType.__members__, code) or "AVRO"
    content = Content(schema_type, text, _references(body), _metadata(body, "metadata", code), _rule_set(body))
    schema_id, version, guid = (
        _field(body, key, kind, code) for key, kind in (("id", int), ("version", int), ("guid", str))
    )
    if guid and not _GUID.fullmatch(guid.lower()):
        raise RegistryError(code, "'guid' must be a UUID.")
    schema_id = None if schema_id is None or schema_id < 0 else schema_id
    return Submission(subject, content, normalize, schema_id, max(LATEST, version or 0) or None, (guid or "").lower())


def settings(body: Json) -> Json:
    """Reads the keys for `/config`, and names them as they are stored. None removes one.

    :raises RegistryError: a setting is not valid or not supported
    """
    code = Code.INVALID_CONFIG
    body = {"compatibility": body["compatibilityLevel"]} | body if "compatibilityLevel" in body else body
    _refuse(body, _UNSUPPORTED_SETTINGS, code, "Leave it out.")
    switches = ("normalize", "strict", "validateNewSchemas", "validateFields", "validateRules")
    given = {
        "compatibility": _choice(body, "compatibility", LEVELS, code),
        "compatibilityPolicy": _choice(body, "compatibilityPolicy", ("STRICT", "LENIENT"), code),
        **{key: _field(body, key, bool, code) for key in switches},
        **{key: _field(body, key, str, code) for key in ("alias", "compatibilityGroup")},
        **{key: _metadata(body, key, code) for key in ("defaultMetadata", "overrideMetadata")},
    }
    if body and body.keys().isdisjoint({*given, *_UNSUPPORTED_SETTINGS}):  # mistyped, so it would change nothing
        raise RegistryError(code, f"The body has no known setting. The settings are {', '.join(given)}.")
    return {"compatibilityLevel" if key == "compatibility" else key: given[key] for key in given if key in body}


def mode(body: Json) -> str:
    """Reads the key for `/mode`.

    :raises RegistryError: the mode is not valid
    """
    if chosen := _choice(body, "mode", MODES, Code.INVALID_MODE):
        return chosen
    raise RegistryError(Code.INVALID_MODE, f"The body needs the key 'mode', with one of {', '.join(MODES)}.")


def _references(body: Json) -> tuple[Reference, ...]:
    code = Code.INVALID_SCHEMA
    listed = _field(body, "references", list, code) or []
    if len(listed) > IMPORTS_MAX:
        raise RegistryError(code, f"A schema may have at most {IMPORTS_MAX} references.")
    references = []
    for entry in listed:
        if not isinstance(entry, dict):
            raise RegistryError(Code.BAD_REQUEST, "Each reference must be an object.")
        name = _field(entry, "name", str, code)
        subject = _field(entry, "subject", str, code)
        version = _field(entry, "version", int, code)
        if not name or not subject or not version or not LATEST <= version <= NUMBER_MAX:
            raise RegistryError(code, "Each reference needs a 'name', a 'subject' and a 'version' (-1: the latest).")
        references.append(Reference(name, subject, version))
    if len({reference.name for reference in references}) != len(set(references)):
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


def _rule_set(body: Json) -> Json | None:
    rule_set: Json | None = _field(body, "ruleSet", dict, Code.INVALID_SCHEMA)
    try:
        rule_texts(rule_set)
    except TypeError, AttributeError:
        raise RegistryError(Code.BAD_REQUEST, "'ruleSet' must have lists of rules, which are objects.") from None
    return rule_set


def _refuse(body: Json, keys: Collection[str], code: Code, advice: str) -> None:
    """Refuses unsupported keys, unless they are empty: clients send empty values for what they do not use."""
    for key in keys:
        if any(value.values()) if isinstance(value := body.get(key), dict) else value:
            raise RegistryError(code, f"'{key}' is not supported. {advice}")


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
