"""The console's schema pages with a real registry, and records that are written and read with its schemas."""

import json
import re
from collections.abc import Awaitable, Callable, Iterator
from html import unescape
from uuid import UUID

import httpx
import pytest
from harness.console_browser import browser
from harness.free_ports import free_range
from harness.waiting import WAIT_S
from klamm.client import Admin, NewTopic, Producer
from klamm.console import site
from klamm.console.records.contents import Contents
from klamm.console.visitors import Visitors
from klamm.deploy.local import LocalCluster
from klamm.schemas.registry_client import RegistryClient, RegistrySettings, path_of
from klamm.schemas.wire_format import frame

ITEM = {"name": "item", "type": "string"}
COUNT = {"name": "count", "type": "int"}


def order(*fields: object) -> str:
    return json.dumps({"type": "record", "name": "Order", "fields": fields})


def words(page: httpx.Response) -> str:
    return " ".join(unescape(re.sub("<[^>]*>", "", page.text)).split())


class Visitor:
    """Opens pages and sends their forms."""

    def __init__(self, client: httpx.AsyncClient, token: str) -> None:
        self.client = client
        self._token = token

    async def read(self, path: str, **query: str | int) -> str:
        return words(await self.client.get(path, params=query or None))

    async def send(self, path: str, **form: str) -> str:
        return words(await self.client.post(path, data={"token": self._token, "next": "/schemas", **form}))


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(brokers=1, controllers=1, registry=True) as cluster:
        yield cluster


@pytest.fixture
def registry(cluster: LocalCluster) -> RegistryClient:
    return RegistryClient(RegistrySettings(url=cluster.registry_url, timeout_s=WAIT_S))


def register(registry: RegistryClient, subject: str, schema: str, **more: object) -> dict[str, object]:
    return dict(registry.request("POST", path_of("subjects", subject, "versions"), {"schema": schema, **more}))


async def visit(cluster: LocalCluster, test: Callable[[Visitor], Awaitable[None]], url: str | None = "") -> None:
    """By default, the console has the cluster's registry; with None, it has none."""
    settings = None if url is None else RegistrySettings(url=url or cluster.registry_url, timeout_s=WAIT_S)
    servers = {"bootstrap_servers": cluster.bootstrap_servers}
    visitors = Visitors(servers, None, with_login=False, contents=Contents(of_cluster=settings))
    try:
        async with browser(visitors) as client:
            await client.get(f"/?token={visitors.token}")
            [token] = re.findall(r'name="token" value="([^"]+)"', (await client.get("/topics")).text)
            await test(Visitor(client, token))
    finally:
        await visitors.close()


@pytest.fixture(autouse=True)
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in ("subjects", "pages.schemas"):
        monkeypatch.setattr(f"klamm.console.{module}.DETAILS_S_MAX", 60.0)


async def test_the_list_says_what_the_status_says_about_the_registry(cluster: LocalCluster) -> None:
    dead_url = f"http://127.0.0.1:{free_range(1)}"

    async def test(visitor: Visitor) -> None:
        assert f"[warning] the registry at {dead_url} does not answer" in await visitor.read("/schemas")

    await visit(cluster, test, f"{cluster.registry_url},{dead_url}")


async def test_a_first_version_that_would_be_refused_is_not_offered(
    cluster: LocalCluster, registry: RegistryClient
) -> None:
    draft = {"subject": "first", "type": "AVRO", "schema": order({"name": "note", "type": "string", "default": None})}

    async def test(visitor: Visitor) -> None:
        trial = await visitor.send("/schemas/try", **draft)
        assert "Order.note has a default" in trial and "Register this schema" not in trial
        registry.request("PUT", "/config/first", {"validateNewSchemas": False})
        trial = await visitor.send("/schemas/try", **draft)
        assert "Order.note has a default" in trial and "Register this schema" in trial
        registry.request("PUT", "/config/first", {"strict": True})
        trial = await visitor.send("/schemas/try", **draft)
        assert "would be the first" not in trial and "Register this schema" not in trial

    await visit(cluster, test)


async def test_a_subject_is_registered_evolved_and_deleted(cluster: LocalCluster, registry: RegistryClient) -> None:
    name = "a/../<b>?&"
    first, second = ({"subject": name, "type": "AVRO", "schema": each} for each in (order(ITEM), order(ITEM, COUNT)))

    async def test(visitor: Visitor) -> None:
        assert "would be the first version" in await visitor.send("/schemas/try", **first)
        assert "This cannot be checked" in await visitor.send("/schemas/try", **first | {"schema": "{"})
        for path in ("try", "register", "delete", "level"):
            assert "This form is too old" in await visitor.send(f"/schemas/{path}", **first, token="forged")
        assert name not in registry.get("/subjects")
        assert f"registered in {name} with the id" in await visitor.send("/schemas/register", **first)

        trial = await visitor.send("/schemas/try", **second)
        assert "not compatible at the level BACKWARD" in trial and "Register this schema" not in trial
        assert "Nothing was changed: " in await visitor.send("/schemas/register", **second)
        assert "is now FORWARD" in await visitor.send("/schemas/level", subject=name, level="FORWARD", strict="on")
        assert "Register this schema" in await visitor.send("/schemas/try", **second)
        await visitor.send("/schemas/register", **second)
        page = await visitor.client.get("/schemas/subject", params={"name": name})
        assert "<b>" not in page.text and "LevelFORWARD, strict" in words(page)
        assert '+ {"name": "count", "type": "int"}' in words(page)
        assert "Version 2 cannot read the data of version 1. BACKWARD Order.count is new" in words(page)
        assert "Version 1 reads the data of version 2." in words(page)
        await visitor.send("/schemas/level", subject=name, reset="yes")
        assert "Level (inherited)BACKWARD" in await visitor.read("/schemas/subject", name=name)

        assert "Nothing was changed" in await visitor.send("/schemas/delete", subject=name, confirmation="a")
        await visitor.send("/schemas/delete", subject=name, confirmation=name, version="2")
        assert "Versions 2 (deleted)1" in await visitor.read("/schemas/subject", name=name)
        await visitor.send("/schemas/delete", subject=name, confirmation=name)
        assert "No subject matches" in await visitor.read("/schemas", name=name)
        assert f"{name} deleted" in await visitor.read("/schemas", name=name, deleted="on")
        assert "Delete this subject permanently" in await visitor.read("/schemas/subject", name=name)
        await visitor.send("/schemas/delete", subject=name, confirmation=name, permanent="yes")
        assert (await visitor.client.get("/schemas/subject", params={"name": name})).status_code == 404

    await visit(cluster, test)


async def test_references_hazards_contexts_and_pages(
    cluster: LocalCluster, registry: RegistryClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    register(registry, ":.shop:order", order(ITEM))
    reference = {"name": "Order", "subject": "order", "version": 1}
    register(registry, ":.shop:cart", '{"type": "array", "items": "Order"}', references=[reference])
    for unit in ("millis", "micros"):
        register(registry, "time", order({"name": "at", "type": {"type": "long", "logicalType": f"timestamp-{unit}"}}))
    registry.request("PUT", "/mode/time", {"mode": "READONLY"})

    async def test(visitor: Visitor) -> None:
        cart = await visitor.read("/schemas/subject", name=":.shop:cart")
        assert "It refers to Order in :.shop:order, version 1." in cart and "Order order 1" in cart
        assert "It is used by :.shop:cart, version 1." in await visitor.read("/schemas/subject", name=":.shop:order")
        time = await visitor.read("/schemas/subject", name="time")
        assert "Version 2 can misread the data of version 1. BACKWARD Hazard: Order.at" in time
        assert "read-only" in time and "Delete" not in time
        monkeypatch.setattr(site, "ROWS_MAX", 1)
        listed = await visitor.read("/schemas", context=":.shop:", page=2)
        assert ":.shop:order AVRO11" in listed and "Subjects 2 to 2 of 2." in listed
        for path in ("/schemas/subject", "/schemas/subject?name=time&version=x", "/schemas/ids/x"):
            assert (await visitor.client.get(path)).status_code == 400

    await visit(cluster, test)


async def test_records_are_encoded_and_decoded_and_lead_to_their_schema(
    cluster: LocalCluster, registry: RegistryClient
) -> None:
    register(registry, "orders-value", order(COUNT))
    register(registry, "orders-eu-value", '"string"')
    text = register(registry, ":.test:notes-value", order({"name": "note", "type": "string"}))
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("orders", 1, 1), NewTopic("notes", 1, 1)])
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send("notes", frame(1, b"\x02a"))  # the default context has another schema 1
        producer.send("notes", b"\x02b", headers=[("__value_schema_id", b"\1" + UUID(str(text["guid"])).bytes)])

    async def test(visitor: Visitor) -> None:
        assert "Schemas: orders-value." in await visitor.read("/topics/orders")
        path = "/topics/orders/messages"
        assert "encoded with version 1 of orders-value" in await visitor.send(path, key="k", value='{"count": 7}')
        assert re.search("Nothing was changed: .*Order.count", await visitor.send(path, value='{"count": "many"}'))
        assert "at offset 1." in await visitor.send(path, value="plain", as_text="on")
        assert re.search(
            r'plain .* k {"count": 7} Copy value.*? Value ?{"count": 7} ?schema \d', await visitor.read(path)
        )
        notes = await visitor.client.get("/topics/notes/messages")
        assert '{"note": "a"}' in words(notes) and '{"note": "b"}' in words(notes)
        links = re.findall(r'href="[^"]*(/schemas/ids/[^"]+)"', notes.text)
        assert len(set(links)) == 2
        for link in links:
            assert dict((await visitor.client.get(link)).url.params) == {"name": ":.test:notes-value", "version": "1"}

    await visit(cluster, test)


async def test_a_registry_that_is_missing_or_down_is_explained(cluster: LocalCluster) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("letters", 1, 1)])

    async def missing(visitor: Visitor) -> None:
        assert "klamm up --registry" in await visitor.read("/schemas")

    async def down(visitor: Visitor) -> None:
        assert re.search("The schemas cannot be shown: .* does not answer", await visitor.read("/schemas"))
        assert "Its schemas are not known" in await visitor.read("/topics/letters")
        assert "Nothing was changed: the schema" in await visitor.send("/topics/letters/messages", value="a")

    await visit(cluster, missing, None)
    await visit(cluster, down, f"http://127.0.0.1:{free_range(1)}")


async def test_json_that_is_no_schema_is_not_registered(cluster: LocalCluster, registry: RegistryClient) -> None:
    async def test(visitor: Visitor) -> None:
        for path in ("/schemas/try", "/schemas/register"):
            for text, reason in (('{"schema": "{}"}', "jq -r .schema"), ('{"item": "tea"}', "no keyword")):
                assert reason in await visitor.send(path, subject="mistaken", type="JSON", schema=text)

    await visit(cluster, test)
    assert "mistaken" not in registry.get("/subjects")
