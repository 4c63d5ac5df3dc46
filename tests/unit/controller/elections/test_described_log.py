"""How far two logs agree, by their leader epochs alone."""

import pytest
from harness.compared_logs import log_of
from hypothesis import given
from hypothesis import strategies as st
from klamm.controller.elections.described_log import DescribedLog
from klamm.proto.command_pb2 import ReplicaLog


@pytest.mark.parametrize(
    ("one", "other", "offset", "contains"),
    [
        pytest.param(log_of(10), log_of(7), 7, True, id="a prefix"),
        pytest.param(log_of(10, {0: 0, 2: 7}), log_of(7), 7, True, id="a prefix of an older epoch"),
        pytest.param(log_of(10, {0: 0, 2: 7}), log_of(9), 7, False, id="a tail of the old leader"),
        pytest.param(log_of(10, {0: 0, 2: 7}), log_of(9, {0: 0, 1: 5}), 5, False, id="epochs that the other lacks"),
        pytest.param(log_of(10, {1: 0}), log_of(4), 0, False, id="nothing in common"),
        pytest.param(log_of(10, {0: 0}), log_of(7, {0: 0, 3: 7}), 7, True, id="a leader that wrote nothing"),
        pytest.param(log_of(10, {2: 0}), log_of(0), 0, True, id="an empty log"),
        pytest.param(log_of(30, {4: 20}, start=20), log_of(9), 9, True, id="all of it was deleted since"),
        pytest.param(log_of(30, {4: 20}, start=20), log_of(25), 20, False, id="a tail past the deleted records"),
        pytest.param(log_of(30, {2: 20}, start=20), log_of(9, {0: 0, 3: 5}), 5, False, id="newer, at lower offsets"),
        pytest.param(log_of(25), log_of(20, {4: 20}, start=20), 20, False, id="an empty log of a later epoch"),
        pytest.param(log_of(20, {0: 0, 3: 5}, gaps=12), log_of(8), 8, True, id="an epoch that began in a gap"),
        pytest.param(log_of(20, {0: 0, 3: 5}, gaps=12), log_of(15), 12, False, id="a tail past the gap"),
    ],
)
def test_two_logs_agree_up_to_the_nearer_end_of_their_last_shared_epoch(
    one: ReplicaLog, other: ReplicaLog, offset: int, contains: bool
) -> None:
    first, second = DescribedLog.from_message(one), DescribedLog.from_message(other)
    assert first.agrees_until(second) == second.agrees_until(first) == offset
    assert first.contains(second) is contains


NUMBERS = st.integers(-1, 6)
LOGS = st.builds(
    ReplicaLog,
    epochs=st.lists(NUMBERS, max_size=3),
    epoch_start_offsets=st.lists(NUMBERS, max_size=3),
    log_start_offset=NUMBERS,
    log_end_offset=NUMBERS,
    high_watermark=NUMBERS,
    gaps_end_offset=NUMBERS,
)


@pytest.mark.job("slow")
@given(LOGS, LOGS, NUMBERS)
def test_a_description_that_makes_no_sense_raises_nothing(one: ReplicaLog, other: ReplicaLog, epoch: int) -> None:
    first, second = DescribedLog.from_message(one).before_epoch(epoch), DescribedLog.from_message(other)
    assert first.agrees_until(second) <= min(first.log_end_offset, second.log_end_offset)
    first.contains(second)
