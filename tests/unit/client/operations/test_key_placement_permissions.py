"""The check of a compacted topic's keys leaves alone those who may only write."""

from __future__ import annotations

from unittest.mock import Mock

import pytest
from klamm.client.operations.key_placement import cleanup_policy, is_compacted, reason_not_to_write_keys
from klamm.proto.errors import TopicAuthorizationFailedError


@pytest.mark.parametrize("refused", ["beginning_offsets", "poll"])
def test_a_user_who_may_not_read_is_not_refused(refused):
    consumer = Mock()
    consumer.partitions_for_topic.return_value = {0, 1}
    consumer.beginning_offsets.side_effect = lambda partitions: dict.fromkeys(partitions, 0)
    consumer.end_offsets.side_effect = lambda partitions: dict.fromkeys(partitions, 5)
    getattr(consumer, refused).side_effect = TopicAuthorizationFailedError("no")
    assert reason_not_to_write_keys(consumer, "customers", "{}") is None
    getattr(consumer, refused).assert_called_once()


def test_a_topic_whose_settings_the_user_may_not_see_is_not_checked():
    admin = Mock()
    admin.describe_configs.side_effect = TopicAuthorizationFailedError("no")
    assert not is_compacted(cleanup_policy(admin, "customers"))
