"""Which replicas speak for which of two logs that diverge."""

from __future__ import annotations

from itertools import permutations

import pytest
from harness.compared_logs import log_of
from klamm.cluster.partition import PartitionImage
from klamm.controller.elections.best_log import best_log
from klamm.controller.elections.described_log import DescribedLog
from klamm.proto.command_pb2 import ReplicaLog
from klamm.proto.identifiers import BrokerId, LeaderEpoch, PartitionEpoch, TopicId

STALE, WHOLE, SHORTENED = BrokerId(1), BrokerId(2), BrokerId(3)
PARTITION = PartitionImage(
    topic_id=TopicId(int=1),
    partition=0,
    replicas=(STALE, WHOLE, SHORTENED),
    isr=(),
    leader=None,
    leader_epoch=LeaderEpoch(2),
    partition_epoch=PartitionEpoch(4),
    eligible_leader_replicas=(WHOLE, SHORTENED),
)


@pytest.mark.parametrize(
    "shortened",
    [
        pytest.param(log_of(29, {1: 0}, gaps=25), id="compacted"),
        pytest.param(log_of(27, {1: 0}, gaps=25, hw=26), id="compacted and behind"),
        pytest.param(log_of(29, {1: 20}, start=20), id="old records deleted"),
    ],
)
def test_rule_37_a_log_that_has_removed_the_disputed_records_does_not_speak_for_a_stale_one(
    shortened: ReplicaLog,
) -> None:
    logs = {STALE: log_of(8), WHOLE: log_of(29, {1: 0}), SHORTENED: shortened}
    for order in permutations(logs):
        best = best_log(PARTITION, {replica: DescribedLog.from_message(logs[replica]) for replica in order})
        assert best is not None, order
        assert best.tip == (1, 29)
