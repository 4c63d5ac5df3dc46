"""Which replicas speak for which of two logs that diverge."""

from dataclasses import replace
from itertools import permutations

import pytest
from harness.compared_logs import log_of
from klamm.cluster.partition import ElectionEvidence, PartitionImage
from klamm.controller.elections.best_log import best_log
from klamm.controller.elections.described_log import DescribedLog
from klamm.proto.command_pb2 import ReplicaLog
from klamm.proto.identifiers import BrokerId, LeaderEpoch, PartitionEpoch, TopicId

STALE, COMPLETE, SHORTENED = BrokerId(1), BrokerId(2), BrokerId(3)
PARTITION = PartitionImage(
    topic_id=TopicId(int=1),
    partition=0,
    replicas=(STALE, COMPLETE, SHORTENED),
    isr=(),
    leader=None,
    leader_epoch=LeaderEpoch(2),
    partition_epoch=PartitionEpoch(4),
    eligible_leader_replicas=(COMPLETE, SHORTENED),
)


@pytest.mark.rules("37")
@pytest.mark.parametrize(
    "shortened",
    [
        pytest.param(log_of(29, {1: 0}, gaps=25), id="compacted"),
        pytest.param(log_of(27, {1: 0}, gaps=25, hw=26), id="compacted and behind"),
        pytest.param(log_of(29, {1: 20}, start=20), id="old records deleted"),
    ],
)
def test_a_log_that_has_removed_the_disputed_records_does_not_speak_for_a_stale_one(
    shortened: ReplicaLog,
) -> None:
    logs = {STALE: log_of(8), COMPLETE: log_of(29, {1: 0}), SHORTENED: shortened}
    for order in permutations(logs):
        best = best_log(PARTITION, {replica: DescribedLog.from_message(logs[replica]) for replica in order})
        assert best is not None, order
        assert best.tip == (1, 29)


@pytest.mark.rules("37")
def test_of_three_branches_one_does_not_speak_for_the_other_that_it_is_further_from() -> None:
    logs = {
        STALE: log_of(26, {0: 0, 2: 9, 3: 12}),
        COMPLETE: log_of(9, {1: 1, 4: 4}, start=1, hw=2),
        SHORTENED: log_of(3, {1: 0, 5: 2}),
    }
    for order in permutations(logs):
        best = best_log(PARTITION, {replica: DescribedLog.from_message(logs[replica]) for replica in order})
        assert best is not None, order
        assert best.tip == (5, 3)


@pytest.mark.rules("37")
def test_a_log_that_has_deleted_all_its_records_does_not_stand_for_one_that_still_has_them() -> None:
    logs = {STALE: log_of(9, {1: 0, 6: 6}), COMPLETE: log_of(1, {5: 0}, hw=1), SHORTENED: log_of(1, {5: 1}, start=1)}
    for order in permutations(logs):
        best = best_log(PARTITION, {replica: DescribedLog.from_message(logs[replica]) for replica in order})
        assert best is not None, order
        assert best.tip == (5, 1)


@pytest.mark.rules("37")
def test_a_newer_epoch_on_a_replica_that_may_be_an_old_copy_does_not_beat_an_eligible_one() -> None:
    evidence = ElectionEvidence(last_known_elr=(STALE,))
    partition = replace(PARTITION, eligible_leader_replicas=(COMPLETE,), evidence=evidence)
    logs = {STALE: log_of(18, {8: 0, 9: 16}, hw=13), COMPLETE: log_of(18, {8: 0}, hw=13)}
    best = best_log(partition, {replica: DescribedLog.from_message(log) for replica, log in logs.items()})
    assert best is not None
    assert best.tip == (8, 18)
