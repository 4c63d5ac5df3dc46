"""A node notices that its own process stalls, or runs out of file descriptors."""

import errno
import resource
from unittest.mock import Mock

import pytest
from klamm.node.process import process_watch
from klamm.node.process.process_watch import ProcessWatch, count_descriptors
from klamm.node.process.stalls import WINDOW_S
from klamm.proto.problems_pb2 import ProblemKind


@pytest.mark.parametrize(
    ("stalls_s", "is_reported"),
    [([4.0] * 3, True), ([1.5] * 8, True), ([50.0], False), ([1.0] * 5, False), ([0.5] * 40, False)],
    ids=["four seconds of five", "many shorter ones", "one long pause", "a few hiccups", "a busy loop"],
)
def test_only_repeated_long_stalls_are_reported(stalls_s: list[float], is_reported: bool) -> None:
    watch = ProcessWatch()
    now_s = 0.0
    for stall_s in stalls_s:
        now_s += 1 + stall_s
        watch.woke_up(now_s, late_s=stall_s)
    assert [finding.kind for finding in watch.check(now_s)] == [ProblemKind.NODE_STALLS] * is_reported
    watch.woke_up(now_s + WINDOW_S, late_s=0)
    assert list(watch.check(now_s + WINDOW_S)) == []


def test_a_lack_of_descriptors_is_reported_until_it_has_been_over_for_a_while() -> None:
    watch = ProcessWatch()
    reported = []
    for now_s, used in ((0, 800), (5, 950), (10, 100), (5 + WINDOW_S, 100)):
        watch.counted_descriptors(now_s, used=used, limit=1000)
        reported.append(ProblemKind.FEW_DESCRIPTORS in {finding.kind for finding in watch.check(now_s)})
    assert reported == [False, True, True, False]


def test_descriptors_can_be_counted_when_none_is_left(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(process_watch, "open_descriptors", Mock(side_effect=OSError(errno.EMFILE, "Too many")))
    assert count_descriptors() == resource.getrlimit(resource.RLIMIT_NOFILE)[0]
