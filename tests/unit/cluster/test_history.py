"""Whether the controllers have what a broker has seen."""

import pytest
from klamm.cluster.history import TENURES_MAX, History, Tenure
from klamm.proto.metadata_pb2 import MetadataPosition

HISTORY = History((Tenure(10, 1, 111), Tenure(20, 2, 222)))
END_OFFSET = 30


@pytest.mark.rules("43")
@pytest.mark.parametrize(
    ("end_offset", "epoch", "tenure_id", "contains", "contradicts"),
    [
        (20, 1, 111, True, False),
        (21, 2, 222, True, False),
        (30, 2, 222, True, False),
        (21, 1, 111, False, True),  # the first tenure went on for the broker
        (25, 2, 999, False, True),  # the same epoch was used twice
        (25, 2, 0, True, False),  # an older controller has told it
        (25, 3, 0, False, True),
        (31, 2, 222, False, False),  # this controller may only be late
        (10, 7, 777, True, False),  # from before a recovery
    ],
)
def test_a_position_is_compared_by_offset_and_tenure(
    end_offset: int, epoch: int, tenure_id: int, contains: bool, contradicts: bool
) -> None:
    position = MetadataPosition(end_offset=end_offset, controller_epoch=epoch, tenure_id=tenure_id)
    assert HISTORY.contains(position, END_OFFSET) is contains
    assert HISTORY.contradicts(position, END_OFFSET) is contradicts


def test_only_the_latest_tenures_are_kept() -> None:
    history = History()
    for number in range(TENURES_MAX + 5):
        history = history.with_tenure(Tenure(number, number, number))
    assert (len(history.tenures), history.tenures[0].start_offset) == (TENURES_MAX, 5)
