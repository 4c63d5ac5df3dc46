"""The console asks about groups in portions, and a group that cannot be described does not affect the others."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest
from harness.fake_admin import partition_info, topic_info
from klamm.client import TopicPartition
from klamm.client.structs import LATEST, GroupListing, OffsetAndMetadata, OffsetAndTimestamp
from klamm.console.topic_usage import readers_of
from klamm.console.watch.group_lags import lags_of
from klamm.console.watch.history import Lag
from klamm.proto.errors import GroupAuthorizationFailedError, GroupIdNotFoundError, TopicAuthorizationFailedError

ORDERS = TopicPartition("orders", 0)
GROUPS = [GroupListing(f"group-{number}", "consumer", "Stable", "consumer") for number in range(100)]
FAILING = GROUPS[1].group_id
OTHERS = [group.group_id for group in GROUPS if group.group_id != FAILING]


def admin_with(error: type[Exception], committed: dict[TopicPartition, OffsetAndMetadata]) -> AsyncMock:
    """Each group has a member that reads ORDERS. Describing FAILING raises the error."""

    def describe(names: list[str]) -> dict[str, Mock]:
        if FAILING in names:
            raise error(FAILING)
        return dict.fromkeys(names, Mock(members=(Mock(topics=(), assignment=(ORDERS,)),)))

    admin = AsyncMock()
    admin.list_consumer_groups.return_value = GROUPS
    admin.list_offsets_of_groups.side_effect = lambda names: dict.fromkeys(names, committed)
    admin.describe_consumer_groups.side_effect = describe
    admin.list_offsets.side_effect = lambda wanted, within_ms: {
        ORDERS: OffsetAndTimestamp(10 if wanted[ORDERS] == LATEST else 0, 0, 0)
    }
    return admin


def test_a_group_that_reads_a_hidden_topic_does_not_hide_the_lags_of_others() -> None:
    admin = admin_with(TopicAuthorizationFailedError, {ORDERS: OffsetAndMetadata(3)})
    topics = {"orders": topic_info(partition_info()._replace(topic="orders"))}
    assert asyncio.run(lags_of(admin, GROUPS, topics)) == (dict.fromkeys(OTHERS, Lag(7)), {FAILING})


@pytest.mark.parametrize("error", [TopicAuthorizationFailedError, GroupAuthorizationFailedError, GroupIdNotFoundError])
def test_a_group_without_a_description_does_not_hide_the_other_readers_of_a_topic(error: type[Exception]) -> None:
    readers = asyncio.run(readers_of(admin_with(error, {})))
    assert readers.of("orders") == sorted(OTHERS)
    assert readers.is_complete
