"""Where the offsets of a group would go."""

import pytest
from klamm.client import OffsetAndMetadata, TopicPartition
from klamm.client.structs import EARLIEST, LATEST
from klamm.console.pages.groups import is_chosen, new_offsets, parse_reset
from klamm.operations.lag import GroupProgress, partition_lags

PARTITION = TopicPartition("orders", 0)
LOG = {EARLIEST: 2, LATEST: 9}
NOON = {"to": "time", "at": "2026-01-31T12:00"}
NOON_MS = 1_769_860_800_000


def test_without_the_form_nothing_is_reset() -> None:
    assert parse_reset({}) is None


@pytest.mark.parametrize(
    ("given", "found", "new"),
    [
        ({"to": "start"}, LOG, 2),
        ({"to": "end"}, LOG, 9),
        ({"to": "offset", "at": "5"}, LOG, 5),
        ({"to": "offset", "at": "1"}, LOG, 2),
        ({"to": "offset", "at": "11"}, LOG, 9),
        (NOON, {**LOG, NOON_MS: 4}, 4),
        (NOON, {**LOG, NOON_MS: None}, 9),
        ({"to": "time", "at": "2026-01-31T07:00-05:00"}, {**LOG, NOON_MS: 4}, 4),
        ({"to": "end"}, {}, None),
        ({"to": "end", "partition": "1"}, LOG, None),
        ({"to": "end", "topic": "orders-0"}, LOG, None),
        ({"to": "end", "topic": "orders"}, LOG, 9),
        ({"to": "end", "topic": "orders", "partition": "0"}, LOG, 9),
        # A lookup that has timed out must not send the group to the end of the log.
        ({"to": "start"}, {LATEST: 9}, None),
        (NOON, LOG, None),
    ],
)
def test_new_offsets_are_within_the_log(given: dict[str, str], found: dict[int, int | None], new: int | None) -> None:
    reset, offsets = parse_reset(given), {PARTITION: found}
    assert reset is not None
    lags = partition_lags(GroupProgress({PARTITION: OffsetAndMetadata(3)}), [PARTITION], offsets)
    chosen = [lag for lag in lags if is_chosen(given, lag.topic_partition)]
    assert new_offsets(reset, chosen, offsets).get(PARTITION) == new


@pytest.mark.parametrize(
    ("given", "reason"),
    [
        ({"to": "offset", "at": "x"}, "a whole number"),
        ({"to": "time", "at": "noon"}, "must be a time such as"),
        ({"to": "start", "at": "-1h"}, "choose “the time”"),
        ({"to": "moon"}, "choose start"),
    ],
)
def test_mistakes(given: dict[str, str], reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        parse_reset(given)
