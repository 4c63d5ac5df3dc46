"""How a replica's high watermark and log start move."""

import pytest
from klamm.base.invariant import InvariantError
from klamm.broker.replication.rules.offsets import check_order, follower_high_watermark
from klamm.proto.identifiers import Offset


@pytest.mark.rules("4")
def test_a_followers_high_watermark_follows_as_far_as_its_log_and_never_back() -> None:
    assert follower_high_watermark(Offset(40), Offset(60), Offset(50)) == 50
    assert follower_high_watermark(Offset(40), Offset(30), Offset(50)) == 40


def test_order() -> None:
    check_order(1, 2, 3)
    for wrong in ((3, 2, 3), (1, 4, 3)):
        with pytest.raises(InvariantError):
            check_order(*wrong)
