"""The copier follows only what nobody has changed on Klamm."""

from collections import defaultdict
from types import SimpleNamespace
from typing import Any

import pytest
from klamm.client import TopicPartition
from klamm.migration.ledger import Ledger

COPIES = {TopicPartition("analytics", 0): 0, TopicPartition("orders", 0): 0}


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


class FakeTarget:
    """Keeps committed offsets as a cluster does."""

    def __init__(self) -> None:
        self.groups: defaultdict[str, dict[TopicPartition, Any]] = defaultdict(dict)
        self.admin = SimpleNamespace(list_consumer_group_offsets=self.groups.__getitem__)

    def commit(self, group: str, commits: dict[TopicPartition, Any]) -> None:
        self.groups[group].update(commits)

    def offsets(self, partitions: list[TopicPartition], _: int) -> dict[TopicPartition, int]:
        return dict.fromkeys(partitions, 0)

    def delete_copies(self) -> None:
        for commits in self.groups.values():
            for partition in COPIES:
                commits.pop(partition, None)


def copied_acls(target: Any, ours: list[str]) -> list[str]:
    """Returns the ACLs that a new copier deletes if the source has none."""
    ledger = Ledger("source")
    ledger.load(target)
    return list(ledger.compare("ACLs", {}, dict.fromkeys(ours, True)).changes)


@pytest.mark.hole("69-deleted-copy")
def test_the_ledger_outlives_all_copies() -> None:
    sections = ("ACLs", "quotas", "group settings")
    target: Any = FakeTarget()
    first = Ledger("source")
    for section in sections:
        first.compare(section, {"copied": True}, {"copied": True})
    first.store(target, COPIES)
    target.delete_copies()

    second = Ledger("source")
    second.load(target)
    for section in sections:
        assert second.compare(section, {}, {"copied": True, "own": True}).changes == {"copied": None}


def test_a_ledger_is_stored_before_there_is_any_copy() -> None:
    target: Any = FakeTarget()
    ledger = Ledger("source")
    ledger.compare("ACLs", {"copied": True}, {"copied": True})
    ledger.store(target, {})
    assert copied_acls(target, ["copied", "own"]) == ["copied"]


def test_a_ledger_that_version_0_1_stored_with_its_first_copy_is_taken_over() -> None:
    target: Any = FakeTarget()
    text = '[1700000000000, {"ACLs": "/dCI4t05hHtd"}]'
    target.commit("klamm-migrate-ledger-0", {min(COPIES): SimpleNamespace(metadata=text)})
    assert copied_acls(target, ["copied", "own"]) == ["copied"]

    ledger = Ledger("source")
    ledger.load(target)
    ledger.compare("ACLs", {"copied": True, "later": True}, {"copied": True, "later": True})
    ledger.store(target, COPIES)
    assert copied_acls(target, ["copied", "later", "own"]) == ["copied", "later"]
    target.delete_copies()
    assert copied_acls(target, ["copied", "later", "own"]) == ["copied", "later"]


@pytest.mark.parametrize(("cluster_id", "deletions"), [("source", 500), ("another", 0)])
def test_only_a_copier_of_the_same_source_remembers(cluster_id: str, deletions: int) -> None:
    target: Any = FakeTarget()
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
