"""Refuses JSON that a user has mistaken for a schema. Pure, and parses no more than JSON.

JSON Schema ignores unknown keywords, so any object is a valid schema that allows every record. Registries accept it,
and so Klamm's clients check a schema before they send it.
"""

import json
from typing import Final

from .schema import InvalidSchemaError, SchemaType

_KEYWORDS: Final = frozenset(
    """
    $anchor $comment $defs $dynamicAnchor $dynamicRef $id $recursiveAnchor $recursiveRef $ref $schema $vocabulary
    additionalItems additionalProperties allOf anyOf const contains contentEncoding contentMediaType contentSchema
    default definitions dependencies dependentRequired dependentSchemas deprecated description else enum examples
    exclusiveMaximum exclusiveMinimum format if items maxContains maxItems maxLength maxProperties maximum minContains
    minItems minLength minProperties minimum multipleOf not oneOf pattern patternProperties prefixItems properties
    propertyNames readOnly required then title type unevaluatedItems unevaluatedProperties uniqueItems writeOnly
    """.split()  # noqa: SIM905 (a list would take 60 lines)
)
"""Those of the drafts 7 and 2020-12, by which a schema is read unless it has the keyword `$schema`."""
_ANNOTATIONS: Final = frozenset({"default", "description", "examples", "title"})
"""Keywords that check nothing, and that records often have as fields."""


def refuse_mistaken_json(schema_type: SchemaType, text: str, name: str = "the text") -> None:
    """Checks that a text is meant as a schema. Whether that schema is valid is left to its parser.

    :param name: what the message calls the text
    :raises InvalidSchemaError: it is a registry's request or response, or an object such as a record
    """
    try:
        document = json.loads(text)
    except ValueError, RecursionError:
        return
    if not isinstance(document, dict):
        return
    is_avro_type = schema_type is SchemaType.AVRO and "type" in document  # it may have attributes of any name
    if isinstance(document.get("schema"), str) and not is_avro_type:
        raise InvalidSchemaError(
            f'{name} is a request or a response of a registry, with the schema inside its field "schema". Extract '
            "that with `jq -r .schema`, or run `klamm schemas show` without --json"
        )
    if schema_type is SchemaType.JSON and (keys := document.keys() - _ANNOTATIONS) and _KEYWORDS.isdisjoint(keys):
        raise InvalidSchemaError(
            f"{name} has no keyword of JSON Schema that checks anything, so it would allow every record. Describe the "
            'records, as in {"type": "object", "properties": {"id": {"type": "integer"}}}, or write {} to allow all'
        )
