"""The leader's pure rules."""

import pytest
from klamm.broker.replication.rules.isr import IsrResult, Verdict
from klamm.broker.replication.rules.leader import HighWatermarkAdvanced, IsrChanged, LeaderState, SendAlterPartition
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerEpoch, BrokerId, LeaderEpoch, Offset, PartitionEpoch

LAG_MS = 10_000
BEGAN_MS = 50_000
EPOCH = LeaderEpoch(5)


def offsets(*numbers: int) -> tuple[Offset, ...]:
    return tuple(Offset(number) for number in numbers)


class Leader:
    """Broker 1 leads a partition on brokers 1, 2 and 3, each registered under epoch 100 + its id."""

    def __init__(
        self, *, isr: tuple[int, ...] = (1, 2, 3), min_isr: int = 2, end: int = 100, committed: int = 100
    ) -> None:
        self.active = {BrokerId(number): BrokerEpoch(100 + number) for number in (1, 2, 3)}
        self.now = BEGAN_MS
        self.state = LeaderState(
            broker_id=BrokerId(1),
            leader_epoch=EPOCH,
            partition_epoch=PartitionEpoch(7),
            replicas=[BrokerId(number) for number in (1, 2, 3)],
            isr=[BrokerId(number) for number in isr],
            min_isr=min_isr,
            log_end_offset=Offset(end),
            high_watermark=Offset(committed),
            active_brokers=self.active,
            lag_time_max_ms=LAG_MS,
            now_ms=self.now,
        )

    def fetched(self, broker: int, offset: int, epoch: int | None = None) -> list[object]:
        return list(
            self.state.follower_fetched(BrokerId(broker), BrokerEpoch(epoch or 100 + broker), Offset(offset), self.now)
        )

    def appended(self, end: int) -> list[object]:
        return list(self.state.appended(Offset(end), self.now))

    def tick(self, after_ms: int = 500, *, broken: tuple[int, ...] = ()) -> list[object]:
        """Lets time pass. The probes of the brokers in `broken` have failed since this leader began."""
        self.now += after_ms
        return list(self.state.ticked(self.now, {BrokerId(number): BEGAN_MS for number in broken}))

    def response(self, error: ErrorCode, isr: tuple[int, ...] = (), partition_epoch: int = 8) -> list[object]:
        proposal = self.state.isr.pending
        assert proposal is not None
        members = frozenset(BrokerId(number) for number in isr)
        response = IsrResult(error, EPOCH, PartitionEpoch(partition_epoch), members) if not error else IsrResult(error)
        effects, self.verdict = self.state.alter_partition_answered(proposal, response, self.now)
        return list(effects)

    def metadata(self, isr: tuple[int, ...], partition_epoch: int) -> list[object]:
        return list(
            self.state.metadata_changed(
                replicas=[BrokerId(number) for number in (1, 2, 3)],
                isr=[BrokerId(number) for number in isr],
                partition_epoch=PartitionEpoch(partition_epoch),
                min_isr=self.state.min_isr,
                now_ms=self.now,
            )
        )

    @property
    def committed(self) -> set[int]:
        return set(self.state.isr.committed)


def proposed(effects: list[object]) -> list[set[int]]:
    return [set(effect.proposal.isr) for effect in effects if isinstance(effect, SendAlterPartition)]


def advanced(effects: list[object]) -> list[int]:
    return [effect.high_watermark for effect in effects if isinstance(effect, HighWatermarkAdvanced)]


# --- the high watermark --------------------------------------------------------------------------------------


@pytest.mark.rules("5")
def test_high_watermark_is_the_smallest_log_end_of_the_isr() -> None:
    leader = Leader()
    assert leader.appended(110) == []
    assert leader.fetched(2, 110) == []
    assert advanced(leader.fetched(3, 105)) == [105]
    assert advanced(leader.fetched(3, 110)) == [110]


@pytest.mark.rules("5")
def test_a_follower_that_has_not_fetched_in_this_epoch_holds_the_high_watermark() -> None:
    leader = Leader(end=120, committed=100)
    assert advanced(leader.fetched(2, 120)) == []
    assert advanced(leader.fetched(3, 120)) == [120]


@pytest.mark.rules("5")
def test_a_pending_expansion_counts_from_the_moment_it_is_proposed() -> None:
    leader = Leader(isr=(1, 2))
    leader.fetched(2, 100)
    assert proposed(leader.fetched(3, 100)) == [{1, 2, 3}]
    leader.appended(110)
    assert advanced(leader.fetched(2, 110)) == []
    assert advanced(leader.fetched(3, 110)) == [110]


@pytest.mark.rules("9")
def test_a_pending_shrink_does_not_count_until_it_is_committed() -> None:
    leader = Leader()
    leader.fetched(2, 100)
    leader.fetched(3, 100)
    leader.appended(110)
    leader.fetched(2, 110)
    assert proposed(leader.tick(LAG_MS + 1)) == [{1, 2}]
    assert leader.state.high_watermark == 100
    # KAFKA-13091: the answer itself moves the high watermark, without another fetch.
    effects = leader.response(ErrorCode.NONE, (1, 2))
    assert effects == [IsrChanged(frozenset({BrokerId(1), BrokerId(2)}), False), HighWatermarkAdvanced(Offset(110))]


@pytest.mark.rules("4")
def test_high_watermark_never_falls() -> None:
    leader = Leader()
    leader.fetched(2, 100)
    leader.fetched(3, 100)
    leader.fetched(3, 40)
    leader.appended(110)
    assert leader.state.high_watermark == 100


@pytest.mark.rules("6")
def test_high_watermark_stands_still_under_min_isr() -> None:
    leader = Leader(isr=(1,))
    assert leader.appended(110) == []
    # A pending new member does not count for the ISR's size: the controller may refuse it.
    leader.fetched(2, 110)
    leader.appended(120)
    assert leader.fetched(2, 120) == []
    assert leader.response(ErrorCode.NONE, (1, 2))[-1] == HighWatermarkAdvanced(Offset(120))


def test_an_isr_of_one_commits_at_once_where_min_isr_is_one() -> None:
    leader = Leader(isr=(1,), min_isr=1)
    assert advanced(leader.appended(110)) == [110]


def test_a_new_leader_alone_in_the_isr_commits_what_it_has() -> None:
    leader = Leader(isr=(1,), min_isr=1, end=100, committed=90)
    assert list(leader.state.started(leader.now)) == [HighWatermarkAdvanced(Offset(100))]


@pytest.mark.rules("10")
def test_a_leader_that_gets_no_answer_acks_nothing_more() -> None:
    leader = Leader()
    leader.fetched(2, 100)
    leader.fetched(3, 100)
    leader.appended(110)
    for _ in range(100):
        leader.tick()
    assert leader.committed == {1, 2, 3}
    assert leader.state.high_watermark == 100


def test_high_watermark_waits_for_a_caught_up_replica_that_is_about_to_join() -> None:
    leader = Leader(isr=(1, 2))
    leader.fetched(2, 100)
    leader.active.pop(BrokerId(3))
    leader.fetched(3, 100)
    leader.active[BrokerId(3)] = BrokerEpoch(103)
    leader.appended(110)
    assert advanced(leader.fetched(2, 110)) == []
    leader.active.pop(BrokerId(3))  # fenced again: the leader does not wait for it
    assert advanced(leader.tick()) == [110]


def test_high_watermark_does_not_wait_for_a_replica_that_was_taken_out_a_moment_ago() -> None:
    # Its disk is full: it was at the log end just now, and repeats its request for records that it cannot write.
    leader = Leader()
    leader.fetched(2, 100)
    leader.fetched(3, 100)
    leader.appended(101)
    assert advanced(leader.fetched(2, 101)) == []
    assert advanced(leader.metadata((1, 2), 8)) == [101]
    leader.now += 100
    leader.fetched(3, 100)
    leader.appended(102)
    assert advanced(leader.fetched(2, 102)) == [102]


def test_min_isr_is_taken_up_when_it_changes() -> None:
    leader = Leader(isr=(1, 2), min_isr=3)
    leader.appended(110)
    leader.fetched(2, 110)
    assert leader.state.high_watermark == 100
    assert advanced(list(leader.state.min_isr_changed(2, leader.now))) == [110]


# --- joining -------------------------------------------------------------------------------------------------


@pytest.mark.rules("8")
def test_a_replica_below_the_high_watermark_does_not_join() -> None:
    leader = Leader(isr=(1, 2))
    assert proposed(leader.fetched(3, 99)) == []
    assert proposed(leader.fetched(3, 100)) == [{1, 2, 3}]


@pytest.mark.mutant("expand_without_epoch_start")
@pytest.mark.rules("8")
def test_a_replica_below_the_start_of_the_leader_epoch_does_not_join() -> None:
    # The leader may hold records above its own high watermark that its predecessor has committed.
    leader = Leader(isr=(1, 2), end=100, committed=80)
    assert proposed(leader.fetched(3, 90)) == []
    assert proposed(leader.fetched(3, 100)) == [{1, 2, 3}]


@pytest.mark.rules("7")
def test_no_fenced_leaving_or_stale_broker_is_proposed() -> None:
    leader = Leader(isr=(1, 2))
    assert proposed(leader.fetched(3, 100, epoch=99)) == []
    leader.active.pop(BrokerId(3))
    assert proposed(leader.fetched(3, 100)) == []
    leader.active[BrokerId(3)] = BrokerEpoch(103)
    # Its request waits at the leader, and it sends nothing else: new metadata alone must admit it.
    assert proposed(list(leader.state.brokers_changed(leader.now))) == [{1, 2, 3}]


def test_under_min_isr_a_replica_past_a_high_watermark_that_stands_still_does_not_join() -> None:
    # KAFKA-19996
    leader = Leader(isr=(1,), end=500, committed=100)
    leader.state.leader_epoch_start_offset  # noqa: B018
    leader.appended(900)
    assert proposed(leader.fetched(2, 600)) == []
    assert proposed(leader.fetched(2, 900)) == [{1, 2}]


def test_the_broker_epoch_of_each_follower_goes_into_the_proposal() -> None:
    leader = Leader(isr=(1, 2))
    [effect] = [effect for effect in leader.fetched(3, 100) if isinstance(effect, SendAlterPartition)]
    assert effect.proposal.broker_epochs == ((2, None), (3, 103))  # broker 2 has not fetched from this leader


def test_a_replica_that_lost_its_log_is_not_waited_for() -> None:
    leader = Leader(isr=(1, 2))
    leader.fetched(2, 100)
    leader.active.pop(BrokerId(3))
    leader.fetched(3, 100)
    leader.active[BrokerId(3)] = BrokerEpoch(103)
    leader.fetched(3, 0)
    leader.appended(110)
    assert advanced(leader.fetched(2, 110)) == [110]


# --- leaving -------------------------------------------------------------------------------------------------


def test_a_silent_follower_at_the_log_end_is_in_sync_however_long() -> None:
    leader = Leader()
    leader.fetched(2, 100)
    leader.fetched(3, 100)
    assert leader.tick(10 * LAG_MS) == []
    leader.appended(110)  # its request was waiting until now: its lag begins here
    assert leader.tick(LAG_MS) == []
    assert proposed(leader.tick(1)) == [{1}]


def test_a_follower_that_owes_an_answer_is_in_sync_as_long_as_the_lag_allows_and_joins_with_its_answer() -> None:
    leader = Leader()
    leader.fetched(2, 100)
    leader.fetched(3, 100)
    leader.tick(10 * LAG_MS)
    leader.state.asked(leader.now)
    assert not leader.state.settled
    leader.state.confirmed(BrokerId(2))
    leader.tick(LAG_MS // 2)
    leader.state.asked(leader.now)  # its lag counts from the first request that it does not answer
    leader.state.confirmed(BrokerId(2))
    assert leader.tick(LAG_MS // 2) == []
    assert proposed(leader.tick(1)) == [{1, 2}]
    leader.response(ErrorCode.NONE, (1, 2))
    assert leader.tick() == [], "that it stands at the log end is no reason to let it in again"
    leader.state.confirmed(BrokerId(3))
    assert proposed(leader.fetched(3, 100)) == [{1, 2, 3}]


def test_an_append_is_no_sign_of_life_of_a_follower_that_owes_an_answer() -> None:
    leader = Leader()
    leader.fetched(2, 100)
    leader.fetched(3, 100)
    leader.state.asked(leader.now)
    leader.state.confirmed(BrokerId(2))
    leader.tick(LAG_MS)
    leader.appended(110)
    assert proposed(leader.tick(1)) == [{1, 2}]


def test_possible_successors_are_the_maximal_isr_and_under_min_isr_all_replicas() -> None:
    leader = Leader(isr=(1, 2), min_isr=2)
    assert leader.state.possible_successors == {2}
    leader.fetched(3, 100)  # a proposal to admit it is pending
    assert leader.state.possible_successors == {2, 3}
    assert Leader(isr=(1,), min_isr=1).state.possible_successors == set()
    assert Leader(isr=(1,), min_isr=2).state.possible_successors == {2, 3}


def test_a_follower_that_reached_the_earlier_log_end_is_not_lagging() -> None:
    leader = Leader(isr=(1, 2))
    leader.fetched(2, 100)
    end = 100
    for _ in range(10):
        end += 10
        leader.appended(end)
        leader.now += LAG_MS // 2
        leader.fetched(2, end - 5)  # never at the log end, but past the log end of its previous request
    assert proposed(leader.tick(1)) == []


def _follow_at_a_distance(leader: Leader, behind_ms: int) -> list[set[int]]:
    """The leader appends one record per ms, and the follower fetches every 100 ms. Returns the first proposals."""
    leader.fetched(2, 100)
    for passed_ms in range(100, 5 * LAG_MS, 100):
        leader.appended(100 + passed_ms)
        leader.fetched(2, 100 + max(0, passed_ms - behind_ms))
        if proposals := proposed(leader.tick(100)):
            return proposals
    return []


def test_a_follower_that_stays_a_few_fetches_behind_is_not_lagging() -> None:
    """A producer with many requests in flight keeps it there for as long as it sends."""
    assert _follow_at_a_distance(Leader(isr=(1, 2)), behind_ms=300) == []
    assert _follow_at_a_distance(Leader(isr=(1, 2)), behind_ms=LAG_MS // 2 - 200) == []


def test_a_follower_that_stays_further_behind_than_allowed_leaves_though_it_copies() -> None:
    assert _follow_at_a_distance(Leader(isr=(1, 2)), behind_ms=LAG_MS + 200) == [{1}]


def test_the_high_watermark_does_not_wait_for_a_replica_outside_the_isr_that_stays_seconds_behind() -> None:
    leader = Leader(isr=(1, 2), end=10_000, committed=10_000)
    for passed_ms in range(100, 3 * LAG_MS, 100):
        leader.now += 100
        leader.appended(10_000 + passed_ms)
        leader.fetched(3, 7_000 + passed_ms)
        leader.fetched(2, 10_000 + passed_ms)
        assert leader.state.high_watermark == 10_000 + passed_ms


def test_a_follower_stuck_behind_leaves_though_it_keeps_asking() -> None:
    leader = Leader(isr=(1, 2), min_isr=1)
    leader.fetched(2, 100)
    leader.appended(200)
    for _ in range(30):
        leader.now += 500
        leader.fetched(2, 150)
    assert proposed(leader.tick()) == [{1}]


# --- one change in flight ------------------------------------------------------------------------------------


@pytest.mark.rules("9")
def test_one_change_is_in_flight() -> None:
    leader = Leader(isr=(1,))
    assert proposed(leader.fetched(2, 100)) == [{1, 2}]
    assert proposed(leader.fetched(3, 100)) == []
    assert proposed(leader.response(ErrorCode.NONE, (1, 2))) == [{1, 2, 3}]


@pytest.mark.rules("9")
def test_a_time_out_is_unknown_and_never_taken_back() -> None:
    leader = Leader(isr=(1, 2))
    leader.fetched(3, 100)
    assert leader.response(ErrorCode.REQUEST_TIMED_OUT) == []
    assert leader.verdict is Verdict.RETRY
    assert leader.state.isr.maximal == {1, 2, 3}


def test_an_ineligible_replica_is_taken_back_and_tried_later() -> None:
    leader = Leader(isr=(1, 2))
    leader.fetched(3, 100)
    assert leader.response(ErrorCode.INELIGIBLE_REPLICA) == []
    assert leader.verdict is Verdict.REVERTED
    assert leader.state.isr.maximal == {1, 2}
    assert proposed(leader.fetched(3, 100)) == []
    assert proposed(leader.tick(1_000)) == [{1, 2, 3}]


def test_refused_for_an_old_view_it_waits_for_metadata() -> None:
    for error in (ErrorCode.FENCED_LEADER_EPOCH, ErrorCode.INVALID_UPDATE_VERSION, ErrorCode.UNKNOWN_TOPIC_ID):
        leader = Leader(isr=(1, 2))
        leader.fetched(3, 100)
        assert leader.response(error) == []
        assert leader.verdict is Verdict.WAITS_FOR_METADATA
        assert leader.state.isr.maximal == {1, 2, 3}
        leader.metadata((1, 2), 9)
        assert leader.state.isr.maximal == {1, 2, 3}  # proposed again, from the state in the metadata
        assert leader.state.isr.partition_epoch == 9


@pytest.mark.rules("11")
def test_an_answer_to_another_proposal_is_void() -> None:
    leader = Leader(isr=(1, 2))
    leader.fetched(3, 100)
    old = leader.state.isr.pending
    assert old is not None
    leader.metadata((1,), 9)
    response = IsrResult(ErrorCode.NONE, EPOCH, PartitionEpoch(8), frozenset({BrokerId(1), BrokerId(2), BrokerId(3)}))
    effects, verdict = leader.state.alter_partition_answered(old, response, leader.now)
    assert (effects, verdict) == ((), Verdict.IGNORED)
    assert leader.committed == {1}


@pytest.mark.rules("11")
def test_an_answer_of_another_leader_epoch_commits_nothing() -> None:
    leader = Leader(isr=(1, 2))
    leader.fetched(3, 100)
    proposal = leader.state.isr.pending
    assert proposal is not None
    response = IsrResult(ErrorCode.NONE, LeaderEpoch(6), PartitionEpoch(9), frozenset({BrokerId(2)}))
    assert leader.state.alter_partition_answered(proposal, response, leader.now) == ((), Verdict.WAITS_FOR_METADATA)


def test_old_metadata_changes_nothing() -> None:
    leader = Leader(isr=(1, 2))
    leader.fetched(3, 100)
    leader.response(ErrorCode.NONE, (1, 2, 3), partition_epoch=8)
    assert leader.metadata((1, 2), 7) == []
    assert leader.committed == {1, 2, 3}


def test_settled_means_that_time_alone_changes_nothing() -> None:
    leader = Leader()
    assert not leader.state.settled
    leader.fetched(2, 100)
    leader.fetched(3, 100)
    assert leader.state.settled
    leader.appended(110)
    assert not leader.state.settled


def test_nothing_is_expected_of_a_follower_whose_broker_is_gone() -> None:
    # Otherwise every partition of a dead broker would be checked twice a second until it returns.
    leader = Leader()
    leader.fetched(2, 100)
    leader.fetched(3, 100)
    epoch = leader.active.pop(BrokerId(3))
    assert leader.state.settled, "it stands at the log end still"
    leader.metadata((1, 2), 8)
    assert leader.state.settled
    leader.active[BrokerId(3)] = epoch
    assert not leader.state.settled
    leader.active.pop(BrokerId(3))
    leader.appended(110)
    assert not leader.state.settled, "the other has to fetch"


@pytest.mark.mutant("joined_replica_removed_at_once")
def test_a_follower_that_joins_below_the_log_end_gets_the_whole_lag_time() -> None:
    """With a busy producer on a full link, the high watermark is several fetches behind the log end."""
    leader = Leader(isr=(1, 2))
    leader.appended(500)
    leader.fetched(3, 90)
    leader.fetched(3, 100)
    leader.response(ErrorCode.NONE, (1, 2, 3))
    leader.fetched(2, 500)
    leader.tick(LAG_MS)
    assert leader.state.isr.pending is None
    leader.tick(1)
    leader.response(ErrorCode.NONE, (1, 2), partition_epoch=9)
    assert leader.committed == {1, 2}


def test_writes_await_a_follower_that_is_in_sync_or_has_caught_up() -> None:
    leader = Leader(isr=(1, 2))
    assert leader.state.is_awaited(BrokerId(2), leader.now + 2 * LAG_MS)
    leader.fetched(3, 50)
    assert not leader.state.is_awaited(BrokerId(3), leader.now)
    del leader.active[BrokerId(3)]  # it is still fenced, so it cannot join yet
    leader.fetched(3, 100)
    leader.appended(110)
    assert leader.state.is_awaited(BrokerId(3), leader.now + LAG_MS)
    assert not leader.state.is_awaited(BrokerId(3), leader.now + LAG_MS + 1)


def _waiting_for(*followers: int, min_isr: int = 2, isr: tuple[int, ...] = (1, 2, 3)) -> Leader:
    """Returns a leader whose newest records these followers have not fetched."""
    leader = Leader(isr=isr, min_isr=min_isr)
    for follower in (2, 3):
        if follower in isr:
            leader.fetched(follower, 100)
    leader.appended(110)
    for follower in (2, 3):
        if follower in isr and follower not in followers:
            leader.fetched(follower, 110)
    return leader


@pytest.mark.rules("33")
def test_a_follower_behind_a_broken_link_leaves_the_isr_early() -> None:
    leader = _waiting_for(3)
    assert proposed(leader.tick(1_500, broken=(3,))) == []
    assert proposed(leader.tick(1_000)) == []
    assert proposed(leader.tick(broken=(3,))) == [{1, 2}]
    assert advanced(leader.response(ErrorCode.NONE, (1, 2))) == [110]


@pytest.mark.rules("33", "38")
@pytest.mark.mutant("isolated_leader_drops_a_successor")
@pytest.mark.parametrize(
    ("late", "broken", "min_isr", "isr"),
    [
        pytest.param((2, 3), (3,), 2, (1, 2, 3), id="the other follower is late too"),
        pytest.param((2, 3), (2, 3), 1, (1, 2, 3), id="the leader is isolated"),
        pytest.param((3,), (2, 3), 2, (1, 2, 3), id="the other link is broken too"),
        pytest.param((3,), (3,), 3, (1, 2, 3), id="too few would be left to commit"),
        pytest.param((3,), (3,), 1, (1, 3), id="only one copy would be left"),
        pytest.param((), (3,), 2, (1, 2, 3), id="no record waits"),
    ],
)
def test_an_unreachable_follower_keeps_its_lag_time_if_its_removal_would_not_help(
    late: tuple[int, ...], broken: tuple[int, ...], min_isr: int, isr: tuple[int, ...]
) -> None:
    leader = _waiting_for(*late, min_isr=min_isr, isr=isr)
    assert proposed(leader.tick(LAG_MS - 1, broken=broken)) == []


@pytest.mark.rules("30")
def test_a_broker_and_its_worker_are_too_few_to_drop_an_unreachable_follower() -> None:
    leader = _waiting_for(3, min_isr=1)
    members = [BrokerId(number) for number in (1, 2, 3)]
    leader.state.metadata_changed(
        replicas=members,
        isr=members,
        partition_epoch=PartitionEpoch(8),
        min_isr=1,
        now_ms=leader.now,
        workers={BrokerId(2): BrokerId(1)},
    )
    assert proposed(leader.tick(LAG_MS - 1, broken=(3,))) == []


def test_a_follower_that_has_fetched_since_the_probes_began_to_fail_is_only_slow() -> None:
    leader = _waiting_for(3)
    leader.tick()
    leader.fetched(3, 101)
    assert proposed(leader.tick(5_000, broken=(3,))) == []


def test_a_follower_that_keeps_fetching_is_neither_overdue_nor_dropped_early() -> None:
    leader = _waiting_for(3)
    for offset in range(101, 109):
        assert proposed(leader.tick(broken=(3,))) == []
        assert leader.state.overdue_followers(leader.now) == []
        leader.fetched(3, offset)
    leader.tick(1_000)
    assert leader.state.overdue_followers(leader.now) == [3]
