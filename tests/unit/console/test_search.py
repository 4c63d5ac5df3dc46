"""Which records the console finds, in which order, and what it saves of them."""

import csv
import io
import json
import random
from collections.abc import Iterator

import pytest
from harness.fake_orders import cluster_with_orders
from klamm.client import Admin, Producer, TopicPartition
from klamm.console import merged_reader, search
from klamm.console.position import Position
from klamm.console.records import contents as contents_module
from klamm.console.records.contents import Content, Contents, ShownRecord
from klamm.console.records.masks import Mask
from klamm.console.records.saved_files import FORMATS
from klamm.console.records.settings import ConsoleSettings
from klamm.console.search import Limit, Query, Scanned
from klamm.operations.field_filter import parse_filter
from klamm.operations.record_json import parse_json_line
from klamm.proto.errors import OffsetOutOfRangeError


class Orders:
    """A topic with three partitions. `scanned` is that of the last search."""

    def __init__(self, servers, producer):
        self.servers = servers
        self.producer = producer
        self.contents = Contents()
        self.scanned = Scanned()

    def write(self, value, partition=0, **more):
        self.producer.send("orders", value, partition=partition, **more)

    async def search(self, where="", **fields):
        self.producer.flush()
        self.scanned = Scanned()
        query = Query("orders", fields=parse_filter(where, 0), **fields)
        return [record async for record in search.search(self.servers, query, self.scanned, self.contents)]

    async def offsets(self, **fields):
        return [record.offset for record in await self.search(**fields)]

    async def times(self, **fields):
        return [record.timestamp for record in await self.search(**fields)]

    async def saved(self, suffix):
        file_format = FORMATS[suffix]
        return file_format.heading + b"".join(map(file_format.line, await self.search(start="oldest")))


@pytest.fixture
def orders(monkeypatch) -> Iterator[Orders]:
    monkeypatch.setattr(search, "SECONDS_MAX", 1e9)
    with cluster_with_orders(partitions=3) as cluster:
        servers = {"bootstrap_servers": cluster.bootstrap_servers}
        with Producer(**servers) as producer:
            yield Orders(servers, producer)


@pytest.mark.parametrize("held_bytes_max", [3000, 1 << 20])
async def test_partitions_are_merged_by_time_in_both_directions(orders, monkeypatch, held_bytes_max):
    monkeypatch.setattr(merged_reader, "_HELD_BYTES_MAX", held_bytes_max)
    chance = random.Random(1)
    for time_ms in range(900):
        orders.write(b"x" * chance.choice([1, 1, 1, 100]), chance.choice([0, 0, 0, 1, 2]), timestamp_ms=time_ms)
    assert await orders.times(start="oldest") == list(range(50))
    assert await orders.times(start="oldest", from_ms=400) == list(range(400, 450))
    assert await orders.times() == list(range(850, 900))
    assert orders.scanned.limit is Limit.MATCHES
    for start in ("oldest", "newest"):
        assert await orders.times(start=start, limit=900) == list(range(900))
        assert orders.scanned.limit is None


@pytest.mark.parametrize("start", ["newest", "oldest"])
@pytest.mark.parametrize("bytes_max", [100, 1 << 20])
async def test_the_pages_of_a_search_have_each_match_once(orders, monkeypatch, start, bytes_max):
    monkeypatch.setattr(search, "BYTES_MAX", bytes_max)
    chance = random.Random(2)
    written = [(b"%d %b" % (number, chance.choice([b"red", b"blue"])), chance.randrange(100)) for number in range(100)]
    for value, time_ms in written:
        orders.write(value, chance.randrange(3), timestamp_ms=time_ms)
    found = []
    position = None
    while position is None or orders.scanned.limit:
        found += await orders.search(start=start, text="red", from_ms=10, before_ms=90, limit=7, position=position)
        position = Position("", 0, ()).moved(orders.scanned.reached)
    matches = [value for value, time_ms in written if b"red" in value and 10 <= time_ms < 90]
    assert sorted(record.visible.value for record in found) == sorted(matches)


async def test_a_range_of_time_has_its_late_records_and_no_others(orders):
    for time_ms in (10, 20, 30, 11, 21, 31, 22):
        orders.write(b"x", timestamp_ms=time_ms)
    assert await orders.times(start="oldest", from_ms=20, before_ms=30) == [20, 21, 22]
    assert await orders.times(start="oldest", from_ms=30) == [30, 31]
    assert await orders.times(before_ms=20) == [10, 11]


async def test_a_deleted_start_offset_is_an_error(orders):
    for _ in range(3):
        orders.write(b"x")
    assert await orders.offsets(start="oldest", from_offset=1) == [1, 2]
    with Admin(**orders.servers) as admin:
        admin.delete_records({TopicPartition("orders", 0): 2})
    with pytest.raises(OffsetOutOfRangeError, match="before offset 2 were deleted"):
        await orders.search(start="oldest", from_offset=1)
    assert await orders.offsets(start="oldest", from_offset=2) == await orders.offsets(start="oldest") == [2]


async def test_a_limit_hides_only_older_matches(orders, monkeypatch):
    monkeypatch.setattr(search, "BYTES_MAX", 2000)
    for time_ms in range(300):
        orders.write(b"needle" if time_ms in (0, 298, 299) else b"x" * 100, time_ms % 3, timestamp_ms=time_ms)
    assert await orders.times(text="needle") == [298, 299]
    assert orders.scanned.limit is Limit.BYTES
    monkeypatch.setattr(search, "SECONDS_MAX", 0)
    assert await orders.times(text="needle") == []
    assert orders.scanned.limit is Limit.TIME


async def test_text_is_found_however_it_is_written(orders, monkeypatch):
    monkeypatch.setattr(contents_module, "USUAL_BATCH_BYTES_MAX", 70_000)
    escaped = json.dumps({"name": "Müller 😀 Straße"})
    plain = "Müller 😀 Straße".encode()
    for value in (escaped, json.dumps({"envelope": escaped}), "MU\u0308LLER 😀 STRASSE"):
        orders.write(value.encode())
    orders.write(b"\xff\x01" + plain + b"\x00")
    orders.write(b"x" * 80_000 + plain)
    orders.write(None, key=b"\x02" + plain)
    orders.write(b"", headers=[("by", b"\xfe" + plain)])
    orders.write(b"Muller")
    assert await orders.offsets(text="müller 😀 strasse") == list(range(7))
    assert await orders.offsets(text="ff 01") == []


async def test_records_that_cannot_be_searched_are_counted(orders):
    for value in (b'{"a": 1}', b"plain", None, b"\0\0\0\0\x07\x02"):
        orders.write(value, key=b"k")
    assert (await orders.offsets(where="a = 1"), orders.scanned.unsearched) == ([0], 2)
    assert (await orders.offsets(text="plain"), orders.scanned.unsearched) == ([1], 1)
    assert (await orders.offsets(key="K", where="a = 1"), orders.scanned.unsearched) == ([], 0)
    assert await orders.offsets(key="k") == [0, 1, 2, 3]


async def test_a_search_says_what_it_could_not_compare_and_which_field_it_never_saw(orders):
    for value in (b'{"total": 7}', b'{"total": "many"}', b'{"total": true}', b'{"total": null}'):
        orders.write(value)
    assert await orders.offsets(where="total > 5", start="oldest") == [0]
    assert orders.scanned.unsearched == 2
    assert orders.scanned.filter.notes() == [
        "Some records could not be compared: 'total' has text, but '5' is a number."
    ]
    assert await orders.offsets(where="totl > 5") == []
    assert orders.scanned.filter.notes() == ["None of the searched records has the field 'totl'."]


async def test_saved_files_keep_headers_and_tombstones(orders):
    headers = [("via", b"first"), ("via", None), ("raw", b"\xff")]
    values = [b'{"amount":  90071992547409.93}', None, b"", b"\xff\x00", b"-1.5", b"-1+cmd", b'a,"b"\r\n']
    for value in values:
        orders.write(value, key=b"=A1", headers=headers)
    copies = [parse_json_line(line).record for line in (await orders.saved("jsonl")).splitlines()]
    assert [(copy.key, copy.value, list(copy.headers)) for copy in copies] == [(b"=A1", v, headers) for v in values]
    rows = list(csv.DictReader(io.StringIO((await orders.saved("csv")).decode(), newline="")))
    assert [row["value"] for row in rows] == [values[0].decode(), "", "", r"\xff\x00", "-1.5", "'-1+cmd", 'a,"b"\r\n']
    assert [row["deleted"] for row in rows[:3]] == ["false", "true", "false"]
    assert rows[0]["key"] == "'=A1"
    assert json.loads(rows[0]["headers"]) == [["via", "first"], ["via", None], ["raw", r"\xff"]]


async def test_csv_keeps_keys_that_look_like_numbers(orders):
    for key in (b"1234567890123456789", b"007", b"42"):
        orders.write(b"1e5", key=key)
    rows = list(csv.DictReader((await orders.saved("csv")).decode().splitlines()))
    assert [row["key"] for row in rows] == ["'1234567890123456789", "'007", "42"]
    assert (rows[0]["value"], rows[0]["offset"]) == ("'1e5", "0")


async def test_a_record_whose_schema_is_not_known_is_saved_as_its_bytes(orders):
    data = b"\0\0\0\0\x07\x06tea"
    orders.write(data, key=data)
    (line,) = (await orders.saved("jsonl")).splitlines()
    copy = parse_json_line(line)
    assert (copy.record.key, copy.record.value, copy.decoded) == (data, data, {})


async def test_masks_hold_in_every_search_and_file(orders, monkeypatch):
    monkeypatch.setattr(contents_module, "USUAL_BATCH_BYTES_MAX", 70_000)
    fields = frozenset(["email"])
    orders.contents = Contents(ConsoleSettings(masks=(Mask("orders", fields, frozenset("*"), fields),)))
    values = [
        b'{"email": "secret", "amount": 90071992547409.93}',
        rb'{"\u0065mail": "\u0073ecret"}',
        rb'{"inner": "{\"\\u0065mail\": \"secret\""}',
        b"\xffsecret",
        b"\0secret",
        b'{"email": "secret", "more": "' + b"x" * 80_000 + b'"}',
    ]
    for value in values:
        orders.write(value, key=b"secret", headers=[("email", b"\xffsecret")])
    for fields in ({"text": "secret"}, {"text": "73 65"}, {"key": "secret"}, {"where": "email ~ sec"}):
        assert await orders.offsets(**fields) == []
    assert await orders.offsets(where="amount = 90071992547409.93") == [0]
    assert "ecret" not in str(await orders.search())
    for suffix in FORMATS:
        saved = await orders.saved(suffix)
        assert b"ecret" not in saved and b"base64" not in saved and b"schema_id" not in saved
        assert b"90071992547409.93" in saved


class Growing(Contents):
    """A schema makes a thousand characters of each record."""

    async def show(self, topic, records):
        content = Content("x" * 1_000, "schema")
        return [ShownRecord(0, record.offset, 0, None, content, (), record) for record in records]


async def test_a_search_counts_what_it_decodes(orders, monkeypatch):
    monkeypatch.setattr(search, "BYTES_MAX", 1_000)
    orders.contents = Growing()
    for _ in range(40):
        orders.write(b"x")
    assert 1 <= len(await orders.search(start="oldest")) <= 8
    assert orders.scanned.limit is Limit.BYTES
