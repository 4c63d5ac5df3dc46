"""pydantic's models, and any type that contains one."""

import json
from collections.abc import Callable
from decimal import Decimal
from typing import Any, override

import pydantic

from .exact_decimals import with_exact_decimals
from .model import DataModel, without_none
from .places import places_of
from .pydantic_shapes import PydanticShapes
from .pydantic_survey import Survey
from .unions import check_tags, missing_tag


class PydanticModel(DataModel):
    """Writes and reads with a `TypeAdapter`."""

    def __init__(self, annotation: Any) -> None:
        super().__init__(annotation)
        if not hasattr(getattr(pydantic, "TypeAdapter", None), "rebuild"):
            raise TypeError(f"it needs pydantic 2.12 or newer, and {pydantic.VERSION} is installed")
        try:
            self._adapter: pydantic.TypeAdapter[Any] = pydantic.TypeAdapter(annotation)
            self._adapter.rebuild()  # for a model with `defer_build` or forward references
        except pydantic.PydanticUserError as error:
            raise TypeError(str(error)) from error
        self._type = without_none(annotation)
        schema = self._adapter.core_schema
        self._survey = Survey(schema, self.name)
        self.places = places_of(schema, self.name, PydanticShapes(schema).shapes_of)
        self._missing_tag = missing_tag(self.places)
        self._serializer = self._adapter.serializer
        self.encode = self._to_json
        self._validate_json: Callable[[bytes], Any] = self._adapter.validator.validate_json
        with_decimals = [place for place in self.places if Decimal in place.scalars]
        self._has_decimal_or_text = any(str in place.scalars for place in with_decimals)
        if with_decimals:
            self._validate_json = self._from_json_with_decimals
        self.decode = self.from_json = self._validate_json
        if self.places[0].contains_plain_union:
            self._parse_json = pydantic.TypeAdapter(object).validator.validate_json  # faster than `json.loads`
            self.decode = self.from_json = self._from_json_with_tags

    def _from_json_with_decimals(self, data: bytes) -> Any:
        content = with_exact_decimals(data, self.places[0])
        if content is None:
            return self._adapter.validator.validate_json(data)
        # As a string, a decimal keeps its digits, and a strict model still applies its rules for JSON.
        value = self._adapter.validator.validate_json(json.dumps(content, default=str))
        return self.from_python(content) if self._has_decimal_or_text else value  # `Decimal | str` took it for text

    def _from_json_with_tags(self, data: bytes) -> Any:
        self.check_json()
        value = self._validate_json(data)
        check_tags(self._parse_json(data), self.places[0])
        return value

    @override
    def check_json(self) -> None:
        if self._missing_tag:
            raise TypeError(self._missing_tag)

    def _to_json(self, value: Any) -> bytes:
        # Reading the record back finds wrong types. With warnings="error", pydantic 2.14.4 releases the GIL for each
        # record, and the producer's thread then wakes up between records, which costs more than that.
        return self._serializer.to_json(value, by_alias=True, round_trip=True, warnings=False)

    @override
    def check_writable(self, *, with_json_schema: bool = False) -> None:
        problems = self._survey.losses + (self._survey.schema_mismatches if with_json_schema else [])
        if problems:
            raise TypeError(problems[0])

    @override
    def may_change_values(self) -> bool:
        survey = self._survey
        for model in survey.classes:
            if model.__subclasses__():  # an instance of one would be written without its own fields
                return True
        return survey.is_doubtful

    @override
    def json_schema(self) -> dict[str, Any]:
        self.check_json()
        try:
            # The schema for serialization would require computed fields, which `round_trip` leaves out.
            return pydantic.TypeAdapter(self._type).json_schema(mode="validation")
        except pydantic.PydanticUserError as error:
            raise TypeError(str(error)) from error

    @override
    def to_python(self, value: Any) -> Any:
        # The Avro schema checks the types. Here, warnings="error" would triple the time.
        return self._serializer.to_python(value, by_alias=True, round_trip=True, warnings=False)

    @override
    def from_python(self, content: Any) -> Any:
        # A strict model would refuse a string for an enum and a list for a tuple, which it accepts in JSON.
        return self._adapter.validator.validate_python(content, strict=False)
