"""Which retries a queue gets after its start was set."""

from dataclasses import replace

import pytest
from klamm.broker.delays.ladder import batch_of, body_of
from klamm.broker.delays.retry_copy import Origin, copies_in, origin_of, retry_body
from klamm.broker.shares.retry_fence import NO_FENCE, decode_fence, encode_fence
from klamm.broker.shares.stored_state import RecordState, Snapshot, StateRange
from klamm.proto.records.batch import RETRY_FLAG, parse_header
from klamm.proto.records_pb2 import Record

NOW_MS = 1_000
pytestmark = pytest.mark.rules("D6")


def finished(fence, leader_epoch=0):
    header = parse_header(batch_of([body_of(0, None, None, [])] * 10, 0))
    return sorted(fence.finished_in(replace(header, partition_leader_epoch=leader_epoch)))


def test_finished_retries_stay_finished_through_further_resets():
    ranges = (StateRange(3, 3, RecordState.AVAILABLE, 1), StateRange(5, 6, RecordState.ACKNOWLEDGED, 0))
    fence = NO_FENCE.moved(Snapshot(2, ranges, leader_epoch=0), Snapshot(0), NOW_MS)
    assert finished(fence) == [0, 1, 5, 6]
    assert finished(fence.moved(Snapshot(0, log_epoch=0), Snapshot(0), NOW_MS)) == [0, 1, 5, 6]
    assert finished(fence.moved(Snapshot(8, leader_epoch=0), Snapshot(0), NOW_MS)) == list(range(8))


def test_a_later_leader_may_have_put_new_retries_at_finished_offsets():
    fence = NO_FENCE.moved(Snapshot(2, leader_epoch=4), Snapshot(0), NOW_MS)
    assert (finished(fence, 4), finished(fence, 5)) == ([0, 1], [])


@pytest.mark.parametrize(
    ("origin", "log_start_offset", "is_repeated"),
    [
        pytest.param(Origin(0, 5, 0), 0, True, id="the queue gets the original again"),
        pytest.param(Origin(0, 4, 0), 0, False, id="the original is before the new start"),
        pytest.param(Origin(0, 5, 0), 6, False, id="the original was deleted"),
        pytest.param(Origin(0, 5, NOW_MS), 0, False, id="the job has failed since the reset"),
        pytest.param(Origin(1, 5, 0), 0, False, id="the original is in another partition"),
        pytest.param(None, 0, False, id="the original is unknown"),
    ],
)
def test_an_unfinished_retry_is_dropped_only_if_its_job_runs_anyway(origin, log_start_offset, is_repeated):
    fence = NO_FENCE.moved(Snapshot(9), Snapshot(5), NOW_MS)
    assert fence.repeats(origin, 0, log_start_offset) is is_repeated


def test_a_restored_state_keeps_the_retries_of_the_jobs_that_it_has_finished():
    restored = Snapshot(0, (StateRange(3, 3, RecordState.ACKNOWLEDGED, 0),))
    fence = NO_FENCE.moved(Snapshot(0), restored, NOW_MS)
    assert [fence.repeats(Origin(0, offset, 0), 0, 0) for offset in (3, 4)] == [False, True]


def test_the_generation_grows_even_if_the_clock_goes_back():
    fence = NO_FENCE.moved(Snapshot(3), Snapshot(0), NOW_MS)
    assert fence.moved(Snapshot(0), Snapshot(0), 0).generation > fence.generation


def test_a_fence_is_stored_whole_and_other_bytes_hold_no_retry_back():
    fence = NO_FENCE.moved(Snapshot(3, leader_epoch=2), Snapshot(1), NOW_MS)
    assert decode_fence(encode_fence(fence)) == fence
    assert decode_fence(encode_fence(fence)[:-1]) == decode_fence(b"") == NO_FENCE


def test_only_a_retry_passes_its_origin_on():
    job = Record(partition=2, offset=9, headers=[{"key": "__delay.origin", "value": b"1:4:0"}])
    assert origin_of(job, 7, is_retry=True) == Origin(1, 4, 7)
    assert origin_of(job, 7, is_retry=False) == Origin(2, 9, 7)
    assert origin_of(Record(), 7, is_retry=True) is None
    for origin in (Origin(2, 9, 7), None):
        batch = batch_of([retry_body(job, "g", 1, 0, origin)], 0, RETRY_FLAG)
        assert copies_in(batch, parse_header(batch), "g") == [(0, 1, origin)]
