"""The console's pages with a real cluster, asked as browsers ask, and as other web sites might."""

import asyncio
import csv
import json
import re
from collections.abc import Awaitable, Callable, Iterator
from html import unescape
from typing import Any
from uuid import UUID

import httpx
import pytest
from harness.console_browser import browser
from harness.klamm_command import run_klamm
from harness.waiting import WAIT_MS, WAIT_S, wait_for
from klamm.client import Admin, AsyncProducer, Consumer, NewTopic, Producer, TopicPartition
from klamm.console import search
from klamm.console.pages import messages
from klamm.console.records.contents import Contents
from klamm.console.records.masks import Mask
from klamm.console.records.settings import ConsoleSettings
from klamm.console.visitors import Visitors
from klamm.deploy.local import LocalCluster
from klamm.proto.errors import InvalidTopicError, ProducerFencedError

HOSTILE = b'<script>alert(1)</script> "quoted" & more'
type Test = Callable[[httpx.AsyncClient], Awaitable[None]]


@pytest.fixture(scope="module")
def cluster() -> Iterator[LocalCluster]:
    with LocalCluster(brokers=3, controllers=1) as cluster:
        with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
            for number in range(20):
                producer.send("orders", b'{"number": %d}' % number, key=b"k%d" % number, headers=[("by", b"test")])
            producer.send("orders", HOSTILE)
            producer.send("orders", b"=1+1", key=b"\xff\x00")
        with Consumer(
            "orders",
            bootstrap_servers=cluster.bootstrap_servers,
            group_id="billing",
            auto_offset_reset="earliest",
            consumer_timeout_ms=WAIT_MS,
        ) as consumer:
            for _, _ in zip(range(5), consumer, strict=False):
                pass
            consumer.commit()
        yield cluster


async def visit(cluster: LocalCluster, test: Test, settings: ConsoleSettings | None = None) -> None:
    """Calls `test` with a browser that has opened the console's address."""
    servers = {"bootstrap_servers": cluster.bootstrap_servers}
    visitors = Visitors(servers, None, with_login=False, contents=Contents(settings))
    async with browser(visitors) as client:
        assert "Open the address that" in (await client.get("/topics")).text
        assert (await client.get(f"/?token={visitors.token}")).url == client.base_url
        try:
            await test(client)
        finally:
            await visitors.close()


async def newest(cluster: LocalCluster, client: httpx.AsyncClient) -> str:
    """Writes to `orders-live`, and returns the HTML that Live adds."""
    messages = "/topics/orders-live/messages"
    async with AsyncProducer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        await producer.send_and_wait("orders-live", b'{"number": 0}')
        (position,) = re.findall(r'data-newer="([^"]+)"', (await client.get(messages)).text)
        await producer.send_and_wait("orders-live", b'{"number": 1}')
    return unescape((await client.get(f"{messages}/live", params={"after": position})).json()["html"])


async def post(client: httpx.AsyncClient, page: str, address: str, **fields: str) -> str:
    """Sends a form of a page, and returns what the console says to it."""
    (token, *_) = re.findall(r'name="token" value="([^"]+)"', (await client.get(page)).text)
    response = await client.post(address, data={"token": token, **fields}, headers={"Referer": f"http://console{page}"})
    (notice,) = re.findall(r'<p id="notice"[^>]*>(.*?)</p>', response.text)
    return str(notice)


@pytest.mark.job("main-paths")
async def test_every_page_answers(cluster: LocalCluster) -> None:
    async def test(client: httpx.AsyncClient) -> None:
        pages = ("/", "/topics", "/topics/orders", "/topics/orders/messages", "/groups", "/groups/billing", "/brokers")
        for page in (*pages, "/brokers/1", "/transactions", "/clients", "/access", "/learn"):
            response = await client.get(page)
            assert response.status_code == 200, response.text
            assert "default-src 'none'" in response.headers["Content-Security-Policy"]
        assert (await client.get("/nix")).status_code == 404
        assert "There is no broker 99" in (await client.get("/brokers/99")).text
        for page in ("/topics/nix", "/topics/nix/messages", "/topics/nix/messages.jsonl"):
            missing = await client.get(page)
            assert missing.status_code == 404 and "nix" in missing.text

    await visit(cluster, test)


async def charts_of(client: httpx.AsyncClient, query: str = "") -> dict[str, Any]:
    """Waits for the first sample."""
    while True:
        if (found := (await client.get(f"/charts/lines.json?{query}")).json())["times_ms"]:
            return dict(found["charts"])
        await asyncio.sleep(0.02)


async def test_a_restored_topic_shows_its_ends(cluster: LocalCluster) -> None:
    async def test(client: httpx.AsyncClient) -> None:
        assert '<td class="number">987</td>' in (await client.get("/topics/restored")).text

    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("restored", 1, 1, topic_configs={"klamm.restores": "1000:987"})])
        await visit(cluster, test)
        admin.delete_topics(["restored"])


async def test_a_topic_has_its_records_its_size_and_its_groups(cluster: LocalCluster) -> None:
    async def test(client: httpx.AsyncClient) -> None:
        for page in ("/topics?name=orders", "/topics/orders"):
            text = (await client.get(page)).text
            assert 'count">22<' in text and "/groups/billing" in text and re.search(r">[1-9][\d.]* k?B<", text)
        assert [label for label, _ in (await charts_of(client, "group=billing"))["lag"]] == ["Lag"]
        charts = await charts_of(client)
        assert "Broker 1" in dict(charts["loop_lag"]) and "Broker 1" in dict(charts["collections"])

    await visit(cluster, test)


async def test_records_are_filtered_by_their_fields(cluster: LocalCluster) -> None:
    async def test(client: httpx.AsyncClient) -> None:
        messages, fields = "/topics/orders/messages", {"filter": "number >= 2 and number < 4", "limit": "5"}
        assert "2 found in 22 records" in (await client.get(messages, params=fields)).text
        lines = (await client.get(f"{messages}.jsonl", params=fields)).text.splitlines()
        assert [json.loads(line)["value"] for line in lines[:-1]] == ['{"number": 2}', '{"number": 3}']
        assert json.loads(lines[-1])["incomplete"].startswith("2 of the records could not be searched")
        assert "The filter cannot be read" in (await client.get(messages, params={"filter": "number ="})).text

    await visit(cluster, test)


async def test_an_open_transaction_is_shown_and_aborted(cluster: LocalCluster) -> None:
    async def test(client: httpx.AsyncClient) -> None:
        page, name = "/transactions", {"transactional_id": "pay/<1>"}
        text = (await client.get(page)).text
        assert "pay/&lt;1&gt;" in text and text.count(">payments-0<") == 2
        (since_ms,) = re.findall(r'name="since_ms" value="(\d+)"', text)
        hanging = {"topic": "payments", "partition": "0", "producer_id": re.findall(r"(\d+) <small>epoch", text)[0]}
        assert "belongs to transactional id" in await post(client, page, f"{page}/abort-hanging", **hanging)
        assert "has ended in the meantime" in await post(client, page, f"{page}/abort", since_ms="1", **name)
        assert "Its producer was stopped" in await post(client, page, f"{page}/abort", since_ms=since_ms, **name)

    with Producer(bootstrap_servers=cluster.bootstrap_servers, transactional_id="pay/<1>") as producer:
        producer.init_transactions()
        producer.begin_transaction()
        producer.send("payments", b"record").get(WAIT_S)
        await visit(cluster, test)
        with pytest.raises(ProducerFencedError):
            producer.commit_transaction()


async def test_the_replicas_of_a_topic_are_compared(cluster: LocalCluster) -> None:
    async def test(client: httpx.AsyncClient) -> None:
        await post(client, "/topics/orders/verify", "/topics/orders/verify")
        while "<progress" in (page := (await client.get("/topics/orders/verify")).text):
            assert 'http-equiv="refresh"' in page
            await asyncio.sleep(0.02)
        assert "Checked 3 replicas of 1 partition" in page and "all are intact and identical" in page

    await visit(cluster, test)


async def test_records_are_text_and_nothing_else(cluster: LocalCluster) -> None:
    async def test(client: httpx.AsyncClient) -> None:
        page = (await client.get("/topics/orders/messages", params={"text": "ALERT", "start": "oldest"})).text
        assert "1 found in 22 records" in page
        assert "<script>" not in page and "&lt;script&gt;<mark>alert" in page
        found = (await client.get("/topics/orders/messages.jsonl", params={"start": "oldest"})).text.splitlines()
        records = [json.loads(line) for line in found]
        assert [record["value"] for record in records[:2]] == ['{"number": 0}', '{"number": 1}']
        assert records[0]["headers"] == [["by", "test"]]
        rows = list(csv.reader((await client.get("/topics/orders/messages.csv?start=oldest")).text.splitlines()))
        assert len(rows) == 23
        assert rows[-1][3:5] == [r"\xff\x00", "'=1+1"]  # no spreadsheet takes it for a formula

    await visit(cluster, test)


async def test_what_is_hidden_reaches_no_browser(cluster: LocalCluster) -> None:
    """Nor does a search tell whether it is there."""
    settings = ConsoleSettings(masks=(Mask("ord*", value=frozenset(["number"]), key=frozenset(["*"])),))
    hidden = '{"number": "***"}'

    async def test(client: httpx.AsyncClient) -> None:
        messages = "/topics/orders/messages"
        page = (await client.get(messages, params={"start": "oldest"})).text
        assert "22 found in 22 records" in page and "Parts of these records are hidden" in page
        assert "alert(1)" not in page and "k1" not in page and '{"number": 1}' not in unescape(page)
        assert hidden in unescape(page)
        for text in ('"number": 1', "k1", "alert(1)"):
            assert "0 found in 22 records" in (await client.get(messages, params={"text": text})).text
        for fields in ("number = 1", "number > 0", "number ~ 1"):
            assert "0 found in 22 records" in (await client.get(messages, params={"filter": fields})).text
        assert "20 found in 22 records" in (await client.get(messages, params={"filter": "number != 1"})).text
        lines = (await client.get(f"{messages}.jsonl?start=oldest")).text.splitlines()
        assert {line["key"] for line in map(json.loads, lines)} == {"***", None}
        assert {line["value"] for line in map(json.loads, lines)} == {hidden, "***"}
        assert "k1" not in (await client.get(f"{messages}.csv?start=oldest")).text
        added = await newest(cluster, client)
        assert hidden in added and '"number": 1' not in added

    await visit(cluster, test, settings)


async def test_offsets_are_shown_before_they_are_set(cluster: LocalCluster) -> None:
    async def test(client: httpx.AsyncClient) -> None:
        page = "/groups/billing?to=offset&at=2"
        change = re.findall(r'name="changes" value="([^"]+)"', (await client.get(page)).text)
        assert change == ["orders:0:2"]
        said = await post(client, page, "/groups/billing/offsets", changes=change[0], next="/groups/billing")
        assert "continues from the new offsets in 1 partition." in said
        assert ">2</td>" in (await client.get("/groups/billing")).text
        assert "whole number" in (await client.get("/groups/billing?to=offset&at=x")).text

    await visit(cluster, test)


async def test_pages_do_not_wait_for_a_partition_without_a_leader(cluster: LocalCluster) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("alone", 1, 1)])
        admin.alter_consumer_group_offsets("lonely", {TopicPartition("alone", 0): 0})
    leader = cluster.leader_of("alone")
    assert leader is not None
    cluster.kill(leader)
    cluster.wait_until(lambda: cluster.leader_of("alone") is None, what="the controller to notice it")

    async def test(client: httpx.AsyncClient) -> None:
        page = await client.get("/groups/lonely")
        assert page.status_code == 200 and '<td class="number">?</td>' in page.text
        assert "total lag is not known" in page.text
        assert "There is no partition with a leader" in (await client.get("/groups/lonely?to=end")).text
        assert "their records are missing here: 0" in (await client.get("/topics/alone/messages")).text
        assert "1 offline" in (await client.get("/topics/alone")).text
        assert f"Broker {leader} does not answer" in (await client.get(f"/brokers/{leader}")).text

    await visit(cluster, test)
    cluster.start_node(leader)


async def test_topics_are_created_changed_and_deleted(cluster: LocalCluster) -> None:
    async def test(client: httpx.AsyncClient) -> None:
        create = {"name": "letters", "partitions": "2", "replication_factor": "3"}
        assert await post(client, "/topics", "/topics", **create) == "The topic letters was created."
        assert "already exists" in await post(client, "/topics", "/topics", **create)
        page = "/topics/letters"
        assert "needs a unit" in await post(client, page, f"{page}/settings", setting="retention.ms", value="5000")
        assert "is now 1h" in await post(client, page, f"{page}/settings", setting="retention.ms", value="1h")
        text = (await client.get(page)).text
        assert text.index("Changed from the default") < text.index('value="1 hour"') < text.index("Often changed")
        assert "`" not in text and str(2**63 - 1) not in text and 'aria-label="preallocate"' not in text
        assert "must be a duration" in await post(client, page, f"{page}/settings", setting="retention.ms", value="x")
        refused = await post(client, page, f"{page}/settings", setting="retention.ms", value="-5")
        assert refused.startswith("Nothing was changed: ")
        assert "default again" in await post(client, page, f"{page}/settings", setting="retention.ms", reset="yes")
        assert "has 3 partitions" in await post(client, page, f"{page}/partitions", partitions="3")
        assert "moves to brokers 2, 3" in await post(client, page, f"{page}/moves", partition="0", brokers="2, 3")
        assert "at offset 0" in await post(client, f"{page}/messages", f"{page}/messages", value="hi", partition="1")
        assert "type its name" in await post(client, page, f"{page}/delete", confirmation="orders", next="/topics")
        assert "was deleted" in await post(client, page, f"{page}/delete", confirmation="letters", next="/topics")

    await visit(cluster, test)


async def test_an_internal_topic_is_deleted_only_by_those_who_insist() -> None:
    name = "__consumer_offsets"
    with (
        LocalCluster(1, 1, combined=True, spare=False, settings={"offsets.topic.num.partitions": 1}) as cluster,
        Admin(bootstrap_servers=cluster.bootstrap_servers) as admin,
    ):
        admin.create_topics([NewTopic("orders", 1, 1)])
        delete = ("topics", "delete", name, "--yes", "--bootstrap-servers", cluster.bootstrap_servers)

        def commit() -> UUID:
            admin.alter_consumer_group_offsets("billing", {("orders", 0): 0})
            return admin.describe_topics([name])[0].topic_id

        async def test(client: httpx.AsyncClient) -> None:
            page = f"/topics/{name}"
            form = {"confirmation": name, "next": "/topics"}
            assert 'id="delete-anyway"' in (await client.get(page)).text
            assert "tick the box" in await post(client, page, f"{page}/delete", **form)
            assert admin.list_consumer_group_offsets("billing")
            assert "was deleted" in await post(client, page, f"{page}/delete", **form, force="on")

        first_id = commit()
        with pytest.raises(InvalidTopicError, match="force=True"):
            admin.delete_topics(iter(["orders", name]))
        refused = run_klamm(*delete)
        assert (refused.returncode, "--force" in refused.stderr) == (1, True)
        assert admin.list_topics() == [name, "orders"]
        await visit(cluster, test)
        wait_for(lambda: commit() != first_id)
        assert run_klamm(*delete, "--force").returncode == 0


async def test_other_sites_can_do_nothing(cluster: LocalCluster) -> None:
    async def test(client: httpx.AsyncClient) -> None:
        for token in ({}, {"token": "guessed"}):
            refused = await client.post("/topics", data={"name": "x", "partitions": "1", **token})
            assert refused.status_code == 403
        assert (await client.get("/", headers={"Host": "console.example"})).status_code == 400
        strange = httpx.AsyncClient(transport=client._transport, base_url="http://console")  # without the cookie
        for address in ("/topics", "/live/state", "/topics/orders/messages.jsonl", "/?token=guessed"):
            assert (await strange.get(address)).headers["Location"] == "/login"
        (token, *_) = re.findall(r'name="token" value="([^"]+)"', (await client.get("/topics")).text)
        response = await client.post(
            "/topics", data={"token": token, "next": "//elsewhere.example/x"}, follow_redirects=False
        )
        assert response.headers["Location"] == f"{client.base_url.path}x"

    await visit(cluster, test)


async def test_visitors_of_a_secure_cluster_log_in_with_their_own_permissions() -> None:
    with LocalCluster(brokers=1, controllers=1, secure=True) as cluster:
        settings = cluster.client_settings("klamm")
        with Producer(**cluster.client_settings("klamm", "admin")) as producer:
            for topic in ("letters", "secrets"):
                producer.send(topic, b"record").get()
        cluster.allow("app", "read", topic="letters")
        user, password = settings.pop("sasl_plain_username"), settings.pop("sasl_plain_password")

        visitors = Visitors(settings, None, with_login=True)
        async with browser(visitors) as client:
            assert (await client.get(f"/?token={visitors.token}")).url.path == "/login"
            wrong = await client.post("/login", data={"user": user, "password": "wrong"})
            assert wrong.url.path == "/login" and "alert" in wrong.text
            assert (await client.post("/login", data={"user": user, "password": password})).url == client.base_url
            page = (await client.get("/topics")).text
            assert user in page
            denied = await post(client, "/topics", "/topics", name="x", partitions="1", replication_factor="1")
            assert denied.startswith("Nothing was changed, because you lack a permission")
            for page, shown in (
                ("/topics/letters", "Partitions"),
                ("/brokers", "127.0.0.1:"),
                ("/groups", "Groups"),
                ("/topics", "letters"),
                ("/transactions", "There are no transactional ids"),
            ):
                response = await client.get(page)
                assert response.status_code == 200 and shown in response.text
                assert "There is no active controller" not in response.text
            assert "1 found in 1 record." in (await client.get("/topics/letters/messages")).text
            for page in ("/topics/secrets", "/clients"):
                assert (await client.get(page)).status_code == 403
            assert list(await charts_of(client, "topic=letters")) == ["records", "bytes"]
            assert not (await client.get("/charts/lines.json?topic=secrets")).json()["charts"]
            (token, *_) = re.findall(r'name="token" value="([^"]+)"', (await client.get("/learn")).text)
            assert (await client.post("/logout", data={"token": token})).url.path == "/login"
            assert (await client.get("/topics")).url.path == "/login"
        await visitors.close()


async def test_a_search_or_an_export_that_leaves_records_out_says_so(
    cluster: LocalCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def test(client: httpx.AsyncClient) -> None:
        async def said() -> list[bool]:
            page = await client.get("/topics/orders/messages", params={"text": "not there"})
            files = [await client.get(f"/topics/orders/messages.{kind}?start=oldest") for kind in ("csv", "jsonl")]
            return [
                "older records were not read" in page.text,
                *("incomplete" in file.text.splitlines()[-1] for file in files),
            ]

        assert await said() == [False, False, False]
        monkeypatch.setattr(search, "BYTES_MAX", 1)
        monkeypatch.setattr(messages, "_EXPORTED_MAX", 3)
        assert await said() == [True, True, True]

    await visit(cluster, test)


async def test_mistakes_in_the_address_of_a_stream_are_reported(cluster: LocalCluster) -> None:
    async def test(client: httpx.AsyncClient) -> None:
        for stream in (".csv", ".jsonl", "/live"):
            for query, words in (
                ("start=time&at=x", "time"),
                ("partition=9", "has no partition 9"),
                ("filter=a=", "filter"),
            ):
                refused = await client.get(f"/topics/orders/messages{stream}?{query}")
                assert refused.status_code == 400 and words in refused.text

    await visit(cluster, test)


async def test_no_record_breaks_a_page(cluster: LocalCluster) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.create_topics([NewTopic("odd", 1, 1, topic_configs={"message.timestamp.after.max.ms": str(2**62)})])
    with Producer(bootstrap_servers=cluster.bootstrap_servers) as producer:
        producer.send("odd", rb'{"email": "a@b", "half": "\ud83d", "huge": 1e999}', timestamp_ms=2**51).get()

    async def test(client: httpx.AsyncClient) -> None:
        for kind in ("", ".csv", ".jsonl"):
            shown = await client.get(f"/topics/odd/messages{kind}")
            assert all(part in shown.text for part in (r"\ud83d", "1e999", str(2**51))) and "a@b" not in shown.text

    await visit(cluster, test, ConsoleSettings(masks=(Mask("odd", frozenset({"email"})),)))


async def test_a_group_may_have_a_slash_in_its_name(cluster: LocalCluster) -> None:
    with Admin(bootstrap_servers=cluster.bootstrap_servers) as admin:
        admin.alter_consumer_group_offsets("team/delete", {("orders", 0): 0})

    async def test(client: httpx.AsyncClient) -> None:
        page = "/groups/team%2Fdelete"
        assert page in (await client.get("/groups")).text
        assert "was deleted" in await post(client, page, f"{page}/delete", confirmation="team/delete", next="/groups")

    await visit(cluster, test)


async def test_the_list_of_topics_names_a_mask_that_fits_none(cluster: LocalCluster) -> None:
    async def test(client: httpx.AsyncClient) -> None:
        page = (await client.get("/topics?name=other")).text
        assert re.findall(r"The mask for &#39;(.*?)&#39; fits no topic", page) == ["odrers"]

    await visit(
        cluster, test, ConsoleSettings(masks=(Mask("ord*", key=frozenset("*")), Mask("odrers", key=frozenset("*"))))
    )
