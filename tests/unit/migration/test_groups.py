"""Copied offsets are deleted only if the source has deleted them, and nobody needs them on Klamm."""

from unittest.mock import Mock

import pytest
from klamm.client import OffsetAndMetadata, TopicPartition
from klamm.migration.groups import GroupCopy, Reading
from klamm.migration.ledger import Ledger
from klamm.migration.target import Group
from klamm.proto.errors import GroupAuthorizationFailedError, KafkaError

BILLING = Group("billing", is_share_group=False)
BUSY = TopicPartition("orders", 0)
IDLE = TopicPartition("orders", 1)


@pytest.mark.parametrize(
    ("has_offsets", "our_offset", "is_deleted"),
    [
        pytest.param(False, 5, True, id="deleted at the source"),
        pytest.param(True, 5, False, id="its coordinator was moving"),
        pytest.param(GroupAuthorizationFailedError(), 5, False, id="hidden from the copier"),
        pytest.param(False, 9, False, id="expired after it had moved to Klamm"),
    ],
)
def test_a_group_that_is_no_longer_listed(has_offsets: bool | KafkaError, our_offset: int, is_deleted: bool) -> None:
    sides = Mock()
    sides.source.patiently = lambda call: call()
    sides.source.has_offsets.side_effect = [has_offsets]
    sides.target.configured_groups.return_value = []
    groups = GroupCopy(sides, Ledger("source"))
    copied = {BUSY: 5, IDLE: 5}
    groups.take_back(Reading({BILLING: dict.fromkeys(copied, OffsetAndMetadata(5))}, {BILLING: copied}), copied)

    groups.take_back(Reading({}, {BILLING: {BUSY: our_offset, IDLE: 5}}), copied)
    assert bool(sides.target.admin.method_calls) == is_deleted
    assert bool(groups.refusals) == isinstance(has_offsets, KafkaError)
