"""The copier follows only what nobody has changed on Klamm."""

from __future__ import annotations

from collections import defaultdict
from types import SimpleNamespace
from typing import Any

import pytest
from klamm.client import TopicPartition
from klamm.migration.ledger import Ledger


@pytest.mark.parametrize(
    ("theirs", "ours", "changes", "kept"),
    [
        pytest.param({"a": 2}, {"a": 1}, {"a": 2}, [], id="changed at the source"),
        pytest.param({"a": 2}, {"a": 3}, {}, ["a"], id="changed on both sides"),
        pytest.param({"b": 1}, {"a": 1}, {"a": None, "b": 1}, [], id="deleted and added at the source"),
        pytest.param({"a": 1}, {"b": 1}, {}, ["a"], id="deleted and added on Klamm"),
    ],
)
def test_what_is_followed(theirs: dict[str, int], ours: dict[str, int], changes: object, kept: list[str]) -> None:
    ledger = Ledger("source")
    ledger.compare("quotas", {"a": 1}, {"a": 1})
    for _ in range(2):
        assert ledger.compare("quotas", theirs, ours) == (changes, kept)


@pytest.mark.parametrize(("cluster_id", "deletions"), [("source", 500), ("another", 0)])
def test_only_a_copier_of_the_same_source_remembers(cluster_id: str, deletions: int) -> None:
    groups: defaultdict[str, dict[TopicPartition, Any]] = defaultdict(dict)
    admin = SimpleNamespace(list_consumer_group_offsets=groups.__getitem__)
    target: Any = SimpleNamespace(admin=admin, commit=lambda group, commits: groups[group].update(commits))
    first = Ledger("source")
    for count in (1000, 500):
        values = dict.fromkeys(range(count), True)
        first.compare("ACLs", values, values)
        first.store(target, {TopicPartition("orders", 0): 0})

    second = Ledger(cluster_id)
    second.load(target)
    assert len(second.compare("ACLs", {}, dict.fromkeys(range(1000), True)).changes) == deletions


@pytest.mark.parametrize("text", ["", "[1, 2]", '[1, {"ACLs": 2}]'])
def test_a_foreign_commit_is_ignored(text: str) -> None:
    responses = iter([{TopicPartition("orders", 0): SimpleNamespace(metadata=text)}, {}])
    target: Any = SimpleNamespace(admin=SimpleNamespace(list_consumer_group_offsets=lambda _: next(responses)))
    ledger = Ledger("source")
    ledger.load(target)
    assert not ledger.compare("ACLs", {}, {"own": True}).changes
