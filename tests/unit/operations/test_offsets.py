"""The lag of a group, and resets of its offsets."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest
from harness.fake_admin import partition_info, topic_info
from klamm.client.structs import (
    EARLIEST,
    LATEST,
    GroupDescription,
    MemberDescription,
    OffsetAndMetadata,
    OffsetAndTimestamp,
)
from klamm.operations.lag import PartitionLag, group_lags
from klamm.operations.offset_reset import OffsetChange, OffsetReset, reset_offsets
from klamm.operations.offsets import offsets_by_time_within
from klamm.proto.errors import GroupIdNotFoundError, KafkaError, NonEmptyGroupError, UnknownTopicOrPartitionError
from klamm.proto.identifiers import TopicPartition

FIRST, SECOND, OFFLINE = (TopicPartition("orders", number) for number in range(3))
LOG = {EARLIEST: 10, LATEST: 50, 1_000: 30, 2_000: None}
"""Every log has the offsets 10 to 49, and no record as new as 2,000 ms."""
EMPTY = GroupDescription("billing", "Empty", "classic", "consumer", "", "host:1", ())
MEMBER = MemberDescription("m-1", None, "shop", "10.0.0.1", ("orders",), (SECOND,))


def list_offsets(wanted: dict[TopicPartition, int], **_: int) -> dict[TopicPartition, OffsetAndTimestamp | None]:
    assert OFFLINE not in wanted, "the request would wait until it times out"
    found = {partition: LOG[at] for partition, at in wanted.items()}
    return {name: None if offset is None else OffsetAndTimestamp(offset, 0, 0) for name, offset in found.items()}


def admin_with(committed: dict[TopicPartition, int]) -> Mock:
    admin = Mock(list_offsets=list_offsets)
    admin.describe_topics.return_value = [
        topic_info(partition_info(0), partition_info(1), partition_info(2, leader=None))
    ]
    admin.describe_consumer_groups.return_value = {"billing": EMPTY}
    admin.list_consumer_group_offsets.return_value = {name: OffsetAndMetadata(at) for name, at in committed.items()}
    admin.list_offsets_of_groups.side_effect = lambda names: {n: admin.list_consumer_group_offsets(n) for n in names}
    return admin


def group_lag(admin, group):
    return group_lags(admin, [group])[group.group_id]


def test_many_groups_share_their_lookups_and_each_gets_its_own_lag():
    admin = admin_with({})
    admin.list_offsets = Mock(side_effect=list_offsets)
    commits = {f"g{number}": {(FIRST, SECOND)[number % 2]: OffsetAndMetadata(number)} for number in range(1199)}
    commits["new"] = {}
    admin.list_consumer_group_offsets.side_effect = commits.get
    groups = [EMPTY._replace(group_id=name) for name in commits]
    lags = group_lags(admin, groups)
    assert (admin.describe_topics.call_count, admin.list_offsets.call_count) == (3, 6)
    assert admin.list_offsets_of_groups.call_count == 3
    assert lags == {group.group_id: group_lag(admin, group) for group in groups}
    assert [partition.lag for partition in lags["g21"]] == [40, 29, None]
    assert lags["new"] == []


def test_lag_covers_committed_and_assigned_partitions() -> None:
    assert group_lag(admin_with({OFFLINE: 5, FIRST: 20}), EMPTY._replace(members=(MEMBER,))) == [
        PartitionLag("orders", 0, 20, 50, 30, 0, None, None, None),
        PartitionLag("orders", 1, None, 50, 40, None, "m-1", "10.0.0.1", "shop"),
        PartitionLag("orders", 2, 5, None, None, None, None, None, None),
    ]


def test_lag_is_never_negative() -> None:
    assert group_lag(admin_with({FIRST: 70}), EMPTY)[0].lag == 0


def test_a_partition_without_a_commit_or_a_member_lags_by_all_its_records():
    assert [partition.lag for partition in group_lag(admin_with({FIRST: 50}), EMPTY)] == [0, 40, None]


def test_deleted_records_are_not_part_of_the_lag():
    first = group_lag(admin_with({FIRST: 3}), EMPTY)[0]
    assert (first.lag, first.deleted) == (40, 7)


@pytest.mark.parametrize(
    ("reset", "new"),
    [
        (OffsetReset(timestamp=EARLIEST), [10, 10]),
        (OffsetReset(offset=15), [15, 15]),
        (OffsetReset(shift=1), [21]),
        (OffsetReset(), [20]),
    ],
)
def test_a_reset_of_all_topics_includes_partitions_without_a_commit_unless_it_is_relative(reset, new):
    admin = admin_with({FIRST: 20})
    admin.describe_topics.return_value = [topic_info(partition_info(0), partition_info(1))]
    assert [change.new_offset for change in reset_offsets(admin, "billing", None, reset, execute=False)] == new


def test_a_lookup_with_a_time_limit_keeps_unknown_offsets_apart_from_missing_records() -> None:
    admin = AsyncMock()
    admin.list_offsets.side_effect = lambda wanted, within_ms: (
        {} if EARLIEST in wanted.values() else list_offsets(wanted)
    )
    found = asyncio.run(offsets_by_time_within(admin, [FIRST], [EARLIEST, LATEST, 2_000], 100))
    assert found == {FIRST: {LATEST: 50, 2_000: None}}


@pytest.mark.parametrize(
    ("reset", "committed", "new"),
    [
        (OffsetReset(timestamp=EARLIEST), 20, 10),
        (OffsetReset(timestamp=LATEST), 20, 50),
        (OffsetReset(timestamp=1_000), 20, 30),
        (OffsetReset(timestamp=2_000), 20, 50),
        (OffsetReset(offset=0), 20, 10),
        (OffsetReset(offset=15), None, 15),
        (OffsetReset(offset=99), 20, 50),
        (OffsetReset(shift=-5), 20, 15),
        (OffsetReset(shift=-15), 20, 10),
        (OffsetReset(), 20, 20),
        (OffsetReset(), 3, 10),
        (OffsetReset(), None, 50),
    ],
)
def test_new_offsets_are_within_the_log(reset: OffsetReset, committed: int | None, new: int) -> None:
    admin = admin_with({} if committed is None else {FIRST: committed})
    changes = reset_offsets(admin, "billing", {"orders": {0}}, reset, execute=False)
    assert changes == [OffsetChange("orders", 0, committed, new)]
    admin.alter_consumer_group_offsets.assert_not_called()


def test_execute_commits_the_offsets_of_a_group_that_does_not_exist_yet() -> None:
    admin = admin_with({})
    admin.describe_consumer_groups.side_effect = GroupIdNotFoundError("billing")
    reset_offsets(admin, "billing", {"orders": {0, 1}}, OffsetReset(offset=12), execute=True)
    committed = dict.fromkeys((FIRST, SECOND), OffsetAndMetadata(12))
    admin.alter_consumer_group_offsets.assert_called_once_with("billing", committed)


@pytest.mark.parametrize(
    ("scope", "reset", "error", "message"),
    [
        (None, OffsetReset(), KafkaError, "has no committed offsets"),
        ({"orders": {0}}, OffsetReset(shift=1), KafkaError, "no committed offset to shift"),
        ({"orders": {7}}, OffsetReset(), UnknownTopicOrPartitionError, "has no partition 7"),
        ({"orders": set()}, OffsetReset(), UnknownTopicOrPartitionError, "^orders-2: .* has no leader"),
    ],
)
def test_a_refused_reset_commits_nothing(
    scope: dict[str, set[int]] | None, reset: OffsetReset, error: type[KafkaError], message: str
) -> None:
    admin = admin_with({})
    with pytest.raises(error, match=message):
        reset_offsets(admin, "billing", scope, reset, execute=True)
    admin.alter_consumer_group_offsets.assert_not_called()


def test_a_group_with_members_is_not_reset() -> None:
    admin = admin_with({FIRST: 20})
    admin.describe_consumer_groups.return_value = {"billing": EMPTY._replace(state="Stable", members=(MEMBER,))}
    with pytest.raises(NonEmptyGroupError, match="is Stable and has 1 members"):
        reset_offsets(admin, "billing", None, OffsetReset(), execute=True)
