"""A topic that Klamm cannot create because of a similar name is stopped like a recreated one."""

from __future__ import annotations

from uuid import UUID

import pytest
from klamm.migration.source import SourceTopic
from klamm.migration.survey import Pair, with_collisions

SOURCE = SourceTopic(UUID(int=1), 1, {}, frozenset(), "")


@pytest.mark.hole("63-renamed-topic")
def test_a_name_that_collides_counts_as_recreated() -> None:
    pairs = [Pair(name, SOURCE, None) for name in ("team_x", "team_y", "orders")]
    renamed, *others = with_collisions(pairs, ["team.x", "team-y", "orders"])
    assert renamed.is_recreated and not renamed.lacks_something
    assert "team.x" in renamed.problem
    assert others == pairs[1:]
