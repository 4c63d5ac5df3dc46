"""The registry refuses a change after which a reader gives a field the wrong value, although Confluent's accepts it."""

import json
from collections.abc import Iterator
from typing import Any

import pytest
from harness.registry_api import RegistryApi

pytestmark = pytest.mark.job("schemas")


@pytest.fixture
def api() -> Iterator[RegistryApi]:
    with RegistryApi() as started:
        yield started


def message(**numbers: int) -> dict[str, str]:
    fields = " ".join(f"string {name} = {number};" for name, number in numbers.items())
    return {"schemaType": "PROTOBUF", "schema": f'syntax = "proto3"; message Payment {{ {fields} }}'}


def enum(**numbers: int) -> dict[str, str]:
    values = " ".join(f"{name} = {number};" for name, number in numbers.items())
    text = f'syntax = "proto3"; message Payment {{ State state = 1; }} enum State {{ NEW = 0; {values} }}'
    return {"schemaType": "PROTOBUF", "schema": text}


def record(**aliases: list[str]) -> dict[str, str]:
    fields = [{"name": name, "type": "int", "default": 0, "aliases": own} for name, own in aliases.items()]
    return {"schema": json.dumps({"type": "record", "name": "Payment", "fields": fields})}


def change(api: RegistryApi, level: str, *versions: dict[str, str]) -> Any:
    api("PUT /config/payments", compatibility=level)
    for version in versions[:-1]:
        api("POST /subjects/payments/versions", **version)
    return api.send("POST /subjects/payments/versions", json=versions[-1])


@pytest.mark.parametrize(
    ("level", "old", "new", "remedy"),
    [
        ("BACKWARD", message(payer=1, payee=2), message(payee=1, payer=2), "Give it the number 1 again"),
        ("FORWARD", message(payer=1, payee=2), message(payee=1, payer=2), "Give it the number 1 again"),
        ("BACKWARD", message(payer=1, payee=2), message(payee=1), "Give it the number 2 again"),
        ("BACKWARD", message(payer=1), message(note=1, payer=2), "Give it the number 1 again"),
        ("BACKWARD", enum(PAID=1, VOID=2), enum(VOID=1, PAID=2), "Give it the number 1 again"),
        ("FORWARD", record(cents=[]), record(amount=["cents"]), '"aliases": ["amount"]'),
        ("FULL_TRANSITIVE", record(cents=[]), record(amount=["cents"]), '"aliases": ["amount"]'),
    ],
)
def test_it_is_refused_with_the_way_on(api: RegistryApi, level: str, old: Any, new: Any, remedy: str) -> None:
    response = change(api, level, old, new)
    assert response.status_code == 409 and remedy in response.json()["message"]
    assert "the level NONE" in response.json()["message"]
    assert change(api, "NONE", new).status_code == 200


@pytest.mark.parametrize(
    ("level", "versions"),
    [
        ("FULL", [message(payer=1), message(payee=2)]),
        ("FULL", [message(payer=1), message(sender=1)]),
        ("FULL", [message(payer=1), message(payer=2)]),
        ("FULL", [record(cents=[]), record(amount=[])]),
        ("BACKWARD", [record(cents=[]), record(amount=["cents"])]),
        ("BACKWARD", [record(amount=["cents"]), record(cents=[])]),
        ("FORWARD", [record(cents=[], amount=["cents"]), record(amount=["cents"])]),
        ("FULL", [record(cents=[]), record(cents=["amount"]), record(amount=["cents"])]),
    ],
)
def test_other_changes_are_accepted(api: RegistryApi, level: str, versions: list[Any]) -> None:
    assert change(api, level, *versions).status_code == 200


def test_a_registry_that_stands_in_for_confluents_accepts_it() -> None:
    with RegistryApi(refuses_wrong_values=False) as api:
        assert change(api, "BACKWARD", message(payer=1, payee=2), message(payee=1, payer=2)).status_code == 200
