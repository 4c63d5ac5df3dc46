"""The JSON Schema that is derived from a type."""

import json
from decimal import Decimal
from typing import Annotated

from klamm.client.serialization.models import model_of
from klamm.schemas.model_schema import schema_of_model
from pydantic import BaseModel, Field, WithJsonSchema

AS_IN_PYDANTIC_2_12 = {"anyOf": [{"type": "number"}, {"type": "string", "pattern": r"^(?!^[-+.]*$)[+-]?0*\d*\.?\d*$"}]}


def test_a_decimal_has_the_same_schema_in_every_version_of_pydantic() -> None:
    class Price(BaseModel):
        net: Decimal = Field(max_digits=8, decimal_places=2)
        gross: Annotated[Decimal, WithJsonSchema(AS_IN_PYDANTIC_2_12)]
        currency: str = Field(pattern="^[A-Z]+$")

    properties = json.loads(schema_of_model(model_of(Price)).text)["properties"]
    assert properties["net"]["anyOf"] == properties["gross"]["anyOf"] == [{"type": "number"}, {"type": "string"}]
    assert properties["currency"]["pattern"] == "^[A-Z]+$"
