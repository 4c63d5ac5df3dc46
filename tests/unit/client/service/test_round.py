"""Which records a round lets run at the same time."""

from __future__ import annotations

from random import Random
from types import SimpleNamespace
from typing import Any

import pytest
from klamm.client.service.round import Round, ordering_key


def records_with(keys: str, partition: int = 0) -> list[Any]:
    """Returns a record for each letter. A dash has no key."""
    return [
        SimpleNamespace(topic="orders", partition=partition, offset=offset, key=None if key == "-" else key)
        for offset, key in enumerate(keys)
    ]


def round_of(records: list[Any], concurrency: int = 50) -> Round:
    return Round(records, lambda _: True, concurrency=concurrency, queued_per_key_max=3)


def started(work: Round) -> list[int]:
    return [record.offset for record in iter(work.next_record, None)]


@pytest.mark.parametrize(("keys", "offsets"), [("abab--", [0, 1, 4, 5]), ("aaaab", [0, 4]), ("aaaaab", [0])])
def test_records_overtake_only_a_few_that_wait_for_their_key(keys: str, offsets: list[int]) -> None:
    assert started(round_of(records_with(keys))) == offsets


def test_a_hot_key_does_not_block_another_partition() -> None:
    assert started(round_of(records_with("aaaaab") + records_with("ab", partition=1))) == [0, 0, 1]


def test_a_failed_record_keeps_its_key_and_its_slot() -> None:
    records = records_with("abacd")
    work = round_of(records, concurrency=2)
    assert started(work) == [0, 1]
    work.failed(records[0], LookupError())
    work.succeeded(records[1])
    assert started(work) == [3]


def test_a_closed_round_only_fills_its_gaps() -> None:
    records = records_with("aabb")
    work = round_of(records)
    assert started(work) == [0, 2]
    work.close()
    work.succeeded(records[0])
    work.succeeded(records[2])
    assert started(work) == [1]


def test_a_round_keeps_each_key_in_order_and_leaves_no_gap() -> None:
    random = Random(0)
    for _ in range(200):
        partitions = [records_with("".join(random.choices("aaabcd-", k=15)), partition) for partition in (0, 1)]
        concurrency = random.randint(1, 6)
        work = round_of(partitions[0] + partitions[1], concurrency)
        running = list(iter(work.next_record, None))
        last_offsets: dict[object, int] = {}
        while running:
            assert len(set(map(ordering_key, running))) == len(running) <= concurrency
            record = running.pop(random.randrange(len(running)))
            assert record.offset > last_offsets.get(ordering_key(record), -1)
            last_offsets[ordering_key(record)] = record.offset
            work.succeeded(record)
            if random.random() < 0.1:
                work.close()
            running += iter(work.next_record, None)
        for partition in (0, 1):
            offsets = sorted(record.offset for record in work.handled if record.partition == partition)
            assert offsets == list(range(len(offsets)))
