"""The old versions that kio lacks have the same bytes as in aiokafka, which still has most of them."""

import dataclasses
from typing import Any, get_args, get_origin

import pytest
from aiokafka.protocol import admin, commit, offset, types
from klamm.broker.kafka import messages
from klamm.broker.kafka.decoder import without_none
from klamm.broker.kafka.derived_schemas import DERIVED
from klamm.broker.kafka.table import APIS

NUMBERS = {"error_code": "int16", "timedelta_i32": "int32", "bool": "boolean"}
THEIRS = {
    (APIS[kind.API_KEY].name, kind.API_VERSION): kind
    for module in (admin, commit, offset)
    for name, kind in vars(module).items()
    if "Request_v" in name and kind.API_KEY in APIS
}


def own_layout(kind: Any) -> list[Any]:
    layout: list[Any] = []
    for field in dataclasses.fields(kind):
        hint, name = without_none(field.type)[0], field.metadata.get("kafka_type", "")
        if name:
            layout.append([NUMBERS.get(name, name)] if get_origin(hint) is tuple else NUMBERS.get(name, name))
        else:
            layout.append([own_layout(get_args(hint)[0])])
    return layout


def their_layout(kind: Any) -> Any:
    if isinstance(kind, types.Schema):
        return [their_layout(field) for field in kind.fields]
    if isinstance(kind, types.Array):
        return [their_layout(kind.array_of)]
    return "string" if isinstance(kind, types.String) else kind.__name__.lower()


@pytest.mark.parametrize(("name", "version"), sorted(DERIVED.keys() & THEIRS.keys()))
def test_an_old_version_has_the_fields_that_aiokafka_sends_and_expects(name: str, version: int) -> None:
    theirs = THEIRS[name, version]
    response = getattr(messages.response_schema(name, version), messages.class_name(name, "Response"))
    assert own_layout(messages.request_class(name, version)) == their_layout(theirs.SCHEMA)
    assert own_layout(response) == their_layout(theirs.RESPONSE_TYPE.SCHEMA)


def test_only_the_versions_with_old_record_formats_are_not_served() -> None:
    """And the early access of share groups, which Kafka has removed, too."""
    share = dict.fromkeys(("share_group_heartbeat", "share_group_describe", "share_fetch", "share_acknowledge"), 1)
    assert {api.name: api.min_version for api in APIS.values() if api.min_version} == {"produce": 3, "fetch": 4} | share
