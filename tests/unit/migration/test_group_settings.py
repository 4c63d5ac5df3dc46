"""The settings of groups follow the source, and never lend anybody the copier's permissions."""

from types import SimpleNamespace
from typing import Any

import pytest
from klamm.client import ConfigResource
from klamm.client.queue_settings import ATTEMPTS, COPY_RECORD, DEAD_LETTER_TOPIC, TOPICS, author_keys
from klamm.migration.group_settings import follow_group_settings
from klamm.migration.ledger import Ledger
from klamm.migration.survey import Selection


class Queue:
    """The settings of the group `jobs` on both sides."""

    def __init__(self, theirs: dict[str, str]) -> None:
        self.theirs = theirs
        self.ours: dict[str, Any] = {}
        self.promoted: set[str] = set()
        self._ledger = Ledger("source")

    def alter_configs(self, resources: list[ConfigResource]) -> None:
        self.ours = {name: value for name, value in {**self.ours, **resources[0].configs}.items() if value}

    def follow(self) -> list[str]:
        source = SimpleNamespace(patiently=lambda call: call(), group_settings=lambda: {"jobs": self.theirs})
        target = SimpleNamespace(
            admin=self,
            group_settings=lambda: {"jobs": self.ours},
            promoted_topics=lambda: self.promoted,
            group_offsets=dict,
        )
        migration: Any = SimpleNamespace(source=source, target=target, topics=Selection())
        return follow_group_settings(migration, self._ledger)


@pytest.mark.work_for_users("Copying a queue's settings")
def test_settings_follow_with_their_authors() -> None:
    queue = Queue({})
    for topics, user in (("a", "ann"), ("a,b", "ann"), ("a,b", "bob"), ("b", "bob")):
        settings = {DEAD_LETTER_TOPIC: "dlq.ann", COPY_RECORD: "true", TOPICS: topics}
        queue.theirs = settings | dict.fromkeys(author_keys(settings), f"10.0.0.1 User:{user}")
        assert not queue.follow()
        assert queue.ours == queue.theirs


@pytest.mark.hole("52-unknown-author")
@pytest.mark.work_for_users("Copying a queue's settings")
def test_copies_of_jobs_need_consent_for_each_topic_of_an_unknown_author() -> None:
    queue = Queue({DEAD_LETTER_TOPIC: "dlq.ann", COPY_RECORD: "true"})
    assert queue.follow()
    assert queue.ours == {DEAD_LETTER_TOPIC: "dlq.ann"}

    queue.ours[COPY_RECORD] = "true"
    assert not queue.follow()
    assert queue.ours == queue.theirs

    queue.theirs[DEAD_LETTER_TOPIC] = "dlq.eve"
    queue.follow()
    assert queue.ours == {DEAD_LETTER_TOPIC: "dlq.eve"}


@pytest.mark.parametrize(("promoted", "expected"), [("jobs", {ATTEMPTS: "3"}), ("other", {})])
def test_the_queue_of_a_promoted_topic_keeps_its_settings(promoted: str, expected: dict[str, str]) -> None:
    queue = Queue({ATTEMPTS: "3"})
    queue.follow()
    queue.promoted.add(promoted)
    queue.theirs.clear()
    queue.follow()
    assert queue.ours == expected
