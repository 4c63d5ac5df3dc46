"""The SDK, `klamm produce`, `write` and the console keep each key of a compacted topic in its partition."""

import asyncio
import re
import threading

import confluent_kafka
import pyarrow as pa
import pytest
from harness.console_browser import browser
from harness.klamm_command import run_klamm
from klamm.client import Admin, AsyncProducer, NewTopic, Producer, tombstone_check
from klamm.client.errors import KafkaError
from klamm.client.strategies.placement import reason_keys_would_miss
from klamm.console.records.contents import Contents
from klamm.console.visitors import Visitors
from klamm.tables import scan, write

KEYS = [f"customer-{number}" for number in range(30)]
TOMBSTONES = pa.table({"_key": KEYS, "_deleted": [True] * len(KEYS)})


@pytest.fixture
def servers(klamm):
    """The compacted topic `customers`, which confluent-kafka has filled with its default partitioner."""
    servers = {"bootstrap_servers": klamm.cluster.bootstrap_servers}
    with Admin(**servers) as admin:
        admin.create_topics([NewTopic("customers", 3, -1, {}, {"cleanup.policy": "compact"})])
    producer = confluent_kafka.Producer({"bootstrap.servers": klamm.cluster.kafka_bootstrap_servers})
    for key in KEYS:
        producer.produce("customers", "street", key)
    assert producer.flush(60) == 0
    return servers


def kept_values(servers):
    rows = pa.table(scan("customers", raw=True, **servers)).sort_by("_offset").to_pylist()
    last = {(row["_partition"], row["_key"]): row["_value"] for row in rows}
    return sum(value is not None for value in last.values())


def run(servers, command, typed=""):
    return run_klamm(*command.split(), "--bootstrap-servers", servers["bootstrap_servers"], answer=typed, is_known=True)


def test_the_command_names_the_partitioner_with_which_tombstones_reach_their_keys(servers):
    lines = "".join(f'{{"key": "{key}", "value": null}}\n' for key in KEYS)
    refused = run(servers, "produce customers --json", lines)
    assert refused.returncode == 1 and "consistent_random" in refused.stderr
    assert run(servers, "produce customers --json --partitioner crc", lines).returncode == 2
    assert kept_values(servers) == len(KEYS)
    assert run(servers, "produce customers --json --partitioner consistent_random", lines).returncode == 0
    assert kept_values(servers) == 0


@pytest.mark.klamm_allow_warnings("key_in_two_partitions")
@pytest.mark.parametrize("through_kafka", [False, True])
def test_write_names_that_partitioner_too(klamm, servers, through_kafka):
    cluster = {"kafka": {"bootstrap.servers": klamm.cluster.kafka_bootstrap_servers}} if through_kafka else servers
    with pytest.raises(KafkaError, match='partitioner="consistent_random"'):
        write("customers", TOMBSTONES, registry_url="", **cluster)
    write("customers", TOMBSTONES, partitioner="murmur2_random", registry_url="", **cluster)
    assert 0 < kept_values(servers) < len(KEYS)
    with pytest.raises(KafkaError, match='partitioner="consistent_random"'):  # despite the tombstones that missed
        write("customers", TOMBSTONES, registry_url="", **cluster)
    write("customers", TOMBSTONES, partitioner="consistent_random", registry_url="", **cluster)
    assert kept_values(servers) == 0


def test_partitions_are_added_under_keys_only_by_force_and_then_keys_are_refused(klamm):
    servers = {"bootstrap_servers": klamm.cluster.bootstrap_servers}
    with Admin(**servers) as admin, Producer(**servers) as producer:
        admin.create_topics([NewTopic("customers", 1, -1, {}, {"cleanup.policy": "compact"})])
        assert run(servers, "topics alter customers --partitions 2").returncode == 0
        for key in KEYS:
            producer.send("customers", b"street", key.encode())
        producer.flush()
        assert run(servers, "produce customers --key ann", "lane\n").returncode == 0
        refused = run(servers, "topics alter customers --partitions 3")
        assert refused.returncode == 1 and "--force" in refused.stderr
        assert len(admin.describe_topics(["customers"])[0].partitions) == 2
    assert run(servers, "topics alter customers --partitions 3 --force").returncode == 0
    with pytest.raises(KafkaError, match="Partitions may have been added"):
        write("customers", TOMBSTONES, registry_url="", **servers)


async def test_the_console_refuses_both_until_the_user_insists(servers):
    visitors = Visitors(servers, None, with_login=False, contents=Contents(None))
    async with browser(visitors) as client:

        async def post(action, **fields):
            page = (await client.get("/topics/customers")).text
            name, token = re.search(r'<input type="hidden" name="(\w+)" value="([^"]{16,})"', page).groups()
            form = {name: token, **fields}
            return (await client.post(f"/topics/customers/{action}", data=form, headers=as_json)).text

        as_json = {"accept": "application/json"}
        await client.get(f"/?token={visitors.token}")
        try:
            record = {"key": KEYS[0], "value": "lane"}
            assert "use the partitioner consistent_random" in await post("messages", **record)
            assert "is in partition" in await post("messages", **record, partitioner="consistent_random")
            assert "Nothing was changed" in await post("partitions", partitions="4")
            assert "has 4 partitions" in await post("partitions", partitions="4", force="on")
        finally:
            await visitors.close()
    assert kept_values(servers) == len(KEYS)


def test_the_producer_refuses_tombstones_that_would_miss(servers):
    with Producer(**servers) as producer:
        for key in KEYS[:2]:
            with pytest.raises(KafkaError, match='partitioner="consistent_random"'):
                producer.send("customers", None, key.encode())
    assert kept_values(servers) == len(KEYS)
    with Producer(**servers, partitioner="consistent_random") as producer:
        for key in KEYS:
            producer.send("customers", None, key.encode())
    assert kept_values(servers) == 0


async def test_the_async_producer_checks_each_topic_once_and_keeps_the_order(servers, monkeypatch):
    checked = []

    def judge(topic, keys, *more):
        checked.append((topic, len(keys)))
        return reason_keys_would_miss(topic, keys, *more)

    monkeypatch.setattr("klamm.client.tombstone_check.reason_keys_would_miss", judge)
    with Admin(**servers) as admin:
        admin.create_topics([NewTopic("users", 3, -1, {}, {"cleanup.policy": "compact"}), NewTopic("events", 3, -1)])
    async with AsyncProducer(**servers) as producer:
        for _ in range(2):
            with pytest.raises(KafkaError, match='partitioner="consistent_random"'):
                await producer.send("customers", None, b"ann")
        await producer.send_and_wait("customers", None, b"ann", partition=0)
        await producer.send_and_wait("events", None, b"ann")
        await producer.send_and_wait("users", b"first", b"ann")
        sent = await asyncio.gather(*(producer.send_and_wait("users", each, b"ann") for each in (None, b"a", None)))
        offsets = [each.offset for each in sent]
    assert offsets == [1, 2, 3]
    assert checked == [("customers", len(KEYS)), ("events", 0), ("users", 1)]


def test_the_admin_client_adds_partitions_under_keys_only_by_force(servers):
    with Admin(**servers) as admin:
        admin.create_topics([NewTopic("events", 1, -1)])
        for validate_only in (True, False):
            with pytest.raises(KafkaError, match=r"compacted topic 'customers' has records.*force=True"):
                admin.create_partitions({"events": 2, "customers": 4}, validate_only=validate_only)
        assert [len(topic.partitions) for topic in admin.describe_topics(["events"])] == [1]
        admin.create_partitions({"customers": 4}, force=True)
        assert [len(topic.partitions) for topic in admin.describe_topics(["customers"])] == [4]


async def test_a_blocking_producer_on_an_event_loop_lets_its_tombstones_wait_for_the_check(servers, monkeypatch):
    may_judge = threading.Event()
    sample = tombstone_check._sample

    async def slow_sample(*arguments):
        await asyncio.to_thread(may_judge.wait, 30)
        return await sample(*arguments)

    monkeypatch.setattr(tombstone_check, "_sample", slow_sample)
    with Admin(**servers) as admin:
        admin.create_topics([NewTopic("users", 3, -1, {}, {"cleanup.policy": "compact"})])
        admin.ensure_delays("customers")
    with Producer(**servers, linger_ms=60_000) as producer:
        earlier = producer.send("customers", b"{}", b"newcomer")
        refused = producer.send("customers", None, b"newcomer")
        later = producer.send("customers", b"{}", b"newcomer")
        delayed = producer.send("customers", None, b"newcomer", delay=60)
        in_order = [producer.send("users", value, b"ann") for value in (b"first", None, b"again", None)]
        assert not any(future.is_done for future in (refused, later, delayed, *in_order[1:]))
        may_judge.set()
        with pytest.raises(KafkaError, match="tombstones would miss"):
            producer.flush(30)
        assert all("tombstones would miss" in str(future.exception) for future in (refused, delayed))
        assert later.get(30).offset == earlier.get(30).offset + 1
        assert [future.get(30).offset for future in in_order] == [0, 1, 2, 3]
    assert kept_values(servers) == len(KEYS) + 1
