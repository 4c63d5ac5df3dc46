"""An offset is copied when its records have arrived, and only moves forward."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest
from klamm.client import ConfigResource, OffsetAndMetadata, TopicPartition
from klamm.client.queue_settings import COPY_RECORD, DEAD_LETTER_TOPIC, TOPICS, author_keys
from klamm.migration.groups import GroupCopy, copy_group_settings
from klamm.migration.source import SourceGroup

NAME = TopicPartition("orders", 0)


@pytest.mark.parametrize(
    "rounds",
    [
        pytest.param([(5, 4, None), (5, 5, 5)], id="it waits for its records"),
        pytest.param([(20, 10, None), (30, 20, 20), (40, 30, 30), (50, 35, 30), (60, 45, 40)], id="the copy lags"),
        pytest.param([(9, 10, 9), (3, 10, 9)], id="the source goes back"),
        pytest.param([(20, 10, None), (8, 30, 8)], id="a waiting offset is withdrawn"),
    ],
)
def test_the_offset_on_klamm(rounds: list[tuple[int, int, int | None]]) -> None:
    """Each round has the offset at the source, the end of the copy, and the offset that Klamm must then have."""
    theirs: dict[TopicPartition, OffsetAndMetadata] = {}
    ours: dict[TopicPartition, int] = {}

    def commit(_: str, offsets: dict[TopicPartition, OffsetAndMetadata]) -> None:
        ours.update({name: each.offset for name, each in offsets.items()})

    source = SimpleNamespace(
        patiently=lambda call: call(), groups=lambda *_, **__: [SourceGroup("g", False, True, theirs)]
    )
    target = SimpleNamespace(
        offsets_of=lambda *_, **__: dict(ours), admin=SimpleNamespace(alter_consumer_group_offsets=commit)
    )
    sides: Any = SimpleNamespace(source=source, target=target)
    groups = GroupCopy(sides)
    for offset, end, expected in rounds:
        theirs[NAME] = OffsetAndMetadata(offset)
        assert (groups.copy({NAME: end}), ours.get(NAME)) == ("", expected)


@pytest.mark.parametrize("knows_authors", [True, False])
def test_copied_settings_keep_their_authors_or_lose_their_copies(knows_authors: bool) -> None:
    theirs = {DEAD_LETTER_TOPIC: "dlq.ann", COPY_RECORD: "true", TOPICS: "jobs"}
    if knows_authors:
        theirs |= dict.fromkeys(author_keys(theirs), "10.0.0.1 User:ann")
    altered: list[Any] = []
    warnings: list[str] = []
    source = SimpleNamespace(patiently=lambda call: call(), group_settings=lambda: {"g": theirs})
    admin = SimpleNamespace(list_config_resources=lambda _: [], alter_configs=altered.extend)
    migration: Any = SimpleNamespace(source=source, target=SimpleNamespace(admin=admin, settings=lambda *_: {}))

    assert not copy_group_settings(migration, warnings.append)
    assert altered[0].configs == (theirs if knows_authors else {DEAD_LETTER_TOPIC: "dlq.ann"})
    assert len(warnings) == (0 if knows_authors else 1)


@pytest.mark.parametrize(("listed", "is_copied"), [("", True), ("a", True), ("b, a", False), ("a,own", False)])
def test_topics_that_a_queue_gets_later_are_copied(listed: str, is_copied: bool) -> None:
    topics = {TOPICS: "a,b", f"{TOPICS}.author": "10.0.0.1 User:ann"}
    theirs = {DEAD_LETTER_TOPIC: "dlq.ann", **topics}
    altered: list[Any] = []
    source = SimpleNamespace(patiently=lambda call: call(), group_settings=lambda: {"g": theirs})
    group = ConfigResource("group", "g")
    admin = SimpleNamespace(list_config_resources=lambda _: [group], alter_configs=altered.extend)
    target = SimpleNamespace(admin=admin, settings=lambda _, names: {name: {TOPICS: listed} for name in names})
    migration: Any = SimpleNamespace(source=source, target=target)

    assert not copy_group_settings(migration, pytest.fail)
    assert [resource.configs for resource in altered] == ([topics] if is_copied else [])
