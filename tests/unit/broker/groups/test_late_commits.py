"""Which commits of offsets in transactions must be repeated, because they may be late."""

from klamm.broker.coordination.client_connection import SENDERS_MAX, Attempt, ClientConnection
from klamm.broker.groups.late_commits import KEPT_MS, PRODUCERS_MAX, LateCommits
from klamm.proto.identifiers import ProducerId

OLD, NEW = ClientConnection(1, 10), ClientConnection(2, 20)


def test_each_producer_has_a_last_connection_of_its_own() -> None:
    commits = LateCommits(0)
    assert not commits.holds_back(ProducerId(7), NEW, 30)
    assert commits.holds_back(ProducerId(7), OLD, 31)
    assert not commits.holds_back(ProducerId(8), OLD, 31)


def test_the_producers_that_have_not_committed_for_the_longest_time_are_forgotten() -> None:
    commits = LateCommits(0)
    for producer_id in range(PRODUCERS_MAX + 1):
        assert not commits.holds_back(ProducerId(producer_id), NEW, 21)
    assert len(commits) == PRODUCERS_MAX
    assert [commits.holds_back(ProducerId(producer_id), OLD, 22) for producer_id in (1, 0)] == [True, False]


def test_a_numbered_commit_is_late_only_after_a_higher_number_of_its_sender() -> None:
    commits = LateCommits(0)
    attempts = [Attempt(5, 2), Attempt(5, 1), Attempt(6, 1), Attempt(5, 1), Attempt(5, 3)]
    assert [commits.holds_back(ProducerId(7), each, 1) for each in attempts] == [False, True, False, True, False]


def test_only_the_last_senders_are_remembered() -> None:
    commits = LateCommits(0)
    for sender_id in range(SENDERS_MAX + 1):
        assert not commits.holds_back(ProducerId(7), Attempt(sender_id, 2), 1)
    assert [commits.holds_back(ProducerId(7), Attempt(sender_id, 1), 2) for sender_id in (1, 0)] == [True, False]


def test_a_producer_that_has_gone_is_forgotten_long_before_the_table_is_full() -> None:
    commits = LateCommits(0)
    for producer_id, now_ms in ((1, 30), (2, 31), (1, KEPT_MS), (3, KEPT_MS + 32)):
        assert not commits.holds_back(ProducerId(producer_id), NEW, now_ms)
    assert len(commits) == 2 and commits.holds_back(ProducerId(1), OLD, KEPT_MS + 33)
