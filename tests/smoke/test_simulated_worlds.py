"""One seed of each simulated world. tests/simulator/tests/ runs the same checks with many seeds."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from simulator.tests import (
    test_classic_groups,
    test_consumer_group_ownership,
    test_copies,
    test_delays,
    test_kafka_clients,
    test_leader_changes,
    test_quorum,
    test_replication,
    test_share_groups,
    test_streams_groups,
    test_transactional_replicas,
    test_transactions,
    test_whole_cluster,
)
from simulator.worlds import changing_quorum, sdk_programs

WORLDS: dict[str, Callable[[int], object]] = {
    "changing_quorum": changing_quorum.play,
    "classic_group": test_classic_groups.test_no_partition_has_two_owners_in_one_generation_under_random_faults,
    "cluster": test_whole_cluster.test_every_rule_holds_while_everything_fails,
    "cluster_with_kafka_clients": test_kafka_clients.test_rules_hold_while_everything_fails,
    "consumer_group": (
        test_consumer_group_ownership.test_no_two_members_own_a_partition_whatever_is_lost_repeated_or_crashes
    ),
    "copies": test_copies.test_a_copy_equals_its_source_whoever_leads,
    "delays": test_delays.test_delayed_records_survive_random_faults,
    "one_partition": test_leader_changes.test_replicas_agree_whoever_leads_and_whatever_was_deleted,
    "quorum": test_quorum.play,
    "replicas": test_replication.test_replicated_records_survive_random_faults,
    "sdk_programs": sdk_programs.play,
    "streams_group": test_streams_groups.test_streams_groups_survive_random_faults,
    "shares": test_share_groups.test_share_groups_survive_random_faults,
    "transactional_replicas": test_transactional_replicas.test_transactions_on_replicas_survive_random_faults,
    "transactions": (
        test_transactions.test_a_transaction_happens_once_or_not_at_all_whatever_is_lost_repeated_or_moved
    ),
}


@pytest.mark.parametrize("world", WORLDS)
def test_every_rule_holds_under_random_faults(world: str) -> None:
    WORLDS[world](1)
