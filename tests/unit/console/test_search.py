"""What the console makes of the records that it has found."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import pytest
from harness.fake_broker import FakeCluster
from klamm.client import AsyncAdmin, AsyncProducer, ConsumerRecord, NewTopic
from klamm.console import search
from klamm.console.records.contents import Content, Contents, ShownRecord
from klamm.console.search import Query, Scanned, as_dict


def test_an_export_has_every_value_of_a_repeated_header() -> None:
    record = ShownRecord(0, 0, 0, None, None, (("via", "first"), ("by", "ann"), ("via", "second")))
    assert as_dict(record)["headers"] == {"via": ["first", "second"], "by": "ann"}


class Growing(Contents):
    """A schema makes a thousand characters of each record."""

    async def show(self, topic: str, records: Sequence[ConsumerRecord]) -> list[ShownRecord]:
        return [ShownRecord(0, each.offset, 0, None, Content("x" * 1_000, "schema"), ()) for each in records]


def test_a_search_counts_what_it_decodes(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> list[ShownRecord]:
        async with FakeCluster() as cluster:
            servers = {"bootstrap_servers": cluster.bootstrap_servers}
            async with AsyncAdmin(**servers) as admin, AsyncProducer(**servers) as producer:
                await admin.create_topics([NewTopic("orders", 1)])
                for _ in range(40):
                    await producer.send("orders", b"x")
            return [each async for each in search.search(servers, Query("orders", start="oldest"), scanned, Growing())]

    scanned = Scanned()
    monkeypatch.setattr(search, "BYTES_MAX", 1_000)
    monkeypatch.setattr(search, "SECONDS_MAX", 1e9)
    assert 1 <= len(asyncio.run(main())) <= 8 and not scanned.is_complete
