"""If a comparison finds nothing, the library jsonschema finds each value of the writer valid for the reader.

`JSON_SCHEMA_PAIRS=20000 pytest -s` tries more pairs, and prints how many were compatible.
"""

import copy
import json
import os
from collections import Counter
from collections.abc import Callable
from random import Random
from typing import Annotated, Any, Literal

import jsonschema
import pydantic
import pytest
from klamm.schemas import json_schema
from klamm.schemas.schema import Direction, InvalidRecordError, InvalidSchemaError, Schema, SchemaType

PAIRS = int(os.environ.get("JSON_SCHEMA_PAIRS", "40"))
NAMES = ["a", "b", "ab"]
SCALARS = [None, True, False, 0, 1, 1.0, 2, 3, 4, -1, 0.5, 2.5, "", "a", "b", "ab", "abc"]
TYPES = ["null", "boolean", "integer", "number", "string", "array", "object"]
DRAFTS = [
    None,
    None,
    *(
        each.META_SCHEMA["$schema"]
        for each in (
            jsonschema.Draft4Validator,
            jsonschema.Draft7Validator,
            jsonschema.Draft201909Validator,
            jsonschema.Draft202012Validator,
        )
    ),
]


def any_value(random: Random, depth: int = 2) -> Any:
    kind = random.randrange(4) if depth else 0
    if kind == 1:
        return [any_value(random, depth - 1) for _ in range(random.randrange(4))]
    if kind == 2:
        return {name: any_value(random, depth - 1) for name in random.sample([*NAMES, "c"], random.randrange(4))}
    return random.choice(SCALARS)


def any_keyword(random: Random, depth: int) -> dict[str, Any]:
    def inner() -> Any:
        return any_schema(random, depth - 1)

    def names() -> list[str]:
        return random.sample(NAMES, random.randint(1, 2))

    makers: dict[str, Callable[[], Any]] = {
        "type type type": lambda: random.choice([random.choice(TYPES), random.sample(TYPES, 2)]),
        "enum": lambda: [any_value(random, 1), *random.sample(SCALARS, 2)],
        "const default": lambda: any_value(random, 1),
        "minimum maximum exclusiveMinimum exclusiveMaximum": lambda: random.choice([0, 1, 2, 2.5]),
        "minLength maxLength minItems maxItems minProperties maxProperties minContains": lambda: random.randrange(3),
        "multipleOf": lambda: random.choice([1, 2, 4, 0.5]),
        "pattern": lambda: random.choice(["^a", "b$", "^(?!a)"]),
        "uniqueItems": lambda: random.random() < 0.5,
        "required required": names,
        "dependencies dependentRequired": lambda: {random.choice(NAMES): names()},
    }
    if depth:
        makers |= {
            "properties " * 6 + "dependencies dependentSchemas": lambda: {name: inner() for name in names()},
            "patternProperties": lambda: {random.choice(["^a", "b$", "^(?!a)"]): inner()},
            "additionalProperties " * 3 + "unevaluatedProperties": lambda: random.random() < 0.5 and inner(),
            "items items additionalItems contains propertyNames not if then else unevaluatedItems": inner,
            "allOf anyOf anyOf oneOf oneOf prefixItems items": lambda: [inner() for _ in range(random.randint(1, 3))],
        }
    keyword, make = random.choice([(keyword, make) for words, make in makers.items() for keyword in words.split()])
    return {keyword: make()}


def any_schema(random: Random, depth: int) -> Any:
    if depth < 2 and random.random() < 0.1:
        return random.choice([True, False, {"$ref": "#"}, {"$ref": "#"}])
    return {key: value for _ in range(random.randint(1, 3)) for key, value in any_keyword(random, depth).items()}


def changed(random: Random, schema: Any, depth: int = 2) -> Any:
    if not isinstance(schema, dict) or not schema:
        return any_schema(random, depth)
    schema, keyword = copy.deepcopy(schema), random.choice(list(schema))
    value, action = schema[keyword], random.randrange(6)
    if action < 3 and keyword in ("properties", "patternProperties", "allOf", "anyOf", "oneOf", "prefixItems"):
        place = random.choice(list(value) if isinstance(value, dict) else range(len(value)))
        value[place] = changed(random, value[place], 1)
    elif action < 3 and keyword in ("items", "not", "if", "then", "additionalProperties"):
        schema[keyword] = changed(random, value, 1)
    elif action < 2:
        schema |= next((each for _ in range(200) if keyword in (each := any_keyword(random, 1))), {})
    elif action == 3:
        del schema[keyword]
    elif action == 4:
        return {random.choice(["anyOf", "oneOf", "allOf"]): [schema, any_schema(random, 1)]}
    else:
        schema |= any_keyword(random, depth)
    return schema


def written_pair(random: Random) -> list[Any]:
    first, draft = any_schema(random, 2), random.choice(DRAFTS)
    pair = [first, changed(random, first)]
    drafts = [draft, draft if random.random() < 0.8 else random.choice(DRAFTS)]
    return [each | {"$schema": uri} if uri else each for each, uri in zip(pair, drafts, strict=True)]


def pydantic_pair(random: Random) -> list[Any]:
    inner = [pydantic.create_model("Inner", a=(each, ...)) for each in (int, float)]
    types = [
        int,
        float,
        str,
        bool,
        Any,
        int | None,
        int | str,
        list[int],
        list[float],
        set[int],
        dict[str, int],
        *inner,
    ]
    types += [tuple[int, str], tuple[int, int], tuple[int], Literal["a"], Literal["a", "b"], inner[0] | None]
    types += [Annotated[int, pydantic.Field(gt=0)], Annotated[str, pydantic.Field(max_length=1)]]

    def fields(count: int) -> dict[str, Any]:
        return {name: (random.choice(types), random.choice([..., None])) for name in random.sample(NAMES, count)}

    first, config = fields(random.randint(1, 2)), pydantic.ConfigDict(extra=random.choice(["forbid", "ignore"]))
    models = [pydantic.create_model("Order", __config__=config, **each) for each in (first, first | fields(1))]
    return [model.model_json_schema() for model in models]


def likely_value(random: Random, schema: Any, root: Any, depth: int = 3) -> Any:
    """One that has a good chance to fit."""
    if not isinstance(schema, dict) or not depth or random.random() < 0.1:
        return any_value(random)
    if "$ref" in schema:
        target = root.get("$defs", {}).get(schema["$ref"].rpartition("/")[2], root)
        return likely_value(random, target, root, depth - 1)
    if branches := schema.get("anyOf") or schema.get("oneOf") or schema.get("allOf"):
        return likely_value(random, random.choice(branches), root, depth)
    if "enum" in schema or "const" in schema:
        return random.choice(schema.get("enum") or [schema["const"]])
    if "properties" in schema:
        names = [name for name in NAMES if name in schema.get("required", ()) or random.random() < 0.4]
        return {name: likely_value(random, schema["properties"].get(name), root, depth - 1) for name in names}
    if items := schema.get("prefixItems") or schema.get("items"):
        items = items if isinstance(items, list) else [items] * random.randrange(3)
        return [likely_value(random, each, root, depth - 1) for each in items]
    kinds = {"integer": (int,), "number": (int, float), "string": (str,), "boolean": (bool,)}.get(
        str(schema.get("type"))
    )
    return random.choice([each for each in SCALARS if type(each) in kinds]) if kinds else any_value(random)


def validators(contents: Any) -> list[Any]:
    """As a program reads it that assumes draft 7, and one that assumes 2020-12."""
    if "$schema" in contents:
        return [jsonschema.validators.validator_for(contents)(contents)] * 2
    newest = jsonschema.Draft202012Validator
    is_new = newest(newest.META_SCHEMA).is_valid(contents)
    return [jsonschema.Draft7Validator(contents), (newest if is_new else jsonschema.Draft7Validator)(contents)]


def is_valid(validator: Any, value: Any) -> bool | None:
    try:
        return bool(validator.is_valid(value))
    except TypeError:  # the library fails on additionalItems or unevaluatedItems beside a boolean `items`
        return None


@pytest.mark.parametrize(("make_pair", "count"), [(written_pair, PAIRS), (pydantic_pair, PAIRS // 4)])
def test_without_findings_the_reader_allows_all_values_of_the_writer(make_pair: Any, count: int) -> None:
    seen: Counter[str] = Counter()
    for seed in range(count):
        random = Random(seed)
        pair = make_pair(random)
        random.shuffle(pair)
        writer, reader = (Schema(SchemaType.JSON, json.dumps(each)) for each in pair)
        try:
            found = json_schema.compare(reader, writer, Direction.BACKWARD, lenient=seed % 2 == 0)
            json_schema.check(writer), json_schema.check(reader)
        except InvalidSchemaError:
            seen["invalid"] += 1
            continue
        seen["compatible" if not found else "incompatible" if found[0].is_incompatible else "hazard"] += 1
        is_harmless = not found or any("harmless" in each.problem for each in found)
        for of_writer, of_reader in zip(*map(validators, pair), strict=True) if is_harmless else ():
            for value in (likely_value(random, random.choice(pair), pair[0]) for _ in range(40)):
                if is_valid(of_writer, value):
                    seen["values"] += 1
                    assert is_valid(of_reader, value) is not False, (seed, writer.text, reader.text, value)
    print(make_pair.__name__, dict(seen))
    assert seen["compatible"] and seen["values"]


def test_the_codec_agrees_with_the_library() -> None:
    compared = 0
    for seed in range(max(PAIRS // 4, 20)):
        random = Random(seed)
        contents = any_schema(random, 2) | {"$schema": random.choice(DRAFTS[2:])}
        text = json.dumps(contents)
        # RE2 runs no lookahead, and the library's 2019-09 has other ideas of what is evaluated.
        if "(?!" in text or ("unevaluated" in text and "2019" in text):
            continue
        try:
            codec = json_schema.codec(Schema(SchemaType.JSON, text))
        except InvalidSchemaError:
            continue
        library = validators(contents)[0]
        for value in (likely_value(random, contents, contents) for _ in range(20)):
            try:
                fits = codec.decode(codec.encode(value)) == value
            except InvalidRecordError:
                fits = False
            assert is_valid(library, value) in (fits, None), (text, value)
            compared += 1
    assert compared
