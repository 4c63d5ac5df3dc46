"""What a client with a few permissions must not be able to do to the others."""

import asyncio
import itertools
from collections.abc import Iterator
from typing import Any
from uuid import UUID

import pytest
from harness.registry_api import InlineParser, RegistryApi, User, record
from klamm.registry import decision_runner
from klamm.registry.decision import Answers, Check
from klamm.registry.errors import Code, RegistryError
from klamm.registry.subjects import qualify
from klamm.registry.version import Content
from klamm.schemas.sandbox import WORKERS_MAX
from klamm.schemas.schema import Forms, Import, Schema, SchemaType

MONEY, FORGED = record("Money", cents="long"), record("Money", cents="string")
MALLORY = User("mallory", "mine")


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
    with RegistryApi(admin.topic, MALLORY) as mallory:
        assert mallory.refusal(f"POST {path}/versions", schema=FORGED) == 40301
        assert mallory("GET /subjects/a:b/versions/1")["schema"] == MONEY


def test_a_stored_name_is_read_back_as_itself() -> None:
    names = [
        "".join(parts) for length in range(6) for parts in itertools.product((":", ".", ":.:", "a"), repeat=length)
    ]
    stored = {qualify(name, context) for name in names for context in (".", ".x", ".:a", ".::.:a")}
    assert [name for name in stored if qualify(name) != name] == []


def test_a_reference_of_a_reference_needs_the_permission_too(admin: RegistryApi) -> None:
    admin.register("secret-value", MONEY)
    schema_id, _ = admin.register("shared", record("Price", amount="Money"), references=to("secret-value"))
    with RegistryApi(admin.topic, MALLORY) as mallory:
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
    with RegistryApi(admin.topic, MALLORY) as mallory:
        assert mallory.refusal("POST /subjects/mine-value/versions", schema=FORGED, id=2**31 - 1) == 40301


def test_an_alias_cannot_lead_the_delete_of_an_admin_to_a_subject_of_others(admin: RegistryApi) -> None:
    with RegistryApi(admin.topic, MALLORY) as mallory:
        assert mallory.refusal("PUT /config/mine-value", alias="orders-value") == 40301
        assert mallory("PUT /config/mine-value", alias="mine-key") == {"alias": "mine-key"}


@pytest.mark.hole("33-subject-of-topic")
@pytest.mark.parametrize(
    ("subject", "of_owner", "of_stranger"),
    [
        ("payments-com.acme.Refund", [200, 200, 200], [403, 403, 403]),  # TopicRecordNameStrategy
        ("payments-value", [200, 200, 200], [403, 403, 403]),  # TopicNameStrategy
        ("com.acme.Refund", [200, 200, 403], [200, 200, 403]),  # RecordNameStrategy: it belongs to no topic
    ],
)
def test_a_subject_with_the_name_of_a_topic_follows_that_topic(
    subject: str, of_owner: list[int], of_stranger: list[int]
) -> None:
    def statuses(user: User) -> list[int]:
        """Of registering the first version, reading it, and registering another."""
        with RegistryApi(access=user) as api:
            first = api.send(f"POST /subjects/{subject}/versions", json={"schema": MONEY})
        with RegistryApi(api.topic) as admin:
            admin.register(subject, MONEY)
        with RegistryApi(api.topic, user) as api:
            read = api.send("GET /schemas/ids/1")
            second = api.send(f"POST /subjects/{subject}/versions", json={"schema": record("Money")})
        return [each.status_code for each in (first, read, second)]

    assert (statuses(User("owner", "payments")), statuses(MALLORY)) == (of_owner, of_stranger)


@pytest.mark.hole("34-new-context")
def test_a_producer_cannot_create_a_context(admin: RegistryApi) -> None:
    admin.register(":.used:other", MONEY)
    admin("PUT /config/:.configured:", compatibility="FULL")
    with RegistryApi(admin.topic, MALLORY) as mallory:
        mallory("PUT /config/:.new:mine-value", compatibility="FULL")
        for path in ("/subjects/:.new:mine-value", "/contexts/.new/subjects/shared"):
            assert mallory.refusal(f"POST {path}/versions", schema=MONEY) == 40301
        for subject in ("mine-value", ":.used:mine-value", ":.configured:mine-value"):
            mallory.register(subject, MONEY)


@pytest.mark.hole("35-hidden-fields")
def test_a_verdict_names_no_field_of_a_reference_that_the_client_may_not_read(admin: RegistryApi) -> None:
    admin.register("secret-value", MONEY)
    admin.register("mine-value", record("Price", amount="Money"), references=to("secret-value"))
    admin("PUT /config/mine-value", compatibility="FULL")
    body = {"schema": record("Price", amount={"type": "record", "name": "Money", "fields": []})}
    requests = ("POST /subjects/mine-value/versions", "POST /compatibility/subjects/mine-value/versions?verbose=true")
    assert all("cents" in admin.send(each, json=body).text for each in requests)
    with RegistryApi(admin.topic, MALLORY) as mallory:
        registered, checked = (mallory.send(each, json=body) for each in requests)
    assert (registered.status_code, checked.json()["is_compatible"]) == (409, False)
    assert "cents" not in registered.text + checked.text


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


@pytest.mark.buffers("schemas to parse")
async def test_the_slow_schemas_of_one_client_neither_hold_up_others_nor_pile_up() -> None:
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
