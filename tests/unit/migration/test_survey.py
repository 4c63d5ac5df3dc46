"""Which settings a copy gets, and which topics cannot be copied because of their names."""

from unittest.mock import Mock
from uuid import UUID

import pytest
from klamm.cluster.topic_config import TOPIC_CONFIG_KEYS
from klamm.migration.source import SourceTopic
from klamm.migration.survey import Pair, inherited_settings, left_out_settings, pair_of, with_collisions
from klamm.migration.target import TargetTopic
from klamm.proto.copies import COPY_OF, TOPIC_IDS, topic_ids_of_copy

SOURCE = SourceTopic(UUID(int=1), 1, {}, frozenset(), "")
FLUSH = "flush.messages"
MAX_LAG = "max.compaction.lag.ms"
NEVER = str(2**63 - 1)
DEFAULTS = {name: key.default or "" for name, key in TOPIC_CONFIG_KEYS.items()} | {FLUSH: "1"}


def source_with(value: str, *, is_own: bool) -> SourceTopic:
    names = frozenset({FLUSH})
    return SOURCE._replace(settings={FLUSH: value}, set_names=names, own_names=names if is_own else frozenset())


def copy_with(value: str, *, is_own: bool) -> TargetTopic:
    info = Mock(topic_id=UUID(int=2), partitions=[])
    marks = {
        COPY_OF: f"kafka/{SOURCE.topic_id}",
        TOPIC_IDS: topic_ids_of_copy(str(info.topic_id), str(SOURCE.topic_id), {}),
    }
    return TargetTopic(info, DEFAULTS | marks | {FLUSH: value}, {}, frozenset({FLUSH} if is_own else ()))


def paired(source: SourceTopic, copy: TargetTopic | None = None) -> Pair:
    pair = pair_of("orders", "kafka", source, copy, DEFAULTS, Mock(bucket=None), None)
    assert not pair.problem
    return pair


@pytest.mark.hole("63-renamed-topic")
def test_a_name_that_collides_counts_as_recreated() -> None:
    pairs = [Pair(name, SOURCE, None) for name in ("team_x", "team_y", "orders")]
    renamed, *others = with_collisions(pairs, ["team.x", "team-y", "orders"])
    assert renamed.is_recreated and not renamed.lacks_something
    assert "team.x" in renamed.problem
    assert others == pairs[1:]


@pytest.mark.parametrize("value", [NEVER, "10000"])
def test_a_copy_does_not_inherit_the_syncs_of_the_sources_brokers(value: str) -> None:
    source = source_with(value, is_own=False)
    assert paired(source).changes.keys() == {COPY_OF}
    assert paired(source, copy_with("1", is_own=False)).changes == {}
    assert paired(source, copy_with("5", is_own=False)).changes == {}
    assert left_out_settings(source, is_tiered=False) == [FLUSH]


@pytest.mark.parametrize("value", [NEVER, "10000", "1"])
def test_a_copy_keeps_the_syncs_that_its_topic_has_set(value: str) -> None:
    source = source_with(value, is_own=True)
    assert paired(source).changes[FLUSH] == value
    assert paired(source, copy_with("5", is_own=True)).changes == {FLUSH: value}
    assert paired(source, copy_with(value, is_own=True)).changes == {}
    assert left_out_settings(source, is_tiered=False) == []


def test_a_copy_syncs_again_once_its_topic_no_longer_turns_that_off() -> None:
    source = source_with(NEVER, is_own=False)
    pair = paired(source, copy_with(NEVER, is_own=True))
    assert pair.changes == {FLUSH: "1"}
    assert inherited_settings(pair) == {}
    assert paired(source, copy_with("1", is_own=True)).changes == {}


def test_a_copy_takes_only_a_compaction_lag_that_somebody_has_set() -> None:
    assert paired(SOURCE._replace(settings={MAX_LAG: NEVER})).changes.keys() == {COPY_OF}
    for value in (NEVER, "1000"):
        source = SOURCE._replace(settings={MAX_LAG: value}, set_names=frozenset({MAX_LAG}))
        assert paired(source).changes[MAX_LAG] == value


@pytest.mark.parametrize(("min_lag", "expected"), [("0", "604800000"), ("999999999", "999999999")])
def test_a_copy_loses_a_compaction_lag_that_the_source_does_not_set(min_lag: str, expected: str) -> None:
    source = SOURCE._replace(settings={MAX_LAG: NEVER, "min.compaction.lag.ms": min_lag})
    copy = copy_with("1", is_own=False)._replace(own_names=frozenset({MAX_LAG}))
    copy = copy._replace(settings={**copy.settings, **source.settings})
    assert paired(source, copy).changes == {MAX_LAG: expected}
    assert paired(source, copy._replace(settings={**copy.settings, MAX_LAG: expected})).changes == {}
