"""Elections that compare logs, from the brokers' descriptions to the committed metadata."""

from collections.abc import Mapping, Sequence
from itertools import permutations

import pytest
from harness.compared_logs import ComparedLogs, log_of
from harness.metadata_cluster import check_round_trips, cluster_of
from klamm.controller.elections.leaderless import GRACE_MS, TIMEOUT_MS
from klamm.controller.elections.unclean_recovery import DEPOSE_AGAIN_MS, QUIET_MS
from klamm.controller.leader_balance import imbalanced
from klamm.proto import command_pb2 as pb
from klamm.proto.errors import ErrorCode
from klamm.proto.identifiers import BrokerId
from klamm.proto.problems_pb2 import ProblemKind

pytestmark = pytest.mark.job("cluster")


class Scene(ComparedLogs):
    """Three brokers, and the topic "a" with one partition on all of them."""

    def __init__(self, **configs: str) -> None:
        super().__init__(cluster_of(1, 2, 3))
        self.cluster.create_topic("a", assignments=[[1, 2, 3]], **configs)

    @property
    def state(self) -> tuple[int | None, list[int]]:
        """The leader and the ISR."""
        partition = self.cluster.partition("a")
        return partition.leader, sorted(partition.isr)

    @property
    def status(self) -> str:
        """The messages of all problems."""
        return " ".join(problem.message for problem in self.problems.current())

    @property
    def kinds(self) -> list[int]:
        """The kinds of all problems."""
        return [problem.kind for problem in self.problems.current()]

    def stop(self, *broker_ids: int) -> Scene:
        """One after the other, so the last two are eligible."""
        for broker_id in broker_ids:
            self.cluster.fence(broker_id)
        return self

    def start(
        self, logs: Mapping[int, pb.ReplicaLog], *, is_clean: bool = True, wiped: bool = False, has_synced: bool = False
    ) -> None:
        """New processes of these brokers register, describe their logs and are unfenced, one after the other.

        Without `is_clean`, they have lost power. With `has_synced`, their logs are complete all the same.
        """
        cluster = self.cluster
        for broker_id, log in logs.items():
            killed = cluster.epoch(broker_id) if is_clean or has_synced else None
            assert not cluster.register(broker_id, killed_epoch=killed, log_dir=wiped, log_dir_lost=wiped).error_code
            (self.lost_power.discard if is_clean else self.lost_power.add)(broker_id)
            self.answer({broker_id: log})
            cluster.unfence(broker_id)
            self.wait(0)
            check_round_trips(cluster.state)

    def refuse(self, broker_id: int, log: pb.ReplicaLog, offset: int | None, *, leader_hw: int) -> None:
        """A follower refuses to give up its records from `offset` on; None: to delete its first ones."""
        partition = self.cluster.partition("a")
        entry = pb.ConflictingReplica(
            topic_id=partition.topic_id.bytes,
            leader_epoch=partition.leader_epoch,
            log=log,
            diverging_offset=offset,
            leader_high_watermark=leader_hw,
        )
        epoch = self.cluster.epoch(broker_id)
        command = pb.ReplicaConflictCommand(broker_id=broker_id, broker_epoch=epoch, partitions=[entry, entry])
        assert not self.cluster.run(replica_conflict=command).response.error_code

    def must_keep(self, broker_id: int) -> bool:
        return self.cluster.partition("a").must_keep_log(BrokerId(broker_id))


# --- after a restart ---------------------------------------------------------------------------------------------


@pytest.mark.rules("37")
@pytest.mark.parametrize("order", list(permutations((1, 2, 3))))
@pytest.mark.parametrize("is_clean", [True, False])
def test_the_longest_log_leads_in_any_order_of_starts(order: Sequence[int], is_clean: bool) -> None:
    logs = {1: log_of(5_000, hw=3_000), 2: log_of(4_800, hw=3_000), 3: log_of(4_000, hw=3_000)}
    scene = Scene().stop(1, 2, 3)
    for broker_id in order:
        assert scene.state == (None, [])
        scene.wait(GRACE_MS - 1)  # each one that answers begins the wait again
        scene.start({broker_id: logs[broker_id]}, is_clean=is_clean)
    assert scene.state == (1, [1])
    assert scene.cluster.partition("a").eligible_leader_replicas == ()
    assert scene.cluster.partition("a").unclean_leader_epoch == -1
    assert scene.status == ""
    assert scene.problems.event_counts[ProblemKind.BEST_LOG_ELECTED] == (not is_clean)


@pytest.mark.rules("37")
def test_equal_logs_are_in_sync_under_their_preferred_leaders_after_one_command() -> None:
    scene = Scene()
    scene.cluster.create_topic("b", 30, 3)
    before = scene.stop(1, 2, 3).cluster.image.end_offset
    scene.start({3: log_of(9, {0: 0, 2: 9}, hw=9), 2: log_of(9, hw=8), 1: log_of(9)})
    for _, partition in scene.cluster.image.partitions():
        assert (partition.leader, partition.isr) == (partition.preferred_leader, partition.replicas)
    assert scene.commands == ["elect_by_logs"]
    assert scene.cluster.image.end_offset - before == 31 + 2 * 3  # and each broker's registration and unfencing
    assert not scene.problems.event_counts


@pytest.mark.rules("37")
@pytest.mark.parametrize(("deleted_below", "leader"), [(5, 2), (0, 1)])
def test_an_old_copy_does_not_bring_back_records_that_were_deleted(deleted_below: int, leader: int) -> None:
    """A log start that nothing explains may be a loss, and gives no such precedence."""
    later = log_of(9, hw=9, start=5)
    later.deleted_below = deleted_below
    scene = Scene().stop(3, 2, 1)
    scene.start({2: later, 3: later})
    scene.start({1: log_of(9, hw=9)}, is_clean=False)
    assert scene.state == (leader, [1, 2, 3])


@pytest.mark.rules("37")
def test_a_replica_that_is_presumed_complete_leads_after_the_grace() -> None:
    scene = Scene().stop(1, 2, 3)
    scene.start({2: log_of(9)})
    scene.wait(GRACE_MS - 1)
    assert scene.state == (None, [])
    assert "logs of brokers 1 and 3" in scene.status
    scene.wait(1)
    assert scene.state == (2, [2])
    assert (scene.must_keep(1), scene.must_keep(3), scene.status) == (True, True, "")


def test_a_broker_that_is_starting_gets_twice_the_grace() -> None:
    scene = Scene().stop(1, 2, 3)
    scene.starting.add(1)
    scene.start({2: log_of(9), 3: log_of(9)})
    scene.wait(2 * GRACE_MS - 1)
    assert scene.state == (None, [])
    scene.wait(1)
    assert scene.state == (2, [2, 3])


def test_nothing_is_compared_for_one_replica_or_for_one_that_has_kept_running() -> None:
    scene = Scene()
    scene.cluster.create_topic("single", assignments=[[1]])
    scene.stop(1, 2, 3).cluster.unfence(2)
    assert scene.state == (2, [2])
    scene.cluster.register(1)
    scene.cluster.unfence(1)
    assert scene.cluster.partition("single").leader == 1


@pytest.mark.rules("37")
def test_without_a_complete_replica_a_missing_one_is_waited_for_and_named() -> None:
    scene = Scene().stop(1, 2, 3)
    scene.start({2: log_of(8), 3: log_of(7)}, is_clean=False)
    scene.wait(TIMEOUT_MS - 1)
    assert scene.state == (None, [])
    assert "broker 1 may have more records" in scene.status
    assert "`klamm partitions elect-leaders a:0 --election-type unclean`" in scene.status
    scene.wait(1)
    assert (scene.state, scene.kinds) == ((2, [2]), [ProblemKind.RECORDS_IN_DOUBT])


def after_power_failure(order: Sequence[int], *, is_fenced_first: bool, minimum: str = "2") -> Scene:
    """The last broker of `order` stays dead. The others have lost records below their stored high watermarks."""
    scene, short = Scene(min_insync_replicas=minimum), log_of(5, hw=5)
    short.missing_up_to = 7
    scene.wait(0)
    logs = dict.fromkeys(order[:2], short)
    if is_fenced_first:
        scene.stop(*order).start(logs, is_clean=False)
    else:
        scene.start(logs, is_clean=False)
        scene.stop(order[2]).answer(logs)
    return scene


@pytest.mark.mutant("survivors_of_a_large_isr_forgotten")
@pytest.mark.rules("37")
@pytest.mark.parametrize("order", list(permutations((1, 2, 3))))
@pytest.mark.parametrize("is_fenced_first", [False, True])
@pytest.mark.parametrize("minimum", ["1", "2", "3"])
def test_after_a_power_failure_a_dead_machine_is_waited_for_until_the_time_out(
    order: Sequence[int], is_fenced_first: bool, minimum: str
) -> None:
    scene, survivors = after_power_failure(order, is_fenced_first=is_fenced_first, minimum=minimum), sorted(order[:2])
    scene.wait(TIMEOUT_MS - 1)
    assert (scene.state, scene.kinds) == ((None, []), [ProblemKind.ELECTION_WAITS])
    scene.wait(1)
    partition = scene.cluster.partition("a")
    assert (scene.state, scene.kinds) == ((survivors[0], survivors), [ProblemKind.RECORDS_IN_DOUBT])
    assert f"broker {order[2]}" in scene.status
    assert scene.must_keep(order[2])
    assert (partition.lossy_leader_epoch, partition.unclean_leader_epoch) == (partition.leader_epoch, -1)


@pytest.mark.rules("37")
@pytest.mark.parametrize("leader_hw", [5, 7], ids=["nothing was written since", "other records were committed"])
def test_a_dead_machine_that_returns_with_more_records_keeps_them(leader_hw: int) -> None:
    scene, late = after_power_failure((1, 2, 3), is_fenced_first=False), log_of(9, hw=3)
    scene.wait(TIMEOUT_MS)
    scene.start({3: late}, is_clean=False)
    scene.refuse(3, late, 5, leader_hw=leader_hw)
    scene.answer({1: log_of(5, hw=5), 2: log_of(5, hw=5), 3: late})
    assert (scene.state, scene.must_keep(3)) == (((3, [3]), False) if leader_hw == 5 else ((1, [1, 2]), True))
    assert ProblemKind.RECORDS_IN_DOUBT not in scene.kinds


def test_records_are_in_doubt_also_for_the_next_controller_until_the_replica_is_in_sync_or_the_topic_is_gone() -> None:
    for end in (lambda cluster: cluster.alter_isr("a", 0, [1, 2, 3]), lambda cluster: cluster.delete_topic("a")):
        scene = after_power_failure((1, 2, 3), is_fenced_first=True)
        scene.wait(TIMEOUT_MS)
        scene.recovery.resigned()
        assert scene.kinds == []
        scene.start({3: log_of(5)}, is_clean=False)
        assert scene.kinds == [ProblemKind.RECORDS_IN_DOUBT]
        end(scene.cluster)
        scene.wait(0)
        assert scene.kinds == []


@pytest.mark.rules("37")
@pytest.mark.parametrize("reason", ["it went on alone", "it was shut down", "the others were only killed"])
def test_the_last_replica_in_sync_is_waited_for_if_not_all_have_lost_power(reason: str) -> None:
    scene = Scene(min_insync_replicas="2" if reason == "it was shut down" else "1")
    scene.wait(0)
    scene.stop(1, 2)
    if reason == "it went on alone":
        scene.answer({3: log_of(9)})
    elif reason == "it was shut down":
        scene.cluster.shut_down(3)
    scene.stop(3).start({1: log_of(5), 2: log_of(5)}, is_clean=reason == "the others were only killed")
    scene.wait(10 * TIMEOUT_MS)
    assert scene.state == (None, [])
    assert "Start broker 3" in scene.status


@pytest.mark.rules("47")
@pytest.mark.parametrize("is_clean", [False, True])
def test_a_power_failure_is_noted_also_if_all_replicas_come_back(is_clean: bool) -> None:
    scene = Scene()
    scene.cluster.create_topic("single", assignments=[[1]])
    scene.stop(1, 2, 3).start(dict.fromkeys((1, 2, 3), log_of(5)), is_clean=is_clean)
    for _, partition in scene.cluster.image.partitions():
        assert (partition.leader, partition.lossy_leader_epoch > 0) == (1, not is_clean)


@pytest.mark.rules("37")
def test_an_eligible_replica_is_waited_for_if_the_others_are_not_complete() -> None:
    """Broker 2 has an old copy, which the high watermark of broker 1 gives away."""
    scene = Scene().stop(1, 2, 3)
    scene.start({1: log_of(7, hw=6)})
    scene.start({2: log_of(5, hw=5)})
    scene.wait(10 * TIMEOUT_MS)
    assert scene.state == (None, [])
    assert "Start broker 3" in scene.status
    scene.start({3: log_of(9)})
    assert scene.state == (3, [3])


@pytest.mark.rules("37")
def test_without_a_complete_replica_one_that_is_still_stopping_is_waited_for() -> None:
    """The controllers have stopped before they could fence it."""
    scene = Scene(**{"min.insync.replicas": "1"}).stop(1)
    scene.cluster.shut_down(3)
    scene.stop(2).start({1: log_of(5), 2: log_of(0)}, is_clean=False)
    scene.wait(TIMEOUT_MS - 1)
    assert scene.state == (None, [])
    assert "broker 3 may have more records" in scene.status
    scene.stop(3).start({3: log_of(9)})
    assert scene.state == (3, [3])


@pytest.mark.rules("37")
def test_the_high_watermark_of_a_log_that_has_lost_its_end_gives_an_old_copy_away() -> None:
    scene, short = Scene().stop(1, 2, 3), log_of(5, hw=5)
    short.missing_up_to = 9
    scene.start({1: short}, is_clean=False)
    scene.start({2: log_of(5, hw=5)})
    scene.wait(10 * TIMEOUT_MS)
    assert scene.state == (None, [])
    assert "Start broker 3" in scene.status
    scene.start({3: log_of(9)})
    assert scene.state == (3, [3])


def test_a_better_log_that_has_answered_and_died_is_waited_for() -> None:
    scene = Scene().stop(1, 2, 3)
    scene.start({1: log_of(9, hw=9)})
    scene.stop(1).start({2: log_of(5, hw=5), 3: log_of(5, hw=5)})
    scene.wait(10 * TIMEOUT_MS)
    assert scene.state == (None, [])
    assert "Start broker 1" in scene.status


@pytest.mark.rules("37")
def test_wiped_replicas_have_nothing_to_say() -> None:
    scene = Scene().stop(1, 2, 3)
    scene.start({2: log_of(0), 3: log_of(0)}, wiped=True)
    scene.wait(10 * TIMEOUT_MS)
    assert scene.state == (None, [])
    assert "Start broker 1" in scene.status
    scene.stop(3).start({1: log_of(5)})
    assert scene.state == (1, [1])


def test_the_last_replica_that_lost_power_is_not_given_up_for_a_disk_that_is_not_mounted() -> None:
    scene = Scene(min_insync_replicas="1").stop(1, 2, 3)
    scene.start({3: log_of(5)}, is_clean=False)
    assert "last copy of a-0" in scene.cluster.register(3, log_dir=1).error_message
    assert "last copy of a-0" in scene.stop(3).cluster.unregister(3).error_message


def test_a_description_ends_with_its_process_and_with_its_leader_epoch() -> None:
    scene = Scene().stop(1, 2, 3)
    scene.start({1: log_of(9), 2: log_of(9)})
    scene.cluster.register(1, killed_epoch=scene.cluster.epoch(1))
    scene.cluster.unfence(1)
    scene.start({3: log_of(9)})
    assert scene.state == (None, [])
    scene.answer({1: log_of(2)})
    assert scene.state == (2, [2, 3])
    scene.stop(2, 3).start({2: log_of(12)})
    assert scene.state == (None, [])


@pytest.mark.rules("11")
@pytest.mark.parametrize("restarted", [1, 3])
def test_an_election_is_void_if_a_broker_has_registered_since_the_comparison(restarted: int) -> None:
    scene = Scene().stop(1, 2, 3)
    scene.start({1: log_of(9), 2: log_of(9), 3: log_of(9)})
    proposed = scene.cluster.last_command.elect_by_logs
    other = Scene().stop(1, 2, 3)
    for broker_id in (1, 2, 3, restarted):
        other.cluster.register(broker_id, killed_epoch=other.cluster.epoch(broker_id))
        other.cluster.unfence(broker_id)
    assert other.cluster.run(elect_by_logs=proposed).records == ()


def test_a_failed_log_and_one_that_missed_a_deletion_do_not_lead() -> None:
    scene = Scene().stop(1, 2, 3)
    scene.start({2: log_of(9, start=4), 1: log_of(9)})
    scene.answer({2: log_of(9, start=4)}, failed=[2])
    scene.start({3: log_of(9, start=4)})
    assert scene.state == (3, [1, 3])


def test_a_replica_with_a_damaged_range_is_in_sync_and_leaves_the_lead_to_another() -> None:
    scene = Scene().stop(1, 2, 3)
    scene.start({1: log_of(9), 2: log_of(9)})
    scene.answer({1: log_of(9)}, damaged=[1])
    scene.start({3: log_of(9)})
    assert scene.state == (2, [1, 2, 3])


# --- logs that diverge -------------------------------------------------------------------------------------------

STALE = log_of(11, {0: 0, 1: 8}, hw=8)
"""The leader of epoch 1 wrote three records that nobody copied."""


@pytest.mark.rules("37")
@pytest.mark.parametrize(
    ("logs", "is_clean"),
    [
        pytest.param({2: log_of(10, hw=8), 3: log_of(10, {0: 0, 2: 10}, hw=8)}, False, id="the leader's epoch"),
        pytest.param({2: log_of(10, hw=10), 3: log_of(4)}, False, id="a high watermark"),
        pytest.param({2: log_of(10, hw=8), 3: log_of(10, hw=8)}, False, id="two holders"),
        pytest.param({2: log_of(10, hw=8), 3: log_of(4)}, True, id="the ELR"),
    ],
)
def test_figure_8_a_newer_epoch_does_not_win_over_committed_records(
    logs: Mapping[int, pb.ReplicaLog], is_clean: bool
) -> None:
    """The leader of epoch 2 has committed offsets 8 and 9, of epoch 0, without writing anything."""
    scene = Scene().stop(1, 2, 3)
    scene.start({1: STALE, **logs}, is_clean=is_clean)
    assert scene.state[0] == 2
    assert not scene.must_keep(1)


@pytest.mark.rules("37")
def test_an_old_copy_with_a_tail_of_its_own_does_not_win_over_committed_records() -> None:
    scene = Scene().stop(1, 2, 3)
    scene.start({1: log_of(50, {0: 0, 2: 8}, hw=40), 2: STALE, 3: log_of(3)})
    assert scene.state == (1, [1])


@pytest.mark.rules("37")
@pytest.mark.parametrize(
    "logs",
    [
        pytest.param({2: log_of(10, hw=8), 3: log_of(4)}, id="one holder, which may be an old copy"),
        pytest.param({1: log_of(11, {0: 0, 1: 8}, hw=11), 2: log_of(10, hw=10), 3: log_of(4)}, id="both committed"),
        pytest.param({1: log_of(10, hw=10), 2: STALE, 3: STALE}, id="a later leader lacked committed records"),
    ],
)
@pytest.mark.parametrize("side", [1, 2])
def test_where_it_cannot_tell_the_partition_waits_until_the_operator_chooses(
    logs: Mapping[int, pb.ReplicaLog], side: int
) -> None:
    scene = Scene().stop(1, 2, 3)
    scene.start({1: STALE, **logs}, is_clean=False)
    scene.wait(10 * TIMEOUT_MS)
    assert scene.state == (None, [])
    assert "the logs diverge" in scene.status
    assert "--election-type unclean --leader BROKER" in scene.status
    assert scene.elect_uncleanly("a", leader=side) is ErrorCode.NONE
    partition = scene.cluster.partition("a")
    assert (scene.state, scene.status) == ((side, [side]), "")
    assert partition.unclean_leader_epoch == partition.leader_epoch


# --- unclean elections -------------------------------------------------------------------------------------------


@pytest.mark.rules("37")
@pytest.mark.parametrize("is_configured", [False, True])
def test_an_unclean_election_takes_the_best_log(is_configured: bool) -> None:
    scene = Scene(min_insync_replicas="1", unclean_leader_election_enable=str(is_configured).lower())
    scene.cluster.alter_isr("a", 0, [1])
    scene.stop(1).answer({2: log_of(5), 3: log_of(7)})
    if not is_configured:
        assert scene.elect_uncleanly("a") is ErrorCode.NONE
    partition = scene.cluster.partition("a")
    assert scene.state == (3, [3])
    assert partition.recovering
    assert partition.unclean_leader_epoch == partition.leader_epoch


def test_a_topic_that_allows_a_loss_has_none_if_its_brokers_start_together() -> None:
    scene = Scene(unclean_leader_election_enable="true").stop(1, 2, 3)
    scene.start({1: log_of(5), 2: log_of(9), 3: log_of(9)})
    assert scene.state == (2, [2, 3])
    assert scene.cluster.partition("a").unclean_leader_epoch == -1


@pytest.mark.parametrize("has_answered", [False, True])
def test_an_unclean_election_during_the_grace_gives_nothing_up(has_answered: bool) -> None:
    scene = Scene().stop(1, 2, 3)
    scene.start({1: log_of(5)})
    scene.cluster.register(2, killed_epoch=scene.cluster.epoch(2))
    scene.cluster.unfence(2)
    scene.answer({2: log_of(9)} if has_answered else {})
    assert scene.elect_uncleanly("a") is ErrorCode.NONE
    assert scene.state == (2, [2])
    assert scene.must_keep(3)


@pytest.mark.rules("37")
def test_an_unclean_election_gives_nothing_up_if_an_eligible_replica_has_come_since_its_proposal() -> None:
    scene = Scene(min_insync_replicas="1")
    cluster, recovery = scene.cluster, scene.recovery
    cluster.alter_isr("a", 0, [1])
    scene.stop(1).answer({2: log_of(5), 3: log_of(7)})
    cluster.register(1, killed_epoch=cluster.epoch(1))
    recovery.image_changed(cluster.image)
    asked = pb.ElectLeadersCommand(election_type=pb.ELECTION_UNCLEAN, all_partitions=True)
    asked.best_logs.CopyFrom(recovery.best_logs(asked))
    assert [each.unclean for each in asked.best_logs.partitions] == [True]
    cluster.unfence(1)
    cluster.run(elect_leaders=asked)
    scene.answer({1: log_of(9)})
    assert scene.state == (1, [1])
    assert cluster.partition("a").unclean_leader_epoch == -1


def test_records_that_an_unclean_election_gave_up_do_not_come_back_with_a_restart() -> None:
    scene = Scene(min_insync_replicas="1")
    scene.stop(2, 3, 1).start({2: log_of(5, hw=5)})
    scene.elect_uncleanly("a")
    epoch = scene.cluster.partition("a").leader_epoch
    scene.stop(2).start({1: log_of(9, hw=9), 2: log_of(5, {0: 0, epoch: 5}, hw=5), 3: log_of(2)})
    assert scene.state == (2, [2])


def test_a_named_leader_must_be_a_running_replica() -> None:
    scene = Scene().stop(3)
    assert scene.elect_uncleanly("a", leader=3) is ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE
    assert scene.elect_uncleanly("a", leader=4) is ErrorCode.INVALID_REPLICA_ASSIGNMENT
    command = pb.ElectLeadersCommand(election_type=pb.ELECTION_UNCLEAN, all_partitions=True, leader=2)
    assert scene.cluster.run(elect_leaders=command).response.error_code == ErrorCode.INVALID_REQUEST
    assert scene.elect_uncleanly("a") is ErrorCode.ELECTION_NOT_NEEDED
    assert scene.state == (1, [1, 2])


# --- conflicts ---------------------------------------------------------------------------------------------------


def led_by_short_logs(*short: int, is_clean: bool = True) -> tuple[Scene, int]:
    """These brokers were elected with 5 records while the others were down. Returns the leader epoch, too."""
    scene = Scene().stop(1, 2, 3)
    scene.start(dict.fromkeys(short, log_of(5, hw=5)), is_clean=is_clean)
    scene.wait(TIMEOUT_MS)
    assert scene.state == (short[0], list(short))
    scene.start({1: log_of(0)})
    return scene, scene.cluster.partition("a").leader_epoch


@pytest.mark.rules("37")
@pytest.mark.parametrize("high_watermark", [9, 3], ids=["committed", "old high watermark"])
@pytest.mark.parametrize(("short", "end"), [((2,), 5), ((2,), 12), ((2, 3), 5)])
def test_a_late_longer_log_wins_while_the_leader_has_committed_nothing(
    short: Sequence[int], end: int, high_watermark: int
) -> None:
    """Too few were in sync, or nothing was appended."""
    scene, epoch = led_by_short_logs(*short)
    late = log_of(9, hw=high_watermark)
    scene.refuse(1, late, 5, leader_hw=5)
    scene.answer(dict.fromkeys(short, log_of(end, {0: 0, epoch: 5}, hw=5)))
    scene.answer({1: late})
    assert scene.state == (1, [1])
    assert scene.cluster.partition("a").unclean_leader_epoch == -1
    assert not any(map(scene.must_keep, (1, *short)))


@pytest.mark.rules("37")
def test_a_last_leader_that_lacks_its_own_records_is_not_presumed_complete() -> None:
    scene = Scene().stop(3, 2, 1)
    scene.start({1: log_of(5), 3: log_of(7)})
    scene.wait(10 * TIMEOUT_MS)
    assert scene.state == (None, [])
    assert "Start broker 2" in scene.status


@pytest.mark.rules("37")
@pytest.mark.parametrize("minimum", ["1", "2"])
def test_a_late_replica_does_not_yield_records_that_the_leader_has_appended_and_lost(minimum: str) -> None:
    """No high watermark shows that they are committed. But broker 1 must be an old copy, so they may be."""
    scene = Scene(min_insync_replicas=minimum).stop(3, 2, 1)
    scene.start({1: log_of(5), 3: log_of(5)})
    scene.wait(GRACE_MS)
    assert scene.state == (1, [1, 3])
    scene.start({2: log_of(9)})
    scene.refuse(2, log_of(9), 5, leader_hw=7)
    assert (scene.state, scene.cluster.partition("a").conflicting_replicas) == ((1, [1, 3]), (2,))


@pytest.mark.rules("37")
def test_a_last_leader_is_complete_without_the_records_that_a_power_failure_has_kept_it_from_syncing() -> None:
    scene = Scene().stop(3, 2, 1)
    scene.start({1: log_of(5), 3: log_of(7)}, is_clean=False, has_synced=True)
    scene.wait(GRACE_MS)
    assert (scene.state, scene.kinds) == ((3, [3]), [])


@pytest.mark.rules("37")
def test_a_late_replica_yields_records_that_a_power_failure_has_kept_the_leader_from_syncing() -> None:
    scene = Scene().stop(3, 2, 1)
    scene.start({1: log_of(5), 3: log_of(5)}, is_clean=False, has_synced=True)
    scene.wait(GRACE_MS)
    scene.start({2: log_of(9)}, is_clean=False, has_synced=True)
    scene.refuse(2, log_of(9), 5, leader_hw=7)
    assert (scene.state, scene.must_keep(2)) == ((1, [1, 3]), False)


def test_a_late_replica_yields_records_of_a_leader_before_the_last_one() -> None:
    scene = Scene().stop(1, 2, 3)
    scene.start({2: log_of(5), 3: log_of(5)})
    scene.wait(GRACE_MS)
    scene.start({1: log_of(9)})
    scene.refuse(1, log_of(9), 5, leader_hw=7)
    assert (scene.state, scene.must_keep(1)) == ((2, [2, 3]), False)


def test_a_lower_minimum_ends_the_certainty_that_nothing_was_committed() -> None:
    scene, epoch = led_by_short_logs(2)
    scene.cluster.configure("a", min_insync_replicas="1")
    scene.cluster.configure("a", min_insync_replicas="2")
    scene.refuse(1, log_of(9, hw=9), 5, leader_hw=5)
    scene.answer({1: log_of(9, hw=9), 2: log_of(7, {0: 0, epoch: 5}, hw=5)})
    assert scene.state == (2, [2])


@pytest.mark.rules("37")
@pytest.mark.parametrize("leader_hw", [5, 7], ids=["not known to be committed", "committed"])
@pytest.mark.parametrize("side", [1, 2])
def test_a_conflict_stands_until_the_operator_chooses_a_side(leader_hw: int, side: int) -> None:
    scene, epoch = led_by_short_logs(2, 3)
    late, led = log_of(9, hw=9), log_of(7, {0: 0, epoch: 5}, hw=leader_hw)
    scene.refuse(1, late, 5, leader_hw=leader_hw)
    scene.answer({1: late, 2: led, 3: led})
    standing = scene.cluster.partition("a")
    assert (scene.state, standing.conflicting_replicas) == ((2, [2, 3]), (1,))
    scene.refuse(1, late, 5, leader_hw=leader_hw)
    assert scene.cluster.partition("a") is standing
    scene.stop(1, 2, 3).start({1: late, 2: led, 3: led})
    assert (scene.state, scene.must_keep(1)) == ((2, [2, 3]), True)
    assert scene.elect_uncleanly("a", leader=side) is ErrorCode.NONE
    chosen = scene.cluster.partition("a")
    assert scene.state == ((1, [1]) if side == 1 else (2, [2, 3]))
    assert chosen.unclean_leader_epoch == chosen.leader_epoch > standing.leader_epoch
    assert not scene.must_keep(1)


@pytest.mark.parametrize("is_clean", [True, False])
def test_a_tail_above_the_high_watermark_may_go_only_if_a_complete_replica_was_compared(is_clean: bool) -> None:
    scene, epoch = led_by_short_logs(2, 3, is_clean=is_clean)
    scene.refuse(1, log_of(9, hw=3), 5, leader_hw=7)
    assert scene.cluster.partition("a").leader_epoch == epoch
    assert scene.must_keep(1) is not is_clean


def test_a_follower_that_keeps_older_records_takes_over_under_load() -> None:
    scene = Scene()
    keeper = log_of(20, hw=18)
    scene.refuse(3, keeper, None, leader_hw=19)
    scene.answer({1: log_of(22, hw=19, start=10), 2: log_of(21, hw=19, start=10), 3: keeper})
    assert scene.state == (3, [3])
    assert not any(map(scene.must_keep, (1, 2, 3)))


# --- leaders that their followers cannot reach -------------------------------------------------------------------


def isolated_leader(scene: Scene) -> None:
    scene.probed(2, reachable=[3], unreachable=[1])
    scene.probed(3, reachable=[2], unreachable=[1])


@pytest.mark.mutant("unreachable_leader_elected_again")
@pytest.mark.rules("38")
@pytest.mark.parametrize(("minimum", "isr"), [("2", [1]), ("2", [1, 2, 3]), ("1", [1, 2, 3])])
def test_a_leader_that_no_follower_reaches_gives_way_and_stays_away(minimum: str, isr: list[int]) -> None:
    scene = Scene(min_insync_replicas=minimum)
    scene.cluster.alter_isr("a", 0, isr)
    isolated_leader(scene)
    scene.answer({1: log_of(12, hw=9), 2: log_of(9, hw=8), 3: log_of(9, hw=8)})
    assert scene.state == (2, [2, 3])
    assert not scene.must_keep(1)
    assert "brokers 2 and 3 cannot reach it" in scene.status
    scene.cluster.alter_isr("a", 0, [1, 2, 3])
    scene.wait(10 * DEPOSE_AGAIN_MS)
    assert scene.commands == ["depose_leaders", "elect_by_logs"]
    assert imbalanced(scene.cluster.image, full=scene.recovery.unreachable_brokers) == []
    for follower in (2, 3):
        scene.probed(follower, reachable=[], unreachable=[])
    assert (scene.status, scene.recovery.unreachable_brokers) == ("", frozenset())


@pytest.mark.rules("38")
def test_a_leader_stays_if_it_has_committed_records_alone() -> None:
    scene = Scene(min_insync_replicas="1")
    scene.cluster.alter_isr("a", 0, [1])
    isolated_leader(scene)
    assert scene.commands == []


@pytest.mark.rules("38")
def test_a_leader_comes_back_for_good_if_the_followers_turn_out_to_be_short() -> None:
    scene = Scene()
    isolated_leader(scene)
    scene.answer({1: log_of(12, hw=9), 2: log_of(5), 3: log_of(5)})
    scene.wait(10 * DEPOSE_AGAIN_MS)
    assert scene.state == (1, [1])
    assert scene.commands == ["depose_leaders", "elect_by_logs"]


@pytest.mark.rules("38")
@pytest.mark.parametrize(
    "probes", [{2: ([3], [1])}, {2: ([], [1, 3]), 3: ([], [1, 2])}], ids=["one follower", "all are isolated"]
)
def test_a_leader_stays_if_no_other_would_do_better(probes: Mapping[int, tuple[list[int], list[int]]]) -> None:
    scene = Scene()
    for broker_id, (reachable, unreachable) in probes.items():
        scene.probed(broker_id, reachable=reachable, unreachable=unreachable)
    scene.wait(QUIET_MS)
    assert scene.commands == []


def test_waits_end_with_their_topic_and_with_the_controller() -> None:
    scene = Scene()
    scene.cluster.create_topic("b", assignments=[[1, 2, 3]])
    scene.stop(1, 2, 3).start({1: log_of(5)})
    scene.wait(QUIET_MS)
    scene.cluster.delete_topic("a")
    scene.wait(0)
    assert [problem.topic for problem in scene.problems.current()] == ["b"]
    scene.recovery.resigned()
    assert scene.status == ""
