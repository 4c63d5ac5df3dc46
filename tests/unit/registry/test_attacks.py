"""What a client with a few rights must not be able to do to the others."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Collection, Iterator
from typing import Any
from uuid import UUID

import pytest
from harness.registry_api import InlineParser, RegistryApi, record
from klamm.registry import decision_runner
from klamm.registry.access import Action
from klamm.registry.decision import Answers, Check
from klamm.registry.errors import Code, RegistryError
from klamm.registry.rights import rights_for
from klamm.registry.subjects import qualify
from klamm.registry.version import Content
from klamm.schemas.sandbox import WORKERS_MAX
from klamm.schemas.schema import Forms, Import, Schema, SchemaType

MONEY, FORGED = record("Money", cents="long"), record("Money", cents="string")


class OwnerOfOneTopic:
    """Has all rights on the topic `mine`, and no others."""

    async def allowed(self, scope: Any, action: Action, subjects: Collection[str | None]) -> Collection[str | None]:
        return [each for each in subjects if any(right.name in ("mine", None) for right in rights_for(action, each))]


@pytest.fixture
def admin() -> Iterator[RegistryApi]:
    with RegistryApi() as started:
        yield started


def to(subject: str, version: int = 1) -> list[dict[str, Any]]:
    return [{"name": subject, "subject": subject, "version": version}]


@pytest.mark.parametrize("path", ["/subjects/:.:a:b", "/subjects/:.::.:a:b", "/contexts/.:a/subjects/b"])
def test_no_spelling_of_a_subject_replaces_its_first_version(admin: RegistryApi, path: str) -> None:
    admin.register("a:b", MONEY)
    admin("PUT /config/a:b", compatibility="NONE")
    with RegistryApi(admin.topic, OwnerOfOneTopic()) as mallory:
        assert mallory.refusal(f"POST {path}/versions", schema=FORGED) == 40301
        assert mallory("GET /subjects/a:b/versions/1")["schema"] == MONEY


def test_a_stored_name_is_read_back_as_itself() -> None:
    names = [
        "".join(parts) for length in range(6) for parts in itertools.product((":", ".", ":.:", "a"), repeat=length)
    ]
    stored = {qualify(name, context) for name in names for context in (".", ".x", ".:a", ".::.:a")}
    assert [name for name in stored if qualify(name) != name] == []


def test_a_reference_of_a_reference_needs_the_right_too(admin: RegistryApi) -> None:
    admin.register("secret-value", MONEY)
    schema_id, _ = admin.register("shared", record("Price", amount="Money"), references=to("secret-value"))
    with RegistryApi(admin.topic, OwnerOfOneTopic()) as mallory:
        for path in (f"/schemas/ids/{schema_id}", "/subjects/shared/versions/1"):
            assert "cents" not in mallory(f"GET {path}")["schema"]
            assert mallory.refusal(f"GET {path}?format=resolved") == 40301
        for version in (1, -1):
            body = {"schema": record(paid="Money"), "references": to("shared", version)}
            assert mallory.refusal("POST /subjects/mine-value/versions", **body) == 40301


def test_a_guid_stays_with_its_schema_when_another_one_has_the_same_hash(
    admin: RegistryApi, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Content, "guid", lambda _: str(UUID(int=1)))
    first = admin("POST /subjects/orders-value/versions", schema=MONEY)
    assert admin("POST /subjects/mine-value/versions", schema=FORGED)["guid"] == first["guid"]
    admin("DELETE /subjects/orders-value")
    assert admin(f"GET /schemas/guids/{first['guid']}")["schema"] == first["schema"]
    admin.register("orders-value", MONEY)
    assert admin(f"GET /schemas/guids/{first['guid']}")["schema"] == first["schema"]


def test_during_an_import_a_producer_cannot_use_up_the_ids(admin: RegistryApi) -> None:
    admin("PUT /mode", mode="IMPORT")
    with RegistryApi(admin.topic, OwnerOfOneTopic()) as mallory:
        assert mallory.refusal("POST /subjects/mine-value/versions", schema=FORGED, id=2**31 - 1) == 40301


def test_an_alias_cannot_lead_the_delete_of_an_admin_to_a_subject_of_others(admin: RegistryApi) -> None:
    with RegistryApi(admin.topic, OwnerOfOneTopic()) as mallory:
        assert mallory.refusal("PUT /config/mine-value", alias="orders-value") == 40301
        assert mallory("PUT /config/mine-value", alias="mine-key") == {"alias": "mine-key"}


async def check(asked: decision_runner.DecisionRunner, client: str, schema: Schema) -> None:
    async def attempt(answers: Answers) -> None:
        answers.to(Check(schema))

    await asked.run(attempt, client)


def test_the_names_of_references_count_for_the_size_of_the_cache(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(decision_runner, "_CACHED_CHARACTERS_MAX", 10_000)
    parser, schema = InlineParser(), Schema(SchemaType.AVRO, '"int"', (Import("n" * 10_000, MONEY),))
    asked = decision_runner.DecisionRunner(parser)
    for _ in range(2):
        asyncio.run(check(asked, "ann", schema))
    assert parser.checks == 2


class SlowParser(InlineParser):
    """Has as many places as the sandbox. A schema that is a number keeps its place until it is released."""

    def __init__(self) -> None:
        self.places, self.released = asyncio.Semaphore(WORKERS_MAX), asyncio.Event()

    async def check(self, schema: Schema) -> Forms:
        async with self.places:
            if schema.text.isdigit():
                await self.released.wait()
        return Forms(schema.text, schema.text)


def test_the_slow_schemas_of_one_client_neither_hold_up_others_nor_pile_up() -> None:
    async def main() -> None:
        parser = SlowParser()
        asked = decision_runner.DecisionRunner(parser)
        schemas = [Schema(SchemaType.AVRO, str(number)) for number in range(decision_runner.WAITING_PER_CLIENT_MAX + 1)]
        *waiting, too_many = (asyncio.create_task(check(asked, "mallory", each)) for each in schemas)
        other = asyncio.create_task(check(asked, "ann", Schema(SchemaType.AVRO, MONEY)))
        await asyncio.sleep(0)
        assert other.done() and other.exception() is None
        assert isinstance(error := too_many.exception(), RegistryError) and error.code is Code.UNAVAILABLE
        parser.released.set()
        await asyncio.gather(*waiting, check(asked, "ann", schemas[-1]))
        await check(asked, "mallory", Schema(SchemaType.AVRO, FORGED))

    asyncio.run(main())
