"""Which retries a queue gets after its start was set."""

from dataclasses import replace

import pytest
from klamm.broker.delays.ladder import batch_of, body_of
from klamm.broker.delays.retry_copy import Copy, Origin, copies_in, origin_of, retry_body
from klamm.broker.shares.retry_fence import NO_FENCE, RetryFence, decode_fence, encode_fence
from klamm.broker.shares.stored_state import RecordState, Snapshot, StateRange
from klamm.proto.records.batch import RETRY_FLAG, parse_header
from klamm.proto.records_pb2 import Record

NOW_MS = 1_000
pytestmark = pytest.mark.rules("D6")


def outdated(fence, origin=None, leader_epoch=0, has_record=lambda _: True):
    """Returns which of ten retries with this origin are outdated."""
    header = parse_header(batch_of([body_of(0, None, None, [])] * 10, 0))
    copies = [Copy(offset, 1, origin) for offset in range(10)]
    return sorted(fence.outdated(replace(header, partition_leader_epoch=leader_epoch), copies, 0, has_record))


def test_finished_retries_stay_finished_through_further_resets():
    ranges = (StateRange(3, 3, RecordState.AVAILABLE, 1), StateRange(5, 6, RecordState.ACKNOWLEDGED, 0))
    fence = NO_FENCE.moved(Snapshot(2, ranges, leader_epoch=0), Snapshot(0), NOW_MS)
    assert outdated(fence) == [0, 1, 5, 6]
    assert outdated(fence.moved(Snapshot(0, log_epoch=0), Snapshot(0), NOW_MS)) == [0, 1, 5, 6]
    assert fence.moved(Snapshot(8, leader_epoch=0), Snapshot(0), NOW_MS).finished == ((0, 8, 0),)


def test_what_a_reset_has_skipped_is_not_finished():
    fence = NO_FENCE.moved(Snapshot(2, leader_epoch=0), Snapshot(6), NOW_MS)
    assert outdated(fence.moved(Snapshot(8, leader_epoch=0), Snapshot(0), NOW_MS)) == [0, 1, 6, 7]


def test_a_new_queue_skips_all_earlier_retries_until_its_state_is_replaced():
    fence = RetryFence.of_setup(Snapshot(0, log_epoch=0), 3, NOW_MS)
    assert outdated(fence) == [0, 1, 2]
    assert outdated(fence.moved(Snapshot(0, log_epoch=0), Snapshot(2), NOW_MS)) == []


def test_new_retries_may_be_at_finished_offsets():
    fence = NO_FENCE.moved(Snapshot(2, leader_epoch=4), Snapshot(0), NOW_MS)
    assert outdated(fence, leader_epoch=4) == [0, 1]
    assert outdated(fence, leader_epoch=5) == outdated(fence, Origin(0, 0, fence.generation)) == []


@pytest.mark.parametrize(
    ("origin", "has_record", "is_outdated"),
    [
        pytest.param(Origin(0, 5, 0), True, True, id="the queue gets the original again"),
        pytest.param(Origin(0, 4, 0), True, False, id="the original is before the new start"),
        pytest.param(Origin(0, 5, 0), False, False, id="the original was deleted"),
        pytest.param(Origin(0, 5, NOW_MS), True, False, id="the job has failed since the reset"),
        pytest.param(Origin(1, 5, 0), True, False, id="the original is in another partition"),
        pytest.param(None, True, False, id="the original is unknown"),
    ],
)
def test_an_unfinished_retry_is_dropped_only_if_its_job_runs_anyway(origin, has_record, is_outdated):
    fence = NO_FENCE.moved(Snapshot(0), Snapshot(5), NOW_MS)
    assert bool(outdated(fence, origin, has_record=lambda _: has_record)) is is_outdated


def test_a_restored_state_keeps_the_retries_of_the_jobs_that_it_has_finished():
    restored = Snapshot(0, (StateRange(3, 3, RecordState.ACKNOWLEDGED, 0),))
    fence = NO_FENCE.moved(Snapshot(0), restored, NOW_MS)
    assert [bool(outdated(fence, Origin(0, offset, 0))) for offset in (3, 4)] == [False, True]


def test_the_generation_grows_even_if_the_clock_goes_back():
    fence = NO_FENCE.moved(Snapshot(3), Snapshot(0), NOW_MS)
    assert fence.moved(Snapshot(0), Snapshot(0), 0).generation > fence.generation


def test_a_fence_is_stored_whole():
    fence = NO_FENCE.moved(Snapshot(3, leader_epoch=2), Snapshot(1), NOW_MS)
    assert decode_fence(encode_fence(fence)) == fence
    assert decode_fence(encode_fence(fence)[:-1]) is decode_fence(b"") is None


def test_only_a_retry_passes_its_origin_on():
    job = Record(partition=2, offset=9, headers=[{"key": "__delay.origin", "value": b"1:4:0"}])
    assert origin_of(job, 7, is_retry=True) == Origin(1, 4, 7)
    assert origin_of(job, 7, is_retry=False) == Origin(2, 9, 7)
    assert origin_of(Record(), 7, is_retry=True) is None
    for origin in (Origin(2, 9, 7), None):
        batch = batch_of([retry_body(job, "g", 1, 0, origin)], 0, RETRY_FLAG)
        assert copies_in(batch, parse_header(batch), "g") == [(0, 1, origin)]
