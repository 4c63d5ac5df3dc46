"""Records in JSON. An error names the field and the rule, and never quotes the value."""

import json
from typing import Any, Final

from jsonschema import ValidationError

from ...base import exact_json
from ..schema import InvalidRecordError
from .document import parse_json
from .findings import Budget, TooComplexError, show
from .graph import NOTHING, Node
from .validation import Validation

_STEPS: Final = 100_000
_STEPS_PER_BYTE: Final = 200
_UNREADABLE: Final = "is not UTF-8, is nested too deeply, or has a number that is too large"
_PROBLEMS: Final = {
    "enum": "is not one of the values that the schema allows",
    "const": "is not the value that the schema asks for",
    "anyOf": "fits none of the alternatives in anyOf",
    "oneOf": "does not fit exactly one of the alternatives in oneOf",
    "not": "is something that the schema excludes with `not`",
    "contains": "has no item that fits `contains`",
    "unevaluatedItems": "has items that the schema does not allow",
}


class JsonCodec:
    """A `formats.Codec`."""

    def __init__(self, root: Node, name: str) -> None:
        self._root = root
        self._name = name
        self._budget = Budget()
        self._validation = Validation(self._budget)

    def decode(self, data: bytes) -> Any:
        """Parses a record with all its digits, and checks it against the schema.

        :raises InvalidRecordError: the data is not JSON, or does not fit
        """
        self.decode_python(data)
        try:
            return exact_json.parse_json(data)
        except ValueError:
            raise InvalidRecordError(f"{self._name} {_UNREADABLE}") from None

    def decode_python(self, data: bytes) -> Any:
        """Like `decode`, but with floats. Programs expect them, and the numbers in the schema are floats too."""
        try:
            value = parse_json(data.decode())
        except json.JSONDecodeError as error:
            raise InvalidRecordError(f"{self._name} is not valid JSON, from character {error.pos + 1}") from None
        except ValueError, RecursionError:
            raise InvalidRecordError(f"{self._name} {_UNREADABLE}") from None
        self._budget.steps = _STEPS + _STEPS_PER_BYTE * len(data)
        try:
            mistake = next(self._validation.errors(self._root, value), None)
        except TooComplexError, RecursionError:
            raise InvalidRecordError(f"{self._name} has too many levels or alternatives to be validated") from None
        if mistake is not None:
            raise InvalidRecordError(self._name + _describe(mistake))
        return value

    def encode(self, value: Any) -> bytes:
        """Checks a value against the schema, and returns its JSON.

        :raises InvalidRecordError: the value does not fit
        """
        try:
            data = exact_json.dump_json(value, compact=True, allow_nan=False).encode()
        except ValueError, TypeError:
            raise InvalidRecordError(f"{self._name} has a value that JSON cannot express") from None
        self.decode_python(data)
        return data

    encode_python = encode


def _describe(error: Any) -> str:
    # An optional field is a union with null. Its real mistake is in the only alternative that has the right type.
    while len(fitting := _alternatives_of_right_type(error)) == 1:
        error = fitting[0]
    path = "".join(f"[{step}]" if isinstance(step, int) else f".{step[:100]}" for step in error.absolute_path)
    keyword = error.validator
    rule = error.validator_value
    if keyword == "required":
        return f"{path}.{next(name for name in rule if name not in error.instance)} is missing"
    if keyword == "type":
        return f"{path} must have the type {' or '.join(rule)}"
    if error.schema is NOTHING:
        return f"{path} is not allowed by the schema"
    subject = " has a property whose name" if "propertyNames" in error.absolute_schema_path else ""
    return f"{path}{subject} {_PROBLEMS.get(keyword) or f'breaks the rule {keyword}: {show(rule)}'}"


def _alternatives_of_right_type(error: Any) -> list[ValidationError]:
    """Returns the first error of each alternative that allows the value's type."""
    wrong = {cause.relative_schema_path[0] for cause in error.context if cause.validator == "type" and not cause.path}
    first = {cause.relative_schema_path[0]: cause for cause in reversed(error.context)}
    return [cause for index, cause in first.items() if index not in wrong]
